"""Tests that the datagram transport delivers the members' messages and drops all others."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Callable

import msgspec
import pytest

from kvorum.store.group.corosync import CorosyncGroup
from kvorum.store.group.datagrams import DatagramTransport, PeerAddress

LOOPBACK = "127.0.0.1"


class Endpoint:
    """A node's socket and the datagrams that it has received."""

    def __init__(self, nodeid: int) -> None:
        self.received: asyncio.Queue[tuple[int, bytes]] = asyncio.Queue()
        self.transport = DatagramTransport(nodeid, lambda *datagram: self.received.put_nowait(datagram))
        self.transport.open(LOOPBACK, 0)

    async def next(self) -> tuple[int, bytes]:
        return await asyncio.wait_for(self.received.get(), 10)


@contextlib.asynccontextmanager
async def two_nodes() -> AsyncIterator[tuple[Endpoint, Endpoint]]:
    first, second = Endpoint(1), Endpoint(2)
    try:
        introduce(first, second)
        yield first, second
    finally:
        first.transport.close()
        second.transport.close()


def introduce(first: Endpoint, second: Endpoint) -> None:
    reach = {1: first.transport.rotate_key(), 2: second.transport.rotate_key()}
    first.transport.set_peers(reach)
    second.transport.set_peers(reach)


def stranger_socket(transport: DatagramTransport) -> socket.socket:
    """Returns a UDP socket that belongs to no member and sends to the transport ``transport``."""
    stranger = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    reach = msgspec.msgpack.decode(transport.rotate_key(), type=PeerAddress)
    stranger.connect((reach.address, reach.port))
    return stranger


def test_a_member_receives_each_message_with_its_sender() -> None:
    async def main() -> None:
        async with two_nodes() as (first, second):
            first.transport.send((2,), b"something")
            second.transport.send((1,), b"an answer")
            assert await second.next() == (1, b"something")
            assert await first.next() == (2, b"an answer")

    asyncio.run(main())


def test_a_message_is_encrypted_once_and_received_by_all() -> None:
    async def main() -> None:
        async with two_nodes() as (first, second):
            third = Endpoint(3)
            try:
                reach = {
                    1: first.transport.rotate_key(),
                    2: second.transport.rotate_key(),
                    3: third.transport.rotate_key(),
                }
                for endpoint in (first, second, third):
                    endpoint.transport.set_peers(reach)
                first.transport.send((2, 3), b"a secret of priv" * 2000)
                assert await second.next() == await third.next() == (1, b"a secret of priv" * 2000)
            finally:
                third.transport.close()

    asyncio.run(main())


@pytest.mark.parametrize("harm", [lambda said: said[:-1], lambda said: said[:-1] + bytes((said[-1] ^ 1,))])
def test_a_datagram_that_was_changed_on_its_way_is_dropped(harm: Callable[[bytes], bytes]) -> None:
    async def main() -> None:
        async with two_nodes() as (first, second):
            listening = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            with listening, stranger_socket(second.transport) as stranger:
                listening.bind((LOOPBACK, 0))
                introduce(first, second)
                real = first.transport._members[2]
                first.transport._members[2] = listening.getsockname(), real[1]
                first.transport.send((2,), b"said")
                datagram = listening.recv(65536)
                assert b"said" not in datagram
                stranger.send(harm(datagram))
                stranger.send(datagram)
            assert await second.next() == (1, b"said"), "only the unmodified second datagram arrives"
            assert second.received.empty()

    asyncio.run(main())


def test_a_sender_with_an_earlier_rings_key_is_ignored() -> None:
    async def main() -> None:
        async with two_nodes() as (first, second):
            second.transport.rotate_key()  # a new ring, which the first node does not know
            first.transport.send((2,), b"of before")
            introduce(first, second)
            first.transport.send((2,), b"of now")
            assert await second.next() == (1, b"of now")

    asyncio.run(main())


@pytest.mark.parametrize("datagram", [b"", b"x", bytes(16), bytes(20), bytes(21), bytes(600)])
def test_a_datagram_that_no_member_encrypted_is_dropped(datagram: bytes) -> None:
    async def main() -> None:
        async with two_nodes() as (first, second):
            with stranger_socket(second.transport) as stranger:
                stranger.send(datagram)
            introduce(first, second)
            first.transport.send((2,), b"after it")
            assert await second.next() == (1, b"after it")

    asyncio.run(main())


@pytest.mark.parametrize(
    "address",
    [b"", b"garbage", msgspec.msgpack.encode(("example.org", 1, b"")), msgspec.msgpack.encode(("::1",))],
)
def test_a_member_that_sends_nonsense_gets_no_datagrams(
    address: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with two_nodes() as (first, second):
            reach = {1: first.transport.rotate_key(), 2: second.transport.rotate_key()}
            first.transport.set_peers({**reach, 3: address})
            second.transport.set_peers(reach)
            first.transport.send((3,), b"nobody hears it")
            first.transport.send((4,), b"nor this")
            first.transport.send((2,), b"this is heard")
            assert await second.next() == (1, b"this is heard")

    asyncio.run(main())
    assert "can't send datagrams to node id 3" in caplog.text


def test_a_node_that_cannot_listen_advertises_no_address() -> None:
    async def main() -> None:
        transport = DatagramTransport(1, lambda *_: None)
        with pytest.raises(OSError):
            transport.open("198.18.255.254", 0)  # not a local address
        assert transport.rotate_key() == b""
        transport.send((2,), b"nothing happens")
        transport.close()

    asyncio.run(main())


def test_a_node_listens_at_a_new_address_and_advertises_it() -> None:
    first, second = (f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250 + 1}.{n}" for n in (1, 2))

    async def main() -> None:
        group = CorosyncGroup(lambda _: None, nodeid=1, address=first, settle_seconds=lambda _: 1.0)
        group._listen()
        assert not group.listen_at(first) and not group.listen_at("")
        assert group.listen_at(second)
        reach = msgspec.msgpack.decode(group._datagrams.rotate_key(), type=PeerAddress)
        assert reach.address == second
        assert group.listen_at("198.18.255.254"), "a foreign address can't receive datagrams"
        assert group._datagrams.rotate_key() == b""
        assert group.listen_at(first) and group._datagrams.rotate_key() != b""
        group._datagrams.close()

    asyncio.run(main())
