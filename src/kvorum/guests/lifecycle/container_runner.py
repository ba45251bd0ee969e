"""Runs containers for the ``GuestManager``: starts them, finds them again, and reports their status."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, cast

import msgspec

from kvorum.core.errors import Failure, KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.lxc_commands import LXC_FOLDER
from kvorum.core.recovery import Log
from kvorum.core.small_files import text_in
from kvorum.core.task_lines import result
from kvorum.guests.container.console_log import ConsoleLogs
from kvorum.guests.container.lxc import files as lxc_files
from kvorum.guests.container.lxc import host, limits, raw_lines
from kvorum.guests.container.lxc.files import Files
from kvorum.guests.container.lxc.unit import Unit
from kvorum.guests.container.running import LineLog, RunningContainer
from kvorum.guests.container.volumes import ContainerVolumes, Mounted
from kvorum.guests.container.volumes.attachment import Attachment
from kvorum.guests.lifecycle import disk_faults, next_start
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.start_turns import turn
from kvorum.guests.model.container_config import ROOT, ContainerConfig, program_lines
from kvorum.guests.model.node_dns import name_servers, with_network_defaults
from kvorum.guests.model.registry import wrong_type
from kvorum.guests.model.running import LogLine, Runner
from kvorum.guests.model.status.crashes import Crash
from kvorum.guests.model.status.statistics import FRESH_S, GuestRecord
from kvorum.guests.qemu.disk_host import DiskHost

if TYPE_CHECKING:
    from kvorum.core.systemd import Systemd
    from kvorum.guests.container.templates.image_record import Record

log = logging.getLogger(__name__)


async def until_installed(manager: GuestManager, vmid: int, task: Log) -> None:
    """See ``RunningContainer.until_installed``."""
    if isinstance(guest := manager.running(vmid), RunningContainer):
        await guest.until_installed(task)


class ContainerRunner(Runner[ContainerConfig, RunningContainer]):
    """A container is running from the moment its volumes are mounted until they are released."""

    def __init__(
        self,
        manager: GuestManager,
        volumes: ContainerVolumes,
        systemd: Systemd | None,
        report: LogLine,
        logs: ConsoleLogs,
    ) -> None:
        """Without ``systemd``, no container can start. ``report`` writes an error to the cluster's log."""
        self._manager = manager
        self._volumes = volumes
        self._systemd = systemd
        self._report = report
        self._images: dict[int, tuple[str, Record | None]] = {}
        self.logs = logs
        self._node_cpus = os.cpu_count() or 1
        self._debugged: set[int] = set()

    @property
    def volumes(self) -> ContainerVolumes:
        """The volumes of this node's containers."""
        return self._volumes

    def require(self, vmid: int) -> RunningContainer:
        """Returns a running container. Raises ``GuestError`` if it is not running, or is a VM."""
        guest = self._manager.require_running(vmid)
        if not isinstance(guest, RunningContainer):
            raise wrong_type(vmid, guest.config.type)
        return guest

    async def change(self, vmid: int, key: str, value: str | None, log_line: LogLine) -> bool:
        """See ``RunningContainer.change``. The caller holds the guest's gate."""
        return await self.require(vmid).change(key, value, log_line)

    def unenforced_warning(self, config: ContainerConfig) -> str:
        """Returns a sentence that names the container's limits which this node can't enforce, or ""."""
        return limits.unenforced_warning(config, host.read_node()) if self._systemd else ""

    @contextlib.contextmanager
    def debugging(self, vmid: int) -> Iterator[None]:
        """Let a start within the block copy LXC's log into the task's."""
        self._debugged.add(vmid)
        try:
            yield
        finally:
            self._debugged.discard(vmid)

    async def attach(self) -> list[RunningContainer]:
        if self._systemd is None:
            return []
        vmids = lxc_files.vmids_in(lxc_files.RUN_FOLDER)
        for vmid in set(lxc_files.vmids_in(LXC_FOLDER)) - set(vmids):
            Files(vmid).remove()  # it ran when the node lost its power
        guests = []
        for vmid in vmids:
            file = GuestType.CONTAINER.config_path(self._manager.store.node, vmid)
            config = ContainerConfig.parse(vmid, text_in(Files(vmid).settings), file)
            guests.append(guest := self._container(config, await self._volumes.find(vmid)))
            guest.attach()
            log.info("CT %d: found %s", vmid, f"{guest.status}, pid {guest.pid}" if guest.pid else "ended")
        return guests

    def _container(self, config: ContainerConfig, mounted: Mapping[str, Mounted]) -> RunningContainer:
        assert self._systemd is not None
        files = replace(Files(config.vmid), console_log=self.logs.path(config.vmid))
        unit = Unit(self._systemd, files)
        check_own = partial(self._check_own, config.vmid)
        card_filter = self._manager.starter.card_filter
        return RunningContainer(
            config,
            files,
            unit,
            self._volumes,
            mounted,
            self._taken_processors,
            check_own,
            card_filter,
            partial(name_servers, self._manager.store),
            partial(with_network_defaults, self._manager.store),
        )

    async def _check_own(self, vmid: int) -> None:
        manager = self._manager
        await manager.store.transact((), who="root@pam")  # needs quorum, and waits for all earlier changes
        manager.registry.file(vmid, GuestType.CONTAINER)
        await manager.check_not_elsewhere(vmid)

    def _taken_processors(self) -> list[int]:
        guests = cast("list[RunningContainer]", self._manager.all_running(GuestType.CONTAINER))
        return [processor for guest in guests for processor in guest.processors]

    async def wake(self, config: ContainerConfig, log_line: LogLine) -> bool:
        return False

    async def prepare(self, config: ContainerConfig, log_line: LogLine) -> ContainerConfig:
        raw_lines.translated(config.applied())
        if notice := raw_lines.in_last_snapshot(config):
            log_line(notice)
        if self._systemd is None:
            raise GuestError(
                f"{config.label} can't start: containers need root and systemd, which this daemon lacks; "
                "install Kvorum's package on a server"
            ).meaning(Failure.NEVER)
        if (files := Files(config.vmid)).is_foreign():
            raise GuestError(
                f"{config.label} can't start: '{files.config.parent}' has an LXC container that is not "
                "Kvorum's; rename that folder"
            )
        return await next_start.applied(self._manager.registry, self._manager.storages, config, log_line)

    async def _mount(self, config: ContainerConfig, log_line: LogLine) -> Mapping[str, Mounted]:
        manager = self._manager
        await manager.check_not_elsewhere(config.vmid)
        async with contextlib.AsyncExitStack() as stack:
            # HA fails a damaged guest over without fencing, so nothing may still use its volumes here.
            if self._volumes.attachment(config.vmid) is None:
                await stack.enter_async_context(disk_faults.explaining(manager.gate, manager.starter, config))
            await stack.enter_async_context(turn(manager.store, manager.storages, config))
            mounted = await self._volumes.attach(config, log_line)
        if len(mounted) > 1:
            from kvorum.guests.container.take_over import fill_new_volumes

            try:
                await fill_new_volumes(config, mounted, LineLog(log_line))
            except BaseException:
                await asyncio.shield(self._volumes.release(config.vmid))
                raise
        self._volumes.wait_when_full(config.vmid)
        return mounted

    def last_image(self, config: ContainerConfig) -> Record | None:
        """Returns the image of a container's last start by this daemon, if it still has that root."""
        root, record = self._images.get(config.vmid, ("", None))
        return record if ROOT in config.disks and config.disks[ROOT].file == root else None

    async def _with_image(
        self, config: ContainerConfig, mounted: Mapping[str, Mounted], log_line: LogLine
    ) -> ContainerConfig:
        """Returns the configuration with the values of the container's OCI image. Raises ``KvorumError``."""
        from kvorum.guests.container.image_roots import with_image_values

        if ROOT not in mounted:
            return config

        def remember(record: Record | None) -> None:
            self._images[config.vmid] = config.disks[ROOT].file, record

        whole = await with_image_values(config, mounted[ROOT], log_line, remember)
        if config.boots_a_system and not whole.boots_a_system:
            # The restart after a crash must know an application too, and can't read the root volume.
            registry = self._manager.registry
            with contextlib.suppress(KvorumError):  # the next start tries again
                stored = registry.container_config(config.vmid)
                await registry.replace(stored, stored.edit({program_lines.CWD: "/"}), who="root@pam")
        return whole

    async def launch(self, config: ContainerConfig, log_line: LogLine) -> RunningContainer:
        files, mounted = Files(config.vmid), await self._mount(config, log_line)
        try:
            config = await self._with_image(config, mounted, log_line)
            files.write(files.settings, config.document.render())
        except BaseException:
            await asyncio.shield(self._volumes.release(config.vmid))
            files.remove()
            raise
        return self._container(config, mounted)

    async def boot(self, guest: RunningContainer, paused: bool, log_line: LogLine) -> None:
        try:
            await guest.boot(log_line)
        finally:
            if guest.vmid in self._debugged or guest.config.flag("debug"):
                for line in guest.lxc_log.splitlines():
                    log_line(line)
        if paused:
            await guest.pause()
        self._manager.notify_change()
        started = f"CT {guest.vmid} started" + ("" if guest.pid else ", and has ended")
        log_line(result(started + (f" (pid {guest.pid})" if guest.pid else ""), shown=started))

    async def shut_down(self, guest: RunningContainer, timeout_s: float) -> bool:
        return await guest.shut_down(timeout_s)

    async def resume(self, guest: RunningContainer) -> None:
        await guest.resume()

    async def until_ended(self, guest: RunningContainer) -> Crash | None:
        crash = await guest.until_ended(self._report)
        if not crash:
            log.info("CT %d: ended: %s", guest.vmid, guest.end_reason or "shut down")
        return crash

    async def release(self, guest: RunningContainer) -> str:
        return await guest.release()

    def in_use(self) -> Collection[int]:
        return self._volumes.attachments().keys()

    def record(self, guest: RunningContainer, stopped: GuestRecord) -> GuestRecord:
        if guest.pid and time.monotonic() - guest.meter.at >= FRESH_S:
            guest.meter.measure()
        figures, cpus = guest.meter.figures, min(stopped.cpus or self._node_cpus, self._node_cpus)
        disk, maxdisk = figures.disk or (0, stopped.maxdisk)
        return msgspec.structs.replace(
            stopped,
            status="running",
            qmpstatus=guest.status,
            cpus=cpus,
            cpu=min(1.0, guest.meter.cores / cpus),
            mem=figures.memory,
            swap=figures.swap,
            disk=disk,
            maxdisk=maxdisk,
            diskread=figures.read,
            diskwrite=figures.written,
            netin=figures.net.received,
            netout=figures.net.sent,
            uptime=max(0, int(time.time() - guest.running_since)),
            pid=guest.pid,
            problem="; ".join(filter(None, (guest.trouble, stopped.problem))),
        )


def volumes_of(manager: GuestManager) -> ContainerVolumes:
    """Returns the volumes of a node's containers."""
    return cast("ContainerRunner", manager.runner(GuestType.CONTAINER)).volumes


def attachment_of(manager: GuestManager, vmid: int) -> Attachment | None:
    """Returns the volumes with which a container runs; ``None`` for a stopped one, and for a VM."""
    return volumes_of(manager).in_use(vmid) if manager.type_of(vmid) is GuestType.CONTAINER else None


async def disk_host(manager: GuestManager, vmid: int) -> DiskHost | None:
    """Returns the QEMU that has a running guest's disks open, if there is one. Raises ``GuestError``."""
    attachment = attachment_of(manager, vmid)
    return manager.vm(vmid) if attachment is None else await attachment.host()


def logs_of(manager: GuestManager) -> ConsoleLogs:
    """Returns the logs of a node's containers."""
    return cast("ContainerRunner", manager.runner(GuestType.CONTAINER)).logs
