"""Adjusts the guests' balloons to the node's free memory. ``vm.machine.balloon`` decides the sizes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable

from kvorum.core import clock, node_memory
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.node_options import node_option
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.balloon import Limits, next_sizes

log = logging.getLogger(__name__)

TARGET, DEFAULT_PERCENT = "ballooning-target", 80
INTERVAL_S = 5.0
CALM_ROUNDS = 6
"""For how many rounds the guests together gain nothing after the node was above its target."""
_DEADLINE_S = 2.0


def _used_and_total() -> tuple[int, int]:
    """Returns the node's used and total memory in MiB. What the kernel can free at once counts as unused."""
    memory = node_memory.read()
    return memory.used >> 20, memory.total >> 20


class Ballooning:
    """The automatic ballooning of one node."""

    def __init__(
        self, manager: GuestManager, memory: Callable[[], tuple[int, int]] = _used_and_total
    ) -> None:
        self._manager = manager
        self._memory = memory
        self._rounds_to_wait = 0
        self.reconciler = Reconciler(
            "ballooning", self._step, on=[manager.changes], every_s=TICK_S, while_=manager.all_qemus
        )

    async def _step(self) -> float | None:
        if not any(Limits.of(guest.config).is_automatic for guest in self._manager.all_qemus()):
            return None
        await clock.sleep(INTERVAL_S)  # no event tells about the node's memory, and none may add a round
        await self.adjust()
        return 0.0

    async def adjust(self) -> None:
        """Do one round. A guest that is paused or does not answer is left out."""
        guests = {guest.vmid: guest for guest in self._manager.all_qemus() if _takes_part(guest)}
        await asyncio.gather(*(_find_size(guest) for guest in guests.values() if not guest.balloon_mib))
        sizes = {vmid: guest.balloon_mib for vmid, guest in guests.items() if guest.balloon_mib}
        limits = {vmid: one for vmid in sizes if (one := Limits.of(guests[vmid].config)).is_automatic}
        if not limits:
            return
        wanted = next_sizes(limits, sizes, self._spare())
        await asyncio.gather(
            *(_resize(guests[vmid], mib) for vmid, mib in wanted.items() if mib != sizes[vmid])
        )

    def _spare(self) -> int:
        """Returns how many MiB the guests may gain in this round, or must lose."""
        used, total = self._memory()
        spare = total * self._target_percent() // 100 - used
        if spare < 0:
            if not self._rounds_to_wait:
                log.info("the node uses %d of %d MiB, so guests with a balloon shrink", used, total)
            self._rounds_to_wait = CALM_ROUNDS + 1
            return spare
        self._rounds_to_wait = max(0, self._rounds_to_wait - 1)
        return 0 if self._rounds_to_wait or spare < total // 100 else spare

    def _target_percent(self) -> int:
        text = node_option(self._manager.store, TARGET)
        return min(int(text), 100) if text.isdecimal() and len(text) < 10 else DEFAULT_PERCENT


def _takes_part(guest: RunningGuest) -> bool:
    is_running = guest.status == "running" and guest.responsive.is_set() and not guest.record.incoming
    return is_running and Limits.of(guest.config).is_automatic


async def _find_size(guest: RunningGuest) -> None:
    """Take over a guest that has migrated here, or whose daemon has restarted, at the size that it has.

    QEMU does not tell which size it last asked the guest for, so this asks again.
    """
    with contextlib.suppress(KvorumError):
        await _resize(guest, Limits.of(guest.config).clamped(await guest.usable_mib(_DEADLINE_S)))


async def _resize(guest: RunningGuest, mib: int) -> None:
    with contextlib.suppress(KvorumError):  # the next round tries again
        await guest.set_balloon(mib, _DEADLINE_S)
