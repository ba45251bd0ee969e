"""Splits the data of a SPICE channel into messages, so that each can be sent separately. Does no I/O.

The client library spice-gtk (seen with 0.42) reads only one message each time its socket has data. It does
not check whether TLS has buffered another message. So if one TLS record contains two messages, the second is
not processed until more data arrives. SPICE servers write each message separately, and a proxy must do the
same.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

_SIZE = struct.Struct("<I")


class Messages:
    """Finds message boundaries in a SPICE stream. ``mini`` selects short headers instead of long ones."""

    def __init__(self, *, mini: bool) -> None:
        # The short header contains the message's type and size. The long header contains a serial number,
        # the type, the size, and the offset of a list of sub-messages.
        self._header_bytes, self._size_offset = (6, 2) if mini else (18, 10)
        self._header = b""
        self._body_remaining = 0

    def split(self, data: bytes) -> Iterator[bytes]:
        """Split the data at message boundaries. Each piece is one message or a part of one."""
        offset = 0
        while offset < len(data):
            start = offset
            if not self._body_remaining:
                offset += self._header_bytes - len(self._header)
                self._header += data[start:offset]
                if len(self._header) < self._header_bytes:
                    yield data[start:]
                    return
                (self._body_remaining,) = _SIZE.unpack_from(self._header, self._size_offset)
                self._header = b""
            count = min(self._body_remaining, len(data) - offset)
            offset += count
            self._body_remaining -= count
            yield data[start:offset]
