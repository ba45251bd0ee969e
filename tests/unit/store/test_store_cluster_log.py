"""Tests the cluster log: the entries that each node publishes, and how they are merged."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.store import VALUE_BYTES, ClusterLog, Severity, StoreClient, cluster_log, log_entries
from kvorum.store.cluster_log import KEY, MAX_LOG_ENTRIES, merged
from kvorum.store.daemon import running_store
from kvorum.store.fuse.virtual_files import VirtualFiles
from kvorum.store.group.membership import MembershipSource


async def publish_once(store: MemoryStore, log: ClusterLog) -> None:
    """Runs the log until it has published its entries once."""
    before = store.published(KEY).get(store.node)
    running = asyncio.create_task(log.publisher.run())
    async with asyncio.timeout(5):
        while store.published(KEY).get(store.node) == before:
            await asyncio.sleep(0)
    running.cancel()


def entry(node: str, uid: int, time: int) -> dict[str, object]:
    return {"uid": uid, "time": time, "pri": 6, "tag": "t", "pid": 1, "node": node, "user": "u", "msg": "m"}


async def test_an_entry_has_the_known_fields_in_one_line() -> None:
    store = MemoryStore("n1")
    log = ClusterLog(store, "pvedaemon", clock=lambda: 1_000_000_000.7)
    log.note("root@pam", "two\nlines", Severity.ERROR)
    log.note("root@pam", "x" * 5000)
    await publish_once(store, log)
    newest, oldest = json.loads(store.published(KEY)["n1"])
    assert newest["msg"] == "x" * 1000 and newest["uid"] == 2
    pid = oldest.pop("pid")
    assert isinstance(pid, int)
    assert oldest == {
        "uid": 1, "time": 1_000_000_000, "pri": 3, "tag": "pvedaemon", "node": "n1", "user": "root@pam",
        "msg": "two lines",
    }  # fmt: skip


async def test_it_keeps_the_newest_that_fit_into_a_published_value() -> None:
    store = MemoryStore("n1")
    log = ClusterLog(store, "pvedaemon")
    for number in range(100):
        log.note("root@pam", f"{number} " + "ü" * 900)
    await publish_once(store, log)
    value = store.published(KEY)["n1"]
    numbers = [int(entry.msg.split()[0]) for entry in log_entries(store, 1000)]
    assert len(value) < VALUE_BYTES and numbers == list(range(99, 99 - len(numbers), -1)) and len(numbers) > 5


async def test_a_restarted_daemon_continues_with_its_published_entries() -> None:
    store = MemoryStore("n1")
    first = ClusterLog(store, "pvedaemon")
    first.note("root@pam", "before")
    await publish_once(store, first)
    second = ClusterLog(store, "pvedaemon")
    second.note("root@pam", "after")
    await publish_once(store, second)
    assert [(entry.uid, entry.msg) for entry in log_entries(store, 10)] == [(2, "after"), (1, "before")]


def test_all_nodes_entries_are_in_one_order_and_garbage_is_left_out(caplog: pytest.LogCaptureFixture) -> None:
    values = {
        "n1": json.dumps([entry("n1", 2, 30), entry("n1", 1, 10)]).encode(),
        "n2": json.dumps([entry("n2", 9, 20), entry("n2", 8, 9)]).encode(),
        "n3": b"garbage",
        "n4": b'[{"uid": "text"}]',
    }
    assert [(logged.node, logged.uid) for logged in merged(values)] == [
        ("n1", 2),
        ("n2", 9),
        ("n1", 1),
        ("n2", 8),
    ]
    assert len(merged(values, 2)) == 2
    assert "'n3'" in caplog.text and "'n4'" in caplog.text


async def test_clusterlog_shows_the_last_fifty_newest_first(tmp_path: Path) -> None:
    paths = Paths.under(tmp_path)
    async with running_store(paths, node="n1", fuse=False, corosync=False) as host:
        async with StoreClient(paths.store_socket) as client:
            await client.publish(KEY, json.dumps([entry("n1", n, n) for n in range(60)]).encode())
        content = json.loads(VirtualFiles(host, MembershipSource(None, "n1")).content(".clusterlog"))
    assert list(content) == ["data"] and len(content["data"]) == MAX_LOG_ENTRIES
    assert content["data"][0] == entry("n1", 59, 59)
    assert cluster_log.KEY == "clusterlog"


def test_a_daemon_leaves_its_entries_to_the_next_also_when_the_store_has_forgotten_them(
    tmp_path: Path,
) -> None:
    log_file = tmp_path / "clusterlog.json"
    first = ClusterLog(MemoryStore("n1"), "pvedaemon", save_path=log_file)
    first.note("root@pam", "one")
    first.note("root@pam", "two")
    first.save()
    second = ClusterLog(MemoryStore("n1"), "pvedaemon", save_path=log_file)
    second.note("root@pam", "three")
    second.save()
    saved = json.loads(log_file.read_text())["data"]
    assert [(entry["uid"], entry["msg"]) for entry in saved] == [(3, "three"), (2, "two"), (1, "one")]


@pytest.mark.parametrize("text", ["", "{", "[]", '{"data": [7]}'])
def test_a_file_that_can_not_be_read_leaves_nothing(tmp_path: Path, text: str) -> None:
    log_file = tmp_path / "clusterlog.json"
    log_file.write_text(text)
    log = ClusterLog(MemoryStore("n1"), "pvedaemon", save_path=log_file)
    log.save()
    assert json.loads(log_file.read_text()) == {"data": []}


def test_a_node_takes_only_the_saved_entries_that_have_its_name(tmp_path: Path) -> None:
    log_file = tmp_path / "clusterlog.json"
    entry = {"uid": 5, "time": 1, "pri": 6, "tag": "pvedaemon", "pid": 1, "user": "root@pam", "msg": "x"}
    log_file.write_text(json.dumps({"data": [{**entry, "node": "n2"}, {**entry, "node": "n1"}]}))
    log = ClusterLog(MemoryStore("n1"), "pvedaemon", save_path=log_file)
    log.save()
    assert [logged["node"] for logged in json.loads(log_file.read_text())["data"]] == ["n1"]
