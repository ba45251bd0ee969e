"""Moves an HA resource (a guest) to another node if the nodes' load stays uneven.

Resources that must share a node move together.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import NamedTuple

from kvorum.guests.placement.board import weighted_load
from kvorum.guests.placement.model import Usage
from kvorum.ha.manager.round import Round
from kvorum.ha.model import MOVING, Move, State


class _Candidate(NamedTuple):
    imbalance: float
    leader: str
    target: str


def imbalance(loads: Collection[float]) -> float:
    """Returns the standard deviation of the nodes' loads, divided by their mean."""
    return _imbalance(len(loads), sum(loads), sum(load * load for load in loads))


def _imbalance(count: int, total: float, squares: float) -> float:
    """Returns the imbalance of ``count`` loads, given their sum and the sum of their squares."""
    if count < 2 or total <= 0:
        return 0.0
    mean = total / count
    # Round the result, so that floating-point errors don't decide between equally good moves.
    return round(math.sqrt(max(squares / count - mean * mean, 0.0)) / mean, 6)


def rebalance(round: Round) -> None:
    """Move one resource to another node if the load has been uneven for long enough.

    Resources on the busiest nodes are considered first. The move must reduce the imbalance by at least the
    fraction ``Scheduler.margin``.
    """
    scheduler = round.facts.scheduler
    if not (scheduler.by_load and scheduler.auto_rebalance):
        return
    if any(status.state in MOVING or isinstance(status.order, Move) for status in round.statuses.values()):
        return
    board = round.board
    loads = {name: weighted_load(board.used(name), node.capacity) for name, node in board.nodes.items()}
    current = imbalance(loads.values())
    if current <= scheduler.threshold:
        round.uneven_since = 0.0
        return
    round.uneven_since = round.uneven_since or round.facts.now
    due = round.uneven_since + max(scheduler.hold - 1, 0) * round.facts.round_seconds
    if round.facts.now < due:
        round.wait_until(due)
        return
    for source in sorted(loads, key=lambda node: (-loads[node], node)):
        best = min(_candidates(round, source, loads), default=None)
        if best is not None and (current - best.imbalance) / current >= max(scheduler.margin, 1e-6):
            _order(round, best)
            round.uneven_since = 0.0
            return


def _order(round: Round, best: _Candidate) -> None:
    for sid in _bundle(round, best.leader):
        round.amend(sid, order=Move(State.MIGRATE, best.target))
        round.log_event("auto_rebalance", service=sid, target=best.target)


def _bundle(round: Round, leader: str) -> list[str]:
    """Returns the ids of a bundle: ``leader`` and the started resources that must move with it.

    The list is empty if the bundle is spread over several nodes, or if ``leader`` is not its smallest id.
    """
    together = round.facts.constraints.together.get(leader, frozenset((leader,)))
    members = sorted(sid for sid in together if sid in round.statuses)
    started = [sid for sid in members if round.statuses[sid].state is State.STARTED]
    nodes = {round.statuses[sid].node for sid in started}
    # Only the smallest id leads a bundle, so the caller considers each bundle only once.
    return started if len(nodes) == 1 and started[0] == leader else []


def _candidates(round: Round, source: str, loads: dict[str, float]) -> list[_Candidate]:
    """Returns the allowed moves away from node ``source``, each with the resulting imbalance."""
    board, candidates = round.board, []
    total, squares = sum(loads.values()), sum(load * load for load in loads.values())
    mean = total / len(loads)
    for leader, status in round.statuses.items():
        if status.node != source or status.state is not State.STARTED or loads[source] <= mean:
            continue
        bundle, ranks = _bundle(round, leader), board.ranks(leader)
        if not bundle or not ranks:
            continue
        needs = [board.demand(sid, running=True) for sid in bundle]
        need = Usage(sum(usage.cpus for usage in needs), sum(usage.memory for usage in needs))
        source_load = max(loads[source] - weighted_load(need, board.nodes[source].capacity), 0.0)
        disk_nodes = [nodes for sid in bundle if (nodes := board.with_disks(sid)) is not None]
        fits = [board.fit(sid) for sid in bundle]
        if any(fit.pinned for fit in fits) or any(
            round.statuses[sid].refused_revision == round.resources[sid].revision for sid in bundle
        ):
            continue
        unfit = {
            node for fit in fits for node in (*fit.obstacles, *fit.not_live, *fit.emulated, *fit.other_vendor)
        }
        for target in ranks[0].intersection(*disk_nodes) - board.forbidden_nodes(leader) - unfit:
            if loads[target] >= mean or not board.fits(leader, target):
                continue
            target_load = loads[target] + weighted_load(need, board.nodes[target].capacity)
            total_delta = source_load + target_load - loads[source] - loads[target]
            squares_delta = (
                source_load * source_load
                + target_load * target_load
                - loads[source] ** 2
                - loads[target] ** 2
            )
            new_imbalance = _imbalance(len(loads), total + total_delta, squares + squares_delta)
            candidates.append(_Candidate(new_imbalance, leader, target))
    return candidates
