"""Checks that the node's own file systems have space and inodes left."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import psutil

from kvorum.core.paths import Paths
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View

EVERY_S = 60.0
WARNING_PERCENT = 80
ERROR_PERCENT = 95
PLENTY_BYTES = 20 << 30
"""A file system with this much free space has no problem, whatever its size."""
ZFS_RESERVE_BYTES = 5 << 30
"""A dataset with less free space has a problem. Its percentage ignores other datasets, so it rises late."""
_SYSTEM_FOLDERS = ("/", "/etc", "/usr", "/var", "/var/cache", "/var/log", "/var/tmp", "/tmp")  # noqa: S108

FILE_SYSTEM_FILLING = ProblemType(
    "file-system-filling",
    Severity.WARNING,
    values="node path percent free",
    message="The file system {path} of node {node} is {percent} % full, and has {free} MiB left.",
    remedy="Free some space, or enlarge it. 'du -xh {path} | sort -h | tail' shows the largest folders. A "
    "node with a full disk can't change its configuration.",
    view=View(node="shell"),
    traits=Trait.OWN_CAUSE,
    manual="disks.md",
)
FILE_SYSTEM_INODES = ProblemType(
    "file-system-inodes",
    Severity.WARNING,
    values="node path percent",
    message="The file system {path} of node {node} has used {percent} % of its inodes.",
    remedy="Remove files that you don't need. 'du -x --inodes {path} | sort -n | tail' shows the folders "
    "with the most files. Without free inodes, no file can be created.",
    view=View(node="shell"),
    traits=Trait.OWN_CAUSE,
    manual="disks.md",
)


class FileSystem(NamedTuple):
    """The usage of one file system. Like ``df``, the free numbers leave out root's reserve."""

    mount_point: str
    type: str
    used_bytes: int
    free_bytes: int
    used_inodes: int
    free_inodes: int


def folders(paths: Paths) -> list[Path]:
    """Returns the folders to which an installed node writes, apart from its storages and /boot."""
    return [*map(Path, _SYSTEM_FOLDERS), paths.database.parent, paths.state, paths.log, paths.run]


async def check(node: str, folders: Iterable[Path]) -> list[Problem]:
    """Returns the problems of the file systems that have these folders."""
    return [problem for each in await asyncio.to_thread(measure, folders) for problem in judge(node, each)]


def measure(folders: Iterable[Path]) -> list[FileSystem]:
    """Returns each writable file system that has one of the folders, once. This call blocks."""
    types = {Path(mount.mountpoint): mount.fstype for mount in psutil.disk_partitions(all=True)}
    found: dict[int, FileSystem] = {}
    for folder in map(Path.resolve, folders):
        with contextlib.suppress(FileNotFoundError):
            info, device = os.statvfs(folder), folder.stat().st_dev
            if info.f_flag & os.ST_RDONLY or device in found:
                continue
            mount_point = next((each for each in (folder, *folder.parents) if each in types), folder)
            found[device] = FileSystem(
                str(mount_point), types.get(mount_point, ""),
                (info.f_blocks - info.f_bfree) * info.f_frsize, info.f_bavail * info.f_frsize,
                info.f_files - info.f_ffree, info.f_favail,
            )  # fmt: skip
    return list(found.values())


def judge(node: str, system: FileSystem) -> Iterator[Problem]:
    """Yields the problems of one file system."""
    path, percent = system.mount_point, _percent(system.used_bytes, system.free_bytes)
    reserve_bytes = ZFS_RESERVE_BYTES if system.type == "zfs" else 0
    if system.free_bytes < (PLENTY_BYTES if percent >= WARNING_PERCENT else reserve_bytes):
        free = system.free_bytes >> 20
        yield FILE_SYSTEM_FILLING.at(
            Object.node(node), _severity(percent), node=node, path=path, percent=percent, free=free
        )
    if (percent := _percent(system.used_inodes, system.free_inodes)) >= WARNING_PERCENT:
        yield FILE_SYSTEM_INODES.at(
            Object.node(node), _severity(percent), node=node, path=path, percent=percent
        )


def _percent(used: int, free: int) -> int:
    return 100 * used // (used + free) if used > 0 else 0  # btrfs reports no inodes


def _severity(percent: int) -> Severity:
    return Severity.ERROR if percent >= ERROR_PERCENT else Severity.WARNING
