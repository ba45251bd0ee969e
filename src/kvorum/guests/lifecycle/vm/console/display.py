"""Connects a client to a guest's VNC display by websocket, and takes screenshots.

QEMU does not listen for VNC clients (``-vnc none``), so other guests and users have nothing to connect to.
Instead, the daemon creates a socket pair for each client, and passes one end to QEMU over QMP.
"""

from __future__ import annotations

import asyncio
import itertools
import os
from pathlib import Path
from typing import Literal

from kvorum.api.declaration import WebSocket
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm.console.passing import HANDSHAKE_DEADLINE_S, connected, relay
from kvorum.guests.lifecycle.vm.console.rfb import ByteStream, handshake_with_client, handshake_with_qemu
from kvorum.guests.qemu.guest import RunningGuest

_DUMP = "screendump"
_dumping = KeyedLocks[int]()
_numbers = itertools.count()


async def relay_vnc(
    socket: WebSocket, manager: GuestManager, guest: RunningGuest, password: str, *, password_required: bool
) -> str:
    """Relay data between a VNC client and a guest's display until either side disconnects.

    Returns why the console ended (empty if the client closed it). Raises ``KvorumError`` if the client does
    not know the password.
    """
    client = ByteStream(socket.receive)
    try:
        async with asyncio.timeout(HANDSHAKE_DEADLINE_S):
            await handshake_with_client(client, socket.send, password, password_required=password_required)
    except TimeoutError:
        raise KvorumError(f"the client sent nothing for {HANDSHAKE_DEADLINE_S:g} s") from None
    if not await guest.monitor.execute("query-vnc-servers"):
        raise GuestError(
            f"VM {guest.vmid} was started by a version without consoles; stop it and start it again"
        )
    async with connected(guest, "vnc") as display:
        try:
            server = ByteStream(display.read)
            async with asyncio.timeout(HANDSHAKE_DEADLINE_S):
                await handshake_with_qemu(server, display.write)
            await display.write(client.rest())
            await socket.send(server.rest())
            return await relay(socket, manager, guest, display)
        except TimeoutError:
            raise GuestError(f"VM {guest.vmid}: the display does not answer") from None


async def write_screenshot(guest: RunningGuest, path: Path) -> None:
    """Write a screenshot to ``path`` as PNG, atomically. Raises ``GuestError``."""
    temp = path.with_name(f"{path.name}.{next(_numbers)}")
    descriptor = os.open(temp, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        try:
            await dump_screen(guest, descriptor, "png")
        finally:
            os.close(descriptor)
        temp.replace(path)
    except BaseException:
        temp.unlink(missing_ok=True)
        raise


async def dump_screen(guest: RunningGuest, descriptor: int, format: Literal["png", "ppm"]) -> None:
    """Let QEMU write its display to a file that is open for writing. Raises ``GuestError``."""
    async with _dumping[guest.vmid]:
        number = int((await guest.monitor.send_fd(descriptor, "add-fd", {"opaque": _DUMP}))["fdset-id"])
        try:
            await guest.monitor.execute("screendump", {"filename": f"/dev/fdset/{number}", "format": format})
        except QmpRefused as error:
            raise GuestError(f"VM {guest.vmid} has no display for a screenshot ({error})") from error
        finally:
            for each in await open_dumps(guest):
                await guest.monitor.execute("remove-fd", {"fdset-id": each})


async def open_dumps(guest: RunningGuest) -> list[int]:
    """Returns the fd sets of the dumps that QEMU has open. QEMU 7.2 closes none while a guest is paused."""
    sets = await guest.monitor.execute("query-fdsets")
    return [each["fdset-id"] for each in sets if any(fd.get("opaque") == _DUMP for fd in each["fds"])]
