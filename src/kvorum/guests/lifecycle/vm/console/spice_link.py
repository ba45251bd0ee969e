"""Carries out the handshake of a SPICE channel between a client and QEMU.

In this handshake, the client names a channel, receives the server's public key, and sends its password
encrypted with that key (see "Spice Protocol", link messages, at spice-space.org).

pvedaemon sits between the client and QEMU, and checks the password itself. To be able to decrypt the
password, pvedaemon replaces the public key in QEMU's reply with its own key. If the password is correct,
pvedaemon sends QEMU an empty password. QEMU requires no password, because only pvedaemon can connect to it.
Everything after the handshake is relayed unchanged.
"""

from __future__ import annotations

import functools
import hmac
import secrets
import struct
from dataclasses import dataclass, replace

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.vm.console.rfb import BadClient, ByteStream, Send

MAGIC = b"REDQ"
MAJOR, MINOR = 2, 2
MAX_MESSAGE_BYTES = 4096
KEY_BITS = 1024
"""The RSA key size that the SPICE protocol requires. The connection is also protected by TLS."""
KEY_BYTES = 162
CIPHER_BYTES = KEY_BITS // 8
AUTH_SELECTION, AUTH_SPICE = 0, 1
"""The capability bits for "the client selects an authentication method" and "password authentication"."""
MINI_HEADER = 3
"""The capability bit for short message headers, which are used if both sides set the bit."""
OK, PERMISSION_DENIED = 0, 7
CHANNELS = {
    1: "main", 2: "display", 3: "inputs", 4: "cursor", 5: "playback", 6: "record", 8: "smartcard",
    9: "usbredir", 10: "port", 11: "webdav",
}  # fmt: skip

_HEADER = struct.Struct("<4sIII")
_MESSAGE = struct.Struct("<IBBIII")
_REPLY = struct.Struct(f"<I{KEY_BYTES}sIII")
_WORD = struct.Struct("<I")
_OAEP = padding.OAEP(padding.MGF1(hashes.SHA1()), hashes.SHA1(), None)  # noqa: S303  # protocol's choice


@dataclass(frozen=True, slots=True)
class Channel:
    """The channel that a client requests."""

    connection: int
    """The connection id that QEMU has assigned to the SPICE session; 0 to begin a new session."""
    kind: int
    number: int
    selects_auth: bool
    """Whether the client will name its method of authentication."""
    mini: bool
    """Whether the messages after the handshake have short headers."""

    def __str__(self) -> str:
        return f"{CHANNELS.get(self.kind, f'type {self.kind}')} {self.number}"


def new_password() -> str:
    """Returns a random password. SPICE supports up to 60 characters."""
    return secrets.token_hex(20)


async def link(
    client: ByteStream, to_client: Send, server: ByteStream, to_server: Send, password: str
) -> Channel:
    """Carry out the handshake between a client and QEMU. Returns the channel that the client has opened.

    Raises ``BadClient`` if the client sends a wrong password or does not speak SPICE. Raises ``KvorumError``
    if QEMU refuses the channel.
    """
    request = await _message(client, "the client")
    if request is None:
        raise BadClient("the client does not speak SPICE 2")
    channel = _channel(request)
    await to_server(request)
    reply = await _message(server, "QEMU")
    if reply is None or len(reply) < _HEADER.size + _REPLY.size:
        raise KvorumError("QEMU's display does not speak SPICE 2")
    error, qemu_key, *rest = _REPLY.unpack_from(reply, _HEADER.size)
    if error != OK:
        await to_client(reply)
        raise KvorumError(f"QEMU refused the SPICE channel '{channel}' (error {error})")
    own_key = _own_key()
    own_reply = _REPLY.pack(error, _public(own_key), *rest)
    await to_client(reply[: _HEADER.size] + own_reply + reply[_HEADER.size + _REPLY.size :])
    auth_method = b""
    if channel.selects_auth:
        auth_method = await client.exactly(_WORD.size)
        if _WORD.unpack(auth_method)[0] != AUTH_SPICE:
            raise BadClient(
                f"the client wants authentication method {_WORD.unpack(auth_method)[0]}; only a password is "
                "supported"
            )
    if not _password_matches(own_key, await client.exactly(CIPHER_BYTES), password):
        await to_client(_WORD.pack(PERMISSION_DENIED))
        raise BadClient("the SPICE password is wrong; request a new connection file and open it")
    await to_server(auth_method + _encrypted(qemu_key, b"\0"))
    result = await server.exactly(_WORD.size)
    await to_client(result)
    if result != _WORD.pack(OK):
        raise KvorumError(f"QEMU refused the SPICE channel '{channel}' (error {_WORD.unpack(result)[0]})")
    common = _capabilities(reply[_HEADER.size :], rest[0], rest[2])
    return replace(channel, mini=channel.mini and bool(common & 1 << MINI_HEADER))


async def _message(stream: ByteStream, peer: str) -> bytes | None:
    """Returns the next handshake message with its header, or ``None`` if the peer doesn't speak SPICE 2."""
    head = await stream.exactly(_HEADER.size)
    magic, major, _, size = _HEADER.unpack(head)
    if magic != MAGIC or major != MAJOR:
        return None
    if size > MAX_MESSAGE_BYTES:
        raise BadClient(
            f"{peer} starts SPICE with a message of {size} bytes; at most {MAX_MESSAGE_BYTES} are allowed"
        )
    return head + await stream.exactly(size)


def _channel(message: bytes) -> Channel:
    body = message[_HEADER.size :]
    if len(body) < _MESSAGE.size:
        raise BadClient("the client's SPICE link message is too short")
    connection, kind, number, common, _, offset = _MESSAGE.unpack_from(body)
    caps = _capabilities(body, common, offset)
    return Channel(connection, kind, number, bool(caps & 1 << AUTH_SELECTION), bool(caps & 1 << MINI_HEADER))


def _capabilities(body: bytes, count: int, offset: int) -> int:
    """Returns the first 32 bits of the "common capabilities" in a handshake message; 0 if it has none."""
    first = body[offset : offset + _WORD.size] if count else b""
    return int(_WORD.unpack(first)[0]) if len(first) == _WORD.size else 0


@functools.cache
def _own_key() -> rsa.RSAPrivateKey:
    """Returns this process's RSA key. It is generated once, which takes a few hundredths of a second."""
    return rsa.generate_private_key(65537, KEY_BITS)  # the protocol requires this size


def _public(key: rsa.RSAPrivateKey) -> bytes:
    return key.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def _password_matches(key: rsa.RSAPrivateKey, encrypted: bytes, password: str) -> bool:
    try:
        decrypted = key.decrypt(encrypted, _OAEP)
    except ValueError:
        return False
    return hmac.compare_digest(decrypted.rstrip(b"\0"), password.encode())


def _encrypted(key: bytes, text: bytes) -> bytes:
    try:
        public = serialization.load_der_public_key(key)
    except ValueError as error:
        raise KvorumError(f"the key of QEMU's display can't be read: {error}") from None
    if not isinstance(public, rsa.RSAPublicKey):
        raise KvorumError("the key of QEMU's display is not an RSA key")
    return public.encrypt(text, _OAEP)
