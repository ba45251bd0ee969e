"""The output formats of ``pvesm`` and ``pveam`` commands."""

from __future__ import annotations

import sys
import time

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.boxes import table


def status(value: object, presentation: Presentation) -> str:
    """``pvesm status``: one line per storage, with sizes in KiB. Problems go to stderr."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    if not rows:
        return ""
    cells = [["Name", "Type", "Status", "Total (KiB)", "Used (KiB)", "Available (KiB)", "%"]]
    for row in sorted(rows, key=lambda r: str(r.get("storage"))):
        total, used, free = (int(row.get(key) or 0) for key in ("total", "used", "avail"))
        state = "disabled" if not row.get("enabled", 1) else "active" if row.get("active") else "inactive"
        share = f"{used * 100 / total:.2f}%" if total else "0.00%" if state == "active" else "N/A"
        sizes = [
            str(n >> 10) for n in (total, used, free)
        ]  # always numbers, since scripts calculate with them
        cells.append([str(row.get("storage")), str(row.get("type")), state, *sizes, share])
        if state == "inactive" and row.get("error"):
            sys.stderr.write(f"{row['error']}\n")
        if row.get("notice"):
            sys.stderr.write(f"{row['notice']}\n")
    return _columns(cells[0 if presentation.header else 1 :], left=2)


def container_space(value: object, presentation: Presentation) -> str:
    """``pct df``: one line per volume."""

    def size(size_bytes: int) -> str:
        power = min(4, max(1, (size_bytes.bit_length() - 1) // 10))
        return f"{size_bytes / 1024**power:.1f}{'KMGT'[power - 1]}"

    cells = [["MP", "Volume", "Size", "Used", "Avail", "Use%", "Path"]]
    for row in value if isinstance(value, list) else []:
        sizes = [size(row[key]) for key in ("size", "used", "avail")]
        percent = 100 * row["used"] / max(1, row["used"] + row["avail"])  # like df, without the reserve
        cells.append([row["key"], row["volume"], *sizes, f"{percent:.1f}", row["path"]])
    return _columns(cells, left=2)


def allocated(value: object, presentation: Presentation) -> str:
    """``pvesm alloc``: a sentence with the id of the new volume."""
    return f"successfully created '{value}'\n"


def scanned(value: object, presentation: Presentation) -> str:
    """``pvesm scan``: one line for each share, export or pool that was found, starting with its name."""
    return table(value, presentation._replace(border=False, header=False))


def content(value: object, presentation: Presentation) -> str:
    """``pvesm list``: one line per volume, with sizes in bytes.

    If any backup has had a restore test, an extra column shows the last result.
    """
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    if not rows:
        return table(value, presentation) if not isinstance(value, list) else ""
    cells = [["Volid", "Format", "Type", "Size", "VMID"]]
    for row in sorted(rows, key=lambda r: str(r.get("volid"))):
        cells.append([str(row.get(key, "") or "") for key in ("volid", "format", "content", "size", "vmid")])
    tests = [
        _restore_test_summary(row.get("verification"))
        for row in sorted(rows, key=lambda r: str(r.get("volid")))
    ]
    if any(tests):
        cells = [[*row, test] for row, test in zip(cells, ["Restore test", *tests], strict=True)]
    return _columns(cells[0 if presentation.header else 1 :], left=3)


def available_templates(value: object, presentation: Presentation) -> str:
    """``pveam available``: the section and the name of each template, without a header."""
    rows = value if isinstance(value, list) else []
    return "".join(f"{row['section']:<15} {row['template']}\n" for row in rows)


def templates(value: object, presentation: Presentation) -> str:
    """``pveam list``: the volume and the size of each template on a storage."""
    rows = value if isinstance(value, list) else []
    cells = [("NAME", "SIZE"), *((row["volid"], f"{row.get('size', 0) / (1 << 20):.2f}MB") for row in rows)]
    return "".join(f"{name:<60} {size}\n" for name, size in cells[0 if presentation.header else 1 :])


def vm_images(value: object, presentation: Presentation) -> str:
    """``qm images list``: each image of the catalogue, how it is checked, and whether the node has it."""
    cells = [["Image", "System", "User", "Checked by", "State"]]
    for row in value if isinstance(value, list) else []:
        check = "" if "error" in row else "signature" if row["signed"] else "checksum"
        state = row.get("error", "cached" if row["cached"] else "not downloaded")
        cells.append([row["image"], row["title"], row["user"], check, state])
    return _columns(cells[0 if presentation.header else 1 :], left=5)


def _restore_test_summary(result: object) -> str:
    """Returns the result and the age of a restore test, such as ``ok, 3 days ago``."""
    if not isinstance(result, dict):
        return ""
    hours = max(0, int(time.time()) - int(result.get("time") or 0)) // 3600
    age = f"{hours} hours" if hours < 48 else f"{hours // 24} days"
    return f"{result.get('state')}, {age} ago"


def _columns(rows: list[list[str]], left: int) -> str:
    """Format rows as columns. The first ``left`` columns are left-aligned, the others right-aligned."""
    widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    lines = (
        " ".join(
            t.ljust(w) if i < left else t.rjust(w) for i, (t, w) in enumerate(zip(row, widths, strict=True))
        )
        for row in rows
    )
    return "".join(f"{line.rstrip()}\n" for line in lines)
