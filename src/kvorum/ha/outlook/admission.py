"""Predicts where HA would move the guests of a failed node, and which guests would fit nowhere.

    for outlook in admission(status, facts):
        for sid, shortage in outlook.shortages.items():
            print(sid, shortage.message)       # "vm:100 No other node has enough memory left. …"

The prediction uses the same placement code as a real failover (``placement.board``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from kvorum.core.findings import Finding
from kvorum.guests.placement.board import Board, Prefer
from kvorum.ha.manager.decisions import survey
from kvorum.ha.manager.round import UNFINISHED, Facts
from kvorum.ha.manager.transitions import NO_FIT, NO_REPLICA
from kvorum.ha.model import ManagerStatus, Request, Resource, State, Status

_UNTOUCHED_STATES = frozenset({State.ERROR, State.FREEZE})
_RECOVERED_REQUESTS = frozenset({Request.STARTED, Request.STOPPED})
_GIB = 1 << 30

Refusal = Callable[[str, str], str]
"""Returns why the start of a resource on a node would fail, or ""."""


class Cause(StrEnum):
    """Why no other node can take a resource."""

    ALONE = "alone"
    """No other node is online and runs HA."""
    RULES = "rules"
    """The resource's node rule allows no other node."""
    REPLICA = "replica"
    """No other node has a complete replica of the resource's disks."""
    TOO_OLD = "too-old"
    """The resource's replicas lack more data than a failover may lose."""
    FIT = "fit"
    """The allowed nodes lack something that the resource needs to start, such as a bridge."""
    APART = "apart"
    """Every allowed node runs a resource that must stay apart from this resource."""
    MEMORY = "memory"


@dataclass(frozen=True, slots=True)
class Outlook:
    """What happens if one node fails."""

    node: str
    moves: Mapping[str, str]
    """Maps the failed node's resources to their new nodes. A resource without a new node is left out."""
    shortages: Mapping[str, Finding]
    """The failed node's resources that fit on no remaining node. Maps each resource id to the reason."""
    left_behind: Mapping[str, Finding] = field(default_factory=dict)
    """The same for the resources that HA keeps off."""
    immovable: Mapping[str, str] = field(default_factory=dict)
    """The node's started resources that can't migrate away, each with the reason."""
    last_resorts: Mapping[str, str] = field(default_factory=dict)
    """Maps each started resource that only a node in maintenance could run to that node."""
    migrations: Mapping[str, str] = field(default_factory=dict)
    """Maps each started resource to the target of a migration, if a failover could not use that node."""
    changes_vendor: frozenset[str] = frozenset()
    """The started resources that a maintenance would migrate to a processor of another vendor."""

    def target(self, sid: str) -> str:
        """Returns the node to which a maintenance would move a started resource, unless it ``stays``."""
        return self.migrations.get(sid) or self.moves.get(sid, "")

    def stays(self, sid: str) -> str:
        """Returns why a maintenance would not move a started resource off the node, or ""."""
        if sid in self.last_resorts and sid not in self.immovable:
            return f"The only other node that could run it, {self.last_resorts[sid]}, is in maintenance."
        shortage = None if self.target(sid) else self.shortages.get(sid)
        # A migration brings the replica up to date, so its age is no obstacle.
        has_no_target = shortage is not None and shortage.code is not Cause.TOO_OLD
        return self.immovable.get(sid) or (shortage.message if shortage and has_no_target else "")


def admission(status: ManagerStatus, facts: Facts) -> tuple[Outlook, ...]:
    """Returns an ``Outlook`` for each node whose failure would cause a shortage.

    A shortage means that one of the node's resources would fit on no other node.
    """
    return tuple(prediction for prediction in outlooks(status, facts) if prediction.shortages)


def outlooks(
    status: ManagerStatus, facts: Facts, refusal: Refusal = lambda sid, node: ""
) -> tuple[Outlook, ...]:
    """Returns an ``Outlook`` for the failure of each node that is online or has resources."""
    board, statuses = _survey(status, facts)
    on_node: dict[str, list[str]] = {name: [] for name in board.nodes}
    for sid in sorted(statuses):
        on_node.setdefault(statuses[sid].node, []).append(sid)
    return tuple(_outlook(board, statuses, facts, node, on_node[node], refusal) for node in sorted(on_node))


def outlook(status: ManagerStatus, facts: Facts, node: str) -> Outlook:
    """Returns what happens if a node fails now."""
    return next((each for each in outlooks(status, facts) if each.node == node), Outlook(node, {}, {}))


def _survey(status: ManagerStatus, facts: Facts) -> tuple[Board, Mapping[str, Status]]:
    """Returns a ``Board`` that tracks where the resources are, and the status of each resource by id.

    Resources that are about to start count as started.
    """
    board, statuses = survey(status, facts)
    starting = {sid: entry for sid, entry in statuses.items() if entry.state is State.REQUEST_START}
    for sid, entry in starting.items():
        starting[sid] = replace(entry, state=State.STARTED)
        board.place(sid, starting[sid])
    return board, {**statuses, **starting}


def _outlook(
    board: Board,
    statuses: Mapping[str, Status],
    facts: Facts,
    node: str,
    sids: Iterable[str],
    refusal: Refusal,
) -> Outlook:
    whole, board = board, board.without(node)
    shortages, left_behind = dict[str, Finding](), dict[str, Finding]()
    moves, immovable, last_resorts, migrations = {}, {}, {}, dict[str, str]()
    for sid in sids:
        resource, status = facts.resources.get(sid), statuses[sid]
        if (
            status.state in _UNTOUCHED_STATES
            or resource is None
            or resource.request not in _RECOVERED_REQUESTS
            or resource.lock in UNFINISHED
        ):
            continue
        recovering = Status(State.RECOVERY, node, maintenance_node=status.maintenance_node)
        target = board.recover(sid, recovering)
        runs = resource.request is Request.STARTED
        used = board if target in board.nodes else board.wide
        if target is None and (too_old := resource.why_too_old(used.allowed(sid))):
            (shortages if runs else left_behind)[sid] = Finding(Cause.TOO_OLD, too_old)
        elif runs and (target is None or not used.fits(sid, target)):
            shortages[sid] = _find_shortage(used, sid)
        elif target is None:
            left_behind[sid] = _find_shortage(used, sid)
        if runs and target not in board.nodes:  # a migration accepts a replica of any age
            if other := board.choose(sid, recovering, Prefer.BEST):
                migrations[sid] = other
            elif spare := used.choose(sid, recovering, Prefer.BEST):
                last_resorts[sid] = spare
        if runs and migrations.get(sid, target) in resource.fit.other_vendor:
            live = replace(recovering, running=True)
            migrations[sid] = board.choose(sid, live, Prefer.CURRENT) or ""
        if runs and (reason := whole.immovable(sid, node)):
            immovable[sid] = reason
        if runs and target is not None and (reason := refusal(sid, target)):
            migrations.setdefault(sid, target)  # a migration is no start
            if (target := _relocation(board, resource, target, refusal)) is None:
                shortages[sid] = Finding(Cause.FIT, reason)
        if target is not None:
            moves[sid] = target
            board.place(sid, Status(State.STARTED if runs else State.REQUEST_STOP, target))
    crossing = frozenset(sid for sid, to in migrations.items() if to in board.fit(sid).other_vendor)
    return Outlook(node, moves, shortages, left_behind, immovable, last_resorts, migrations, crossing)


def _relocation(board: Board, resource: Resource, first: str, refusal: Refusal) -> str | None:
    """Returns the node on which HA would start a resource in the end, after a failed start on ``first``."""
    failed: tuple[str, ...] = (first,)
    for _ in range(resource.max_relocate):
        node = board.choose(resource.sid, Status(State.STARTED, failed[-1], failed_nodes=failed), Prefer.NEXT)
        if node is None or not refusal(resource.sid, node):
            return node
        failed += (node,)
    return None


def _find_shortage(board: Board, sid: str) -> Finding:
    """Returns why no other node can take a resource."""
    if not board.nodes:
        return Finding(Cause.ALONE, "No other node is online and runs HA.")
    if not board.has_watchdog:
        return Finding(Cause.ALONE, "No other node runs HA with a watchdog.")
    disk_nodes = board.with_disks(sid)
    if disk_nodes is not None and not disk_nodes & board.nodes.keys():
        return Finding(Cause.REPLICA, f"{NO_REPLICA} {board.obstacle(sid)}".rstrip())
    allowed = board.allowed(sid)
    if not allowed and (obstacle := board.obstacle(sid)):
        return Finding(Cause.FIT, f"{NO_FIT} {obstacle}")
    if not allowed:
        replica = "" if disk_nodes is None else " and has its replica"
        return Finding(Cause.RULES, f"Its rules allow no other node that is online{replica}.")
    free = {node: board.free_memory(node) for node in allowed - board.forbidden_nodes(sid)}
    if not free:
        return Finding(Cause.APART, f"A rule keeps it apart from resources on {', '.join(sorted(allowed))}.")
    best = max(free, key=lambda node: (free[node], node))
    hint = f"{best} has the most: {free[best] / _GIB:.3g} GiB."
    return Finding(Cause.MEMORY, f"No other node has enough memory left. {hint}")
