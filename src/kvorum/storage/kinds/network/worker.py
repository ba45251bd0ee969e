"""Runs each operation on a network storage in its own worker process.

The module ``launcher`` runs ``serve`` in one long-lived process. For each operation, ``serve`` receives a
socket from the daemon and forks a worker. The worker thus starts with all modules already imported.

The worker receives a ``Call`` on the socket, sends any number of ``Reserving`` and ``Progress`` messages, and
ends with ``Done`` or ``Failed``. It exits early if the daemon closes the socket.

Each message is a pickled object, preceded by its length. Pickle is safe here, because both ends are Kvorum's
own processes and no other process has the sockets.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import pickle
import queue
import signal
import socket
import struct
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from kvorum.core import programs
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.storage import kind
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import NameInUse, StorageError
from kvorum.storage.images import operations
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.model import Part, Source

LENGTH = struct.Struct("!I")


@dataclass(frozen=True, slots=True)
class Call:
    """The daemon's request to run a method of ``MountedDirectory``."""

    type: str
    storage: str
    options: Mapping[str, str]
    device: int
    """The device number of the mount."""
    method: str
    arguments: tuple[Any, ...]
    callbacks: frozenset[str] = frozenset()
    """The names of the callbacks to pass to the method: ``progress``, ``on_reserve`` or both.

    Each callback sends a message to the daemon.
    """


@dataclass(frozen=True, slots=True)
class Reserving:
    """Asks the daemon to record a volume that is about to be created. The worker waits for ``Reserved``."""

    volume: VolumeId | None


@dataclass(frozen=True, slots=True)
class Progress:
    """The completed fraction of the work, from 0 to 1."""

    fraction: float


@dataclass(frozen=True, slots=True)
class Done:
    """The result of the call."""

    value: Any


@dataclass(frozen=True, slots=True)
class Failed:
    """The exception of the call."""

    error: Exception


@dataclass(frozen=True, slots=True)
class Reserved:
    """The daemon's answer to ``Reserving``. ``error`` is empty if the volume was recorded."""

    error: str = ""
    is_in_use: bool = False


@dataclass(frozen=True, slots=True)
class Cancel:
    """The request to cancel the call, undo its changes and exit."""


class MountedDirectory(DirectoryStorage):
    """A directory storage with an extra check: its file system must still be mounted."""

    def __init__(self, entry: StorageEntry, device: int) -> None:
        super().__init__(entry)
        self._device = device

    def check(self) -> None:
        """Raise ``StorageError`` if the storage is no longer mounted.

        Without this check, data would be written to the local disk under the mount point.
        """
        if self.root.stat().st_dev != self._device:
            raise StorageError(f"storage '{self.id}': '{self.root}' was just unmounted; try again")

    def make_folders(self) -> None:
        """Create the folders for ISO images, backups and other content."""
        self._make_folders()

    def apply(self, function: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
        """Calls a function that accesses files of this storage, and returns its result."""
        return function(*arguments)

    def _check_mounted(self) -> None:
        self.check()

    def _activate(self) -> None:
        self.check()

    async def import_limited(
        self,
        vmid: int,
        source: Path | Part,
        format: str | None,
        rate_bytes_s: int,
        progress: operations.Progress,
        on_reserve: kind.OnReserve,
    ) -> VolumeId:
        """Call ``import_disk`` with the same arguments.

        Only the order of the parameters differs. The callbacks come last here, because a worker passes
        callbacks by name and all other arguments by position.
        """
        return await self.import_disk(vmid, source, format, progress, on_reserve, rate_bytes_s)

    async def allocate_as(
        self, content: str, vmid: int, size_bytes: int, format: str | None, name: str | None,
        on_reserve: kind.OnReserve,
    ) -> VolumeId:  # fmt: skip
        """Call ``allocate``, whose parameters have another order; see ``import_limited``."""
        return await self.allocate(vmid, size_bytes, format, name, on_reserve, content)

    async def read_source(self, volume: VolumeId, snapshot: str | None) -> Source:
        """Returns the ``Source`` from which to copy a volume or its snapshot.

        This wrapper exists because the context manager ``reading`` can't be sent between processes.
        """
        async with self.reading(volume, snapshot) as source:
            return source


def encode(message: object) -> bytes:
    """Pickles a message and prefixes its length."""
    data = pickle.dumps(message)
    return LENGTH.pack(len(data)) + data


def decode(data: bytes) -> Any:
    """Unpickles a message. ``data`` does not include the length prefix."""
    return pickle.loads(data)  # noqa: S301  # safe: see the module's docstring


class _DaemonConnection:
    """A worker's connection to the daemon."""

    def __init__(self, connection: socket.socket) -> None:
        self._reader = connection.makefile("rb")
        self._writer = connection.makefile("wb")
        self._send_lock = threading.Lock()
        self._answers: queue.Queue[Reserved] = queue.Queue()

    def receive(self) -> Any:
        """Returns the daemon's next message, or ``None`` if the connection is closed."""
        header = self._reader.read(LENGTH.size)
        return decode(self._reader.read(LENGTH.unpack(header)[0])) if len(header) == LENGTH.size else None

    def send(self, message: object) -> None:
        """Send a message."""
        with self._send_lock:
            self._writer.write(encode(message))
            self._writer.flush()

    def on_reserve(self, volume: VolumeId | None) -> None:
        """Send a volume's id to the daemon, and wait until the daemon has recorded it. This call blocks."""
        self.send(Reserving(volume))
        if (answer := self._answers.get()).error:
            raise (NameInUse if answer.is_in_use else StorageError)(answer.error)

    def progress(self, fraction: float) -> None:
        """Send the completed fraction to the daemon."""
        self.send(Progress(fraction))

    def listen(self, loop: asyncio.AbstractEventLoop, work: asyncio.Task[Any]) -> None:
        """Receive the daemon's messages. Kill this process and its children when the connection closes."""
        while (message := self.receive()) is not None:
            if isinstance(message, Cancel):
                self._answers.put(Reserved("the operation was cancelled"))
                loop.call_soon_threadsafe(work.cancel)
            else:
                self._answers.put(message)
        os.killpg(0, signal.SIGKILL)


async def execute_call(call: Call, **callbacks: Callable[[Any], None]) -> Any:
    """Runs a call in this process, after checking that the storage is still mounted. Returns the result."""
    entry = StorageEntry(call.type, call.storage, call.options, MountedDirectory)
    storage = MountedDirectory(entry, call.device)
    storage.check()
    requested = {name: callbacks[name] for name in call.callbacks}
    result = getattr(storage, call.method)(*call.arguments, **requested)
    return await result if inspect.isawaitable(result) else result


async def _run(call: Call, daemon: _DaemonConnection) -> Done | Failed:
    work = asyncio.create_task(execute_call(call, progress=daemon.progress, on_reserve=daemon.on_reserve))
    loop = asyncio.get_running_loop()
    threading.Thread(target=daemon.listen, args=(loop, work), daemon=True).start()
    try:
        return Done(await work)
    except asyncio.CancelledError:
        return Failed(StorageError("the operation was cancelled"))
    except KvorumError as error:
        return Failed(error)
    except OSError as error:
        location = f": '{error.filename}'" if error.filename else ""
        return Failed(StorageError(f"storage '{call.storage}': {error.strerror}{location}"))
    except Exception as error:
        return Failed(error)


def serve(control: socket.socket) -> None:
    """Fork a worker for each socket that the daemon sends over ``control``. Returns when the daemon ends."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps workers that have exited
    while True:
        _, descriptors, _, _ = socket.recv_fds(control, 1, 1)
        if not descriptors:
            return
        with socket.socket(fileno=descriptors[0]) as connection:
            programs.fork(partial(_worker_main, control, connection))


def _worker_main(control: socket.socket, connection: socket.socket) -> None:
    """Run one call."""
    control.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    daemon = _DaemonConnection(connection)
    if (call := daemon.receive()) is not None:
        daemon.send(asyncio.run(_run(call, daemon)))
