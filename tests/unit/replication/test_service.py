"""Tests that replication's background work sleeps while it is unused, and that events wake it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import get_type_hints
from unittest.mock import AsyncMock

import pytest
from built import services_in
from driven_clock import elapse
from memory_store import MemoryStore
from permits import ANYTHING

from kvorum.api.declaration import Services
from kvorum.core import clock
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.replication import background
from kvorum.replication.jobs.following import Follower
from kvorum.replication.records import announcement
from kvorum.replication.records.replica import Point, Replica
from kvorum.replication.transfer.target import Receiver


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Services]:
    async def without_thread(function: Callable[..., object], *arguments: object) -> object:
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", without_thread)
    store = MemoryStore("n1")
    services = services_in(tmp_path, store)
    _, *needed, _ = get_type_hints(background.running).values()
    async with background.running(store, *map(services.get, needed)):
        await elapse(120)
        yield services


async def test_a_node_has_timers_only_while_it_has_a_replica(node: Services) -> None:
    replicas, store = node.get(Receiver).replicas, node.get(GuestManager).store
    assert not clock.current()._alarms
    replicas.watch, replicas.check = AsyncMock(), AsyncMock(return_value=False)
    disk = "local:100/vm-100-disk-0.qcow2"
    point = Point(id="a", at=1.0, disks={"scsi0": disk}, config=f"scsi0: {disk}\n")
    await replicas._write(Replica(job="100-0", vmid=100, guest="g", points=(point,)))
    await elapse(0)
    assert announcement.decode(announcement.published(store))["n1"]
    await elapse(30)
    assert replicas.watch.call_count >= 3 and replicas.check.call_count == 1
    await replicas.remove("100-0", ANYTHING)
    await elapse(30)
    assert not announcement.decode(announcement.published(store))["n1"]
    assert not clock.current()._alarms


async def test_the_end_of_an_operation_makes_the_runner_look_at_the_guests(node: Services) -> None:
    async with node.get(GuestManager).gate._mutex(Operation(Kind.STOP, 100, Origin.USER)):
        due = node.get(Follower).due = AsyncMock(return_value=[])
    await elapse(1)
    assert due.called
