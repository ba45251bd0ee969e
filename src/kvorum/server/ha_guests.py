"""Gives the HA agent access to this node's guests. HA itself knows neither starts nor migrations."""

from __future__ import annotations

from collections.abc import AsyncIterator

from kvorum.api.access.rights.tenants import tenants_of
from kvorum.api.declaration import TaskLog
from kvorum.core.errors import Failure, KvorumError
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.start_order import TENANTS_DOWN_S
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.operations.migration.departure import until_gone
from kvorum.guests.operations.migration.migrations import MigrationRequest, Migrations
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.ha.model import FailedDisk
from kvorum.replication.copies.failover_runner import Failovers

STOP_S = 60
"""The shutdown timeout in seconds for guests whose ``startup`` option has no ``down`` value."""


class NodeGuests:
    """Implements ``agent.Guests``."""

    def __init__(
        self,
        manager: GuestManager,
        migrations: Migrations,
        host: HostGuests,
        shutdown: NodeShutdown,
        failovers: Failovers,
        failures: DiskFailures,
    ) -> None:
        self._manager = manager
        self._migrations = migrations
        self._host = host
        self._shutdown = shutdown
        self._is_going_down = False
        self._failovers = failovers
        self._failures = failures

    def running(self) -> frozenset[int]:
        """Returns the ids of the guests whose QEMU runs on this node, except for incoming migrations."""
        return self._manager.running_here()

    def busy(self, vmid: int) -> bool:
        """Returns whether an operation is running on the guest. A stale lock does not count.

        An incoming migration counts. The switch to a replica doesn't, because ``start`` joins it.
        """
        if (guest := self._manager.running(vmid)) is not None and guest.is_incoming:
            return True
        if self._failures.is_held(vmid):
            return True
        return self._manager.gate.busy(vmid) is not None and not self._failovers.is_settling(vmid)

    def may_start(self, vmid: int) -> bool:
        """Like ``busy``, but an operation that only reads the guest's disks does not count."""
        if self._failures.of(vmid) is None or self._failures.is_held(vmid):
            return self.busy(vmid)
        return self._failures.may_start(vmid)

    def failed_disks(self) -> dict[int, FailedDisk]:
        """Returns the running guests whose local disk has failed. Those that are stuck count too."""
        return {
            vmid: FailedDisk(failure.error.reason, failure.paused_at)
            for vmid, failure in self._failures.all().items()
            if self._manager.running(vmid) is not None and not self._failures.is_held(vmid)
        }

    async def give_up(self, vmid: int, log: TaskLog) -> None:
        """End a guest whose disk has failed, so that it can't run here any more."""
        await self._failures.give_up(vmid, log.line)

    def changes(self) -> AsyncIterator[None]:
        """Yields whenever a guest starts or ends here."""
        return self._manager.changes()

    async def start(self, vmid: int, log: TaskLog) -> None:
        """Start a guest.

        A guest that has failed over to a replica is first switched to the replica's disks. An operation that
        was interrupted on the guest's former node, such as a snapshot, is first completed or undone.
        """
        await self._failovers.settle(vmid, log)
        if (owner := self._manager.registry.owner(vmid)) not in (None, self._manager.store.node):
            raise KvorumError(f"{self._manager.label(vmid)} is on node '{owner}' now").meaning(
                Failure.TRY_AGAIN
            )
        if self._manager.registry.lock(vmid) not in ("", SUSPENDED):
            await self._manager.stale_locks.pass_if_fenced(vmid, log.line)  # the repair opens the disks
            await self._host.settle()
        await power.submit(self._manager, Operation(Kind.START, vmid, Origin.HA)).run(log)

    async def stop(self, vmid: int, timeout: int | None, log: TaskLog) -> None:
        """Shut a running guest down. If it still runs after ``timeout`` seconds, switch it off."""
        if (guest := self._manager.running(vmid)) is None:
            return
        if timeout is None:
            timeout = guest.config.startup.down_s or STOP_S
            if self._is_going_down and tenants_of(self._manager.store, vmid):
                timeout = min(timeout, TENANTS_DOWN_S)
        if timeout == 0:
            operation = Operation(Kind.STOP, vmid, Origin.HA, without_quorum=True)
        else:
            operation = Operation(
                Kind.SHUTDOWN, vmid, Origin.HA, skiplock=True, timeout=timeout, force=True,
                without_quorum=not self._manager.store.membership.quorate,
            )  # fmt: skip
        await power.submit(self._manager, operation).run(log)

    def announce_shutdown(self, *, going: bool) -> None:
        """Note whether the node is shutting down or rebooting. Tasks that would delay it are cancelled."""
        self._is_going_down = going
        self._shutdown.announce(going=going)

    async def migrate(self, vmid: int, target: str, log: TaskLog) -> None:
        """Move a running or stopped guest to another node, and wait until its QEMU here has exited."""
        await self._migrations.submit(MigrationRequest(vmid, target, Origin.HA, "root@pam")).run(log)
        try:
            await until_gone(self._manager, vmid)
        except KvorumError as error:
            log.warn(str(error))
