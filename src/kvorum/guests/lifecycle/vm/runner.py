"""Runs VMs for the ``GuestManager``: starts their QEMUs, finds them again, and reports their status."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection

import msgspec

from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle import disk_faults, next_start
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.start_turns import turn
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.running import LogLine, Runner
from kvorum.guests.model.status.crashes import Crash
from kvorum.guests.model.status.statistics import (
    FRESH_S,
    SILENT,
    GuestRecord,
    ProcessUsage,
    Traffic,
    cpu_share,
    traffic,
    usage,
)
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import crash
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.copied_files import CopiedFiles
from kvorum.guests.vm.machine import substitutes
from kvorum.guests.vm.machine.commandline import machine_warning
from kvorum.guests.vm.machine.iothreads import ignored_iothread_warning
from kvorum.guests.vm.machine.power import switch_off
from kvorum.host_network.links.tap import tap_name

log = logging.getLogger(__name__)

Wake = Callable[[VmConfig, LogLine], Awaitable[None]]
ConvertDisks = Callable[[VmConfig, LogLine], Awaitable[VmConfig]]


class VmRunner(Runner[VmConfig, RunningGuest]):
    """A VM is running as long as its QEMU process exists, unless that QEMU only receives its disks."""

    def __init__(self, manager: GuestManager, wake: Wake, convert_disks: ConvertDisks) -> None:
        """``wake`` starts a hibernated VM from its saved memory.

        ``convert_disks`` converts an outdated EFI disk or TPM state, and returns the saved configuration.
        """
        self._manager = manager
        self._starter = manager.starter
        self._wake = wake
        self._convert_disks = convert_disks
        self.copied_files = CopiedFiles(manager.store)
        self._usage: dict[int, ProcessUsage] = {}
        self._cpu_shares: dict[int, float] = {}
        self._traffic: dict[int, Traffic] = {}

    async def attach(self) -> list[RunningGuest]:
        self.copied_files.note_present()
        await asyncio.to_thread(self._starter.rebuild_missing_records)
        guests = await asyncio.gather(*map(self._attach, self._starter.files.vmids()))
        return [guest for guest in guests if guest is not None]

    async def _attach(self, vmid: int) -> RunningGuest | None:
        """The configuration may be on another node, or missing."""
        config = VmConfig.parse(vmid, "")
        with contextlib.suppress(KvorumError):
            if (file := self._manager.registry.find_file(vmid)) is not None:
                config = VmConfig.parse(vmid, file.text, file.path)
        guest = await self._starter.attach(config)
        if guest is None:
            self._starter.files.remove(vmid)
        elif pause := self._manager.gate.pause_of(vmid):
            log.info("VM %d: found %s", vmid, pause)
        elif guest.hang:
            log.error("%s", guest.hang)
        else:
            log.info("VM %d: found running, pid %d, %s", vmid, guest.record.pid, guest.status)
        return guest

    async def wake(self, config: VmConfig, log_line: LogLine) -> bool:
        if config.lock != SUSPENDED:
            return False
        async with self._starting_qemu(config):
            await self._wake(config, log_line)
        return True

    async def prepare(self, config: VmConfig, log_line: LogLine) -> VmConfig:
        config = await next_start.applied(self._manager.registry, self._manager.storages, config, log_line)
        if iothread_warning := ignored_iothread_warning(config):
            log_line(iothread_warning)
        if copied_warning := self.copied_files.warning(config):
            log_line(f"WARN: {copied_warning}")
        for key, warning in substitutes.warnings(config):
            log_line(f"WARN: {key}: {warning}")
        if warning := machine_warning(config, self._starter.facts):
            log_line(f"WARN: machine: {warning}")
        for warning in await disk_faults.start_warnings(self._manager.storages, config):
            log_line(f"WARN: {warning}")
        return config

    async def launch(self, config: VmConfig, log_line: LogLine) -> RunningGuest:
        manager = self._manager
        async with disk_faults.explaining(manager.gate, self._starter, config):
            config = await self._convert_disks(config, log_line)
            config = await next_start.with_cloudinit(manager.registry, manager.storages, config, log_line)
        async with self._starting_qemu(config):
            return await self._starter.start(config)

    @contextlib.asynccontextmanager
    async def _starting_qemu(self, config: VmConfig) -> AsyncIterator[None]:
        """Wait for the VM's turn to start, and explain a failure that its disks have caused."""
        manager = self._manager
        async with (
            disk_faults.explaining(manager.gate, self._starter, config),
            manager.stale_locks.explaining(),
            turn(manager.store, manager.storages, config),
        ):
            yield

    async def boot(self, guest: RunningGuest, paused: bool, log_line: LogLine) -> None:
        if not (paused or guest.config.flag("freeze")):
            await guest.resume()
        for key in guest.lacks:
            log_line(guest.lack_warning(key))
        if emulation_warning := self._starter.emulation_warning(guest):
            log_line(emulation_warning)
        if limits_warning := self._starter.resources.unenforced_limits_warning(guest.config):
            log_line(limits_warning)
        record = guest.record
        log_line(
            result(
                f"VM {guest.vmid} started ({record.machine}, {record.accelerator}, pid {record.pid})",
                shown=f"VM {guest.vmid} started",
            )
        )

    async def shut_down(self, guest: RunningGuest, timeout_s: float) -> bool:
        agent = self._manager.agent(guest.vmid) if guest.config.agent.enabled else None
        return await switch_off(guest, agent, timeout_s)

    async def resume(self, guest: RunningGuest) -> None:
        if await guest.refresh() == "suspended":
            await guest.monitor.execute("system_wakeup")  # the guest has suspended to RAM
        else:
            await guest.resume()

    async def until_ended(self, guest: RunningGuest) -> Crash | None:
        process = guest.process
        async with cancelled_on_exit(asyncio.create_task(_end_after_shutdown(self._manager, guest))):
            await process.ended.wait()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(5.0):
                await guest.monitor.closed.wait()
        if not guest.end_reason:
            message = crash.crash_message(guest.vmid, process.pid, process.status, process.last_output())
            return Crash.of(message, process.status)
        log.info("VM %d: ended: %s", guest.vmid, guest.end_reason)
        return None

    async def release(self, guest: RunningGuest) -> str:
        await guest.end_helpers()
        await self._starter.tracker.closed(guest.vmid, guest.last_bitmaps)
        await self._starter.release(guest.vmid)
        if self._manager.running(guest.vmid) is guest:
            self._starter.files.remove(guest.vmid)
            for by_vmid in (self._usage, self._cpu_shares, self._traffic):
                by_vmid.pop(guest.vmid, None)
        return ""  # a VM flushes its disks itself

    def in_use(self) -> Collection[int]:
        return ()

    def _measure(self, guest: RunningGuest) -> None:
        vmid, before = guest.vmid, self._usage.get(guest.vmid)
        if before is not None and not before.stopped and time.monotonic() - before.at < FRESH_S:
            return
        if (sample := usage(guest.record.pid)) is not None:
            self._cpu_shares[vmid] = cpu_share(before, sample, guest.config.cpus)
            self._usage[vmid] = sample
        numbers = (int(key.removeprefix("net")) for key in guest.config.nics)
        self._traffic[vmid] = traffic(tap_name(vmid, number) for number in numbers)

    def record(self, guest: RunningGuest, stopped: GuestRecord) -> GuestRecord:
        if guest.record.only_disks:
            return stopped
        self._measure(guest)
        sample, net = self._usage.get(guest.vmid), self._traffic.get(guest.vmid, Traffic())
        unresponsive = guest.unresponsive_message if sample is not None and sample.stopped else guest.hang
        now = time.time()
        report = guest.memory.current(now)
        return msgspec.structs.replace(
            stopped,
            status="running",
            qmpstatus=SILENT if unresponsive else guest.status,
            problem="; ".join(filter(None, (unresponsive, guest.io_error_message, stopped.problem))),
            cpu=self._cpu_shares.get(guest.vmid, 0.0),
            mem=min(sample.resident_bytes, stopped.maxmem) if sample else 0,
            guestmem=min(report.total - report.free, stopped.maxmem) if report else 0,
            freemem=min(report.free, stopped.maxmem) if report else 0,
            diskread=sample.read_bytes if sample else 0,
            diskwrite=sample.write_bytes if sample else 0,
            netin=net.received,
            netout=net.sent,
            uptime=max(0, int(now - (guest.record.booted_at or guest.record.running_since))),
            pid=guest.record.pid,
            machine=guest.record.machine,
            accelerator=guest.record.accelerator,
            version=guest.record.version,
        )


async def _end_after_shutdown(manager: GuestManager, guest: RunningGuest) -> None:
    """End a QEMU that outlives its guest, unless a live restore or the setting ``args`` still needs it."""

    async def end() -> float | None:
        if "shutdown" in guest.config.text("args"):
            return None
        await guest.has_shut_down.wait()
        if (busy := manager.gate.busy(guest.vmid)) is None or busy.kind is not Kind.RESTORE:
            with contextlib.suppress(KvorumError):  # QEMU is ending, or still flushes its disks
                if await guest.refresh() == "shutdown":
                    await guest.stop("guest-shutdown")
        return 1.0

    await Reconciler(f"end of VM {guest.vmid}", end).run()
