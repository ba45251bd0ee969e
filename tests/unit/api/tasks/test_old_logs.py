"""Tests the limits of the task logs."""

import asyncio
import os
from pathlib import Path

import pytest
from three_nodes import until

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner, old_logs
from kvorum.api.tasks.archive import Archive
from kvorum.api.tasks.follow import LogLine
from kvorum.api.tasks.old_logs import Log, surplus
from kvorum.api.tasks.runner import LOG_REMOVED
from kvorum.core.background import cancelled_on_exit
from kvorum.core.ids import Upid


def removed(sizes: list[int], needed: tuple[str, ...] = ()) -> list[int]:
    """Returns the positions of the surplus logs. ``sizes`` begins with the oldest."""
    logs = [Log(number, Path(str(number)), size) for number, size in enumerate(sizes)]
    return sorted(log.modified_ns for log in surplus(logs, needed))


def test_the_oldest_logs_go_unless_their_tasks_need_them() -> None:
    assert removed([100] * old_logs.MAX_LOGS) == []
    assert removed([100] * (old_logs.MAX_LOGS + 3), needed=("1",)) == [0, 2]


def test_huge_logs_displace_only_large_ones() -> None:
    assert removed([100, 1 << 20, 100, *[32 << 20] * 17]) == [1, 3]


async def test_a_daemon_removes_what_an_earlier_one_has_left_but_no_running_tasks_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def succeed(log: TaskLog) -> None:
        pass

    async def hang(log: TaskLog) -> None:
        log.line("waiting")
        await asyncio.Event().wait()

    monkeypatch.setattr(old_logs, "MAX_LOGS", 1)
    monkeypatch.setattr("kvorum.api.tasks.runner.RECENT", 1)
    archive = Archive(tmp_path)
    runner = TaskRunner(lambda: "n1", archive, lambda: None, lambda *entry: None)
    runner.recover()
    running, old, new = (runner.start(Work("x", "", run), "root@pam") for run in (hang, succeed, succeed))
    await runner.wait(new, 5)
    files = [archive.log_file(Upid.parse(upid)) for upid in (running, old, new)]
    files.append(tmp_path / "0/notes")
    files[-1].touch()
    for number, file in enumerate(files[:3]):
        os.utime(file, (number, number))
    async with cancelled_on_exit(asyncio.create_task(runner.old_logs.reconciler.run())):
        await until(lambda: not files[1].exists())
    assert [file.exists() for file in files] == [True, False, True, True]
    assert await runner.lines(old) == [LOG_REMOVED]
    assert (await runner.follow(old).next(1))[0] == LogLine(1, LOG_REMOVED)
    await runner.shut_down()
