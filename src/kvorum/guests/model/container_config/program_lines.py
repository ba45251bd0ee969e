"""Tells the raw lines that only say how the first process runs from those that reach the node. Does no I/O.

An OCI image brings the former. They go with their container, whoever clones or restores it.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.guests.model.config.document import RawLine
from kvorum.guests.model.container_config import environment

CWD = "lxc.init.cwd"
KEYS = frozenset({CWD, "lxc.init.gid", "lxc.init.groups", "lxc.init.uid", "lxc.signal.halt"})


def variables(raw: Sequence[RawLine]) -> set[RawLine]:
    """Returns the lines that count as part of ``env``. Proxmox VE stores the variables in this form.

    Beside a hook, none does: a hook may run on the node, with these variables.
    """
    if any(line.key.startswith(("lxc.hook", "lxc.include")) for line in raw):
        return set()
    return {
        line
        for line in raw
        if line.key == "lxc.environment.runtime" and environment.is_variable(line.unquoted)
    }


def split(raw: Sequence[RawLine], *, privileged: bool) -> tuple[list[RawLine], list[RawLine]]:
    """Returns the program's lines, and those that only root may set. Variables count as ``env`` does."""
    own = {line for line in raw if line.key in KEYS} | (set() if privileged else variables(raw))
    return [line for line in raw if line in own], [line for line in raw if line not in own]
