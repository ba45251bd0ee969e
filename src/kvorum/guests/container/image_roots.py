"""Reads and writes the record of an OCI image in a root volume, and finds the program's data there."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path, PurePosixPath

from kvorum.core.guest_errors import GuestError
from kvorum.core.plain_text import listed, visible
from kvorum.guests.container.inside import Tree, session, tree_of
from kvorum.guests.container.inside.files import Change
from kvorum.guests.container.templates import image_record
from kvorum.guests.container.templates.image_record import PATH, Record
from kvorum.guests.container.volumes import Mounted
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.model.container_config.mounts import KERNEL_FOLDERS
from kvorum.guests.model.running import LogLine
from kvorum.storage.host.own_thread import in_own_thread

MAX_FOLDERS = 16
_INIT = "/sbin/init"
_EXTENSION = Path(session.__file__).with_name("layers_main.py")


async def read_record(tree: Tree) -> Record | None:
    """Raises ``GuestError``."""
    async with session.opened(tree) as jail:
        return image_record.parse((await jail.look([PATH])).text(PATH))


async def with_image_values(
    config: ContainerConfig,
    root: Mounted,
    log_line: LogLine,
    on_record: Callable[[Record | None], None] = lambda _: None,
) -> ContainerConfig:
    """Returns the configuration with which a container starts. Raises ``GuestError``."""
    record, has_system = None, False
    # Most containers have no record, and their start needs no further process.
    if await in_own_thread(partial(os.path.lexists, f"{root.path}{PATH}")):
        async with session.opened(tree_of(config, {ROOT: replace(root, target="/")})) as jail:
            files = await jail.look([PATH], [_INIT])
        record = image_record.parse(files.text(PATH))
        has_system = files.has(_INIT) and not files.entries[_INIT].link.endswith("busybox")
    on_record(record)
    if config.runs_image_program and "entrypoint" not in (record.values if record else ()):
        log_line(f"{PATH} names no program, so {_INIT} runs; 'pct update-image' brings an image's back")
    if record is None:
        return config.edit({"entrypoint": _INIT}) if config.runs_image_program else config
    if has_system and not config.may_have_image:  # its user has installed a system into the image
        return config
    result = image_record.applied(config, record)
    unset = record.values.keys() - image_record.values_of(result).keys()
    if names := sorted(key[4:84] for key in unset if key.startswith("env ")):
        log_line(f"a privileged container gets only the variables in 'env', not {visible(listed(names))}")
    return result


async def write_record(tree: Tree, record: Record) -> None:
    """Raises ``GuestError``."""
    async with session.opened(tree) as jail:
        if failures := await jail.change([Change(PATH, record.render(), follows_link=False)]):
            raise GuestError(failures[0])


async def real_folders(root: Tree, paths: Iterable[str]) -> dict[str, str]:
    """Returns where each path leads, unless that is a file. Raises ``GuestError``."""
    async with session.opened(root, extension=_EXTENSION) as jail:
        return dict(await jail.ask("real", [*paths], "the image's folders can't be read"))


async def data_folders(root: Tree, config: ContainerConfig, declared: Iterable[str]) -> list[str]:
    """Returns the real paths of the ``declared`` folders that have files on the root volume.

    Files that a mount point hides don't count, and nor do those in /run and /tmp. Raises ``GuestError``.
    """
    hidden = [mount.path for mount in config.mounts.values() if mount.path != "/"]
    request = {"folders": [*declared], "hidden": [*hidden, *KERNEL_FOLDERS]}
    async with session.opened(root, extension=_EXTENSION) as jail:
        found = {*await jail.ask("filled", request, "the container's data can't be read")}
    found -= {"/", "/run", "/tmp"}  # noqa: S108
    folders = sorted(path for path in found if found.isdisjoint(map(str, PurePosixPath(path).parents)))
    if len(folders) > MAX_FOLDERS:
        raise GuestError(
            f"the root volume has data in more than {MAX_FOLDERS} folders, such as {folders[0]!r}; move the "
            "data to a mount point first"
        )
    return folders


async def fingerprints(root: Tree, config: ContainerConfig, declared: Iterable[str]) -> dict[str, str]:
    """Returns a fingerprint for each mount point and ``declared`` folder that has files on a root volume.

    Raises ``GuestError``.
    """
    folders = [*declared, *(mount.path for mount in config.mounts.values())]
    async with session.opened(root, extension=_EXTENSION) as jail:
        return dict(
            await jail.ask("fingerprints", folders, "the container's data can't be read", deadline_s=None)
        )
