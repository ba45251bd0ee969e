"""Implements affinity rules, which tie HA resources (guests) to nodes, or keep them together or apart.

    constraints = compile_rules([*rules, *group_rules(groups, resources)], nodes)

Rules that contradict each other are ignored, and ``Constraints.conflicts`` gives the reason for each. The
remaining rules are compiled into ``Constraints``, which HA uses to choose a node for each resource.

Keep-together rules that share a resource are merged into one. Resources that are kept together also share
their other rules. For example, if A and B are kept together and A must avoid C, then B must avoid C too. In
the same way, a node rule for A also applies to B.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from kvorum.guests.placement.model import Tenant


@dataclass(frozen=True, slots=True)
class NodeAffinity:
    """A rule that assigns resources to certain nodes.

    The rule gives each of these nodes a priority. HA prefers the online nodes with the highest priority.
    """

    id: str
    resources: frozenset[str]
    nodes: Mapping[str, int]
    """Each node's priority."""
    strict: bool = False
    """Whether the resources may run only on the listed nodes, even if all of these nodes are offline."""
    negative: bool = False
    """Whether the rule keeps the resources off the listed nodes. It then stands for all other nodes."""

    def allows(self, node: str) -> bool:
        """Returns whether a compiled rule lets its resources run on a node."""
        return node in self.nodes or not self.strict


@dataclass(frozen=True, slots=True)
class ResourceAffinity:
    """A rule that keeps resources together on one node, or keeps each of them on a different node."""

    id: str
    resources: frozenset[str]
    together: bool


Rule = NodeAffinity | ResourceAffinity
_Conflict = Callable[[Rule, str], None]


@dataclass(frozen=True, slots=True)
class Constraints:
    """All rules in the form that placement needs."""

    nodes: Mapping[str, NodeAffinity] = field(default_factory=dict)
    """Each resource's node rule."""
    together: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Maps resource X to the resources that must run on the same node as X. The set includes X."""
    apart: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Maps resource X to the resources that must not run on the same node as X."""
    conflicts: tuple[tuple[str, str], ...] = ()
    """The ignored rules, each with a sentence that says why."""

    def allows(self, sid: str, node: str) -> bool:
        """Returns false if a strict rule keeps a resource off a node."""
        return sid not in self.nodes or self.nodes[sid].allows(node)


@dataclass(frozen=True, slots=True)
class Group:
    """A group of nodes in ha/groups.cfg, the older form of a node rule."""

    id: str
    nodes: Mapping[str, int]
    restricted: bool = False
    failback: bool = True


def group_rule(group: str) -> str:
    """Returns the name of the node rule that corresponds to a group."""
    return f"ha-group-{group}"


def group_rules(groups: Iterable[Group], resources: Iterable[Tenant]) -> list[NodeAffinity]:
    """Returns the node rules that correspond to the groups."""
    members = defaultdict[str, set[str]](set)
    for resource in resources:
        members[resource.group].add(resource.sid)
    return [
        NodeAffinity(group_rule(group.id), frozenset(members[group.id]), group.nodes, group.restricted)
        for group in groups
        if members.get(group.id)
    ]


def obey_group[T: Tenant](resource: T, groups: Mapping[str, Group]) -> T:
    """Returns the resource, with failback disabled if its group has ``nofailback``."""
    group = groups.get(resource.group)
    return resource if group is None or group.failback else replace(resource, failback=False)


def compile_rules(rules: Collection[Rule], nodes: Collection[str]) -> Constraints:
    """Returns the combined constraints of the rules. ``nodes`` lists all nodes of the cluster."""
    rules = [_as_positive(rule, nodes) for rule in rules]
    conflicts = _conflicts(rules, nodes)
    valid = [rule for rule in rules if rule.id not in conflicts]
    pairs = [rule for rule in valid if isinstance(rule, ResourceAffinity)]
    together = _merge_overlapping(rule.resources for rule in pairs if rule.together)
    set_of = {sid: members for members in together for sid in members}
    apart = defaultdict[str, set[str]](set)
    by_resource: dict[str, NodeAffinity] = {}
    for rule in valid:
        if isinstance(rule, NodeAffinity):
            for sid in rule.resources:
                for member in set_of.get(sid, (sid,)):
                    by_resource[member] = rule
    for pair in pairs:
        for sid in () if pair.together else pair.resources:
            others = [set_of.get(other, {other}) for other in pair.resources if other != sid]
            for member in set_of.get(sid, (sid,)):
                apart[member].update(*others)
    return Constraints(
        by_resource,
        set_of,
        {sid: frozenset(others) for sid, others in apart.items()},
        tuple(sorted(conflicts.items())),
    )


def _as_positive(rule: Rule, nodes: Collection[str]) -> Rule:
    """Converts a negative node rule to the rule for all other nodes. Placement sees only this form."""
    if not (isinstance(rule, NodeAffinity) and rule.negative):
        return rule
    return replace(rule, nodes={node: 0 for node in nodes if node not in rule.nodes}, negative=False)


def _merge_overlapping(sets: Iterable[frozenset[str]]) -> list[frozenset[str]]:
    """Merge overlapping sets until all remaining sets are disjoint."""
    set_of: dict[str, set[str]] = {}
    for members in sets:
        touched = {id(existing): existing for sid in members if (existing := set_of.get(sid)) is not None}
        merged = max(touched.values(), key=len, default=set[str]())  # merging into the largest is cheapest
        for part in (members, *touched.values()):
            if part is not merged:
                merged |= part
                set_of.update(dict.fromkeys(part, merged))
    distinct = {id(members): members for members in set_of.values()}
    return [frozenset(members) for members in distinct.values()]


def _conflicts(rules: Collection[Rule], nodes: Collection[str]) -> dict[str, str]:
    """Returns the contradictory rules, each with the reason."""
    reasons: dict[str, str] = {}
    node_rules = [rule for rule in rules if isinstance(rule, NodeAffinity)]
    together = [rule for rule in rules if isinstance(rule, ResourceAffinity) and rule.together]
    apart = [rule for rule in rules if isinstance(rule, ResourceAffinity) and not rule.together]

    def conflict(rule: Rule, reason: str) -> None:
        reasons.setdefault(rule.id, reason)

    rules_of = defaultdict[str, list[NodeAffinity]](list)
    for rule in node_rules:
        if not rule.nodes:
            conflict(rule, "It keeps its resources off all nodes. Leave at least one node out.")
        for sid in rule.resources:
            rules_of[sid].append(rule)
    for sid, sid_rules in rules_of.items():
        if len(sid_rules) > 1:
            names = ", ".join(rule.id for rule in sid_rules)
            for rule in sid_rules:
                conflict(rule, f"{sid} has more than one node rule ({names}). Keep one of them.")
    for affinity in (*together, *apart):
        if len(affinity.resources) < 2:
            conflict(affinity, "It needs at least two resources.")
    for affinity in apart:
        if len(affinity.resources) > len(nodes):
            resource_count, node_count = len(affinity.resources), len(nodes)
            conflict(
                affinity,
                f"It keeps {resource_count} resources apart, but the cluster only has {node_count} nodes.",
            )
    partners = _partners(together)
    _together_and_apart(partners, apart, conflict)
    _nodes_of_partners(partners, apart, {sid: sid_rules[0] for sid, sid_rules in rules_of.items()}, conflict)
    return reasons


def _partners(together: Collection[ResourceAffinity]) -> list[tuple[frozenset[str], list[ResourceAffinity]]]:
    """Returns each set of resources that must share a node, paired with the rules that define the set."""
    joined = _merge_overlapping(rule.resources for rule in together)
    number_of = {sid: number for number, members in enumerate(joined) for sid in members}
    rules = defaultdict[int, list[ResourceAffinity]](list)
    for rule in together:
        for sid in sorted(rule.resources)[:1]:
            rules[number_of[sid]].append(rule)
    return [(members, rules[number]) for number, members in enumerate(joined)]


def _together_and_apart(
    partners: Collection[tuple[frozenset[str], Collection[ResourceAffinity]]],
    apart: Collection[ResourceAffinity],
    conflict: _Conflict,
) -> None:
    """Report a conflict if one rule keeps two resources together and another keeps them apart."""
    number_of = {sid: number for number, (members, _) in enumerate(partners) for sid in members}
    opposing = defaultdict[int, list[ResourceAffinity]](list)
    for rule in apart:
        shared = Counter(number_of[sid] for sid in rule.resources if sid in number_of)
        for number, count in shared.items():
            if count > 1:
                opposing[number].append(rule)
    for number, (members, rules) in enumerate(partners):
        if number not in opposing:
            continue
        pair = ", ".join(sorted(opposing[number][0].resources & members)[:2])
        for rule in (*opposing[number], *rules):
            conflict(rule, f"{pair} must run on the same node by one rule and on different nodes by another.")


def _nodes_of_partners(
    partners: Collection[tuple[frozenset[str], Collection[ResourceAffinity]]],
    apart: Collection[ResourceAffinity],
    rule_of: Mapping[str, NodeAffinity],
    conflict: _Conflict,
) -> None:
    """Report a conflict if node rules make it impossible to keep resources together or apart."""
    for members, rules in partners:
        node_rules = {rule_of[sid].id: rule_of[sid] for sid in members if sid in rule_of}
        if len(node_rules) > 1:
            names = ", ".join(sorted(node_rules))
            involved: list[Rule] = [*node_rules.values(), *rules]
            for other in involved:
                conflict(other, f"Resources that run together have different node rules ({names}).")
    for rule in apart:
        strict = [rule_of[sid] for sid in rule.resources if sid in rule_of and rule_of[sid].strict]
        allowed = {node for other in strict for node in other.nodes}
        if len(strict) > len(allowed):
            reason = (
                f"{len(strict)} resources that are kept apart may only run on {', '.join(sorted(allowed))}."
            )
            conflict(rule, reason)
            for other in strict:
                conflict(other, reason)
