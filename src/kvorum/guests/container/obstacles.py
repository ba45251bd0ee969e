"""Finds the files that a container lacks on this node, as error messages."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from pathlib import Path

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.guests.container.lxc import staging
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.storage.host import mount_table

_LOCAL = ("ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "tmpfs", "devtmpfs", "overlay")


def missing_files(config: ContainerConfig) -> Iterator[str]:
    """Yields the devices and folders that the node lacks, unless a hook script may provide them. Blocks."""
    if "hookscript" in config.settings:
        return
    try:
        staging.device_numbers(config)
    except KvorumError as error:
        yield str(error)
    for key, mount in config.mounts.items():
        with contextlib.suppress(OSError):
            if mount.volume is None and _is_local(path := Path(mount.disk.file)) and not path.exists():
                remedy = f"create it, or change {key} with 'pct set {config.vmid}'"
                yield f"{key}: '{path}' does not exist; {remedy}"


def check_no_files(sources: Iterable[tuple[str, str]]) -> None:
    """Raise ``ParameterError`` if a bind mount's source is a file. Takes parameters and sources. Blocks."""
    for parameter, source in sources:
        with contextlib.suppress(OSError):
            if source.startswith("/") and _is_local(path := Path(source)) and path.is_file():
                remedy = "mount its folder, or copy it into the container with 'pct push'"
                raise ParameterError({parameter: f"'{path}' is a file, but only folders are bound; {remedy}"})


def _is_local(path: Path) -> bool:
    """Returns whether looking at a path asks no file server, which might hang."""
    return all(each.type in _LOCAL for each in mount_table.read() if path.is_relative_to(each.path))
