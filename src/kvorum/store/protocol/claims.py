"""Requests leases from the cluster on behalf of callers on this node.

A request for a lease is called a claim. It succeeds when every member has answered with the message ``Held``.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from kvorum.store.protocol.events import Answer, Claim, LeaseTaken, Outcome
from kvorum.store.protocol.leases import Refusal
from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Held, Hold

LOST_TEXT = (
    "the cluster's members or votes changed before the lease was confirmed; assume that it was not granted"
)
CONFLICT_TEXT = "another node got the lease '{name}' first"
BUSY_TEXT = "this node is already requesting '{name}'; wait for the answer, then try again"


@dataclass(slots=True)
class _Pending:
    claim: Claim
    confirmed_by: set[int] = field(default_factory=set)


class Claims:
    """Tracks this node's requests for leases until they are answered."""

    def __init__(self, state: MemberState) -> None:
        self._state = state
        self._leases = state.leases
        self._outbox = state.outbox
        self._count = 0
        self._pending: dict[int, _Pending] = {}

    def make(self, claim: Claim) -> None:
        """Send a request for a lease to all members.

        The request is refused at once if the lease is not available, or if this node is already requesting
        the same lease.
        """
        replaces = self._leases.grant_to_replace(claim.name, claim.owner, releasing=not claim.seconds)
        if any(pending.claim.name == claim.name for pending in self._pending.values()):
            self._answer(claim, Outcome.CONFLICT, BUSY_TEXT.format(name=claim.name))
        elif isinstance(replaces, Refusal):
            self._answer(claim, Outcome.CONFLICT, replaces.text)
        else:
            self._count += 1
            self._pending[self._count] = _Pending(claim)
            view = self._state.view.number
            self._outbox.send(Hold(view, self._count, claim.name, claim.owner, claim.seconds, replaces))

    def handle(self, sender: int, message: Hold | Held, members: frozenset[int]) -> None:
        """Handle a lease message of the current view."""
        if isinstance(message, Hold):
            self._on_hold(sender, message)
        elif message.claimant == self._state.nodeid:
            self._on_held(sender, message, members)

    def _on_hold(self, sender: int, hold: Hold) -> None:
        """Grant a member's request for a lease, unless a competing request came first.

        If the lease is granted, this node confirms that with the message ``Held``.
        """
        if self._leases.take(hold):
            self._outbox.send(Held(hold.view, sender, hold.claim))
            self._outbox.effects.append(LeaseTaken(hold.name, hold.owner, hold.seconds))
        elif sender == self._state.nodeid:
            pending = self._pending.pop(hold.claim, None)
            if pending is not None:
                self._answer(pending.claim, Outcome.CONFLICT, CONFLICT_TEXT.format(name=pending.claim.name))

    def _on_held(self, sender: int, held: Held, members: frozenset[int]) -> None:
        """Record that a member has confirmed this node's request for a lease.

        The request succeeds once all members have confirmed it.
        """
        pending = self._pending.get(held.claim)
        if pending is not None:
            pending.confirmed_by.add(sender)
            if pending.confirmed_by >= members:
                del self._pending[held.claim]
                self._answer(pending.claim, Outcome.DONE)

    def give_up(self) -> None:
        """Fail all pending lease requests with ``Outcome.UNKNOWN``.

        Call this when the cluster's members or votes have changed.
        """
        failed, self._pending = self._pending, {}
        for pending_claim in failed.values():
            self._answer(pending_claim.claim, Outcome.UNKNOWN, LOST_TEXT)

    def _answer(self, claim: Claim, outcome: Outcome, text: str = "") -> None:
        self._outbox.effects.append(Answer(claim.id, outcome, text=text))
