"""Chooses a new VM's size, storage, bridge and settings. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from kvorum.guests.operations.vm.images.catalogue import Image
from kvorum.guests.vm.machine.iothreads import can_have_thread
from kvorum.storage.model import Capabilities

DEFAULT_BRIDGE = "vmbr0"
CONSOLE = "qm terminal"
CLOUDINIT_DRIVE = "scsi1"
"""Debian's cloud kernel has no driver for the SATA controller that q35 has in place of IDE."""


@dataclass(frozen=True, slots=True)
class Size:
    """A VM's resources."""

    cores: int
    memory_mib: int
    disk_gib: int


SIZES = {"small": Size(1, 2048, 16), "medium": Size(2, 4096, 32), "large": Size(4, 8192, 80)}


@dataclass(frozen=True, slots=True)
class Candidate:
    """A storage that could take the VM's disk."""

    storage: str
    has_snapshots: bool
    avail_bytes: int
    is_backup_share: bool = False
    """Whether the storage is shared and takes backups."""


def best_storage(candidates: Iterable[Candidate]) -> str:
    """Returns a storage with snapshots if there is one, and among those the emptiest; or "" for none.

    A storage that was added for guests beats ``local`` on the system's disk, as long as it has room. A share
    for backups comes after ``local``, because its failure would take the disks along with their backups.
    """

    def rank(each: Candidate) -> tuple[bool, bool, bool, bool, int]:
        has_room = each.avail_bytes >= SIZES["small"].disk_gib << 30
        is_apart = has_room and not each.is_backup_share
        return each.has_snapshots, has_room, is_apart, is_apart and each.storage != "local", each.avail_bytes

    best = max(candidates, key=rank, default=None)
    return best.storage if best else ""


def best_bridge(bridges: Collection[str], vnets: Collection[str] = ()) -> str:
    """Returns the first vmbr, or else another bridge; or "" for none. Docker's bridges have no DHCP.

    ``vnets`` have DHCP and NAT. They come before all bridges except those that are named like ``br0``.
    """
    if any(name in vnets for name in bridges):
        bridges = [name for name in bridges if name in vnets or re.fullmatch(r"vmbr.*|br\d+", name)]
    usable = (name for name in bridges if not re.fullmatch(r"docker(\d+|_gwbridge)|br-[0-9a-f]{12}", name))
    return min(
        usable,
        key=lambda name: (name != DEFAULT_BRIDGE, not name.startswith("vmbr"), name in vnets, name),
        default="",
    )


def snapshot_format(capabilities: Capabilities, default: str) -> str:
    """Returns a format with snapshots, preferably ``default``. Without snapshots, returns ``default``."""
    return default if default in capabilities.snapshots else min(capabilities.snapshots, default=default)


def settings(
    image: Image, size: Size, given: Mapping[str, str], *, vmid: int, storage: str, format: str, bridge: str
) -> dict[str, str]:
    """Returns the VM's settings. The system disk is a request for a new, empty one.

    The caller's settings (``given``) win over the image's, and those over the defaults.
    """
    chosen = {
        "name": f"{image.name}-{vmid}",
        "onboot": "1",
        "ostype": "l26",
        "scsihw": "virtio-scsi-single",
        "serial0": "socket",  # cloud images write their console there
        "net0": f"virtio,bridge={bridge}",
        "boot": f"order={image.disk}",
    }
    if image.has_cloudinit:
        chosen |= {CLOUDINIT_DRIVE: f"{storage}:cloudinit", "ipconfig0": "ip=dhcp"}
        chosen |= {"ciuser": image.user} if image.user else {}
    chosen |= image.settings
    for key, least in (("cores", size.cores), ("memory", size.memory_mib)):
        if (text := chosen.get(key, "0")).isdigit():
            chosen[key] = str(max(least, int(text)))
    if chosen.get("bios") == "ovmf":
        chosen["efidisk0"] = f"{storage}:1,efitype=4m,format={format}"
    chosen |= given
    thread = ",iothread=1" if can_have_thread(image.disk, chosen["scsihw"]) else ""
    return {**chosen, image.disk: f"{storage}:{size.disk_gib},discard=on,format={format}{thread}"}


def way_in(image: Image, chosen: Mapping[str, str], vmid: int, address: str) -> str:
    """Returns the URL or the command by which the owner gets into a VM with these settings, or ""."""
    if image.port:
        host = f"[{address}]" if ":" in address else address
        return f"http://{host}" + ("" if image.port == 80 else f":{image.port}")
    if chosen.get("sshkeys") or "cicustom" in chosen:
        return f"ssh {chosen['ciuser']}@{address}" if "ciuser" in chosen else ""
    return f"{CONSOLE} {vmid}" if "cipassword" in chosen else ""
