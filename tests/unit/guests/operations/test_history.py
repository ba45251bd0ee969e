"""Tests the plan and the comparison with which a migration copies snapshots."""

from __future__ import annotations

import random

import pytest

from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.migration import history
from kvorum.guests.operations.migration.differences import BLOCK_BYTES, runs
from kvorum.guests.operations.migration.history import EMPTY, PRESENT

DISK = "local:100/vm-100-disk-0.qcow2"


def states(present: str, **snapshots: tuple[str, int, bool]) -> dict[str, str]:
    """Each snapshot is its parent, its time, and whether it has the disk."""
    sections = (
        f"[{name}]\nsnaptime: {time}\n" + bool(parent) * f"parent: {parent}\n" + has * f"scsi0: {DISK}\n"
        for name, (parent, time, has) in snapshots.items()
    )
    text = f"parent: {present}\nscsi0: {DISK}\n{''.join(sections)}"
    return history.states(VmConfig.parse(100, text), DISK)


def test_a_parent_comes_first_even_if_the_clock_went_back() -> None:
    found = states("cc", cc=("bb", 1, True), bb=("aa", 5, False), aa=("", 9, True), dd=("aa", 10, True))
    assert list(found.items()) == [("aa", ""), ("cc", "aa"), ("dd", "aa"), (PRESENT, "cc")]
    assert history.first_branch(found) == "dd"


def test_a_loop_of_parents_ends() -> None:
    assert list(states("aa", aa=("bb", 1, True), bb=("aa", 2, True))) == ["aa", "bb", PRESENT]


def test_a_state_that_is_smaller_than_all_snapshots_begins_empty() -> None:
    origins, sizes = {"big": "", PRESENT: ""}, {"big": 2, PRESENT: 1}
    steps = history.steps(origins, sizes, any_rollback=True)
    assert [(step.base, step.rolls_back) for step in steps] == [(EMPTY, False), (EMPTY, True)]
    with pytest.raises(GuestError, match="larger in snapshot 'big'"):
        history.steps(origins, sizes, any_rollback=False)


@pytest.mark.parametrize("seed", range(20))
def test_the_runs_turn_the_old_text_into_the_new_one_and_leave_equal_blocks_out(seed: int) -> None:
    rng, size = random.Random(seed), 20 * BLOCK_BYTES + 512
    old, new = (b"".join(bytes([rng.randrange(3)]) * BLOCK_BYTES for _ in range(21))[:size] for _ in "ab")
    result = bytearray(old)
    for offset, length, data in runs(new, old):
        assert all(old[at] != new[at] for at in range(offset, offset + length, BLOCK_BYTES))
        assert data == (0 not in new[offset : offset + length])
        result[offset : offset + length] = new[offset : offset + length] if data else bytes(length)
    assert result == new
