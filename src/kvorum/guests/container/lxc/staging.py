"""Prepares a container's mounts and devices in one folder, from which LXC binds them.

LXC mounts as the container's root, who can neither reach the sources nor map their owners. The folder is a
tmpfs that only root and the container's root can enter. It is removed as soon as the container runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import stat
import threading
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Protocol

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.lxc import compiler, first_mount, owners
from kvorum.guests.container.volumes.ext4 import has_own_label
from kvorum.guests.container.volumes.mounts import make_mount_point
from kvorum.guests.model.container_config import ContainerConfig, Device, IdMap, Mount, Source
from kvorum.guests.model.container_config.mounts import KERNEL_FOLDERS, ROOT
from kvorum.storage.host import programs
from kvorum.storage.host.own_thread import in_own_thread

DEADLINE_S = 60.0
_MAX_LINKS = 40
"""As in path_resolution(7)."""
_BIND_OPTIONS = ("noatime", "nodev", "noexec", "nosuid")
_FOLDER = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class Volume(Protocol):
    """A volume that is mounted on the node."""

    @property
    def path(self) -> Path: ...

    @property
    def shifted(self) -> bool:
        """Whether its files have the owners of the node, and not those that the container sees."""


class LinkInPath(Exception):
    """A path leads through a symbolic link, whose own path is the argument."""


def device_numbers(config: ContainerConfig) -> dict[str, str]:
    """Returns each ``devN`` in the form ``c 10:200``. Raises ``GuestError`` if the node lacks one."""
    numbers = {}
    for key, device in config.devices.items():
        found = _node_of(key, device)
        kind = "b" if stat.S_ISBLK(found.st_mode) else "c"
        numbers[key] = f"{kind} {os.major(found.st_rdev)}:{os.minor(found.st_rdev)}"
    return numbers


@contextlib.asynccontextmanager
async def staged(
    folder: Path, config: ContainerConfig, volumes: Mapping[str, Volume]
) -> AsyncIterator[list[str]]:
    """Provide each mount and device under its key in ``folder`` during the block. Raises ``GuestError``.

    Yields notes for the task's log.
    """
    stage = _Stage(folder, config)
    try:
        await durable.in_thread(stage.create)
        try:
            async with asyncio.timeout(DEADLINE_S):
                await in_own_thread(lambda: stage.fill(volumes))
        except TimeoutError:
            raise GuestError(f"{stage.current} does not answer within {DEADLINE_S:g} s") from None
        yield stage.notes
    finally:
        stage.abandoned.set()
        await durable.in_thread(clear, folder)


def clear(folder: Path) -> None:
    """Remove a stage if it exists. The container keeps its own mounts. This call blocks briefly."""
    if os.path.ismount(folder):
        programs.run(["umount", "--lazy", "--no-canonicalize", str(folder)], DEADLINE_S)
    with contextlib.suppress(OSError):
        folder.rmdir()  # only this ends the stage in the mount namespaces that were made meanwhile


class _Stage:
    """Its methods block. ``fill`` hangs while the server of a bind mount does not answer."""

    def __init__(self, folder: Path, config: ContainerConfig) -> None:
        self._folder = folder
        self._config = config
        self._id_map = config.id_map
        self.current = ""
        self.notes: list[str] = []
        self.abandoned = threading.Event()

    def create(self) -> None:
        clear(self._folder)
        self._folder.mkdir(exist_ok=True)
        group = _on_node(self._id_map, "g", 0, "lxc.idmap")
        options = f"private,nosuid,noexec,size=64k,mode=710,gid={group}"
        programs.run(["mount", "-t", "tmpfs", "-o", options, "stage", str(self._folder)], DEADLINE_S)

    def fill(self, volumes: Mapping[str, Volume]) -> None:
        placed: dict[PurePosixPath, Path] = {}
        for mount in (self._config.mounts[ROOT], *compiler.mount_points(self._config)):
            self.current = f"{mount.key}: '{mount.disk.file}'"
            try:
                _check_target(mount, placed)
                self._mount(mount, volumes.get(mount.key))
                if mount.key != ROOT and mount.key in volumes and not mount.read_only:
                    self._settle(mount, placed, volumes)
            except OSError as error:
                raise GuestError(f"{self.current} can't be mounted: {error.strerror}") from error
            placed[PurePosixPath(mount.path)] = self._folder / mount.key
        check_raw_targets(self._config, placed)
        top, rest = _place_of(check_working_directory(self._config, placed), placed)
        if top.name in volumes:  # a later volume may hide the image's folder
            with contextlib.suppress(OSError, GuestError):  # LXC then says that it can't enter the folder
                make_mount_point(volumes[top.name].path, "/".join(rest))
        for key, device in self._config.devices.items():
            self._make_device(key, device)

    def _settle(
        self, mount: Mount, placed: Mapping[PurePosixPath, Path], volumes: Mapping[str, Volume]
    ) -> None:
        if not has_own_label(self._folder / mount.key):  # an older volume may be in use, although it is empty
            return
        with contextlib.ExitStack() as stack:
            covered, root = None, _on_node(self._id_map, "u", 0, "lxc.idmap")
            top, rest = _place_of(PurePosixPath(mount.path), placed)
            with contextlib.suppress(FileNotFoundError, LinkInPath):
                stack.callback(os.close, covered := open_without_links(top, rest))
                if top.name in volumes and has_own_label(top):  # the node's folders stay as they are
                    first_mount.remember_owner(self._folder / mount.key, covered, root)
            if first_mount.settle(self._folder / mount.key, covered, root):
                self.notes.append(
                    f"WARN: {mount.key}: the new volume is empty, and hides the files in {mount.path}; to "
                    f"use them, give {mount.key} another path, copy them there, and set its path back"
                )

    def _mount(self, mount: Mount, volume: Volume | None) -> None:
        stores_inside_ids = volume is not None and not volume.shifted
        id_map = owners.mount_map(mount, self._id_map, stores_inside_ids=stores_inside_ids)
        with _source(mount, volume) as (source, options):
            if self.abandoned.is_set():
                raise GuestError("the start was given up")
            target = self._folder / mount.key
            target.mkdir()
            # A slave passes no unmount back to the source.
            options += ["slave", *(["ro"] * mount.read_only), *([f"X-mount.idmap={id_map}"] * bool(id_map))]
            try:
                programs.run(["mount", "-c", "-o", ",".join(options), source, str(target)], DEADLINE_S)
            except KvorumError as error:
                reason = getattr(error, "errors", "").partition("\n")[0].rpartition(f"{target}: ")[2] or error
                hint = " Not every file system can map owners (idmap); NFS can't." if id_map else ""
                raise GuestError(f"{self.current} can't be mounted: {reason}{hint}") from error

    def _make_device(self, key: str, device: Device) -> None:
        found, path = _node_of(key, device), self._folder / key
        owner = _on_node(self._id_map, "u", device.uid, key), _on_node(self._id_map, "g", device.gid, key)
        try:
            os.mknod(path, stat.S_IFMT(found.st_mode), found.st_rdev)
            os.chown(path, *owner)
            path.chmod(device.mode)
        except OSError as error:
            raise GuestError(f"{key}: can't make a node for '{device.path}': {error.strerror}") from error


@contextlib.contextmanager
def _source(mount: Mount, volume: Volume | None) -> Iterator[tuple[str, list[str]]]:
    """Yields the source for mount(8), and its options. Raises ``OSError`` or ``GuestError``."""
    bind = ["bind", *(option for option in mount.options if option in _BIND_OPTIONS)]
    path = Path(mount.disk.file)
    if volume is not None:
        yield str(volume.path), bind
    elif mount.source is Source.VOLUME:  # as a path, its name would lead to the node's own files
        raise GuestError(f"{mount.key}: '{mount.disk.file}' is not mounted; start the container again")
    elif mount.source is Source.DEVICE and path.is_block_device():
        yield str(path), list(mount.options)
    else:
        # Another container may be able to write to a part of the path, and replace it with a link.
        try:
            descriptor = open_without_links(Path("/"), path.parts[1:])
        except LinkInPath as link:
            raise GuestError(
                f"{mount.key}: '/{link}' is a symbolic link, which a bind mount does not follow; write the "
                "folder's real path"
            ) from None
        try:
            yield f"/proc/{os.getpid()}/fd/{descriptor}", bind
        finally:
            os.close(descriptor)


def open_without_links(start: Path, parts: tuple[str, ...]) -> int:
    """Returns an O_PATH descriptor of a folder below ``start``. Raises ``LinkInPath`` or ``OSError``."""
    descriptor = os.open(start, _FOLDER)
    for depth, part in enumerate(parts, 1):
        parent = descriptor
        try:
            descriptor = os.open(part, _FOLDER, dir_fd=parent)
        except NotADirectoryError:
            if stat.S_ISLNK(os.lstat(part, dir_fd=parent).st_mode):
                raise LinkInPath("/".join(parts[:depth])) from None
            raise
        finally:
            os.close(parent)
    return descriptor


def _place_of(path: PurePosixPath, placed: Mapping[PurePosixPath, Path]) -> tuple[Path, tuple[str, ...]]:
    """Returns the node's folder of the mount that has a path of the container, and the names below it."""
    top = next(each for each in (path, *path.parents) if each in placed)
    return placed[top], path.relative_to(top).parts


def _check_target(mount: Mount, placed: Mapping[PurePosixPath, Path]) -> None:
    """Raise ``GuestError`` if a mount point lies behind a link. LXC would create it where the link leads."""
    try:
        link = _link_in(PurePosixPath(mount.path), placed)
    except NotADirectoryError:
        raise GuestError(f"{mount.key}: '{mount.path}' is not a folder inside the container") from None
    if link:
        raise GuestError(
            f"{mount.key}: '{link}' is a symbolic link inside the container; set mp= to the folder's real "
            "path"
        )


def check_raw_targets(config: ContainerConfig, placed: Mapping[PurePosixPath, Path]) -> None:
    """Raise ``GuestError`` if a raw line would have LXC create a mount point behind a link. This call blocks.

    LXC would follow the link among the node's files.
    """
    for line in config.raw:
        fields = line.unquoted.split()
        if line.key != "lxc.mount.entry" or len(fields) < 4 or "create=" not in fields[3]:
            continue
        path = PurePosixPath("/", fields[1].replace("\\040", " "))
        if fields[1].startswith("/") or "".join(path.parts[1:2]) in KERNEL_FOLDERS:
            continue  # a path on the node, or in a file system that LXC has just made
        with contextlib.suppress(NotADirectoryError):
            if link := _link_in(path, placed):
                raise GuestError(
                    f"{config.document.location(line.line)}: {line.key}: '{link}' is a symbolic link inside "
                    "the container; write the real path"
                )


def _link_in(path: PurePosixPath, placed: Mapping[PurePosixPath, Path]) -> PurePosixPath | None:
    """Returns the first link in a path inside the container. Raises ``NotADirectoryError`` at a file."""
    if (parent := next((folder for folder in (path, *path.parents) if folder in placed), None)) is None:
        return None
    try:
        with contextlib.suppress(FileNotFoundError):
            os.close(open_without_links(placed[parent], path.relative_to(parent).parts))
    except LinkInPath as link:
        return parent / str(link)
    return None


def check_working_directory(config: ContainerConfig, placed: Mapping[PurePosixPath, Path]) -> PurePosixPath:
    """Returns where ``lxc.init.cwd`` leads. Raises ``GuestError`` outside the container's own files. Blocks.

    An OCI image chooses the path and its links. LXC enters it while it has folders of the node open, to which
    /proc/self/fd leads. ``placed`` has each mount's folder on the node, by its path inside.
    """
    reached = PurePosixPath("/")
    for folder in (line.unquoted for line in config.raw if line.key == "lxc.init.cwd"):
        try:
            reached = _follow(folder, placed)
        except OSError as error:
            raise GuestError(
                f"lxc.init.cwd: {folder!r} can't be the working directory: {error.strerror}; use another "
                "image, or ask root to correct the line"
            ) from None
    return reached


def _follow(folder: str, placed: Mapping[PurePosixPath, Path]) -> PurePosixPath:
    """Resolve a path as the container will. Raises ``OSError`` if it passes one of the kernel's folders."""
    reached, names, links = PurePosixPath("/"), folder.split("/"), 0
    while names:
        name = names.pop(0)
        path = reached.parent if name == ".." else reached / name
        if path.parent.name == "" and path.name in KERNEL_FOLDERS:
            raise OSError(errno.EXDEV, f"it leads through {path}")
        top, rest = _place_of(path, placed)
        try:
            target = os.readlink(top.joinpath(*rest))  # noqa: PTH115
        except OSError as error:
            if error.errno not in (errno.EINVAL, errno.ENOENT):
                raise
            reached = path
            continue
        if (links := links + 1) > _MAX_LINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
        reached = PurePosixPath("/") if target.startswith("/") else reached
        names[:0] = target.split("/")
    return reached


def _node_of(key: str, device: Device) -> os.stat_result:
    try:
        found = Path(device.path).stat()
    except OSError as error:
        raise GuestError(
            f"{key}: this node has no '{device.path}' ({error.strerror}); load its driver, or remove {key}"
        ) from None
    if not (stat.S_ISCHR(found.st_mode) or stat.S_ISBLK(found.st_mode)):
        raise GuestError(f"{key}: '{device.path}' is not a device; name one device, or use a bind mount")
    return found


def _on_node(id_map: IdMap, kind: str, inside: int, key: str) -> int:
    if (outside := id_map.outside(kind, inside)) is None:
        raise GuestError(f"{key}: the container has no {kind}id {inside}; add it with an lxc.idmap line")
    return outside
