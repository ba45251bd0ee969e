"""Reads a scenario, which describes a cluster, its HA configuration, and the commands to simulate."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from kvorum.devtools.ha_simulator.commands import checked_sid, read_command
from kvorum.devtools.ha_simulator.fields import SCENARIO, Fields, WrongScenario
from kvorum.guests.placement.affinity import Group, NodeAffinity, ResourceAffinity, Rule
from kvorum.guests.placement.board import Scheduler
from kvorum.guests.placement.model import Usage
from kvorum.ha.agent import Policy
from kvorum.ha.model import ManagerStatus, NodeState, Request, Resource, State, Status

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
    """A simulated cluster and the commands to run on it. The commands run one batch after another."""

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
    fields, notes = Fields(SCENARIO, data), list[str]()
    notes += fields.unknown(*_FIELDS, *_DESCRIPTION)
    for name in ("nodes", "services", "cmdlist"):
        fields.any(name)
    nodes = {name: Fields(f"Node {name}", entry) for name, entry in _entries(fields, "nodes")}
    if not nodes:
        raise WrongScenario("The scenario has no nodes. Add one to 'nodes'.")
    sizes = {sid: _usage(entry, GUEST_SIZE) for sid, entry in _parts(fields, "static_service_stats")}
    usages = {sid: _usage(entry, GUEST_USAGE) for sid, entry in _parts(fields, "dynamic_service_stats")}
    resources = {}
    for sid, entry in _parts(fields, "services"):
        guest = _resource(sid, entry, notes)
        if guest.node not in nodes:
            notes.append(f"{sid} is on node '{guest.node}', which 'nodes' does not have.")
        size, usage = sizes.get(sid, GUEST_SIZE), usages.get(sid, GUEST_USAGE)
        resources[sid] = replace(guest, size=size, usage=usage)
    options = fields.part("datacenter")
    policy = options.part("ha").text("shutdown_policy", "conditional", choices=tuple(Policy))
    return Scenario(
        nodes={name: _usage(entry, NODE_SIZE) for name, entry in nodes.items()},
        powered=frozenset(
            name for name, entry in nodes.items() if entry.text("power", "off", _ON_OFF) == "on"
        ),
        connected=frozenset(n for n, entry in nodes.items() if entry.text("network", "off", _ON_OFF) == "on"),
        resources=resources,
        groups=tuple(_group(Fields("A group", entry)) for entry in fields.list("groups")),
        rules=tuple(_rule(Fields("A rule", entry)) for entry in fields.list("rules")),
        scheduler=Scheduler.read(options.part("crs").values),
        policy=Policy(policy),
        status=_status(fields.part("manager_status")),
        batches=_batches(fields, nodes, set(resources), notes),
        sizes=sizes,
        usages=usages,
        notes=tuple(notes),
    )


def resource(sid: str, data: Mapping[str, Any]) -> Resource:
    """Read one resource's configuration."""
    return _resource(sid, Fields(f"Resource {sid}", data), [])


def _entries(fields: Fields, name: str) -> list[tuple[str, object]]:
    return list(fields.part(name).values.items())


def _parts(fields: Fields, name: str) -> list[tuple[str, Fields]]:
    return [
        (sid, Fields(f"Resource {checked_sid(name, sid)}", entry)) for sid, entry in _entries(fields, name)
    ]


def _resource(sid: str, fields: Fields, notes: list[str]) -> Resource:
    notes += fields.unknown(
        "node", "state", "max_restart", "max_relocate", "failback", "group", "type", "name"
    )
    request = fields.text("state", "disabled", choices=(*Request, "enabled"))
    return Resource(
        sid,
        Request.STARTED if request == "enabled" else Request(request),
        int(fields.number("max_restart", 1)),
        int(fields.number("max_relocate", 1)),
        failback=fields.flag("failback", default=True),
        group=fields.text("group", ""),
        node=fields.text("node"),
    )


def _usage(fields: Fields, default: Usage) -> Usage:
    cpus = fields.number("maxcpu", fields.number("cpu", default.cpus))
    return Usage(cpus, fields.number("maxmem", fields.number("mem", default.memory)))


def _priorities(fields: Fields) -> dict[str, int]:
    fields.any("nodes")
    nodes = fields.part("nodes")
    return {name: int(nodes.number(name)) for name in nodes}


def _group(fields: Fields) -> Group:
    nodes = _priorities(fields)
    return Group(fields.text("id"), nodes, fields.flag("restricted"), not fields.flag("nofailback"))


def _rule(fields: Fields) -> Rule:
    name = fields.text("id")
    fields.label = f"Rule {name}"
    kind = fields.text("type", choices=("node-affinity", "resource-affinity"))
    fields.any("resources")
    members = frozenset(checked_sid(fields.label, str(entry)) for entry in fields.list("resources"))
    if kind == "node-affinity":
        is_negative = fields.text("affinity", "positive", ("positive", "negative")) == "negative"
        return NodeAffinity(name, members, _priorities(fields), fields.flag("strict"), is_negative)
    affinity = fields.text("affinity", choices=("positive", "negative"))
    return ResourceAffinity(name, members, affinity == "positive")


def _batches(
    fields: Fields, nodes: Collection[str], services: set[str], notes: list[str]
) -> tuple[tuple[Mapping[str, Any], ...], ...]:
    batches = []
    for number, batch in enumerate(fields.list("cmdlist"), 1):
        if not isinstance(batch, list):
            raise WrongScenario(f"Batch {number} of 'cmdlist' is no list. Write a list of commands.")
        labels = (f"Command {position} of batch {number}" for position in itertools.count(1))
        batches.append(
            tuple(
                read_command(label, entry, nodes, services, notes)
                for label, entry in zip(labels, batch, strict=False)
            )
        )
    return tuple(batches)


def _status(fields: Fields) -> ManagerStatus:
    resources = {}
    for sid, value in _entries(fields, "service_status"):
        entry = Fields(f"The status of {sid}", value)
        resources[sid] = Status(
            State(entry.text("state", choices=tuple(State))),
            entry.text("node"),
            entry.text("uid", ""),
            entry.text("target", ""),
            seen=True,
            running=entry.flag("running"),
            failed_nodes=tuple(entry.list("failed_nodes")),
            maintenance_node=entry.text("maintenance_node", ""),
            avoided_nodes=tuple(entry.list("avoided_nodes")),
        )
    states = fields.part("node_status")
    nodes = {name: NodeState(states.text(name, choices=tuple(NodeState))) for name in states}
    requests = _entries(fields, "node_request")
    maintenance = frozenset(name for name, entry in requests if Fields(name, entry).flag("maintenance"))
    return ManagerStatus(resources, nodes, maintenance)
