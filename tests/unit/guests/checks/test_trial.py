"""Tests for which backups a check can fail a restore test."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest
from driven_clock import hurry
from memory_store import MemoryStore

from kvorum.core.guest_errors import GuestError
from kvorum.guests.checks import trial
from kvorum.guests.checks.course import Result
from kvorum.guests.checks.probes import Probe
from kvorum.guests.model import checks
from kvorum.storage import Volume


async def test_a_check_judges_no_older_backup_and_runs_in_no_other_guest_s(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store, stored = MemoryStore("n1"), checks.Stored(checks.Check(command=("ready",)), tested=1000)
    await store.write("nodes/n1/lxc/100.conf", "")
    await checks.change(store, 100, lambda now: stored, "root@pam")
    monkeypatch.setattr(Probe, "run", run := AsyncMock(return_value=Result("it fails")))
    hurry(2000)

    async def judged(ctime: int, *, earlier: bool = False) -> str:
        backup = Volume(volid="", content="backup", format="", size=1, vmid=100, ctime=ctime, earlier=earlier)
        return await trial.judge(Mock(store=store), 999_990_000, backup, "it booted")

    assert await judged(2000, earlier=True) == f"{trial.NOT_CHECKED}: it booted" and not run.called
    assert (await judged(999)).startswith(trial.NOT_CHECKED), "the service may have been installed later"
    with pytest.raises(GuestError, match="it fails"):
        await judged(1000)
