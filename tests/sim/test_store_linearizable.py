"""Tests which histories the linearizability checker accepts and rejects."""

from __future__ import annotations

import pytest
import store_linearizable as checker

Op = checker.Operation


@pytest.mark.parametrize(
    ("history", "final", "holds"),
    [
        ([], None, True),
        ([Op("write", 0, 1, "a")], "a", True),
        ([Op("write", 0, 1, "a")], None, False),
        ([Op("write", 0, 1, "a"), Op("write", 2, 3, "b")], "b", True),
        ([Op("write", 0, 1, "a"), Op("write", 2, 3, "b")], "a", False),
        ([Op("write", 0, 3, "a"), Op("write", 2, 3, "b")], "a", True),
        ([Op("write", 0, 1, "a"), Op("write", 2, None, "b")], "a", True),
        ([Op("write", 0, None, "a"), Op("write", 2, 3, "b")], "a", True),
        ([Op("write", 0, 1, "a"), Op("write", 2, 9, "b"), Op("read", 3, 4, "b"), Op("read", 5, 6, "a")],
         "b", False),
        ([Op("write", 0, 1, "a"), Op("read", 2, 3, None)], "a", False),
        ([Op("write", 0, 1, "a"), Op("swap", 2, 3, "b", "a"), Op("failed swap", 4, 5, "c", "a")], "b", True),
        ([Op("write", 0, 1, "a"), Op("swap", 2, 3, "b", "a"), Op("swap", 2, 3, "c", "a")], "c", False),
        ([Op("write", 0, 1, "a"), Op("failed swap", 2, 3, "b", "a")], "a", False),
    ],
)  # fmt: skip
def test_the_checker_accepts_only_linearizable_histories(
    history: list[object], final: str | None, holds: bool
) -> None:
    assert checker.linearizable(history, final) is holds
