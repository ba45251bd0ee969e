"""Configures all tests.

Hypothesis has no deadline, because a busy machine must not make a test fail. Tests that use the shared lab
get the marker ``shared_lab``, and slow tests get ``slow`` (see ``lanes.py`` and ``make unit``). The tests in
``shared/soak_areas.py`` are skipped. Temporary files are kept in memory if possible.
"""

import datetime
import gc
import logging
import os
import time
import zlib
from collections.abc import Generator, Iterator
from pathlib import Path

import memory_folder
import pytest
import soak_areas
from depth import SOAK
from hypothesis import settings

settings.register_profile("kvorum", deadline=None)
settings.load_profile("kvorum")
UNIT = Path(__file__).parent / "unit"
SLOW = {
    "access": "access_methods directory_realms files openid_realms realms",
    "backup": "live_restore pbs restic restore restore_test vzdump windows",
    "cli": "documented_lines",
    "corosync": "document judgement",
    "described": "exporter schemathesis",
    "guests": "agent changes clone_cut cloudinit consoles contradictions disk_move every_command "
    "foreign_volumes hibernation late_removals lifecycle local_migration moved_by_hand point_in_time "
    "process_and_configuration snapshots_cut snapshots_running spice spice_methods tpm_setup unfinished "
    "synchronous volume_ways waiting_volumes whole_blocks launch interrupted_migration import_esxi "
    "import_folder efi_disks layout tpm_states first_connection",
    "metrics": "real_prometheus",
    "node": "updates",
    "ha": "ha_daemons",
    "interface": "described_forms",
    "packaging": "lanes",
    "notifications": "choosing",
    "replication": "boot_tests copies failover faults over_the_api points run",
    "server": "access_over_tls api downloads ending events faults join_over_tls page spiceproxy strangers "
    "uploads websockets weight",
    "storage": "directory_snapshots half_made kinds network ovf pbs_storage prune restic_storage",
    "store": "store_filesystem store_journal store_stall",
}
"""Modules below ``tests/unit`` that take about two seconds or more. Most start QEMU or servers."""
_SLOW = {UNIT / folder / f"test_{name}.py" for folder, names in SLOW.items() for name in names.split()}
_SLOW |= {*UNIT.glob("together/test_*.py")}  # each of these tests starts three nodes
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


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keeps ``make unit`` from importing the slow modules, whose tests it wouldn't run anyway."""
    return True if config.getoption("markexpr") == "not slow" and collection_path in _SLOW else None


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


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Adds the markers before ``-m`` selects tests."""
    for item in items:
        if "session_lab" in getattr(item, "fixturenames", ()):
            item.add_marker("shared_lab")
        if item.path in _SLOW:
            item.add_marker("slow")
    if not SOAK:
        _skip_soak_areas(config, items)


def _skip_soak_areas(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Skips the tests that are left to ``make soak``, except in the files that the command line names."""
    named = {(config.invocation_params.dir / word.partition("::")[0]).resolve() for word in config.args}
    seen: set[str] = set()
    for item in items:
        if item.path in named or any(mark.args[:1] == (True,) for mark in item.iter_markers("skipif")):
            continue
        test = item.nodeid.partition("[")[0]
        path, *_, function = test.split("::")
        if reason := soak_areas.reason_to_skip(path, function, is_first_case=test not in seen):
            item.add_marker(pytest.mark.skip(reason=reason))
        seen.add(test)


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
