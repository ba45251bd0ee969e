"""Has the steps of a clone that only containers need."""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.api.declaration import TaskLog
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.container import inside
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.operations.point_in_time import PointInTime
from kvorum.storage import Storages
from kvorum.storage.images.operations import convert_range


async def copy_point(
    storages: Storages,
    point: PointInTime,
    new: Mapping[str, tuple[VolumeId, int]],
    rate_kib_s: int,
    log: TaskLog,
) -> None:
    """Copy a running container's volumes to empty ones. ``new`` has these with their sizes, by key."""
    total, done = sum(size for _, size in new.values()), 0
    for key, (volume, size) in new.items():
        disk = point.disks[key]
        log.line(f"{key}: copying '{point.config.disks[key].file}' to '{volume}'")

        def progress(fraction: float, before: int = done, size: int = size) -> None:
            log.progress((before + fraction * size) / total)

        source = {
            "driver": "nbd",
            "server": {"type": "unix", "path": str(disk.socket)},
            "export": disk.export,
        }
        async with storages.volumes.writing(volume, "a clone") as target:
            await convert_range(
                source, key, target.path, target.format, range(size), reads=[disk.socket],
                rate_bytes_s=rate_kib_s * 1024, progress=progress,
            )  # fmt: skip
        done += size


async def make_unique(volumes: ContainerVolumes, clone: ContainerConfig, log: TaskLog) -> None:
    """Give a clone its own machine id and SSH host keys. With the original's, it would get its DHCP lease."""
    if ROOT not in clone.mounts or clone.mounts[ROOT].volume is None or clone.ostype == "unmanaged":
        return
    try:
        async with volumes.tree(clone.edit({}, frozenset(clone.mounts.keys() - {ROOT})), log.line) as mounted:
            await inside.personalise(inside.tree_of(clone, mounted.volumes), log, ostype=clone.ostype)
    except KvorumError as error:
        log.warn(f"{clone.label} may have the original's machine id and SSH host keys: {error}")
