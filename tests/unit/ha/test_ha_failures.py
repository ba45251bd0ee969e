"""Tests the lasting history of lost nodes and failovers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from memory_store import MemoryStore

from kvorum.core.error_codes import CodedText
from kvorum.core.reconciler import running
from kvorum.guests.model.status.statistics import KEY, GuestRecord, encode_records
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.ha.manager.sentences import cause, sentence
from kvorum.ha.model import Event
from kvorum.ha.status import failures
from kvorum.ha.status.failures import BACK, CUT_OFF, HA, LOST, Entry, FailureHistory, parse, with_entries
from kvorum.store import Edit, Member, Membership
from kvorum.store.cluster_files import RemovedGuest

LOSS = Entry(10, LOST, "n2", (100,), lasts=True)


def members(online: str, nodes: str = "n1 n2 n3") -> Membership:
    listed = tuple(Member(name, n, "", name in online) for n, name in enumerate(nodes.split(), 1))
    return Membership("home", listed, 2 * len(online.split()) > len(listed), 1)


def sentences(entries: list[Entry]) -> list[str]:
    return [entry.sentence(()) for entry in entries]


def test_a_loss_is_recorded_once_however_late_the_other_witnesses_report_it() -> None:
    late = Entry(10.5, LOST, "n2", (100,), lasts=True)
    assert with_entries([], [LOSS, late], members("n1 n3"), 15) == [LOSS]
    over = with_entries([LOSS], [], members("n1 n2 n3"), 20)
    assert sentences(over) == ["Node n2 was lost. VM 100 was running there.", "Node n2 is back."]
    assert with_entries(over, [late], members("n1 n2 n3"), 21) == over
    again = Entry(30, LOST, "n2", lasts=True)
    assert with_entries(over, [again], members("n1 n3"), 35) == [*over, again]


def test_the_view_of_an_isolated_node_counts_only_if_nobody_had_quorum() -> None:
    reports = [Entry(10.2, CUT_OFF, node, witness="n2", lasts=True) for node in ("n1", "n3")]
    everybody = members("n1 n2 n3")
    assert [entry.kind for entry in with_entries([LOSS], reports, everybody, 20)] == [LOST, BACK]
    assert sentences(with_entries([], reports[:1], everybody, 20)) == [
        "Node n2 had no quorum, and no contact with n1.",
        "Node n1 is back.",
    ]


def test_a_new_node_or_guest_inherits_nothing_from_a_removed_one() -> None:
    removed = with_entries([LOSS], [], members("n1 n3", nodes="n1 n3"), 20)
    assert [entry.kind for entry in with_entries(removed, [], members("n1 n2 n3"), 30)] == [LOST]
    text = failures.without_guest(failures.format_entries(removed), RemovedGuest(100, purge=False))
    assert sentences(parse(text)) == ["Node n2 was lost."]


def test_the_file_keeps_the_newest_entries_and_survives_damage() -> None:
    entries = [Entry(number, HA, text="x" * 100) for number in range(5000)]
    text = failures.format_entries(entries)
    kept = parse(f'nonsense\n{{"time":"now"}}\n\udcff\n{text}')
    assert len(text) <= failures.MAX_BYTES and len(kept) > 800 and kept == entries[-len(kept) :]


@asynccontextmanager
async def recording(store: MemoryStore, grace_s: float = 0) -> AsyncIterator[FailureHistory]:
    history = FailureHistory(store, grace_s, write_s=0.001)
    async with running(history.watcher, history.writer):
        await asyncio.sleep(0.01)
        yield history


async def recorded(store: MemoryStore, count: int) -> list[str]:
    async with asyncio.timeout(30):
        while len(entries := parse(file.text if (file := store.read(failures.FILE)) else "")) < count:
            await asyncio.sleep(0.005)
    return sentences(entries)


async def test_a_lost_node_is_recorded_with_its_running_guests_and_an_orderly_shutdown_is_not() -> None:
    nodes = "n1 n2 n3 n4 n5"
    store = MemoryStore("n2", members(nodes, nodes))
    states = {100: "running", 101: "stopped", 102: "running"}
    for vmid in states:
        await store.write(f"nodes/n2/qemu-server/{vmid}.conf", "")
    records = [GuestRecord(vmid=vmid, name="", status=state) for vmid, state in states.items()]
    await store.publish(KEY, encode_records(records))
    store._node = "n1"
    await store.write(shutdown_record_path("n3"), "{}")
    async with recording(store) as history:
        store.set_membership(members("n1 n4 n5", nodes))
        await recorded(store, 1)
        history.note_ha("HA: node n2 is lost; waiting until its guests can no longer be running there")
        event = Event("recovery_target", {"service": "vm:100", "from": "n2", "to": "n1"})
        history.note_ha(CodedText(f"HA: {sentence(event)}", cause(event)))
        await recorded(store, 2)
        assert parse(Edit(store).text(failures.FILE))[1].cause == {
            "code": "recovery-target",
            "values": {"vmid": 100, "from": "n2", "to": "n1"},
        }
        store.set_membership(members(nodes, nodes))
        assert await recorded(store, 3) == [
            "Node n2 was lost. VMs 100, 102 were running there.",
            "vm:100 is recovered from n2 to n1",
            "Node n2 is back.",
        ]


async def test_a_loss_that_costs_quorum_is_recorded_when_quorum_returns() -> None:
    store = MemoryStore("n1", members("n1 n2", "n1 n2"))
    async with recording(store) as history:
        store.set_membership(members("n1", "n1 n2"))
        async with asyncio.timeout(30):
            while not history._reports:
                await asyncio.sleep(0.005)
        store.set_membership(members("n1 n2", "n1 n2"))
        assert await recorded(store, 2) == [
            "Node n1 had no quorum, and no contact with n2.",
            "Node n2 is back.",
        ]


async def test_a_short_absence_is_no_failure() -> None:
    store = MemoryStore("n1", members("n1 n2 n3"))
    async with recording(store, grace_s=3600) as history:
        for online in ("n1 n3", "n1 n2 n3"):
            store.set_membership(members(online))
            await asyncio.sleep(0.01)
        history.note_ha("HA: vm:100 failed to start on n1; trying another node")
        assert len(await recorded(store, 1)) == 1
        assert not history._absent
