"""Chooses nodes for guests: first by the affinity rules and by what fits, then by free memory and load.

    board = Board(nodes, resources, constraints, Scheduler())
    board.put("vm:100", ("n1",))
    best = next(board.targets("vm:100", cost, ["n2", "n3"]), None)

A *board* tracks which guests are on which nodes. Its user records every decision on it, so that later
decisions take earlier ones into account. HA, which calls its guests resources, has a board for each round.
Protect and the cluster's update have one for each plan.
"""

from __future__ import annotations

import copy
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto

from kvorum.core import property_string
from kvorum.guests.placement.affinity import Constraints
from kvorum.guests.placement.model import NOTHING, Fit, Host, Position, Tenant, Usage

MEMORY_WEIGHT = 4
"""The weight of memory relative to CPUs in a node's load. Guests can share CPUs, but not memory."""

_NO_NODES: frozenset[str] = frozenset()
_FITS = Fit()


class Prefer(Enum):
    """What ``Board.choose`` prefers among the nodes that the rules allow."""

    CURRENT = auto()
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
    """Resources are moved if the nodes' loads are more uneven than this (see ``balance.imbalance``)."""
    hold: int = 3
    """The number of rounds for which the load must be uneven before a resource is moved."""
    margin: float = 0.1
    """A rebalancing move must reduce the imbalance by at least this fraction."""

    @classmethod
    def read(cls, options: Mapping[str, object]) -> Scheduler:
        """Parse the datacenter option ``crs``. An invalid value is replaced by its default.

        ``threshold`` and ``margin`` may be fractions or percentages, so 0.3 and 30 mean the same. Values of 2
        or more are read as percentages.
        """

        def number(key: str, default: float) -> float:
            try:
                value = float(str(options.get(f"ha-auto-rebalance-{key}", default)))
            except ValueError:
                return default
            return value if 0 <= value < math.inf else default

        def fraction(key: str, default: float) -> float:
            value = number(key, default)
            return value / 100 if value >= 2 else value

        def flag(key: str) -> bool:
            return property_string.flag(str(options.get(key, "0")), invalid=False)

        mode, defaults = options.get("ha", "basic"), cls()
        return cls(
            by_load=mode in ("static", "dynamic"),
            measured=mode == "dynamic",
            rebalance_on_start=flag("ha-rebalance-on-start"),
            auto_rebalance=flag("ha-auto-rebalance"),
            threshold=fraction("threshold", defaults.threshold),
            hold=int(number("hold-duration", defaults.hold)),
            margin=fraction("margin", defaults.margin),
        )


class Board:
    """Chooses nodes for guests, and tracks the CPUs and memory in use on each node."""

    def __init__(
        self,
        nodes: Iterable[Host],
        resources: Mapping[str, Tenant],
        constraints: Constraints,
        scheduler: Scheduler,
        spare: Collection[Host] = (),
    ) -> None:
        """Create an empty board. ``nodes`` are the nodes that may receive resources.

        ``spare`` are the nodes in maintenance. They get only the resources that would otherwise stay off.
        """
        self.nodes = {node.name: node for node in nodes}
        self._wide = (
            Board([*self.nodes.values(), *spare], resources, constraints, scheduler) if spare else None
        )
        self.scheduler = scheduler
        self._resources = resources
        self._rules = constraints
        self._everywhere = (frozenset(self.nodes),)
        self._without_watchdog = frozenset(name for name, node in self.nodes.items() if not node.has_watchdog)
        self._ranks: dict[str, tuple[frozenset[str], ...]] = {}
        self._counts = dict.fromkeys(self.nodes, 0)
        self._cpus = {name: node.unmanaged_usage.cpus for name, node in self.nodes.items()}
        self._memory = {name: node.unmanaged_usage.memory for name, node in self.nodes.items()}
        self._limits = {name: node.capacity.memory or math.inf for name, node in self.nodes.items()}
        self._per_unit = {name: _per_unit(node.capacity) for name, node in self.nodes.items()}
        self._locations: dict[str, tuple[str, ...]] = {}
        self._needs: dict[str, Usage] = {}
        self._avoided: dict[str, frozenset[str]] = {}

    @property
    def wide(self) -> Board:
        """The board that also has the nodes in maintenance."""
        return self._wide or self

    @property
    def has_watchdog(self) -> bool:
        """Whether any node has a watchdog. A node has none while it boots or shuts down."""
        return not self._without_watchdog.issuperset(self.nodes)

    def without(self, node: str) -> Board:
        """Returns a copy of the board without ``node``, as if that node had failed."""
        board = copy.copy(self)
        board.nodes = {name: other for name, other in self.nodes.items() if name != node}
        board._everywhere, board._ranks = (frozenset(board.nodes),), {}
        for name in ("_counts", "_cpus", "_memory"):
            remaining = {key: value for key, value in getattr(self, name).items() if key != node}
            setattr(board, name, remaining)
        board._locations, board._needs = dict(self._locations), dict(self._needs)
        board._avoided = dict(self._avoided)
        board._wide = self._wide and self._wide.without(node)
        return board

    def place(self, sid: str, status: Position | None) -> None:
        """Record where a resource is, and update the usage of the affected nodes.

        A migrating resource adds to the usage of both its source node and its target node. A resource adds
        nothing if it is stopped or if ``status`` is ``None``.
        """
        if self._wide is not None:
            self._wide.place(sid, status)
        if status is not None and (status.failed_nodes or status.avoided_nodes):
            destination = status.target or status.node
            self._avoided[sid] = frozenset(status.failed_nodes + status.avoided_nodes) - {destination}
        else:
            self._avoided.pop(sid, None)
        self.put(sid, status.locations if status else (), running=status is not None and status.running)

    def put(self, sid: str, locations: tuple[str, ...], *, running: bool = False) -> None:
        """Like ``place``, for a guest that has no status, on a board without spare nodes."""
        need = self.demand(sid, running=running)
        before, old = self._locations.get(sid, ()), self._needs.get(sid, need)
        if locations == before and need == old:
            return
        for nodes, sign, usage in ((before, -1, old), (locations, 1, need)):
            for node in nodes:
                if node in self._counts:
                    self._counts[node] += sign
                    self._cpus[node] += sign * usage.cpus
                    self._memory[node] += sign * usage.memory
        self._locations[sid], self._needs[sid] = locations, need

    def demand(self, sid: str, *, running: bool) -> Usage:
        """Returns the CPUs and memory to count for a resource.

        The default is the configured size. If ``Scheduler.measured`` is set, the measured usage is counted
        for running guests.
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
        return frozenset({*resource.copies, resource.node, *self._locations.get(sid, ())})

    def fit(self, sid: str) -> Fit:
        """Returns how well the resource fits the other nodes, apart from their free memory."""
        resource = self._resources.get(sid)
        return _FITS if resource is None else resource.fit

    def obstacle(self, sid: str) -> str:
        """Returns why the resource can't start on the nodes that its rule allows; empty if none is known."""
        obstacles = self.fit(sid).obstacles
        nodes = [node for rank in self._ranks_of_rule(sid) for node in sorted(rank) if node in obstacles]
        return obstacles[nodes[0]] if nodes else ""

    def refusal(self, sid: str, node: str) -> str:
        """Returns why the running resource can't migrate to ``node``; empty if no reason is known.

        A resource does not migrate without its keep-together partners, so their reasons count too.
        """
        for member in (sid, *sorted(self._rules.together.get(sid, _NO_NODES) - {sid})):
            fit, locations = self.fit(member), self._locations.get(member, ())
            if locations and node not in locations and (reason := fit.pinned or fit.refusals.get(node)):
                return reason if member == sid else f"A rule keeps it together with {member}. {reason}"
        return ""

    def immovable(self, sid: str, current: str) -> str:
        """Returns why the running resource can migrate to none of the other nodes that may run it, or ""."""
        reason = self.fit(sid).pinned
        for rank in self.ranks(sid):
            for node in sorted(rank - {current}):
                if not (refusal := self.refusal(sid, node)):
                    return ""
                reason = reason or refusal
        return reason

    def fits(self, sid: str, node: str) -> bool:
        """Returns whether ``node`` has enough memory for the resource and its keep-together partners."""
        needed = self._memory[node]
        for member in self._rules.together.get(sid) or (sid,):
            if member in self._resources and node not in self._locations.get(member, ()):
                needed += self._resources[member].size.memory
        return needed <= self._limits[node]

    def ranks(self, sid: str) -> tuple[frozenset[str], ...]:
        """Returns the nodes that may run the resource, grouped by priority, with the highest first.

        A node must be allowed by the resource's node rule, and must have the resource's disks or a replica.
        A node without a watchdog gets no further resources. Neither does a node on which the resource is
        known not to start, for example because a bridge is missing.
        A node comes last if the resource or one of its keep-together partners has failed to start there.
        """
        ranks, disk_nodes = self._ranks_of_rule(sid), self.with_disks(sid)
        if self._avoided:
            members = self._rules.together.get(sid) or (sid,)
            ranks = _demoted(ranks, {node for member in members for node in self._avoided.get(member, ())})
        if unable := self._without_watchdog.union(self.fit(sid).obstacles):
            excluded = unable.difference(self._locations.get(sid, ()))
            ranks = tuple(usable for rank in ranks if (usable := rank - excluded))
        return _within(ranks, disk_nodes)

    def allowed(self, sid: str) -> frozenset[str]:
        """Returns the nodes of all ``ranks``."""
        return _NO_NODES.union(*self.ranks(sid))

    def _ranks_of_rule(self, sid: str) -> tuple[frozenset[str], ...]:
        rule = self._rules.nodes.get(sid)
        if rule is None:
            return self._everywhere
        ranks = self._ranks.get(rule.id)
        if ranks is None:
            by_priority: dict[int, set[str]] = {}
            for node in self.nodes:
                if rule.allows(node):
                    by_priority.setdefault(rule.nodes.get(node, -1), set()).add(node)
            ranks = tuple(frozenset(by_priority[priority]) for priority in sorted(by_priority, reverse=True))
            self._ranks[rule.id] = ranks
        return ranks

    def partners(self, sid: str) -> Counter[str]:
        """Returns how many partners of ``sid`` are on each node.

        Partners are resources that a rule keeps together. A migrating partner is counted for its target node.
        """
        counts = Counter[str]()
        for other in self._rules.together.get(sid, _NO_NODES):
            locations = self._locations.get(other, ())
            if other != sid and locations and locations[-1] in self.nodes:
                counts[locations[-1]] += 1
        return counts

    def _partner_stays(self, sid: str, node: str) -> bool:
        """Returns whether a partner of ``sid`` stays on ``node`` because the partner's failback is disabled.

        Partners are resources that a rule keeps together.
        """
        partners = self._rules.together.get(sid, _NO_NODES) & self._resources.keys() - {sid}
        staying = [partner for partner in partners if not self._resources[partner].failback]
        return any(self._locations.get(partner, ("",))[-1:] == (node,) for partner in staying)

    def forbidden_nodes(self, sid: str) -> frozenset[str]:
        """Returns the nodes that ``sid`` must avoid, because a rule keeps it apart from a resource there."""
        others = self._rules.apart.get(sid)
        if not others:
            return _NO_NODES
        return frozenset(node for other in others for node in self._locations.get(other, ()))

    def _conflicts_are_leaving(self, sid: str, node: str) -> bool:
        """Returns whether all resources that block ``sid`` on ``node`` are moving away or being stopped.

        A resource blocks ``sid`` if a rule keeps the two apart.
        """
        others = self._rules.apart.get(sid, _NO_NODES) & self._resources.keys()
        staying = [other for other in others if self._resources[other].shall_run]
        return all(self._locations.get(other, ("",))[-1:] != (node,) for other in staying)

    def recover(self, sid: str, status: Position, unusable: Collection[str] = ()) -> str | None:
        """Choose a node for a resource after a node failure. Returns ``None`` if no node may run it.

        For a resource with local disks, the node with the newest data is preferred. That is the original node
        if it is back online. Otherwise, it is the node with the newest restore point, unless that
        point is too old. The disks and replicas on the nodes ``unusable`` don't count.

        A node in maintenance is the last resort.
        """
        node = self._recover(sid, status, unusable)
        return self._wide._recover(sid, status, unusable) if node is None and self._wide else node

    def _recover(self, sid: str, status: Position, unusable: Collection[str]) -> str | None:
        resource = self._resources.get(sid)
        if resource is None or resource.copies is None:
            return self.choose(sid, status, Prefer.BEST)
        too_old = resource.too_old
        copies = {resource.node: math.inf, **{n: at for n, at in resource.copies.items() if n not in too_old}}
        for newest in sorted(set(copies.values()), reverse=True):
            disk_nodes = frozenset(node for node, at in copies.items() if at == newest).difference(unusable)
            if (node := self.choose(sid, status, Prefer.BEST, among=disk_nodes)) is not None:
                return node
        return None

    def choose(
        self, sid: str, status: Position, prefer: Prefer, among: frozenset[str] | None = None
    ) -> str | None:
        """Returns the node on which the resource should run, or ``None`` if no node may run it.

        If ``among`` is given, only the nodes in it are considered.
        """
        ranks, current, rules = _within(self.ranks(sid), among), status.node, self._rules
        if prefer is Prefer.NEXT:
            ranks = _demoted(ranks, set(status.failed_nodes))
        prefers_current = prefer is Prefer.CURRENT
        free_to_stay = prefers_current and ranks and current in ranks[0] and not status.maintenance_node
        if free_to_stay and sid not in rules.together and sid not in rules.apart:
            return current
        together, forbidden = self.partners(sid), self.forbidden_nodes(sid)
        allowed = any(current in rank for rank in ranks) and (current in together or current not in forbidden)
        if (
            prefers_current
            and allowed
            and (not self._resources[sid].failback or self._partner_stays(sid, current))
        ):
            return current
        if free_to_stay and current not in forbidden and together.keys() <= {current}:
            return current
        may_stay = prefers_current and together.keys() <= {current} and any(current in rank for rank in ranks)
        if may_stay and ranks[0] <= forbidden and self._conflicts_are_leaving(sid, current):
            return current
        tried = status.failed_nodes if prefer is Prefer.NEXT else ()
        candidates, fits = self._candidates(sid, ranks, current if prefers_current else "", tried)
        if status.maintenance_node in candidates:
            return status.maintenance_node
        if prefers_current and current in candidates:
            return current
        score = self._score(sid) if fits else self._overcommitted_bytes
        return min(candidates, key=self._order(sid, score, prefers_current and status.running), default=None)

    def targets(
        self, sid: str, cost: Callable[[str], object], among: Iterable[str], *, live: bool = False
    ) -> Iterator[str]:
        """Yields the nodes of ``among`` that may run a guest, in the order of ``choose``.

        ``cost`` stands for a node's load, and must be sortable. Nodes without enough memory come last.
        """
        ranks, left = self.ranks(sid), frozenset(among)
        while candidates := self._candidates(sid, _within(ranks, left), "", ())[0]:
            yield from sorted(candidates, key=self._order(sid, cost, live))
            left -= candidates

    def _candidates(
        self, sid: str, ranks: tuple[frozenset[str], ...], current: str, tried: Collection[str]
    ) -> tuple[set[str], bool]:
        """Returns the nodes that are best by the rules and by memory, and whether they have enough memory."""
        together, forbidden = self.partners(sid), self.forbidden_nodes(sid)
        candidates = self._with_free_memory(sid, ranks, current, together, forbidden)
        if not (fits := bool(candidates)):
            candidates = next((set(rank - forbidden) for rank in ranks if not rank <= forbidden), candidates)
        candidates.difference_update(tried)
        if shared := candidates & together.keys():
            candidates = {min(shared, key=lambda node: (-together[node], node))}
        return candidates, fits

    def _order(
        self, sid: str, cost: Callable[[str], object], live: bool
    ) -> Callable[[str], tuple[object, ...]]:
        """Returns the sort key for equal candidates. ``live`` says that the guest would migrate."""
        fit = self.fit(sid)
        worse = fit.emulated | fit.not_live if live else fit.emulated
        return lambda node: (node in worse, live and node in fit.other_vendor, cost(node), node)

    def _with_free_memory(
        self,
        sid: str,
        ranks: tuple[frozenset[str], ...],
        current: str,
        together: Counter[str],
        forbidden: frozenset[str],
    ) -> set[str]:
        """Returns the highest-priority nodes that have enough free memory for the resource.

        The memory check is skipped for the resource's current node (``current``), and for the nodes that run
        its keep-together partners (``together``).
        """
        is_independent = sid not in self._rules.together and self.nodes.keys().isdisjoint(
            self._locations.get(sid, ())
        )
        size = self._resources[sid].size.memory if is_independent and sid in self._resources else 0.0
        used, limits = self._memory, self._limits
        for rank in ranks:
            allowed = rank - forbidden if forbidden else rank
            if is_independent:
                candidates = {
                    node for node in allowed if used[node] + size <= limits[node] or node == current
                }
            else:
                candidates = {n for n in allowed if n == current or n in together or self.fits(sid, n)}
            if candidates:
                return candidates
        return set()

    def _overcommitted_bytes(self, node: str) -> float:
        """Returns by how many bytes a node's memory is overcommitted (negative if memory is free)."""
        return self._memory[node] - self._limits[node]

    def _score(self, sid: str) -> Callable[[str], float]:
        """Returns a function that computes a node's load as if the resource were added. Lower is better."""
        if not self.scheduler.by_load:
            return self._counts.__getitem__
        cpus, memory = self.demand(sid, running=False)
        all_cpus, all_memory, per_unit = self._cpus, self._memory, self._per_unit

        def score(node: str) -> float:
            per_cpu, per_byte = per_unit[node]
            return round((all_cpus[node] + cpus) * per_cpu + (all_memory[node] + memory) * per_byte, 9)

        return score


def _within(ranks: tuple[frozenset[str], ...], nodes: frozenset[str] | None) -> tuple[frozenset[str], ...]:
    """Returns ``ranks`` with only these nodes. ``None`` stands for all."""
    return ranks if nodes is None else tuple(usable for rank in ranks if (usable := rank & nodes))


def _demoted(ranks: tuple[frozenset[str], ...], nodes: set[str]) -> tuple[frozenset[str], ...]:
    """Returns ``ranks`` with ``nodes`` moved behind all other nodes. Both groups keep their order."""
    reordered = [rank - nodes for rank in ranks] + [rank & nodes for rank in ranks]
    return tuple(rank for rank in reordered if rank)


def weighted_load(load: Usage, capacity: Usage) -> float:
    """Returns a node's CPU and memory load as a single number. A fully used node has a load of 1."""
    per_cpu, per_byte = _per_unit(capacity)
    return load.cpus * per_cpu + load.memory * per_byte


def _per_unit(capacity: Usage) -> tuple[float, float]:
    """Returns two weights for a node's load: the load per used CPU, and the load per used byte of memory."""
    total_weight = 1 + MEMORY_WEIGHT
    return (
        1 / capacity.cpus / total_weight if capacity.cpus else 0.0,
        MEMORY_WEIGHT / capacity.memory / total_weight if capacity.memory else 0.0,
    )
