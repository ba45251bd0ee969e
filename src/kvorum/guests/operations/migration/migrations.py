"""Turns a request to migrate a guest into a task. Users, bulk actions and HA all use this service."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from kvorum.api.declaration import TaskLog, Work
from kvorum.core.errors import check_node
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.task_lines import detail
from kvorum.guests.model.gate import Origin
from kvorum.guests.operations.migration.options import MigrationOptions
from kvorum.guests.operations.migration.transport import transport
from kvorum.guests.operations.rate import copied_storages, limit_kib_s
from kvorum.guests.operations.restarts import SHUTDOWN_S

if TYPE_CHECKING:
    from kvorum.guests.operations.migration.source import Services
    from kvorum.guests.operations.restarts import Restarts


@dataclass(frozen=True, slots=True)
class MigrationRequest:
    """A request to migrate a guest. What it leaves open comes from datacenter.cfg and the storages."""

    vmid: int
    target: str
    origin: Origin
    who: str
    online: bool = True
    """Whether a running guest may be migrated: a VM with its memory, and a container by a restart."""
    with_local_disks: bool = True
    storages: Mapping[str, str] = field(default_factory=dict)
    """See ``MigrationOptions.storages``."""
    type: str | None = None
    network: str | None = None
    rate_kib_s: int | None = None
    allowed: Callable[[str, str], bool] = lambda path, privilege: False
    """Returns whether the user has a privilege on a path. Some privileges lift the configured rate."""
    timeout_s: int = SHUTDOWN_S


class Migrations:
    """Migrates guests away from this node."""

    def __init__(self, services: Services, restarts: Restarts) -> None:
        self._restarts = restarts
        self._services = services
        self._manager = services.manager
        self._with_ha: list[MigrationRequest] = []
        """The users' requests that wait for HA. Its order has only the target, and returns to this node."""

    def submit(self, request: MigrationRequest) -> Work:
        """Returns the task that migrates the guest, or that asks HA to do so. Raises ``KvorumError``."""
        manager, vmid, target = self._manager, request.vmid, request.target
        manager.gate.check_quorum()
        if request.origin is Origin.HA:
            request = self._as_asked(request)
        options = self.options(request)
        type = manager.type_of(vmid)
        label, option = type.label(vmid), "--online" if type is GuestType.VM else "--restart"
        if target == manager.store.node:
            raise GuestError(f"{label} is already on node '{target}'; choose another target")
        check_node(target, manager.store.membership.nodes, "target")
        if manager.running(vmid) is not None and not request.online:
            raise GuestError(f"can't migrate running {label} without {option}")

        async def run(log: TaskLog) -> None:
            from kvorum.guests.operations.migration import (  # lazy: pveproxy does not need them
                by_restart,
                source,
            )

            log.line(detail(f"starting migration of {label} to node '{target}'"))
            if type is GuestType.CONTAINER and options.online and manager.running(vmid) is not None:
                await by_restart.migrate(self._services, self._restarts, options, log)
            else:
                await source.Migration(self._services, options, log).run()

        own = Work("qmigrate" if type is GuestType.VM else "vzmigrate", str(vmid), run)
        work = manager.gate.submit(options.operation, own)

        async def wait_for_ha(log: TaskLog) -> None:
            self._with_ha.append(request)
            try:
                await work.run(log)
            finally:
                self._with_ha.remove(request)

        return work if work.type == own.type else replace(work, run=wait_for_ha)

    def _as_asked(self, order: MigrationRequest) -> MigrationRequest:
        """Returns HA's request with the options of the user who waits for it, if there is one."""
        for asked in self._with_ha:
            if (asked.vmid, asked.target) == (order.vmid, order.target):
                return replace(asked, origin=order.origin, who=order.who, online=True, with_local_disks=True)
        return order

    def options(self, request: MigrationRequest) -> MigrationOptions:
        """Complete a request with the options of the cluster and of the storages. Raises ``KvorumError``."""
        store, storages = self._manager.store, self._services.storages.config()
        copied = copied_storages(self._manager.registry.config(request.vmid), storages, request.storages)
        return MigrationOptions(
            vmid=request.vmid,
            target=request.target,
            online=request.online,
            with_local_disks=request.with_local_disks,
            storages=request.storages,
            rate_kib_s=limit_kib_s(store, storages, "migration", request.rate_kib_s, copied, request.allowed),
            **transport(store, request.type, request.network),
            who=request.who,
            origin=request.origin,
            timeout_s=request.timeout_s,
        )
