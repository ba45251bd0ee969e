"""Reads a task's events (``/api2/events?task=UPID``) from pvedaemon's unix socket.

Like ``client.py``, this module uses no HTTP library, because the import would slow down every command.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from kvorum.cli.client import quote

IDLE_TIMEOUT_S = 40.0
"""Seconds of silence after which the daemon counts as gone. It normally sends something every 15 s."""
_MAX_LINE = 1 << 20

type Event = tuple[str, dict[str, object]]
"""The name and data of an event."""


class NoStream(Exception):
    """Raised if the event stream can't be opened or breaks off. ``permanent`` means a retry won't help."""

    def __init__(self, text: str, *, permanent: bool = False) -> None:
        super().__init__(text)
        self.permanent = permanent


def task_events(path: Path, upid: str, skip_lines: int) -> Iterator[Event]:
    """Yields a task's events, skipping the first ``skip_lines`` log lines. Raises ``NoStream`` on failure."""
    request = [
        f"GET /api2/events?task={quote(upid)} HTTP/1.1",
        "Host: localhost",
        "Connection: close",
        "Accept: text/event-stream",
        f"Last-Event-ID: {skip_lines}",
    ]
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(IDLE_TIMEOUT_S)
        try:
            connection.connect(str(path))
            connection.sendall("\r\n".join([*request, "", ""]).encode())
            with connection.makefile("rb") as answer:
                yield from _events(_body(answer))
        except (OSError, ValueError) as error:
            raise NoStream(str(error)) from None


def _body(answer: BinaryIO) -> Iterator[bytes]:
    """Yields the pieces of an HTTP response's body.

    Raises ``NoStream`` if the status is not 200, and ``ValueError`` if a chunked body breaks off.
    """
    code = answer.readline(_MAX_LINE).split(b" ", 2)[1:2]
    chunked = False
    while (line := answer.readline(_MAX_LINE).strip().lower()) != b"":
        chunked = chunked or line == b"transfer-encoding: chunked"
    if code != [b"200"]:
        temporary = code in ([b"595"], [b"596"], [])
        raise NoStream(f"the daemon answered {code}", permanent=not temporary)
    while not chunked:
        if not (chunk := answer.readline(_MAX_LINE)):
            return
        yield chunk
    while size := int(answer.readline(_MAX_LINE).partition(b";")[0], 16):
        chunk = answer.read(size)
        answer.readline(_MAX_LINE)
        yield chunk


def _events(chunks: Iterator[bytes]) -> Iterator[Event]:
    """Parse a server-sent event stream (WHATWG HTML, 9.2), and yield each event's name and data.

    Comments are skipped, and so is an event whose data is not a JSON object. Invalid JSON raises
    ``ValueError``.
    """
    rest = b""
    for chunk in chunks:
        *blocks, rest = (rest + chunk).split(b"\n\n")
        for block in blocks:
            fields = dict(line.partition(b": ")[::2] for line in block.split(b"\n"))
            if b"data" in fields:
                data = json.loads(fields[b"data"])
                if isinstance(data, dict):
                    yield fields.get(b"event", b"message").decode(), data
