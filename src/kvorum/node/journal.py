"""Reads the node's journal with libsystemd (sd-journal(3)), in a thread with a deadline.

It needs no subprocess. The lines look like those of ``journalctl``: ``Nov 28 06:10:00 n1 sshd[711]: text``.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import itertools
import time
import uuid
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from kvorum.core.errors import KvorumError, ParameterError

if TYPE_CHECKING:
    from systemd.journal import Reader

MAX_LINES = 5000
"""The maximum number of lines that one call returns. A client needs further calls to get more."""
DEADLINE_S = 5.0
COUNT_TIMEOUT_S = 1.0
"""The seconds that ``page`` may spend counting the remaining lines of the journal.

If time runs out, ``page`` reports the lines counted so far as the total.
"""


async def page(
    start: int, limit: int, *, since: float | None, until: float | None, service: str | None
) -> tuple[list[str], int]:
    """Returns up to ``limit`` journal lines, beginning at line ``start``, and the total number of lines.

    ``since`` and ``until`` are Unix times.
    """
    return await asyncio.to_thread(_page, start, limit or MAX_LINES, since, until, service)


async def span(
    *,
    since: float | None = None,
    until: float | None = None,
    last: int | None = None,
    after: str | None = None,
    before: str | None = None,
) -> list[str]:
    """Returns the journal lines between two times or two cursors.

    If ``last`` is given, only that many lines from the end are returned. The list has two extra items: it
    begins with the cursor of the first entry, and ends with the cursor of the last entry.
    """
    return await asyncio.to_thread(_span, since, until, last, after, before)


def _page(
    start: int, limit: int, since: float | None, until: float | None, service: str | None
) -> tuple[list[str], int]:
    with _open() as reader:
        if service:
            unit = service if "." in service else f"{service}.service"
            reader.add_match(_SYSTEMD_UNIT=unit)
        if since is not None:
            reader.seek_realtime(since)
        else:
            reader.seek_head()
        lines, number, deadline = [], 0, time.monotonic() + DEADLINE_S
        for entry in _entries(reader, deadline, until):
            number += 1
            if number > start:
                lines.append(line(entry))
            if len(lines) >= limit:
                break
        count_deadline = time.monotonic() + COUNT_TIMEOUT_S
        for _ in _positions(reader, count_deadline, until):
            number += 1
        return lines, number


def _span(
    since: float | None, until: float | None, last: int | None, after: str | None, before: str | None
) -> list[str]:
    with _open() as reader:
        deadline = time.monotonic() + DEADLINE_S
        first_entry: Mapping[str, object] = {}
        try:
            if last is not None and after is None:
                if last == 0:
                    return []
                first_entry = _seek_last(reader, until, before, min(last, MAX_LINES))
            elif after is not None:
                reader.seek_cursor(after)
                if reader.get_next().get("__CURSOR") != after:
                    reader.seek_cursor(after)  # that entry was rotated away, so begin with the next one
            elif since is not None:
                reader.seek_realtime(since)
            else:
                reader.seek_head()
        except (OSError, ValueError) as error:
            name = "startcursor" if after is not None else "endcursor"
            raise ParameterError({name: f"is not a cursor of this journal: {error}"}) from error
        entries = _entries(reader, deadline, until)
        lines: list[str] = []
        first_cursor = last_cursor = ""
        for entry in itertools.chain([first_entry] if first_entry else [], entries):
            if before is not None and entry["__CURSOR"] == before:
                break
            first_cursor, last_cursor = first_cursor or str(entry["__CURSOR"]), str(entry["__CURSOR"])
            lines.append(line(entry))
            if len(lines) >= MAX_LINES:
                break
        return [first_cursor, *lines, last_cursor] if lines else []


def _seek_last(reader: Reader, until: float | None, before: str | None, count: int) -> Mapping[str, object]:
    """Move the reader back by ``count`` entries, and return the entry that it reaches.

    The reader starts at the cursor ``before`` if that is given, or else at the time ``until``. Without
    either, it starts at the end of the journal. The result is empty if the journal is empty.
    """
    if before is not None:
        reader.seek_cursor(before)
        reader.get_next()
    elif until is not None:
        reader.seek_realtime(until)
    else:
        reader.seek_tail()
    entry: Mapping[str, object] = reader.get_previous(count)
    return entry


def _entries(reader: Reader, deadline: float, until: float | None) -> Iterator[Mapping[str, object]]:
    while entry := reader.get_next():
        logged_at = entry["__REALTIME_TIMESTAMP"]
        if until is not None and logged_at.timestamp() > until:
            return
        yield entry
        if time.monotonic() > deadline:
            return


def _positions(reader: Reader, count_deadline: float, until: float | None) -> Iterator[None]:
    while reader._next() and time.monotonic() < count_deadline:
        if until is not None and reader._get_realtime() / 1e6 > until:
            return
        yield


@contextlib.contextmanager
def _open() -> Iterator[Reader]:
    try:
        from systemd.journal import Reader

        reader = Reader()
    except ImportError:
        raise KvorumError(
            "this installation can't read the journal, because the Python package systemd-python is "
            "missing; install 'kvorum[node]' with pip"
        ) from None
    except OSError as error:
        raise KvorumError(f"can't read this node's journal: {error}") from error
    with reader:
        yield reader


def line(entry: Mapping[str, object]) -> str:
    """Returns an entry as one line. For binary data, only the size is shown."""
    logged_at = entry.get("__REALTIME_TIMESTAMP")
    time_text = logged_at.strftime("%b %d %H:%M:%S") if isinstance(logged_at, datetime.datetime) else "-"
    program = _text(entry.get("SYSLOG_IDENTIFIER") or entry.get("_COMM") or "unknown")
    pid = entry.get("_PID") or entry.get("SYSLOG_PID")
    message = _text(entry.get("MESSAGE", ""))
    return f"{time_text} {_text(entry.get('_HOSTNAME', '-'))} {program}{f'[{pid}]' if pid else ''}: {message}"


def _text(value: object) -> str:
    if isinstance(value, bytes):
        return f"[{len(value)}B blob data]"
    if isinstance(value, uuid.UUID):
        return value.hex
    return str(value).replace("\n", " ") if not isinstance(value, list) else _text(value[0] if value else "")
