"""Defines the options of a migration."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class MigrationOptions:
    """The options of one migration."""

    vmid: int
    target: str
    online: bool
    with_local_disks: bool = False
    storages: Mapping[str, str] | None = None
    """The target's storage for each storage of this node. The key ``*`` is for all others."""
    rate_kib_s: int = 0
    secure: bool = True
    """Whether the memory is encrypted by TLS."""
    network: str = ""
    """The migration network (CIDR); empty to use the target's cluster address."""
    who: str = ""

    def storage(self, here: str) -> str:
        """Returns the target's storage for the local storage ``here``."""
        wanted = self.storages or {}
        return wanted.get(here, wanted.get("*", here))
