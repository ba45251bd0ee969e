"""Tests the last replication runs of a node that shuts down."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest
from memory_store import MemoryStore

from kvorum.guests.lifecycle.ordered import WORKERS
from kvorum.guests.model.registry import config_path
from kvorum.ha.closing import Closing
from kvorum.ha.daemons import node_shutdown
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.store import Member, Membership


async def test_the_last_runs_share_one_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_shutdown, "REPLICATE_S", 0.3)
    monkeypatch.setattr(node_shutdown, "REPLICATE_ALL_S", 0.2)
    members = tuple(Member(f"n{id}", id, f"192.0.2.{id}", True) for id in (1, 2))
    store, vmids = MemoryStore("n1", Membership("home", members, True, 1)), range(100, 100 + 3 * WORKERS)
    for vmid in vmids:
        await store.write(config_path("n1", vmid), f"scsi0: local:{vmid}/vm-{vmid}-disk-0.qcow2\n")
    await store.write("replication.cfg", "".join(f"local: {vmid}-0\n\ttarget n2\n\n" for vmid in vmids))
    runner, log = Mock(run=Mock(side_effect=lambda job, line: asyncio.Event().wait())), Mock()
    await NodeShutdown(store, Closing(store), Mock(), runner.run).replicate(log)
    assert runner.run.call_count <= WORKERS
    warnings = [call.args[0] for call in log.warn.call_args_list]
    assert sum(text.endswith("the time for its last run is up") for text in warnings) == len(vmids)
