"""Runs the NBD server in a guest's QEMU. QEMU has only one, which all its users share.

A guest with a synchronous replica (``RunRecord.synchronous``) keeps the server after a point in time.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path

from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.core.reconciler import until
from kvorum.qemu.guest import RunningGuest
from kvorum.qemu.qmp import Monitor
from kvorum.qemu.runtime import RunFiles

SOCKET = "nbd"
DISCONNECT_TIMEOUT_S = 12.0
"""How long to wait for NBD clients to leave. QEMU drops a client whose handshake takes more than 10 s."""
DISCONNECT_POLL_S = 0.005
_FD_NAME = "point-server"


async def start(guest: RunningGuest, files: RunFiles) -> None:
    """Have a VM's QEMU serve NBD on a new socket. Raises ``GuestError``."""
    await listen(guest.monitor, guest.vmid, files)


async def listen(monitor: Monitor, vmid: int, files: RunFiles) -> None:
    """Like ``start``, for any QEMU."""
    try:
        files.prepare()
        server = files.listen(vmid, [SOCKET])[SOCKET]
    except OSError as error:
        raise GuestError(f"{monitor.name}: its disks can't be served: {error}") from error
    with server:  # afterwards only QEMU has the socket open, so clients get an error once QEMU has ended
        await monitor.send_fd(server.fileno(), "getfd", {"fdname": _FD_NAME})
    address = {"type": "fd", "data": {"str": _FD_NAME}}
    await monitor.execute("nbd-server-start", {"addr": address, "max-connections": 0})


async def ensure(guest: RunningGuest, files: RunFiles) -> None:
    """Start the server, unless it runs. Raises ``GuestError``."""
    async with guest.rewiring:
        if not await _is_serving(guest.monitor, files.path(guest.vmid, SOCKET)):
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


async def delete_exports(monitor: Monitor, exports: Collection[str]) -> None:
    """Have QEMU disconnect the clients of these exports, and delete the exports soon."""
    for name in exports:
        with contextlib.suppress(QmpRefused):  # the export does not exist yet, or no longer
            await monitor.execute("block-export-del", {"id": name, "mode": "hard"})


async def end_exports(monitor: Monitor, exports: Collection[str]) -> None:
    """Delete exports, and wait until they are gone. Raises ``GuestError``."""
    await delete_exports(monitor, exports)

    async def are_gone() -> bool:
        return all(each["id"] not in exports for each in await monitor.execute("query-block-exports"))

    await until_disconnected(are_gone, f"{monitor.name}: a reader is still connected to its disks")


async def until_disconnected(is_free: Callable[[], Awaitable[bool]], message: str) -> None:
    """Wait for the server's clients to leave. Raises ``GuestError`` with ``message`` if they don't."""
    try:
        async with asyncio.timeout(DISCONNECT_TIMEOUT_S):
            await until(is_free, every_s=DISCONNECT_POLL_S)
    except TimeoutError:
        raise GuestError(message) from None
