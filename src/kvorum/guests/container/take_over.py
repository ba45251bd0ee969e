"""Gives a new volume the files of the folder that it covers, before the container's first start with it.

The folder keeps its files. A marker on the volume lets the next start finish an interrupted copy.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import shutil
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path, PurePosixPath

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestError
from kvorum.guests.container import image_roots, inside
from kvorum.guests.container.lxc import first_mount
from kvorum.guests.container.lxc.staging import LinkInPath, open_without_links
from kvorum.guests.container.volumes import Mounted
from kvorum.guests.container.volumes.ext4 import has_own_label
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.container_config import ROOT, ContainerConfig, Mount
from kvorum.storage.host.own_thread import in_own_thread

MARKER = ".kvorum-copying"


async def fill_new_volumes(config: ContainerConfig, mounted: Mapping[str, Mounted], log: TaskLog) -> None:
    """Raises ``GuestError``. The container must have no processes."""
    mounts = sorted(config.mounts.values(), key=lambda mount: len(mount.path))
    for index, mount in enumerate(mounts):
        path = PurePosixPath(mount.path)
        below = next((each for each in reversed(mounts[:index]) if path.is_relative_to(each.path)), None)
        if below is None or mount.read_only or not {mount.key, below.key} <= mounted.keys():
            continue
        folder, source, target = path.relative_to(below.path), mounted[below.key], mounted[mount.key]
        try:
            if await in_own_thread(partial(_is_due, target.path, source.path, folder)):
                await _fill(config, mount, source, f"/{folder}", target, log)
        except OSError as error:
            raise GuestError(f"{mount.key}: '{mount.disk.file}' can't be filled: {error.strerror}") from error


def _is_due(volume: Path, below: Path, folder: PurePosixPath) -> bool:
    is_new = first_mount.first_names(volume) == [first_mount.LOST] and has_own_label(volume)
    if not (is_new or os.path.lexists(volume / MARKER)):
        return False
    try:
        covered = open_without_links(below, folder.parts)
    except (FileNotFoundError, NotADirectoryError, LinkInPath):  # the start makes the folder, or explains
        return False
    try:
        return bool(first_mount.first_names(Path(f"/proc/self/fd/{covered}")))
    finally:
        os.close(covered)


async def _fill(
    config: ContainerConfig, mount: Mount, below: Mounted, folder: str, volume: Mounted, log: TaskLog
) -> None:
    source, target = (inside.tree_of(config, {ROOT: replace(each, target="/")}) for each in (below, volume))
    size_bytes = await inside.used_bytes(source, folder)
    space = await in_own_thread(partial(shutil.disk_usage, volume.path))
    if size_bytes > space.used + space.free:
        text = f"{mount.key}: the {render_size(size_bytes)} in {mount.path} don't fit on the new volume"
        if not config.boots_a_system:  # an application would begin anew without its data
            raise GuestError(f"{text}; enlarge it with 'pct resize {config.vmid} {mount.key} +SIZE'")
        log.line(text)
        return
    log.line(f"{mount.key}: copying the files in {mount.path} to the new volume")
    await in_own_thread(partial(_mark, volume.path, is_copying=True))
    await inside.copy(source, target, log, size_bytes, folder)
    await in_own_thread(partial(_mark, volume.path, is_copying=False))
    with contextlib.suppress(GuestError):  # an update then only warns of the hidden files
        if below.key == ROOT and (record := await image_roots.read_record(source)):
            copied = (await image_roots.fingerprints(source, config, ())).get(mount.path, "")
            expendable = (copied, *record.expendable)
            await image_roots.write_record(source, msgspec.structs.replace(record, expendable=expendable))


def _mark(volume: Path, *, is_copying: bool) -> None:
    """Neither call follows a link. ext4's journal has the marker before any later file."""
    if is_copying:
        with contextlib.suppress(FileExistsError):
            (volume / MARKER).mkdir(0o700)
        return
    descriptor = os.open(volume, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            raise OSError(number := ctypes.get_errno(), os.strerror(number))
        (volume / MARKER).rmdir()
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
