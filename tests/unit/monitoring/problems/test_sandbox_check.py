"""Tests that a node which can't confine programs says so."""

from __future__ import annotations

import pytest

from kvorum.core import sandbox_launcher
from kvorum.monitoring.problems.checks import sandbox


@pytest.mark.parametrize(("may_confine", "codes"), [(True, []), (False, ["sandbox-unavailable"])])
async def test_mere_limits_are_a_problem(
    monkeypatch: pytest.MonkeyPatch, may_confine: bool, codes: list[str]
) -> None:
    monkeypatch.setattr(sandbox_launcher, "may_confine", lambda: may_confine)
    assert [problem.code for problem in await sandbox.check("n1")] == codes
