"""Tests that an unwritable log stops no task, and that its followers miss no line."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.archive import Archive
from kvorum.api.tasks.follow import LogEnd, LogLine
from kvorum.core.ids import Upid


class RecordingClusterLog:
    """Records the entries for the cluster log."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def __call__(self, user: str, text: str, succeeded: bool) -> None:
        self.lines.append(text)

    def complaints(self) -> list[str]:
        return [line for line in self.lines if "Can't write task logs" in line]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "tasks"


@pytest.fixture
def cluster_log() -> RecordingClusterLog:
    return RecordingClusterLog()


@pytest.fixture
def runner(folder: Path, cluster_log: RecordingClusterLog) -> TaskRunner:
    runner = TaskRunner(lambda: "n1", Archive(folder), lambda: None, cluster_log=cluster_log)
    runner.recover()
    return runner


def refuse(folder: Path) -> Path:
    """Makes every write below ``folder`` fail, even for root, by replacing the folder with a file.

    Returns the path to which the folder was moved.
    """
    moved = folder.with_name("aside")
    folder.rename(moved)
    folder.write_text("a file where the folder was")
    return moved


def allow(folder: Path) -> None:
    folder.unlink()
    folder.with_name("aside").rename(folder)


async def read_along(runner: TaskRunner, upid: str) -> tuple[list[str], str]:
    """Returns the lines and the status that a follower receives."""
    follower, lines = runner.follow(upid), []
    async with asyncio.timeout(10):
        while True:
            for news in await follower.next(5):
                if isinstance(news, LogEnd):
                    return lines, news.status
                if isinstance(news, LogLine):
                    assert news.number == len(lines) + 1
                    lines.append(news.text)


async def work(log: TaskLog) -> None:
    for number in range(3):
        log.line(f"line {number}")
        await asyncio.sleep(0)


LINES = ["line 0", "line 1", "line 2", "TASK OK"]


async def test_a_task_begins_works_and_ends_while_nothing_can_be_written(
    runner: TaskRunner, folder: Path, cluster_log: RecordingClusterLog, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    refuse(folder)
    upid = runner.start(Work("qmstop", "100", work), "root@pam")
    assert await read_along(runner, upid) == (LINES, "OK")
    assert (await runner.wait(upid, 5)).status == "OK"
    assert (await runner.lines(upid))[-4:] == LINES
    assert [line for line in LINES if f"{upid}: {line}" not in caplog.text] == []
    await runner.wait(runner.start(Work("qmstart", "100", work), "root@pam"), 5)
    (complaint,) = cluster_log.complaints()
    assert str(folder) in complaint
    assert "Free some space there." in complaint


async def test_buffered_lines_reach_the_file_once_it_is_writable(
    runner: TaskRunner, folder: Path, cluster_log: RecordingClusterLog
) -> None:
    resume = asyncio.Event()

    async def waits(log: TaskLog) -> None:
        log.line("line 0")
        log.line("line 1")
        await resume.wait()
        log.line("line 2")

    refuse(folder)
    upid = runner.start(Work("qmigrate", "100", waits), "root@pam")
    reading = asyncio.create_task(read_along(runner, upid))
    while len(await runner.lines(upid)) < 2:
        await asyncio.sleep(0)
    allow(folder)
    resume.set()
    assert await reading == (LINES, "OK")
    assert Archive(folder).log_lines(Upid.parse(upid)) == LINES
    assert await runner.lines(upid) == LINES
    refuse(folder)
    await runner.wait(runner.start(Work("qmstart", "100", work), "root@pam"), 5)
    assert len(cluster_log.complaints()) == 2, "a second failure is reported again"


async def test_a_daemon_starts_though_its_lists_of_tasks_can_not_be_written(
    runner: TaskRunner, folder: Path, cluster_log: RecordingClusterLog
) -> None:
    await runner.wait(runner.start(Work("qmstart", "100", work), "root@pam"), 5)
    refuse(folder)
    restarted = TaskRunner(lambda: "n1", Archive(folder), lambda: None, cluster_log=cluster_log)
    restarted.recover()
    upid = restarted.start(Work("qmstop", "100", work), "root@pam")
    assert (await restarted.wait(upid, 5)).status == "OK"
