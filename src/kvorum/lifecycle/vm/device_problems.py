"""Adds mappings that don't work, and guests that lack a device, to the list of problems."""

from __future__ import annotations

from kvorum.core.findings import Finding
from kvorum.core.problems import Object, Problem, Severity
from kvorum.guests.obstacles import Unavailable
from kvorum.guests.vm_config import VmConfig
from kvorum.lifecycle.manager import GuestManager
from kvorum.vm.machine.devices import devices_of

CHECK_EVERY_S = 30.0
_MAY_HAVE_DEVICE = r"hostpci|virtiofs|usb\d"


async def find(manager: GuestManager) -> list[Problem]:
    """Returns the problems of this node's mappings, of its guests, and of devices that are stuck."""
    node, host = manager.store.node, manager.starter.host_devices
    problems = [
        _unusable(node, mapping, obstacle)
        for mapping, state in (await host.offered()).items()
        for obstacle in state.obstacles
    ]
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
        Problem(
            code="device-not-returned",
            severity=Severity.WARNING,
            object=Object.node(node),
            message=f"A PCI device of the stopped VM {vmid} is not back with node {node}: {reason}.",
            remedy="Kvorum keeps trying. If the device stays away, reboot the node.",
            values={"node": node, "vmid": vmid, "reason": reason},
        )
        for vmid, reason in (host.unreturned | host.stuck).items()
    ]


def _unusable(node: str, mapping: str, found: Finding) -> Problem:
    object, effect = Object.node(node), f"Mapping {mapping} does not work on node {node}"
    return Problem.because(
        "mapping-unusable", Severity.WARNING, object, effect, found, node=node, mapping=mapping
    )


def _missing(vmid: int, key: str, found: Finding) -> Problem:
    guest, effect = Object.guest(vmid), f"VM {vmid} runs without {key}"
    return Problem.because("device-missing", Severity.WARNING, guest, effect, found, vmid=vmid, key=key)


def _unavailable(config: VmConfig, key: str, found: Finding) -> Problem:
    vmid, severity = config.vmid, Severity.ERROR if config.flag("onboot") else Severity.WARNING
    guest, effect = Object.guest(vmid), f"VM {vmid} can't start with {key}"
    return Problem.because("device-unavailable", severity, guest, effect, found, vmid=vmid, key=key)
