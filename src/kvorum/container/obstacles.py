"""Finds what keeps a container from starting, beyond the rules of ``fit``, as error messages."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from kvorum.container.lxc import raw_lines, staging
from kvorum.container.volumes.model import check_is_disk
from kvorum.core.errors import KvorumError
from kvorum.guests.container_config import ContainerConfig
from kvorum.storage.host import mount_table

_LOCAL = ("ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "tmpfs", "devtmpfs", "overlay")


def refused_settings(config: ContainerConfig) -> Iterator[str]:
    """Yields the settings that a start refuses. A faulty line is a problem of its own. Does no I/O."""
    if not config.faults:
        yield from _refusal(config.check_complete)
    yield from _refusal(partial(raw_lines.translated, config))
    for key, mount in config.mounts.items():
        if mount.volume is not None:
            yield from _refusal(partial(check_is_disk, config.vmid, key, mount.volume))


def missing_files(config: ContainerConfig) -> Iterator[str]:
    """Yields the devices and folders that the node lacks, unless a hook script may provide them. Blocks."""
    if "hookscript" in config.settings:
        return
    yield from _refusal(partial(staging.device_numbers, config))
    for key, mount in config.mounts.items():
        with contextlib.suppress(OSError):
            if mount.volume is None and _is_local(path := Path(mount.disk.file)) and not path.exists():
                remedy = f"create it, or change {key} with 'pct set {config.vmid}'"
                yield f"{key}: '{path}' does not exist; {remedy}"


def _is_local(path: Path) -> bool:
    """Returns whether looking at a path asks no file server, which might hang."""
    return all(each.type in _LOCAL for each in mount_table.read() if path.is_relative_to(each.path))


def _refusal(check: Callable[[], object]) -> Iterator[str]:
    try:
        check()
    except KvorumError as error:
        yield str(error)
