"""API methods that return HA's present state, and what would happen if a node failed."""

from __future__ import annotations

import json
import time
from dataclasses import replace
from typing import Any, NotRequired, TypedDict

import msgspec
from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, NoParameters, Parameters, method
from kvorum.cluster.status.current import present_shape
from kvorum.core import property_string
from kvorum.guests.model.registry import owners
from kvorum.ha import closing
from kvorum.ha.daemons import late_resets, waivers
from kvorum.ha.manager import status_file
from kvorum.ha.methods.models import AUDIT, Row
from kvorum.ha.model import sid_in
from kvorum.ha.outlook.admission import Cause
from kvorum.ha.outlook.node_loss import Fate, OnShutdown
from kvorum.ha.outlook.overview import Facts, overview
from kvorum.ha.outlook.overview import Row as StatusRow
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gaps, Kind
from kvorum.ha.settings import config
from kvorum.ha.settings.changes import read_file, read_status
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status.reports import crm_reports, lrm_reports
from kvorum.replication.records import failover
from kvorum.replication.records.freshness import NO_RUNS
from kvorum.replication.records.reports import SyncState
from kvorum.store import Store
from kvorum.store.options import cluster_option

_IN_STATUS = (Kind.IMMOVABLE, Kind.MAJORITY)


class StatusQuestion(Parameters):
    verbose: Boolean = Field(False, description="Add a row with the full status of the HA manager.")


@method("GET", "/cluster/ha/status/current", permission=AUDIT, commands=(Command("ha-manager status"),))
async def current(ctx: Context, p: StatusQuestion) -> list[StatusRow]:
    """Get the state of the quorum, the HA manager, each node's HA daemon and each HA guest."""
    store = ctx.store
    file, record = read_file(store, RESOURCES), _record(store)
    guests = store.guests()
    nodes = {sid_in(guests, vmid): node for vmid, node in owners(guests).items()}
    resources = {
        sid: replace(resource, node=nodes.get(sid, ""))
        for sid, resource in config.resources(file).entries.items()
    }
    rows = overview(
        Facts(
            store.node,
            store.membership.quorate,
            store.membership.nodes,
            read_status(store),
            str(record.get("master_node") or ""),
            timestamp if isinstance(timestamp := record.get("timestamp"), int) else 0,
            crm_reports(store),
            lrm_reports(store),
            resources,
            {f"{entry.type}:{entry.id}": entry.options.get("comment", "") for entry in file.file.sections},
            _scheduler(store),
            frozenset(store.membership.online),
            ctx.service(Prospects).failover_shortages(),
            {sid_in(guests, entry.vmid): entry for entry in failover.completed(store)},
            late_resets.unwanted(store, store.membership.nodes),
            waivers=waivers.read(store, store.membership.nodes),
            closers=closing.cluster_closers(store),
            quorum_reason=store.membership.reason,
            gaps=[gap for gap in Gaps(store, ctx.service(Prospects)).find() if gap.kind in _IN_STATUS],
        )
    )
    if p.verbose:
        rows.append({"id": "full", "type": "full", "node": store.node, "status": "", "full": _full(store)})
    return rows


class DataAtRisk(TypedDict):
    """The replica from which a guest would start."""

    job: str
    point: float
    """The time of its newest restore point, in Unix seconds."""
    behind: float
    """How many seconds of writes would be lost now."""
    complete: bool
    """Whether no write would be lost."""
    in_sync: NotRequired[bool]
    """Whether that is because the replica gets each write."""
    neglect: NotRequired[str]
    """A code such as ``disabled`` that says why no job keeps the replica fresh."""


class NodeReset(TypedDict):
    """A healthy node that its watchdog would reset."""

    node: str
    guests: list[int]
    """All guests that run on that node, including those that are not under HA."""
    reason: NotRequired[str]
    """Why the node can't pause its HA guests instead."""


class NodePause(TypedDict):
    """A healthy node that would pause its HA guests."""

    node: str
    guests: list[int]
    """The HA guests that run on that node."""


class GuestFate(TypedDict):
    """What happens to a guest if its node fails."""

    vmid: int
    target: NotRequired[str]
    """The node where the guest starts. Missing if the guest stays off."""
    cause: NotRequired[str]
    """A code such as ``memory`` that says why the guest stays off or does not fit on its target node."""
    reason: NotRequired[str]
    """The cause as a sentence."""
    remarks: NotRequired[list[str]]
    """What the guest would lose on its target node, and what is not known about that node."""
    replica: NotRequired[DataAtRisk]
    """Missing if the guest has no target, or if the target uses the same disks."""
    immovable: NotRequired[str]
    """Why the running guest would not migrate away before a maintenance or a shutdown."""


class NodeOutlook(TypedDict):
    """The consequences of the loss of a node."""

    node: str
    quorate: bool
    """Whether the remaining nodes would have a majority of the votes without this node."""
    guests: list[GuestFate]
    """The outcome for each guest that is running on the node or that HA is about to start there."""
    shutdown: OnShutdown
    """What happens to the node's HA guests after an orderly shutdown."""
    reboot: OnShutdown
    online: bool
    stopped: list[GuestFate]
    """The guests that are off, and the templates. None of them starts, but HA gives some to a ``target``."""
    resets: list[NodeReset]
    """The other nodes that would be reset, because they could no longer renew their leases."""
    pauses: list[NodePause]
    """The other nodes that would pause their HA guests for that reason."""
    shutdown_resets: bool
    """Whether an orderly shutdown or reboot of the node would cause these resets and pauses too."""


@method(
    "GET",
    "/kvorum/cluster/ha/outlook",
    permission=AUDIT,
    protected=True,
    commands=(Command("ha-manager outlook"),),
)
async def outlook(ctx: Context, p: NoParameters) -> list[NodeOutlook]:
    """Predict what would happen to a node's guests if the node failed, shut down or rebooted now.
    The result has one entry for each node.
    """
    prospects = ctx.service(Prospects)
    shape, _ = await present_shape(ctx.store)
    situation = prospects.situation()
    losses = prospects.losses(situation, shape if shape.device is not None else prospects.shape())
    targets = {
        situation.sid(guest.vmid): guest.target
        for loss in losses
        for guest in (*loss.guests, *loss.stopped)
        if guest.target
    }
    remarks = prospects.remarks(situation, targets)

    def fates(guests: tuple[Fate, ...]) -> list[GuestFate]:
        return [_fate(guest, prospects, remarks.get(situation.sid(guest.vmid), [])) for guest in guests]

    return [
        NodeOutlook(
            node=loss.node,
            quorate=loss.quorate,
            guests=fates(loss.guests),
            shutdown=loss.shutdown,
            reboot=loss.reboot,
            online=ctx.store.membership.is_online(loss.node),
            stopped=fates(loss.stopped),
            resets=[NodeReset(node=node, guests=list(ids), reason=why) for node, ids, why in loss.resets],
            pauses=[NodePause(node=node, guests=list(ids)) for node, ids in loss.pauses],
            # Before a node leaves, its pve-ha-lrm lets the other nodes disarm their watchdogs.
            shutdown_resets=bool(loss.resets or loss.pauses) and loss.node not in situation.lrms,
        )
        for loss in losses
    ]


def _fate(guest: Fate, prospects: Prospects, remarks: list[str]) -> GuestFate:
    fate = GuestFate(vmid=guest.vmid)
    if guest.target:
        fate["target"] = guest.target
    if guest.why:
        fate["cause"], fate["reason"] = guest.cause, guest.why.message
    if guest.immovable:
        fate["immovable"] = guest.immovable
    if guest.target and (replica := prospects.replica_on(guest.vmid, guest.target)):
        behind = round(replica.behind_s(time.time()), 1)
        fate["replica"] = DataAtRisk(
            job=replica.job, point=replica.at, behind=behind, complete=replica.loses_nothing
        )
        if replica.session:
            fate["replica"]["in_sync"] = True
        if replica.neglect:
            fate["replica"]["neglect"] = str(replica.neglect)
            remarks = [*remarks, f"Its replica gets older and older, because {replica.neglect_text}."]
        if replica.neglect and replica.neglect not in NO_RUNS and not replica.loses_nothing:
            remarks = [*remarks, "After a shutdown without a last run, it waits for its node."]
    elif guest.cause == Cause.REPLICA:
        unusable = (replica for replica in prospects.replicas(guest.vmid) if not replica.usable)
        remarks = [
            f"The replica of job {each.job} is unusable, because {each.unusable_text}." for each in unusable
        ]
    for each in prospects.replicas(guest.vmid):
        if each.sync is not None and each.sync.state in (SyncState.ALONE, SyncState.CATCHING_UP):
            remarks = [*remarks, f"It is not in sync with node {each.node}: {each.sync.text(time.time())}."]
    if remarks:
        fate["remarks"] = remarks
    return fate


@method("GET", "/cluster/ha/status/manager_status", permission=AUDIT)
async def manager_status(ctx: Context, p: NoParameters) -> Row:
    """Get the HA manager's raw record, the reports of the nodes' HA daemons, and the quorum."""
    return _full(ctx.store)


def _full(store: Store) -> Row:
    return {
        "manager_status": _record(store),
        "lrm_status": {node: msgspec.to_builtins(report) for node, report in lrm_reports(store).items()},
        "quorum": {"node": store.node, "quorate": "1" if store.membership.quorate else "0"},
    }


def _record(store: Store) -> dict[str, Any]:
    """Returns ha/manager_status as plain JSON data. Raises ``KvorumError`` if it can't be read."""
    read_status(store)
    file = store.read(status_file.FILE)
    record: dict[str, Any] = json.loads(file.text or "{}") if file is not None else {}
    return record


def _scheduler(store: Store) -> str:
    """Returns the scheduler's mode in datacenter.cfg (``crs: ha=…``). The default is ``basic``."""
    try:
        return property_string.parse(cluster_option(store, "crs")).get("ha", "basic")
    except ValueError:
        return "basic"
