"""Connects to another node's NBD server. A separate process holds the connection and handles TLS."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from kvorum.core import clock, durable
from kvorum.core.background import to_its_end
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.guests.qemu import secret
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.qemu.transport.serving import Endpoint
from kvorum.storage.blocks import storage_daemon

KEEP_OPEN_S = 20.0
"""How long a connection stays open after a run, so that the next run need not start a new process."""
GRACE_S = 2.0
"""How long the helper of such a connection may take to end. It has no data, but waits for a silent node."""


@contextlib.asynccontextmanager
async def connect_nbd(
    endpoint: Endpoint,
    folder: Path,
    job: str,
    keys: Iterable[str],
    *,
    read_only: bool = False,
    export: Callable[[str], str] = str,
    grace_s: float = storage_daemon.GRACE_S,
) -> AsyncIterator[Path]:
    """Connect to another node's NBD server, and yield a local Unix socket that gives access to its disks.

    ``keys`` selects the disks, and ``export`` returns their names on the server. A helper process
    (qemu-storage-daemon) holds the network connection. If the other node hangs, only the helper blocks, and
    neither the guest nor this daemon is affected. Raises ``GuestError``.
    """
    path, secrets = folder / f"{job}.out", folder / f"{job}.out.tls"
    async with contextlib.AsyncExitStack() as stack:
        objects, credentials = [], {}
        if endpoint.key:
            await durable.in_thread(secret.write, secrets, PlainHostResources(), 0, endpoint.key)
            stack.callback(secret.remove, secrets)
            objects = [secret.option(secrets, "client")]
            credentials = {"tls-creds": "tls"}
        server = stack.enter_context(storage_daemon.listening(path))
        address = {"type": "inet", "host": endpoint.address, "port": str(endpoint.port)}
        nodes = {
            key: {
                "driver": "nbd",
                "server": address,
                "export": export(key),
                "read-only": read_only,
                "discard": "unmap",  # otherwise zeroes take space
                **credentials,
            }
            for key in keys
        }
        await stack.enter_async_context(
            storage_daemon.serving(server, nodes, objects=objects, grace_s=grace_s)
        )
        yield path


@dataclass(slots=True, eq=False)
class _Connection:
    endpoint: Endpoint
    path: Path
    stack: contextlib.AsyncExitStack
    close_task: asyncio.Task[None] | None = None
    """The task that closes the connection after ``KEEP_OPEN_S``. ``None`` during a run."""


class Connections:
    """The connections from this node to the targets of its jobs.

    Each job has its own connection, which only one run uses at a time.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._open: dict[str, _Connection] = {}
        self._locks = KeyedLocks[str]()
        """A lock for each job, held while its connection is opened or closed.

        All connections of a job use the same files, so the old one must be closed before a new one opens.
        """

    def has(self, endpoint: Endpoint, job: str) -> bool:
        """Returns whether the connection of the last run is still open, as far as this node knows."""
        return job in self._open and self._open[job].endpoint == endpoint

    @contextlib.asynccontextmanager
    async def connect(self, endpoint: Endpoint, job: str) -> AsyncIterator[Path]:
        """Yield the path of a local socket that gives NBD access to the disks on the target node.

        Unlike ``connect_nbd``, this method reuses the job's open connection to ``endpoint``, if there is one.
        """
        async with self._locks[job]:
            connection = self._cancel_delayed_close(job)
            if connection is None or connection.endpoint != endpoint:
                await self._close(job)
                stack = contextlib.AsyncExitStack()
                path = await stack.enter_async_context(
                    connect_nbd(endpoint, self._folder, job, endpoint.disks, grace_s=GRACE_S)
                )
                connection = self._open[job] = _Connection(endpoint, path, stack)
        try:
            yield connection.path
        except BaseException as error:
            async with self._locks[job]:
                self._open.pop(job, None)
                await to_its_end(connection.stack.__aexit__(type(error), error, error.__traceback__))
            raise
        connection.close_task = asyncio.create_task(self._close_later(job), name=f"connection of {job}")

    async def close(self) -> None:
        """Close all connections."""

        async def close(job: str) -> None:
            async with self._locks[job]:
                self._cancel_delayed_close(job)
                await self._close(job)

        await asyncio.gather(*map(close, list(self._open)))

    def _cancel_delayed_close(self, job: str) -> _Connection | None:
        """Cancel the delayed closing of a job's connection, and return the connection.

        The caller must hold the job's lock.
        """
        connection = self._open.get(job)
        if connection is not None and connection.close_task is not None:
            connection.close_task.cancel()
            connection.close_task = None
        return connection

    async def _close(self, job: str) -> None:
        if (connection := self._open.pop(job, None)) is not None:
            await connection.stack.aclose()

    async def _close_later(self, job: str) -> None:
        await clock.sleep(KEEP_OPEN_S)
        async with self._locks[job]:  # until the lock is acquired, a run may cancel this task
            await self._close(job)
