"""Tests that after any failed step of a migration the guest exists exactly once and nothing is left over."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.guests.model.fit import Node, Offer
from kvorum.guests.operations.migration.request import DiskRequest, Request, TargetFacts, problems
from kvorum.guests.operations.migration.sequence import Do, Outcome, State, begin, step
from kvorum.storage.model import StorageStatus

outcomes = st.lists(st.sampled_from(list(Outcome)), min_size=40, max_size=40)


def walk(state: State, results: list[Outcome]) -> tuple[State, list[tuple[Do, Outcome]], bool]:
    """Runs a migration with the given step outcomes. Also returns whether the configuration really moved."""
    trace: list[tuple[Do, Outcome]] = []
    moved = False
    for result in [*results, *[Outcome.DONE] * 20]:
        if (current := state.current) is None:
            return state, trace, moved
        outcome = result
        if current is Do.COMMIT:
            moved = outcome is Outcome.DONE or (outcome is Outcome.UNKNOWN and len(trace) % 2 == 0)
        elif current is Do.SETTLE and outcome is not Outcome.UNKNOWN:
            outcome = Outcome.DONE if moved else Outcome.FAILED
        elif outcome is Outcome.UNKNOWN and current is not Do.SETTLE:
            outcome = Outcome.FAILED
        trace.append((current, outcome))
        state = step(state, outcome)
    raise AssertionError(f"no end: {trace}")


@given(st.booleans(), st.booleans(), outcomes)
def test_the_guest_never_runs_twice_and_is_never_lost(
    online: bool, local: bool, results: list[Outcome]
) -> None:
    state, trace, moved = walk(begin(online=online, local_disks=local), results)
    done = [action for action, _ in trace]
    assert state.committed is moved
    if moved:
        assert not {Do.RESUME_SOURCE, Do.ABORT_TARGET, Do.UNLOCK, Do.CANCEL_DISKS} & set(done)
        if online:
            assert Do.RESUME_TARGET in done and (Do.STOP_SOURCE in done) == local
    else:
        assert not {Do.RESUME_TARGET, Do.STOP_SOURCE, Do.FREE_DISKS} & set(done)
        assert (Do.UNLOCK in done) == (Do.LOCK in done)
        assert (Do.ABORT_TARGET in done) == (Do.PREPARE in done)
        assert (Do.RESUME_SOURCE in done) == (Do.SEND in done)
        if Do.RESUME_SOURCE in done:
            assert done.index(Do.ABORT_TARGET) < done.index(Do.RESUME_SOURCE)
    for action in (Do.RESUME_TARGET, Do.RESUME_SOURCE):
        if action in done and Do.SETTLE in done:
            last = max(index for index, name in enumerate(done) if name is Do.SETTLE)
            assert last < done.index(action)


def test_the_steps_of_a_live_migration_with_local_disks() -> None:
    names = [action.name for action in begin(online=True, local_disks=True).remaining]
    assert names == [
        "CHECK", "LOCK", "PREPARE", "MIRROR", "SEND", "FINISH_DISKS", "FINISH_MEMORY",
        "COMMIT", "RESUME_TARGET",
        "STOP_SOURCE", "FREE_DISKS",
    ]  # fmt: skip


def test_only_local_disks_need_a_pause_before_the_last_memory_and_a_wait_at_the_end() -> None:
    names = [action.name for action in begin(online=True, local_disks=False).remaining]
    assert names == ["CHECK", "LOCK", "PREPARE", "SEND", "COMMIT", "RESUME_TARGET"]


ONE_GIB_FREE = StorageStatus(total=2 << 30, used=1 << 30, avail=1 << 30)


@pytest.mark.parametrize(
    ("thin_size", "thin_storages", "format", "fits"),
    [
        (1 << 20, ["big"], "raw", True),
        (0, ["big"], "raw", True),
        (1 << 20, ["big"], "qcow2", True),
        (1 << 20, [], "qcow2", False),
        (None, ["big"], "qcow2", False),
        (3 << 29, ["big"], "qcow2", False),
    ],
)
def test_a_disk_counts_with_its_data_only_if_its_copy_is_thin(
    thin_size: int | None, thin_storages: list[str], format: str, fits: bool
) -> None:
    disk = DiskRequest(
        key="scsi0", volid="big:100/a", storage="big", format=format, size=2 << 30, shared=False,
        thin_size=thin_size,
    )  # fmt: skip
    request = Request(vmid=100, source="n1", token="t", online=False, config="", disks=[disk])
    facts = TargetFacts(
        node=Node("n2"), storages={}, space={"big": ONE_GIB_FREE}, thin_storages=thin_storages, owner="n1"
    )
    assert ("not enough space" not in str(problems(request, facts))) is fits


def test_all_obstacles_are_reported_at_once() -> None:
    disks = [
        DiskRequest(key="scsi0", volid="big:100/a", storage="big", format="raw", size=2 << 30, shared=False),
        DiskRequest(key="scsi1", volid="gone:100/b", storage="gone", format="raw", size=1, shared=True),
    ]
    request = Request(
        vmid=100, source="n1", token="t", online=True,
        config="vga: qxl\nscsi0: big:100/a\nscsi1: gone:100/b\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr9\n",
        disks=disks, bridges={"net0": "vmbr9"},
        machine="pc-i440fx-10.0", accelerator="kvm", version="10.0.2", memory_mib=4096,
    )  # fmt: skip
    node = Node(
        "n2", Offer("tcg", "no /dev/kvm", bridges=frozenset()), qemu_version="7.2.0", has_spice=False,
        machine_types=["pc-i440fx-7.2"], storage_errors={"gone": "storage 'gone' does not exist"},
    )  # fmt: skip
    facts = TargetFacts(
        node=node, storages={}, space={"big": ONE_GIB_FREE}, busy=True, owner="n3", memory_free_mib=100
    )
    text = "\n".join(problems(request, facts))
    for part in ("runs on node 'n2'", "belongs to node 'n3'", "'gone' does not exist",
                 "but 2.0 GiB are needed",
                 "bridge 'vmbr9'", "does not support the machine type 'pc-i440fx-10.0'", "KVM", "100 MiB",
                 "install qemu-system-modules-spice there"):  # fmt: skip
        assert part in text
