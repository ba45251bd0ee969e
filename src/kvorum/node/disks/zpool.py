"""Plans ZFS pools, and reads the output of zpool(8)."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from kvorum.core.errors import ParameterError
from kvorum.node.disks.tools import DiskError, Hangs, Tools

MIN_DISKS = {"single": 1, "mirror": 2, "raid10": 4, "raidz": 3, "raidz2": 4, "raidz3": 5}
_DRAID_PARITY = {"draid": 1, "draid2": 2, "draid3": 3}


def layout(level: str, devices: Sequence[str], draid: str = "") -> list[str]:
    """Returns the arguments of ``zpool create`` that follow the name. Raises ``ParameterError``.

    ``draid`` is the parameter ``draid-config``.
    """
    if level in _DRAID_PARITY:
        return [_draid(level, len(devices), draid), *devices]
    if draid:
        raise ParameterError({"draid-config": f"it is only for dRAID, but the level is {level}"})
    count, least = len(devices), MIN_DISKS[level]
    if count < least or (level == "single" and count > 1) or (level == "raid10" and count % 2):
        need = {"single": "one disk", "raid10": "an even number of disks, at least 4"}
        needed = need.get(level, f"at least {least} disks")
        raise ParameterError({"devices": f"{level} needs {needed}, but got {count}"})
    if level == "raid10":
        return [word for n in range(0, count, 2) for word in ("mirror", *devices[n : n + 2])]
    return [*devices] if level == "single" else [level, *devices]


def _draid(level: str, count: int, config: str) -> str:
    """Returns the type of a dRAID vdev (zpoolconcepts(7)). Without ``config``, ZFS chooses the groups."""
    least, options = _DRAID_PARITY[level] + 2, ""
    if config:
        match = re.fullmatch(
            r"data=([1-9][0-9]{0,2}),spares=([0-9]{1,3})", ",".join(sorted(config.split(",")))
        )
        if not match:
            raise ParameterError(
                {"draid-config": f"expected a value like data=4,spares=1, but got '{config}'"}
            )
        data, spares = map(int, match.groups())
        least, options = _DRAID_PARITY[level] + data + spares, f":{data}d:{spares}s"
    if count < least:
        raise ParameterError({"devices": f"this {level} needs at least {least} disks, but got {count}"})
    return level + options


async def require_empty(tools: Tools, name: str) -> None:
    """Raise ``DiskError`` unless a pool certainly has no datasets, snapshots or files."""
    columns = ("-o", "name,mounted,mountpoint")
    root, *others = (await tools.run("zfs", "list", "-H", "-r", "-t", "all", *columns, name)).splitlines()
    if others:
        raise DiskError(f"ZFS pool '{name}' still has '{others[0].split()[0]}'; remove its datasets first")
    _, mounted, folder = root.split("\t")
    if mounted != "yes" or not folder.startswith("/"):
        raise DiskError(f"ZFS pool '{name}' may hold files, but is not mounted; run 'zfs mount {name}'")
    if await tools.run("find", folder, "-mindepth", "1", "-print", "-quit"):
        raise DiskError(f"ZFS pool '{name}' still has files in '{folder}'; remove them first")


async def states(tools: Tools) -> dict[str, str]:
    """Maps each imported pool to its state. A node on which ZFS does not run has no pools."""
    try:
        output = await tools.run("zpool", "list", "-H", "-o", "name,health")
    except Hangs:
        raise
    except DiskError:
        return {}
    return dict(line.split("\t", 1) for line in output.splitlines() if "\t" in line)


def has_lost_data(status: str) -> bool:
    """Returns whether the output of ``zpool status`` tells of permanent errors."""
    return re.search(r"^errors: \d+ data errors", status, re.MULTILINE) is not None


def has_counted_errors(status: str) -> bool:
    """Returns whether a device in that output has had read, write or checksum errors, such as ``1.2K``."""
    rows = (line.split() for line in status.splitlines())
    return any(row[1:2] == ["ONLINE"] and any(count != "0" for count in row[2:5]) for row in rows)


def parse_status(output: str) -> dict[str, Any]:
    """Parses ``zpool status POOL`` into its paragraphs, and the tree of its devices as ``children``."""
    parts = re.split(r"^ *(\w+):", output, flags=re.MULTILINE)
    texts = dict(zip(parts[1::2], parts[2::2], strict=True))
    lines = texts.pop("config", "").strip().splitlines()[1:]
    status: dict[str, Any] = {key: " ".join(text.split()) for key, text in texts.items()}
    status |= {"name": status.pop("pool", ""), "children": [], "leaf": False}
    parents = [(-1, status)]
    for line in filter(str.strip, lines):
        depth, (name, *words) = len(line) - len(line.lstrip()), line.split()
        row: dict[str, Any] = {"name": name, "leaf": True, **dict(zip(["state"], words, strict=False))}
        counts = [int(word) for word in words[1:4] if word.isdecimal()]
        if len(counts) == 3:
            row |= zip(("read", "write", "cksum"), counts, strict=True)
        row["msg"] = " ".join(words[4 if len(counts) == 3 else 1 :])
        while parents[-1][0] >= depth:
            parents.pop()
        parents[-1][1].setdefault("children", []).append(row)
        parents[-1][1]["leaf"] = False
        parents.append((depth, row))
    return status
