"""Tests how recovery decides about a guest whose hibernation or resume was interrupted."""

from __future__ import annotations

import pytest

from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.snapshot_tree import awake
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.hibernate import state
from kvorum.guests.operations.vm.hibernate.state import SUSPENDING, CleanupAction

SAVED = {"vmstate": "local:100/vm-100-state-suspend-2026-11-28.raw", "runningmachine": "pc-i440fx-10.0",
         "runningcpu": "qemu64"}  # fmt: skip


@pytest.mark.parametrize(
    ("lock", "status", "needs_resume", "expected"),
    [
        (SUSPENDED, None, False, CleanupAction.NOTHING),
        (SUSPENDED, "postmigrate", True, CleanupAction.END_QEMU),
        (SUSPENDED, "paused", True, CleanupAction.END_QEMU),
        (SUSPENDED, "inmigrate", True, CleanupAction.END_QEMU),
        (SUSPENDED, "running", False, CleanupAction.DISCARD_MEMORY),
        (SUSPENDING, None, False, CleanupAction.ABORT),
        (SUSPENDING, "running", True, CleanupAction.ABORT),
        (SUSPENDING, "postmigrate", True, CleanupAction.ABORT),
        (None, "paused", True, CleanupAction.RESUME),
        (None, "paused", False, CleanupAction.NOTHING),
        (None, "running", False, CleanupAction.NOTHING),
        ("backup", None, False, CleanupAction.NOTHING),
    ],
)
def test_the_recovery_step_follows_from_the_lock_and_qemu(
    lock: str | None, status: str | None, needs_resume: bool, expected: CleanupAction
) -> None:
    assert state.cleanup_action(lock, status, needs_resume) is expected


def test_a_guest_with_completely_saved_memory_waits_for_the_store() -> None:
    assert state.may_be_committed(SUSPENDING, "postmigrate") and state.may_be_committed(SUSPENDED, "paused")
    assert not state.may_be_committed(SUSPENDING, "finish-migrate"), "nobody can have decided yet"
    assert not state.may_be_committed(None, "paused") and not state.may_be_committed("snapshot", "paused")


def test_suspending_and_resuming_restores_the_configuration() -> None:
    before = VmConfig.parse(100, "memory: 64\nname: a\n[one]\nmemory: 64\nvmstate: local:100/x.raw\n")
    hibernated = state.suspended(state.begun(before), SAVED)
    assert hibernated.lock == "suspended" and str(state.need_memory(hibernated)) == SAVED["vmstate"]
    assert awake(hibernated).document.render() == before.document.render()
    assert state.unlocked(state.begun(before)).document.render() == before.document.render()


def test_a_lock_without_memory_is_reported_with_the_remedy() -> None:
    config = VmConfig.parse(100, "lock: suspended\n")
    with pytest.raises(GuestError, match=r"'vmstate' is missing.*qm unlock 100"):
        state.need_memory(config)
    assert awake(config).lock is None
