"""Tests that published values expire after their lifetime."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.core.paths import Paths
from kvorum.store import StoreClient
from kvorum.store.daemon import running_store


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
