"""Reads a scenario, which describes a cluster, its HA configuration, and the commands to simulate."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from kvorum.ha.agent import Policy
from kvorum.ha.model import ManagerStatus, NodeState, Request, Resource, State, Status, Usage
from kvorum.ha.placement import Scheduler
from kvorum.ha.rules import Group, NodeAffinity, ResourceAffinity, Rule
from kvorum.ha.simulate.commands import checked_sid, read_command
from kvorum.ha.simulate.fields import SCENARIO, Fields, WrongScenario

_GIB = 1 << 30
NODE_SIZE = Usage(24, 128 * _GIB)
GUEST_SIZE = Usage(4, 4 * _GIB)
GUEST_USAGE = Usage(2, 2 * _GIB)
_ON_OFF = ("on", "off")
_FIELDS = (
    "nodes", "services", "cmdlist", "rules", "groups", "datacenter", "manager_status", "static_service_stats",
    "dynamic_service_stats",
)  # fmt: skip
_DESCRIPTION = ("name", "theme", "proves", "events", "outcome")


@dataclass(frozen=True, slots=True)
class Scenario:
    """A cluster and its batches of commands, which are executed one after the other."""

    nodes: Mapping[str, Usage]
    """The CPUs and memory of each node, by name."""
    powered: frozenset[str]
    connected: frozenset[str]
    resources: Mapping[str, Resource]
    groups: tuple[Group, ...]
    rules: tuple[Rule, ...]
    scheduler: Scheduler
    policy: Policy
    status: ManagerStatus
    batches: tuple[tuple[Mapping[str, Any], ...], ...]
    sizes: Mapping[str, Usage] = field(default_factory=dict)
    """Each guest's configured CPUs and memory. This includes guests that a command adds later."""
    usages: Mapping[str, Usage] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    """Warnings about the scenario, such as unknown fields that were ignored."""


def read(data: object) -> Scenario:
    """Read a scenario from its JSON object. Raises ``WrongScenario`` for the first mistake."""
    told, notes = Fields(SCENARIO, data), list[str]()
    notes += told.unknown(*_FIELDS, *_DESCRIPTION)
    for name in ("nodes", "services", "cmdlist"):
        told.any(name)
    nodes = {name: Fields(f"Node {name}", each) for name, each in _entries(told, "nodes")}
    if not nodes:
        raise WrongScenario("The scenario has no nodes. Add one to 'nodes'.")
    sizes = {sid: _usage(each, GUEST_SIZE) for sid, each in _parts(told, "static_service_stats")}
    usages = {sid: _usage(each, GUEST_USAGE) for sid, each in _parts(told, "dynamic_service_stats")}
    resources = {}
    for sid, each in _parts(told, "services"):
        found = _resource(sid, each, notes)
        if found.node not in nodes:
            notes.append(f"{sid} is on node '{found.node}', which 'nodes' does not have.")
        size, usage = sizes.get(sid, GUEST_SIZE), usages.get(sid, GUEST_USAGE)
        resources[sid] = replace(found, size=size, usage=usage)
    options = told.part("datacenter")
    policy = options.part("ha").text("shutdown_policy", "conditional", choices=tuple(Policy))
    return Scenario(
        nodes={name: _usage(each, NODE_SIZE) for name, each in nodes.items()},
        powered=frozenset(name for name, each in nodes.items() if each.text("power", "off", _ON_OFF) == "on"),
        connected=frozenset(n for n, each in nodes.items() if each.text("network", "off", _ON_OFF) == "on"),
        resources=resources,
        groups=tuple(_group(Fields("A group", each)) for each in told.list("groups")),
        rules=tuple(_rule(Fields("A rule", each)) for each in told.list("rules")),
        scheduler=Scheduler.read(options.part("crs").values),
        policy=Policy(policy),
        status=_status(told.part("manager_status")),
        batches=_batches(told, nodes, set(resources), notes),
        sizes=sizes,
        usages=usages,
        notes=tuple(notes),
    )


def resource(sid: str, data: Mapping[str, Any]) -> Resource:
    """Read one resource's configuration."""
    return _resource(sid, Fields(f"Resource {sid}", data), [])


def _entries(told: Fields, name: str) -> list[tuple[str, object]]:
    return list(told.part(name).values.items())


def _parts(told: Fields, name: str) -> list[tuple[str, Fields]]:
    return [(sid, Fields(f"Resource {checked_sid(name, sid)}", each)) for sid, each in _entries(told, name)]


def _resource(sid: str, told: Fields, notes: list[str]) -> Resource:
    notes += told.unknown("node", "state", "max_restart", "max_relocate", "failback", "group", "type", "name")
    request = told.text("state", "disabled", choices=(*Request, "enabled"))
    return Resource(
        sid,
        Request.STARTED if request == "enabled" else Request(request),
        int(told.number("max_restart", 1)),
        int(told.number("max_relocate", 1)),
        told.flag("failback", default=True),
        told.text("group", ""),
        told.text("node"),
    )


def _usage(told: Fields, default: Usage) -> Usage:
    cpus = told.number("maxcpu", told.number("cpu", default.cpus))
    return Usage(cpus, told.number("maxmem", told.number("mem", default.memory)))


def _priorities(told: Fields) -> dict[str, int]:
    told.any("nodes")
    nodes = told.part("nodes")
    return {name: int(nodes.number(name)) for name in nodes}


def _group(told: Fields) -> Group:
    nodes = _priorities(told)
    return Group(told.text("id"), nodes, told.flag("restricted"), not told.flag("nofailback"))


def _rule(told: Fields) -> Rule:
    name = told.text("id")
    told.where = f"Rule {name}"
    kind = told.text("type", choices=("node-affinity", "resource-affinity"))
    told.any("resources")
    members = frozenset(checked_sid(told.where, str(each)) for each in told.list("resources"))
    if kind == "node-affinity":
        return NodeAffinity(name, members, _priorities(told), told.flag("strict"))
    affinity = told.text("affinity", choices=("positive", "negative"))
    return ResourceAffinity(name, members, affinity == "positive")


def _batches(
    told: Fields, nodes: Collection[str], services: set[str], notes: list[str]
) -> tuple[tuple[Mapping[str, Any], ...], ...]:
    found = []
    for number, batch in enumerate(told.list("cmdlist"), 1):
        if not isinstance(batch, list):
            raise WrongScenario(f"Batch {number} of 'cmdlist' is no list. Write a list of commands.")
        places = (f"Command {place} of batch {number}" for place in itertools.count(1))
        found.append(
            tuple(
                read_command(where, each, nodes, services, notes)
                for where, each in zip(places, batch, strict=False)
            )
        )
    return tuple(found)


def _status(told: Fields) -> ManagerStatus:
    resources = {}
    for sid, value in _entries(told, "service_status"):
        each = Fields(f"The status of {sid}", value)
        resources[sid] = Status(
            State(each.text("state", choices=tuple(State))),
            each.text("node"),
            each.text("uid", ""),
            each.text("target", ""),
            seen=True,
            running=each.flag("running"),
            failed_nodes=tuple(each.list("failed_nodes")),
            maintenance_node=each.text("maintenance_node", ""),
        )
    states = told.part("node_status")
    nodes = {name: NodeState(states.text(name, choices=tuple(NodeState))) for name in states}
    asked = _entries(told, "node_request")
    maintenance = frozenset(name for name, each in asked if Fields(name, each).flag("maintenance"))
    return ManagerStatus(resources, nodes, maintenance)
