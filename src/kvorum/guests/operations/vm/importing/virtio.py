"""Plans the steps that move a VM to virtio, and back. Does no I/O.

Windows boots from a controller only if it has loaded that controller's driver before. So the step ``prepare``
adds a tiny disk on virtio, for which the user installs the driver. The step ``switch`` then moves the rest.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.storage.imports.vmware.plan import is_windows, safe_bus, safe_card

HELPER_SERIAL = "virtio-helper"
NEXT = {
    "prepare": "Start the VM, install the drivers, shut it down, and run 'qm virtio {vmid} switch'.",
    "switch": "Start the VM. If it does not boot, stop it and run 'qm virtio {vmid} undo'.",
    "undo": "The VM now has disks and network cards that need no extra drivers.",
}
"""What the user should know after each step."""
_HELPER_GIB = 1 / 256
_ONLY_ON = {
    "scsi": ("iothread", "product", "queues", "ro", "scsiblock", "vendor"),
    "ide": ("model",),
}
"""The options of a disk that other controllers refuse."""


@dataclass(frozen=True, slots=True)
class Step:
    """A change of the configuration. ``helper`` is the drive to destroy afterwards."""

    changes: Mapping[str, str] = field(default_factory=dict)
    delete: tuple[str, ...] = ()
    helper: str = ""


def helper_of(config: VmConfig) -> str:
    """Returns the key of the tiny disk, or ""."""
    return next(
        (key for key, disk in config.disks.items() if disk.options.get("serial") == HELPER_SERIAL), ""
    )


def prepare(config: VmConfig, iso: str = "") -> Step:
    """Returns the step that adds the tiny disk, and a CD with the drivers. Raises ``GuestError``."""
    disks, changes = _disks_on(config, ("sata", "ide")), {}
    if not disks or (volume := config.disks[disks[0]].volume) is None:
        raise GuestError(f"VM {config.vmid} has no disk on SATA or IDE, so there is nothing to prepare")
    if not _has_virtio_scsi(config):
        if any(key.startswith("scsi") for key in config.disks):
            raise GuestError(
                f"VM {config.vmid} has drives on another SCSI controller; move them to SATA first"
            )
        changes["scsihw"] = "virtio-scsi-single"
    if not helper_of(config):
        changes[_free(config, "scsi", 31)[-1]] = (
            f"{volume.storage}:{_HELPER_GIB},serial={HELPER_SERIAL},backup=0"
        )
    if iso and all(disk.file != iso for disk in config.disks.values()):
        empty = [
            key for key, disk in config.disks.items() if disk.file == "none" and not key.startswith("scsi")
        ]
        changes[(empty or _free(config, "ide", 4))[0]] = f"{iso},media=cdrom"
    return Step(changes)


def switch(config: VmConfig) -> Step:
    """Returns the step that moves all disks and network cards to virtio. Raises ``GuestError``."""
    disks, helper = _disks_on(config, ("sata", "ide")), helper_of(config)
    if disks and not helper and is_windows(config.text("ostype")):
        raise GuestError(
            f"VM {config.vmid} would not boot without the driver; run 'qm virtio {config.vmid} prepare', "
            "start the VM, and install the drivers first"
        )
    step = _moved(config, disks, "scsi", 31, dict.fromkeys(config.nics, "virtio"))
    controller = {} if _has_virtio_scsi(config) else {"scsihw": "virtio-scsi-single"}
    return replace(step, changes={**step.changes, **controller}, helper=helper)


def undo(config: VmConfig) -> Step:
    """Returns the step back to hardware that needs no drivers. Disks that find no place stay."""
    ostype = config.text("ostype")
    bus = safe_bus(ostype)
    places = 4 if bus == "ide" else 6
    disks = [key for key in _disks_on(config, ("scsi",)) if key != helper_of(config)]
    cards = {key: safe_card(ostype) for key, nic in config.nics.items() if nic.model == "virtio"}
    return _moved(config, disks[: len(_free(config, bus, places))], bus, places, cards)


def _has_virtio_scsi(config: VmConfig) -> bool:
    return config.text("scsihw").startswith("virtio")


def _boot_order(config: VmConfig) -> list[str]:
    text = config.text("boot")
    return text.partition("order=")[2].partition(",")[0].split(";") if "order=" in text else []


def _disks_on(config: VmConfig, buses: tuple[str, ...]) -> list[str]:
    """Returns the keys of the hard disks on some controllers, those to boot from first."""
    order = _boot_order(config)
    keys = [key for key, disk in config.disks.items() if key.startswith(buses) and not disk.is_cdrom]
    return sorted(keys, key=lambda key: ([*order, key].index(key), len(key), key))


def _free(config: VmConfig, bus: str, places: int) -> list[str]:
    if free := [key for number in range(places) if (key := f"{bus}{number}") not in config.settings]:
        return free
    raise GuestError(f"VM {config.vmid} has no free place on {bus.upper()}; remove a drive there first")


def _moved(config: VmConfig, disks: list[str], bus: str, places: int, cards: Mapping[str, str]) -> Step:
    free = _free(config, bus, places)
    if len(disks) > len(free):
        raise GuestError(f"VM {config.vmid} has too few free places on {bus.upper()}; remove a drive first")
    moves = dict(zip(disks, free, strict=False))
    refused = {option for other, options in _ONLY_ON.items() if other != bus for option in options}
    changes = {}
    for old, new in moves.items():
        disk = config.disks[old]
        changes[new] = str(replace(disk, options={k: v for k, v in disk.options.items() if k not in refused}))
    for key, model in cards.items():
        if config.nics[key].model != model:
            changes[key] = str(replace(config.nics[key], model=model))
    if moves.keys() & (order := _boot_order(config)):
        changes["boot"] = "order=" + ";".join(moves.get(key, key) for key in order)
    if config.text("bootdisk") in moves:
        changes["bootdisk"] = moves[config.text("bootdisk")]
    return Step(changes, tuple(moves))
