"""Tests that a memoized value is recomputed exactly when its inputs change."""

from __future__ import annotations

import pytest

from kvorum.core.memo import Memo, MemoEach


def test_a_value_is_computed_once_for_equal_inputs_and_again_for_others() -> None:
    calls: list[str] = []

    def shout(text: str) -> str:
        calls.append(text)
        return text.upper()

    memo = Memo(shout)
    assert [memo.of(text) for text in ("a", "a", "b", "b", "a")] == ["A", "A", "B", "B", "A"]
    assert calls == ["a", "b", "a"], "only one value is cached"


def test_a_failure_is_not_cached() -> None:
    memo = Memo(int)
    assert memo.of("1") == 1
    with pytest.raises(ValueError, match="x"):
        memo.of("x")
    assert memo.of("1") == 1


def test_each_key_has_its_own_value_until_it_is_dropped() -> None:
    calls: list[tuple[int, str]] = []

    def shout(key: int, text: str) -> str:
        calls.append((key, text))
        return f"{key} {text.upper()}"

    memo = MemoEach(shout)
    assert [memo.of(key, "a") for key in (1, 2, 1, 2)] == ["1 A", "2 A", "1 A", "2 A"]
    assert memo.of(2, "b") == "2 B"
    memo.keep_only({2})
    assert [memo.of(1, "a"), memo.of(2, "b")] == ["1 A", "2 B"]
    assert calls == [(1, "a"), (2, "a"), (2, "b"), (1, "a")]
