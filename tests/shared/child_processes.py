"""Finds and awaits the processes that the tests' own process has started."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import psutil
import pytest

from kvorum.core.programs import Command, Process

END_S = 30.0


def children_with(part: str) -> list[psutil.Process]:
    """Returns the descendants whose command line, or whose restic repository, contains ``part``.

    Those that end meanwhile are left out, and so are the zombies that earlier tests have left.
    """
    found = []
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            if part in " ".join((*child.cmdline(), child.environ().get("RESTIC_REPOSITORY", ""))):
                found.append(child)
    return found


@contextlib.asynccontextmanager
async def programs_reaped() -> AsyncIterator[None]:
    """Waits for each ``Process`` that was started in the block, and fails if one goes on running.

    A daemon that stops may leave a program that it has told to end. Only this event loop can reap it.
    """
    running: dict[Process, Command] = {}
    loop, start = asyncio.get_running_loop(), Process.__init__

    def start_and_note(process: Process, command: Command, *arguments: Any, **options: Any) -> None:
        start(process, command, *arguments, **options)
        if process.ended.get_loop() is loop:
            running[process] = command
            process.ended.add_done_callback(lambda _: running.pop(process))

    async def wait(deadline_s: float) -> None:
        if running:
            await asyncio.wait([process.ended for process in running], timeout=deadline_s)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Process, "__init__", start_and_note)
        try:
            yield
        finally:
            await wait(END_S)
            left = [" ".join(map(str, command)) for command in running.values()]
            for process in running:
                process.kill()
            await wait(5)
    assert not left, f"these programs have outlived their daemons: {left}"
