"""Tests the ids of states, and that what earlier releases have stored keeps every copy."""

from __future__ import annotations

import json
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.guests import disk_ids
from kvorum.replication.copies.problems import find_problems
from kvorum.replication.copies.survey import Holding, KeptCopy, Survey
from kvorum.replication.records import failover, legacy, primary
from kvorum.replication.records.index import LastState
from kvorum.replication.records.numbering import Numbering
from kvorum.replication.records.primary import FailoverClaims
from kvorum.replication.records.record import Copy, Record, Role, Sync
from kvorum.replication.records.replica import Point, Replica
from kvorum.replication.records.states import MAX_TIMELINES, History, Relation, relation

DISK = "local:100/vm-100-disk-0.qcow2"
ENTRY = {"vmid": 100, "job": "100-0", "lost_s": 5.0, "settled": True, "volumes": {"scsi0": DISK}}
JOURNAL = ENTRY | {
    "source": "n3", "target": "n2", "at": 60.0, "untidy": True,
    "earlier": [ENTRY | {"source": "n1", "target": "n3", "at": 50.0, "earlier": []}],
}  # fmt: skip
RECORD = """{"primary":"n2","epoch":4,"copies":[
{"node":"n1","name":"100-0","role":"kept","shared_until":50.0},
{"node":"n1","name":"last-state-19700101-000055","role":"kept"},
{"node":"n3","name":"last-state-19700101-000105","role":"kept"}]}"""


async def store_with(owner: str, target: str) -> MemoryStore:
    store = MemoryStore("n1")
    await store.write(f"nodes/{owner}/qemu-server/100.conf", f"scsi0: {DISK}\n")
    await store.write("replication.cfg", f"local: 100-0\n\ttarget {target}\n\tsource {owner}\n")
    return store


def replica(at: float, session: str = "") -> Replica:
    point = Point(id="a", at=at, disks={"scsi0": DISK}, ids={"scsi0": "old"}, session=session)
    return Replica(job="100-0", vmid=100, guest="", points=(point,), all_volumes=(DISK,))


@pytest.mark.parametrize("is_over", [False, True], ids=["beside 0.4", "upgraded"])
@pytest.mark.parametrize("release", ["0.3", "0.4"])
async def test_what_a_release_has_stored_keeps_every_copy(
    release: str, is_over: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(legacy, "is_over", lambda store: is_over)
    store = await store_with("n2", "n1")
    await store.write(legacy.journal_path(100), json.dumps(JOURNAL))
    if release == "0.4":
        await store.write(primary.path(100), RECORD)
    for _ in ("as stored", "rewritten"):
        names = [copy.name for copy in primary.read(store, 100).copies]
        assert names == [copy["name"] for copy in json.loads(RECORD)["copies"]]
        assert [each.source for each in failover.of(store, 100)] == ["n3", "n1"]
        assert [claim.name for claim in await FailoverClaims(store).claims(())] == [DISK]
        assert primary.is_unique(store, replica(51)) and primary.is_unique(store, replica(40, "session"))
        assert not primary.is_unique(store, replica(50))
        assert primary.is_promoted(store, replica(40)) and not primary.is_promoted(store, replica(70))
        await primary.update(store, 100, Record.tidied)
    journal = store.read(legacy.journal_path(100))
    assert bool(primary.stored(store, 100).failovers) == (journal is None) == is_over
    assert is_over or json.loads(journal.data)["earlier"][0]["source"] == "n1"


async def test_beside_0_4_states_get_no_ids_and_a_doubt_ends_those_of_the_disks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(legacy, "is_over", lambda store: False)
    store = await store_with("n1", "n2")
    await store.write(disk_ids.path(100), json.dumps({DISK: {"id": "old"}}))
    assert await Numbering(store).begin(100) is None
    await primary.doubt(store, 100)
    entry = primary.stored(store, 100).find("n2", "100-0")
    assert (entry.role, entry.shared_until, disk_ids.read(store, 100)) == (Role.KEPT, 0, {})
    assert legacy.relation(entry, replica(1), ["old"]) is Relation.UNKNOWN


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


def test_a_stale_source_warns_that_its_guest_may_have_failed_over() -> None:
    survey = Survey(100, "n1", (), (), {"n1": Holding()}, ["n2"], (), (), "n1", 100, is_stale=True)
    assert "it will use them; node 'n2' is unknown: the VM may have moved there" in survey.summary()


@pytest.mark.parametrize(("avail", "named"), [(11, []), (10, ["101 last, 100 last"])])
async def test_kept_copies_are_named_when_their_storage_is_nearly_full(avail: int, named: list[str]) -> None:
    states = [LastState(vmid=n, job="", snapshot="last", volumes={"scsi0": DISK}, size=n) for n in (100, 101)]
    storages = Mock(config=lambda: Mock(entries=[Mock(id="local")]))
    storages.space.look = AsyncMock(return_value={"local": Mock(total=100, avail=avail)})
    problems = await find_problems(MemoryStore("n1"), storages, Mock(all=AsyncMock(return_value=states)))
    assert [problem.values["copies"] for problem in problems] == named
