"""Tests that the journals and traces of releases before 0.5 become records that keep every copy."""

import json

import pytest
from memory_store import MemoryStore

from kvorum.guests.model import disk_ids
from kvorum.replication.records import failover, primary
from kvorum.replication.records.primary import FailoverClaims
from kvorum.replication.records.record import Record
from kvorum.replication.records.replica import Point, Replica
from kvorum.store import Delete, Member, Membership
from kvorum.workflows.upgrade.service import Upgrade

DISK = "local:100/vm-100-disk-0.qcow2"
ENTRY = {"vmid": 100, "job": "100-0", "lost_s": 5.0, "settled": True, "volumes": {"scsi0": DISK}}
EARLIER = ENTRY | {"source": "n1", "target": "n3", "at": 50.0, "earlier": []}
JOURNAL = ENTRY | {"source": "n3", "target": "n2", "at": 60.0, "untidy": True, "earlier": [EARLIER]}
RECORD = """{"primary":"n2","epoch":4,"copies":[
{"node":"n1","name":"100-0","role":"kept","shared_until":50.0},
{"node":"n1","name":"last-state-19700101-000055","role":"kept"},
{"node":"n3","name":"last-state-19700101-000105","role":"kept"}]}"""


async def store_with(owner, source, target, lines=""):
    members = tuple(Member(f"n{number}", number, "", True) for number in (1, 2, 3))
    store = MemoryStore("n1", Membership("lab", members, True, 1))
    await store.write(f"nodes/{owner}/qemu-server/100.conf", f"{lines}scsi0: {DISK}\n")
    if source:
        await store.write("replication.cfg", f"local: 100-0\n\ttarget {target}\n\tsource {source}\n")
    return store


async def migrate(store, state):
    """Migrates, and checks that a second time finds nothing to do."""
    await Upgrade(store, state).migrate_store()
    assert not store.names("ha/failover")
    assert Upgrade(store, state).store is store


def replica(at, session=""):
    point = Point(id="a", at=at, disks={"scsi0": DISK}, ids={"scsi0": "old"}, session=session)
    return Replica(job="100-0", vmid=100, guest="", points=(point,), all_volumes=(DISK,))


@pytest.mark.parametrize("release", ["0.3", "0.4"])
async def test_two_finished_failovers_keep_every_copy(release, tmp_path):
    store = await store_with("n2", "n2", "n1")
    await store.write("ha/failover/100", json.dumps(JOURNAL))
    if release == "0.4":
        await store.write(primary.path(100), RECORD)
    await migrate(store, tmp_path)
    for _ in ("as migrated", "rewritten"):
        record = primary.stored(store, 100)
        assert record.primary == "n2"
        assert [copy.name for copy in record.copies] == [
            copy["name"] for copy in json.loads(RECORD)["copies"]
        ]
        assert [each.source for each in failover.of(store, 100)] == ["n3", "n1"]
        assert [claim.name for claim in await FailoverClaims(store).claims(())] == [DISK]
        assert primary.is_unique(store, replica(51)) and primary.is_unique(store, replica(40, "session"))
        assert not primary.is_unique(store, replica(50))
        assert primary.is_promoted(store, replica(40)) and not primary.is_promoted(store, replica(70))
        await primary.update(store, 100, Record.tidied)


@pytest.mark.parametrize("source", ["n1", "n2", ""], ids=["job", "turned job", "no job"])
async def test_a_pending_failover_leaves_the_primary_on_the_lost_node(source, tmp_path):
    store = await store_with("n2", source, "n3", "lock: rollback\n")
    pending = ENTRY | {"source": "n1", "target": "n2", "at": 60.0, "settled": False}
    await store.write("ha/failover/100", json.dumps(pending))
    await migrate(store, tmp_path)
    assert failover.pending(store, 100) and primary.node_of(store, 100) == "n1"


async def test_the_failover_of_a_guest_that_was_removed_by_hand_still_protects_its_disks(tmp_path):
    store = await store_with("n2", "n2", "n1")
    await store.write("ha/failover/100", json.dumps(JOURNAL))
    await store.transact([Delete("nodes/n2/qemu-server/100.conf")])
    await migrate(store, tmp_path)
    assert [claim.name for claim in await FailoverClaims(store).claims(())] == [DISK]


async def test_a_journal_comes_before_the_failovers_that_the_record_has(tmp_path):
    store = await store_with("n2", "n2", "n1")
    await store.write(primary.path(100), json.dumps({"primary": "n2", "failovers": [EARLIER]}))
    await store.write("ha/failover/100", json.dumps(JOURNAL | {"earlier": []}))
    await migrate(store, tmp_path)
    assert [each.source for each in failover.of(store, 100)] == ["n3", "n1"]


@pytest.mark.parametrize(
    "text",
    [json.dumps(JOURNAL)[:-1], json.dumps(JOURNAL | {"earlier": 7}), json.dumps(JOURNAL | {"at": 1e18})],
    ids=["cut off", "wrong type", "impossible time"],
)
async def test_a_damaged_journal_stays_keeps_its_disks_and_holds_nothing_up(text, tmp_path):
    store = await store_with("n2", "n2", "n1")
    await store.write("ha/failover/100", text)
    await store.write("ha/failover/101", json.dumps(JOURNAL | {"vmid": 101}))
    upgrade = Upgrade(store, tmp_path)
    async with upgrade.running():
        assert upgrade.store.membership.quorate and failover.of(store, 101)
    assert store.read("ha/failover/100").text == text and primary.node_of(store, 100) == "n2"
    assert DISK in {claim.name for each in upgrade.claimants for claim in await each.claims(())}


@pytest.mark.parametrize(
    ("owner", "source", "expected"),
    [
        pytest.param("n2", "n1", "n2", id="the job has not turned after the migration"),
        pytest.param("n3", "n2", "n2", id="the configuration was moved by hand"),
        pytest.param("n3", "n3", "n3", id="the job has seen a later move"),
        pytest.param("n3", "", "", id="no job corrects the traces"),
    ],
)
async def test_the_traces_of_0_3_name_the_primary_and_go(owner, source, expected, tmp_path):
    store = await store_with(owner, source, "n2" if source == "n1" else "n1")
    await store.write(disk_ids.path(100), json.dumps({DISK: {"id": "a", "node": "n2", "left": "n1"}}))
    await migrate(store, tmp_path)
    assert (primary.stored(store, 100) or Record("")).primary == expected
    assert json.loads(store.read(disk_ids.path(100)).data) == {DISK: {"id": "a"}}
