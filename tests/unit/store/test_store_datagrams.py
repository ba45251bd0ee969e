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


class Ear:
    """A node's socket and the datagrams that it has received."""

    def __init__(self, nodeid: int) -> None:
        self.heard: asyncio.Queue[tuple[int, bytes]] = asyncio.Queue()
        self.reaches = DatagramTransport(nodeid, lambda *said: self.heard.put_nowait(said))
        self.reaches.open(LOOPBACK, 0)

    async def next(self) -> tuple[int, bytes]:
        return await asyncio.wait_for(self.heard.get(), 10)


@contextlib.asynccontextmanager
async def two_nodes() -> AsyncIterator[tuple[Ear, Ear]]:
    one, two = Ear(1), Ear(2)
    try:
        introduce(one, two)
        yield one, two
    finally:
        one.reaches.close()
        two.reaches.close()


def introduce(one: Ear, two: Ear) -> None:
    reach = {1: one.reaches.rotate_key(), 2: two.reaches.rotate_key()}
    one.reaches.set_peers(reach)
    two.reaches.set_peers(reach)


def to(reaches: DatagramTransport) -> socket.socket:
    """Returns a UDP socket that belongs to no member and sends to the transport ``reaches``."""
    stranger = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    reach = msgspec.msgpack.decode(reaches.rotate_key(), type=PeerAddress)
    stranger.connect((reach.address, reach.port))
    return stranger


def test_a_member_receives_each_message_with_its_sender() -> None:
    async def main() -> None:
        async with two_nodes() as (one, two):
            one.reaches.send((2,), b"something")
            two.reaches.send((1,), b"an answer")
            assert await two.next() == (1, b"something")
            assert await one.next() == (2, b"an answer")

    asyncio.run(main())


def test_a_message_is_encrypted_once_and_received_by_all() -> None:
    async def main() -> None:
        async with two_nodes() as (one, two):
            three = Ear(3)
            try:
                reach = {
                    1: one.reaches.rotate_key(),
                    2: two.reaches.rotate_key(),
                    3: three.reaches.rotate_key(),
                }
                for ear in (one, two, three):
                    ear.reaches.set_peers(reach)
                one.reaches.send((2, 3), b"a secret of priv" * 2000)
                assert await two.next() == await three.next() == (1, b"a secret of priv" * 2000)
            finally:
                three.reaches.close()

    asyncio.run(main())


@pytest.mark.parametrize("harm", [lambda said: said[:-1], lambda said: said[:-1] + bytes((said[-1] ^ 1,))])
def test_a_datagram_that_was_changed_on_its_way_is_dropped(harm: Callable[[bytes], bytes]) -> None:
    async def main() -> None:
        async with two_nodes() as (one, two):
            listening = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            with listening, to(two.reaches) as stranger:
                listening.bind((LOOPBACK, 0))
                introduce(one, two)
                real = one.reaches._members[2]
                one.reaches._members[2] = listening.getsockname(), real[1]
                one.reaches.send((2,), b"said")
                said = listening.recv(65536)
                assert b"said" not in said
                stranger.send(harm(said))
                stranger.send(said)
            assert await two.next() == (1, b"said"), "only the second, which is as it was"
            assert two.heard.empty()

    asyncio.run(main())


def test_a_sender_with_an_earlier_rings_key_is_ignored() -> None:
    async def main() -> None:
        async with two_nodes() as (one, two):
            two.reaches.rotate_key()  # a new ring, which the first node does not know
            one.reaches.send((2,), b"of before")
            introduce(one, two)
            one.reaches.send((2,), b"of now")
            assert await two.next() == (1, b"of now")

    asyncio.run(main())


@pytest.mark.parametrize("datagram", [b"", b"x", bytes(16), bytes(20), bytes(21), bytes(600)])
def test_a_datagram_that_no_member_encrypted_is_dropped(datagram: bytes) -> None:
    async def main() -> None:
        async with two_nodes() as (one, two):
            with to(two.reaches) as stranger:
                stranger.send(datagram)
            introduce(one, two)
            one.reaches.send((2,), b"after it")
            assert await two.next() == (1, b"after it")

    asyncio.run(main())


@pytest.mark.parametrize(
    "told",
    [b"", b"garbage", msgspec.msgpack.encode(("example.org", 1, b"")), msgspec.msgpack.encode(("::1",))],
)
def test_a_member_that_sends_nonsense_gets_no_datagrams(
    told: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with two_nodes() as (one, two):
            reach = {1: one.reaches.rotate_key(), 2: two.reaches.rotate_key()}
            one.reaches.set_peers({**reach, 3: told})
            two.reaches.set_peers(reach)
            one.reaches.send((3,), b"nobody hears it")
            one.reaches.send((4,), b"nor this")
            one.reaches.send((2,), b"this is heard")
            assert await two.next() == (1, b"this is heard")

    asyncio.run(main())
    assert "can't send datagrams to node id 3" in caplog.text


def test_a_node_that_cannot_listen_advertises_no_address() -> None:
    async def main() -> None:
        reaches = DatagramTransport(1, lambda *_: None)
        with pytest.raises(OSError):
            reaches.open("198.18.255.254", 0)  # not a local address
        assert reaches.rotate_key() == b""
        reaches.send((2,), b"nothing happens")
        reaches.close()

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
        assert group.listen_at("198.18.255.254"), (
            "not ours: nobody can send it datagrams, and all are told so"
        )
        assert group._datagrams.rotate_key() == b""
        assert group.listen_at(first) and group._datagrams.rotate_key() != b""
        group._datagrams.close()

    asyncio.run(main())
