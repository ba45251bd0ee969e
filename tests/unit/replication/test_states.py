"""Tests the ids of states."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.replication.copies.problems import find_problems
from kvorum.replication.copies.survey import Holding, KeptCopy, Survey
from kvorum.replication.records import primary
from kvorum.replication.records.index import LastState
from kvorum.replication.records.numbering import Numbering
from kvorum.replication.records.record import Copy, Role, Sync
from kvorum.replication.records.replica import Point, Replica
from kvorum.replication.records.states import MAX_TIMELINES, History, Relation, relation

DISK = "local:100/vm-100-disk-0.qcow2"


async def store_with(owner: str, target: str) -> MemoryStore:
    store = MemoryStore("n1")
    await store.write(f"nodes/{owner}/qemu-server/100.conf", f"scsi0: {DISK}\n")
    await store.write("replication.cfg", f"local: 100-0\n\ttarget {target}\n\tsource {owner}\n")
    return store


async def test_no_id_repeats_after_a_restart_a_store_that_goes_back_or_a_doubt() -> None:
    store = await store_with("n1", "n2")
    daemon = Numbering(store)
    first = await daemon.next(100, await daemon.begin(100))
    early, daemon = store.read(primary.path(100)), Numbering(store)
    second = await daemon.next(100, await daemon.begin(100))
    await store.write(early.path, early.data)
    third = await daemon.next(100, timeline := await daemon.begin(100))
    found = [relation(primary.history(store, 100), each, third) for each in (first, second)]
    assert found == [Relation.CONTAINED, Relation.UNKNOWN]
    await primary.doubt(store, 100)
    fourth = await daemon.next(100, timeline)
    found = [relation(primary.history(store, 100), each) for each in (third, fourth)]
    assert found == [Relation.UNKNOWN, Relation.CONTAINED]


async def test_a_state_from_around_the_end_of_a_session_is_unrelated_to_it() -> None:
    store, entry = await store_with("n1", "n2"), Copy("n3", "100-1", Role.REPLICA, sync=Sync("s", {}))
    timeline = await (daemon := Numbering(store)).begin(100)
    history = (await primary.update(store, 100, lambda now: now.listing(entry).withdrawing("n1", 0))).history
    state, seal = await daemon.next(100, timeline), history.beginning("s")
    assert relation(history, state, seal) is relation(history, seal, state) is Relation.UNKNOWN
    assert relation(history, state) is Relation.CONTAINED


def test_a_state_has_diverged_after_a_branch_and_is_unknown_beyond_the_history() -> None:
    history = History().begun("a")
    first, second = history.state(1), history.state(2)
    assert relation(history.branched(first), second) is Relation.DIVERGED
    for number in range(MAX_TIMELINES):
        assert relation(history, first) is Relation.CONTAINED
        history = history.begun(str(number))
    assert relation(history, first) is Relation.UNKNOWN


def test_the_list_of_copies_ignores_a_clock_that_has_stepped_back() -> None:
    history = History().begun("a")
    holdings = {
        node: Holding(copies=(KeptCopy(id=node, kind="replica", node=node, at=at, state=history.state(n)),))
        for node, at, n in (("n2", 90, 1), ("n3", 10, 2))
    }
    survey = Survey(100, "n1", (), (), holdings, ["n1"], (), (), "n1", 100, history=history)
    assert [copy.node for copy in survey.copies] == ["n3", "n2"] and survey.newest.node == "n3"


def test_a_copy_lacks_the_new_disk_that_has_taken_the_key_of_one_of_its_disks() -> None:
    copy = KeptCopy(
        id="a", kind="replica", node="n2", volumes={"scsi0": (DISK, "")}, moved={"scsi1": "scsi0"}
    )
    survey = Survey(
        100, "n2", ("scsi0", "scsi1"), (), {"n2": Holding(copies=(copy,))}, ["n1"], (), (), "n1", 9
    )
    assert survey.lacks(copy) == ["scsi0"] and survey.choice_at_start() is None


def test_a_stale_source_warns_that_its_guest_may_have_failed_over() -> None:
    survey = Survey(100, "n1", (), (), {"n1": Holding()}, ["n2"], (), (), "n1", 100, is_stale=True)
    assert "it will use them; node 'n2' is unknown: the VM may have moved there" in survey.summary()


@pytest.mark.parametrize(("avail", "named"), [(11, []), (10, ["101 last, 100 last, 102 aside"])])
async def test_kept_copies_are_named_when_their_storage_is_nearly_full(avail: int, named: list[str]) -> None:
    states = [LastState(vmid=n, job="", snapshot="last", volumes={"scsi0": DISK}, size=n) for n in (100, 101)]
    storages = Mock(config=lambda: Mock(entries=[Mock(id="local")]))
    storages.space.look = AsyncMock(return_value={"local": Mock(total=100, avail=avail)})
    replicas = [
        Replica(
            job="102-0",
            vmid=102,
            guest="",
            all_volumes=(DISK,),
            points=(Point(id=id, at=1, disks={}),),
            abandoned=id == "aside",
        )
        for id in ("aside", "of a job")
    ]
    last_states = Mock(all=AsyncMock(return_value=states))
    problems = await find_problems(MemoryStore("n1"), storages, last_states, Mock(all=lambda: replicas))
    assert [each.values["copies"] for each in problems if "storage" in each.values] == named
