"""Tests that a failed task keeps the code of its error, in files that older versions still read."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner, archive
from kvorum.api.tasks.record import record_of, row
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError

CAUSE = {"code": "guest-busy", "values": {"vmid": 100}}


async def fail(log: TaskLog) -> None:
    raise KvorumError("busy").because(ErrorCode.GUEST_BUSY, vmid=100)


def started(folder: Path) -> TaskRunner:
    runner = TaskRunner(lambda: "n1", archive.Archive(folder), lambda: None, lambda *entry: None)
    runner.recover()
    return runner


async def test_the_code_outlives_the_daemon_and_changes_neither_index_nor_log(tmp_path: Path) -> None:
    runner = started(tmp_path)
    (tmp_path / "causes").write_bytes(b'[]\n\xff\0\n{"upid": "cut off by a power fail')
    upid = runner.start(Work("qmstart", "100", fail), "root@pam")
    record = await runner.wait(upid, 30)
    assert record_of(row(record)).cause == CAUSE
    assert started(tmp_path).find(upid).cause == CAUSE
    assert (tmp_path / "index").read_text() == f"{upid} {record.endtime:08X} busy\n"
    assert await runner.lines(upid) == ["TASK ERROR: busy"]


async def test_the_codes_are_rotated_with_the_index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archive, "INDEX_BYTES", 200)
    runner = started(tmp_path)
    for _ in range(10):
        await runner.wait(runner.start(Work("qmstart", "100", fail), "root@pam"), 30)
    kept = runner.ended()
    assert 2 < len(kept) < 10
    assert all(record.cause == CAUSE for record in kept)
    assert sum(len(file.read_text().splitlines()) for file in tmp_path.glob("causes*")) == len(kept)
