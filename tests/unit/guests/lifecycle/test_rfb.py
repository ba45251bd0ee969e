"""Tests the RFB handshake with clients of every version, and with a server."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.vm.console import rfb
from kvorum.guests.lifecycle.vm.console.rfb import BadClient, ByteStream


class FakePeer:
    """A fake peer that sends its messages one by one, and records the bytes that it receives."""

    def __init__(self, *messages: bytes, password: str = "") -> None:
        self.messages = list(messages)
        self.received = b""
        self._password = password

    @property
    def stream(self) -> ByteStream:
        return ByteStream(self._next_message)

    async def _next_message(self) -> bytes | None:
        if not self.messages:
            return None
        message = self.messages.pop(0)
        if message == b"RESPONSE":
            return rfb.response(self.received[-16:], self._password)
        return message

    async def receive(self, data: bytes) -> None:
        self.received += data


async def handshake(peer: FakePeer, password: str = "secret12", password_required: bool = True) -> None:
    await rfb.handshake_with_client(peer.stream, peer.receive, password, password_required=password_required)


def test_the_response_is_des_with_mirrored_bits() -> None:
    """The expected value comes from OpenSSL's ``enc -des-ecb``, with the bits of each key byte reversed."""
    assert rfb.response(bytes(range(16)), "password").hex() == VECTOR


VECTOR = "b866924125c8eebb9debc1db61c538e2"


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ((b"RFB 003.008\n", b"\2", b"RESPONSE", b"\1"), b"\1\2"),
        ((b"RFB 003.007\n", b"\2", b"RESPONSE", b"\0"), b"\1\2"),
        ((b"RFB 003.003\n", b"RESPONSE", b"\1"), b"\0\0\0\2"),
        ((b"RFB 003.889\n", b"\2", b"RESPONSE", b"\1"), b"\1\2"),
        ((b"RFB 003.", b"008\n\2", b"RESPONSE", b"\1"), b"\1\2"),
    ],
    ids=["3.8", "3.7", "3.3", "apple's", "in-pieces"],
)
async def test_the_right_password_is_accepted(messages: Sequence[bytes], expected: bytes) -> None:
    peer = FakePeer(*messages, password="secret12")
    await handshake(peer)
    assert peer.received.startswith(b"RFB 003.008\n" + expected)
    assert len(peer.received) == 12 + len(expected) + 16 + 4 and peer.received.endswith(bytes(4))


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ((b"RFB 003.008\n", b"\2", b"RESPONSE"), b"\0\0\0\1\0\0\0\x16authentication failure"),
        ((b"RFB 003.007\n", b"\2", b"RESPONSE"), b"\0\0\0\1"),
        ((b"RFB 003.003\n", b"RESPONSE"), b"\0\0\0\1"),
    ],
)
async def test_a_wrong_password_is_refused(messages: Sequence[bytes], expected: bytes) -> None:
    peer = FakePeer(*messages, password="another1")
    with pytest.raises(BadClient, match="password is wrong"):
        await handshake(peer)
    assert peer.received.endswith(expected)


@pytest.mark.parametrize(("version", "expected"), [(b"RFB 003.008\n", bytes(4)), (b"RFB 003.007\n", b"")])
async def test_no_password_is_needed_if_the_websocket_has_checked_the_ticket(
    version: bytes, expected: bytes
) -> None:
    peer = FakePeer(version, b"\1", b"\1")
    await handshake(peer, "PVEVNC:1", password_required=False)
    assert peer.received == b"RFB 003.008\n" + b"\2\2\1" + expected


@pytest.mark.parametrize(
    ("messages", "message"),
    [
        ((b"GET / HTTP/1",), "does not speak RFB"),
        ((b"RFB 003.xyz\n",), "does not speak RFB"),
        ((b"RFB 003.008\n", b"\1"), "security type 1"),
    ],
)
async def test_a_client_of_another_protocol_gets_an_error(messages: Sequence[bytes], message: str) -> None:
    with pytest.raises(BadClient, match=message):
        await handshake(FakePeer(*messages))


async def test_a_client_that_disconnects_in_the_handshake_counts_as_gone() -> None:
    with pytest.raises(ConnectionError):
        await handshake(FakePeer(b"RFB 003.008\n", b"", b"\2", b"123"))


async def test_a_server_without_password_is_joined_in_shared_mode() -> None:
    server = FakePeer(b"RFB 003.008\n", b"\2\2\1", b"\0\0", b"\0\0and more")
    stream = server.stream
    await rfb.handshake_with_qemu(stream, server.receive)
    assert server.received == b"RFB 003.008\n\1\1"
    assert stream.rest() == b"and more" and stream.rest() == b""


@pytest.mark.parametrize(
    ("messages", "message"),
    [
        ((b"RFB 003.008\n", b"\1\2"), "password"),
        ((b"RFB 003.008\n", b"\0"), "password"),
        ((b"SSH-2.0-open", b""), "unsupported protocol"),
        ((b"RFB 003.008\n", b"\1\1", b"\0\0\0\1"), "refused"),
    ],
)
async def test_an_incompatible_server_is_reported(messages: Sequence[bytes], message: str) -> None:
    server = FakePeer(*messages)
    with pytest.raises(KvorumError, match=message):
        await rfb.handshake_with_qemu(server.stream, server.receive)


def test_new_passwords_are_unique_and_have_the_vnc_length() -> None:
    passwords = {rfb.new_password() for _ in range(50)}
    assert len(passwords) == 50 and {len(password) for password in passwords} == {rfb.PASSWORD_LENGTH}


def test_no_loop_is_needed_to_make_a_stream() -> None:
    assert asyncio.run(FakePeer(b"ab", b"c").stream.exactly(3)) == b"abc"
