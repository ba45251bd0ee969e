"""Tests the keys and links with which a running LRM sends its heartbeats."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections import Counter
from unittest.mock import AsyncMock, Mock

import pytest
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from ha_node import World, until
from ha_node import world as world

from kvorum.api.declaration import NoParameters
from kvorum.cluster.methods.keys import renew
from kvorum.core.errors import NoQuorum
from kvorum.ha.daemons import (
    datagrams,
    wire,
)
from kvorum.ha.daemons import lrm as lrm_module
from kvorum.ha.daemons.cluster import Cluster
from kvorum.ha.daemons.lrm import Lrm
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.heartbeat import Incarnation
from kvorum.store import Delete, Store, Write

Patch = pytest.MonkeyPatch


async def test_heartbeats_count_again_after_the_lrm_has_slept(world: World) -> None:
    def latest() -> tuple[Incarnation, int]:
        heartbeat = wire.decode(world.store.published(lrm_module.BEAT)["n1"])
        assert heartbeat is not None
        return heartbeat.incarnation, heartbeat.number

    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100} and latest()[1] > 5)
        await world.configure("")
        await until(lambda: lrm._liveness is None)
        before = latest()
        await world.configure("vm: 100\n")
        await until(lambda: latest() != before)
        assert latest() > before


async def test_a_missing_key_does_not_allow_short_times_with_a_quorum_device(
    world: World, monkeypatch: Patch
) -> None:
    monkeypatch.setattr(lrm_module, "read_cluster", lambda store: Cluster(Ballot(1, {"n1": 2}, 1)))
    monkeypatch.setattr(lrm_module, "ensure_key", AsyncMock(side_effect=NoQuorum("no quorum")))
    await world.store.write("datacenter.cfg", "ha: timing=fast\n")
    await world.configure("vm: 100\n")
    async with world.lrm_running() as lrm:
        await until(lambda: "n1" in world.store.published(lrm_module.BEAT))
        assert "quorum device" in lrm._slow_reason


@pytest.mark.parametrize("late", ["address", "own", "other", "key"])
async def test_a_link_that_becomes_usable_late_carries_heartbeats(
    world: World, monkeypatch: Patch, late: str
) -> None:
    tries, usable = Counter[str](), asyncio.Event()

    async def answers(target: str) -> bool:
        """Fails at first. Hangs in the second try, as a name server can."""
        tries[target] += 1
        if target == late and tries[target] > 1:
            await usable.wait()
        return target != late or usable.is_set()

    async def numeric(host: str) -> str:
        return host if await answers(host) else ""

    async def key(store: Store) -> None:
        if not await answers("key"):
            raise NoQuorum("no quorum")
        await store.write("priv/ha.key", bytes(32))

    def bound(address: str) -> Mock:
        tries["address"] += 1
        if late == "address" and not usable.is_set():
            raise OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")
        return link

    silent, writer = os.pipe()
    link = Mock(**{"fileno.return_value": silent})
    cluster = Cluster(Ballot(1, {"n1": 2, "n2": 1}), {"n1": {0: "own"}, "n2": {0: "other"}})
    monkeypatch.setattr(lrm_module, "read_cluster", lambda store: cluster)
    monkeypatch.setattr(lrm_module, "_resolve", numeric)
    monkeypatch.setattr(lrm_module, "ensure_key", key)
    monkeypatch.setattr(datagrams, "_bind", bound)
    await world.configure("vm: 100\n")
    async with world.lrm_running():
        await until(lambda: tries[late] > 1)
        for _ in range(2):  # the heartbeats through the store go on meanwhile
            heartbeat = world.store.published(lrm_module.BEAT).get("n1")
            await until(
                lambda heartbeat=heartbeat: world.store.published(lrm_module.BEAT).get("n1") != heartbeat
            )
        usable.set()
        await until(lambda: link.sendto.called)
    assert link.sendto.call_args.args[1] == ("other", datagrams.PORT)
    os.close(silent)
    os.close(writer)


@pytest.mark.parametrize("resources", ["", "vm: 100\n"])
async def test_renewing_the_clusters_keys_replaces_the_heartbeat_key(world: World, resources: str) -> None:
    await world.store.write("priv/ha.key", bytes(32))
    await world.configure(resources)
    async with world.lrm_running():
        await until(lambda: bool(world.store._watchers))  # an LRM without resources waits for a change
        answer = await renew(Mock(store=world.store, **{"identity.name": "root@pam"}), NoParameters())
    key = world.store.read("priv/ha.key")
    assert key is not None and len(key.data) == 32 and key.data != bytes(32)
    assert "warnings" not in answer and world.store.read("priv/ha.key.next") is None


async def test_heartbeats_use_both_keys_during_a_renewal_and_then_only_the_new_key(
    world: World, monkeypatch: Patch
) -> None:
    old, new = b"o" * 32, b"n" * 32
    own_end, peer = socket.socketpair(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    link = Mock(fileno=own_end.fileno, recv=own_end.recv)
    received: list[bytes] = []
    cluster = Cluster(Ballot(1, {"n1": 2, "n2": 1}), {"n1": {0: "own"}, "n2": {0: "other"}})
    monkeypatch.setattr(lrm_module, "read_cluster", lambda store: cluster)
    monkeypatch.setattr(lrm_module, "_resolve", AsyncMock(side_effect=lambda host: host))
    monkeypatch.setattr(datagrams, "_bind", lambda address: link)
    monkeypatch.setattr(Lrm, "_receive", lambda self, data: received.append(data))

    async def keys_in_use() -> tuple[set[bytes], set[bytes]]:
        """Returns the keys with which the LRM sends, and the keys that the LRM accepts."""
        link.sendto.reset_mock()
        await until(lambda: link.sendto.called)
        sending = set()
        received.clear()
        for key in (old, new):
            for (datagram, _), _ in link.sendto.call_args_list:
                with contextlib.suppress(InvalidTag):
                    AESGCM(key).decrypt(datagram[:12], datagram[12:], None)
                    sending.add(key)
            peer.send(bytes(12) + AESGCM(key).encrypt(bytes(12), key, None))
        await until(lambda: bool(received))
        return sending, set(received)

    await world.store.write("priv/ha.key", old)
    await world.configure("vm: 100\n")
    with own_end, peer:
        async with world.lrm_running():
            assert await keys_in_use() == ({old}, {old})
            await world.store.write("priv/ha.key.next", new)
            assert await keys_in_use() == ({old, new}, {old, new})
            await world.store.transact([Write("priv/ha.key", new), Delete("priv/ha.key.next")])
            assert await keys_in_use() == ({new}, {new})
