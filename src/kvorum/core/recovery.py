"""Finishes operations that were interrupted by a failure, a crash or a power cut.

Each kind of operation registers a *finisher*: a function that completes or undoes its interrupted operations.
If a finisher fails, it is called again every minute, and whenever the cluster's membership changes, for
instance when quorum returns.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

from kvorum.core.errors import KvorumError

log = logging.getLogger(__name__)

RETRY_S = 60.0
MIN_PAUSE_S = 1.0
"""The minimum pause between two attempts, in seconds.

The pause prevents a busy loop: an attempt may itself change the membership, which triggers the next attempt.
"""
Finish = Callable[[], Awaitable[None]]


class Quorum(Protocol):
    """The part of the cluster's membership that recovery needs."""

    @property
    def quorate(self) -> bool:
        """Whether the node has quorum."""
        ...


class Recovery:
    """Runs the finishers (recovery functions) of one package, each in its own asyncio task."""

    def __init__(self, watch_membership: Callable[[], AsyncIterator[Quorum]]) -> None:
        self._watch_membership = watch_membership
        self._finishers: list[_Finisher] = []

    def register(
        self,
        kind: str,
        finish: Finish,
        needs_recovery: asyncio.Event,
        *,
        interval_without_quorum_s: float | None = None,
    ) -> None:
        """Register ``finish``, a function that completes or undoes interrupted operations.

        ``run`` calls ``finish`` at startup, and whenever ``needs_recovery`` is set. To request a retry,
        ``finish`` sets that event. ``finish`` should log a recurring problem only once.

        By default, ``finish`` is only called while the node has quorum. If ``interval_without_quorum_s`` is
        given, ``finish`` is also called without quorum, with a pause of that many seconds between calls.
        """
        needs_recovery.set()
        self._finishers.append(_Finisher(kind, finish, needs_recovery, interval_without_quorum_s))

    async def run(self) -> None:
        """Call each registered recovery function whenever it has work to do. Runs until cancelled."""
        async with asyncio.TaskGroup() as group:
            for finisher in self._finishers:
                group.create_task(self._keep_finishing(finisher), name=f"recovery: {finisher.kind}")

    async def _keep_finishing(self, finisher: _Finisher) -> None:
        while True:
            await finisher.needs_recovery.wait()
            if finisher.interval_without_quorum_s is not None:
                await finisher.attempt()
                if finisher.needs_recovery.is_set():
                    await asyncio.sleep(finisher.interval_without_quorum_s)
                continue
            memberships = self._watch_membership()
            async for membership in memberships:
                if membership.quorate:
                    break
            await finisher.attempt()
            if finisher.needs_recovery.is_set():
                await asyncio.sleep(MIN_PAUSE_S)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(RETRY_S):
                        await anext(memberships)  # also sees a change made during the attempt


@dataclass(slots=True)
class _Finisher:
    kind: str
    finish: Finish
    needs_recovery: asyncio.Event
    interval_without_quorum_s: float | None
    last_error: str = ""
    """The last failure that was logged."""

    async def attempt(self) -> None:
        """Call ``finish`` once. If it fails (say, on a read-only disk), log the error and request a retry."""
        self.needs_recovery.clear()
        try:
            await self.finish()
        except Exception as error:
            reason = str(error) or type(error).__name__
            if self.last_error != reason:
                is_bug = not isinstance(error, KvorumError | OSError)
                log.error("%s: %s; the node tries again later", self.kind, reason, exc_info=is_bug)
            self.last_error = reason
            self.needs_recovery.set()
