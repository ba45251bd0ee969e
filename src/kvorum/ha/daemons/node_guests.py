"""Gives the HA agent access to this node's guests."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from kvorum.backup.vzdump.hold import Holds
from kvorum.core.errors import KvorumError
from kvorum.guests.hibernate.state import SUSPENDED
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.migration.departure import until_gone
from kvorum.guests.migration.options import MigrationOptions
from kvorum.guests.migration.source import Migration, Services
from kvorum.guests.migration.transport import transport
from kvorum.guests.rate import copied_storages
from kvorum.ha.daemons import takeover
from kvorum.interface import TaskLog
from kvorum.replication.failover_disks import Failovers
from kvorum.replication.jobs import jobs
from kvorum.replication.runner import Runner
from kvorum.storage import UsedStorage, rate_kib_s
from kvorum.store.options import cluster_option

STOP_S = 60
"""The shutdown timeout in seconds for guests whose ``startup`` option has no ``down`` value."""

REPLICATE_S = 300.0
"""The timeout in seconds for each replication job that HA runs during a node's shutdown."""


class NodeGuests:
    """Implements ``agent.Guests``."""

    def __init__(
        self, migration: Services, host: HostGuests, backups: Holds, runner: Runner, failovers: Failovers
    ) -> None:
        self._migration = migration
        self._manager = migration.manager
        self._host = host
        self._backups = backups
        self._runner = runner
        self._failovers = failovers
        self._permits: dict[int, int] = {}

    def running(self) -> frozenset[int]:
        """Returns the ids of the guests whose QEMU runs on this node, except for incoming migrations."""
        return frozenset(guest.vmid for guest in self._manager.all_running() if not guest.record.incoming)

    def busy(self, vmid: int) -> bool:
        """Returns whether an operation is running on the guest. A stale lock does not count."""
        return self._manager.is_held(vmid) or self._backups.is_held(vmid)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` whenever a guest starts or ends here."""
        self._manager.on_change(callback)

    async def start(self, vmid: int, log: TaskLog) -> None:
        """Start a guest.

        A guest that has failed over to a replica is first switched to the replica's disks. An operation that
        was interrupted on the guest's former node, such as a snapshot, is first completed or undone.
        """
        with contextlib.suppress(KvorumError):  # most guests need no permit
            await takeover.add_missing_permit(self._manager.store, vmid, self._permits)
        await self._failovers.settle(vmid, log)
        if self._manager.registry.lock(vmid) not in ("", SUSPENDED):
            await self._manager.stale_locks.pass_if_fenced(vmid, log.line)  # the repair opens the disks
            await self._host.settle()
        await self._manager.start(vmid, log_line=log.line)

    async def stop(self, vmid: int, timeout: int | None, log: TaskLog) -> None:
        """Shut a running guest down. If it still runs after ``timeout`` seconds, switch it off."""
        if (guest := self._manager.running(vmid)) is None:
            return
        if timeout is None:
            timeout = guest.config.startup.down_s or STOP_S
        if timeout == 0:
            await self._manager.stop(vmid, skiplock=True, without_quorum=True, log_line=log.line)
        else:
            await self._manager.shutdown(vmid, timeout=timeout, force=True, skiplock=True, log_line=log.line)

    async def replicate(self, vmid: int, log: TaskLog) -> None:
        """Run the guest's replication jobs once more. An unreachable target only causes a warning."""
        for job in jobs(self._manager.store).values():
            if job.vmid != vmid or job.disabled or job.removing:
                continue
            try:
                async with asyncio.timeout(REPLICATE_S):
                    await self._runner.run(job.id, log.line)
            except (KvorumError, TimeoutError) as error:
                log.warn(f"The replica of VM {vmid} on node '{job.target}' is not up to date: {error}")

    async def migrate(self, vmid: int, target: str, log: TaskLog) -> None:
        """Move a running or stopped guest to another node, and wait until its QEMU here has exited."""
        online = self._manager.running(vmid) is not None
        options = MigrationOptions(
            vmid=vmid,
            target=target,
            online=online,
            with_local_disks=True,
            rate_kib_s=self._rate_kib_s(vmid),
            **transport(self._manager.store),
            who="root@pam",
        )
        await Migration(self._migration, options, log).run()
        try:
            await until_gone(self._manager, vmid)
        except KvorumError as error:
            log.warn(str(error))

    def _rate_kib_s(self, vmid: int) -> int:
        """Returns the bandwidth limit for the guest's migration in KiB/s, or 0 if there is none.

        If the migration copies disks from several storages, the lowest ``bwlimit`` applies. The default comes
        from datacenter.cfg.
        """
        config, storages = self._manager.registry.config(vmid), self._migration.storages.config()
        copied = copied_storages(config, storages)
        limits = [storages.get(name).options.get("bwlimit", "") for name in copied] or [""]
        cluster_limit = cluster_option(self._manager.store, "bwlimit")
        return rate_kib_s(
            "migration", None, cluster_limit, [UsedStorage(limit, may_exceed=False) for limit in limits]
        )
