"""Adds mappings that don't work, and guests that lack a device, to the list of problems."""

from __future__ import annotations

from kvorum.core.findings import Finding
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.obstacles import Unavailable
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine.devices import devices_of

CHECK_EVERY_S = 30.0
_MAY_HAVE_DEVICE = r"hostpci|virtiofs|usb\d"

DEVICE_NOT_RETURNED = ProblemType(
    "device-not-returned",
    Severity.WARNING,
    values="node vmid reason",
    message="A PCI device of the stopped {guest} is not back with node {node}: {reason}.",
    remedy="Kvorum keeps trying. If the device stays away, reboot the node.",
    view=View(guest="hardware", node="devices"),
    manual="passthrough.md",
)
PCI_BOOT_OUTDATED = ProblemType(
    "pci-boot-outdated",
    Severity.WARNING,
    values="node reason",
    message="The initramfs of node {node} has an outdated list of its VMs' PCI devices: {reason}.",
    remedy="Run 'update-initramfs -u -k all' there, and mend its error. Kvorum tries again every hour.",
    view=View(node="devices"),
    manual="passthrough.md",
)
MAPPING_UNUSABLE = ProblemType(
    "mapping-unusable",
    Severity.WARNING,
    values="node mapping reason remedy",
    message="Mapping {mapping} does not work on node {node}: {reason}.",
    remedy="{Remedy}.",
    view=View(datacenter="mappings"),
    manual="passthrough.md",
)
DEVICE_MISSING = ProblemType(
    "device-missing",
    Severity.WARNING,
    values="vmid key reason remedy",
    message="{guest} runs without {key}: {reason}.",
    remedy="{Remedy}.",
    view=View(guest="hardware", node="devices"),
    manual="passthrough.md",
)
DEVICE_UNAVAILABLE = ProblemType(
    "device-unavailable",
    Severity.WARNING,
    values="vmid key reason remedy",
    message="{guest} can't start with {key}: {reason}.",
    remedy="{Remedy}.",
    view=View(guest="hardware", node="devices"),
    manual="passthrough.md",
)


async def find(manager: GuestManager) -> list[Problem]:
    """Returns the problems of this node's mappings, of its guests, and of devices that are stuck."""
    node, host = manager.store.node, manager.starter.host_devices
    problems = [
        MAPPING_UNUSABLE.at(Object.node(node), node=node, mapping=mapping, reason=obstacle)
        for mapping, state in (await host.offered()).items()
        for obstacle in state.obstacles
    ]
    if reason := host.initramfs.error:
        problems.append(PCI_BOOT_OUTDATED.at(Object.node(node), node=node, reason=reason))
    for guest in manager.all_qemus():
        problems += [
            _missing(guest.vmid, key, guest.lacks[key]) for key in guest.config.usbs if key in guest.lacks
        ]
    for config in manager.registry.next_configs(_MAY_HAVE_DEVICE):
        for device in () if manager.qemu(config.vmid) else devices_of(config):
            try:
                await device.check(host)
            except Unavailable as error:
                problems.append(_unavailable(config, device.key, error.obstacle))
    return problems + [
        DEVICE_NOT_RETURNED.at(Object.node(node), node=node, vmid=vmid, reason=reason, guest=f"VM {vmid}")
        for vmid, reason in (host.unreturned | host.stuck).items()
    ]


def _missing(vmid: int, key: str, found: Finding) -> Problem:
    return DEVICE_MISSING.at(Object.guest(vmid), vmid=vmid, guest=f"VM {vmid}", key=key, reason=found)


def _unavailable(config: VmConfig, key: str, found: Finding) -> Problem:
    vmid, severity = config.vmid, Severity.ERROR if config.flag("onboot") else Severity.WARNING
    return DEVICE_UNAVAILABLE.at(
        Object.guest(vmid), severity, vmid=vmid, guest=config.label, key=key, reason=found
    )
