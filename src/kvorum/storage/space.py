"""Decides whether data fits on a storage, and leaves the storage a reserve.

A storage that is full pauses the guests that use it. So whatever copies disks asks first, and is stopped
if it reaches the reserve all the same::

    need = kind.need(size_bytes, await storages.volumes.data_bytes(volume, size_bytes))
    async with storages.space.reserve([need]) as room:
        await room.guard(copy())

A failover never asks. A copy to another node uses ``shortage`` and ``guarded`` with that node's figures.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, running
from kvorum.core.waiting import until_first
from kvorum.storage.errors import NoSpace
from kvorum.storage.model import StorageStatus

type Statuses = Mapping[str, StorageStatus]
"""The space of some storages, by their ids. A storage that does not answer is missing."""

RESERVE_FRACTION = 0.05
BESIDE_DISKS = 3
"""A backup leaves this many times the reserve beside guests' disks. At twice, earlier replicas give way."""
WATCH_S = 2.0
"""The longest pause between two looks at a storage during a copy."""
MIN_WATCH_S = 0.05
_FASTEST_BYTES_S = 4 << 30
"""The speed of writing that the pause between two looks allows for."""
REMEDY = "free some space there, or choose another storage"


@dataclass(frozen=True, slots=True)
class Need:
    """The space that a new volume takes on a storage."""

    storage: str
    size_bytes: int
    """The amount that is known beforehand."""
    grows: bool = True
    """Whether the volume takes its space while it is filled, so that it may take more."""
    replaces: bool = False
    """Whether the operation ends by removing the volume's predecessor from the same storage."""


def reserve_bytes(status: StorageStatus) -> int:
    """Returns how much of a storage must stay free."""
    return min(int(status.total * RESERVE_FRACTION), status.max_reserve)


def shortage(
    status: StorageStatus,
    needed_bytes: int,
    *,
    storage: str,
    node: str,
    promised_bytes: int = 0,
    replaces: bool = False,
    reserves: int = 1,
) -> str:
    """Returns why ``needed_bytes`` don't fit on a storage, as a clause, or "" if they fit.

    5 % of the storage must stay free, but no more than its ``max_reserve``. An operation that gives space
    back at its end (``replaces``) leaves a quarter of that. ``promised_bytes`` is what other operations have
    yet to write. A storage of unknown size takes anything.
    """
    reserve = reserves * reserve_bytes(status) // (4 if replaces else 1)
    if not status.total or needed_bytes + promised_bytes + reserve <= status.avail:
        return ""
    has = f"storage '{storage}' on node '{node}' has {size_text(status.avail)} free"
    needs = f", but {size_text(needed_bytes)} are needed" if needed_bytes else ""
    others = f", other tasks still need {size_text(promised_bytes)}" if promised_bytes else ""
    stays = f", and {size_text(reserve)} must stay free" if reserve else ""
    return f"{has}{needs}{others}{stays}"


def refusals(
    needs: Collection[Need], statuses: Statuses, promised: Mapping[str, int], node: str
) -> list[str]:
    """Returns a sentence for each storage on which the sum of its needs does not fit."""
    sentences = []
    for storage, size in sorted(_sums(needs).items()):
        if (status := statuses.get(storage)) is None:
            continue
        others, replaces = promised.get(storage, 0), storage in _replacing(needs)
        if reason := shortage(
            status, size, storage=storage, node=node, promised_bytes=others, replaces=replaces
        ):
            wait = "wait for those tasks, " if others else ""
            old = " (the old disks stay until the new ones are complete)" if replaces else ""
            sentences.append(f"not enough space: {reason}{old}; {wait}{REMEDY}")
    return sentences


def safe_pause_s(spare_bytes: Iterable[int]) -> float:
    """Returns a pause between two looks in which a copy can't use up any of these amounts."""
    return max(MIN_WATCH_S, min([WATCH_S, *(each / _FASTEST_BYTES_S for each in spare_bytes)]))


async def guarded[T](
    work: Coroutine[Any, Any, T],
    look: Callable[[], Awaitable[Statuses]],
    refusal: Callable[[str], NoSpace],
    *,
    node: str,
    before: Statuses,
    replacing: Collection[str] = (),
    reserves: int = 1,
) -> T:
    """Await a copy. Cancels the copy as soon as a storage shrinks into its reserve.

    ``look`` returns the present space of the storages, and ``before`` is an earlier result. ``refusal`` makes
    the error to raise from a result of ``shortage``.
    """
    last, pause_s, short = dict(before), MIN_WATCH_S, asyncio.Future[str]()

    async def watch() -> float | None:
        nonlocal pause_s
        await clock.sleep(pause_s)
        with contextlib.suppress(KvorumError, TimeoutError):  # the copy notices a storage that has failed
            for name, now in (await look()).items():
                reason = shortage(
                    now, 0, storage=name, node=node, replaces=name in replacing, reserves=reserves
                )
                if reason and now.avail < last.get(name, now).avail and not short.done():
                    short.set_result(reason)
                last[name] = now
        pause_s = safe_pause_s(
            each.avail - (reserves - 1) * reserve_bytes(each) for each in last.values() if each.total
        )
        return None if short.done() else 0.0

    async with running(Reconciler("free space", watch)):
        await until_first(copying := asyncio.create_task(work), short)
    if copying.cancelled() and not short.cancelled():
        raise refusal(short.result())
    return copying.result()


def stopped(reason: str) -> NoSpace:
    """Returns the error of a copy that ``guarded`` has stopped."""
    return NoSpace(f"not enough space, so the copy was stopped: {reason}; {REMEDY}")


class Space:
    """Shares the free space of this node's storages among the operations that run on this node.

    It counts what the running operations have yet to write. Whatever a storage loses is taken off that count,
    because a storage does not tell who has written.
    """

    def __init__(
        self, node: Callable[[], str], status: Callable[[str], Awaitable[StorageStatus | None]]
    ) -> None:
        """``status`` returns the present space of a storage, or ``None`` if the storage does not answer."""
        self.node = node
        self._status = status
        self._shares: dict[Room, Counter[str]] = {}
        """The most that each operation may have yet to write."""
        self._promised = Counter[str]()
        self._last_avail: dict[str, int] = {}

    @property
    def promised(self) -> Mapping[str, int]:
        """The bytes that running operations had yet to write at the last ``look``, by storage."""
        return +self._promised

    async def look(self, storages: Iterable[str]) -> Statuses:
        """Returns the present space of these storages."""
        names = sorted({*storages})
        answers = zip(names, await asyncio.gather(*map(self._status, names)), strict=True)
        statuses = {name: status for name, status in answers if status is not None}
        for name, status in statuses.items():
            written = max(0, self._last_avail.get(name, 0) - status.avail)
            self._promised[name] = max(0, self._promised[name] - written)
            self._last_avail[name] = status.avail
        for share in self._shares.values():
            share &= self._promised
        return statuses

    async def check(self, needs: Collection[Need]) -> Statuses:
        """Raise ``NoSpace`` unless new volumes would fit now."""
        statuses = await self.look(need.storage for need in needs)
        if sentences := refusals(needs, statuses, self._promised, self.node()):
            raise NoSpace("; ".join(sentences))
        return statuses

    @contextlib.asynccontextmanager
    async def reserve(self, needs: Collection[Need]) -> AsyncIterator[Room]:
        """Keep space for new volumes while the ``with`` block runs. Raises ``NoSpace`` if they don't fit."""
        room = Room(self, needs, await self.check(needs))
        self._shares[room] = _sums(needs)
        self._promised.update(self._shares[room])
        try:
            yield room
        finally:
            del self._shares[room]
            self._promised &= sum(self._shares.values(), Counter[str]())


@dataclass(frozen=True, slots=True, eq=False)
class Room:
    """The space that one operation has reserved."""

    space: Space
    needs: Collection[Need]
    before: Statuses

    async def guard[T](self, work: Coroutine[Any, Any, T], *, reserves: int = 1) -> T:
        """Await the copy. Raises ``NoSpace`` as soon as the copy reaches the reserve of a storage."""
        if not (growing := {need.storage for need in self.needs if need.grows}):
            return await work
        return await guarded(
            work, lambda: self.space.look(growing), stopped, node=self.space.node(), before=self.before,
            replacing=_replacing(self.needs), reserves=reserves,
        )  # fmt: skip


def _sums(needs: Iterable[Need]) -> Counter[str]:
    sums = Counter[str]()
    for need in needs:
        sums[need.storage] += need.size_bytes
    return sums


def _replacing(needs: Iterable[Need]) -> set[str]:
    return {need.storage for need in needs if need.replaces}


def size_text(size_bytes: int) -> str:
    """Returns a size as messages about space show it."""
    return (
        f"{size_bytes / (1 << 30):.1f} GiB" if size_bytes >= 1 << 30 else f"{size_bytes / (1 << 20):.1f} MiB"
    )
