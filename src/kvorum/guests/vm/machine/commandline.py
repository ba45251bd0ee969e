"""Builds QEMU's command line from a guest's configuration. Does no I/O.

Every device has a fixed name and PCI address, because both nodes of a migration must build the same machine.
The module ``layout`` lists the addresses.

The daemon passes sockets and taps as open descriptors. So QEMU needs no permission to create them.

The tests compare the command lines with golden files.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from kvorum.core.findings import Finding
from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.processor import Processor
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.options import unsupported
from kvorum.guests.qemu.arguments import AWAIT_DAEMON, SANDBOX, Link, fd_arguments
from kvorum.guests.qemu.disks import Drive, blockdev
from kvorum.guests.vm.machine import cards, drives, layout, spice, usb
from kvorum.guests.vm.machine.cpu import cpu_argument
from kvorum.guests.vm.machine.firmware import compact, machine_options, platform, uefi
from kvorum.guests.vm.machine.machine_versions import version_of, with_type
from kvorum.guests.vm.machine.memory import memory
from kvorum.guests.vm.machine.peripherals import iommu, peripherals

VNC_OPTIONS = "none,share=force-shared"
"""The value of ``-vnc``: a server without a listening port. Connections are passed to QEMU over QMP."""
MONITORS = ("qmp", "mon")
"""The two QMP sockets of a guest: one for pvedaemon, and one for ``qm monitor`` and for emergencies."""
AGENT = "qga"

_DISPLAYS = {
    "std": "VGA",
    "virtio": "virtio-vga",
    "virtio-gl": "virtio-vga",
    "cirrus": "cirrus-vga",
    "vmware": "vmware-svga",
}
_UNSUPPORTED_DISK_OPTIONS = {
    "snapshot": " (create a snapshot and roll back to it to discard changes)",
    "scsiblock": " (QEMU may not send commands to the host's disks)",
}
"""Maps each unsupported disk option to the hint that is appended to its error message."""


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """The features of this node's QEMU that affect a guest's command line."""

    binary: str
    version: str
    """QEMU's version, such as ``10.0.2``."""
    accelerator: str
    """``kvm`` or ``tcg``: the accelerator that works on this node."""
    machines: Mapping[str, str]
    """Maps the aliases ``pc`` and ``q35`` to versioned machine types, such as ``pc-q35-10.0``."""
    reason: str = ""
    """A sentence that says why KVM does not work."""
    machine_types: frozenset[str] = frozenset()
    """Every machine type that QEMU supports on this node."""
    has_spice: bool = True
    """Whether QEMU's SPICE module is installed."""
    remedy: str = ""
    """What the administrator can do to make KVM work."""
    processor: Processor = field(default_factory=Processor)
    """What the processor offers to guests under KVM."""
    cause: str = ""
    """A code for ``reason``, if it has one."""


@dataclass(frozen=True, slots=True)
class Wiring:
    """The sockets, taps, disks and other resources that the daemon has prepared for one start of a guest."""

    sockets: Mapping[str, int]
    drives: Mapping[str, Drive] = field(default_factory=dict)
    links: Mapping[str, Link] = field(default_factory=dict)
    tpm_fd: int | None = None
    """QEMU's end of the connection to the guest's TPM emulator (swtpm).

    ``None`` if the guest has no TPM, or if QEMU is started only to receive the disks in an offline migration.
    """
    usb_fds: Mapping[str, int | None] = field(default_factory=dict)
    """The descriptors of the host's USB devices, by setting; ``None`` for one that is missing."""
    drive_fds: Mapping[str, int] = field(default_factory=dict)
    """The descriptors of the drive files that the daemon opens for QEMU, by setting (such as ``ide2``)."""
    extra: Sequence[str] = ()
    """The arguments of the devices that build their own, such as PCI devices."""
    shares_memory: bool = False
    """Whether another process must be able to map the guest's memory."""
    synchronous: bool = False
    """Whether the guest has a synchronous replica."""
    awaits_daemon: bool = False
    """Whether the daemon connects to the first monitor. A command line that is only shown must not wait."""


def socket_names(config: VmConfig) -> tuple[str, ...]:
    """Returns the names of the sockets that a guest needs: QMP monitors, serial ports, and the agent."""
    serial = tuple(key for key, value in config.serials.items() if value == "socket")
    return (*MONITORS, *serial, *((AGENT,) if config.agent.enabled else ()))


def accelerator(config: VmConfig, facts: NodeFacts) -> str:
    """Returns this node's accelerator (``kvm`` or ``tcg``), or ``tcg`` if the guest has ``kvm: 0``."""
    return facts.accelerator if config.flag("kvm", True) else "tcg"


def machine_type(config: VmConfig, facts: NodeFacts, running: str = "") -> str:
    """Returns the guest's machine type with its version, such as ``pc-q35-10.0``.

    ``pc`` and ``q35`` stand for their newest versions, and so does a version that is newer than this QEMU.
    Raises ``GuestConfigError`` for an older version that QEMU does not have.

    To migrate or resume a guest, pass its current machine type as ``running``. The configured type is then
    ignored, and QEMU must have exactly this one.
    """
    if running and facts.machine_types and facts.machines.get(running, running) not in facts.machine_types:
        raise GuestConfigError(
            f"VM {config.vmid}: its memory comes from the machine type '{running}', which QEMU "
            f"{facts.version} does not have; use a node with another QEMU, or boot the VM without that memory"
        )
    if not running and (obstacle := machine_obstacle(config, facts)):
        raise GuestConfigError(f"VM {config.vmid}: machine: {obstacle}")
    if not running and machine_warning(config, facts):
        return _newest_machine(config, facts)
    requested = running or config.machine.type
    return facts.machines.get(requested, requested)


def machine_warning(config: VmConfig, facts: NodeFacts) -> str:
    """Returns a warning if the guest's machine version is newer than this QEMU, or else ""."""
    wanted, newest = config.machine.type, _newest_machine(config, facts)
    if not facts.machine_types or version_of(wanted) <= version_of(newest):
        return ""
    return (
        f"QEMU {facts.version} has no '{wanted}', so the VM gets '{newest}' and may find new hardware; to "
        f"keep this version after upgrades, {_set_machine(config, newest)}"
    )


def machine_obstacle(config: VmConfig, facts: NodeFacts) -> Finding | None:
    """Returns an obstacle if the guest has an older machine version that this QEMU does not have."""
    wanted, newest = config.machine.type, _newest_machine(config, facts)
    is_known = not facts.machine_types or facts.machines.get(wanted, wanted) in facts.machine_types
    if is_known or machine_warning(config, facts):
        return None
    message = f"QEMU {facts.version} has no '{wanted}'; its newest is '{newest}'"
    return Finding("qemu", message, _set_machine(config, newest))


def _newest_machine(config: VmConfig, facts: NodeFacts) -> str:
    return facts.machines.get("q35" if config.machine.is_q35 else "pc", "")


def _set_machine(config: VmConfig, type: str) -> str:
    return f"run 'qm set {config.vmid} --machine {with_type(config, type)}'"


def command_line(
    config: VmConfig,
    facts: NodeFacts,
    wiring: Wiring,
    *,
    machine: str = "",
    accel_override: str = "",
    cpu: str = "",
    incoming: bool = False,
) -> list[str]:
    """Returns QEMU's arguments. QEMU starts with the guest paused (``-S``).

    A guest that is migrated or resumed from saved memory must keep its virtual hardware. So three parameters
    can override the configuration: ``machine`` is the machine type, ``accel_override`` is the accelerator,
    and ``cpu`` is the value of ``-cpu``.

    Raises ``GuestConfigError`` for a setting that this version of Kvorum does not support.
    """
    refuse_unsupported(config)
    accel = accel_override or accelerator(config, facts)
    arguments = [facts.binary, "-name", f"{config.name.replace(',', ',,')},debug-threads=on"]
    arguments += ["-no-user-config", "-nodefaults", "-display", "none", "-S", "-sandbox", SANDBOX]
    arguments += ["-vnc", VNC_OPTIONS, *spice.server(config, facts.has_spice)]
    for name in MONITORS:
        arguments += _socket(wiring, name)
        arguments += ["-mon", f"chardev={name},mode=control"]
    arguments += ["-machine", f"type={machine_type(config, facts, machine)}{machine_options(config, accel)}"]
    arguments += ["-accel", accel]
    cpu = cpu or cpu_argument(config, accel, facts.processor.address_bits)
    arguments += ["-cpu", cpu]
    arguments += ["-smp", f"{config.cpus},sockets={config.sockets},cores={config.cores},"
                  f"maxcpus={config.cores * config.sockets}"]  # fmt: skip
    arguments += [*memory(config, cpu, shared=wiring.shares_memory), "-msg", "timestamp=on"]
    arguments += fd_arguments(wiring.drive_fds)
    arguments += [*platform(config, accel), *uefi(config, _uefi_variables(config, wiring))]
    arguments += iommu(config, accel)
    for device in (*layout.board(config), *_display(config), *_balloon(config)):
        arguments += ["-device", device]
    arguments += _serials(config, wiring)
    if layout.has_virtio_serial(config):
        arguments += ["-device", f"virtio-serial-pci,id=vserial0,{layout.place(config, 'vserial0')}"]
    arguments += _agent(config, wiring)
    arguments += drives.arguments(config, wiring.drives, wiring.synchronous)
    arguments += cards.arguments(config, wiring.links)
    arguments += peripherals(config, wiring.tpm_fd)
    arguments += usb.arguments(config, wiring.usb_fds)
    arguments += wiring.extra
    if wiring.tpm_fd is None and (state := wiring.drives.get("tpmstate0")):
        arguments += ["-blockdev", compact(blockdev("tpmstate0", config.disks["tpmstate0"], state))]
    arguments += shlex.split(config.text("args"))
    if incoming:
        arguments += ["-incoming", "defer"]
    return arguments


def refuse_unsupported(config: VmConfig) -> None:
    """Raise ``GuestConfigError`` if a setting is invalid, or is not supported by this version."""
    config.check_complete()
    if config.template:
        raise GuestConfigError(f"VM {config.vmid} is a template; clone it and start the clone")
    if config.text("arch", "x86_64") != "x86_64":
        raise GuestConfigError(
            f"VM {config.vmid}: arch: {config.text('arch')}: this version runs x86_64 guests only"
        )
    keys = sorted(key for key in config.settings if unsupported(key))
    if keys:
        raise GuestConfigError(
            f"VM {config.vmid}: {', '.join(keys)}: not supported by this version; remove it"
        )
    for key, disk in config.disks.items():
        for option, hint in _UNSUPPORTED_DISK_OPTIONS.items():
            if disk.flag(option):
                raise GuestConfigError(
                    f"VM {config.vmid}: {key}: {option}=1: not supported by this version; remove it{hint}"
                )
    layout.check_arguments(config)


def _socket(wiring: Wiring, name: str) -> list[str]:
    options = AWAIT_DAEMON if wiring.awaits_daemon and name == MONITORS[0] else "server=on,wait=off"
    return ["-chardev", f"socket,id={name},fd={wiring.sockets[name]},{options}"]


def _uefi_variables(config: VmConfig, wiring: Wiring) -> dict[str, object] | None:
    """Returns the definition of the block node for the UEFI variables, or ``None`` without ``efidisk0``."""
    disk, drive = config.disks.get("efidisk0"), wiring.drives.get("efidisk0")
    if disk is None or drive is None:
        return None
    return blockdev("efidisk0", replace(disk, options={**disk.options, "cache": "writeback"}), drive)


def _display(config: VmConfig) -> Iterator[str]:
    vga = config.vga
    model = _DISPLAYS.get(vga.type)
    if model:
        key = "max_hostmem" if model == "virtio-vga" else "vgamem_mb"
        value = (vga.memory_mib or 0) << 20 if model == "virtio-vga" else vga.memory_mib
        memory = f",{key}={value}" if vga.memory_mib and vga.type != "cirrus" else ""
        yield f"{model},id=vga,{layout.place(config, 'vga')}{memory}"
    yield from spice.screens(config) if spice.wanted(config) else ()
    if (model or spice.wanted(config)) and config.flag("tablet", True):
        if not (bus := layout.of(config).usb_bus):
            yield f"piix3-usb-uhci,id=uhci,{layout.place(config, 'uhci')}"
        yield f"usb-tablet,id=tablet,bus={bus or 'uhci.0'},port=1"


def _balloon(config: VmConfig) -> Iterator[str]:
    if config.number("balloon", 1):
        yield f"virtio-balloon-pci,id=balloon0,{layout.place(config, 'balloon0')},free-page-reporting=on"


def _serials(config: VmConfig, wiring: Wiring) -> list[str]:
    arguments = []
    for key, value in config.serials.items():
        if value == "socket":
            arguments += _socket(wiring, key)
        else:
            arguments += ["-chardev", f"serial,id={key},path={value}"]
        arguments += ["-device", f"isa-serial,chardev={key},index={key[-1]}"]
    return arguments


def _agent(config: VmConfig, wiring: Wiring) -> list[str]:
    if not config.agent.enabled:
        return []
    name = "name=org.qemu.guest_agent.0"
    if config.agent.type == "isa":
        return [*_socket(wiring, AGENT), "-device", f"isa-serial,chardev={AGENT},index=3"]
    return [*_socket(wiring, AGENT), "-device", f"virtserialport,bus=vserial0.0,chardev={AGENT},{name}"]
