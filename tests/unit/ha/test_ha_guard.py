"""Tests how the LRM handles its watchdog when the device fails."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

from kvorum.ha.daemons.guard import Guard


def test_a_watchdog_that_can_not_be_fed_is_closed_but_stays_armed(
    tmp_path: Path,
) -> None:
    guard = Guard("/dev/null", tmp_path, lambda: 0.0)
    guard.disk = Mock(problem="")
    guard.watchdog = watchdog = Mock(**{"feed.side_effect": OSError("I/O error")})
    guard.protect(SimpleNamespace(holds=lambda now: True), needed=True, fast=False)
    assert guard.watchdog is None
    assert [call[0] for call in watchdog.method_calls] == ["feed", "leave_armed"]
