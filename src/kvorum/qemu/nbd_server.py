"""Runs the NBD server in a guest's QEMU. QEMU has only one, which all its users share.

Only this module knows the server's socket. Clients come through an entrance (see ``nbd_entrance``)::

    await ensure(guest, files)
    await guest.monitor.execute("block-export-add", export)
    async with entrance(guest, files, "nbd-x") as path: ...

A guest with a synchronous replica (``RunRecord.synchronous``) keeps the server after a point in time.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from pathlib import Path

from kvorum.core import durable
from kvorum.core.guest_errors import GuestError, QmpError, QmpRefused
from kvorum.core.reconciler import until
from kvorum.qemu.disk_host import DiskHost
from kvorum.qemu.guest import RunningGuest
from kvorum.qemu.heartbeat import NO_DEADLINE_S
from kvorum.qemu.nbd_entrance import Entrance
from kvorum.qemu.process import is_older_than
from kvorum.qemu.qmp import Monitor
from kvorum.qemu.runtime import RunFiles

_SOCKET = "nbd"
DISCONNECT_TIMEOUT_S = 12.0
"""How long to wait for NBD clients to leave. QEMU drops a client whose handshake takes more than 10 s."""
DISCONNECT_POLL_S = 0.005
_FD_NAME = "point-server"
_UNCONNECTED = b"01"
"""The state of a listening socket in /proc/net/unix (proc_net(5))."""


async def start(guest: RunningGuest, files: RunFiles) -> None:
    """Have a VM's QEMU serve NBD on a new socket. Raises ``GuestError``."""
    await listen(guest.monitor, guest.vmid, files)


async def listen(monitor: Monitor, vmid: int, files: RunFiles) -> None:
    """Like ``start``, for any QEMU."""
    # Afterwards only QEMU has the socket open, so clients get an error once QEMU has ended.
    with _new_socket(monitor, vmid, files, _SOCKET) as server:
        await monitor.send_fd(server.fileno(), "getfd", {"fdname": _FD_NAME})
    address = {"type": "fd", "data": {"str": _FD_NAME}}
    await monitor.execute("nbd-server-start", {"addr": address, "max-connections": 0})


def _new_socket(monitor: Monitor, vmid: int, files: RunFiles, name: str) -> socket.socket:
    try:
        files.prepare()
        return files.listen(vmid, [name])[name]
    except OSError as error:
        raise GuestError(f"{monitor.name}: its disks can't be served: {error}") from error


@contextlib.asynccontextmanager
async def entrance(host: DiskHost, files: RunFiles, name: str) -> AsyncIterator[Path]:
    """Yields a socket at which any NBD client can open the exports. Raises ``GuestError``.

    Each user needs its own ``name``. The event loop serves the socket, so no client may block that loop.
    """
    path = files.path(host.vmid, name)
    with _new_socket(host.monitor, host.vmid, files, name) as listener:
        async with _entrance(host, files).serving(listener):
            try:
                yield path
            finally:
                path.unlink(missing_ok=True)


async def connect(host: DiskHost, files: RunFiles, export: str) -> socket.socket:
    """See ``Entrance.connect``."""
    return await _entrance(host, files).connect(export)


def _entrance(host: DiskHost, files: RunFiles) -> Entrance:
    async def ask() -> None:
        try:
            await host.monitor.execute("query-version", deadline_s=NO_DEADLINE_S)
        except QmpError as error:
            raise ConnectionAbortedError(errno.ECONNABORTED, str(error)) from error

    return Entrance(files.path(host.vmid, _SOCKET), ask)


async def ensure(guest: RunningGuest, files: RunFiles) -> None:
    """Start the server, unless it runs. Raises ``GuestError``."""
    async with guest.rewiring:
        if not await _is_serving(guest.monitor, files.path(guest.vmid, _SOCKET)):
            with contextlib.suppress(QmpRefused):  # an interrupted copy may have left a server elsewhere
                await guest.monitor.execute("nbd-server-stop")
            await start(guest, files)


async def _is_serving(monitor: Monitor, path: Path) -> bool:
    """QEMU has no query for its server. After an interrupted start, it has the socket, but serves nobody."""
    try:
        await monitor.execute("nbd-server-start", {"addr": {"type": "fd", "data": {"str": "none"}}})
    except QmpRefused as error:
        if "already running" not in str(error):
            return False
    try:
        _, writer = await asyncio.open_unix_connection(path)
    except OSError:
        return False
    writer.transport.abort()
    return True


async def stop(host: DiskHost, files: RunFiles, exports: Collection[str]) -> None:
    """Stop the server, which has only these exports, and wait until they are gone. Raises ``GuestError``."""
    if is_older_than(host.version, 10):
        # QEMU 7.2 and its guest hang forever if ``nbd-server-stop`` finds a client that is still in its
        # handshake. QEMU 10 doesn't have this bug. So refuse new clients, and wait until all are gone.
        server = files.path(host.vmid, _SOCKET)
        await durable.in_thread(remove_socket, host, files)
        await _delete_exports(host.monitor, exports)
        await _until_disconnected(
            lambda: asyncio.to_thread(lambda: not _has_clients(server)),
            f"a reader is still connected to '{server}'",
        )
    with contextlib.suppress(QmpRefused):
        await host.monitor.execute("nbd-server-stop")


def remove_socket(host: DiskHost, files: RunFiles) -> None:
    """Remove the socket of a server that nobody needs any more."""
    files.path(host.vmid, _SOCKET).unlink(missing_ok=True)


def _has_clients(server: Path) -> bool:
    """Returns whether a Unix socket has connections, accepted or still waiting. This call blocks."""
    rows = (line.split(None, 7) for line in Path("/proc/net/unix").read_bytes().splitlines())
    return any(row[7:] == [os.fsencode(server)] and row[5] != _UNCONNECTED for row in rows)


async def _delete_exports(monitor: Monitor, exports: Collection[str]) -> None:
    """Have QEMU disconnect the clients of these exports, and delete the exports soon."""
    for name in exports:
        with contextlib.suppress(QmpRefused):  # the export does not exist yet, or no longer
            await monitor.execute("block-export-del", {"id": name, "mode": "hard"})


async def end_exports(monitor: Monitor, exports: Collection[str]) -> None:
    """Delete exports, and wait until they are gone. Raises ``GuestError``."""
    await _delete_exports(monitor, exports)

    async def are_gone() -> bool:
        return all(each["id"] not in exports for each in await monitor.execute("query-block-exports"))

    await _until_disconnected(are_gone, f"{monitor.name}: a reader is still connected to its disks")


async def _until_disconnected(is_free: Callable[[], Awaitable[bool]], message: str) -> None:
    """Wait for the server's clients to leave. Raises ``GuestError`` with ``message`` if they don't."""
    try:
        async with asyncio.timeout(DISCONNECT_TIMEOUT_S):
            await until(is_free, every_s=DISCONNECT_POLL_S)
    except TimeoutError:
        raise GuestError(message) from None
