"""Finds volumes that appear in no configuration, and corrects wrong disk sizes in configurations."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Iterable, Sequence
from pathlib import Path

from kvorum.api.declaration import TaskLog
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.claims import ConfigurationClaims
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.config.drives import free_key, is_disk_key
from kvorum.guests.model.config.references import replaced, volume_references
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.volumes.origins import OF_CONTAINER, Maker, maker
from kvorum.storage import StorageError, Storages, Volume
from kvorum.storage.claims import names_in
from kvorum.storage.entry import DISK_CONTENT
from kvorum.storage.volumes import OPEN
from kvorum.store import Store


def rescanned(config: GuestConfig, volumes: Iterable[Volume]) -> tuple[GuestConfig, list[str]]:
    """Returns a guest's corrected configuration, and a log line for each correction. Does no I/O.

    Corrects wrong disk sizes, and adds the guest's unlisted volumes as ``unused``.
    """
    images = {volume.volid: volume for volume in volumes if volume.content == "images"}
    lines = []
    for ref in volume_references(config):
        volume, disk = images.get(ref.disk.file), ref.disk
        if volume is None or ref.snapshot or disk.is_cdrom or not is_disk_key(ref.key):
            continue
        if disk.size_bytes == volume.size or (ref.pending and disk.size_bytes is None):
            continue
        configured = disk.options.get("size", "no size")
        config = replaced(config, ref.volume, ref.volume, volume.size)
        lines.append(
            f"{ref.key}: the size of '{disk.file}' is {render_size(volume.size)}, "
            f"but the configuration has {configured}"
        )
    names = names_in(config.document.render())
    for volid, volume in sorted(images.items()):
        if volume.vmid == config.vmid and volid not in names:
            old_keys = config.unused.keys()
            config = config.with_unused(Disk(volid, {}))
            key = next(iter(config.unused.keys() - old_keys))
            lines.append(f"{key}: found '{volid}'")
    return config, lines


def deduplicated(volumes: Iterable[tuple[Volume, Path]], names: Container[str]) -> list[Volume]:
    """Returns one volume for each file. Does no I/O.

    A file has several volume ids if storages share a directory. In that case, an id in ``names`` is
    preferred. ``names`` contains the volume ids from the guests' configurations.
    """
    by_path: dict[Path, Volume] = {}
    for volume, path in volumes:
        if path not in by_path or (volume.volid in names and by_path[path].volid not in names):
            by_path[path] = volume
    return list(by_path.values())


async def all_volumes(
    storages: Storages, store: Store, on_skip: Callable[[str], None], vmid: int | None = None
) -> list[Volume]:
    """Returns the disk images on all storages of this node, or only those of the guest ``vmid``.

    Lists each image once. Skips storages that do not answer, and calls ``on_skip`` with the reason.
    """
    images: list[tuple[Volume, Path]] = []
    for entry in storages.with_disks(DISK_CONTENT):
        try:
            kind = storages.open(entry)
            volumes = await storages.content(entry.id, vmid, ("images",))
            images += [(volume, Path(kind.identity(VolumeId.parse(volume.volid)))) for volume in volumes]
        except StorageError as error:
            on_skip(f"skipping storage '{entry.id}': {error}")
    suffix = "" if vmid is None else f"/{vmid}.conf"
    paths = [path for path in store.guests().values() if path.endswith(suffix)]
    files = [file for path in paths if (file := store.read(path)) is not None]
    return await asyncio.to_thread(
        lambda: deduplicated(images, names_in("\n".join(file.text for file in files)))
    )


class Rescan:
    """Corrects the configurations of this node's guests to match the disk images on the storages."""

    def __init__(self, manager: GuestManager, storages: Storages) -> None:
        self._manager = manager
        self._storages = storages

    async def run(self, vmids: Sequence[int], log: TaskLog, who: str, *, dry_run: bool = False) -> None:
        """Correct the configurations of these guests. Raises ``KvorumError`` at the end if one was busy."""
        skipped = []
        for vmid in vmids:
            try:
                async with self._manager.gate.hold(Operation(Kind.RESCAN, vmid, Origin.USER)):
                    await self._rescan_guest(vmid, log, who, dry_run)
            except KvorumError as error:
                log.warn(f"{self._manager.label(vmid)} is unchanged: {error}")
                skipped.append(self._manager.label(vmid))
        if skipped:
            raise KvorumError(f"could not rescan {', '.join(skipped)}; the task's log says why")

    async def _rescan_guest(self, vmid: int, log: TaskLog, who: str, dry_run: bool) -> None:
        config = self._manager.registry.config(vmid)
        volumes = await all_volumes(self._storages, self._manager.store, log.warn, vmid)
        names = names_in(config.document.render())
        unnamed = [VolumeId.parse(volume.volid) for volume in volumes if volume.volid not in names]
        kept = {  # such as replicas and last states
            str(volume)
            for volume, claims in (await self._storages.volumes.claims(unnamed)).items()
            if any(claim.type not in (ConfigurationClaims.label, OPEN) for claim in claims)
        }
        for volume in unnamed:  # an unused disk is destroyed with its VM
            if str(volume) not in kept and config.type is GuestType.CONTAINER:
                # An earlier VM with this id may have written it, and the container's owner could mount it.
                kept.add(str(volume))
                log.line(
                    f"{config.label}: '{volume}' has its id, but is left out; if you trust its content, run: "
                    f"pct set {vmid} --{free_key('mp', config.settings)} {volume},mp=PATH"
                )
            elif str(volume) not in kept and await maker(self._storages, volume) is Maker.CONTAINER:
                kept.add(str(volume))
                log.line(
                    f"VM {vmid}: '{volume}' is left out, because it {OF_CONTAINER}; if it is the VM's, run: "
                    f"qm set {vmid} --{config.free_unused} {volume}"
                )
        volumes = [volume for volume in volumes if volume.volid not in kept]
        after, lines = rescanned(config, volumes)
        for line in lines:
            log.line(f"{config.label} {line}")
        if lines and not dry_run:
            await self._manager.registry.replace(config, after, who=who)
