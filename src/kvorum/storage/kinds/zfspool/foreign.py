"""Recognizes the ZFS snapshots that other programs have made, by their names. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence

from kvorum.storage.model import snapshot_name

_TOOLS = re.compile(r"zfs-auto-snap[_-]|(autosnap|zrepl)_\d{4}")
"""How the names from zfs-auto-snapshot, sanoid and zrepl begin. Some are valid for a VM's snapshot too."""
_MAX_NAMED = 3


def is_foreign(snapshot: str) -> bool:
    """Returns whether a snapshot is from another program, such as ``__replicate_100-0_1700000000__``."""
    try:
        snapshot_name(snapshot)
    except ValueError:
        return True
    return _TOOLS.match(snapshot) is not None


def listed(snapshots: Sequence[str]) -> str:
    """Returns the first names and the number of the others. A snapshot tool can make hundreds."""
    more = f" and {len(snapshots) - _MAX_NAMED} more" if len(snapshots) > _MAX_NAMED else ""
    return ", ".join(snapshots[:_MAX_NAMED]) + more
