"""Lists the address of each device in a guest, for a start and for hot-plug alike. Does no I/O.

    f"virtio-net-pci,{layout.place(config, 'net0')}"        # virtio-net-pci,bus=pci.0,addr=0x12

A guest's system derives the names of cards and disks from these addresses, and both nodes of a migration must
build the same machine. SO NEVER CHANGE AN ADDRESS, in either layout.

The layout ``pve`` follows the listings that users of Proxmox VE have published, and QEMU's own sample
q35-emulated.cfg. docs/reference/moving.md says which addresses no listing has confirmed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.layout import KEY, PVE
from kvorum.guests.model.vm_config.passthrough import HostPci
from kvorum.guests.vm.machine.machine_versions import version_of, with_type


@dataclass(frozen=True, slots=True)
class Place:
    """A slot on a PCI bus. ``str`` gives its options for ``-device``."""

    bus: str
    slot: int
    function: int = 0

    def __str__(self) -> str:
        return f"bus={self.bus},addr={self.slot:#x}{f'.{self.function:#x}' if self.function else ''}"


@dataclass(frozen=True, slots=True)
class Layout:
    """The devices and addresses of one layout on one machine type."""

    places: Mapping[str, Place]
    """The place of each device, and that of the bridge to each bus (``pci.1`` and so on)."""
    ide: tuple[str, ...]
    """The address of each of the drives ide0 to ide3."""
    chipset: tuple[str, ...] = ()
    """The ``-device`` values of what every guest has."""
    evasions: Mapping[str, tuple[str, Place]] = field(default_factory=dict)
    """For a device that shares its place: the other device, and where the first goes if a guest has both."""
    fixed_buses: tuple[str, ...] = ()
    """The buses whose bridges a guest has even if they are empty. Each bridge renumbers the later buses."""
    usb_bus: str = ""
    """The chipset's USB bus. Without one, the tablet brings its own controller."""
    chipset_ports: tuple[str, ...] = ()
    """The chipset's PCI Express ports, for hostpci0 and the following."""
    extra_ports: tuple[str, ...] = ()
    """The addresses on pcie.0 of the ports that are added for the further hostpci settings."""
    scsi_name: str = "virtioscsi"
    """The id of the controller for ``scsihw: virtio-scsi-pci``, without its number."""
    names_scsi_disks: bool = False
    """Whether a SCSI drive reports ``drive-scsi0`` as its id. udev makes a link in /dev/disk/by-id of it."""


def _row(family: str, numbers: Iterable[int], bus: str, first_slot: int) -> dict[str, Place]:
    return {f"{family}{number}": Place(bus, slot) for slot, number in enumerate(numbers, first_slot)}


def _ich9_usb(name: str, model: int, slot: str) -> list[str]:
    """Returns a USB 2 controller of the q35 chipset, and its three companions for USB 1."""
    place = f"multifunction=on,bus=pcie.0,addr={slot}"
    devices = [f"ich9-usb-ehci{model},id={name},{place}.7"]
    for function in range(3):
        number, ports = 3 * (model - 1) + function + 1, f"masterbus={name}.0,firstport={2 * function}"
        devices.append(f"ich9-usb-uhci{number},id=uhci-{number},{place}.{function},{ports}")
    return devices


_BRIDGED = ("pci.0", "pci.1", "pci.2", "pci.3", "pci.4")
_PORTS_AFTER_BRIDGE = (*(f"0x1e.{n}" for n in range(1, 8)), *(f"0x1f.{n}" for n in (1, 4, 5, 6, 7)))
"""The firmware numbers the buses by their addresses. These ports come after 0x1e.0, and so renumber none."""

_KVORUM_PC = Layout(
    places={
        "pci.1": Place("pci.0", 0x1E),
        "pci.2": Place("pci.0", 0x1F),
        "pci.3": Place("pci.0", 0x5),
        "pci.4": Place("pci.1", 0x1F),
        "uhci": Place("pci.0", 0x1, 2),
        "vga": Place("pci.0", 0x2),
        "igd": Place("pci.0", 0x2),
        "balloon0": Place("pci.0", 0x3),
        "watchdog": Place("pci.0", 0x4),
        "ahci0": Place("pci.0", 0x7),
        "vserial0": Place("pci.0", 0x8),
        "rng0": Place("pci.0", 0x10),
        "audio0": Place("pci.0", 0x11),
        "xhci": Place("pci.0", 0x1B),
        "viommu": Place("pcie.0", 0x9),
        **_row("scsihw", range(5), "pci.0", 0x5),
        **_row("virtio", range(6), "pci.0", 0xA),
        **_row("hostpci", range(2), "pci.0", 0x10),
        **_row("net", range(6), "pci.0", 0x12),
        **_row("vga", range(1, 4), "pci.0", 0x18),
        **_row("net", range(6, 32), "pci.1", 0x1),
        **_row("virtio", range(6, 16), "pci.2", 0x1),
        **_row("virtioscsi", range(31), "pci.3", 0x1),
        **_row("hostpci", range(2, 16), "pci.4", 0x3),
        **_row("virtiofs", range(10), "pci.4", 0x11),
    },
    evasions={
        "scsihw2": ("ahci0", Place("pci.0", 0x1C)),
        "scsihw3": ("vserial0", Place("pci.0", 0x1D)),
        "hostpci0": ("rng0", Place("pci.4", 0x1)),
        "hostpci1": ("audio0", Place("pci.4", 0x2)),
    },
    ide=tuple(f"bus=ide.{number // 2},unit={number % 2}" for number in range(4)),
)
_KVORUM_Q35 = replace(
    _KVORUM_PC,
    places={**_KVORUM_PC.places, "uhci": Place("pci.0", 0x1)},
    ide=tuple(f"bus=ide.{port}" for port in range(4)),
    chipset=("pcie-pci-bridge,id=pci.0,bus=pcie.0,addr=0x1e",),
    extra_ports=(*_PORTS_AFTER_BRIDGE, "0x1a", "0x1b", "0x1c", "0x1d"),
)
_PVE_PC = replace(
    _KVORUM_PC,
    places={
        **_KVORUM_PC.places,
        "xhci": Place("pci.1", 0x1B),
        # These make room for others, and take free slots. None of them adds a bus.
        "rng0": Place("pci.1", 0x1C),
        "audio0": Place("pci.1", 0x1D),
        **_row("hostpci", range(2, 4), "pci.0", 0x1B),
        "scsihw2": Place("pci.0", 0x1D),
        "scsihw3": Place("pci.1", 0x1E),
    },
    evasions={},
    chipset=(f"piix3-usb-uhci,id=uhci,{_KVORUM_PC.places['uhci']}",),
    fixed_buses=("pci.1", "pci.2"),
    usb_bus="uhci.0",
    scsi_name="scsihw",
    names_scsi_disks=True,
)
_ICH9_PORTS = tuple(f"ich9-pcie-port-{number}" for number in range(1, 5))
_PVE_Q35 = replace(
    _PVE_PC,
    places={
        **_PVE_PC.places,
        **_row("pci.", range(5), "pcidmi", 0x1),
        "vga": Place("pcie.0", 0x1),
    },
    ide=tuple(f"bus=ide.{port}" for port in (0, 2, 1, 3)),
    chipset=(
        *_ich9_usb("ehci", 1, "0x1d"),
        *_ich9_usb("ehci-2", 2, "0x1a"),
        "ich9-intel-hda,id=ich9-hda-audio,bus=pcie.0,addr=0x1b",
        *(
            f"pcie-root-port,id={port},multifunction=on,bus=pcie.0,addr=0x1c.{n},port={n + 1},chassis={n + 1}"
            for n, port in enumerate(_ICH9_PORTS)
        ),
        "i82801b11-bridge,id=pcidmi,bus=pcie.0,addr=0x1e",
    ),
    fixed_buses=("pci.0", "pci.1", "pci.2", "pci.3"),
    usb_bus="ehci.0",
    chipset_ports=_ICH9_PORTS,
    extra_ports=_PORTS_AFTER_BRIDGE,
)
_PVE_BUS = re.compile(r"\bbus=((?:ehci|ehci-2)(?=\.0\b)|ich9-pcie-port-[1-4]\b)")


def of(config: VmConfig) -> Layout:
    """Returns the guest's layout."""
    pc, q35 = (_PVE_PC, _PVE_Q35) if _is_pve(config) else (_KVORUM_PC, _KVORUM_Q35)
    return q35 if config.machine.is_q35 else pc


def place(config: VmConfig, device: str) -> Place:
    """Returns the place of a device, such as ``net0`` or ``balloon0``."""
    layout = of(config)
    if (evasion := layout.evasions.get(device)) and _has(config, evasion[0]):
        return evasion[1]
    return layout.places[device]


def board(config: VmConfig) -> list[str]:
    """Returns the ``-device`` values of the chipset, and of the bridges that the cards and disks need.

    A device can be hot-plugged only if this list stays the same.
    """
    layout = of(config)
    families = {key: key.rstrip("0123456789") for key in config.settings}
    buses = {*layout.fixed_buses}
    if not config.machine.is_q35 and any(setting.legacy_igd for setting in _passed(config).values()):
        buses.discard("pci.2")  # QEMU needs this bridge's slot for such a GPU
    buses |= {layout.places[key].bus for key, family in families.items() if family in ("net", "virtio")}
    if config.text("scsihw") == "virtio-scsi-single" and ("scsi" in families.values() or _is_pve(config)):
        buses.add("pci.3")
    bridges = (bridge for bus in _BRIDGED if bus in buses for bridge in bridges_to(config, bus))
    return [*layout.chipset, *dict.fromkeys(bridges)]


def bridges_to(config: VmConfig, bus: str) -> list[str]:
    """Returns the ``-device`` values of the bridges on the way from the chipset to a bus."""
    layout = of(config)
    if (at := layout.places.get(bus)) is None:
        return []
    chassis = _BRIDGED.index(bus) + ("pci.0" in layout.places)  # QEMU refuses the number 0
    return [*bridges_to(config, at.bus), f"pci-bridge,id={bus},chassis_nr={chassis},{at}"]


def express_port(config: VmConfig, number: int) -> tuple[str, list[tuple[str, str]]]:
    """Returns the bus of ``hostpciN`` with ``pcie=1``, and the options and values that add this bus."""
    layout = of(config)
    if number < len(layout.chipset_ports):
        return layout.chipset_ports[number], []
    port, address = f"hostpci-port{number}", layout.extra_ports[number - len(layout.chipset_ports)]
    first_function = layout.chipset[-1].partition(",")[0]  # the bridge at 0x1e.0
    return port, [
        ("-global", f"{first_function}.multifunction=on"),
        ("-device", f"pcie-root-port,id={port},bus=pcie.0,addr={address},chassis={16 + number},hotplug=off"),
    ]


def has_virtio_serial(config: VmConfig) -> bool:
    """Returns whether the guest has a virtio-serial controller, for the guest agent or the SPICE agents."""
    agent = config.agent.enabled and config.agent.type == "virtio"
    return bool(agent or config.vga.clipboard or config.vga.screens)


def has_sata(config: VmConfig) -> bool:
    """Returns whether the guest has a SATA controller besides the chipset's."""
    return any(key.startswith("sata") for key in config.settings)


def check_arguments(config: VmConfig) -> None:
    """Raise ``GuestConfigError`` if ``args`` names a bus that only Proxmox VE's layout of q35 has."""
    arguments = config.text("args")
    if _is_pve(config) or not config.machine.is_q35 or "-readconfig" in arguments:
        return
    for name in _PVE_BUS.findall(arguments):
        if not re.search(rf"\bid\W+{name}(?![\w-])", arguments):
            raise GuestConfigError(
                f"VM {config.vmid}: args: the bus of '{name}' exists only in the layout of Proxmox VE; run "
                f"'qm set {config.vmid} --{KEY} {PVE}', or remove 'bus=…' from args"
            )


def uncertain(config: VmConfig) -> list[str]:
    """Returns warnings about the hardware that may have been different on Proxmox VE."""
    warnings = [
        f"{key}: the guest may find this device at another address than on Proxmox VE; if it is a network "
        "card, check its name in the guest"
        for key, setting in _passed(config).items()
        if int(key.removeprefix("hostpci")) >= (len(_ICH9_PORTS) if setting.pcie else 2)
        and not setting.legacy_igd
    ]
    if config.windows and not version_of(config.machine.type):
        setting = with_type(config, f"pc-{'q35' if config.machine.is_q35 else 'i440fx'}-VERSION")
        warnings.append(
            "machine: the setting has no version, so Windows may find new network cards without their "
            f"addresses. Before the first start, run 'qm set {config.vmid} --machine {setting}'; 'qm showcmd "
            "VMID' on the old server shows the version"
        )
    return warnings


def _is_pve(config: VmConfig) -> bool:
    return config.text(KEY) == PVE


def _has(config: VmConfig, device: str) -> bool:
    if device == "ahci0":
        return has_sata(config)
    return has_virtio_serial(config) if device == "vserial0" else device in config.settings


def _passed(config: VmConfig) -> dict[str, HostPci]:
    return {key: HostPci.parse(value) for key, value in config.settings.items() if key.startswith("hostpci")}
