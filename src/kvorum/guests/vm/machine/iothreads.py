"""Gives disks with ``iothread=1`` a thread of their own in QEMU, so that nothing else delays their I/O.

QEMU assigns I/O threads to PCI devices, so the disk needs a PCI device of its own. A virtio disk is such a
device. A SCSI disk has its own controller if ``scsihw`` is ``virtio-scsi-single``. For all other disks the
setting has no effect, as in Proxmox VE.
"""

from __future__ import annotations

from kvorum.guests.model.vm_config import VmConfig


def thread_of(config: VmConfig, key: str) -> str | None:
    """Returns the name of a disk's I/O thread, or ``None`` if QEMU's main loop handles the disk."""
    disk = config.disks.get(key)
    if disk is None or not disk.flag("iothread"):
        return None
    return thread_name(key) if can_have_thread(key, config.text("scsihw")) else None


def can_have_thread(key: str, scsihw: str) -> bool:
    """Returns whether ``iothread=1`` has an effect on a disk such as ``scsi0``."""
    return key.startswith("virtio") or (key.startswith("scsi") and scsihw == "virtio-scsi-single")


def thread_name(key: str) -> str:
    """Returns the name for a disk's I/O thread, without checking whether the disk has such a thread."""
    return f"iothread-virtio{key}" if key.startswith("scsi") else f"iothread-{key}"


def threads(config: VmConfig) -> list[str]:
    """Returns the names of all I/O threads of a guest, in the order of its disks."""
    return [name for key in config.bus_disks if (name := thread_of(config, key)) is not None]


def iothread_option(config: VmConfig, key: str) -> str:
    """Returns the ``,iothread=…`` suffix for ``-device``; empty if the disk has no I/O thread."""
    name = thread_of(config, key)
    return f",iothread={name}" if name else ""


def ignored_iothread_warning(config: VmConfig) -> str:
    """Returns a warning that lists the disks whose ``iothread`` has no effect; empty if there are none."""
    requested = [key for key, disk in config.bus_disks.items() if disk.flag("iothread")]
    ignored = [key for key in requested if thread_of(config, key) is None]
    if not ignored:
        return ""
    condition = "with virtio disks and with scsihw virtio-scsi-single"
    return f"{', '.join(ignored)}: iothread only works {condition}"
