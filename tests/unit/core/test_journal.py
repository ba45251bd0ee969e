"""Tests the format of log lines for systemd."""

from __future__ import annotations

import logging
import sys

import pytest

from kvorum.core.journal import JournalFormatter


@pytest.mark.parametrize(
    ("name", "level", "line"),
    [
        ("kvorum.guests.operations.service", logging.INFO, "<6>VM 100: ended"),
        ("__main__", logging.WARNING, "<4>VM 100: ended"),
        ("aiohttp.server", logging.ERROR, "<3>aiohttp.server: VM 100: ended"),
        ("kvorum", logging.DEBUG, "<7>kvorum: VM 100: ended"),
    ],
)
def test_a_line_begins_with_its_priority(name: str, level: int, line: str) -> None:
    record = logging.LogRecord(name, level, "", 0, "VM %d: ended", (100,), None)
    assert JournalFormatter().format(record) == line


def test_each_line_of_an_error_has_its_priority() -> None:
    try:
        raise OSError("no such file")
    except OSError:
        record = logging.LogRecord("kvorum.core", logging.ERROR, "", 0, "can't start", (), sys.exc_info())
    lines = JournalFormatter().format(record).splitlines()
    assert lines[0] == "<3>can't start" and lines[-1] == "<3>OSError: no such file"
    assert all(line.startswith("<3>") for line in lines)
