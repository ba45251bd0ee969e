"""The output formats of ``qm`` commands. Scripts parse this output."""

from __future__ import annotations

from kvorum.cli.arguments import Presentation
from kvorum.cli.client import quote
from kvorum.cli.output.boxes import cell, table
from kvorum.cli.output.formats import encode
from kvorum.cli.output.human import moment
from kvorum.cli.output.plain import key_value

_LIST = "%10s %-20s %-10s %-10s %12s %-10s\n"
_CONTAINERS = "%-10s %-10s %-12s %-20s\n"
_MIB, _GIB = 1 << 20, 1 << 30


def listing(value: object, presentation: Presentation) -> str:
    """``qm list``: one line per guest, sorted by VM id. The output is empty if there are no guests."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    if not rows:
        return ""
    text = _LIST % ("VMID", "NAME", "STATUS", "MEM(MB)", "BOOTDISK(GB)", "PID") if presentation.header else ""
    for row in sorted(rows, key=lambda r: int(r["vmid"])):
        text += _LIST % (
            row["vmid"],
            row.get("name") or f"VM {row['vmid']}",
            row.get("status", "unknown"),
            int(row.get("maxmem") or 0) // _MIB,
            f"{float(row.get('maxdisk') or 0) / _GIB:.2f}",
            row.get("pid") or 0,
        )
    return text


def containers(value: object, presentation: Presentation) -> str:
    """``pct list``: one line per container, sorted by id. The output is empty if there are none."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    lines = [("VMID", "Status", "Lock", "Name")] if rows and presentation.header else []
    lines += [(row["vmid"], row["status"], row.get("lock", ""), row["name"]) for row in rows]
    return "".join(_CONTAINERS % line for line in lines)


def status(value: object, presentation: Presentation) -> str:
    """``qm status``: one line, or everything with ``--verbose``."""
    if presentation.verbose or not isinstance(value, dict):
        return key_value(value, presentation)
    return f"status: {value.get('status', 'unknown')}\n"


def config(value: object, presentation: Presentation) -> str:
    """``qm config``: one ``key: value`` line per setting, sorted by key. The digest is left out.

    The description is percent-encoded, so that it stays on one line. A container's raw lines come last.
    """
    if not isinstance(value, dict):
        return table(value, presentation)
    lines = []
    for key, item in sorted(value.items()):
        if key not in ("digest", "lxc") and item is not None:
            text = _encode_description(str(item)) if key == "description" else cell(item)
            lines.append(f"{key}: {text}\n")
    lines += [f"{key}: {item}\n" for key, item in value.get("lxc") or ()]
    return _without_nul("".join(lines))


def _without_nul(text: str) -> str:
    """Spell the NUL characters between the variables of ``env`` as the file does."""
    return text.replace("\0", r"\0")


def _encode_description(text: str) -> str:
    """Percent-encode ``%``, ``:`` and all characters that are not printable ASCII, such as line breaks."""
    return "".join(c if " " <= c <= "~" and c not in "%:" else quote(c) if c != ":" else "%3A" for c in text)


def agent(value: object, presentation: Presentation) -> str:
    """``qm guest …``: the agent's answer as formatted JSON, or nothing if it is empty."""
    answer = value.get("result") if isinstance(value, dict) and value.keys() == {"result"} else value
    return encode(answer, "json-pretty") if answer not in (None, {}, [], "") else ""


def command_line(value: object, presentation: Presentation) -> str:
    """``qm showcmd``: QEMU's command line, quoted for a shell. With ``--pretty``, one option per line."""
    if not isinstance(value, list):
        return table(value, presentation)
    from shlex import join

    lines = [join(line if isinstance(line, list) else [str(line)]) for line in value]
    return (" \\\n  " if any(isinstance(line, list) for line in value) else " ").join(lines) + "\n"


def pending(value: object, presentation: Presentation) -> str:
    """``qm pending``: a guest's settings and their pending changes.

    A line starts with ``cur`` for a current value, ``new`` for a pending value, or ``del`` for a pending
    deletion.
    """
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    text = ""
    for row in sorted(rows, key=lambda r: str(r.get("key"))):
        key, current, new = row.get("key"), row.get("value"), row.get("pending")
        if row.get("delete"):
            text += f"del {key}: {cell(current)}\n"
        elif new is not None:
            text += (
                f"cur {key}: {cell(current)}\n" if current is not None else ""
            ) + f"new {key}: {cell(new)}\n"
        else:
            text += f"cur {key}: {cell(current)}\n"
    return _without_nul(text)


def snapshots(value: object, presentation: Presentation) -> str:
    """``qm listsnapshot``: the tree of snapshots, each below its parent, with its time."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    children: dict[str, list[dict[str, object]]] = {}
    names = {str(row.get("name")) for row in rows}
    for row in rows:
        parent = str(row.get("parent") or "")
        children.setdefault(parent if parent in names else "", []).append(row)
    text, todo = "", [(row, 0) for row in reversed(children.get("", []))]
    while todo:
        row, depth = todo.pop()
        first_line = (str(row.get("description") or "").splitlines() or ["no-description"])[0]
        time = moment(snaptime) if isinstance(snaptime := row.get("snaptime"), int) else ""
        text += (
            f"{' ' * depth}`-> {row.get('name'):<{max(1, 27 - depth)}} {time:<23} {first_line}".rstrip()
            + "\n"
        )
        todo += [(child, depth + 1) for child in reversed(children.get(str(row.get("name")), []))]
    return text


def leftovers(value: object, presentation: Presentation) -> str:
    """``qm disk leftovers``: one line per item left behind by an interrupted operation or a former guest."""
    rows = value if isinstance(value, list) else []
    lines = dict.fromkeys(f"{row['why']}\n" for row in rows if isinstance(row, dict))  # copies share a line
    return "".join(lines) or "no leftovers on this node\n"
