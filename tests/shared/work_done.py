"""Counts the work of a function. Unlike a time, the count does not depend on the machine's load."""

import sys

from kvorum.core.memo import TextMemo


def lines_run(function):
    """Calls a function, and returns how many lines of Python it has run."""
    TextMemo.clear_all()
    count = 0

    def trace(frame, event, argument):
        nonlocal count
        count += event == "line"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        function()
    finally:
        sys.settrace(before)
    return count
