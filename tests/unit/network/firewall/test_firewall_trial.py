"""Tests that undoing a change on trial leaves later changes alone."""

import pytest

from kvorum.network.firewall.trial import Texts, extended


def text(words: str) -> bytes:
    return "".join(f"{word}\n" for word in words.split()).encode()


@pytest.mark.parametrize(
    ("before", "after", "now", "expected"),
    [
        ("a b", "a X b", "a X b", "a b"),
        ("a b", "a X b", "new a X b c", "new a b c"),
        ("a b c", "a c", "new a c d", "new a b c d"),
        ("a b c", "b c", "b c d", "a b c d"),
        ("a b c", "a X c", "a X new c", "a b new c"),
        ("a b c", "a X c", "a mended c", "a mended c"),
        ("a b c", "c a b", "c a b d", "a b c d"),
        ("", "[RULES] X", "[RULES] new X", "[RULES] new"),
    ],
)
def test_only_the_trials_own_lines_are_undone(before: str, after: str, now: str, expected: str) -> None:
    assert Texts(text(before), text(after)).undone(text(now)) == text(expected)


def test_a_second_change_joins_the_trial_but_a_plain_one_between_them_does_not() -> None:
    first = extended(None, "ann@pve", 0, {"f": Texts(text("a"), text("a X"))})
    second = extended(first, "ann@pve", 50, {"f": Texts(text("plain a X"), text("plain a X Y"))})
    assert second.until == 110 and second.files["f"].undone(text("plain a X Y")) == text("plain a")


@pytest.mark.parametrize(
    ("old", "new"), [("a", "a X"), ("a", ""), ("10.100.50.7", ""), ("10.100.9.9", "::1")]
)
def test_a_trial_does_not_store_a_blocklist(old: str, new: str) -> None:
    words = f"[bad] {' '.join(f'10.100.{n // 100}.{n % 100}' for n in range(11000))} [RULES] a b"
    before, after = text(words), text(words.replace(f" {old} ", f" {new} "))
    pending = extended(None, "ann@pve", 0, {"f": Texts(before, after)})
    assert len(pending.encode()) < 1000 and pending.files["f"].undone(after + b"c\n") == before + b"c\n"
