"""Tests that notifications which can't be delivered appear in the list of problems."""

from __future__ import annotations

from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.notifications import Event
from kvorum.notifications.problems import undelivered
from kvorum.notifications.states import TargetStates
from kvorum.notifications.waiting import Waiting
from kvorum.notifications.wording import notification


@pytest.mark.parametrize(
    ("target", "attempts", "is_listed"),
    [("mail-to-root", 1, True), ("mail-to-root", 0, False), ("removed", 1, False), ("off", 1, False)],
)
async def test_an_enabled_target_is_listed_once_after_a_failure(
    target: str, attempts: int, is_listed: bool, tmp_path: Path
) -> None:
    store = MemoryStore("n1")
    await store.write("notifications.cfg", "sendmail: off\n\tmailto a@example.org\n\tdisable true\n")
    text, _ = notification(Event("test", "info", {}, {"target": target}), 0, lambda name: None, {})
    queue = [Waiting(id, target, text, 0.0, attempts=attempts) for id in "ab"]
    problems = await undelivered(store, queue, TargetStates(tmp_path / "states", store))
    assert [problem.values["target"] for problem in problems] == [target] * is_listed
