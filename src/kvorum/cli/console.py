"""Connects a guest's console to standard input and output, for ``qm terminal`` and ``qm vncproxy``.

``qm terminal`` is an interactive session on the serial port. Ctrl-O ends the session. ``qm vncproxy`` passes
raw bytes.
"""

from __future__ import annotations

import os
import select
import sys
from collections.abc import Callable
from pathlib import Path

from kvorum.cli.client import form
from kvorum.cli.failures import CommandFailure, UsageFailure
from kvorum.cli.websocket import WebSocketClient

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
    terminal = kind == "termproxy"
    query = form({"port": str(offer["port"]), "vncticket": str(offer["ticket"])})
    console = WebSocketClient(daemon, f"/api2/json{guest_path}/vncwebsocket?{query}")
    try:
        if terminal:
            console.send(f"{offer['user']}:{offer['ticket']}\n".encode())
            early_output = _wait_until_accepted(console)
            escape_key = escape_character(escape or "^O")
            hint = f" (press Ctrl+{chr(escape_key[0] | 0x40)} to exit)" if escape_key else ""
            print(f"starting serial terminal{hint}", file=sys.stderr, flush=True)
            with _RawMode():
                _write(sys.stdout.fileno(), early_output)
                _exchange(console, framed, escape=escape_key)
        else:
            _exchange(console, bytes, escape=b"")
    except ConnectionError as error:
        raise CommandFailure(f"lost the connection to the console: {error}") from None
    finally:
        console.close()
    if console.reason:
        raise CommandFailure(console.reason)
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


def _wait_until_accepted(console: WebSocketClient) -> bytes:
    """Wait until the server confirms the connection with ``OK``, and return any output that followed."""
    received = b""
    while len(received) < len(_ACCEPTED):
        messages = console.receive()
        if messages is None:
            raise CommandFailure(console.reason or "the console did not accept the connection")
        received += b"".join(messages)
    return received.removeprefix(_ACCEPTED)


def _exchange(console: WebSocketClient, wrap: Callable[[bytes], bytes], *, escape: bytes) -> None:
    """Copy bytes in both directions until either side ends, or the escape character is typed."""
    keyboard, screen = sys.stdin.fileno(), sys.stdout.fileno()
    while not console.is_closed:
        ready, _, _ = select.select([keyboard, console], [], [])
        if console in ready:
            messages = console.receive()
            if messages is None:
                return
            for message in messages:
                _write(screen, message)
        if keyboard in ready:
            keys = os.read(keyboard, _CHUNK_BYTES)
            before, typed_escape, _ = keys.partition(escape) if escape else (keys, b"", b"")
            if before:
                console.send(wrap(before))
            if not keys or typed_escape:
                return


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
