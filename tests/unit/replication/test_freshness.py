"""Tests the one fact about each replica: it has everything, is behind, or is unusable."""

from __future__ import annotations

import msgspec
import pytest
from memory_store import MemoryStore

from kvorum.guests.model.registry import config_path
from kvorum.guests.model.vm_config import VmConfig
from kvorum.replication.records import announcement, contents, failover, primary
from kvorum.replication.records.age_limit import is_too_old
from kvorum.replication.records.freshness import Freshness, Mark, Neglect, Unusable
from kvorum.replication.records.freshness_reader import (
    ERRORS_KEY,
    FreshnessReader,
    encode_errors,
    mark_path,
    read_mark,
)
from kvorum.replication.records.replica import Point, Replica
from kvorum.store import Member, Membership, Write

AT = 1_800_000_000.0
CONFIG = "smbios1: uuid=0f0e0d0c-0000-4000-8000-000000000001\nscsi0: local:100/vm-100-disk-0.qcow2\n"
JOB = "local: 100-0\n\ttarget n2\n"
MARK = msgspec.json.encode(Mark(node="n1", points={"100-0": AT})).decode()


def members(*online: str) -> Membership:
    nodes = tuple(Member(name, number, "", name in online) for number, name in enumerate(("n1", "n2", "n3")))
    return Membership("lab", nodes, True, 1)


async def states(
    config: str = CONFIG,
    job: str = JOB,
    mark: str = "",
    *,
    after_s: float = 30,
    off: str = "",
    at: float = AT,
) -> tuple[Freshness, ...]:
    """Returns what n2 knows about VM 100 on n1. n2 has a restore point of ``CONFIG``, unless ``at`` is 0."""
    store = MemoryStore("n2", members(*{"n1", "n2", "n3"} - {off}))
    files = {config_path("n1", 100): config, "replication.cfg": job, mark_path(100): mark}
    await store.transact([Write.of(path, text) for path, text in files.items() if text])
    point = Point(id="a", at=at, disks={"scsi0": "local:100/replica"}, config=CONFIG)
    guest = contents.identity(VmConfig.parse(100, CONFIG))
    copy = contents.copy_of(Replica(job="100-0", vmid=100, guest=guest, points=(point,) if at else ()))
    await store.publish(announcement.KEY, announcement.encode([copy] if copy else []))
    return FreshnessReader(store).of(100, AT + after_s)


async def test_a_replica_is_behind_by_the_age_of_its_restore_point() -> None:
    (state,) = await states()
    assert (state.state, state.behind_s(AT + 30), state.neglect) == ("behind", 30, None)
    assert state.text(AT + 900) == "the replica is 15 min behind"
    assert not is_too_old(state.behind_s(AT + 30), 31) and not is_too_old(10**6, None)
    assert is_too_old(state.behind_s(AT + 30), 30) and is_too_old(0, 0)


async def test_a_disabled_job_keeps_its_schedule_for_the_default_limit() -> None:
    (state,) = await states(job=f"{JOB}\tdisable 1\n\tschedule */30\n", after_s=40 * 86400)
    assert state.default_limit_s == 86400 + 3600
    assert is_too_old(state.behind_s(AT + 40 * 86400), state.default_limit_s)


async def test_a_marked_replica_has_everything_also_after_the_guests_node_has_died() -> None:
    (state,) = await states(mark=MARK, after_s=10**6, off="n1")
    assert (state.state, state.behind_s(AT + 10**6), state.neglect) == ("complete", 0, None)
    assert state.loses_nothing and not is_too_old(None, 0)


async def test_a_replica_falls_behind_only_from_the_withdrawal_of_its_mark() -> None:
    started = AT + 10**6
    withdrawn = msgspec.json.encode(Mark(node="n1", points={"100-0": AT}, until=started)).decode()
    (state,) = await states(mark=withdrawn, after_s=10**6 + 20)
    assert (state.state, state.behind_s(started + 20), state.neglect) == ("behind", 20, None)


@pytest.mark.parametrize("mark", [MARK.replace("n1", "n3"), MARK.replace("100-0", "100-1"), "{", "[]"])
async def test_a_mark_counts_only_for_its_node_and_its_job(mark: str) -> None:
    assert (await states(mark=mark))[0].state == "behind"


@pytest.mark.parametrize("at", [AT - 1, AT + 1])
async def test_a_mark_counts_only_for_its_restore_point(at: float) -> None:
    assert (await states(mark=MARK, at=at))[0].state == "behind"


@pytest.mark.parametrize(
    ("config", "off", "at", "reason"),
    [
        (CONFIG, "", 0, Unusable.NO_POINT),
        (CONFIG, "n2", AT, Unusable.TARGET_OFF),
        (CONFIG + "scsi1: local:100/vm-100-disk-1.qcow2\n", "", AT, Unusable.LACKS_DISK),
        (CONFIG.replace("disk-0", "disk-1"), "", AT, Unusable.DISK_REPLACED),
        (CONFIG.replace("0001", "0002"), "", AT, Unusable.OTHER_GUEST),
        ("memory: 32\n", "", AT, Unusable.NO_DISKS),
        ("", "", AT, Unusable.NO_DISKS),
    ],
)
async def test_an_unusable_replica_says_why_despite_a_mark(
    config: str, off: str, at: float, reason: Unusable
) -> None:
    (state,) = await states(config, mark=MARK, off=off, at=at)
    assert (state.state, state.unusable, state.loses_nothing) == ("unusable", reason, False)
    assert state.text(AT) == f"the replica is unusable, because {state.unusable_text}"


async def test_an_excluded_disk_is_named_but_not_missed() -> None:
    (state,) = await states(CONFIG + "scsi1: local:100/vm-100-disk-1.qcow2,replicate=0\n")
    assert state.usable and state.excluded == ("scsi1",)


async def test_a_new_target_has_nothing_and_the_former_one_keeps_a_replica_without_a_job() -> None:
    new, former = await states(job=JOB.replace("n2", "n3"))
    assert (new.node, new.unusable, new.neglect) == ("n3", Unusable.OTHER_TARGET, None)
    assert (former.node, former.usable, former.neglect) == ("n2", True, Neglect.NO_JOB)


@pytest.mark.parametrize(
    ("job", "after_s", "neglect"),
    [
        ("", 0, Neglect.NO_JOB),
        (JOB + "\tdisable 1\n", 0, Neglect.DISABLED),
        (JOB + "\tremove_job full\n", 0, Neglect.REMOVING),
        (JOB + "\tschedule never ever\n", 0, Neglect.NO_SCHEDULE),
        (JOB, 1799, None),
        (JOB, 1801, Neglect.OVERDUE),
        (JOB + "\tschedule *:*:0/5\n", 600, None),
        (JOB + "\tschedule *:*:0/5\n", 606, Neglect.OVERDUE),
    ],
)
async def test_a_replica_says_whether_a_job_keeps_it_fresh(
    job: str, after_s: float, neglect: Neglect | None
) -> None:
    (state,) = await states(job=job, after_s=after_s)
    assert state.usable and state.neglect is neglect and bool(state.neglect_text) == bool(neglect)


async def test_every_node_knows_that_a_job_fails() -> None:
    store = MemoryStore("n1", members("n1", "n2"))
    await store.transact([Write.of(config_path("n1", 100), CONFIG), Write.of("replication.cfg", JOB)])
    await store.publish(ERRORS_KEY, encode_errors({"100-0": "No space left."}))
    (state,) = FreshnessReader(store).of(100)
    assert (state.neglect, state.neglect_text) == (Neglect.FAILING, "job 100-0 fails: No space left")


@pytest.mark.parametrize("until", ["1e300", "-1e300", str(AT * 1000)])
async def test_a_mark_with_an_impossible_time_counts_for_nothing(until: str) -> None:
    (state,) = await states(mark=MARK.replace("null", until))
    assert (state.state, state.behind_s(AT + 30)) == ("behind", 30)


async def test_records_that_are_not_utf8_count_as_missing() -> None:
    store = MemoryStore("n1")
    for path in (mark_path(100), primary.path(100)):
        await store.transact([Write(path, b'{"node": "\xe4", "job": "\xe4"}')])
    assert read_mark(store, 100) is None and failover.read(store, 100) is None
