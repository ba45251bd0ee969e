"""Decides whether a disk may be wiped or used. Every change of a disk passes these checks."""

from __future__ import annotations

import asyncio
import errno
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from kvorum.core.guest_types import GuestType
from kvorum.node.disks import inventory, zpool
from kvorum.node.disks.inventory import Row
from kvorum.node.disks.tools import READ_S, DiskError, Tools
from kvorum.storage.config import FILE, StorageConfig
from kvorum.storage.host.probe import Probe
from kvorum.storage.kinds.lvm import report
from kvorum.storage.kinds.lvm.commands import REPORT, completed
from kvorum.store import Store

_DEVICE = re.compile(r"/dev/[^\s,'\"]+")


def real_path(path: str | Path) -> str:
    """Follows the links of a path in /dev or /sys. Both are in memory, so this does not block."""
    return os.path.realpath(path)


def is_lun(device: str) -> bool:
    """Returns whether a disk or partition is reached by iSCSI."""
    return "/session" in real_path(inventory.members(device)[-1])


def is_remote(device: str) -> bool:
    """Returns whether a device is reached by iSCSI, Fibre Channel or NVMe over a network."""
    path = real_path(inventory.members(device)[-1])
    return any(mark in path for mark in ("/session", "/rport-", "/nvme-fabrics/"))


def guest_devices(store: Store) -> dict[str, tuple[GuestType, str]]:
    """Maps each device that a guest's configuration names, also in a snapshot, to the guest's type and id.

    On other nodes, only the names below /dev/disk count, because their /dev/sdb is another disk.
    """
    return {
        device: (type, name.removesuffix(".conf"))
        for node in store.names("nodes")
        for type in GuestType
        for name in store.names(type.config_folder(node))
        if (file := store.read(f"{type.config_folder(node)}/{name}")) is not None
        for device in _DEVICE.findall(file.text)
        if node == store.node or device.startswith("/dev/disk/")
    }


def listing(guests: Mapping[str, tuple[GuestType, str]]) -> list[Row]:
    """Returns the disks and partitions. Those that a guest has are marked as used by it. Blocks briefly."""
    owners = {real_path(device): guest for device, guest in guests.items()}
    rows = inventory.disks(partitions=True)
    for row in rows:
        parts = [other["devpath"] for other in rows if other.get("parent") == row["devpath"]]
        for device in (row["devpath"], row.get("parent"), *parts):
            if guest := owners.get(str(device)):
                type, vmid = guest
                row |= {"used": f"{type.noun} {vmid}", "vmid": vmid}
    return rows


async def require_idle(tools: Tools, store: Store, device: str, serial: str | None) -> Row:
    """Returns the row of a disk or partition that nothing uses now. Raises ``DiskError``."""
    rows = {row["devpath"]: row for row in await asyncio.to_thread(listing, guest_devices(store))}
    if (row := rows.get(real_path(device))) is None:
        raise DiskError(f"disk '{device}' does not exist on node '{store.node}'; see its list of disks")
    disk = rows.get(row.get("parent"), row)
    if serial and serial not in (disk.get("serial"), disk.get("wwn")):
        raise DiskError(
            f"'{device}' is not the disk '{serial}'; names of disks can change, so list them again"
        )
    if "vmid" in row:
        raise DiskError(f"{row['used']} has '{device}' in its configuration; remove it there first")
    if is_lun(str(disk["devpath"])):
        raise DiskError(f"'{device}' is an iSCSI LUN, which other nodes may use; change it in a shell")
    if row.get("used") in inventory.SYSTEM_PARTITIONS.values():
        raise DiskError(
            f"'{device}' is a system partition ({row['used']}), which the rest of its disk may need; choose "
            f"another one, or wipe the whole disk '{disk['devpath']}'"
        )
    path = str(row["devpath"])
    opened = await Probe(f"disk '{device}'", lambda: _open_exclusively(path)).ask(READ_S)
    if opened.error:
        raise DiskError(opened.error)
    # zfs-fuse does not open its disks exclusively.
    if row.get("used") == "ZFS" and await _is_in_pool(tools, path):
        raise DiskError(f"'{device}' belongs to an imported ZFS pool; export or destroy the pool first")
    parts = [str(name) for name, other in rows.items() if other.get("parent") == path]
    await _require_no_storage(tools, store, path, parts)
    return row


async def _require_no_storage(tools: Tools, store: Store, path: str, parts: Sequence[str]) -> None:
    """Refuse a disk of a storage's volume group. The kernel holds it only while a volume is active here."""
    file = store.read(FILE)
    storages = {
        entry.options["vgname"]: entry
        for entry in (StorageConfig.parse(file.text).entries if file else ())
        if entry.options.get("vgname") and (entry.shared or not entry.nodes or store.node in entry.nodes)
    }
    if not storages or "LVM2_member" not in await _signatures(tools, path, *parts):
        return
    # Without --devices, LVM shows only one of several paths to a LUN, and only those in its devices file.
    only = ("--devices", ",".join((path, *parts)))
    command = completed(("pvs", *REPORT, *only, "--options", "vg_name"))
    volumes = report.rows(await tools.run("lvm", *command), "pv")
    for group in (volume["vg_name"] for volume in volumes):
        if group in storages:
            raise DiskError(
                f"'{path}' belongs to volume group '{group}', which storage '{storages[group].id}' uses; "
                "remove the storage first"
            )
    if not volumes and any(entry.shared for entry in storages.values()):
        raise DiskError(
            f"'{path}' has a physical volume that LVM ignores, so it may belong to a shared storage; "
            "check that, and wipe it in a shell"
        )


async def _signatures(tools: Tools, *paths: str) -> set[str]:
    """Reads the devices themselves, because udev does not notice what another machine has written."""
    return set((await tools.run("wipefs", "--noheadings", "--output", "TYPE", *paths)).split())


async def _is_in_pool(tools: Tools, path: str) -> bool:
    if not await zpool.states(tools):
        return False
    names = (await tools.run("zpool", "status")).split()
    folders = (Path("/dev"), Path("/dev/disk/by-id"))
    return any(real_path(folder / name) == path for name in names for folder in folders)


async def require_empty(tools: Tools, store: Store, device: str, serial: str | None) -> str:
    """Returns the path of an idle disk without partitions or signatures. An empty GPT counts as empty."""
    row = await require_idle(tools, store, device, serial)
    path = str(row["devpath"])
    found = await _signatures(tools, path)
    if "gpt" in found and not (await tools.run("partx", "--noheadings", "--show", path)).strip():
        found -= {"gpt", "PMBR"}
    if content := row.get("used") or ", ".join(sorted(found)):
        raise DiskError(f"'{device}' holds data ({content}); wipe the disk first if you don't need the data")
    return path


async def require_not_in_fstab(tools: Tools, device: str) -> None:
    """Refuse a disk that /etc/fstab names. Without it, the next boot would end in the emergency shell."""
    command = ("findmnt", "--fstab", "--evaluate", "--list", "--noheadings", "--output", "SOURCE")
    sources = (await tools.run(*command, check=False)).splitlines()  # it fails for an empty table
    named = {real_path(source.strip()) for source in sources if source.startswith("/dev/")}
    for row in await asyncio.to_thread(listing, {}):
        if device in (row["devpath"], row.get("parent")) and row["devpath"] in named:
            raise DiskError(
                f"/etc/fstab mounts '{row['devpath']}', so the server may not boot without it; remove that "
                "line first"
            )


def _open_exclusively(path: str) -> None:
    """The kernel refuses this if the device or one of its partitions is mounted or held (open(2))."""
    try:
        os.close(os.open(path, os.O_RDONLY | os.O_EXCL | os.O_CLOEXEC))
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise DiskError(f"can't open '{path}': {error.strerror}") from None
        raise DiskError(
            f"'{path}' is in use: it is mounted, is swap, or belongs to an active volume group, ZFS pool, "
            f"RAID or multipath device; see 'lsblk {path}'"
        ) from None
