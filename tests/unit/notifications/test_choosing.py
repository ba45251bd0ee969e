"""Tests choosing targets by regular expressions, including those with catastrophic backtracking."""

from __future__ import annotations

import pytest

from kvorum.notifications.choosing import Question, choose
from kvorum.notifications.model import Notification

TEXT = """\
matcher: default-matcher
\tdisable 1

matcher: some
\tmatch-field regex:job-id={}
\tmatch-severity {}
\ttarget mail-to-root
"""


@pytest.mark.parametrize(
    ("expression", "severity", "deadline_s", "chosen"),
    [
        ("^a+$", "error", 60, ("mail-to-root",)),
        ("^b+$", "error", 60, ()),
        ("(a+)+!", "error", 1, ("mail-to-root",)),  # backtracks practically for ever
        ("(a+)+!", "info", 1, ()),  # the other rules still count
    ],
)
async def test_an_expression_ends_or_counts_as_matching(
    expression: str, severity: str, deadline_s: float, chosen: tuple[str, ...]
) -> None:
    notification = Notification("", "", "error", 0, {"job-id": "a" * 50})
    assert await choose(Question(TEXT.format(expression, severity), notification), deadline_s) == chosen
