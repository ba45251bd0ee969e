"""Tests that a memoized value is recomputed exactly when its inputs change."""

from __future__ import annotations

import pytest

from kvorum.core.memo import Memo, MemoEach


def test_a_value_is_computed_once_for_equal_inputs_and_again_for_others() -> None:
    made: list[str] = []

    def shout(text: str) -> str:
        made.append(text)
        return text.upper()

    kept = Memo(shout)
    assert [kept.of(text) for text in ("a", "a", "b", "b", "a")] == ["A", "A", "B", "B", "A"]
    assert made == ["a", "b", "a"], "one value is held, no more"


def test_a_failure_is_not_cached() -> None:
    kept = Memo(int)
    assert kept.of("1") == 1
    with pytest.raises(ValueError, match="x"):
        kept.of("x")
    assert kept.of("1") == 1


def test_each_key_has_its_own_value_until_it_is_dropped() -> None:
    made: list[tuple[int, str]] = []

    def shout(key: int, text: str) -> str:
        made.append((key, text))
        return f"{key} {text.upper()}"

    kept = MemoEach(shout)
    assert [kept.of(key, "a") for key in (1, 2, 1, 2)] == ["1 A", "2 A", "1 A", "2 A"]
    assert kept.of(2, "b") == "2 B"
    kept.keep_only({2})
    assert [kept.of(1, "a"), kept.of(2, "b")] == ["1 A", "2 B"]
    assert made == [(1, "a"), (2, "a"), (2, "b"), (1, "a")]
