"""Chooses the hardware for a VM from VMware, and says what needs attention first. Does no I/O.

A system boots only from a controller whose driver it has already. Every system has one for SATA, and Windows
before Vista has one for IDE. So a VM gets virtio only on request.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from kvorum.core.findings import Finding
from kvorum.storage.errors import NotAnAppliance
from kvorum.storage.imports.ovf_system import is_arm
from kvorum.storage.imports.ovf_system import ostype as ostype_of
from kvorum.storage.imports.vmware import vmdk, vmx

FINDINGS: Mapping[str, str] = {
    "guest-is-running": "The VM is running or suspended. Shut it down in VMware first.",
    "encrypted": "The disk {} is encrypted. Decrypt the VM in VMware first.",
    "raw-device": "The disk {} is a device of the host. Remove it from the VM, or copy it to a VMDK.",
    "arm": "The VM's system ({}) is for ARM processors. Kvorum runs only x86 systems, so install it anew.",
    "file-in-folder": "For {}, the file of that name in the folder is used. Check that it is the same disk.",
    "persistent-memory": "The persistent memory {} is not imported. Copy its data to a disk first.",
    "maybe-running": "The folder has VMware's lock {}. Make sure that the VM is off.",
    "suspended": "The VM was suspended. Its memory is not imported, so it starts as after a power cut.",
    "snapshots": "The VM has snapshots. Its current state is imported, and the snapshots are not.",
    "tpm-state-lost": "The VM gets a new, empty TPM. Suspend BitLocker first, or have its recovery key.",
    "shared-disk": "Other VMs may use the disk {} too. This VM gets its own copy.",
    "host-device": "The host's device {} is not imported.",
    "usb-device": "The USB device '{}' is not imported. Plug it into the node, and add it to the VM.",
    "macos": "macOS does not start with the imported settings. It needs a boot loader for QEMU.",
    "card-renamed": (
        "The network cards ({}) get other names. Network settings that use the old names stop working, so "
        "match each card by its MAC address first."
    ),
    "disk-ids": "The disks get other ids. Replace paths in /dev/disk/by-id by the file systems' UUIDs.",
    "disk-keeps-changes": "VMware discards changes to the disk {} at power-off. The new VM keeps them.",
    "guestinfo": "The VM's settings in guestinfo, such as vApp properties or user data, are not imported.",
    "host-identity": "The VM's serial number and model change. Licences may need a new activation.",
    "disk-needs-driver": "The disk {} is on virtio, as the other controller is full. It needs the driver.",
    "windows": "Turn off Windows' fast startup before the last shutdown, and note its fixed IP addresses.",
    "efi-state-lost": "The UEFI settings are not imported. You may have to choose the boot loader once.",
    "cdrom-image-ignored": "The CD is not imported.",
    "nvme-unsupported": "The NVMe disk {} moves to another controller, so its name in the VM changes.",
    "serial-port-socket-only": "The serial ports become sockets on the node.",
    "shared-folder": "The shared folder {} is not imported. Share a folder by virtiofs instead.",
    "device-dropped": "The device {} is not imported. Add one to the new VM if you need it.",
    "nested": "Nested virtualization is off in the new VM. To get it back, set its CPU type to host.",
    "limits": "The VM's limits, reservations and CPU affinity are not imported.",
    "no-3d": "The new VM has no 3D acceleration.",
    "vnc": "VMware's VNC port is not imported. Use the VM's console on the web page.",
}
"""The sentence for each type of finding, the most serious first."""
_BLOCKING = ("guest-is-running", "encrypted", "raw-device", "arm")
_PLACES = {"ide": 4, "sata": 6, "scsi": 30}
_BEFORE_VISTA = ("w2k", "wxp", "w2k3")
_CARDS = {"e1000": "e1000", "e1000e": "e1000e", "vmxnet3": "vmxnet3", "vlance": "pcnet"}


@dataclass(frozen=True, slots=True)
class SourceVm:
    """A VM as it was read. ``disks`` maps each slot to its disk, or to the finding that rules it out."""

    machine: vmx.Machine
    disks: Mapping[str, vmdk.Disk | str]
    is_running: bool = False
    lock: str = ""
    """The name of a file in the VM's folder that shows that VMware may be using the VM."""
    guessed: tuple[str, ...] = ()
    """The paths to other folders for which a file in the VM's folder stands in."""


def finding(code: str, value: str = "") -> Finding:
    """Returns something that the user should know before the import."""
    return Finding(code, FINDINGS[code].format(value), value=value)


@dataclass(frozen=True, slots=True)
class Plan:
    """The new VM. ``disks`` and ``cards`` have its keys, such as ``sata0`` and ``net0``."""

    settings: Mapping[str, str | int]
    disks: Mapping[str, tuple[str, vmdk.Disk]]
    """Each disk with its slot in VMware."""
    cards: Mapping[str, vmx.Card]
    findings: tuple[Finding, ...]

    @property
    def obstacles(self) -> list[Finding]:
        """The findings that rule the import out."""
        return [each for each in self.findings if each.code in _BLOCKING]


def is_windows(ostype: str) -> bool:
    return ostype.startswith("w")


def safe_card(ostype: str) -> str:
    """Returns a model of network card for which a system has a driver."""
    if ostype in _BEFORE_VISTA:
        return "rtl8139"
    return "e1000e" if ostype in ("win8", "win10", "win11") else "e1000"


def safe_bus(ostype: str) -> str:
    """Returns a controller from which a system boots without a further driver."""
    return "ide" if ostype in _BEFORE_VISTA else "sata"


def plan(vm: SourceVm, *, ostype: str = "", virtio: bool = False) -> Plan:
    """Returns the plan for a VM. ``ostype`` overrides the VMX file. Raises ``NotAnAppliance``."""
    machine = vm.machine
    ostype = ostype or _ostype(machine.system)
    # Debian's UEFI firmware can't boot from pvscsi.
    keeps_pvscsi = ostype == "l26" and not machine.uefi and not virtio
    keeps_pvscsi &= {drive.controller for drive in machine.drives} == {"pvscsi"}
    bus = "scsi" if virtio or keeps_pvscsi else safe_bus(ostype)
    keys = [f"{each}{number}" for each in dict.fromkeys((bus, "scsi")) for number in range(_PLACES[each])]
    if len(machine.drives) > len(keys) or len(machine.cards) > 32:
        raise NotAnAppliance(f"the VM has more than {len(keys)} disks or 32 network cards; remove some first")
    slots = {key: drive.slot for key, drive in zip(keys, machine.drives, strict=False)}
    disks = {key: (slot, disk) for key, slot in slots.items() if not isinstance(disk := vm.disks[slot], str)}
    cards = {}
    for number, card in enumerate(machine.cards):
        model = safe_card(ostype) if is_windows(ostype) else _CARDS.get(card.model, "e1000")
        cards[f"net{number}"] = replace(card, model="virtio" if virtio else model)
    findings = [*_findings(vm, ostype)]
    findings += [finding("disk-needs-driver", slot) for key, slot in slots.items() if not key.startswith(bus)]
    is_kept = [card.model for card in machine.cards] == [card.model for card in cards.values()]
    # Linux names a card after its PCI address, and the BSDs after its driver.
    if cards and not is_windows(ostype) and (ostype == "l26" or not is_kept):
        findings.append(finding("card-renamed", ", ".join(card.name for card in machine.cards)))
    settings = _settings(machine, ostype) | {"scsihw": "pvscsi" if keeps_pvscsi else "virtio-scsi-single"}
    if slots:  # UEFI's boot loader may be on any disk, and the firmware looks only at those in the order
        settings["boot"] = f"order={';'.join(slots)}"
    return Plan(
        settings, disks, cards, tuple(sorted(findings, key=lambda each: [*FINDINGS].index(each.code)))
    )


def _ostype(system: str) -> str:
    name = system.lower().replace("-", "")
    if name.startswith("windows7srv"):
        return "win7"
    return ostype_of([name]) or ("win11" if name.startswith("windows") else "other")


def _settings(machine: vmx.Machine, ostype: str) -> dict[str, str | int]:
    per_socket = machine.cores_per_socket
    cores = per_socket if per_socket and machine.cpus % per_socket == 0 else machine.cpus
    letters = unicodedata.normalize("NFKD", machine.name.replace("ß", "ss"))
    letters = "".join(letter for letter in letters if not unicodedata.combining(letter))
    labels = (re.sub(r"[^A-Za-z0-9]+", "-", label).strip("-") for label in letters[:63].split("."))
    settings: dict[str, str | int] = {
        "name": ".".join(filter(None, labels)),
        "description": machine.notes,
        "ostype": ostype,
        "cpu": "x86-64-v2-AES",  # current systems don't boot on QEMU's default processor
        "cores": cores,
        "sockets": machine.cpus // cores,
        "memory": machine.memory_mib,
        "smbios1": machine.uuid and f"uuid={machine.uuid}",
        **({"bios": "ovmf", "machine": "q35"} if machine.uefi else {}),
        **{f"serial{number}": "socket" for number in range(min(4, machine.serial_ports))},
    }
    return {key: value for key, value in settings.items() if value}


def _findings(vm: SourceVm, ostype: str) -> Iterator[Finding]:
    machine = vm.machine
    facts = {
        "guest-is-running": vm.is_running,
        "suspended": machine.is_suspended and not vm.is_running,
        "snapshots": any(not isinstance(disk, str) and len(disk.layers) > 1 for disk in vm.disks.values()),
        "tpm-state-lost": machine.has_tpm,
        "macos": machine.system.lower().startswith("darwin"),
        "windows": is_windows(ostype),
        "efi-state-lost": machine.uefi,
        "cdrom-image-ignored": machine.has_cd_image,
        "serial-port-socket-only": machine.serial_ports > 0,
    }
    yield from (finding(type) for type, applies in facts.items() if applies)
    if vm.lock:
        yield finding("maybe-running", vm.lock)
    if is_arm(machine.system):
        yield finding("arm", machine.system[:80])
    yield from (finding("file-in-folder", path) for path in vm.guessed)
    for type, value in machine.left_behind:
        if type != "disk-ids" or not is_windows(ostype):
            yield finding(type, value)
    for drive in machine.drives:
        if isinstance(reason := vm.disks[drive.slot], str) and reason != "guest-is-running":
            yield finding(reason, drive.slot)
        if drive.is_shared:
            yield finding("shared-disk", drive.slot)
        if drive.slot.startswith("nvme"):
            yield finding("nvme-unsupported", drive.slot)
