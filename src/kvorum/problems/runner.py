"""Runs this node's checks, and publishes their results.

Each check has a loop of its own, so a slow check delays no other. A check that hangs is not started again,
because its threads would pile up.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import dataclass, field

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Check, Checks, Object, Problem, Severity
from kvorum.problems import report
from kvorum.store import Store

log = logging.getLogger(__name__)

DEADLINE_S = 20.0
"""The seconds after which a running check is reported as hanging."""
SETTLE_S = 10.0
"""For this many seconds after the daemon's start, a fresh report waits for quorum.

An upgrade restarts the daemons and prints the list at once, while the node is still rejoining its cluster.
"""


@dataclass(slots=True)
class _State:
    """The progress and the latest result of one check."""

    found: tuple[Problem, ...] = ()
    """The problems of the last run that succeeded. A failed run does not mean that they are gone."""
    failure: Problem | None = None
    started: int = 0
    ended: int = 0
    """The numbers of runs that have started and ended."""
    hangs: bool = False
    due: asyncio.Event = field(default_factory=asyncio.Event)


class Runner:
    """Runs the checks of one node."""

    def __init__(self, checks: Checks, store: Store, deadline_s: float = DEADLINE_S) -> None:
        self._checks, self._store, self._deadline_s = checks, store, deadline_s
        self._states: dict[str, _State] = {}
        self._progress = asyncio.Condition()
        self._changed = asyncio.Event()
        self._running = False
        self._settled_at = time.monotonic() + SETTLE_S

    async def run(self) -> None:
        """Run the checks and publish the report, until cancelled."""
        async with asyncio.TaskGroup() as group:

            def wake(check: Check) -> None:
                if check.name in self._states:
                    self._states[check.name].due.set()
                else:
                    state = self._states[check.name] = _State()
                    group.create_task(self._repeat(check, state), name=f"check {check.name}")

            self._states.clear()
            for check in self._checks.all():
                wake(check)
            stop_listening = self._checks.listen(wake)
            try:
                async with self._progress:
                    self._running = True
                    self._progress.notify_all()
                await self._keep_publishing()
            finally:
                self._running = False
                stop_listening()

    async def fresh_report(self) -> bytes:
        """Run all checks now, and publish and return the report.

        Only runs that start after this call count, because a running check may have looked too early.
        """
        await self._wait_for_quorum()
        async with self._progress:
            await self._progress.wait_for(lambda: self._running)
        wanted = {name: state.started + 1 for name, state in self._states.items()}
        for state in self._states.values():
            state.due.set()
        await self._wait_for_runs(wanted)
        try:
            return await self._publish()
        except KvorumError:
            return report.encode(self._store.node, [*self._problems(), _store_down(self._store.node)])

    async def _wait_for_quorum(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._settled_at - time.monotonic()):
                async for membership in self._store.watch_membership():
                    if membership.quorate:
                        return

    async def _wait_for_runs(self, wanted: dict[str, int]) -> None:
        """Wait until each check has ended its run with the given number, or hangs."""
        states = [(self._states[name], number) for name, number in wanted.items()]
        async with self._progress:
            await self._progress.wait_for(lambda: all(s.ended >= number or s.hangs for s, number in states))

    async def _keep_publishing(self) -> None:
        # A report from before the first results would say "no problems".
        await self._wait_for_runs(dict.fromkeys(self._states, 1))
        while True:
            self._changed.clear()
            try:
                await self._publish()
            except KvorumError as error:
                log.info("can't publish the problems of this node: %s", error)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(report.INTERVAL_S):
                    await self._changed.wait()

    async def _publish(self) -> bytes:
        data = report.encode(self._store.node, self._problems())
        await self._store.publish(report.KEY, data, report.TTL_S)
        return data

    def _problems(self) -> list[Problem]:
        states = self._states.values()
        return [*(p for state in states for p in state.found), *(s.failure for s in states if s.failure)]

    async def _repeat(self, check: Check, state: _State) -> None:
        while True:
            state.due.clear()
            state.started += 1
            await self._run_once(check, state)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(check.every_s):
                    await state.due.wait()

    async def _run_once(self, check: Check, state: _State) -> None:
        node = self._store.node
        run = asyncio.create_task(_find(check), name=f"run of check {check.name}")
        try:
            await asyncio.wait([run], timeout=self._deadline_s)
            if not run.done():
                state.hangs = True
                await self._record(state, state.found, _hangs(node, check.name, self._deadline_s))
                await asyncio.wait([run])
        finally:
            run.cancel()
        state.ended, state.hangs = state.started, False
        error = asyncio.CancelledError() if run.cancelled() else run.exception()
        if error is None:
            await self._record(state, run.result(), None)
            return
        failure = _failed(node, check.name, error)
        if failure != state.failure:
            log.error("the check '%s' failed", check.name, exc_info=error)
        await self._record(state, state.found, failure)

    async def _record(self, state: _State, found: tuple[Problem, ...], failure: Problem | None) -> None:
        if (found, failure) != (state.found, state.failure):
            state.found, state.failure = found, failure
            self._changed.set()
        async with self._progress:
            self._progress.notify_all()


async def _find(check: Check) -> tuple[Problem, ...]:
    problems = tuple(await check.find())
    if not all(isinstance(problem, Problem) for problem in problems):
        raise TypeError("the check returned something that is not a Problem")
    return problems


def _failed(node: str, check: str, error: BaseException) -> Problem:
    # Only a KvorumError is written for users. Another error's text could quote a secret.
    reason = str(error).rstrip(".") if isinstance(error, KvorumError) else type(error).__name__
    return Problem(
        code="check-failed",
        severity=Severity.WARNING,
        object=Object.node(node),
        message=f"The check '{check}' failed on node {node}, so this list may lack problems: {reason}.",
        remedy=f"Look for the cause with 'journalctl -u pvedaemon' on {node}.",
        values={"node": node, "check": check, "reason": reason},
    )


def _hangs(node: str, check: str, deadline_s: float) -> Problem:
    seconds = round(deadline_s)
    return Problem(
        code="check-hangs",
        severity=Severity.WARNING,
        object=Object.node(node),
        message=f"The check '{check}' has run on node {node} for over {seconds} s, so this list may lack "
        "problems.",
        remedy=f"Look for a disk or server that {node} waits for. If this entry stays, run 'systemctl "
        "restart pvedaemon' there.",
        values={"node": node, "check": check, "seconds": seconds},
    )


def _store_down(node: str) -> Problem:
    return Problem(
        code="store-down",
        severity=Severity.ERROR,
        object=Object.node(node),
        message=f"The store (pve-cluster) does not answer on node {node}, so this list may be outdated.",
        remedy=f"Run 'systemctl status pve-cluster' on {node} to see the cause, then restart that service.",
        values={"node": node},
    )
