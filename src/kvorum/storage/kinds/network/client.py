"""Runs a method of an NFS or SMB storage in a worker process.

While the method runs, the worker reports its progress and announces each volume that it is about to create.
This module passes both kinds of message to the caller's callbacks.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.storage.errors import NameInUse, StorageError
from kvorum.storage.images.operations import Progress
from kvorum.storage.kind import OnReserve, ignore_reservation
from kvorum.storage.kinds.network import worker
from kvorum.storage.kinds.network.launcher import LAUNCHER
from kvorum.storage.kinds.network.worker import Call, Cancel, Done, Failed, Reserved

UNDO_S = 10.0
"""How long a cancelled call may take to remove what it has created."""


async def call(
    request: Call,
    progress: Progress = lambda fraction: None,
    on_reserve: OnReserve = ignore_reservation,
) -> Any:
    """Run a storage method in a new worker process. Returns the method's result or raises its exception.

    There is no timeout, so cancel the call if the storage stops answering. The worker then has ``UNDO_S``
    seconds to remove what it has created.
    """
    try:
        reader, writer = await asyncio.open_connection(sock=LAUNCHER.connect())
    except OSError as error:
        raise StorageError(f"can't start a process for the storage: {error.strerror}") from error
    try:
        _send(writer, request)
        while True:
            message = await _receive(reader)
            if isinstance(message, Done):
                return message.value
            if isinstance(message, Failed):
                raise message.error
            if isinstance(message, worker.Progress):
                progress(message.fraction)
            if isinstance(message, worker.Reserving):
                _send(writer, await durable.in_thread(_record_reservation, on_reserve, message.volume))
    except asyncio.CancelledError:
        await asyncio.shield(_cancel_call(reader, writer))
        raise
    finally:
        writer.close()  # this ends the worker and its child processes
        with contextlib.suppress(OSError):
            await writer.wait_closed()


def _send(stream: asyncio.StreamWriter, message: object) -> None:
    stream.write(worker.encode(message))


async def _receive(stream: asyncio.StreamReader) -> Any:
    try:
        header = await stream.readexactly(worker.LENGTH.size)
        return worker.decode(await stream.readexactly(worker.LENGTH.unpack(header)[0]))
    except (asyncio.IncompleteReadError, ConnectionError):
        raise StorageError("the process that accesses the storage ended unexpectedly") from None


def _record_reservation(on_reserve: Callable[[VolumeId | None], None], volume: VolumeId | None) -> Reserved:
    try:
        on_reserve(volume)
    except (KvorumError, OSError) as error:
        return Reserved(str(error), isinstance(error, NameInUse))
    return Reserved()


async def _cancel_call(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(TimeoutError, StorageError, OSError):
        async with asyncio.timeout(UNDO_S):
            _send(writer, Cancel())
            while not isinstance(await _receive(reader), Done | Failed):
                continue
