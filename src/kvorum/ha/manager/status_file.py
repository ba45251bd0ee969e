"""Reads and writes ha/manager_status, the JSON file in which the HA manager keeps its state.

Scripts rely on the file's format.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from kvorum.ha.manager.orders import ResourceOrder, parse_order, render_order
from kvorum.ha.model import Disarm, ManagerStatus, Move, NodeState, State, Status, Stop

FILE = "ha/manager_status"


def parse_status(text: str) -> ManagerStatus:
    """Parse ha/manager_status. Empty text gives an empty status, and invalid text raises ``ValueError``."""
    data = json.loads(text or "{}")
    if not isinstance(data, dict):
        raise ValueError(f"{FILE} is not a JSON object")
    try:
        disarm = data.get("disarm")
        return ManagerStatus(
            {sid: _resource(sid, entry) for sid, entry in data.get("service_status", {}).items()},
            {name: NodeState(state) for name, state in data.get("node_status", {}).items()},
            frozenset(n for n, entry in data.get("node_request", {}).items() if entry.get("maintenance")),
            Disarm(disarm["mode"] == "freeze", disarm.get("state") == "disarmed") if disarm else None,
            float(data.get("uneven_since", 0)),
            int(data.get("number", 0)),
        )
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"{FILE} has no valid {error}") from None


def render_status(status: ManagerStatus, master: str, timestamp: int) -> str:
    """Returns the text of ha/manager_status. ``master`` is the node that runs the active HA manager."""
    data: dict[str, Any] = {
        "master_node": master,
        "timestamp": timestamp,
        "node_status": {name: str(state) for name, state in sorted(status.nodes.items())},
        "service_status": {
            sid: _status_to_dict(sid, entry) for sid, entry in sorted(status.resources.items())
        },
        "number": status.number,
    }
    if status.maintenance:
        data["node_request"] = {node: {"maintenance": 1} for node in sorted(status.maintenance)}
    if status.disarm is not None:
        mode = "freeze" if status.disarm.freeze else "ignore"
        data["disarm"] = {"mode": mode, "state": "disarmed" if status.disarm.complete else "disarming"}
    if status.uneven_since:
        data["uneven_since"] = status.uneven_since
    return json.dumps(data, separators=(",", ":"))


def _resource(sid: str, data: Mapping[str, Any]) -> Status:
    order = parse_order(data["cmd"]) if isinstance(data.get("cmd"), str) else None
    return Status(
        State(data["state"]),
        data["node"],
        data.get("uid", ""),
        data.get("target") or "",
        data.get("timeout"),
        order.action if isinstance(order, ResourceOrder) else None,
        bool(data.get("seen", True)),
        bool(data.get("running")),
        tuple(data.get("failed_nodes") or ()),
        data.get("maintenance_node") or "",
        int(data.get("failed_moves", 0)),
        float(data.get("retry_at", 0)),
        tuple(data.get("avoided_nodes") or ()),
        error=str(data.get("error", "")),
        refused_revision=int(data.get("refused_revision", 0)),
        damaged=bool(data.get("damaged")),
        failed_disk=bool(data.get("failed_disk")),
        damaged_at=float(data.get("damaged_at", 0)),
        tried_replicas=tuple(data.get("tried_replicas") or ()),
        recovered_from=str(data.get("recovered_from", "")),
    )


def _status_to_dict(sid: str, status: Status) -> dict[str, Any]:
    order: Move | Stop | None = status.order
    data = {
        "state": str(status.state),
        "node": status.node,
        "uid": status.uid,
        "target": status.target,
        "timeout": status.timeout,
        "cmd": render_order(ResourceOrder(sid, order)) if order is not None else None,
        "running": int(status.running),
        "failed_nodes": list(status.failed_nodes),
        "maintenance_node": status.maintenance_node,
        "failed_moves": status.failed_moves,
        "retry_at": status.retry_at,
        "avoided_nodes": list(status.avoided_nodes),
        "error": status.error,
        "refused_revision": status.refused_revision,
        "damaged": int(status.damaged),
        "failed_disk": int(status.failed_disk),
        "damaged_at": status.damaged_at,
        "tried_replicas": list(status.tried_replicas),
        "recovered_from": status.recovered_from,
    }
    fields = {key: value for key, value in data.items() if value or (key == "timeout" and value is not None)}
    return fields if status.seen else fields | {"seen": 0}
