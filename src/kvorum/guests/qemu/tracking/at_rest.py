"""Finds out whether a closed volume is as its track says. Raises ``KvorumError`` or ``OSError``."""

from __future__ import annotations

import asyncio
import hashlib
import os
import tempfile
from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from kvorum.core.ids import VolumeId
from kvorum.guests.qemu.tracking.record import Track
from kvorum.storage import Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.block_set import BLOCK_BYTES
from kvorum.storage.blocks.nbd import NbdClient
from kvorum.storage.roles.disks import GuestDisks


def digests(disk: NbdClient, offsets: Iterable[int]) -> dict[int, str]:
    """Returns the digest of each block, or "" for an empty one. This call blocks."""
    blocks = {at: disk.read(at, max(0, min(BLOCK_BYTES, disk.size - at))) for at in offsets}
    return {
        at: hashlib.sha256(data).hexdigest()[:16] if data.strip(b"\0") else "" for at, data in blocks.items()
    }


async def stamped(storages: Storages, track: Track) -> Track:
    """Returns the track of a volume that is closed now. It has no bases if the storage has no stamps."""
    volume, modified_ns = VolumeId.parse(track.volume), await _modified_ns(storages, track)
    stamp = await GuestDisks.of(storages.of(volume)).write_stamp(volume)
    if not stamp:
        return Track(volume=track.volume)
    return replace(track, period="", stamp=stamp, modified_ns=modified_ns)


async def durable_time_ns(storages: Storages, track: Track) -> int:
    """Returns a time of modification that an open file will still have reached after a power cut, or 0."""
    if not storages.of(VolumeId.parse(track.volume)).capabilities.files:
        return 0
    return (await stamped(storages, track)).modified_ns  # a stamp syncs the file


async def is_unwritten(storages: Storages, track: Track) -> bool:
    """Returns whether the storage shows no write since the track's stamp."""
    volume = VolumeId.parse(track.volume)
    return await GuestDisks.of(storages.of(volume)).is_unwritten(volume, track.stamp)


async def has_gone_back(storages: Storages, track: Track) -> bool:
    """Returns whether a volume lacks data that it has had."""
    if await _modified_ns(storages, track) < track.modified_ns:
        return True
    if not track.samples:
        return False

    def read() -> dict[int, str]:
        with NbdClient(path, "disk") as disk:
            return digests(disk, track.samples)

    with (
        tempfile.TemporaryDirectory() as folder,
        storage_daemon.listening(path := Path(folder, "nbd")) as server,
    ):
        async with (
            storages.volumes.reading(VolumeId.parse(track.volume), "a check of its content") as source,
            storage_daemon.serving(server, {"disk": storage_daemon.node(source)}),
        ):
            return track.contradicts(await asyncio.to_thread(read))


async def _modified_ns(storages: Storages, track: Track) -> int:
    kind = storages.of(volume := VolumeId.parse(track.volume))
    return (await kind.access(os.stat, kind.file(volume))).st_mtime_ns if kind.capabilities.files else 0
