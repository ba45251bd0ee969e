"""Reads the screen of a command on n1 that follows a task on n2, through both nodes' daemons."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

import pytest
from terminal_screen import Terminal, in_terminal

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks.log_file import TaskLogFile
from kvorum.api.tasks.runner import TaskRunner
from kvorum.cli.client import Client
from kvorum.cli.follow import follow
from kvorum.core.errors import KvorumError
from kvorum.core.task_lines import detail, output, prefixed, result, step

OTHER = "UPID:n1:0000000A:00000002:00000003:qmigrate:100:root@pam:"
LOG = ["INFO: Starting", f"task {OTHER}", "eth0: leased", "W: old key", "Finished", "WARN: slow"]
BRIEF = ["backing up", "W: old key", "WARN: slow", "backed up"]
STOPPING = "asking the task to stop (press Ctrl-C again to leave it running)"


async def every_role(log: TaskLog) -> None:
    log.line(prefixed("INFO: ", step("Starting", shown="backing up")))
    log.line(detail(f"task {OTHER}"))
    log.line(output("eth0: leased"))
    log.line(output("W: old key"))
    log.line(result("Finished", shown="backed up"))
    log.warn("slow")


def start(cluster: Any, run: Callable[[TaskLog], Awaitable[None]], result: str = "") -> str:
    return str(cluster.n2.services.get(TaskRunner).start(Work("x", "", run, result=result), "root@pam"))


def following(
    cluster: Any, upid: str, options: str = "", **terminal: Any
) -> AbstractAsyncContextManager[Terminal]:
    client = f"Client({str(cluster.n1.paths.daemon_socket)!r})"
    code = f"from kvorum.cli.follow import Client, follow; sys.exit(follow({client}, {upid!r}, {options}))"
    return in_terminal(code, **terminal)


async def test_a_terminal_is_brief_and_a_pipe_or_verbose_has_everything(cluster: Any, capsys) -> None:
    upid = start(cluster, every_role)
    for options, lines in (("", BRIEF), ("verbose=True", [*LOG, "WARNINGS: 1"])):
        async with following(cluster, upid, options) as terminal:
            assert await terminal.end() == (0, lines)
    async with following(cluster, upid, TERM="dumb") as terminal:
        assert await terminal.end() == (0, BRIEF) and b"\x1b" not in terminal.received
    assert await asyncio.to_thread(follow, Client(cluster.n1.paths.daemon_socket), upid) == 0
    assert capsys.readouterr().out.splitlines() == LOG


async def test_a_node_without_marks_shows_every_line_but_no_upid(cluster: Any, monkeypatch) -> None:
    monkeypatch.setattr(TaskLogFile, "_keep_mark", lambda *_: None)
    async with following(cluster, start(cluster, every_role)) as terminal:
        assert await terminal.end() == (
            0,
            [LOG[0], "task qmigrate 100 on n1", *LOG[2:], "done, with 1 warning"],
        )


@pytest.mark.parametrize(
    ("columns", "encoding", "bar"),
    [(60, "utf-8", f"{'█' * 10}{'░' * 10} 50% ?? is a long label"), (18, "ascii", "###--- 50% ?? is")],
)
async def test_one_bar_stays_below_the_lines_and_leaves_no_trace(
    cluster: Any, columns: int, encoding: str, bar: str
) -> None:
    turns = asyncio.Semaphore(0)

    async def run(log: TaskLog) -> None:
        log.line("one")
        log.progress(0.5, "磁盘 is a long label")
        await turns.acquire()
        log.line("two")
        await turns.acquire()

    upid = start(cluster, run, "copied")
    async with following(cluster, upid, columns=columns, PYTHONIOENCODING=encoding) as terminal:
        await terminal.shows("one", bar)
        turns.release()
        await terminal.shows("one", "two", bar)
        turns.release()
        assert await terminal.end() == (0, ["one", "two", "copied"])


async def test_a_failure_shows_what_was_done_and_what_a_program_said(cluster: Any) -> None:
    async def run(log: TaskLog) -> None:
        log.line(result("created"))
        log.line(output("no carrier"))
        raise KvorumError("ifup has failed")

    async with following(cluster, start(cluster, run, "all is well")) as terminal:
        assert await terminal.end() == (255, ["created", "no carrier", "ifup has failed"])


@pytest.mark.parametrize("twice", [False, True])
async def test_ctrl_c_stops_the_task_and_leaves_a_clean_screen(cluster: Any, twice: bool) -> None:
    cleaning, cleaned = asyncio.Event(), asyncio.Event()

    async def run(log: TaskLog) -> None:
        log.progress(0.0)
        try:
            await asyncio.Event().wait()
        finally:
            cleaning.set()
            await cleaned.wait()

    async with following(cluster, start(cluster, run)) as terminal:
        await terminal.shows(f"{'░' * 26}  0%")
        terminal.press_ctrl_c()
        await terminal.shows(STOPPING)
        await cleaning.wait()
        if twice:
            terminal.press_ctrl_c()
            status, last = 130, "the task keeps running; 'pvenode task list --source all --node n2' shows it"
        else:
            cleaned.set()
            status, last = 255, "interrupted: stopped by root@pam"
        ending = await terminal.end()
        cleaned.set()
    assert ending == (status, [STOPPING, last])
