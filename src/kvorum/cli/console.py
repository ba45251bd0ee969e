"""Connects a guest's console to standard input and output, for ``qm terminal`` and ``qm vncproxy``.

``qm terminal`` is an interactive session on the serial port. Ctrl-O ends the session. ``qm vncproxy`` passes
raw bytes. aiohttp is slow to import, so only these two commands import this module.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
from collections.abc import AsyncIterator, Callable, Mapping
from http import HTTPStatus
from pathlib import Path

import aiohttp

from kvorum.cli.failures import CallRefused, CommandFailure, DaemonSilent, UsageFailure
from kvorum.core.connection_errors import describe

_HANDSHAKE_TIMEOUT_S = 30.0
_CLOSE_TIMEOUT_S = 2.0
_MAX_MESSAGE_BYTES = 8 << 20
_CHUNK_BYTES = 4 << 10
_ACCEPTED = b"OK"


def attach_console(daemon: Path, path: str, offer: object, escape: str = "") -> int:
    """Connect a guest's console to standard input and output, and return the exit status.

    ``offer`` is the API's answer with the console's port and ticket. ``escape`` is the character that ends a
    terminal session, by default ``^O``. The value ``none`` disables this character. If the server closes the
    connection with an error, ``CommandFailure`` is raised with the server's reason.
    """
    if not isinstance(offer, dict):
        raise CommandFailure("pvedaemon returned no console")
    guest_path, _, kind = path.rpartition("/")
    escape_key = escape_character(escape or "^O") if kind == "termproxy" else None
    try:
        asyncio.run(_attach(daemon, f"/api2/json{guest_path}/vncwebsocket", offer, escape_key))
    except ConnectionError as error:
        raise CommandFailure(f"lost the connection to the console: {describe(error)}") from None
    return 0


def escape_character(text: str) -> bytes:
    """Convert a text such as ``^O`` to its control character; ``none`` gives ``b""``.

    Raises ``UsageFailure`` for any other text.
    """
    if text == "none":
        return b""
    if len(text) == 2 and text[0] == "^" and "@" <= text[1].upper() <= "_":
        return bytes([ord(text[1].upper()) & 0x1F])
    raise UsageFailure(f"400 escape: '{text}' is not a control character; write for example ^O, or 'none'")


def framed(keys: bytes) -> bytes:
    """Returns keyboard input as a message of the terminal protocol: ``0:LENGTH:DATA``."""
    return b"0:%d:%s" % (len(keys), keys)


async def _attach(daemon: Path, path: str, offer: Mapping[str, object], escape: bytes | None) -> None:
    """Open a console and serve it until it ends. ``escape`` is ``None`` for a display."""
    query = {"port": str(offer["port"]), "vncticket": str(offer["ticket"])}
    async with _opened(daemon, path, query) as console:
        if escape is None:
            await _exchange(console, bytes, b"")
            return
        await console.send_bytes(f"{offer['user']}:{offer['ticket']}\n".encode())
        received = b""
        while len(received) < len(_ACCEPTED):
            if (data := await _receive(console)) is None:
                raise CommandFailure("the console did not accept the connection")
            received += data
        hint = f" (press Ctrl+{chr(escape[0] | 0x40)} to exit)" if escape else ""
        print(f"starting serial terminal{hint}", file=sys.stderr, flush=True)
        with _RawMode():
            _write(sys.stdout.fileno(), received.removeprefix(_ACCEPTED))
            await _exchange(console, framed, escape)


@contextlib.asynccontextmanager
async def _opened(
    daemon: Path, path: str, query: Mapping[str, str]
) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    """Yield a websocket to pvedaemon. Raises ``CallRefused`` or ``DaemonSilent``."""
    connector = aiohttp.UnixConnector(str(daemon))
    async with aiohttp.ClientSession(connector=connector, middlewares=(_raise_refusal,)) as session:
        try:
            async with asyncio.timeout(_HANDSHAKE_TIMEOUT_S):
                console = await session.ws_connect(
                    f"http://localhost{path}",
                    params=query,
                    protocols=("binary",),
                    max_msg_size=_MAX_MESSAGE_BYTES,
                    timeout=aiohttp.ClientWSTimeout(ws_close=_CLOSE_TIMEOUT_S),
                )
        except (aiohttp.ClientError, OSError) as error:
            raise DaemonSilent(
                f"pvedaemon does not answer at {daemon} ({describe(error)}); see 'systemctl status pvedaemon'"
            ) from None
        async with console:
            yield console


async def _raise_refusal(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Raise the daemon's error if it refuses the websocket. aiohttp would drop the body with its message."""
    response = await send(request)
    if response.status == HTTPStatus.SWITCHING_PROTOCOLS:
        return response
    message = ""
    with contextlib.suppress(ValueError, KeyError, TypeError):
        message = str(json.loads(await response.read())["message"]).strip()
    raise CallRefused(response.status, message or response.reason or "")


async def _receive(console: aiohttp.ClientWebSocketResponse) -> bytes | None:
    """Returns the next message, or ``None`` at the end. Raises ``CommandFailure`` if the end has a reason."""
    message = await console.receive()
    if message.type in (aiohttp.WSMsgType.BINARY, aiohttp.WSMsgType.TEXT):
        return message.data.encode() if isinstance(message.data, str) else bytes(message.data)
    if message.type is aiohttp.WSMsgType.ERROR:
        raise CommandFailure(f"lost the connection to the console: {describe(message.data)}")
    if message.type is aiohttp.WSMsgType.CLOSE and message.extra:
        raise CommandFailure(message.extra)
    return None


async def _exchange(
    console: aiohttp.ClientWebSocketResponse, wrap: Callable[[bytes], bytes], escape: bytes
) -> None:
    """Copy bytes in both directions until either side ends, or the escape character is typed."""

    async def show() -> None:
        while (data := await _receive(console)) is not None:
            _write(sys.stdout.fileno(), data)

    async def type_keys() -> None:
        while keys := await _read(sys.stdin.fileno()):
            before, typed_escape, _ = keys.partition(escape) if escape else (keys, b"", b"")
            try:
                if before:
                    await console.send_bytes(wrap(before))
            except ConnectionError:
                await asyncio.wait([showing])  # the last output and the reason for the end are still to come
            if typed_escape:
                return

    showing, typing = asyncio.create_task(show()), asyncio.create_task(type_keys())
    try:
        ended, _ = await asyncio.wait([showing, typing], return_when=asyncio.FIRST_COMPLETED)
        # After a cancelled ``receive``, aiohttp would leave before the daemon has read the last input.
        await console.close()
    finally:
        showing.cancel()
        typing.cancel()
    for task in ended:
        task.result()


async def _read(descriptor: int) -> bytes:
    """Wait for input. The descriptor stays blocking, because the shell shares it."""
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    try:
        loop.add_reader(descriptor, ready.set)
    except PermissionError:  # epoll refuses files and /dev/null, which are always ready
        await asyncio.sleep(0)  # noqa: TID251
    else:
        try:
            await ready.wait()
        finally:
            loop.remove_reader(descriptor)
    return os.read(descriptor, _CHUNK_BYTES)


def _write(descriptor: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


class _RawMode:
    """Puts the terminal into raw mode while the context is open. Does nothing without a terminal."""

    def __enter__(self) -> None:
        self._saved_mode = None
        if sys.stdin.isatty():
            import termios
            import tty

            self._saved_mode = termios.tcgetattr(sys.stdin)
            tty.setraw(sys.stdin)

    def __exit__(self, *error: object) -> None:
        if self._saved_mode is not None:
            import termios

            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, self._saved_mode)
