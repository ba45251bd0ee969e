"""Tests that root's logout during a join or a leave still counts after the store's database is replaced."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from built import daemon_in
from memory_store import MemoryStore

from kvorum.api.access import Authentication, sessions
from kvorum.cluster.host import Host
from kvorum.cluster.join.create_join import Cluster, join
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.cluster.leave.steps import leave
from kvorum.core.paths import Paths
from kvorum.store import Member, Membership
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

ROOT = "root@pam"
CONFIG = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"})).text
LOOPS = ("CorosyncConfiguration.follow", "DeviceFollower.follow", "Watcher.watch", "watch_for_removal")


@pytest.mark.parametrize("change", ["join", "leave"])
@pytest.mark.parametrize("logs_out", [True, False])
async def test_roots_ticket_survives_a_cluster_change_unless_root_logs_out_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str, logs_out: bool
) -> None:
    paths, store, now = Paths.under(tmp_path), MemoryStore("n1"), 1_800_000_000.0
    await ensure_node_files(store, paths)
    daemon = daemon_in(tmp_path, store)
    authentication = daemon.services.get(Authentication)
    monkeypatch.setattr(authentication, "_clock", lambda: now)
    ticket, _ = authentication.issue(ROOT)
    now += 1

    async def stop_store(host: Host) -> None:
        if logs_out:  # the last moment at which the old database accepts a write
            await sessions.end_sessions(store, ROOT, who=ROOT, clock=lambda: now)

    async def start_with_new_database(host: Host) -> None:
        await store.write(sessions.FILE, "{}")
        members = (Member("n1", 1, "10.0.0.1", True),)
        store.set_membership(Membership("home" if change == "join" else None, members, True, 2))

    monkeypatch.setattr(Host, "stop_store", stop_store)
    monkeypatch.setattr(Host, "restart_store", start_with_new_database)
    for name in ("start_corosync", "stop_corosync", "restart_proxy"):
        monkeypatch.setattr(Host, name, AsyncMock())
    for name in LOOPS:
        monkeypatch.setattr(f"kvorum.cluster.service.{name}", lambda *_: asyncio.Event().wait())

    async with daemon.parts["cluster"]:
        cluster = daemon.services.get(Cluster)
        authentication.keep_root_tickets()
        if change == "join":
            peer = AsyncMock(admit=AsyncMock(return_value={"configuration": CONFIG, "key": "a2V5"}))
            await join(cluster, peer, lambda _: None)
        else:
            await leave(cluster, ROOT, lambda _: None, removed=True, last=False)

    assert authentication.is_former_root_ticket(ticket, ROOT) is not logs_out
