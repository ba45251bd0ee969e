"""Tells when a guest answers again, after HA has paused it or after its QEMU has hung.

An operation can't undo its work in such a guest, and the gate refuses the finishers during a pause.
"""

from __future__ import annotations

from collections.abc import Callable

from kvorum.core.reconciler import Reconciler
from kvorum.lifecycle.manager import GuestManager

LOOK_S = 1.0
"""How often a pause is checked. Its end is announced only while pvedaemon is connected to pve-ha-lrm."""


class SilentGuests:
    """Follows the guests that are paused by HA, or that hang."""

    def __init__(self, manager: GuestManager, on_end: Callable[[int], None]) -> None:
        """``on_end`` gets the id of a guest that is no longer silent. The guest may have been killed."""
        self._manager = manager
        self._on_end = on_end
        self._silent = set[int]()
        sources = [manager.changes, manager.publisher.states.watch]
        self.reconciler = Reconciler("silent guests", self._look, on=sources)

    async def _look(self) -> float | None:
        guests, before = self._manager.all_running(), self._silent
        # A pause outlasts a killed guest.
        paused = set(filter(self._manager.gate.pause_of, before.union(guest.vmid for guest in guests)))
        self._silent = paused.union(guest.vmid for guest in guests if guest.hang)
        for vmid in sorted(before - self._silent):
            self._on_end(vmid)
        return LOOK_S if paused else None
