"""Sends notifications about fenced nodes, and about guests in HA's ``error`` state."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from kvorum.core.memo import Memo
from kvorum.ha.model import ManagerStatus, NodeState, State
from kvorum.ha.status_file import FILE, parse_status
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.store import File, Store


def register(conditions: Conditions, store: Store) -> None:
    """Register the two conditions for which HA sends notifications: ``fencing`` and ``ha-error``."""
    parsed = Memo(_parse)

    async def fenced(reported: Collection[str], now: float) -> Collection[str]:
        if (status := parsed.of(store.read(FILE))) is None:
            return reported
        return {node for node, state in status.nodes.items() if state == NodeState.FENCE}

    async def failed(reported: Collection[str], now: float) -> Collection[str]:
        if (status := parsed.of(store.read(FILE))) is None:
            return reported
        return {sid for sid, resource in status.resources.items() if resource.state == State.ERROR}

    def node_of(sid: str) -> str:
        status = parsed.of(store.read(FILE))
        return status.resources[sid].node if status is not None and sid in status.resources else ""

    conditions.add("fencing", fenced, _fencing_event, node_of=lambda node: node)
    conditions.add("ha-error", failed, lambda sids: _error_event(sids, node_of(sids[0])), node_of=node_of)


def _fencing_event(nodes: Sequence[str]) -> Event:
    names = ", ".join(nodes)
    return Event("fencing", "error", {"hostname": nodes[0]}, {"node": names, "failed-node": names})


def _error_event(sids: Sequence[str], node: str) -> Event:
    vmids = ", ".join(sid.partition(":")[2] for sid in sids)
    return Event("ha-error", "error", {"hostname": node}, {"vmid": vmids, "node": node})


def _parse(file: File | None) -> ManagerStatus | None:
    """Returns the manager's record, or ``None`` if it is invalid."""
    try:
        return parse_status(file.text if file is not None else "")
    except ValueError:
        return None
