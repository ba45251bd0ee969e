"""Defines the options of a migration."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.guests.model.fit import target_storage
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.restarts import SHUTDOWN_S


@dataclass(frozen=True, slots=True)
class MigrationOptions:
    """The options of one migration."""

    vmid: int
    target: str
    online: bool
    with_local_disks: bool = False
    storages: Mapping[str, str] | None = None
    """Maps each storage on this node to the storage that receives its disks on the target.

    The key ``*`` stands for all local storages that have no entry of their own.
    """
    rate_kib_s: int = 0
    secure: bool = True
    """Whether the memory is encrypted by TLS."""
    network: str = ""
    """The migration network (CIDR); empty to use the target's cluster address."""
    who: str = ""
    origin: Origin = Origin.USER
    timeout_s: int = SHUTDOWN_S
    """How long a running container may take to shut down."""

    @property
    def operation(self) -> Operation:
        """The migration as the gate sees it."""
        detail = f"migrate to {self.target}"
        return Operation(
            Kind.MIGRATE,
            self.vmid,
            self.origin,
            detail,
            who=self.who,
            target=self.target,
            storages=self.storages or {},
        )

    def storage(self, source: str, *, shared: bool = False) -> str:
        """Returns the target node's storage for disks that are now on the storage named ``source``."""
        return target_storage(self.storages or {}, source, shared=shared)
