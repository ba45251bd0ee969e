"""Implements both sides of the VNC handshake (the RFB protocol, RFC 6143, sections 7.1 to 7.3).

The daemon sits between the VNC client and QEMU. It checks the client's password, which is valid for only one
console session. QEMU asks for no password, because only the daemon can connect to it. Everything after the
handshake (starting with the ServerInit message) is relayed unchanged.
"""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Awaitable, Callable

from kvorum.core.errors import KvorumError

VERSION = b"RFB 003.008\n"
NONE, PASSWORD = 1, 2
PASSWORD_LENGTH = 8
"""The longest password that VNC uses (RFC 6143, 7.2.2)."""
_MAX_SECURITY_TYPES = 16
_REFUSED = b"authentication failure"


class BadClient(KvorumError):
    """The client violates the protocol, or does not know the password."""


class ByteStream:
    """Buffers incoming messages, so that callers can read exactly as many bytes as they need."""

    def __init__(self, receive: Callable[[], Awaitable[bytes | None]]) -> None:
        self._receive = receive
        self._buffer = b""

    async def exactly(self, count: int) -> bytes:
        """Returns the next ``count`` bytes. Raises ``ConnectionError`` if the other side closes first."""
        while len(self._buffer) < count:
            data = await self._receive()
            if not data and data is not None:
                continue
            if data is None:
                raise ConnectionResetError("the connection was closed in the middle of a message")
            self._buffer += data
        chunk, self._buffer = self._buffer[:count], self._buffer[count:]
        return chunk

    def rest(self) -> bytes:
        """Returns the buffered data that has not been read yet, and empties the buffer."""
        chunk, self._buffer = self._buffer, b""
        return chunk


Send = Callable[[bytes], Awaitable[object]]


def new_password() -> str:
    """Returns a random password of the maximum length that VNC supports."""
    return secrets.token_urlsafe(PASSWORD_LENGTH)[:PASSWORD_LENGTH]


async def handshake_with_client(
    client: ByteStream, send: Send, password: str, *, password_required: bool
) -> None:
    """Act as the server in the RFB handshake with a client, up to and including its ClientInit message.

    If ``password_required`` is false, a client with RFB 3.7 or later may skip authentication. Raises
    ``BadClient`` for a wrong password.
    """
    await send(VERSION)
    minor = _minor(await client.exactly(12))
    if minor >= 7:
        offered = bytes([PASSWORD] if password_required else [PASSWORD, NONE])
        await send(bytes([len(offered)]) + offered)
        chosen = (await client.exactly(1))[0]
        if chosen not in offered:
            raise BadClient(f"the client wants security type {chosen}; offered are {list(offered)}")
    else:
        chosen = PASSWORD
        await send(chosen.to_bytes(4))
    if chosen == PASSWORD:
        challenge = secrets.token_bytes(16)
        await send(challenge)
        if not hmac.compare_digest(await client.exactly(16), response(challenge, password)):
            reason = len(_REFUSED).to_bytes(4) + _REFUSED if minor >= 8 else b""
            await send((1).to_bytes(4) + reason)
            raise BadClient(
                "the console's password is wrong; use the ticket or password that came with this console"
            )
    if chosen == PASSWORD or minor >= 8:
        await send((0).to_bytes(4))
    await client.exactly(1)  # ClientInit's flag for shared access is ignored: consoles are always shared


async def handshake_with_qemu(server: ByteStream, send: Send) -> None:
    """Act as the client in the RFB handshake with QEMU, which needs no password. Raises ``KvorumError``."""
    version = await server.exactly(12)
    if not version.startswith(b"RFB 003."):
        raise KvorumError(f"QEMU's display uses an unsupported protocol: {version!r}")
    await send(VERSION)
    count = (await server.exactly(1))[0]
    types = await server.exactly(count) if count <= _MAX_SECURITY_TYPES else b""
    if NONE not in types:
        raise KvorumError("QEMU's display unexpectedly asks this node for a password")
    await send(bytes([NONE]))
    if await server.exactly(4) != bytes(4):
        raise KvorumError("QEMU's display refused the connection")
    await send(b"\1")


def response(challenge: bytes, password: str) -> bytes:
    """Returns the correct response to a VNC authentication challenge: the challenge encrypted with DES.

    The key is the password, with the bits of each byte reversed.
    """
    from cryptography.hazmat.decrepit.ciphers.algorithms import TripleDES
    from cryptography.hazmat.primitives.ciphers import Cipher
    from cryptography.hazmat.primitives.ciphers.modes import ECB

    key = password.encode("utf-8", "replace")[:PASSWORD_LENGTH].ljust(PASSWORD_LENGTH, b"\0")
    mirrored = bytes(int(f"{byte:08b}"[::-1], 2) for byte in key)
    encryptor = Cipher(TripleDES(mirrored * 3), ECB()).encryptor()  # noqa: S305  # RFC 6143, 7.2.2; 3DES with three equal keys is DES
    return encryptor.update(challenge) + encryptor.finalize()


def _minor(version: bytes) -> int:
    """Returns which minor version of RFB to use with a client: 3, 7 or 8.

    Versions above 8 count as 8, and other unknown versions count as 3. Raises ``BadClient`` if ``version`` is
    not an RFB version message.
    """
    if not version.startswith(b"RFB 003.") or not version[8:11].isdigit():
        raise BadClient(f"the client does not speak RFB: it sent {version!r}")
    number = int(version[8:11])
    return 8 if number >= 8 else number if number == 7 else 3
