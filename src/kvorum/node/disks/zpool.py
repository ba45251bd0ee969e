"""Plans ZFS pools, and reads the output of zpool(8)."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from kvorum.core.errors import ParameterError
from kvorum.node.disks.tools import DiskError, Hangs, Tools

MIN_DISKS = {"single": 1, "mirror": 2, "raid10": 4, "raidz": 3, "raidz2": 4, "raidz3": 5}


def layout(level: str, devices: Sequence[str]) -> list[str]:
    """Returns the arguments of ``zpool create`` that follow the name. Raises ``ParameterError``."""
    count, least = len(devices), MIN_DISKS[level]
    if count < least or (level == "single" and count > 1) or (level == "raid10" and count % 2):
        need = {"single": "one disk", "raid10": "an even number of disks, at least 4"}
        needed = need.get(level, f"at least {least} disks")
        raise ParameterError({"devices": f"{level} needs {needed}, but got {count}"})
    if level == "raid10":
        return [word for n in range(0, count, 2) for word in ("mirror", *devices[n : n + 2])]
    return [*devices] if level == "single" else [level, *devices]


async def states(tools: Tools) -> dict[str, str]:
    """Maps each imported pool to its state. A node on which ZFS does not run has no pools."""
    try:
        output = await tools.run("zpool", "list", "-H", "-o", "name,health")
    except Hangs:
        raise
    except DiskError:
        return {}
    return dict(line.split("\t", 1) for line in output.splitlines() if "\t" in line)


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
