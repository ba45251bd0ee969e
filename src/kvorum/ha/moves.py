"""Asks the HA manager to move a resource, and finds the resources that block the move or must move too."""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.ha.changes import queue_order, read, read_status
from kvorum.ha.model import ManagerStatus, Move, State
from kvorum.ha.orders import ResourceOrder
from kvorum.ha.rules import Constraints
from kvorum.store import Store


@dataclass(frozen=True, slots=True)
class Affected:
    """The other resources that a move affects."""

    sid: str
    target: str
    blocking: tuple[str, ...]
    """The resources on ``target`` that block the move: a rule keeps them apart from the moving resource."""
    companions: tuple[str, ...]
    """The resources that move too, because a rule keeps them together with the moving resource."""

    @property
    def refusal(self) -> str:
        """Returns why the move is impossible."""
        others = ", ".join(self.blocking)
        return f"{self.sid} can't move to {self.target}: a rule keeps it apart from {others}, which is there."


def affected_by_move(sid: str, target: str, rules: Constraints, record: ManagerStatus) -> Affected:
    """Returns the resources that block the move of ``sid`` to ``target``, and those that move along."""
    statuses = record.resources
    blocking = [
        other
        for other in sorted(rules.apart.get(sid, ()))
        if other in statuses
        and statuses[other].state is not State.STOPPED  # HA applies the rule when ``other`` starts
        and target in (statuses[other].node, statuses[other].target)
    ]
    along = sorted(set(rules.together.get(sid, ())) & statuses.keys() - {sid})
    return Affected(sid, target, tuple(blocking), tuple(along))


async def ask_to_move(store: Store, sid: str, move: Move, *, who: str) -> Affected:
    """Ask HA to move the resource ``sid``, unless another resource blocks the move.

    Returns the other resources that the move affects. Raises the errors of ``Store.transact``.
    """
    rules = read(store).constraints(store.membership.nodes)
    affected = affected_by_move(sid, move.target, rules, read_status(store))
    if not affected.blocking:
        await queue_order(store, ResourceOrder(sid, move), who=who)
    return affected
