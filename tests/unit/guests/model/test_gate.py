"""Tests the gate's rules for quorum, locks and readers. ``tables/test_operations.py`` has the features."""

from __future__ import annotations

import contextlib

import msgspec
import pytest
from memory_store import MemoryStore
from patient_loop import fast_forward

from kvorum.core.errors import Failure, NoQuorum
from kvorum.core.guest_errors import GuestLocked
from kvorum.guests.model.gate import Gate, Kind, Operation
from kvorum.guests.model.registry import Registry, config_path

WITHOUT_DISKS = {
    *(Kind.STOP, Kind.SHUTDOWN, Kind.REBOOT, Kind.RESET, Kind.SUSPEND, Kind.RESUME, Kind.UNFREEZE),
    *(Kind.UNLOCK, Kind.DESCRIBE_SNAPSHOT, Kind.REPLUG),
}
WITHOUT_QUORUM = {
    *(Kind.RESET, Kind.SUSPEND, Kind.RESUME, Kind.READ_DISKS, Kind.CLEAN_UP, Kind.UNFREEZE, Kind.DEPART),
    Kind.REPLUG,
}


def operation(kind: Kind) -> Operation:
    return Operation(kind, 100, kind.rules.origins[0])


async def start_reader(gate: Gate) -> list[str]:
    """Starts a reader of VM 100. Returns a list that gets the reason when the reader has to give way."""
    reading, stack, reasons = operation(Kind.READ_DISKS), contextlib.ExitStack(), []

    async def give_way(reason: str) -> None:
        reasons.append(reason)
        stack.close()

    async with gate.hold(reading):
        stack.enter_context(gate.job(reading, give_way))
    return reasons


@pytest.mark.parametrize("kind", Kind, ids=lambda kind: kind.name)
async def test_only_a_few_kinds_run_without_quorum(kind: Kind) -> None:
    store = MemoryStore("n1")
    gate = Gate(Registry(store), list)
    await store.write(kind.rules.types[0].config_path("n1", 100), "")
    store.set_membership(msgspec.structs.replace(store.membership, quorate=False))
    try:
        async with gate.hold(operation(kind)):
            assert kind in WITHOUT_QUORUM
    except NoQuorum as error:
        assert kind not in WITHOUT_QUORUM and error.failure is Failure.TRY_AGAIN
    assert gate.busy(100) is None


@pytest.mark.parametrize(
    "kind",
    [kind for kind in Kind if kind not in (Kind.READ_DISKS, Kind.FILE_SYSTEMS, Kind.CHANGE_IMAGE)],
    ids=lambda k: k.name,
)
async def test_a_reader_gives_way_to_whatever_needs_the_disks(kind: Kind) -> None:
    fast_forward(1000)
    gate = Gate(Registry(MemoryStore("n1")), list)
    reasons = await start_reader(gate)
    assert gate.busy(100) is None
    async with gate.hold(operation(kind)):
        assert len(reasons) == (kind not in WITHOUT_DISKS)
        assert gate.use_count(100) == (kind not in {*WITHOUT_DISKS, Kind.BACKUP, Kind.CLONE})


async def test_a_refused_operation_does_not_disturb_a_reader() -> None:
    store = MemoryStore("n1")
    gate = Gate(Registry(store), list)
    await store.write(config_path("n1", 100), "lock: clone\n")
    reasons = await start_reader(gate)
    with pytest.raises(GuestLocked, match=r"locked \(clone\)"):
        async with gate.hold(operation(Kind.START)):
            pass
    assert not reasons and gate.use_count(100) == 0


@pytest.mark.parametrize("kind", [Kind.BACKUP, Kind.ROLLBACK_TO_POINT], ids=lambda kind: kind.name)
async def test_beside_a_long_job_a_reader_gives_way_only_to_that_job(kind: Kind) -> None:
    fast_forward(1000)
    gate, job = Gate(Registry(MemoryStore("n1")), list), operation(kind)
    with contextlib.ExitStack() as stack:
        async with gate.hold(job):
            stack.enter_context(gate.job(job))
        reasons = await start_reader(gate)
        async with gate.hold(operation(Kind.CLEAN_UP)):
            assert not reasons
        async with gate.hold(job):
            assert len(reasons) == 1
