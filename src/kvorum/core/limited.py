"""Reads what a guest, a server or a program sends, up to a size limit.

    async with asyncio.timeout(DEADLINE_S), session.get(url) as response:
        document = decode_json(await read_start(response.content, MAX_BYTES))

Blocking clients use an ``Allowance`` instead, because a timeout around a thread does not end the thread.
"""

from __future__ import annotations

import math
import time
from typing import Protocol

import msgspec

MAX_JSON_VALUES = 250_000


class Stream(Protocol):
    """A stream of asyncio or of aiohttp."""

    async def read(self, n: int, /) -> bytes: ...


async def read_start(stream: Stream, max_bytes: int) -> bytes:
    """Returns all of a stream, or its first ``max_bytes``. The caller sets the deadline."""
    data = bytearray()
    while len(data) < max_bytes and (chunk := await stream.read(min(max_bytes - len(data), 1 << 16))):
        data += chunk
    return bytes(data)


async def read_end(stream: Stream, max_bytes: int) -> bytes:
    """Read all of a stream, and return its last ``max_bytes``. The caller sets the deadline."""
    data = b""
    while chunk := await stream.read(max_bytes):
        data = (data + chunk)[-max_bytes:]
    return data


def decode_json(data: bytes) -> object:
    """Decode JSON of any form. Raises ``ValueError`` with the reason.

    A value takes up to 30 times its text in memory, and no other thread runs meanwhile. So their number has a
    limit. It is estimated from the punctuation, which also counts inside strings.
    """
    if sum(map(data.count, (b",", b"[", b"{"))) > MAX_JSON_VALUES:
        raise ValueError(f"more than {MAX_JSON_VALUES} values")
    try:
        return msgspec.json.decode(data)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        raise ValueError("invalid JSON") from None


class TooLarge(OSError):
    """A server has sent more than it may."""


class Allowance:
    """The time and the bytes that are left for a server's answers. There is no limit before ``renew``."""

    def __init__(self) -> None:
        self._ends_at = self._max_bytes = math.inf
        self._used_bytes = 0

    @classmethod
    def of(cls, deadline_s: float, max_bytes: float = math.inf) -> Allowance:
        """Returns an allowance whose time runs from now."""
        allowance = cls()
        allowance.renew(deadline_s, max_bytes)
        return allowance

    def renew(self, deadline_s: float, max_bytes: float) -> None:
        self._ends_at, self._max_bytes, self._used_bytes = time.monotonic() + deadline_s, max_bytes, 0

    @property
    def rest_s(self) -> float:
        """The time that is left, or 0."""
        return max(0.0, self._ends_at - time.monotonic())

    def seconds_left(self) -> float:
        """Raises ``TimeoutError`` if there are none."""
        if not (left := self.rest_s):
            raise TimeoutError
        return left

    def use(self, size_bytes: int) -> None:
        """Count received bytes. Raises ``TooLarge``."""
        self._used_bytes += size_bytes
        if self._used_bytes > self._max_bytes:
            raise TooLarge(f"the answer has more than {self._max_bytes / (1 << 20):.0f} MiB")
