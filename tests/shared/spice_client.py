"""A SPICE client, written from the specification (spice-space.org, "Spice Protocol").

It links channels, answers the server's requests and inspects pictures. Subclasses provide the transport.
"""

from __future__ import annotations

import asyncio
import struct
from dataclasses import dataclass

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from websocket_ends import Ends

MAIN, DISPLAY = 1, 2
OK, PERMISSION_DENIED = 0, 7
BY_PASSWORD = 1
AUTH_SELECTION, MINI_HEADER = 1 << 0, 1 << 3
USUAL = AUTH_SELECTION | MINI_HEADER
"""The common capabilities of a current client."""
_PREFERRED_COMPRESSION = 1 << 6
"""The display channel's capability bit that lets the client choose the image compression."""

_SET_ACK, _PING, _MAIN_INIT = 3, 4, 103
_DRAW_COPY, _SURFACE_CREATE = 304, 314
_ACK_SYNC, _ACK, _PONG = 1, 2, 3
_DISPLAY_INIT, _SET_COMPRESSION = 101, 103
_NO_COMPRESSION = b"\1"
_BITMAP, _PALETTE_IN_CACHE, _CLIP_BY_RECTANGLES = 0, 2, 1


@dataclass(frozen=True)
class Picture:
    """A summary of a picture on the display."""

    width: int
    height: int
    """The height of the whole screen, not of the drawn area. The same holds for ``width``."""
    colours: int
    """The number of distinct colours in the drawn area."""


class SpiceChannel:
    """One channel of a client."""

    def __init__(self) -> None:
        self._window = self._received = 0

    async def exactly(self, size: int) -> bytes:
        """Reads exactly ``size`` bytes from the server."""
        raise NotImplementedError

    async def put(self, data: bytes) -> None:
        """Sends bytes to the server."""
        raise NotImplementedError

    async def link(self, password: str, kind: int = MAIN, connection: int = 0, caps: int = USUAL) -> int:
        """Links the channel and returns the server's result code; 0 means success."""
        async with asyncio.timeout(30):
            await self.put(hello(kind, connection, caps))
            head = await self.exactly(16)
            reply = await self.exactly(struct.unpack_from("<I", head, 12)[0])
            await self.put(struct.pack("<I", BY_PASSWORD) + _encrypted(reply[4:166], password))
            return int(struct.unpack("<I", await self.exactly(4))[0])

    async def session_number(self) -> int:
        """Returns the session id from the main channel's init message."""
        async with asyncio.timeout(30):
            while True:
                kind, body = await self.message()
                if kind == _MAIN_INIT:
                    return int(struct.unpack_from("<I", body)[0])

    async def picture(self) -> Picture:
        """Returns the first picture that has more than one colour."""
        async with asyncio.timeout(60):
            await self.send_message(_DISPLAY_INIT, struct.pack("<BqBi", 1, 1 << 20, 1, 1 << 20))
            await self.send_message(_SET_COMPRESSION, _NO_COMPRESSION)
            width = height = 0
            while True:
                kind, body = await self.message()
                if kind == _SURFACE_CREATE:
                    _, width, height, _, _ = struct.unpack("<IIIII", body)
                elif kind == _DRAW_COPY and (colours := len(set(_pixels(body)))) > 1:
                    return Picture(width, height, colours)

    async def message(self) -> tuple[int, bytes]:
        """Reads the next message (mini header). Answers pings and sends acknowledgements."""
        kind, size = struct.unpack("<HI", await self.exactly(6))
        body = await self.exactly(size)
        if kind == _SET_ACK:
            generation, self._window = struct.unpack_from("<II", body)
            self._received = 0
            await self.send_message(_ACK_SYNC, struct.pack("<I", generation))
        elif kind == _PING:
            await self.send_message(_PONG, body[:12])
        self._received += 1
        if self._window and self._received % self._window == 0:
            await self.send_message(_ACK)
        return kind, body

    async def send_message(self, kind: int, body: bytes = b"") -> None:
        """Send one message."""
        await self.put(struct.pack("<HI", kind, len(body)) + body)


class Client(Ends, SpiceChannel):
    """A channel over an in-process websocket. Pass this object to the daemon as its websocket."""

    def __init__(self) -> None:
        SpiceChannel.__init__(self)
        Ends.__init__(self)

    async def exactly(self, size: int) -> bytes:
        return await self.stream.exactly(size)


def hello(kind: int, connection: int = 0, caps: int = USUAL) -> bytes:
    """Returns the client's link message."""
    words = (caps, _PREFERRED_COMPRESSION) if kind == DISPLAY else (caps,)
    body = struct.pack(f"<IBBIII{len(words)}I", connection, kind, 0, 1, len(words) - 1, 18, *words)
    return struct.pack("<4sIII", b"REDQ", 2, 2, len(body)) + body


def _encrypted(key: bytes, password: str) -> bytes:
    public = serialization.load_der_public_key(key)
    assert isinstance(public, rsa.RSAPublicKey)
    oaep = padding.OAEP(padding.MGF1(hashes.SHA1()), hashes.SHA1(), None)  # required by the protocol
    return public.encrypt(password.encode() + b"\0", oaep)


def _pixels(body: bytes) -> tuple[int, ...]:
    """Returns the 32-bit pixels of a DRAW_COPY message that contains an uncompressed bitmap."""
    at = 4 + 16  # skip the surface id and the target rectangle
    clip, at = body[at], at + 1
    if clip == _CLIP_BY_RECTANGLES:
        at += 4 + 16 * int(struct.unpack_from("<I", body, at)[0])
    (image,) = struct.unpack_from("<I", body, at)
    _, kind, _, _, height = struct.unpack_from("<QBBII", body, image)
    assert kind == _BITMAP, f"the server sent a compressed image of type {kind}"
    _, flags, _, _, stride = struct.unpack_from("<BBIII", body, image + 18)
    data = image + 18 + 14 + (8 if flags & _PALETTE_IN_CACHE else 4)
    return struct.unpack_from(f"<{stride * height // 4}I", body, data)
