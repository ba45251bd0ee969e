"""Tests the statistics that a node publishes about its storages."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.core import clock
from kvorum.core.paths import Paths
from kvorum.storage import Storages, service, storages
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.model import StorageStatus
from kvorum.storage.statistics import KEY, StorageRecord, collect, read_records


def config(tmp_path: Path) -> str:
    """Returns four storages: a working one, one without its directory, another node's, and a disabled one."""
    (tmp_path / "here").mkdir()
    return (
        f"dir: here\n\tpath {tmp_path}/here\n\tcontent images\n\tshared 1\n\n"
        f"dir: gone\n\tpath {tmp_path}/gone\n\tis_mountpoint 1\n\n"
        f"dir: far\n\tpath {tmp_path}\n\tnodes other\n\n"
        f"dir: off\n\tpath {tmp_path}\n\tdisable 1\n"
    )


async def test_each_storage_of_this_node_is_published_with_its_space(tmp_path: Path) -> None:
    store = MemoryStore()
    await store.write("storage.cfg", config(tmp_path))
    working, missing = await collect(Storages(store, Paths.under(tmp_path), ()), store.node)
    assert (working.storage, working.plugintype, working.content, working.shared) == (
        "here",
        "dir",
        "images",
        True,
    )
    assert working.available and working.maxdisk > working.disk >= 0
    assert missing == StorageRecord(storage="gone", plugintype="dir", content="images,rootdir")


async def test_a_storage_that_hangs_holds_up_no_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, let_go = MemoryStore(), threading.Event()
    answer = DirectoryStorage.status_blocking

    def status(self: DirectoryStorage) -> StorageStatus:
        if self.entry.id == "gone":
            let_go.wait(30)
        return answer(self)

    monkeypatch.setattr(DirectoryStorage, "status_blocking", status)
    monkeypatch.setattr(storages.Storages.state, "__defaults__", (0.2,))
    await store.write("storage.cfg", config(tmp_path))
    try:
        async with asyncio.timeout(5):
            working, missing = await collect(Storages(store, Paths.under(tmp_path), ()), store.node)
        assert working.available and not missing.available
    finally:
        let_go.set()


async def test_a_change_of_storage_cfg_is_published_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, published = MemoryStore(), asyncio.Queue[list[str]]()
    publish = store.keep_published

    def note(key: str, value: bytes | None, ttl: float = 30.0) -> None:
        publish(key, value, ttl)
        if key == KEY:
            published.put_nowait([record.storage for record in read_records(store)[store.node]])

    monkeypatch.setattr(store, "keep_published", note)
    clock.current().set_speed(1e-6)  # no tick comes
    async with asyncio.timeout(4), service.running(Storages(store, Paths.under(tmp_path), ()), store):
        assert await published.get() == ["local"]
        await store.write("storage.cfg", config(tmp_path))
        assert await published.get() == ["here", "gone"]


async def test_unreadable_statistics_of_another_version_are_left_out() -> None:
    store = MemoryStore()
    await store.publish(KEY, b"\xc1")
    assert read_records(store) == {}
