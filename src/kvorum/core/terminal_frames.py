"""Parses the messages of a terminal client.

They are ``0:LENGTH:DATA`` for input, ``1:COLUMNS:ROWS:`` for a new size, and ``2`` as a keep-alive.
"""

from __future__ import annotations

from dataclasses import dataclass

MAX_LENGTH_BYTES = 64 << 10
MAX_SIDE = 5000
_HEAD_BYTES = 14


class BadFrame(ValueError):
    """The client sent data that violates this protocol. The message describes the data."""


@dataclass(frozen=True, slots=True)
class Typed:
    """Input for the shell."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Resized:
    """The terminal has a new size."""

    columns: int
    rows: int


type Frame = Typed | Resized


class Frames:
    """Splits a stream of bytes into frames. Keep-alive messages are dropped."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> list[Frame]:
        """Add received bytes, and return the frames that are now complete. Raises ``BadFrame``."""
        self._rest += data
        frames: list[Frame] = []
        while self._rest:
            length, frame = self._next()
            if length == 0:
                break
            self._rest = self._rest[length:]
            if frame is not None:
                frames.append(frame)
        return frames

    def _next(self) -> tuple[int, Frame | None]:
        """Returns (length, frame) for the first buffered message, or (0, None) if it is incomplete."""
        match self._rest[:1]:
            case b"2":
                return 1, None
            case b"0":
                head = self._parse_header(1)
                if head is None:
                    return 0, None
                header_length, (length,) = head
                if length > MAX_LENGTH_BYTES:
                    raise BadFrame(f"a frame of {length} bytes; at most {MAX_LENGTH_BYTES} are allowed")
                if len(self._rest) < header_length + length:
                    return 0, None
                return header_length + length, Typed(self._rest[header_length : header_length + length])
            case b"1":
                head = self._parse_header(2)
                if head is None:
                    return 0, None
                header_length, (columns, rows) = head
                if not (0 < columns <= MAX_SIDE and 0 < rows <= MAX_SIDE):
                    raise BadFrame(f"a terminal of {columns} by {rows}")
                return header_length, Resized(columns, rows)
            case other:
                raise BadFrame(f"a frame that begins with {other!r}")

    def _parse_header(self, count: int) -> tuple[int, tuple[int, ...]] | None:
        """Parse a header that contains ``count`` numbers after the message type.

        Returns the header's length and those numbers, or ``None`` if the header is incomplete.
        """
        head = self._rest[:_HEAD_BYTES]
        parts = head.split(b":", count + 1)
        if len(parts) < count + 2:
            if len(head) == _HEAD_BYTES or not all(word.isdigit() or not word for word in parts):
                raise BadFrame("a frame without a head")
            return None
        words = parts[1 : count + 1]
        if not all(word.isdigit() and len(word) < 8 for word in words):
            raise BadFrame("a frame whose head is not a number")
        return sum(len(part) + 1 for part in parts[: count + 1]), tuple(int(word) for word in words)
