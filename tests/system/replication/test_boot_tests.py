"""Tests that replicas are started as test VMs on a schedule."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from guests_world import World
from replication_world import Replication
from skips import require_qemu

from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.notifications import Event
from kvorum.notifications.wording import notification
from kvorum.replication.jobs import boot_tests
from kvorum.replication.jobs.boot_tests import BootTests, Result, due, read_results
from kvorum.replication.records.config import Job

HOUR = 3600.0


def job(id: str, event: str) -> Job:
    schedule = CalendarEvent.parse(event) if event else None
    return Job(id=id, vmid=100, target="n2", source="n1", event=None, boot_test=schedule)


def test_the_replica_that_has_waited_longest_is_tested_next() -> None:
    jobs = [job("100-0", "hourly"), job("101-0", "hourly"), job("102-0", ""), job("103-0", "hourly")]
    results = {id: Result(job=id, since=since) for id, since in (("100-0", 2 * HOUR), ("101-0", HOUR))}
    chosen = due(jobs, results, 10 * HOUR)
    assert chosen is not None and chosen.id == "101-0"
    assert due(jobs, results, HOUR + 60) is None


def test_a_test_in_the_repeated_hour_is_not_due_again_at_once(summer_time_ends: float) -> None:
    jobs, results = [job("100-0", "02:30")], {"100-0": Result(job="100-0", since=summer_time_ends + 60)}
    assert due(jobs, results, summer_time_ends + 120) is None
    assert due(jobs, results, summer_time_ends + HOUR / 2) == jobs[0]


@pytest.fixture
async def replication(tmp_path: Path) -> AsyncIterator[Replication]:
    require_qemu()
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    replication = Replication(world)
    await replication.setup()
    yield replication
    await replication.close()
    await world.close()


async def test_a_replica_is_started_and_its_test_vm_removed(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    observed = []

    async def observe(manager: GuestManager, vmid: int) -> str:
        guest = manager.require_running(vmid)
        observed.append((guest.config.name, dict(guest.config.nics)))
        if len(observed) > 1:
            raise KvorumError("the VM stopped by itself")
        return "the guest agent answered"

    monkeypatch.setattr(boot_tests.boot, "wait_for_boot", observe)
    await replication.run()
    node, free = replication.world.nodes["n2"], [1 << 20]
    events: list[Event] = []

    async def notify(event: Event) -> None:
        events.append(event)

    folder = node.paths.state / "tests"
    tests = BootTests(
        node.manager, node.storages, node.unfinished, replication.replicas, folder, notify, lambda: free[0]
    )
    with pytest.raises(
        KvorumError, match="not enough resources for a boot test: the VM needs 32 MiB of memory"
    ):
        await tests.test("100-0", replication.log)
    free[0] = 1 << 40
    assert (await tests.test("100-0", replication.log)).ok
    await tests._poll()
    assert read_results(node.store)["100-0"].text == "the guest agent answered"
    for _ in range(2):
        failed = await tests.test("100-0", replication.log)
        assert not failed.ok and failed.text == "the VM stopped by itself"
    [event] = events  # the second failure is not reported again
    assert (event.type, event.data["vmid"], event.data["error"]) == ("replica-boot-test", 100, failed.text)
    assert "VM 100" in notification(event, 0, lambda name: None, {})[0].title
    # The schedule starts a test, and the last result stays visible meanwhile.
    await replication.world.shared.write("replication.cfg", "local: 100-0\n\ttarget n2\n\tboot-test *:*:*\n")
    tests._write(Result(job="100-0", since=1.0))
    await tests._poll()
    assert tests._current_test is not None
    await tests._current_test
    assert len(observed) == 4
    assert observed[0][0].startswith("replica-test-") and observed[0][1] == {}
    assert node.manager.registry.vmids() == [] and not node.manager.all_running()
    assert len(list(replication.world.root.glob("local/images/9*/*"))) == 0


@pytest.mark.parametrize("reason", ["no restore point", "no memory"])
async def test_a_replica_that_cant_be_tested_delays_no_other(
    replication: Replication, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    async def obstacle(job: str) -> str:
        if job == "100-0" and reason == "no restore point":
            raise KvorumError(reason)
        return reason if job == "100-0" else ""

    async def test(job: str, log: object) -> None:
        tested.append(job)

    tested: list[str] = []
    node, ids = replication.world.nodes["n2"], ("100-0", "101-0")
    tests = node.services.get(BootTests)
    monkeypatch.setattr(tests, "memory_error", obstacle)
    monkeypatch.setattr(tests, "test", test)
    text = "\n".join(f"local: {id}\n\ttarget n2\n\tboot-test hourly\n" for id in ids)
    await replication.world.shared.write("replication.cfg", text)
    for id in ids:
        tests._write(Result(job=id, since=HOUR))
    await tests._poll()
    assert tests._current_test is not None
    await tests._current_test
    assert tested == ["101-0"]
