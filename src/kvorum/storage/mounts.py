"""Mounts the network storages on this node, and unmounts those that are no longer needed.

``Mounts`` records its own mounts, so that ``release`` leaves an administrator's mounts alone. Lookups use the
kernel's mount table, which is readable even while a server is down.

The methods of ``Mounts`` block and may hang. Call them in a thread, for example with ``host/probe.py``.
"""

from __future__ import annotations

import contextlib
import copy
import os
import re
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, Protocol

import msgspec

from kvorum.core.connection_errors import without_secrets
from kvorum.storage.errors import StorageError
from kvorum.storage.host import mount_table, programs
from kvorum.storage.host.mount_table import Mounted
from kvorum.storage.host.programs import ProgramFailed, ProgramTimedOut
from kvorum.storage.images.disk_files import make_traversable_dir
from kvorum.storage.model import StorageStatus

MOUNT_DEADLINE_S = 20.0
ANSWER_DEADLINE_S = 5.0
ERROR_CACHE_TTL_S = 15.0
"""How long ``Mounts.check`` repeats a storage's last error instead of contacting the server.

The daemon probes each storage at a shorter interval, and a successful probe clears the error.
"""
_DEAD_MOUNT = ("Stale file handle", "endpoint is not connected", "transport endpoint shutdown")
"""The errors that only a new mount ends: a replaced export, and a ceph-fuse that died or was evicted."""


class Run(Protocol):
    """The signature of ``programs.run``. A test can pass a fake instead."""

    def __call__(
        self,
        command: Sequence[str],
        deadline_s: float,
        stdin: str = "",
        environment: Mapping[str, str] | None = None,
    ) -> str: ...


@dataclass(frozen=True, slots=True)
class Invocation:
    """A command that mounts a storage."""

    command: Sequence[str]
    stdin: str = field(repr=False)
    advice: str
    """What to do if the command fails."""
    environment: Mapping[str, str] | None = None


@dataclass(frozen=True, slots=True)
class Mount:
    """The parameters for mounting one storage."""

    storage: str
    server: str
    source: str
    """The remote directory as mount(8) expects it, such as ``server:/export``."""
    path: Path
    types: tuple[str, ...]
    """The file system types under which the kernel may list this mount, such as ``nfs`` and ``nfs4``."""
    options: str = ""
    program: str = ""
    """The mount helper to run, such as ``mount.nfs``."""
    has_password: bool = field(default=False, compare=False)
    purpose: str = ""
    """What a storage's second mount is for, such as ``locks``; empty for its main mount."""
    invocation: Callable[[], Invocation] | None = field(default=None, compare=False)
    """Returns the command to run instead of ``program``. Raises ``StorageError``."""

    @property
    def timeout_message(self) -> str:
        """The error message for a server that does not answer."""
        return (
            f"storage '{self.storage}' does not answer; "
            f"check the server '{self.server}', or disable the storage"
        )


class MountStatus(NamedTuple):
    """The result of probing a mount: its free and used space, and its device number."""

    space: StorageStatus
    device: int


class MountRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a mount that this node has made. Like the mount, the record does not survive a reboot."""

    path: str
    source: str
    options: str = ""


@dataclass(slots=True)
class _CachedError:
    message: str
    time: float


class Mounts:
    """The mounts of this node's storages."""

    def __init__(
        self,
        records_dir: Path,
        password: Callable[[str], str],
        table: Path = mount_table.TABLE,
        run: Run = programs.run,
    ) -> None:
        self._records_dir = records_dir
        self._password = password
        self._table = table
        self._run = run
        self._locks: dict[str, threading.Lock] = {}
        self._cached_errors: dict[str, _CachedError] = {}
        self._points: dict[Path, str] = {}
        """Each path as the mount table has it, from the last probe. Resolving a link may hang."""
        self.prepared: set[tuple[object, ...]] = set()
        """The mounts that already have their content folders, such as the folder for ISO images.

        Each tuple contains the ``Mount``, its device number and the storage's content types.
        """

    def with_password(self, password: str) -> Mounts:
        """Returns a view of the same mounts for testing a new storage, whose password is not saved yet."""
        view = copy.copy(self)
        view._password, view._cached_errors = lambda storage: password, {}
        return view

    def probe(self, mount: Mount) -> MountStatus:
        """Probe a storage's mount, and return its space usage and its device number.

        The storage is mounted first if necessary. Raises ``StorageError`` if the server does not answer.
        """
        with self._locked(mount):
            try:
                status = self._mount_and_stat(mount)
            except ProgramTimedOut:
                error = StorageError(mount.timeout_message)
            except StorageError as failure:
                error = StorageError(f"storage '{mount.storage}': {failure}")
            else:
                self._cached_errors.pop(mount.storage, None)
                return status
            self._cached_errors[mount.storage] = _CachedError(str(error), time.monotonic())
            raise error

    def check(self, mount: Mount) -> MountStatus:
        """Returns the same as ``probe``, but raises at once if the server recently failed to answer."""
        cached_error = self._cached_errors.get(mount.storage)
        if cached_error is not None and time.monotonic() - cached_error.time < ERROR_CACHE_TTL_S:
            raise StorageError(cached_error.message)
        return self.probe(mount)

    def forget_error(self, storage: str) -> None:
        """Make the next ``check`` contact the storage's server."""
        self._cached_errors.pop(storage, None)

    def ensure(self, mount: Mount) -> None:
        """Make a mount if it is missing, without probing it. Raises ``StorageError``."""
        with self._locked(mount):
            try:
                self._ensure_mounted(mount)
            except ProgramTimedOut:
                raise StorageError(mount.timeout_message) from None
            except StorageError as failure:
                raise StorageError(f"storage '{mount.storage}': {failure}") from None

    def options_in_use(self, mount: Mount) -> frozenset[str] | None:
        """Returns the options that the kernel uses for a mount, or ``None`` if it is not mounted."""
        mounted = self._find(mount.path)
        return mounted.options if mounted is not None else None

    def all_options(self, mount: Mount) -> set[str]:
        """Returns each option with which this node reaches a storage's files, now or after the next mount.

        The result has ``pnfs`` if the server offers that. Raises ``StorageError`` with a clause if the
        options are unknown. Unlike the other methods, this one never waits for a server.
        """
        point = self._points.get(mount.path, str(mount.path))
        found = [each for each in mount_table.read(self._table) if f"{each.path}/".startswith(f"{point}/")]
        record = _read_record(self._record_path(mount))  # the kernel does not show an SMB server's port
        if record is None or point not in (each.path for each in found):
            raise StorageError("Kvorum has not mounted it")
        if other := next((each for each in found if each.type not in mount.types), None):
            raise StorageError(f"'{other.path}' is another file system")
        options = {*mount.options.split(","), *record.options.split(",")}.union(*(m.options for m in found))
        with_nfs4 = {each.path for each in found if each.type == "nfs4"}
        return options | {"pnfs"} if with_nfs4 and with_nfs4 & mount_table.with_pnfs(self._table) else options

    def release(self, needed: Collection[tuple[str, str]]) -> None:
        """Unmount the storages that are no longer needed.

        ``needed`` contains a pair (storage id, mount path) for each storage that stays mounted. Busy mounts
        are skipped, and so are mounts that Kvorum did not make.
        """
        for file in self._records_dir.glob("*.json"):
            (storage, _, purpose), record = file.stem.partition("@"), _read_record(file)
            if record is None or (storage, record.path) in needed:
                continue
            if purpose and any(storage == name for name, _ in needed):
                continue
            with contextlib.suppress(StorageError):
                self._unmount(Path(record.path))
            if self._find(Path(record.path)) is None:
                file.unlink(missing_ok=True)
                self._cached_errors.pop(storage, None)
                with contextlib.suppress(OSError):
                    Path(record.path).rmdir()

    def _mount_and_stat(self, mount: Mount) -> MountStatus:
        self._ensure_mounted(mount)
        try:
            return self._stat(mount)
        except ProgramFailed as failure:
            if not any(text in str(failure) for text in _DEAD_MOUNT):
                # A soft mount reports a dead server as an error, such as "Host is down".
                raise ProgramTimedOut(str(failure)) from None
        self._unmount(mount.path, "--lazy")
        self._mount(mount)
        return self._stat(mount)

    def _stat(self, mount: Mount) -> MountStatus:
        mounted = self._find(mount.path)
        if mounted is None:
            raise StorageError(f"'{mount.path}' is not mounted")
        command = ("stat", "--file-system", "--format=%S %b %f %a", "--", str(mount.path))
        block_size, total, free, avail = map(int, self._run(command, ANSWER_DEADLINE_S).split())
        space = StorageStatus(
            total=total * block_size, used=(total - free) * block_size, avail=avail * block_size
        )
        return MountStatus(space, mounted.device)

    def _ensure_mounted(self, mount: Mount) -> None:
        """Mount the directory if it is not mounted, and remount it if its settings have changed."""
        mounted, record = self._find(mount.path), _read_record(self._record_path(mount))
        if mounted is not None and mounted.type not in mount.types:
            raise StorageError(
                f"'{mount.path}' already has a file system of type '{mounted.type}' mounted; unmount it, "
                "or choose another path"
            )
        if record is not None and record != _make_record(mount):
            with contextlib.suppress(ProgramFailed):  # a busy mount keeps its old settings for now
                self._unmount(Path(record.path))
            mounted = self._find(mount.path)
        if mounted is None:
            self._mount(mount)

    def _mount(self, mount: Mount) -> None:
        try:
            if mount.path.is_symlink():
                raise StorageError(f"'{mount.path}' is a symbolic link; use the path that it points to")
            make_traversable_dir(mount.path)
            self._records_dir.mkdir(parents=True, exist_ok=True)
            self._record_path(mount).write_bytes(msgspec.json.encode(_make_record(mount)))
        except OSError as error:
            raise StorageError(f"{error.strerror}: '{error.filename}'") from error
        options = ("-o", mount.options) if mount.options else ()
        command = (mount.program, mount.source, str(mount.path), *options)
        try:
            if mount.invocation is not None:
                self._invoke(mount.invocation())
            elif mount.has_password:
                # mount.cifs(8) reads the password from stdin, and would not strip a newline.
                self._run(command, MOUNT_DEADLINE_S, self._password(mount.storage), {"PASSWD_FD": "0"})
            else:
                self._run(command, MOUNT_DEADLINE_S)
        except StorageError as error:
            # A program that was killed at its deadline may have mounted the directory already.
            if not isinstance(error, ProgramTimedOut) or self._find(mount.path) is None:
                self._record_path(mount).unlink(missing_ok=True)
            if mount.has_password:
                error.args = (without_secrets(str(error), [self._password(mount.storage)]),)
            raise

    def _invoke(self, invocation: Invocation) -> None:
        try:
            self._run(invocation.command, MOUNT_DEADLINE_S, invocation.stdin, invocation.environment)
        except ProgramFailed as failure:
            reason = re.sub(
                r"^\d{4}-\S+ \w+ +-?\d+ ", "", str(failure)
            )  # the time and thread of a log's line
            raise ProgramFailed(f"{reason}; {invocation.advice}") from None

    def _unmount(self, path: Path, *options: str) -> None:
        if self._find(path) is not None:
            # Without these options, umount would first contact the server, which may hang.
            offline_options = ("--no-canonicalize", "--internal-only")
            self._run(("umount", *offline_options, *options, "--", str(path)), ANSWER_DEADLINE_S)

    def _find(self, path: Path) -> Mounted | None:
        """Returns the mount at a path. If several are stacked there, returns the topmost one."""
        topmost, mount_point = None, str(Path(os.path.realpath(path.parent), path.name))
        self._points[path] = mount_point
        for mounted in mount_table.read(self._table):
            if mounted.path == mount_point:
                topmost = mounted
        return topmost

    def _record_path(self, mount: Mount) -> Path:
        return self._records_dir / f"{mount.storage}{mount.purpose and '@'}{mount.purpose}.json"

    @contextlib.contextmanager
    def _locked(self, mount: Mount) -> Iterator[None]:
        """Let only one caller at a time mount or probe a storage."""
        lock = self._locks.setdefault(mount.storage, threading.Lock())
        if not lock.acquire(timeout=ANSWER_DEADLINE_S):
            raise StorageError(mount.timeout_message)
        try:
            yield
        finally:
            lock.release()


def _make_record(mount: Mount) -> MountRecord:
    return MountRecord(path=str(mount.path), source=mount.source, options=mount.options)


def _read_record(file: Path) -> MountRecord | None:
    try:
        return msgspec.json.decode(file.read_bytes(), type=MountRecord)
    except (FileNotFoundError, msgspec.MsgspecError):
        return None
