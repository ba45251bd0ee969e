"""Tests that failing, overdue and unusable replication jobs are reported."""

from __future__ import annotations

import time

from memory_store import MemoryStore

from kvorum.guests.registry import config_path
from kvorum.guests.vm_config import VmConfig
from kvorum.replication.jobs.freshness_reader import ERRORS_KEY, FreshnessReader, encode_errors
from kvorum.replication.jobs.problems import NO_REPLICA_S, OutdatedReplicas, find_problems
from kvorum.replication.transfer import announcement, contents
from kvorum.replication.transfer.replica import Point, Replica
from kvorum.store import Member, Membership


async def cluster() -> MemoryStore:
    """Job 100-0 fails, 101-0 works, 102-0 is disabled, 103-0 is overdue, and 104-0 has no restore point."""
    members = tuple(Member(name, number, "", True) for number, name in enumerate(("n1", "n2")))
    store = MemoryStore("n2", Membership("lab", members, True, 1))
    ages, copies, text = {100: 9000, 101: 0, 102: 9000, 103: 9000, 104: None}, [], ""
    for vmid, age in ages.items():
        config = f"scsi0: local:{vmid}/vm-{vmid}-disk-0.qcow2\n"
        await store.write(config_path("n1", vmid), config)
        text += f"local: {vmid}-0\n\ttarget n2\n" + ("\tdisable\n\n" if vmid == 102 else "\n")
        if age is not None:
            point = Point(id="a", at=time.time() - age, disks={"scsi0": "local:replica"}, config=config)
            guest = contents.identity(VmConfig.parse(vmid, config))
            copies.append(contents.copy_of(Replica(job=f"{vmid}-0", vmid=vmid, guest=guest, points=(point,))))
    await store.write("replication.cfg", text)
    await store.publish(announcement.KEY, announcement.encode(filter(None, copies)))
    store._node = "n1"
    await store.publish(ERRORS_KEY, encode_errors(dict.fromkeys(("100-0", "102-0"), "no space left.")))
    return store


async def test_only_enabled_jobs_that_keep_no_fresh_replica_are_listed() -> None:
    store = await cluster()
    failed, overdue, empty = await find_problems(store, FreshnessReader(store), lambda id: False)
    assert failed.message == "The replication of VM 100 to node n2 failed: no space left."
    assert (failed.object.id, failed.values["job"]) == ("100", "100-0")
    assert overdue.message.endswith("on node n2: job 103-0 has missed its scheduled runs.")
    assert empty.message == "VM 104 has no recent replica on node n2: node n2 has no restore point yet."
    assert await find_problems(store, FreshnessReader(store), lambda id: True) == [failed, overdue]


async def test_a_job_that_silently_makes_no_restore_point_causes_a_notification() -> None:
    store, now = await cluster(), time.time()
    condition = OutdatedReplicas(store, FreshnessReader(store))
    assert await condition.find((), now) == ["103-0"]
    assert await condition.find(("100-0", "101-0"), now) == ["100-0", "103-0"], "until the job works again"
    assert await condition.find((), now + NO_REPLICA_S + 1) == ["101-0", "103-0", "104-0"]
    event = condition.event(["103-0"])
    assert event.data["jobs"] == [
        {
            "job": "103-0", "vmid": 103, "guest": "VM 103", "target": "n2",
            "state": "the replica is 150 min behind; job 103-0 has missed its scheduled runs",
        }
    ]  # fmt: skip
