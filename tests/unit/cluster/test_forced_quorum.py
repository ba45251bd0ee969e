"""Tests that no replica passes for complete after the store may have lost the withdrawal of that claim."""

from __future__ import annotations

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from memory_store import MemoryStore
from msgspec.structs import replace
from patient_loop import fast_forward
from stand_ins import Everything, Lines

from kvorum.api.declaration import Context, Identity, Services
from kvorum.cluster.methods import adoption, votes
from kvorum.cluster.methods.models import Expected
from kvorum.core.errors import DeadlineExceeded
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.records import primary
from kvorum.replication.records.freshness import Mark, mark_path
from kvorum.replication.records.freshness_reader import read_mark
from kvorum.replication.records.record import Copy, Record, Role, Sync
from kvorum.store import Member, Membership, Store, Write

NODES = (Member("n1", 1, "", online=False), Member("n2", 2, "", online=True))
WRITABLE = Membership("home", NODES, True, 1)


def claims(store: Store) -> list[int]:
    marked = [vmid for vmid in (100, 102) if (mark := read_mark(store, vmid)) and mark.until is None]
    return sorted(marked + [vmid for vmid in (101, 103) if primary.stored(store, vmid).in_sync])


@pytest.mark.parametrize("is_late", [False, True], ids=["at-once", "after-the-command"])
@pytest.mark.parametrize("command", ["adopt", "expected"])
async def test_the_absent_nodes_marks_and_sessions_are_forgotten(
    command: str, is_late: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, loop = MemoryStore("n2", WRITABLE), asyncio.get_running_loop()
    for vmid, node, other in ((100, "n1", "n2"), (102, "n2", "n1")):
        record = Record(node, 1, (Copy(other, f"{vmid + 1}-0", Role.REPLICA, sync=Sync("a", {})),))
        files = {mark_path(vmid): Mark(node=node, points={f"{vmid}-0": 5.0}), primary.path(vmid + 1): record}
        await store.transact([Write(path, msgspec.json.encode(data)) for path, data in files.items()])
    store.set_membership(replace(WRITABLE, quorate=False, adoptable=True))
    ctx, log = Context(store, Services(), Identity("root@pam"), Everything()), Lines()
    ctx.services.add(Inventory, Mock(summaries=AsyncMock(return_value=[])))

    def force(*_: object) -> None:
        if not is_late:
            loop.call_soon_threadsafe(store.set_membership, WRITABLE)

    monkeypatch.setattr(votes, "expect_votes", force)
    monkeypatch.setattr(store, "adopt", lambda **_: asyncio.to_thread(force))
    if is_late:
        fast_forward(300)
    with contextlib.suppress(*[DeadlineExceeded] * is_late):
        if command == "adopt":
            await (await adoption.adopt(ctx, adoption.Adopt(yes=True))).run(log)
        else:
            await votes.expected(ctx, Expected(expected=1))
    if is_late:
        assert claims(store) == [100, 101, 102, 103]
        store.set_membership(WRITABLE)
        async with asyncio.timeout(60):
            await anext(store.watch(mark_path(100)))
    else:
        assert all(f"qm timeline {vmid}" in str([*log.lines, *ctx.warnings]) for vmid in (100, 101))
    assert claims(store) == [102, 103]
    assert read_mark(store, 100).until == 0, "nobody knows up to when the disks were unchanged"
