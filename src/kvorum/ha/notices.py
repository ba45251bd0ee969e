"""Sends notifications about fenced nodes, and about guests in HA's ``error`` state."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from kvorum.ha.model import ManagerStatus, NodeState, State
from kvorum.ha.status_file import FILE, parse_status
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.store import Store


def register(conditions: Conditions, store: Store) -> None:
    """Register the conditions ``fencing`` and ``ha-error``."""
    homes: dict[str, str] = {}  # the node of each failed guest, as of the last check

    async def fenced(told: Collection[str], now: float) -> Collection[str]:
        status = _status(store)
        return (
            told if status is None else {n for n, state in status.nodes.items() if state == NodeState.FENCE}
        )

    async def failed(told: Collection[str], now: float) -> Collection[str]:
        status = _status(store)
        if status is None:
            return told
        homes.clear()
        homes.update({s: each.node for s, each in status.resources.items() if each.state == State.ERROR})
        return set(homes)

    conditions.add("fencing", fenced, _fencing, node_of=lambda node: node)
    conditions.add(
        "ha-error", failed, lambda sids: _error(store, sids), node_of=lambda sid: homes.get(sid, "")
    )


def _fencing(nodes: Sequence[str]) -> Event:
    return Event("fencing", "error", {"hostname": nodes[0]}, {"node": ", ".join(nodes)})


def _error(store: Store, sids: Sequence[str]) -> Event:
    status, vmids = _status(store), ", ".join(sid.partition(":")[2] for sid in sids)
    node = status.resources[sids[0]].node if status is not None and sids[0] in status.resources else ""
    return Event("ha-error", "error", {"hostname": node}, {"vmid": vmids, "node": node})


def _status(store: Store) -> ManagerStatus | None:
    """Returns the manager's record, or ``None`` if it can't be read."""
    file = store.read(FILE)
    try:
        return parse_status(file.text if file is not None else "")
    except ValueError:
        return None
