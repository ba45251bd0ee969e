"""Adds mappings that don't work, and guests that lack a device, to the list of problems."""

from __future__ import annotations

from kvorum.core.problems import Object, Problem, Severity
from kvorum.guests.obstacles import Obstacle, Unavailable
from kvorum.guests.vm_config import VmConfig
from kvorum.lifecycle.manager import GuestManager
from kvorum.vm.machine.devices import devices_of

CHECK_EVERY_S = 30.0
_MAY_HAVE_DEVICE = r"hostpci|virtiofs|usb\d"


async def find(manager: GuestManager) -> list[Problem]:
    """Returns the problems of this node's mappings, of its guests, and of devices that are stuck."""
    node, host = manager.store.node, manager.starter.host_devices
    problems = [
        Problem(
            code="mapping-unusable",
            severity=Severity.WARNING,
            object=Object.node(node),
            message=f"Mapping {mapping} does not work on node {node}: {obstacle.message}.",
            remedy=_sentence(obstacle),
            values={"node": node, "mapping": mapping, "reason": obstacle.message, "remedy": obstacle.remedy},
        )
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


def _missing(vmid: int, key: str, obstacle: Obstacle) -> Problem:
    return Problem(
        code="device-missing",
        severity=Severity.WARNING,
        object=Object.guest(vmid),
        message=f"VM {vmid} runs without {key}: {obstacle.message}.",
        remedy=_sentence(obstacle),
        values={"vmid": vmid, "key": key, "reason": obstacle.message, "remedy": obstacle.remedy},
    )


def _unavailable(config: VmConfig, key: str, obstacle: Obstacle) -> Problem:
    return Problem(
        code="device-unavailable",
        severity=Severity.ERROR if config.flag("onboot") else Severity.WARNING,
        object=Object.guest(config.vmid),
        message=f"VM {config.vmid} can't start with {key}: {obstacle.message}.",
        remedy=_sentence(obstacle),
        values={"vmid": config.vmid, "key": key, "reason": obstacle.message, "remedy": obstacle.remedy},
    )


def _sentence(obstacle: Obstacle) -> str:
    return f"{obstacle.remedy[0].upper()}{obstacle.remedy[1:]}."
