"""Starts guests' QEMU processes on this node, and attaches to them again after the daemon has restarted.

The module ``commandline`` builds QEMU's arguments, and the module ``guest`` represents a running guest.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import TypedDict

import msgspec
import psutil

from kvorum.core import node_memory
from kvorum.core.error_codes import ErrorCode
from kvorum.core.findings import Finding
from kvorum.core.guest_errors import GuestConfigError, GuestError, QmpLost, QmpRefused, StartFailed
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import Disk
from kvorum.guests.model.obstacles import Unavailable
from kvorum.guests.model.vm_config import VmConfig, cpu_models
from kvorum.guests.qemu import contents, descriptors, drives, fua, locks
from kvorum.guests.qemu.disks import Drive, blockdev
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.heartbeat import NoMonitor
from kvorum.guests.qemu.host_resources import HostResources
from kvorum.guests.qemu.open_volumes import GuestVolumes
from kvorum.guests.qemu.process import Process, last_output, set_affinity, start_time
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.runtime import RunFiles, RunRecord, rebuild_record, with_cpu
from kvorum.guests.qemu.throttle import limited
from kvorum.guests.qemu.tracking.tracker import Tracker
from kvorum.guests.vm.machine import extra_arguments
from kvorum.guests.vm.machine.accelerator import Accelerator
from kvorum.guests.vm.machine.announce import Announcer
from kvorum.guests.vm.machine.balloon import Limits
from kvorum.guests.vm.machine.capabilities import installed_files, query_features
from kvorum.guests.vm.machine.commandline import (
    NodeFacts,
    Wiring,
    accelerator,
    command_line,
    machine_type,
    refuse_unsupported,
    socket_names,
)
from kvorum.guests.vm.machine.cpu import accelerator_of, cpu_argument, without_enforce
from kvorum.guests.vm.machine.devices import Launch, devices_of
from kvorum.guests.vm.machine.devices.base import missing_path
from kvorum.guests.vm.machine.firmware import check_disk, check_installed, guest_visible_bytes
from kvorum.guests.vm.machine.limits import missing_features, unknown_cpu, with_vhost_hint
from kvorum.guests.vm.passthrough.host_devices import HostDevices
from kvorum.guests.vm.start_checks import check_drive
from kvorum.host_network.links.filter import CardFilter
from kvorum.storage import Storages
from kvorum.storage.errors import UnknownContent
from kvorum.storage.images.delegations import open_to_read
from kvorum.storage.images.formats import Holds, check_path
from kvorum.storage.images.protocol import has_file
from kvorum.storage.names import owner
from kvorum.storage.opened import OpenVolume
from kvorum.storage.roles.disks import GuestDisks

log = logging.getLogger(__name__)

_START_OUTPUT_BYTES = 1 << 16  # QEMU prints a line for each CPU feature that is missing
READY_DEADLINE_S = 30.0
PINNING_S_PER_GIB = 3.0
"""The extra time for a QEMU with a PCI device, which answers only after it has touched all its memory."""
ATTACH_DEADLINE_S = 1.0
"""How long the daemon waits for each running QEMU to answer when the daemon starts.

The high-availability (HA) agent starts only after the daemon has attached to all guests. The HA watchdog is
already running during this wait, so the deadline must be short.
"""


class StartOptions(TypedDict):
    """The arguments of ``command_line`` that differ between a normal start, a migration and a resume."""

    machine: str
    accel_override: str
    cpu: str
    incoming: bool


class QemuStarter:
    """Starts guests' QEMU processes, and attaches to existing ones."""

    def __init__(
        self,
        resources: HostResources,
        storages: Storages,
        files: RunFiles,
        facts: NodeFacts,
        find_accelerator: Callable[[bool], Awaitable[Accelerator]],
        check_not_elsewhere: Callable[[int, str], Awaitable[None]],
        cpu_models: Callable[[], Mapping[str, str]],
        host_devices: HostDevices,
        is_synchronous: Callable[[int], bool],
        card_filter: CardFilter,
        tracker: Tracker,
    ) -> None:
        """``check_not_elsewhere`` runs before each start, and raises ``KvorumError`` to prevent it.

        It gets the guest's id and the source node of a migration (empty for a normal start). ``cpu_models``
        returns the cluster's custom CPU models. ``is_synchronous`` tells whether a guest has a synchronous
        replica.
        """
        self.resources = resources
        self.card_filter = card_filter
        self.tracker = tracker
        self.storages = storages
        self.files = files
        self.volumes = GuestVolumes(storages, files, GuestType.VM)
        self.drives = drives.Drives(resources, storages, self.volumes)
        self.host_devices = host_devices
        self.cpu_models = cpu_models
        self.facts = facts
        self._qemu_files = installed_files(facts.binary)
        self._is_synchronous = is_synchronous
        self._find_accelerator = find_accelerator
        self._check_not_elsewhere = check_not_elsewhere

    async def check_kvm(self, *, load_module: bool = True) -> NodeFacts:
        """Find out whether KVM works at the moment, and notice a new QEMU. Returns the updated ``facts``."""
        if installed_files(self.facts.binary) != self._qemu_files:
            with contextlib.suppress(StartFailed):  # an upgrade may be under way; the next call asks again
                await self.check_qemu()
        found = await self._find_accelerator(load_module)
        if found.name != self.facts.accelerator:
            log.info("guests now start with %s%s", found.name, f": {found.reason}" if found.reason else "")
        self.facts = replace(
            self.facts, accelerator=found.name, reason=found.reason, remedy=found.remedy,
            processor=found.processor, cause=found.cause,
        )  # fmt: skip
        return self.facts

    async def check_qemu(self) -> None:
        """Update ``facts`` after an upgrade of QEMU. Raises ``StartFailed`` if it does not answer."""
        files = installed_files(self.facts.binary)
        version, machines, types, has_spice = await query_features(self.facts.binary)
        self._qemu_files = files
        self.facts = replace(
            self.facts, version=version, machines=machines, machine_types=types, has_spice=has_spice
        )

    def emulation_warning(self, guest: RunningGuest) -> str:
        """Returns a warning if a guest is emulated although it allows KVM, or else ""."""
        if guest.record.accelerator == "kvm" or not guest.config.flag("kvm", True):
            return ""
        cause = f"{self.facts.reason}; {self.facts.remedy}"
        if self.facts.accelerator == "kvm":
            cause = f"it was booted without KVM; run 'qm reboot {guest.vmid}'"
        return f"VM {guest.vmid} is running without KVM, about ten times slower: {cause}"

    async def obstacles(self, config: VmConfig) -> dict[str, Finding]:
        """Returns why a start would fail because of ``args`` or ``vmstate``, by key."""
        found: dict[str, Finding | None] = {}
        if "/" in config.text("args") and "hookscript" not in config.settings:  # a script may make the files
            identity = self.resources.identity(config.vmid)
            found["args"] = await asyncio.to_thread(extra_arguments.file_obstacle, config, identity)
        if config.has_foreign_memory:
            found["vmstate"] = foreign_memory(config)
        return {key: obstacle for key, obstacle in found.items() if obstacle is not None}

    def with_cpu_model(self, config: VmConfig) -> VmConfig:
        """Returns the configuration with a custom CPU type spelled out. Raises ``GuestConfigError``."""
        if (cpu := cpu_models.resolve(config.cpu, self.cpu_models())) is None:
            raise GuestConfigError(f"VM {config.vmid}: cpu: {cpu_models.missing(config.cpu.type)}")
        return config if cpu == config.cpu else config.edit({"cpu": str(cpu)})

    async def start(
        self,
        config: VmConfig,
        *,
        machine: str = "",
        accel_override: str = "",
        cpu: str = "",
        incoming: bool = False,
        only_disks: bool = False,
        source: str = "",
        sizes: Mapping[str, int] = MappingProxyType({}),
        announcer: Announcer | None = None,
    ) -> RunningGuest:
        """Start the guest's QEMU, with the guest paused. Cleans up completely after an error.

        ``machine``, ``accel_override`` and ``cpu`` keep the hardware of a guest that brings its memory along.

        Four parameters are for the target node of a migration:

        - ``source`` is the node from which the guest migrates.
        - ``sizes`` maps each drive's key to its size on the source node.
        - ``only_disks`` starts a QEMU that only receives the guest's disks and never runs the guest.
        - ``announcer`` gets copies of the guest's tap descriptors. The caller must close the announcer, even
          after an error.

        The start fails if the guest already has a QEMU on any node other than ``source``. Raises
        ``StartFailed`` with QEMU's last output if QEMU does not start. Raises another ``KvorumError`` if
        something that the guest needs is missing.
        """
        await self.check_not_running(config.vmid, source)
        if config.template:
            raise GuestConfigError(f"VM {config.vmid} is a template; clone it and start the clone")
        if not only_disks:
            check_disk(config)
        elif config.cpu.type.startswith(cpu_models.PREFIX):
            config = config.edit({"cpu": "qemu64"})  # the disks can move even if the model is missing
        accel_override, cpu = await self._accelerator_and_cpu(config, accel_override, cpu)
        cpu = without_enforce(cpu) if only_disks else cpu
        self.files.prepare()
        options = StartOptions(machine=machine, accel_override=accel_override, cpu=cpu, incoming=incoming)
        try:
            async with contextlib.AsyncExitStack() as until_ready:
                until_spawned = contextlib.ExitStack()
                launch = Launch(
                    self, config, until_spawned, until_ready, only_disks, bool(source), sizes, incoming,
                    self._is_synchronous(config.vmid),
                )  # fmt: skip
                return await self._run(launch, announcer, options, is_tracked=not source)
        except BaseException:
            await self.release(config.vmid)
            self.files.remove(config.vmid)
            raise

    async def _run(
        self, launch: Launch, announcer: Announcer | None, options: StartOptions, *, is_tracked: bool
    ) -> RunningGuest:
        """Start QEMU and its helpers, and wait until QEMU answers. Kills them after an error."""
        qemu, helpers = None, dict[str, Process]()
        if is_tracked:
            await self.tracker.before_opening(launch.config.vmid)
        try:
            with launch.until_spawned:
                qemu = await self._launch(launch, helpers, announcer, options)
            guest = await self._finish_start(launch, qemu, helpers, options)
            await locks.hand_to_qemu(guest.monitor, launch.lock_fds)
            await self.drives.record_use(launch.config.disks.values())
            if is_tracked:
                await self.tracker.opened(guest.vmid, guest.drives, guest)
            return guest
        except BaseException:
            await asyncio.shield(_kill([*filter(None, [qemu]), *helpers.values()]))
            raise

    async def release(self, vmid: int) -> None:
        """Give back what a guest's devices have acquired. Call this when its QEMU has ended or has failed."""
        try:
            await self.volumes.close_all(vmid)
        finally:
            await asyncio.shield(self.host_devices.release(vmid))

    async def _accelerator_and_cpu(self, config: VmConfig, accel: str, cpu: str) -> tuple[str, str]:
        """Returns the accelerator and the ``-cpu`` argument for a start. Values that are given are kept."""
        facts = await self.check_kvm()
        accel = accel or (accelerator_of(cpu) if cpu else accelerator(config, facts))
        if accel == "kvm" and facts.accelerator != "kvm":
            raise StartFailed(
                f"VM {config.vmid}: its memory comes from a run with KVM, which this node can't use: "
                f"{facts.reason}; {facts.remedy}"
            )
        return accel, cpu or cpu_argument(self.with_cpu_model(config), accel, facts.processor.address_bits)

    async def _launch(
        self, launch: Launch, helpers: dict[str, Process], announcer: Announcer | None, options: StartOptions
    ) -> Process:
        """Acquire the guest's devices and sockets, and start QEMU. Adds its helpers to ``helpers``."""
        config = launch.config
        await asyncio.to_thread(check_installed, config)
        refuse_unsupported(config)  # before a device is taken from the node
        for device in devices_of(config):
            try:
                await device.acquire(launch)
            except Unavailable as error:
                raise error.of(config.vmid, device.key) from None
        sockets = self.files.listen(config.vmid, socket_names(config))
        socket_fds = {name: launch.inherit(server.detach()) for name, server in sockets.items()}
        if announcer is not None:
            announcer.hold(config.nics, launch.links)
        wiring = Wiring(
            socket_fds, launch.drives, launch.links, launch.tpm_fd, launch.usb_fds, launch.drive_fds,
            launch.extras.arguments, launch.extras.shares_memory, launch.synchronous, awaits_daemon=True,
        )  # fmt: skip
        arguments = command_line(config, self.facts, wiring, **options)
        for key, start_helper in launch.helpers.items():
            helpers[key] = await start_helper()
        log, identity = self.files.path(config.vmid, "log"), self.resources.identity(config.vmid)
        if identity is not None and _pins_memory(launch):
            identity = replace(identity, lockable_bytes=_lockable_bytes(config))
        return await Process.start(arguments, launch.inherited, log, identity)

    async def check_not_running(self, vmid: int, source: str) -> None:
        """Raise ``GuestError`` if the guest already has a QEMU, even a hung one or one without a record."""
        record = self.files.read(vmid)
        pid = record.pid if record else (await asyncio.to_thread(self.resources.qemu_pids)).get(vmid)
        if pid:
            raise GuestError(
                f"VM {vmid} already running: its QEMU (pid {pid}) runs on this node; run 'qm stop "
                f"{vmid}' to stop it"
            )
        await self._check_not_elsewhere(vmid, source)

    def rebuild_missing_records(self) -> None:
        """Write a ``RunRecord`` for each running QEMU that lacks one, so that ``attach`` finds it.

        This call blocks.
        """
        for vmid, pid in self.resources.qemu_pids().items():
            if self.files.read(vmid) is None:
                with contextlib.suppress(psutil.Error):
                    self.files.write(rebuild_record(vmid, pid))

    async def attach(self, config: VmConfig) -> RunningGuest | None:
        """Attach to a guest's QEMU after the daemon has restarted. Returns ``None`` if no QEMU is running.

        Attaches even if QEMU does not answer; see ``RunningGuest.responsive``.
        """
        record = self.files.read(config.vmid)
        if record is None:
            return None
        log = self.files.path(record.vmid, "log")
        process = Process.attach(record.pid, record.started, log)
        if process is None:
            return None
        name, address = f"VM {record.vmid}", str(self.files.path(record.vmid, "qmp"))
        swtpm = Process.attach(record.tpm_pid, record.tpm_started, log) if record.tpm_pid else None
        monitor: Monitor
        try:
            monitor = await Monitor.connect(name, address, ATTACH_DEADLINE_S)
        except GuestError:
            monitor = NoMonitor(name)
        except BaseException:
            process.detach()
            raise
        guest = RunningGuest(config, with_cpu(record), process, monitor, swtpm, address)
        self.volumes.count_again(config.vmid, config.disks.values())
        if guest.responsive.is_set():
            try:
                await guest.refresh(ATTACH_DEADLINE_S)
            except GuestError:
                guest.responsive.clear()
        return guest

    def update_record(self, guest: RunningGuest, record: RunRecord) -> None:
        """Replace a guest's run record, both in memory and in the file that a restarted daemon reads."""
        guest.record = record
        self.files.write(record)

    async def _finish_start(
        self, launch: Launch, process: Process, helpers: Mapping[str, Process], options: StartOptions
    ) -> RunningGuest:
        """Complete a start: move QEMU and its helpers into the guest's systemd scope, and connect by QMP.

        Then applies the settings that are not on the command line: CPU affinity, disconnected network cards,
        I/O limits and the balloon size.
        """
        config, vmid, incoming = launch.config, launch.config.vmid, options["incoming"]
        swtpm = helpers.get("tpmstate0")
        record = RunRecord(
            vmid=vmid,
            pid=process.pid,
            started=start_time(process.pid),
            running_since=time.time(),
            machine=machine_type(config, self.facts, options["machine"]),
            accelerator=options["accel_override"],
            cpu=options["cpu"],
            version=self.facts.version,
            incoming=incoming,
            tpm_pid=swtpm.pid if swtpm else 0,
            tpm_started=start_time(swtpm.pid) if swtpm else 0,
            synchronous=launch.synchronous,
            needs_setup=True,
        )
        self.files.write(record)
        try:
            servers = [drive.server_pid for drive in launch.drives.values() if drive.server_pid]
            pids = [pid for helper in helpers.values() for pid in (helper.pid, *helper.children())]
            await self.resources.move_to_scope(config, [process.pid, *pids, *servers])
            address = str(self.files.path(vmid, "qmp"))
            pinning_s = PINNING_S_PER_GIB * config.memory_mib / 1024 if _pins_memory(launch) else 0
            monitor = await Monitor.connect(f"VM {vmid}", address, READY_DEADLINE_S + pinning_s)
        except Exception as error:
            if isinstance(error, QmpLost):
                await process.wait(3.0)
            output = last_output(self.files.path(vmid, "log"), _START_OUTPUT_BYTES)
            for key, helper in helpers.items():
                if helper.ended.is_set() and (last := helper.last_output()):
                    output += f"\n{'swtpm' if helper is swtpm else key}: {last}"
            if process.ended.is_set() or output:
                message = await self._explain(config, output, booting=not incoming) or str(error)
                raise StartFailed(f"VM {vmid}: QEMU did not start: {message}").because(
                    ErrorCode.START_FAILED, vmid=vmid
                ) from error
            raise
        guest = RunningGuest(config, record, process, monitor, swtpm, address)
        guest.lacks |= launch.lacks
        if not incoming and (warning := self.emulation_warning(guest)):
            log.warning("%s", warning)
        await guest.refresh()
        if config.affinity:
            await asyncio.to_thread(set_affinity, process.pid, config.affinity)
        for key, nic in config.nics.items():
            if nic.link_down:
                await guest.set_cable(key, nic)
        for key, disk in config.bus_disks.items():
            if (drive := launch.drives.get(key)) is not None:
                await fua.finish(monitor, blockdev(key, disk, drive))
            if limited(disk):
                await guest.limit(key, disk)
        least_mib = Limits.of(config).least
        if least_mib < config.memory_mib and not incoming:
            await guest.set_balloon(least_mib)
        self.update_record(guest, msgspec.structs.replace(guest.record, needs_setup=False))
        return guest

    async def _explain(self, config: VmConfig, output: str, *, booting: bool) -> str:
        """Returns the message for the ``output`` of a QEMU that has not started, and the remedy."""
        identity, lines = self.resources.identity(config.vmid), _last_lines(output)
        if message := missing_features(config, output, self.facts.processor, booting=booting):
            return message
        if "args" in config.settings:
            obstacle = await asyncio.to_thread(extra_arguments.explain, config, identity, lines)
            if obstacle is not None:
                return f"args: {obstacle}"
        return unknown_cpu(config, lines) or descriptors.with_permission_hint(
            with_vhost_hint(lines), identity
        )

    async def drive(
        self, vmid: int, key: str, disk: Disk, size_bytes: int = 0, holds: Holds = Holds.DISK
    ) -> Drive | None:
        """Prepare one disk for QEMU. Returns ``None`` for an empty CD drive.

        The disk's volume is opened. It stays open until QEMU ends, or until ``GuestVolumes.close_unused``
        finds that it is no drive of the guest.

        ``size_bytes`` is the size that the guest should see; 0 means the whole volume. Raises ``GuestError``
        if the disk does not exist or can't be used as a drive.
        """
        if disk.file in ("none", "cdrom"):
            return None
        check_drive(vmid, key, disk)
        volume = disk.volume
        format = self.storages.of(volume).format(volume) if volume else disk.options.get("format", "raw")
        holds = contents.with_doubt(holds, disk, format)
        try:
            if volume is None:
                drive = await asyncio.to_thread(_drive_of_path, vmid, key, disk, format, holds)
            else:
                drive = await self._drive_of_volume(
                    vmid, key, disk, await self.volumes.open(vmid, volume, holds)
                )
        except UnknownContent as error:
            raise contents.refusal(vmid, key, disk, holds, error) from None
        if key == "tpmstate0" and drive.pass_fd:
            raise GuestError(
                f"VM {vmid}: {key}: swtpm can't open '{disk.file}', because its user can't get access to "
                f"it; move it to another type of storage: qm disk move {vmid} {key} STORAGE"
                if volume is not None and owner(volume) == vmid
                else (
                    f"VM {vmid}: {key}: '{disk.file}' does not belong to the VM, and "
                    "swtpm may open no other volume"
                )
            )
        if format != "raw" or not (size_bytes or key == "efidisk0"):
            return drive
        if volume is None or has_file(drive.path):
            volume_bytes = await asyncio.to_thread(_file_bytes, Path(drive.path))
        else:
            volume_bytes = await self.storages.of(volume).size(volume)
        visible_bytes = guest_visible_bytes(key, size_bytes or volume_bytes)
        return replace(drive, size_bytes=visible_bytes) if visible_bytes < volume_bytes else drive

    async def _drive_of_volume(self, vmid: int, key: str, disk: Disk, opened: OpenVolume) -> Drive:
        if key != "tpmstate0" or has_file(opened.path):
            return await self.drives.prepare(vmid, key, disk, opened)
        await self.drives.check(vmid, key, disk, opened)
        file, pid = await GuestDisks.of(self.storages.of(opened.id)).open_file(opened.id, vmid)
        await asyncio.to_thread(self.resources.chown_volume_to_guest, vmid, opened.id, file)
        return Drive(str(file), "raw", direct_io=False, locking=False, server_pid=pid)

    async def add_drive(self, guest: RunningGuest, key: str, disk: Disk, drive: Drive) -> None:
        """Have a running guest's QEMU open a drive's file. Raises ``GuestError``."""
        try:
            await descriptors.add_node(guest.monitor, guest.vmid, key, disk, drive)
        except QmpRefused as error:
            message = descriptors.with_permission_hint(str(error), self.resources.identity(guest.vmid))
            raise QmpRefused(message, error.kind) from error
        await self.drives.record_use([disk])


def foreign_memory(config: VmConfig) -> Finding:
    """Returns why a guest that Proxmox VE has hibernated does not start."""
    return Finding(
        "saved-memory",
        f"its saved memory '{config.text('vmstate')}' comes from Proxmox VE and can't be used here",
        f"run 'qm unlock {config.vmid}', which deletes that memory, and then 'qm start {config.vmid}', which "
        "boots the VM as after a power cut",
    )


def _pins_memory(launch: Launch) -> bool:
    return not launch.only_disks and any(device.needs().pins_memory for device in devices_of(launch.config))


def _lockable_bytes(config: VmConfig) -> int:
    """Returns how much memory the QEMU of a guest with PCI devices may lock.

    Behind a virtual IOMMU, the kernel counts the memory once for each device. 1 GiB is for video memory and
    firmware.
    """
    size_bytes = node_memory.read().total if "memory" in config.hotplug else config.memory_mib << 20
    copies = sum(device.needs().pins_memory for device in devices_of(config)) if config.machine.viommu else 1
    return (size_bytes + (1 << 30)) * copies


async def _kill(processes: Sequence[Process]) -> None:
    for process in processes:
        await process.kill()


def _drive_of_path(vmid: int, key: str, disk: Disk, format: str, holds: Holds) -> Drive:
    """Returns the drive for a file or a device of the node. This call blocks."""
    check_path(path := Path(disk.file), format, holds)
    if (direct := drives.direct_io(path, format)) is None:
        raise drives.missing(f"VM {vmid}: {missing_path(vmid, key, disk.file)}", vmid, key, disk)
    return Drive(str(path), format, direct, pass_fd=True)


def _file_bytes(path: Path) -> int:
    """Returns the size of a file or a device. This call blocks."""
    with open_to_read(path) as file:
        return file.seek(0, os.SEEK_END)


def _last_lines(output: str) -> str:
    """Returns the last three lines of QEMU's output, joined by slashes."""
    return " / ".join(line for line in output.splitlines()[-3:] if line)
