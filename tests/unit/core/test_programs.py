"""Tests the runner of programs, in the event loop and in a thread."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import psutil
import pytest

from kvorum.core import programs
from kvorum.core.limited import TooLarge
from kvorum.core.programs import PIPE, Ending, Process
from kvorum.core.reconciler import until

Run = Callable[..., Awaitable[programs.Result]]
both = pytest.mark.parametrize(
    "run", [programs.run, partial(asyncio.to_thread, programs.run_blocking)], ids=["async", "blocking"]
)


def has_ended(pid: int) -> bool:
    with contextlib.suppress(psutil.NoSuchProcess):
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    return True


@both
@pytest.mark.parametrize("size", [0, 1 << 20])
async def test_a_result_has_the_status_and_both_outputs(run: Run, size: int) -> None:
    result = await run(["sh", "-c", "cat; echo one >&2; echo two >&2; exit 3"], 60, bytes(size))
    assert (result.status, result.stdout, result.last_line) == (3, bytes(size), "two")
    assert (await run(["true"], 60, bytes(size))).status == 0


@both
@pytest.mark.parametrize("script", ["sleep 600", "sleep 600 &", "exec sleep 600 >&- 2>&-"])
async def test_a_deadline_covers_the_program_and_its_outputs(run: Run, script: str) -> None:
    with pytest.raises(programs.TimedOut, match=r"^sh did not end within 0\.05 s$"):
        await run(["sh", "-c", script], 0.05, bytes(1 << 20))


@both
@pytest.mark.parametrize("script", ["cat /dev/zero", "cat /dev/zero >&2"])
async def test_endless_output_is_an_error(run: Run, script: str) -> None:
    with pytest.raises(TooLarge):
        await run(["sh", "-c", script], None)


async def test_only_the_end_of_an_output_may_be_kept() -> None:
    assert (await programs.run(["seq", "100000"], None, tail_bytes=7)).output == "100000\n"


@both
async def test_a_program_that_ends_by_itself_keeps_its_children(run: Run) -> None:
    child = int((await run(["sh", "-c", "sleep 600 >&- 2>&- & echo $!"], 60)).output)
    assert not has_ended(child)
    os.kill(child, signal.SIGKILL)


async def test_an_error_kills_the_children_of_a_program_that_has_ended() -> None:
    with pytest.raises(KeyError):
        async with Process(["sh", "-c", "sleep 600 & echo $!"]) as process:
            child = int(await process.stdout.readline())
            await process.wait()
            raise KeyError
    await until(lambda: has_ended(child), every_s=0.01, within_s=60)


@pytest.mark.parametrize("turns", range(1, 12))
async def test_a_cancellation_at_any_moment_leaves_no_process_and_no_descriptor(turns: int) -> None:
    own = psutil.Process()
    children, descriptors = set(own.children()), own.num_fds()
    task = asyncio.create_task(programs.run(["sleep", "600"], None, bytes(1 << 20)))
    for _ in range(turns):
        await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled() and set(own.children()) <= children and own.num_fds() <= descriptors


@pytest.mark.parametrize(
    ("ending", "status"),
    [(Ending(None, 60), 7), (Ending(signal.SIGUSR1, 60), -10), (Ending(signal.SIGTERM, 0.01), -9)],
)
async def test_a_program_is_asked_to_end_before_it_is_killed(ending: Ending, status: int) -> None:
    async with Process(
        ["sh", "-c", "trap '' TERM; echo; read x; exit 7"], stdin=PIPE, ending=ending
    ) as process:
        await process.stdout.readline()
    assert process.poll() == status


async def test_a_cancelled_ending_still_kills() -> None:
    process = Process(["sleep", "600"], stdout=None, ending=Ending(None, 0.05))
    ending = asyncio.create_task(process.end())
    await asyncio.sleep(0)
    ending.cancel()
    assert await process.wait() == -signal.SIGKILL


async def test_a_workers_child_can_stay_in_its_group() -> None:
    async with Process(["sleep", "600"], shares_group=True) as process:
        assert os.getpgid(process.pid) == os.getpgid(0)
    assert process.poll() == -signal.SIGKILL


def test_an_abort_kills_the_program(tmp_path: Path) -> None:
    mark = tmp_path / "mark"
    result = programs.run_blocking(["sh", "-c", f"touch {mark}; sleep 600"], None, abort=mark.exists)
    assert result.status == -signal.SIGKILL


@both
async def test_a_closed_folder_in_the_path_does_not_hide_that_a_program_is_missing(
    run: Run, tmp_path: Path
) -> None:
    (closed := tmp_path / "closed").mkdir(mode=0)
    (tmp_path / "text").touch()
    options = {"env": {"PATH": f"{closed}:{tmp_path}"}} | ({} if os.geteuid() else {"user": 65534})
    with pytest.raises(FileNotFoundError):
        await run(["missing"], 60, **options)
    for forbidden in ("text", closed / "program"):
        with pytest.raises(PermissionError):
            await run([forbidden], 60, **options)
    closed.rmdir()
