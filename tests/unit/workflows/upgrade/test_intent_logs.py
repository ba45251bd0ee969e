"""Tests that the migration withdraws what rests on a write-intent log of Kvorum 0.5, and nothing else."""

import json

import pytest
from memory_store import MemoryStore

from kvorum.guests.qemu.tracking.record import Changes
from kvorum.guests.qemu.tracking.tracker import Tracker
from kvorum.replication.records import primary, verified
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness import mark_path
from kvorum.replication.records.freshness_reader import read_mark
from kvorum.storage.blocks.block_set import BlockSet
from kvorum.workflows.upgrade.service import Upgrade

JOB = "replication-100-0"
EXACT = {"packed": BlockSet(5).pack()}
IN_SYNC = {"node": "n2", "name": "100-0", "role": "replica", "sync": {"session": "s", "ids": {}}}


def write_track(state, since):
    folder = state / "changes/100"
    folder.mkdir(parents=True)
    track = {"volume": "v", "since": since, "period": "period-1", "log": "0a-scsi0"}
    (folder / "record.json").write_text(json.dumps({"disks": {"scsi0": track}}))
    return folder


async def read_track(state):
    return (await Tracker(None, state / "changes").record(100)).disks["scsi0"]


async def store_with(entry, owner="n1"):
    store = MemoryStore("n1")
    await store.write(f"nodes/{owner}/qemu-server/100.conf", "memory: 32\n")
    await store.write("replication.cfg", "local: 100-0\n\ttarget n2\n")
    await store.write("verified/100", json.dumps({"100-0": {"at": 7.0, **entry}}))
    await store.write(mark_path(100), json.dumps({"node": owner, "points": {"100-0": 5.0}}))
    await store.write(primary.path(100), json.dumps({"primary": owner, "copies": [IN_SYNC]}))
    return store


async def test_exact_changes_stay_and_estimates_go_with_the_log(tmp_path):
    guess = {**EXACT, "is_estimate": True}
    folder = write_track(tmp_path, {f"{JOB}.1": guess, "snapshot.one": guess, "backup-nas.1": EXACT})
    (folder / "0a-scsi0").touch()
    Upgrade.begin(MemoryStore("n1"), tmp_path)
    found = await read_track(tmp_path)
    assert (found.since, found.lost) == ({"backup-nas.1": Changes(**EXACT)}, (JOB,))
    assert [path.name for path in folder.iterdir()] == ["record.json"]


@pytest.mark.parametrize("entry", [{"asked_for": 9.0}, {"positions": {"scsi0": 4}}])
async def test_a_doubtful_replica_loses_its_base_its_mark_and_its_session_once(tmp_path, entry):
    store = await store_with(entry)
    write_track(tmp_path, {f"{JOB}.1": EXACT, "backup-nas.1": EXACT})
    await Upgrade.begin(store, tmp_path).migrate_store()
    found = await read_track(tmp_path)
    assert (list(found.since), found.lost) == (["backup-nas.1"], (JOB,))
    assert read_mark(store, 100).until == 0 and primary.stored(store, 100).in_sync is None
    assert json.loads(store.read("verified/100").data) == {"100-0": {"at": 7.0}}


async def test_a_verification_of_today_goes_on(tmp_path):
    store = await store_with({})
    await verified.update(store, jobs(store)["100-0"], positions={"scsi0": 4}, is_routine=True)
    write_track(tmp_path, {f"{JOB}.1": EXACT})
    before = store.version
    await Upgrade.begin(store, tmp_path).migrate_store()
    assert store.version == before and list((await read_track(tmp_path)).since) == [f"{JOB}.1"]


async def test_another_nodes_guest_waits_for_that_node(tmp_path):
    store = await store_with({"asked_for": 9.0}, owner="n3")
    before = store.version
    await Upgrade.begin(store, tmp_path).migrate_store()
    assert store.version == before
