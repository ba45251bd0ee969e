"""Lists all settings that a container's configuration may have."""

from __future__ import annotations

import re

from kvorum.core.guest_types import GuestType
from kvorum.guests.config import Disk
from kvorum.guests.config.schema import COMMON, NAME, Option, Schema, choice, drive, integer

LOCKS = (
    "backup", "create", "destroyed", "disk", "fstrim", "migrate", "mounted", "rollback", "snapshot",
    "snapshot-delete",
)  # fmt: skip
_MOUNT = Option(Disk.parse, "STORAGE:VOLUME, then options such as size=8G", drive)

SCHEMA = Schema(
    GuestType.CONTAINER,
    {
        **COMMON,
        "cores": integer(1, 8192),
        "hostname": NAME,
        "lock": choice(*LOCKS),
        "memory": integer(16),
        "rootfs": _MOUNT,
        "swap": integer(0),
    },
    {"mp": (256, _MOUNT), "unused": (256, _MOUNT)},
    re.compile(r"description|lock|onboot|parent|protection|snap(?:state|time)|startup|tags|unused\d+"),
    frozenset({"parent", "snapstate", "snaptime"}),
    "hostname, memory, cores, rootfs, net0",
)
