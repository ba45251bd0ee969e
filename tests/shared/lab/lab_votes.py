"""Edits corosync.conf on a lab node."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    pass

CONF = "/etc/pve/corosync.conf"
EDIT = """
import re, sys
path, node, votes, grow = sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4])
text = open(path).read()
text = re.sub(rf"(name: {node}\\n.*?quorum_votes: )\\d+", rf"\\g<1>{votes}", text, flags=re.S)
text = re.sub(r"(config_version: )(\\d+)", lambda m: m[1] + str(int(m[2]) + grow), text)
with open(path, "w") as file:
    file.write(text)
"""


def edit(node: str, votes: int, increment: int = 1) -> tuple[str, ...]:
    """Returns the command for an in-place edit, as nano makes it."""
    return ("python3", "-c", EDIT, CONF, node, str(votes), str(increment))
