"""Configures all tests. A test's folder says its tier (see docs/design/testing.md)."""

import asyncio
import datetime
import gc
import logging
import os
import time
import zlib
from collections.abc import Generator, Iterator

import memory_folder
import psutil
import pytest
from depth import SOAK
from hypothesis import HealthCheck, settings

pytest_plugins = ["common_fixtures", "skips", "slowest_files"]

# A busy machine must not make a test fail, and only the soak tries other examples in each run.
settings.register_profile(
    "kvorum", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=not SOAK, database=None
)
settings.load_profile("kvorum")
MAX_COMPARED_BYTES = 1 << 16


class _Loggers(dict):
    """Pytest walks through all loggers between a test's phases, while a daemon's thread may add one."""

    def values(self):
        return list(self.copy().values())


def pytest_assertrepr_compare(op: str, left: object, right: object) -> list[str] | None:
    """Shows large contents as checksums. In CI, their whole difference would take minutes and megabytes."""
    sides = [side if isinstance(side, list | tuple) else [side] for side in (left, right)]
    contents = [each for side in sides for each in side if isinstance(each, bytes | bytearray)]
    if sum(map(len, contents)) <= MAX_COMPARED_BYTES:
        return None

    def short(value: object) -> str:
        if isinstance(value, bytes | bytearray):
            return f"<{len(value)} bytes from {value[:4].hex()}, CRC {zlib.crc32(value):08x}>"
        return repr(value)

    return [f" {op} ".join(", ".join(map(short, side)) for side in sides)]


def pytest_configure() -> None:
    """Puts ``tmp_path`` into memory, unless TMPDIR names a folder."""
    logging.root.manager.loggerDict = _Loggers(logging.root.manager.loggerDict)
    if "TMPDIR" not in os.environ and memory_folder.is_usable():
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", str(memory_folder.PATH))


def pytest_xdist_auto_num_workers() -> int:
    """One more than the processors, because tests also wait. Each needs up to a GiB."""
    return max(1, min(len(os.sched_getaffinity(0)) + 1, psutil.virtual_memory().available >> 30))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Hides the modules and the collected tests from the garbage collector, since they are never freed."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)
        gc.enable()


@pytest.fixture
def summer_time_ends(monkeypatch: pytest.MonkeyPatch) -> Iterator[float]:
    """The Unix time at which summer time ends and the clock goes from 03:00 back to 02:00.

    The fixture also sets the time zone to Central European Time.
    """
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield datetime.datetime(2026, 10, 25, 1, tzinfo=datetime.UTC).timestamp()
    time.tzset()


@pytest.fixture(scope="session", autouse=True)
def _close_late_connections():
    """asyncio leaks a connection that it has accepted in the turn before its server closes."""
    accept = asyncio.SelectorEventLoop._accept_connection2

    async def accept_or_close(loop, factory, connection, extra, tls=None, server=None, *more, **named):
        if server is None or server.is_serving():
            await accept(loop, factory, connection, extra, tls, server, *more, **named)
        else:
            connection.close()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.SelectorEventLoop, "_accept_connection2", accept_or_close)
        yield
