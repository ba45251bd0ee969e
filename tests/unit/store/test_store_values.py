"""Tests that published values expire after their lifetime."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from driven_clock import settle
from msgspec.structs import replace

from kvorum.core.paths import Paths
from kvorum.core.reconciler import Reconciler, running, until
from kvorum.store import StoreClient
from kvorum.store.daemon import running_store
from kvorum.store.protocol.events import Left
from kvorum.store.published_values import RENEWAL, PublishedValues, renewal


async def test_a_value_expires_unless_it_is_published_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    paths = Paths.under(tmp_path)
    daemon = running_store(paths, node="n1", fuse=False, corosync=False)
    async with daemon as host, StoreClient(paths.store_socket) as client:
        loop, real = host._loop, host._loop.time
        for key in ("short", "long", "again"):
            await client.publish(key, b"1", ttl=60 if key == "long" else 30)
        monkeypatch.setattr(loop, "time", lambda: real() + 20)
        await client.publish("again", b"2", ttl=30)
        assert host.values.version("n1", "again") == 2
        monkeypatch.setattr(loop, "time", lambda: real() + 31)
        assert {key: value for (_, key), (value, _) in host.values.current().items()} == {
            "long": b"1",
            "again": b"2",
        }
        assert not client.published("short") and client.published("long") and client.published("again")
        async with StoreClient(paths.store_socket) as late:
            assert not late.published("short")
            assert dict(late.published("again")) == {"n1": b"2"}
        monkeypatch.setattr(loop, "time", lambda: real() + 61)
        assert not host.values.current() and not client.published("long")
        monkeypatch.undo()


async def test_a_value_repeated_for_a_new_member_does_not_replace_a_newer_one(tmp_path: Path) -> None:
    """A node publishes its values again when the members change, and must use the newest ones.

    Its newest value may not have been delivered yet. If a message is sent while a new ring forms, Corosync
    delivers it only after the change of members.
    """
    async with running_store(Paths.under(tmp_path), node="n1", fuse=False, corosync=False) as host:
        await host.transact([], (), "", 5)
        host.publish("key", b"old", 60)
        await host.transact([], (), "", 5)  # waits for the value, which is ordered first
        host.publish("key", b"new", 60)
        host._publish_again()
        await host.transact([], (), "", 5)
        assert host.values.current()["n1", "key"][0] == b"new"


async def skip(seconds: int) -> None:
    for _ in range(seconds):
        await settle()
        asyncio.get_running_loop().skip(1)
    await settle()


async def test_a_kept_value_lasts_as_long_as_its_publisher_and_wakes_watchers_only_by_changes(
    tmp_path: Path,
) -> None:
    paths, seen = Paths.under(tmp_path), []

    async def look() -> None:
        seen.append(reader.published("k").get("n1"))

    async with (
        running_store(paths, node="n1", fuse=False, corosync=False),
        StoreClient(paths.store_socket) as reader,
        running(Reconciler("reader", look, on=[reader.on_published("k")])),
    ):
        async with StoreClient(paths.store_socket) as publisher:
            await settle()
            for value in (b"1", b"1", None, b"2"):
                publisher.keep_published("k", value)
                await skip(70)
        await skip(15)
        assert seen == [None, b"1", None, b"2"]
        await skip(16)
        assert seen[4:] == [None]


async def test_a_kept_value_returns_after_a_restart_of_the_store(tmp_path: Path) -> None:
    paths = Paths.under(tmp_path)
    client = StoreClient(paths.store_socket)
    client.keep_published("k", b"1")
    async with running_store(paths, node="n1", fuse=False, corosync=False):
        await client.start()
    async with running_store(paths, node="n1", fuse=False, corosync=False) as host:
        assert await until(lambda: host.values.of("k"), every_s=0.01, within_s=30) == {"n1": b"1"}
        await client.close()


async def test_kept_values_are_renewed_without_being_sent_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    paths = Paths.under(tmp_path)
    async with (
        running_store(paths, node="n1", fuse=False, corosync=False) as host,
        StoreClient(paths.store_socket) as client,
    ):
        await client.transact([])
        monkeypatch.setattr(type(host), "status", replace(host.status, members=frozenset({0, 2})))
        client.keep_published("k", b"1")
        await skip(60)
        assert client.published("k") and host.values.version("n1", "k") == 1


async def test_a_renewal_revives_a_value_unless_a_change_was_missed() -> None:
    values = PublishedValues()
    for key in "ab":
        values.add("n2", key, b"old", 5)
    await skip(6)
    assert not values.current()
    values.add("n2", RENEWAL, renewal({"a": (b"old", 5), "b": (b"new", 5)}), 5)
    assert list(values.current()) == [("n2", "a")]


async def test_kept_values_are_repeated_after_a_change_of_the_membership(tmp_path: Path) -> None:
    """A node drops the values of a name that its corosync.conf does not have yet, as during a renaming."""
    paths = Paths.under(tmp_path)
    async with (
        running_store(paths, node="n1", fuse=False, corosync=False) as host,
        StoreClient(paths.store_socket) as client,
    ):
        await client.transact([])
        client.keep_published("k", b"1")
        await skip(1)
        host.feed(Left("for a test"))
        host.values.forget_others([])
        await skip(11)
        assert host.values.of("k")
