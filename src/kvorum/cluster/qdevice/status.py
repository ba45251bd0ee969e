"""Asks this node's corosync-qdevice for its status, over the same socket as corosync-qdevice-tool(8)."""

from __future__ import annotations

import asyncio
from pathlib import Path

from kvorum.core.errors import DeadlineExceeded, KvorumError

SOCKET = Path("/run/corosync-qdevice/corosync-qdevice.sock")
ASK_S = 3.0
_MAX_BYTES = 256 * 1024


class NotRunning(KvorumError):
    """corosync-qdevice is not running on this node."""


async def ask(socket: Path = SOCKET) -> dict[str, str]:
    """Returns the verbose status of corosync-qdevice, as a mapping from each line's label to its value.

    Raises ``NotRunning`` if the daemon is stopped, and ``DeadlineExceeded`` if it does not answer.
    """
    try:
        async with asyncio.timeout(ASK_S):
            reader, writer = await asyncio.open_unix_connection(str(socket), limit=_MAX_BYTES)
            try:
                writer.write(b"status verbose\n")
                await writer.drain()
                text = await reader.read(-1)
            finally:
                writer.close()
    except TimeoutError:
        raise DeadlineExceeded(f"corosync-qdevice did not answer within {ASK_S:g} s") from None
    except OSError:
        raise NotRunning("corosync-qdevice does not run on this node") from None
    return parse(text.decode(errors="replace"))


async def is_connected() -> bool:
    """Returns whether corosync-qdevice runs, and has a connection to QNetd."""
    try:
        return (await ask()).get("State") == "Connected"
    except KvorumError:
        return False


def parse(text: str) -> dict[str, str]:
    """Parse the status of corosync-qdevice, and return its "label: value" lines as a mapping.

    A repeated label keeps its first value.
    """
    first_line, _, body = text.partition("\n")
    if first_line != "OK":
        raise KvorumError(f"corosync-qdevice answers: {text.strip() or 'nothing'}")
    fields: dict[str, str] = {}
    for line in body.splitlines():
        label, colon, value = line.partition(":")
        if colon and value.strip() and not line.startswith(" "):
            fields.setdefault(label.strip(), value.strip())
    return fields
