"""Waits for a task that runs on another node."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

from kvorum.api.declaration import Peers
from kvorum.api.tasks.runner import TaskRunner
from kvorum.core import clock
from kvorum.core.error_codes import Cause
from kvorum.core.errors import DeadlineExceeded, KvorumError

ASK_TIMEOUT_S = 20.0
WAIT_S = 30.0
"""How long one request waits for a task to end. After that, the request is repeated."""
MAX_FAILURES = 10
"""How many status requests in a row may fail. A few are tolerated, because the node may be restarting."""
RETRY_DELAY_S = 2.0
REPORT_S = 1.0


async def ask_patiently[T](ask: Callable[[], Awaitable[T]]) -> T:
    """Returns a node's answer about a task. Raises ``KvorumError`` after ``MAX_FAILURES`` failed requests."""
    for _ in range(MAX_FAILURES - 1):
        with contextlib.suppress(KvorumError):
            return await ask()
        await clock.sleep(RETRY_DELAY_S)
    return await ask()


async def wait_for_task(peers: Peers, node: str, upid: str) -> str:
    """Wait for a task to end, and return its exit status.

    Raises ``KvorumError`` if the request to the task's node fails ``MAX_FAILURES`` times in a row.
    """
    path = f"/kvorum/nodes/{node}/ended/{upid}"
    ask = partial(peers.call, node, "GET", path, timeout=WAIT_S + ASK_TIMEOUT_S)
    while (status := await ask_patiently(ask)) is None:
        pass
    return str(status)


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """How far a task is. Nodes exchange it, so fields may only be added."""

    has_ended: bool
    progress: float = 0.0
    activity: str = ""
    error: str = ""
    cause: Cause | None = None
    warnings: list[str] = []


async def report(tasks: TaskRunner, upid: str) -> Report:
    """Returns a task's result, or its progress if it still runs after ``REPORT_S``."""
    try:
        record = await tasks.wait(upid, REPORT_S)
    except DeadlineExceeded:
        record = tasks.find(upid)
        return Report(has_ended=False, progress=record.progress or 0.0, activity=record.activity)
    try:
        lines = await tasks.lines(upid)
    except KvorumError:
        lines = []
    if record.succeeded:
        warnings = [line.removeprefix("WARN: ") for line in lines if line.startswith("WARN: ")]
        return Report(has_ended=True, progress=1.0, warnings=warnings)
    # A backup's status is only "job errors".
    reasons = [line.removeprefix("ERROR: ") for line in lines if line.startswith("ERROR: ")]
    return Report(has_ended=True, error=reasons[-1] if reasons else record.status, cause=record.cause)
