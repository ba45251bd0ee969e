"""Follows a run: how far it is, how long it will take, and what a later run would still have to do."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, running
from kvorum.core.task_lines import detail
from kvorum.replication.records.replica import Draft
from kvorum.replication.transfer.comparison import Comparison, all_blocks, packed_within
from kvorum.storage.blocks import copier
from kvorum.storage.blocks.block_set import BLOCK_BYTES, BlockSet

DRAFT_S = 5.0
_DRAFT_CHARACTERS = 128 << 10
_FIRST_ESTIMATE_S = 2.0
_REPORT_S = 0.5
_FIRST_LINE_S, _LAST_LINE_S = 5.0, 600.0


@dataclass(slots=True)
class Remainder:
    """The blocks outside of which a replica's volume equals the disk of the run's point in time."""

    unsent: BlockSet = field(default_factory=BlockSet)
    comparison: Comparison | None = None

    @property
    def to_send(self) -> BlockSet:
        """The blocks that have changed, or were found to differ."""
        return self.unsent | self.comparison.found if self.comparison else self.unsent


@dataclass(slots=True)
class Progress:
    """How far a run is, in bytes. If it compares disks, that counts as its first half."""

    to_compare: int = 0
    compared: int = 0
    to_send: int = 0
    since: float = field(default_factory=time.monotonic)
    """When the comparison or the sending began."""
    is_bulk: bool = False
    """Whether the run compares a disk or makes a first copy, which can take hours."""
    can_resume: bool = True
    """Whether a later run could use this run's draft."""
    can_make_way: bool = False
    """Whether the run has recorded some progress, and is not recording more just now."""
    fresh: Sequence[str] = ()
    """The disks that have got a new volume."""
    remainders: dict[str, Remainder] = field(default_factory=dict)
    """The disks of the draft, by key."""
    copies: dict[str, copier.Progress] = field(default_factory=dict)
    """How far each disk is sent."""

    @property
    def sent(self) -> int:
        """The part of ``to_send`` that is done."""
        return sum(each.done_bytes for each in self.copies.values())

    @property
    def percent(self) -> int:
        """A number from 0 to 99."""
        parts = [min(1.0, self.compared / self.to_compare)] if self.to_compare else []
        parts.append(min(1.0, self.sent / self.to_send) if self.to_send else 0.0)
        return int(99 * sum(parts) / len(parts))

    @property
    def phase(self) -> str:
        """``comparing`` or ``sending``."""
        return "sending" if self.to_send else "comparing"

    def remaining_s(self, now: float) -> int | None:
        """Returns how long the phase will take at its speed so far, if known. ``now`` is monotonic."""
        done, total = (self.sent, self.to_send) if self.to_send else (self.compared, self.to_compare)
        if not 0 < done < total or now - self.since < _FIRST_ESTIMATE_S:
            return None
        return max(1, round((now - self.since) * (total - done) / done))

    def logger(self, log: TaskLog) -> Reconciler:
        """Returns a reconciler that logs the remaining time, ever more rarely."""
        pause_s = _FIRST_LINE_S

        async def step() -> float:
            nonlocal pause_s
            if (seconds := self.remaining_s(time.monotonic())) is not None:
                log.line(detail(f"{self.phase}, {time_left(seconds)}"))
                pause_s = min(2 * pause_s, _LAST_LINE_S)
            return pause_s

        return Reconciler("progress of a run", step)

    def saver(self, point: str, save: Callable[[Draft], Awaitable[object]]) -> Reconciler:
        """Returns a reconciler that passes a new draft to ``save`` every few seconds."""
        saved: Draft | None = None

        async def step() -> float:
            nonlocal saved
            await clock.sleep(DRAFT_S)  # a short run needs no draft
            if self.is_bulk and self.remainders and (draft := await self._draft(point)) != saved:
                self.can_make_way = False
                with contextlib.suppress(KvorumError):  # the run notices a target's failure by itself
                    await save(draft)
                    saved, self.can_make_way = draft, self.can_resume and saved is not None
            return 0.0

        return Reconciler("draft of a run", step)

    async def _draft(self, point: str) -> Draft:
        suspects, unsent = {}, {}
        for key, each in self.remainders.items():
            flushed = self.copies[key].flushed if key in self.copies else 0
            unsent[key] = each.to_send - all_blocks(flushed - flushed % BLOCK_BYTES)
            suspects[key] = unsent[key] | each.comparison.rest if each.comparison else unsent[key]

        def pack(sets: dict[str, BlockSet]) -> dict[str, str]:
            return {key: packed_within(each, _DRAFT_CHARACTERS // len(sets)) for key, each in sets.items()}

        return await asyncio.to_thread(
            lambda: Draft(base=point, suspects=pack(suspects), unsent=pack(unsent))
        )


def time_left(seconds: float) -> str:
    """Returns a phrase such as ``about 12 min left``."""
    if seconds < 90:
        return f"about {seconds:.0f} s left"
    return f"about {seconds / 60:.0f} min left" if seconds < 5400 else f"about {seconds / 3600:.1f} h left"


def reporting(
    progress: Callable[[], Progress], log: TaskLog
) -> contextlib.AbstractAsyncContextManager[object]:
    """Pass the progress of a job's runs on to a task that waits for them, while the context is open."""
    shown = progress().percent  # what an earlier run has left is no news

    async def show() -> None:
        nonlocal shown
        if (percent := progress().percent) != shown:
            shown = percent
            log.progress(percent / 100)

    return running(Reconciler("progress of a replication", show, every_s=_REPORT_S))
