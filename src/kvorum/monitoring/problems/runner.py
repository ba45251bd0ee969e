"""Runs this node's checks, and publishes their results.

Each check has its own reconciler, so a slow check delays no other. A check that hangs is not started again,
because its threads would pile up.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Check, Checks, Object, Problem, ProblemType, Severity, Trait, View
from kvorum.core.reconciler import TICK_S, Reconciler, Signal, until
from kvorum.monitoring.problems import report
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.store import Store

log = logging.getLogger(__name__)

DEADLINE_S = 20.0
"""The seconds after which a running check is reported as hanging."""
SETTLE_S = 10.0
"""For this many seconds after the daemon's start, a fresh report waits for quorum.

An upgrade restarts the daemons and prints the list at once, while the node is still rejoining its cluster.
"""
QUIET_EVERY_S = 6 * TICK_S
"""The period of a check without entries. It finds what has no event, such as a removed package."""
EVENTS_PAUSE_S = 1.0
"""A flood of events runs a check only once in this time."""

CHECK_FAILED = ProblemType(
    "check-failed",
    Severity.WARNING,
    values="node check reason",
    message="The check '{check}' failed on node {node}, so this list may lack problems: {reason}.",
    remedy="Look for the cause with 'journalctl -u pvedaemon' on {node}.",
    page_remedy="Look for the cause in the node's journal.",
    view=View(node="journal"),
    traits=Trait.HINDERS_FAILOVER,
    manual="troubleshooting.md",
    note="The check's last entries stay in the list.",
)
CHECK_HANGS = ProblemType(
    "check-hangs",
    Severity.WARNING,
    values="node check seconds",
    message="The check '{check}' has run on node {node} for over {seconds} s, so this list may lack "
    "problems.",
    remedy="Look for a disk or server that {node} waits for. If this entry stays, run 'systemctl restart "
    "pvedaemon' there.",
    view=View(node="journal"),
    traits=Trait.HINDERS_FAILOVER,
    manual="troubleshooting.md",
    note="The check's last entries stay in the list.",
)
STORE_DOWN = ProblemType(
    "store-down",
    Severity.ERROR,
    values="node",
    message="The store (pve-cluster) does not answer on node {node}, so this list may be outdated.",
    remedy="Run 'systemctl status pve-cluster' on {node} to see the cause, then restart that service.",
    view=View(node="journal"),
    manual="quorum.md",
)


class _Runs:
    """The runs of one check, and their latest result."""

    def __init__(self, check: Check, store: Store, deadline_s: float, on_result: Callable[[], None]) -> None:
        self._check, self._store, self._deadline_s, self._on_result = check, store, deadline_s, on_result
        self._found: tuple[Problem, ...] = ()
        """The problems of the last run that succeeded. A failed run does not mean that they are gone."""
        self._failure: Problem | None = None
        self._hangs = False
        self.started = self._ended = 0
        """The numbers of runs that have started and ended."""
        self.reconciler = Reconciler(f"check {check.name}", self._run)
        # Events have their own reconciler, so that their pause delays no run that somebody has asked for.
        self.events = Reconciler(f"check {check.name}", self._wake, on=check.on, pause_s=EVENTS_PAUSE_S)

    @property
    def problems(self) -> tuple[Problem, ...]:
        return (*self._found, self._failure) if self._failure else self._found

    def has_answered(self, number: int) -> bool:
        """Returns whether the run with this number has ended, or the check hangs."""
        return self._ended >= number or self._hangs

    async def _wake(self) -> None:
        self.reconciler.wake()

    async def _run(self) -> None:
        node, name = self._store.node, self._check.name
        self.started += 1
        run = asyncio.create_task(_find(self._check), name=f"run of check {name}")
        try:
            await asyncio.wait([run], timeout=self._deadline_s)
            if not run.done():
                self._hangs, self._failure = True, _hangs(node, name, self._deadline_s)
                self._on_result()
                await asyncio.wait([run])
        finally:
            run.cancel()
        self._ended, self._hangs = self.started, False
        error = asyncio.CancelledError() if run.cancelled() else run.exception()
        if error is None:
            self._found = tuple(each for each in run.result() if not is_selftest(self._store, each.object.id))
            self._failure = None
        elif (failure := _failed(node, name, error)) != self._failure:
            log.error("the check '%s' failed", name, exc_info=error)
            self._failure = failure
        self._on_result()
        own_s = self._check.every_s if self._check.while_() else None
        self.reconciler.every_s = own_s or (TICK_S if self.problems else QUIET_EVERY_S)


class Runner:
    """Runs the checks of one node."""

    def __init__(self, checks: Checks, store: Store, deadline_s: float = DEADLINE_S) -> None:
        self._checks, self._store, self._deadline_s = checks, store, deadline_s
        self._runs: dict[str, _Runs] = {}
        self._progress = Signal()
        self._published: list[Problem] = []
        # The report's expiry tells the other nodes that this daemon is silent, so it is repeated.
        self._publisher = Reconciler(
            "report of problems", self._publish, on=[store.watch_membership], every_s=TICK_S
        )
        self._settled_at = time.monotonic() + SETTLE_S

    async def run(self) -> None:
        """Run the checks and publish the report, until cancelled."""
        async with asyncio.TaskGroup() as group:

            def wake(check: Check) -> None:
                if check.name not in self._runs:
                    runs = self._runs[check.name] = _Runs(check, self._store, self._deadline_s, self._note)
                    for each in (runs.reconciler, runs.events) if check.on else (runs.reconciler,):
                        group.create_task(each.run(), name=each.name)
                self._runs[check.name].reconciler.wake()

            for check in self._checks.all():
                wake(check)
            stop_listening = self._checks.listen(wake)
            try:
                # A report from before the first results would say "no problems".
                await self._wait_for_runs({})
                await self._publisher.run()
            finally:
                stop_listening()

    async def fresh_report(self) -> bytes:
        """Run all checks now, and publish and return the report.

        Only runs that start after this call count, because a running check may have looked too early.
        """
        store, left_s = self._store, self._settled_at - time.monotonic()
        with contextlib.suppress(TimeoutError):
            await until(lambda: store.membership.quorate, on=[store.watch_membership], within_s=left_s)
        for runs in self._runs.values():
            runs.reconciler.wake()
        await self._wait_for_runs({name: runs.started + 1 for name, runs in self._runs.items()})
        try:
            await self._publish()
        except KvorumError:
            return report.encode(
                store.node, [*self._problems(), STORE_DOWN.at(Object.node(store.node), node=store.node)]
            )
        return report.encode(store.node, self._problems())

    async def _wait_for_runs(self, wanted: dict[str, int]) -> None:
        """Wait until each check has answered with the run that ``wanted`` names, or else with its first."""

        def has_answered(name: str) -> bool:
            return name in self._runs and self._runs[name].has_answered(wanted.get(name, 1))

        await until(
            lambda: all(has_answered(each.name) for each in self._checks.all()), on=[self._progress.watch]
        )

    def _note(self) -> None:
        self._progress.notify()
        if self._problems() != self._published:
            self._publisher.wake()

    async def _publish(self) -> None:
        self._published = self._problems()
        await self._store.publish(report.KEY, report.encode(self._store.node, self._published))

    def _problems(self) -> list[Problem]:
        return [problem for runs in self._runs.values() for problem in runs.problems]


async def _find(check: Check) -> tuple[Problem, ...]:
    problems = tuple(await check.find())
    if not all(isinstance(problem, Problem) for problem in problems):
        raise TypeError("the check returned something that is not a Problem")
    return problems


def _failed(node: str, check: str, error: BaseException) -> Problem:
    # Only a KvorumError is written for users. Another error's text could quote a secret.
    reason = str(error).rstrip(".") if isinstance(error, KvorumError) else type(error).__name__
    return CHECK_FAILED.at(Object.node(node), node=node, check=check, reason=reason)


def _hangs(node: str, check: str, deadline_s: float) -> Problem:
    seconds = round(deadline_s)
    return CHECK_HANGS.at(Object.node(node), node=node, check=check, seconds=seconds)
