"""Reports on this node for an update, and reboots the node."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from pathlib import Path

from kvorum.api.tasks import TaskRunner
from kvorum.cluster.status.current import configuration_of, present_shape
from kvorum.core import node_memory
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.fit import local_disks
from kvorum.guests.operations.migration.fit import verdicts
from kvorum.ha.closing import Closing
from kvorum.node.services import HA, ServiceControl
from kvorum.storage import Storages, statistics
from kvorum.storage.problems import fragility
from kvorum.store import Store
from kvorum.workflows.rolling_update.facts import GuestReport, NodeReport
from kvorum.workflows.rolling_update.packages import NodePackages

SERVICES = ("corosync", "corosync-qdevice", "pve-cluster", "pvedaemon", "pveproxy", "pve-guests", *HA)
INTERRUPTIBLE = frozenset({"vncproxy", "vncshell", "termproxy", "spiceproxy", "replicate", "replicaverify"})
"""The types of tasks that an update does not wait for. A console may be open for days."""


class Host:
    """The machine's kernel and systemd."""

    def __init__(self, control: ServiceControl) -> None:
        self._control = control

    def boot_id(self) -> str:
        """Returns a text that changes with each boot."""
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()

    async def services(self) -> tuple[str, ...]:
        """Returns those of ``SERVICES`` that run. Raises ``KvorumError``."""
        units = await self._control.states(SERVICES)
        return tuple(name for name, unit in units.items() if unit.active == "active")

    async def reboot(self) -> None:
        """Begin an orderly reboot. Raises ``KvorumError``."""
        await self._control.power("reboot.target")


class LocalNode:
    """This node, as an update sees it."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        tasks: TaskRunner,
        closing: Closing,
        packages: NodePackages,
        host: Host,
        announced: Callable[[], contextlib.AbstractAsyncContextManager[None]],
    ) -> None:
        """``announced`` surrounds the reboot, and tells the other nodes that it is planned."""
        self._announced = announced
        self._manager, self._storages, self._tasks, self._closing = manager, storages, tasks, closing
        self._store: Store = manager.store
        self.packages, self.host = packages, host
        self._is_rebooting = False

    async def reboot(self) -> None:
        """Begin an orderly reboot. Raises ``KvorumError``."""
        self._is_rebooting = True
        try:
            async with self._announced():
                await self.host.reboot()
        except KvorumError:
            self._is_rebooting = False
            raise

    @property
    def is_closing(self) -> bool:
        """Whether this node shuts down, alone or with the whole cluster."""
        return self._closing.is_under_way

    def running(self) -> list[int]:
        """Returns the guests that run here, including those that are arriving."""
        return [guest.vmid for guest in self._manager.all_running()]

    def work(self) -> str:
        """Returns the name of a running task that must not be interrupted, or ""."""
        upids = (record.upid for record in self._tasks.running() if record.upid.type not in INTERRUPTIBLE)
        return next((f"{upid.type} {upid.id}".strip() for upid in upids), "")

    async def report(self, *, full: bool) -> NodeReport:
        """Returns this node's report. Raises ``KvorumError``."""
        services = await self.host.services()
        records = await statistics.collect(self._storages, self._store.node)
        trouble = await fragility(self._storages, self._store.node) if full else ""
        packages = await self.packages.state() if full else None
        (shape, _), configuration = await present_shape(self._store), configuration_of(self._store)
        is_installing = await self.packages.is_installing()
        vmids = sorted({*self._manager.registry.vmids(), *self.running()})
        guests = [await self._guest(vmid, full=full) for vmid in vmids]
        memory = node_memory.read()
        return NodeReport(
            self.host.boot_id(),
            memory.total,
            memory.available,
            tuple(guests),
            self.work(),
            self._is_rebooting or self.is_closing or is_installing,
            services,
            {record.storage: record.free for record in records if record.available},
            trouble,
            packages,
            shape.device_present or configuration is None or configuration.device is None,
        )

    async def _guest(self, vmid: int, *, full: bool) -> GuestReport:
        manager, guest, memory, lock = self._manager, self._manager.running(vmid), 0, ""
        obstacles: Mapping[str, str] = {}
        local: dict[str, int] = {}
        other_vendor: tuple[str, ...] = ()
        with contextlib.suppress(KvorumError):
            lock = manager.registry.lock(vmid)
        is_container = manager.type_of(vmid) is GuestType.CONTAINER
        others = [node for node in self._store.membership.online if node != self._store.node]
        if guest is not None and full:
            try:
                record, config = manager.record(vmid), manager.registry.config(vmid)
                memory = record.mem or record.maxmem
                judged = await verdicts(manager, self._storages, config, others)
                obstacles = {node: str(one.obstacles[0]) for node, one in judged.items() if one.obstacles}
                other_vendor = tuple(node for node, one in judged.items() if one.changes_vendor)
                shared = [entry.id for entry in self._storages.config().entries if entry.shared]
                for disk in local_disks(config, shared).values():
                    assert disk.volume is not None
                    local[disk.volume.storage] = local.get(disk.volume.storage, 0) + (disk.size_bytes or 0)
            except KvorumError as error:
                obstacles = dict.fromkeys(others, str(error))
        is_busy = manager.gate.busy(vmid) is not None or (guest is not None and guest.is_incoming)
        return GuestReport(
            vmid, guest is not None, memory, lock, is_busy, obstacles, local, is_container, other_vendor
        )
