"""Collects the facts about the whole cluster from the store and from the nodes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterator

import msgspec

from kvorum.api.declaration import Peers
from kvorum.cluster.quorum import Shape, Voter
from kvorum.cluster.status.current import present_shape
from kvorum.core.errors import KvorumError
from kvorum.ha import closing
from kvorum.ha.model import (
    MOVE_ATTEMPTS,
    MOVING,
    ManagerStatus,
    Mode,
    NodeState,
    Request,
    State,
    Status,
    names_other_type,
    vmid_of,
)
from kvorum.ha.outlook.admission import Outlook
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.requests.managed import is_ha_managed
from kvorum.ha.settings import changes, config
from kvorum.ha.status import reports
from kvorum.storage import Storages
from kvorum.store import Store
from kvorum.store.node_versions import node_versions
from kvorum.workflows.rolling_update.facts import Cluster, Ha, HaGuest, NodeReport

REPORT_PATH = "/kvorum/nodes/{node}/update-report"
BRIEF_S, FULL_S = 15.0, 120.0
"""How long a node may take for its report."""


async def voters(store: Store) -> Shape:
    """Returns the voters. A node is present only if both Corosync and the store have it."""
    shape, _ = await present_shape(store)
    online = store.membership.online
    nodes = tuple(Voter(one.name, one.votes, one.present and one.name in online) for one in shape.nodes)
    return Shape(nodes, shape.device, expected=shape.expected)


class Survey:
    """Asks the store and the nodes for what the planner and the steps need."""

    def __init__(self, store: Store, peers: Peers, prospects: Prospects, storages: Storages) -> None:
        self._store, self._peers, self._prospects, self._storages = store, peers, prospects, storages

    async def cluster(self, asked: Collection[str], full: Collection[str]) -> Cluster:
        """Returns the facts, with the reports of the nodes ``asked``. Raises ``KvorumError``."""
        store, found, errors = self._store, dict[str, NodeReport](), dict[str, str]()

        async def ask(node: str) -> None:
            path, is_full = REPORT_PATH.format(node=node), node in full
            try:
                answer = await self._peers.call(
                    node, "GET", path, {"full": is_full}, timeout=FULL_S if is_full else BRIEF_S
                )
                found[node] = msgspec.json.decode(str(answer), type=NodeReport)
            except (KvorumError, msgspec.MsgspecError) as error:
                errors[node] = str(error)

        await asyncio.gather(*(ask(node) for node in store.membership.online if node in asked))
        shape = await voters(store)
        answered = {name: found[name] for name in sorted(found) if name in shape.present_nodes}
        entries = self._storages.config().entries
        return Cluster(
            shape,
            answered,
            errors,
            self._ha(),
            {
                guest.vmid: self._replicas(guest.vmid)
                for report in answered.values()
                for guest in report.guests
                if guest.local
            },
            {entry.node: entry.advertised.version for entry in node_versions(store).nodes},
            {name: frozenset(entry.id for entry in entries if entry.available_on(name)) for name in answered},
        )

    def _replicas(self, vmid: int) -> frozenset[str]:
        return frozenset(replica.node for replica in self._prospects.replicas(vmid) if replica.usable)

    def _ha(self) -> Ha:
        store = self._store
        if closing.cluster_closers(store):
            return Ha(trouble="The cluster is being shut down.")
        if not reports.daemons_run(store):
            return Ha()
        status, queue = changes.read_status(store), store.read(changes.COMMANDS)
        nodes = frozenset(
            name
            for name, report in reports.lrm_reports(store).items()
            if report.mode in (Mode.ACTIVE, Mode.MAINTENANCE) and store.membership.is_online(name)
        )
        return Ha(
            nodes,
            status.maintenance,
            frozenset(name for name, state in status.nodes.items() if state is NodeState.MAINTENANCE),
            dict(self._ha_guests(status, nodes)),
            has_orders=queue is not None and bool(queue.text.strip()),
            trouble=_trouble(status),
        )

    def _ha_guests(self, record: ManagerStatus, nodes: Collection[str]) -> Iterator[tuple[int, HaGuest]]:
        outlooks: dict[str, Outlook] = {}
        guests = self._store.guests()
        with contextlib.suppress(KvorumError):
            outlooks = {outlook.node: outlook for outlook in self._prospects.outlooks()}
        for sid, resource in config.resources(
            changes.read_file(self._store, config.RESOURCES)
        ).entries.items():
            status = record.resources.get(sid)
            if status is None or names_other_type(guests, sid) or not is_ha_managed(resource, record):
                continue
            outlook = outlooks.get(status.node) or Outlook(status.node, {}, {})
            started = resource.request is Request.STARTED and status.state is not State.ERROR
            reason = _why_it_stays(status, started, nodes) or outlook.stays(sid)
            target = outlook.target(sid)
            yield (
                vmid_of(sid),
                HaGuest(
                    status.node,
                    started,
                    "" if reason else target,
                    reason or ("" if target else "HA has no other node for it."),
                    status.state in MOVING,
                    status.maintenance_node,
                    status.error,
                    status.state is State.ERROR,
                ),
            )


def _why_it_stays(status: Status, started: bool, nodes: Collection[str]) -> str:
    if status.node not in nodes:
        return f"HA does not work on {status.node}."
    if not started or status.state is State.FREEZE:
        return f"HA does not move it in the state '{status.state}'."
    if status.refused_revision or status.failed_moves >= MOVE_ATTEMPTS:
        return f"HA could not migrate it: {status.error}"
    return ""


def _trouble(status: ManagerStatus) -> str:
    if status.disarm is not None:
        return "HA is disarmed, so it can't empty a node; run 'ha-manager crm-command arm-ha'."
    if lost := sorted({one.node for one in status.resources.values() if one.state is State.FENCE}):
        return f"HA is fencing {lost[0]}; wait until its guests run again."
    return ""
