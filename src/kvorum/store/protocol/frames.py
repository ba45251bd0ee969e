"""Splits messages into frames that fit Corosync's size limit, and joins them again.

A frame consists of a two-byte header (protocol version, flags) and a part of the message. This layout is the
same in every protocol version. The module ``wire`` handles the differences between versions.

The frames of one sender arrive in order. If the membership changes between two frames of a message, the
message is obsolete. So ``Assembly.reset`` drops all incomplete messages.

Every byte adds to Corosync's work. So a large message is compressed with zlib if that makes it much smaller.
"""

from __future__ import annotations

import zlib

FRAME_BYTES = 256 * 1024
"""The maximum payload of a frame. Corosync accepts up to 1 MiB per message. Frames are smaller than that, so
that a large message does not hold up other senders.
"""
MESSAGE_BYTES = 160 << 20
"""The maximum size of a message. No valid message is larger, because the whole store holds at most 128
MiB."""

_FIRST, _LAST, _PACKED = 1, 2, 4
_PACK_BYTES = 16 * 1024
"""The smallest message that may be compressed."""
_SAMPLE_BYTES = 8 * 1024
_SINGLE_FRAME_HEADERS = tuple(bytes((version, _FIRST | _LAST)) for version in range(256))
"""The precomputed header of a single-frame message, for each protocol version. Most messages fit into one
frame."""


def split(message: bytes, version: int) -> tuple[bytes, ...]:
    """Returns the frames that carry ``message``, in order. ``version`` is its protocol version."""
    if len(message) < _PACK_BYTES:
        return (_SINGLE_FRAME_HEADERS[version] + message,)
    packed = _pack(message)
    packed_flag = 0 if packed is None else _PACKED
    message = message if packed is None else packed
    starts = range(0, len(message), FRAME_BYTES)
    last = starts[-1]
    return tuple(
        bytes((version, packed_flag | (_FIRST if start == 0 else 0) | (_LAST if start == last else 0)))
        + message[start : start + FRAME_BYTES]
        for start in starts
    )


def unwrap_single(frame: bytes) -> bytes:
    """Returns the message in ``frame``, which must be the message's only frame.

    Raises ``ValueError`` if the frame is damaged or contains only a part of a message.
    """
    flags = _flags(frame)
    if not (flags & _FIRST and flags & _LAST):
        raise ValueError(f"a frame of {len(frame)} bytes is only a part of a message")
    return _content(frame[2:], flags)


class Assembly:
    """Reassembles messages from their frames, separately for each sender."""

    def __init__(self) -> None:
        self._parts: dict[int, list[bytes]] = {}
        self._bytes: dict[int, int] = {}

    def reset(self) -> None:
        """Drop incomplete messages. Called at every membership change."""
        self._parts.clear()
        self._bytes.clear()

    def add(self, sender: int, frame: bytes) -> bytes | None:
        """Returns the message if ``frame`` completes it. Raises ``ValueError`` for damaged data."""
        flags = _flags(frame)
        if flags & _FIRST and flags & _LAST:
            self._parts.pop(sender, None)
            self._bytes.pop(sender, None)
            return _content(frame[2:], flags)
        if flags & _FIRST:
            self._parts[sender], self._bytes[sender] = [], 0
        elif sender not in self._parts:
            return None
        self._bytes[sender] += len(frame) - 2
        if self._bytes[sender] > MESSAGE_BYTES:
            del self._parts[sender], self._bytes[sender]
            raise ValueError(f"the message is larger than the limit of {MESSAGE_BYTES} bytes")
        self._parts[sender].append(frame[2:])
        if not flags & _LAST:
            return None
        del self._bytes[sender]
        return _content(b"".join(self._parts.pop(sender)), flags)


def _flags(frame: bytes) -> int:
    if len(frame) < 2:
        raise ValueError(f"a frame of {len(frame)} bytes is too short")
    return frame[1]


def _content(joined: bytes, flags: int) -> bytes:
    return _unpack(joined) if flags & _PACKED else joined


def _pack(message: bytes) -> bytes | None:
    """Returns the compressed message, or ``None`` if compression is not worthwhile.

    Compression is worthwhile if a sample of the message shrinks by at least 25 %.
    """
    middle = len(message) // 2
    sample = message[middle : middle + _SAMPLE_BYTES]
    if len(zlib.compress(sample, 1)) > len(sample) * 3 // 4:
        return None
    return zlib.compress(message, 1)


def _unpack(packed: bytes) -> bytes:
    decompressor = zlib.decompressobj()
    try:
        message = decompressor.decompress(packed, MESSAGE_BYTES)
    except zlib.error as error:
        raise ValueError(f"a packed message of {len(packed)} bytes is damaged: {error}") from error
    if decompressor.unconsumed_tail or not decompressor.eof or decompressor.unused_data:
        raise ValueError(f"a packed message of {len(packed)} bytes is damaged or too large")
    return message
