"""Turns the HA manager's events into log messages.

All events go to the journal, and the important ones also go to the cluster's log.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.error_codes import Cause
from kvorum.ha.model import Event, vmid_of
from kvorum.store import Severity

_SENTENCES: Mapping[str, str] = {
    "affinity_block": "{service} can't move to {target}: a rule keeps it apart from {blocker}",
    "auto_rebalance": "{service} moves to {target} to even out the load",
    "crm_command": "accepted the order: {mode}",
    "crm_command_refused": "{reason}",
    "disarm_complete": "HA is disarmed on all nodes",
    "disarm_deferred": "HA will be disarmed when these resources are stable: {services}",
    "disarm_location_update": "{service} was moved to {node} by hand",
    "disk_damaged": "{service} can't start on {node}, because a disk is missing or damaged",
    "disk_failed": "a disk of {service} has failed on {node}",
    "failover_undone": "{service} is handed back to {node}, because {reason}",
    "fence_ack": "node {node} is off or has lost its lease, so its guests can start on other nodes",
    "fence_agent_failed": "node {node} could not be switched off, so its guests keep waiting: {reason}",
    "fence_agent_off": "node {node} was switched off by {device}",
    "fence_agent_on": "node {node} is switched on again",
    "fence_agent_on_failed": "node {node} could not be switched on again, and may stay off: {reason}",
    "fence_begin": "node {node} is lost; waiting until its guests can no longer be running there",
    "fence_confirmed": "an administrator confirmed that node {node} is off",
    "left_behind": "{service}: {loss}",
    "location_fixup": "{service} is now on {node}",
    "last_resort": "{service} goes to {node} although that node is in maintenance: no other node can run it",
    "lock_removed": "{service}: removed the lock '{lock}' of the lost node",
    "maintenance_return": "{service} returns to {target} after the maintenance",
    "maintenance_stale_cleared": "{service} stays on {node}",
    "migration_failed": "{service} could not be moved to {target}; the log of its migration says why",
    "move_decided": "{service} moves to {target}",
    "node_state": "node {node} is {to} (was {from})",
    "rearm": "HA is armed again",
    "rebalance_on_start": "{service} starts on {target}, which has more free resources",
    "recovery_policy_failed": "{service} did not start on {nodes}; HA stops trying",
    "recovery_target": "{service} is recovered from {from} to {to}",
    "recovery_unfinished": "{service} is incomplete ('{lock}'), so it is not recovered",
    "replica_used": "{service} continues from its replica on {node}, as it was at {point}: {loss}",
    "relocate_succeeded": "{service} started on {node}, after it had failed on {nodes}",
    "service_added": "{service} on {node} is managed by HA",
    "service_removed": "{service} is no longer managed by HA: {reason}",
    "service_state": "{service} is {to} (was {from})",
    "start_all_nodes_tried": "{service} failed to start on {nodes} and can't move to another node now; "
    "trying again on the same node",
    "start_failed_relocate": "{service} failed to start on {node}; trying another node",
    "stop_failed": "{service} could not be stopped",
    "stop_request": "{service} must stop within {timeout} s",
}


LOGGED: Mapping[str, Severity] = {
    "disk_damaged": Severity.ERROR,
    "disk_failed": Severity.ERROR,
    "failover_undone": Severity.ERROR,
    "fence_agent_failed": Severity.ERROR,
    "fence_agent_off": Severity.WARNING,
    "fence_agent_on_failed": Severity.ERROR,
    "fence_begin": Severity.WARNING,
    "fence_confirmed": Severity.WARNING,
    "fence_ack": Severity.WARNING,
    "last_resort": Severity.WARNING,
    "left_behind": Severity.WARNING,
    "recovery_target": Severity.WARNING,
    "replica_used": Severity.WARNING,
    "start_failed_relocate": Severity.ERROR,
    "start_all_nodes_tried": Severity.ERROR,
    "recovery_policy_failed": Severity.ERROR,
}
"""The kinds of events that also go to the cluster's log, each with its severity."""


def sentence(event: Event) -> str:
    """Returns the log message for an event. An event without a template is shown as its kind and facts."""
    facts = {key: _format_value(value) for key, value in event.facts.items()}
    try:
        return _SENTENCES[event.kind].format_map(facts)
    except KeyError:
        return f"{event.kind}: {', '.join(f'{key} {value}' for key, value in facts.items())}"


def cause(event: Event) -> Cause:
    """Returns an event as a code with values, from which clients write their own sentence."""
    values: dict[str, str | int] = {
        key: value if isinstance(value, int) else _format_value(value)
        for key, value in event.facts.items()
        if key not in ("service", "reason", "loss")  # the message has the English clauses
    }
    if "service" in event.facts:
        values["vmid"] = vmid_of(str(event.facts["service"]))
    return Cause(code=event.kind.replace("_", "-"), values=values)


def loss_clause(lost_s: float, node: str, *, is_damaged: bool = False) -> str:
    """Returns a clause that says how many seconds of writes a failover away from ``node`` has cost.

    With ``is_damaged``, only a disk has failed. Programs recognize these clauses by their words.
    """
    if not lost_s:
        return f"no write from before the failure on node {node} is lost"
    what = f"a disk on node {node}" if is_damaged else f"node {node}"
    return f"the last {max(lost_s, 1):.0f} s before {what} failed are lost"


def _format_value(value: object) -> str:
    items = value if isinstance(value, list | tuple | set | frozenset) else [value]
    return ", ".join(dict.fromkeys(map(str, items)))
