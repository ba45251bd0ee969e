"""Simulates nodes that lack something that a guest needs, such as a bridge or a storage."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from kvorum.guests.placement.model import Fit
from kvorum.ha.manager.crm import Owner
from kvorum.ha.manager.round import Decisions, Facts
from kvorum.ha.model import ManagerStatus, Move, State

if TYPE_CHECKING:
    from kvorum.devtools.ha_simulator.walk import World

SHARE = 0.3
"""The probability that a node can't run a guest when the simulation begins."""


class Obstacles:
    """Knows which node can't run which guest, and checks that HA sends no guest there."""

    def __init__(self, world: World, owners: Mapping[str, Owner]) -> None:
        self._world = world
        self.pairs = frozenset(
            (sid, node)
            for sid, owner in owners.items()
            for node in world.hosts
            if world.shape.obstacles and node != owner.node and world.rng.random() < SHARE
        )
        """A (resource id, node) pair for each obstacle."""
        self.pinned = frozenset(sid for sid in owners if world.shape.obstacles and int(sid[-1]) % 3 == 0)
        """The guests that can't migrate while they run, as if they used a USB device."""

    def change(self, sid: str, node: str, *, present: bool) -> None:
        """Add or remove an obstacle."""
        self.pairs = self.pairs | {(sid, node)} if present else self.pairs - {(sid, node)}
        self._world.changed_at = self._world.now

    def nodes(self, sid: str, owner: str) -> frozenset[str]:
        """Returns the nodes that can't run a guest. Its present and its lost node don't count."""
        origin = self._world.disks.waiting.get(sid) if self._world.disks is not None else None
        return frozenset(node for each, node in self.pairs if each == sid and node not in (owner, origin))

    def fit(self, sid: str, owner: str) -> Fit:
        """Returns the value for ``Resource.fit``."""
        nodes = self.nodes(sid, owner)
        lacks = {node: f"Node '{node}' lacks a bridge." for node in nodes}
        return Fit(
            lacks, not_live=nodes, pinned="It has a device." if sid in self.pinned else "", refusals=lacks
        )

    def check_choices(self, before: ManagerStatus, facts: Facts, decisions: Decisions) -> None:
        """Raise ``Violation`` if HA chooses a node with an obstacle. Only an order may name one."""
        chosen = [(takeover.sid, takeover.target) for takeover in decisions.takeovers]
        for sid, status in decisions.status.resources.items() if not facts.orders else ():
            old = before.resources.get(sid)
            if old and isinstance(old.order, Move) and old.order.target == status.target:
                continue  # an earlier round has taken this order
            if status.state in (State.MIGRATE, State.RELOCATE) and old and old.target != status.target:
                chosen.append((sid, status.target))
                if sid in self.pinned and status.running:
                    self._world.fail(f"{sid} is told to migrate, which it can't")
        for sid, node in chosen:
            if node in self.nodes(sid, facts.resources[sid].node):
                self._world.fail(f"{sid} is sent to {node}, which can't run it")
