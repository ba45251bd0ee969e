"""Keeps the latest events in a ring buffer that all clients share. Does no I/O.

Each client has a cursor into the ring instead of its own queue, so a slow client uses no extra memory. A
client is disconnected when its next event has been overwritten.

Events are filtered by the user's permissions. The result is cached, and all clients of that user share it.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass

MAX_EVENTS = 8192
MAX_BYTES = 4 << 20
CHUNK_BYTES = 256 << 10
_MAX_CACHED_CHUNKS = 64


class Lagged(Exception):
    """Raised if the events at a client's cursor were overwritten. The message is meant for the client."""


@dataclass(frozen=True, slots=True)
class Right:
    """Defines who may see an event: ``user``, and everyone who has ``privilege`` on ``path``."""

    path: str
    privilege: str
    user: str = ""
    alternative: str = ""
    """Another privilege on ``path`` that also suffices."""


Allowed = Callable[[Right], bool]


@dataclass(frozen=True, slots=True)
class _Entry:
    frame: bytes
    right: Right


class Ring:
    """A ring buffer of numbered events.

    ``epoch`` is a string that changes at each start of the daemon. Every event id begins with this string, so
    that ids from before a restart are recognised.
    """

    def __init__(self, epoch: str, max_events: int = MAX_EVENTS, max_bytes: int = MAX_BYTES) -> None:
        self._epoch = epoch
        self._max_events = max_events
        self._max_bytes = max_bytes
        self._entries: deque[_Entry] = deque()
        self._bytes = 0
        self._first = 0
        self._chunks: OrderedDict[tuple[str, int, int], tuple[bytes, int]] = OrderedDict()

    @property
    def end(self) -> int:
        """The number that the next event will get.

        This is the cursor of a client that has read all events.
        """
        return self._first + len(self._entries)

    def add(self, name: str, data: bytes, right: Right) -> None:
        """Add an event, and drop the oldest ones if needed. ``data`` is JSON without line breaks."""
        frame = b"id: %s\nevent: %s\ndata: %s\n\n" % (self.id_at(self.end + 1), name.encode(), data)
        self._entries.append(_Entry(frame, right))
        self._bytes += len(frame)
        while len(self._entries) > self._max_events or self._bytes > self._max_bytes:
            self._bytes -= len(self._entries.popleft().frame)
            self._first += 1

    def id_at(self, cursor: int) -> bytes:
        """Returns the id of the last event before ``cursor``."""
        return f"{self._epoch}-{cursor}".encode()

    def cursor(self, last_id: str) -> int:
        """Returns the cursor after the event ``last_id``.

        Raises ``Lagged`` if the id is unknown, or if events after it were overwritten.
        """
        epoch, _, number = last_id.rpartition("-")
        if epoch != self._epoch or not (number.isascii() and number.isdigit() and len(number) < 20):
            raise Lagged("this node does not know the last event that you received; read all data again")
        if not self._first <= int(number) <= self.end:
            raise Lagged("the events since then are no longer stored; read all data again")
        return int(number)

    def take(self, cursor: int, viewer: str, allowed: Allowed) -> tuple[bytes, int]:
        """Returns the next events that ``viewer`` may see, starting at ``cursor``, and the new cursor.

        One call returns up to about ``CHUNK_BYTES`` of events. Raises ``Lagged`` if the event at ``cursor``
        was overwritten.
        """
        if cursor < self._first:
            raise Lagged("this client reads too slowly and was disconnected; read all data again")
        key = (viewer, cursor, self.end)
        chunk = self._chunks.get(key)
        if chunk is None:
            chunk = self._chunks[key] = self._join(cursor, allowed)
            if len(self._chunks) > _MAX_CACHED_CHUNKS:
                self._chunks.popitem(last=False)
        return chunk

    def _join(self, cursor: int, allowed: Allowed) -> tuple[bytes, int]:
        allowed_by_right: dict[Right, bool] = {}
        frames: list[bytes] = []
        size = 0
        while cursor < self.end and size < CHUNK_BYTES:
            entry = self._entries[cursor - self._first]
            cursor += 1
            is_allowed = allowed_by_right.get(entry.right)
            if is_allowed is None:
                is_allowed = allowed_by_right[entry.right] = allowed(entry.right)
            if is_allowed:
                frames.append(entry.frame)
                size += len(entry.frame)
        return b"".join(frames), cursor
