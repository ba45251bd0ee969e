"""Chooses a node for each resource: first by rules, then by free memory and load.

    board = Board(nodes, resources, constraints, Scheduler())
    for sid, status in statuses.items():
        board.place(sid, status)
    node = board.choose("vm:100", status, Prefer.BEST)

A *board* tracks which resources are on which nodes. The manager uses one board per round and records every
decision in it, so that later decisions take earlier ones into account.
"""

from __future__ import annotations

import copy
import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto

from kvorum.core import property_string
from kvorum.ha.model import MOVING, NOTHING, Node, Request, Resource, State, Status, Usage
from kvorum.ha.rules import Constraints

MEMORY_WEIGHT = 4
"""The weight of memory relative to CPUs in a node's load. Guests can share CPUs, but not memory."""

_NOWHERE = frozenset({State.STOPPED, State.REQUEST_START})
_NO_NODES: frozenset[str] = frozenset()


class Prefer(Enum):
    """What ``Board.choose`` prefers among the nodes that the rules allow."""

    PRESENT = auto()
    """The resource's current node."""
    BEST = auto()
    """The node with the lowest load."""
    NEXT = auto()
    """A node on which the resource has not yet failed to start."""


@dataclass(frozen=True, slots=True)
class Scheduler:
    """The options of the scheduler (``crs`` in datacenter.cfg)."""

    by_load: bool = False
    """Compare nodes by memory and processors, instead of by the number of resources."""
    measured: bool = False
    """Use the guests' measured usage, instead of their configured size."""
    rebalance_on_start: bool = False
    auto_rebalance: bool = False
    threshold: float = 0.3
    """The imbalance above which resources are moved."""
    hold: int = 3
    """The number of rounds for which the load must be uneven before a resource is moved."""
    margin: float = 0.1
    """A resource is moved for balance only if this reduces the load's imbalance by at least this fraction."""

    @classmethod
    def read(cls, options: Mapping[str, object]) -> Scheduler:
        """Parse the properties of ``crs``. An invalid value is replaced by its default.

        ``threshold`` and ``margin`` may be fractions or percentages, so 0.3 and 30 mean the same. Values of 2
        or more are read as percentages.
        """

        def number(key: str, default: float) -> float:
            try:
                found = float(str(options.get(f"ha-auto-rebalance-{key}", default)))
            except ValueError:
                return default
            return found if 0 <= found < math.inf else default

        def part(key: str, default: float) -> float:
            found = number(key, default)
            return found / 100 if found >= 2 else found

        def flag(key: str) -> bool:
            try:
                return property_string.boolean(str(options.get(key, "0")))
            except ValueError:
                return False

        mode, usual = options.get("ha", "basic"), cls()
        return cls(
            by_load=mode in ("static", "dynamic"),
            measured=mode == "dynamic",
            rebalance_on_start=flag("ha-rebalance-on-start"),
            auto_rebalance=flag("ha-auto-rebalance"),
            threshold=part("threshold", usual.threshold),
            hold=int(number("hold-duration", usual.hold)),
            margin=part("margin", usual.margin),
        )


class Board:
    """Tracks the CPUs and memory in use on each node during one round, and chooses nodes. It is mutable."""

    def __init__(
        self,
        nodes: Iterable[Node],
        resources: Mapping[str, Resource],
        constraints: Constraints,
        scheduler: Scheduler,
    ) -> None:
        """Create an empty board. ``nodes`` are the nodes that may receive resources."""
        self.nodes = {node.name: node for node in nodes}
        self.scheduler = scheduler
        self._resources = resources
        self._rules = constraints
        self._everywhere = (frozenset(self.nodes),)
        self._ranks: dict[str, tuple[frozenset[str], ...]] = {}
        self._counts = dict.fromkeys(self.nodes, 0)
        self._cpus = {name: node.others.cpus for name, node in self.nodes.items()}
        self._memory = {name: node.others.memory for name, node in self.nodes.items()}
        self._limits = {name: node.capacity.memory or math.inf for name, node in self.nodes.items()}
        self._per_unit = {name: _per_unit(node.capacity) for name, node in self.nodes.items()}
        self._places: dict[str, tuple[str, ...]] = {}
        self._needs: dict[str, Usage] = {}

    def without(self, node: str) -> Board:
        """Returns a copy of the board without ``node``, as if that node had failed."""
        other = copy.copy(self)
        other.nodes = {name: each for name, each in self.nodes.items() if name != node}
        other._everywhere, other._ranks = (frozenset(other.nodes),), {}
        for name in ("_counts", "_cpus", "_memory"):
            kept = {each: value for each, value in getattr(self, name).items() if each != node}
            setattr(other, name, kept)
        other._places, other._needs = dict(self._places), dict(self._needs)
        return other

    def place(self, sid: str, status: Status | None) -> None:
        """Record where a resource is, and update the usage of the affected nodes.

        A migrating resource counts on both its source and its target. A stopped resource, or one whose
        ``status`` is ``None``, counts on no node.
        """
        places, need = _places(status), self.need(sid, running=status is not None and status.running)
        before, old = self._places.get(sid, ()), self._needs.get(sid, need)
        if places == before and need == old:
            return
        for nodes, sign, usage in ((before, -1, old), (places, 1, need)):
            for node in nodes:
                if node in self._counts:
                    self._counts[node] += sign
                    self._cpus[node] += sign * usage.cpus
                    self._memory[node] += sign * usage.memory
        self._places[sid], self._needs[sid] = places, need

    def need(self, sid: str, *, running: bool) -> Usage:
        """Returns the CPUs and memory to count for a resource.

        This is the measured usage if the guest runs and the scheduler uses measurements, and otherwise the
        configured size.
        """
        resource = self._resources.get(sid)
        if resource is None:
            return NOTHING
        if running and self.scheduler.measured and resource.usage is not None:
            return resource.usage
        return resource.size

    def used(self, node: str) -> Usage:
        """Returns the total usage of all guests on a node."""
        return Usage(self._cpus[node], self._memory[node])

    def free_memory(self, node: str) -> float:
        """Returns the free memory of a node in bytes."""
        return max(self._limits[node] - self._memory[node], 0.0)

    def with_disks(self, sid: str) -> frozenset[str] | None:
        """Returns the nodes that have the resource's disks or a complete replica of them.

        Returns ``None`` if every node can access the disks.
        """
        resource = self._resources.get(sid)
        if resource is None or resource.copies is None:
            return None
        return frozenset({*resource.copies, resource.node, *self._places.get(sid, ())})

    def fits(self, sid: str, node: str) -> bool:
        """Returns whether ``node`` has enough memory for the resource and its keep-together partners."""
        needed = self._memory[node]
        for each in self._rules.together.get(sid) or (sid,):
            if each in self._resources and node not in self._places.get(each, ()):
                needed += self._resources[each].size.memory
        return needed <= self._limits[node]

    def ranks(self, sid: str) -> tuple[frozenset[str], ...]:
        """Returns the nodes that may run the resource, grouped by priority, with the highest first.

        A node must be allowed by the resource's node rule, and must have the resource's disks or a replica.
        """
        ranks, having = self._ranks_of_rule(sid), self.with_disks(sid)
        if having is None:
            return ranks
        return tuple(found for rank in ranks if (found := rank & having))

    def _ranks_of_rule(self, sid: str) -> tuple[frozenset[str], ...]:
        rule = self._rules.nodes.get(sid)
        if rule is None:
            return self._everywhere
        ranks = self._ranks.get(rule.id)
        if ranks is None:
            by_priority: dict[int, set[str]] = {}
            for node in self.nodes:
                if node in rule.nodes or not rule.strict:
                    by_priority.setdefault(rule.nodes.get(node, -1), set()).add(node)
            ranks = tuple(frozenset(by_priority[priority]) for priority in sorted(by_priority, reverse=True))
            self._ranks[rule.id] = ranks
        return ranks

    def partners(self, sid: str) -> Counter[str]:
        """Returns how many partners of ``sid`` are on each node.

        Partners are resources that a rule keeps together. A moving partner counts on its target.
        """
        found = Counter[str]()
        for other in self._rules.together.get(sid, _NO_NODES):
            places = self._places.get(other, ())
            if other != sid and places and places[-1] in self.nodes:
                found[places[-1]] += 1
        return found

    def _partner_stays(self, sid: str, node: str) -> bool:
        """Returns whether a partner of ``sid`` stays on ``node`` because the partner's failback is disabled.

        Partners are resources that a rule keeps together.
        """
        partners = self._rules.together.get(sid, _NO_NODES) & self._resources.keys() - {sid}
        staying = [each for each in partners if not self._resources[each].failback]
        return any(self._places.get(each, ("",))[-1:] == (node,) for each in staying)

    def forbidden_nodes(self, sid: str) -> frozenset[str]:
        """Returns the nodes that ``sid`` must avoid, because a rule keeps it apart from a resource there."""
        others = self._rules.apart.get(sid)
        if not others:
            return _NO_NODES
        return frozenset(node for other in others for node in self._places.get(other, ()))

    def _conflicts_are_leaving(self, sid: str, node: str) -> bool:
        """Returns whether all resources that block ``sid`` on ``node`` are moving away or being stopped.

        A resource blocks ``sid`` if a rule keeps the two apart.
        """
        others = self._rules.apart.get(sid, _NO_NODES) & self._resources.keys()
        staying = [each for each in others if self._resources[each].request is Request.STARTED]
        return all(self._places.get(each, ("",))[-1:] != (node,) for each in staying)

    def recover(self, sid: str, status: Status) -> str | None:
        """Returns the new node for a resource whose node is lost, or ``None`` if no node may run it.

        If the resource's disks are local and the lost node has come back, that node is the first choice. The
        next choice is the node with the newest restore point.
        """
        resource = self._resources.get(sid)
        if resource is None or resource.copies is None:
            return self.choose(sid, status, Prefer.BEST)
        copies = {resource.node: math.inf, **resource.copies}
        for newest in sorted(set(copies.values()), reverse=True):
            having = frozenset(node for node, at in copies.items() if at == newest)
            if (node := self.choose(sid, status, Prefer.BEST, among=having)) is not None:
                return node
        return None

    def choose(
        self, sid: str, status: Status, prefer: Prefer, among: frozenset[str] | None = None
    ) -> str | None:
        """Returns the node on which the resource should run, or ``None`` if no node may run it.

        If ``among`` is given, only the nodes in it are considered.
        """
        ranks, present, rules = self.ranks(sid), status.node, self._rules
        if among is not None:
            ranks = tuple(found for rank in ranks if (found := rank & among))
        stays = prefer is Prefer.PRESENT
        free_to_stay = stays and ranks and present in ranks[0] and not status.maintenance_node
        if free_to_stay and sid not in rules.together and sid not in rules.apart:
            return present
        together, taboo = self.partners(sid), self.forbidden_nodes(sid)
        allowed = any(present in rank for rank in ranks) and (present in together or present not in taboo)
        if stays and allowed and (not self._resources[sid].failback or self._partner_stays(sid, present)):
            return present
        if free_to_stay and present not in taboo and together.keys() <= {present}:
            return present
        may_stay = stays and together.keys() <= {present} and any(present in rank for rank in ranks)
        if may_stay and ranks[0] <= taboo and self._conflicts_are_leaving(sid, present):
            return present
        free = self._with_free_memory(sid, ranks, present if stays else "", together, taboo)
        fits = bool(free)
        if not fits:
            free = next((set(rank - taboo) for rank in ranks if not rank <= taboo), free)
        if prefer is Prefer.NEXT:
            free -= set(status.failed_nodes)
        if shared := free & together.keys():
            free = {min(shared, key=lambda node: (-together[node], node))}
        if status.maintenance_node in free:
            return status.maintenance_node
        if stays and present in free:
            return present
        score = self._score(sid) if fits else self._overcommitted_bytes
        return min(free, key=lambda node: (score(node), node), default=None)

    def _with_free_memory(
        self,
        sid: str,
        ranks: tuple[frozenset[str], ...],
        present: str,
        together: Counter[str],
        taboo: frozenset[str],
    ) -> set[str]:
        """Returns the highest-priority nodes that have enough free memory for the resource.

        The memory check is skipped for the resource's current node (``present``), and for the nodes that run
        its keep-together partners (``together``).
        """
        alone = sid not in self._rules.together and self.nodes.keys().isdisjoint(self._places.get(sid, ()))
        size = self._resources[sid].size.memory if alone and sid in self._resources else 0.0
        used, limits = self._memory, self._limits
        for rank in ranks:
            allowed = rank - taboo if taboo else rank
            if alone:
                free = {node for node in allowed if used[node] + size <= limits[node] or node == present}
            else:
                free = {n for n in allowed if n == present or n in together or self.fits(sid, n)}
            if free:
                return free
        return set()

    def _overcommitted_bytes(self, node: str) -> float:
        """Returns by how many bytes a node's memory is overcommitted (negative if memory is free)."""
        return self._memory[node] - self._limits[node]

    def _score(self, sid: str) -> Callable[[str], float]:
        """Returns a function that computes a node's load as if the resource were added. Lower is better."""
        if not self.scheduler.by_load:
            return self._counts.__getitem__
        cpus, memory = self.need(sid, running=False)
        all_cpus, all_memory, per_unit = self._cpus, self._memory, self._per_unit

        def score(node: str) -> float:
            per_cpu, per_byte = per_unit[node]
            return round((all_cpus[node] + cpus) * per_cpu + (all_memory[node] + memory) * per_byte, 9)

        return score


def _places(status: Status | None) -> tuple[str, ...]:
    if status is None or status.state in _NOWHERE:
        return ()
    if status.state is State.REQUEST_START_BALANCE:
        return (status.target,)
    return (status.node, status.target) if status.state in MOVING else (status.node,)


def weighted_load(load: Usage, capacity: Usage) -> float:
    """Returns the load of a node as one number. 1 means that it is fully used."""
    per_cpu, per_byte = _per_unit(capacity)
    return load.cpus * per_cpu + load.memory * per_byte


def _per_unit(capacity: Usage) -> tuple[float, float]:
    """Returns two weights for a node's load: the load per used CPU, and the load per used byte of memory."""
    whole = 1 + MEMORY_WEIGHT
    return (
        1 / capacity.cpus / whole if capacity.cpus else 0.0,
        MEMORY_WEIGHT / capacity.memory / whole if capacity.memory else 0.0,
    )
