"""Runs HA scenarios in a simulated cluster. Each command of a scenario is a line of text.

For example:

    run({"vm:1": {"node": "n3"}}, ["network n3 off"])
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from kvorum.devtools.ha_simulator import scenario
from kvorum.devtools.ha_simulator.cluster import Cluster

PAUSE: list[str] = []
_WORDS: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "power": ("power", ("node", "value")),
    "network": ("network", ("node", "value")),
    "shutdown": ("shutdown", ("node",)),
    "reboot": ("reboot", ("node",)),
    "restart-lrm": ("restart_lrm", ("node",)),
    "stop-crm": ("crm_stop", ("node",)),
    "start-crm": ("crm_start", ("node",)),
    "maintenance": ("crm_enable_node_maintenance", ("node",)),
    "end-maintenance": ("crm_disable_node_maintenance", ("node",)),
    "disarm": ("crm_disarm_ha", ("node", "mode")),
    "arm": ("crm_arm_ha", ("node",)),
    "cfs": ("cfs", ("node", "what", "value")),
    "state": ("service_state", ("service", "state")),
    "migrate": ("service_migrate", ("service", "target")),
    "relocate": ("service_relocate", ("service", "target")),
    "stop": ("service_stop", ("service", "timeout")),
    "add": ("service_add", ("service", "node", "state", "running")),
    "delete": ("service_delete", ("service",)),
    "lock": ("service_lock", ("service", "lock")),
    "unlock": ("service_unlock", ("service",)),
    "move-by-hand": ("service_manual_migrate", ("service", "target")),
    "delay": ("delay", ("seconds",)),
    "skip": ("skip_round", ("daemon", "rounds")),
}


def all_on(size: int = 3) -> list[str]:
    """Returns the commands that switch on all nodes."""
    return [f"power n{number} on" for number in range(1, size + 1)]


class Outcome(NamedTuple):
    """The result of a scenario."""

    ends: dict[str, str]
    """Each guest's state and node at the end."""
    moves: list[str]
    fenced: list[str]
    """The nodes that were fenced."""


def command(line: str) -> dict[str, Any]:
    """Returns the scenario command for a line such as ``migrate vm:1 n2``."""
    verb, *words = line.split()
    op, names = _WORDS[verb]
    numbers = ("seconds", "timeout", "running", "rounds")
    arguments = dict(zip(names, words, strict=False))
    return {"op": op} | {key: int(value) if key in numbers else value for key, value in arguments.items()}


def data(
    services: Mapping[str, Mapping[str, object]],
    batches: Iterable[Sequence[str]],
    rules: Iterable[Mapping[str, object]] = (),
    size: int = 3,
    **extra: object,
) -> dict[str, Any]:
    """Returns a scenario that switches on ``size`` nodes and then runs the batches of commands."""
    nodes = [f"n{number}" for number in range(1, size + 1)]
    return {
        "nodes": {node: {"power": "off", "network": "off"} for node in nodes},
        "services": {sid: {"state": "started", **service} for sid, service in services.items()},
        "rules": list(rules),
        "cmdlist": [[command(line) for line in batch] for batch in (all_on(size), *batches)],
        **extra,
    }


def run(services: Mapping[str, Mapping[str, object]], *batches: Sequence[str], **extra: Any) -> Outcome:
    """Run batches of commands, with a pause after each."""
    events = list(Cluster(scenario.read(data(services, batches, **extra))).run())
    moves = [
        f"{event['service']} {event['from']}>{event['to']}"
        if event["kind"] == "recovery_target"
        else f"{event['service']} {event['node']}>{event['target']}"
        for event in events
        if event["kind"] == "recovery_target"
        or (event["kind"] == "service_state" and event["to"] in ("migrate", "relocate"))
    ]
    ends = {sid: f"{service['state']} {service['node']}" for sid, service in events[-1]["services"].items()}
    return Outcome(ends, moves, [event["node"] for event in events if event["kind"] == "fence_ack"])
