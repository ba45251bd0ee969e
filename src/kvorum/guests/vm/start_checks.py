"""Lists the steps of a VM's start that may refuse it without any I/O. ``placement.rehearsal`` runs them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import partial

from kvorum.core.guest_errors import GuestConfigError, GuestError
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import content_type_error, is_cloudinit
from kvorum.guests.model.fit import Offer
from kvorum.guests.model.vm_config import VmConfig, cpu_models
from kvorum.guests.model.vm_config.passthrough import Virtiofs
from kvorum.guests.vm.machine.commandline import NodeFacts, Wiring, command_line, socket_names
from kvorum.host_network.links.vlan import check_unbridged

MAX_TAG_BYTES = 36


def steps(config: VmConfig, offer: Offer) -> Iterator[Callable[[], object]]:
    """Yields the steps for a node with this offer. Each may raise ``KvorumError``."""
    facts = NodeFacts(
        "", offer.qemu_version, offer.accelerator, offer.machines, machine_types=offer.machine_types,
        has_spice=offer.has_spice, processor=offer.processor,
    )  # fmt: skip
    # ``judge`` reports a custom CPU model that the node lacks.
    if (cpu := cpu_models.resolve(config.cpu, offer.cpu_models or {})) != config.cpu:
        config = config.edit({"cpu": str(cpu or "qemu64")})
    yield partial(command_line, config, facts, Wiring(dict.fromkeys(socket_names(config), 0)))
    yield partial(check_cloudinit, config)
    for key, disk in config.disks.items():
        if not is_cloudinit(disk):  # a start writes this drive anew
            yield partial(check_drive, config.vmid, key, disk)
    for key, nic in config.nics.items():
        yield partial(offer.check_card, config.vmid, key, nic, is_behind_nat=nic.bridge is None)
        if nic.bridge is None:
            yield partial(check_unbridged, key, nic)
    for key, value in config.settings.items():
        if key.startswith("virtiofs"):
            yield partial(check_virtiofs, config, key, Virtiofs.parse(value))


def check_drive(vmid: int, key: str, disk: Disk) -> None:
    """Raise ``GuestError`` if a volume's content or format makes no drive."""
    if type_error := content_type_error(disk):
        raise GuestError(f"VM {vmid}: {key}: {type_error}")
    if (volume := disk.volume) is not None and re.fullmatch(r"\d+/[^/]+\.vmdk", volume.name):
        options = {name: value for name, value in disk.options.items() if name not in ("size", "format")}
        new = Disk(f"{volume.storage}:0", {"import-from": str(volume), "format": "qcow2", **options})
        raise GuestError(
            f"VM {vmid}: {key}: '{volume}' is in VMware's format, which VMs can't use here; convert it: "
            f"qm set {vmid} --{key} '{new}'"
        )


def check_cloudinit(config: VmConfig) -> None:
    """Raise ``GuestError`` if the guest has a cloud-init drive in a format that Kvorum can't write."""
    if config.text("citype") == "opennebula" and any(map(is_cloudinit, config.bus_disks.values())):
        raise GuestError("citype: 'opennebula' is not supported; choose nocloud or configdrive2")


def check_virtiofs(config: VmConfig, key: str, setting: Virtiofs) -> None:
    """Raise ``GuestConfigError`` if the VM can't have a shared directory."""
    start = f"VM {config.vmid}: {key}:"
    if "memory" in config.hotplug:
        raise GuestConfigError(f"{start} virtiofs does not work with memory hotplug; remove one of them")
    if len(setting.mapping) > MAX_TAG_BYTES:
        raise GuestConfigError(
            f"{start} the name '{setting.mapping}' is too long for the tag of a mount; use a "
            f"mapping whose name has at most {MAX_TAG_BYTES} characters"
        )
    if setting.acl and config.windows:
        raise GuestConfigError(f"{start} Windows can't use a directory with expose-acl=1; remove that option")
