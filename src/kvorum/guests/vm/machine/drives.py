"""Builds QEMU's arguments for a VM's disks: block nodes, controllers and devices. Does no I/O.

A device gets the same name and address whether it is hot-plugged or present when the guest starts.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from kvorum.guests.model.config import Disk
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import fua
from kvorum.guests.qemu.disks import Drive, blockdev, is_read_only, node_name, writes_back
from kvorum.guests.vm.machine import layout
from kvorum.guests.vm.machine.firmware import compact
from kvorum.guests.vm.machine.iothreads import iothread_option, threads

_SCSI_CONTROLLERS = {
    "lsi": "lsi53c895a",
    "lsi53c810": "lsi53c810",
    "virtio-scsi-pci": "virtio-scsi-pci",
    "virtio-scsi-single": "virtio-scsi-pci",
    "megasas": "megasas",
    "pvscsi": "pvscsi",
}


def arguments(config: VmConfig, drives: Mapping[str, Drive], synchronous: bool = False) -> list[str]:
    """Returns QEMU's arguments for the disks, their I/O threads and their controllers."""
    line: list[str] = []
    boot = {name: index for index, name in enumerate(config.boot_devices)}
    disks = config.bus_disks
    for thread in threads(config):
        line += ["-object", f"iothread,id={thread}"]
    for controller in controllers(config):
        line += ["-device", controller]
    for key, disk in disks.items():
        drive = drives.get(key)
        if drive is not None:
            line += ["-blockdev", compact(fua.opening(blockdev(key, disk, drive)))]
        index = f",bootindex={100 + boot[key]}" if key in boot else ""
        line += ["-device", disk_device(config, key, disk, drive, synchronous) + index]
    return line


def queues(config: VmConfig) -> int | None:
    """Returns the number of queues for virtio disks, or ``None`` for QEMU's default.

    By default, QEMU creates one queue for each CPU that the guest has at its start. If CPUs were hot-plugged
    later, the target of a migration would create a different number of queues than the source. So a guest
    with CPU hot-plug gets one queue for each possible CPU.
    """
    return config.cores * config.sockets if "cpu" in config.hotplug else None


def controllers(config: VmConfig) -> Iterator[str]:
    """Returns the controllers of the disks, as values of ``-device``."""
    keys = config.bus_disks
    scsi = [key for key in keys if key.startswith("scsi")]
    scsihw = config.text("scsihw", "lsi")
    model = _SCSI_CONTROLLERS[scsihw]
    queue_option = f",num_queues={queues(config)}" if queues(config) and scsihw.startswith("virtio") else ""
    if scsihw == "virtio-scsi-single":
        for key in scsi:
            number = int(key[4:])
            disk_queues = keys[key].options.get("queues")
            disk_option = f",num_queues={disk_queues}" if disk_queues else queue_option
            thread = iothread_option(config, key)
            name = f"virtioscsi{number}"
            yield f"{model},id={name},{layout.place(config, name)}{disk_option}{thread}"
    elif scsi:
        name, per_controller = _shared_controllers(config)
        for number in sorted({int(key[4:]) // per_controller for key in scsi}):
            yield f"{model},id={name}{number},{layout.place(config, f'scsihw{number}')}{queue_option}"
    if layout.has_sata(config):
        yield f"ahci,id=ahci0,{layout.place(config, 'ahci0')}"


def _shared_controllers(config: VmConfig) -> tuple[str, int]:
    """Returns the id of the SCSI controllers without their number, and how many disks each one takes."""
    return (layout.of(config).scsi_name, 31) if config.text("scsihw") == "virtio-scsi-pci" else ("scsihw", 7)


def disk_device(
    config: VmConfig, key: str, disk: Disk, source: Drive | None, synchronous: bool = False
) -> str:
    """Returns the ``-device`` value for a disk. It refers to the block node that ``blockdev`` defines.

    A guest with a ``synchronous`` replica pauses when a write fails. QEMU can't change that at run time.
    A guest also pauses if its storage's server is away, because an error would damage its file system.
    """
    if source is not None and not source.waits and not disk.is_cdrom:
        disk = replace(disk, options={"rerror": "stop", "werror": "stop", **disk.options})
    if synchronous and not is_read_only(disk):
        disk = replace(disk, options={"werror": "stop", **disk.options})
    bus = key.rstrip("0123456789")
    number = int(key[len(bus) :])
    drive = f",drive={node_name(key)}" if source is not None else ""
    cache = "" if disk.is_cdrom else f",write-cache={'on' if writes_back(disk) else 'off'}"
    rotation = ",rotation_rate=1" if disk.flag("ssd") and bus != "virtio" else ""
    tail = f"{drive},id={key}{cache}{_identity_and_error_properties(disk)}{rotation}"
    if bus == "virtio":
        queue_option = f",num-queues={queues(config)}" if queues(config) else ""
        return f"virtio-blk-pci,{layout.place(config, key)}{tail}{queue_option}{iothread_option(config, key)}"
    if bus == "scsi":
        model = "scsi-cd" if disk.is_cdrom else "scsi-hd"
        # Without ``device_id``, QEMU reports the serial number as the id.
        is_named = layout.of(config).names_scsi_disks and not disk.options.get("serial")
        name = f",device_id=drive-{key}" if is_named else ""
        return f"{model},{_scsi_disk_address(config, number)}{tail}{name}"
    model = "ide-cd" if disk.is_cdrom else "ide-hd"
    if bus == "sata":
        return f"{model},bus=ahci0.{number}{tail}"
    return f"{model},{layout.of(config).ide[number]}{tail}"


def _identity_and_error_properties(disk: Disk) -> str:
    """Returns the ``-device`` properties for a disk's identity (such as ``serial``) and error handling."""
    names = {name: disk.decoded_option(name) for name in ("serial", "model", "vendor", "product", "wwn")}
    errors = {name: disk.options.get(name, "") for name in ("rerror", "werror")}
    return "".join(f",{name}={value}" for name, value in (names | errors).items() if value)


def _scsi_disk_address(config: VmConfig, number: int) -> str:
    scsihw = config.text("scsihw")
    if scsihw == "virtio-scsi-single":
        return f"bus=virtioscsi{number}.0,channel=0,scsi-id=0,lun={number}"
    name, per_controller = _shared_controllers(config)
    controller, unit = divmod(number, per_controller)
    target = f"channel=0,scsi-id=0,lun={unit}" if scsihw == "virtio-scsi-pci" else f"scsi-id={unit}"
    return f"bus={name}{controller}.0,{target}"
