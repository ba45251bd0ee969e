"""Takes this node out of the store's group temporarily, so that it does not delay the other members.

The node withdraws if its store process was frozen, or if its disk is slow or refuses writes. It rejoins when
its disk has caught up.

The node also leaves and rejoins when it gets a new address for datagrams. The other members would not learn
the address otherwise, because members exchange addresses only when the membership changes.
"""

from __future__ import annotations

from kvorum.store.protocol import stall
from kvorum.store.protocol.events import Rejoin, Withdraw
from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.view_change import (
    PERSIST_CONNECTED_EVERY,
    REFUSE_AFTER,
    REJOIN_AFTER,
    Phase,
    ViewChange,
)


class Withdrawal:
    """Takes this node out of the store's group, and lets it rejoin once its pending writes are on disk."""

    def __init__(self, state: MemberState, view_change: ViewChange) -> None:
        self._state = state
        self._view_change = view_change
        self.withdrawn = False
        self._permanent = False

    def clock(self, now: float, date: float, *, has_rested: bool) -> None:
        """Handle a ``Clock`` event. Leave the group if this process was frozen or the disk is slow."""
        pause = self._state.stalls.advance_clock(now)
        overdue = self._state.stalls.overdue_seconds()
        self._state.date = date
        if self.withdrawn:
            return
        if pause > stall.PAUSE_SECONDS and not has_rested and self._view_change.phase is not Phase.ALONE:
            self.leave_and_rejoin(f"the store was paused for {pause:.1f} s and is joining its group again")
        elif overdue:
            self.leave(
                f"this node's disk has not completed a write for {overdue:.0f} s, so the node is read-only "
                "until it does; the other nodes continue"
            )
        elif date - self._state.view.time > PERSIST_CONNECTED_EVERY:
            self._view_change.persist_connected()

    def leave(self, reason: str, *, refuse_after: float = REFUSE_AFTER, changing: bool = False) -> None:
        """Take this node out of the store's group temporarily. It may rejoin once its disk has caught up.

        Meanwhile, requests to the store wait for up to ``refuse_after`` seconds and are then refused. The
        node's ``Status`` shows ``reason``. Set ``changing`` if the node is about to rejoin; the ``Status``
        then says that the store may soon be writable again.
        """
        if self._permanent:
            return
        self._view_change.leave_group(reason, changing=changing, refuse_after=refuse_after)
        if not self.withdrawn:
            self.withdrawn = True
            self._state.outbox.effects.append(Withdraw(reason))

    def leave_permanently(self, reason: str) -> None:
        """Leave the group and never rejoin it. From now on, the node's ``Status`` reports ``reason``."""
        self.leave(reason)
        self._permanent = True

    def leave_and_rejoin(self, reason: str) -> None:
        """Leave the group, and rejoin it as soon as all pending records are on disk."""
        self.leave(reason, refuse_after=REJOIN_AFTER, changing=True)
        self.rejoin()

    def rejoin(self) -> None:
        """Rejoin the group if this member has withdrawn and all pending records are on disk."""
        if self.withdrawn and not self._permanent and self._state.stalls.synced_all:
            self.withdrawn = False
            self._state.outbox.effects.append(Rejoin())
