"""Tests that failing, overdue and unusable replication jobs are reported."""

from __future__ import annotations

import time
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from memory_store import MemoryStore

from kvorum.core import clock
from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.guests.model.registry import config_path
from kvorum.guests.model.vm_config import VmConfig
from kvorum.notifications import outages
from kvorum.replication.jobs import notice, schedule
from kvorum.replication.jobs.problems import NO_REPLICA_S, CatchUps, OutdatedReplicas, find_problems
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records import announcement, contents, reports
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness_reader import (
    CATCH_UP_KEY,
    ERRORS_KEY,
    FreshnessReader,
    encode_errors,
)
from kvorum.replication.records.replica import Point, Replica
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
    assert empty.message == "VM 104 has no recent replica on node n2: node n2 has no replica yet."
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


async def test_catching_up_is_progress_until_it_stalls(monkeypatch: pytest.MonkeyPatch) -> None:
    store, now, codes = await cluster(), 0.0, list[str]()
    catch_ups = CatchUps(store, FreshnessReader(store))
    monkeypatch.setattr(clock, "now", lambda: now)
    for percent in (1, 2, 2):
        now += outages.STALL_S
        await store.publish(CATCH_UP_KEY, msgspec.msgpack.encode({"100-0": percent}))
        codes += [each.code for each in await catch_ups.problems()]
    assert codes == ["replica-catching-up", "replica-catching-up", "replica-stalled"]


async def test_a_job_that_still_fails_after_its_targets_outage_is_news() -> None:
    job, follows = jobs(await cluster())["100-0"], []
    assert job.event is not None
    state, _ = schedule.step(schedule.State(), schedule.Configured({job.id: job.event}), 0)
    for excuse in [schedule.Excuse.TARGET_OFF] * 5 + [schedule.Excuse.TARGET_STARTING] * 5 + [None] * 9:
        state, _ = schedule.step(state, schedule.Ended(job.id, error="no", excuse=excuse), 0)
        assert state.jobs[job.id].is_catching_up == (excuse is schedule.Excuse.TARGET_STARTING)
        if event := notice.failed(job, "VM 100", state.jobs[job.id], "n1", 0):
            follows.append(event.follows)
    assert follows == ["n2", ""]


@pytest.mark.parametrize(
    ("error", "starting", "shown"),
    [
        (NoQuorum("no quorum"), b"n2", "node 'n2' is still starting"),
        (NoQuorum("no quorum"), b"", "no quorum"),
        (KvorumError("no space"), b"n2", "no space"),
    ],
)
async def test_only_the_refusals_of_a_starting_target_are_excused(
    error: KvorumError, starting: bytes, shown: str
) -> None:
    store, remote = await cluster(), KvorumError(str(error)).with_cause(error.cause)
    await store.write("replication.cfg", "local: 100-0\n\ttarget n2\n")
    await store.publish(outages.KEY, starting)
    runner = Runner(store, Mock(run=AsyncMock(side_effect=remote)), Mock(), AsyncMock(), AsyncMock(), Mock())
    with pytest.raises(KvorumError, match=shown):
        await runner.run("100-0", lambda line: None)
    assert ("catching_up" in runner.status("100-0")) == (shown != str(error))


async def test_a_synchronous_job_can_stall_without_an_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    store, now = await cluster(), 0.0
    await store.write("replication.cfg", "local: 101-0\n\ttarget n2\n\tmode sync\n")
    await store.publish(reports.KEY, reports.encode({"101-0": reports.Report(reports.SyncState.CATCHING_UP)}))
    catch_ups = CatchUps(store, FreshnessReader(store))
    monkeypatch.setattr(clock, "now", lambda: now)
    assert await catch_ups.problems() == await catch_ups.problems() == [], "no node has returned"
    now += outages.STALL_S
    assert [each.code for each in await catch_ups.problems()] == ["replica-stalled"]
