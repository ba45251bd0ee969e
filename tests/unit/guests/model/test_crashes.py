"""Tests when a guest counts as crashed, and when its crashes are reported."""

from __future__ import annotations

from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.guests.model.registry import Registry
from kvorum.guests.model.status.crashes import KEPT_S, REPEAT_S, STAYS_DOWN_S, Crash, Crashes
from kvorum.guests.model.vm_config import VmConfig

CONFIG, KILLED, NOW = VmConfig.parse(100, "name: web\n"), Crash.of("gone", -9), 1_773_435_604


async def crashed(folder: Path) -> tuple[Registry, Crashes]:
    registry = Registry(MemoryStore("n1"))
    await registry.create(CONFIG, "root@pam")
    crashes = Crashes(registry, folder / "crashes.json", lambda: None)
    crashes.add(CONFIG, KILLED, NOW)
    return registry, crashes


@pytest.mark.parametrize(
    ("status", "reason"), [(-9, "memory was short"), (-11, "signal 11"), (1, "status 1"), (None, "asked")]
)
def test_the_reason_follows_from_the_exit_status(status: int | None, reason: str) -> None:
    assert reason in Crash.of("", status).reason


async def test_a_new_guest_with_the_same_id_has_not_crashed(tmp_path: Path) -> None:
    registry, crashes = await crashed(tmp_path)
    assert crashes.current(100) is not None
    await registry.remove(100, "root@pam")
    await registry.create(CONFIG, "root@pam")
    assert crashes.current(100) is None and await crashes.problems() == []
    assert crashes.describe(100) == {}


async def test_a_guest_that_keeps_crashing_is_summed_up_unless_it_stays_off(tmp_path: Path) -> None:
    _, crashes = await crashed(tmp_path)
    await crashes.mark_reported(*crashes.due(NOW), NOW)
    for later in (60, 120):
        crashes.add(CONFIG, KILLED, NOW + later)
        assert crashes.due(NOW + later) == []
        assert len(crashes.due(NOW + later + STAYS_DOWN_S)) == 1
        crashes.end(100)
        assert crashes.due(NOW + later + STAYS_DOWN_S) == []
    [summary] = crashes.due(NOW + REPEAT_S)
    assert summary.unreported == 2
    await crashes.mark_reported(summary, NOW + REPEAT_S)
    crashes.prune(NOW + 2 * REPEAT_S)
    assert crashes.describe(100) == {"kvorum-last-crash": {"time": NOW + 120, "cause": "killed", "number": 9}}
    crashes.prune(NOW + 120 + KEPT_S)
    await crashes.save()
    assert (tmp_path / "crashes.json").read_text() == "[]"


async def test_a_damaged_file_marks_no_guest(tmp_path: Path) -> None:
    registry, _ = await crashed(tmp_path)
    (tmp_path / "crashes.json").write_text("[{")
    await (crashes := Crashes(registry, tmp_path / "crashes.json", lambda: None)).load()
    assert crashes.current(100) is None
