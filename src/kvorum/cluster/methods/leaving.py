"""API methods for removing a node, leaving the cluster, and looking up past removals."""

from __future__ import annotations

import asyncio
from typing import TypedDict

from pydantic import Field

from kvorum.api.access import Authentication
from kvorum.api.declaration import (
    Anyone,
    Boolean,
    Command,
    Context,
    NodeName,
    NoParameters,
    Parameters,
    RootOnly,
    TaskLog,
    Work,
    method,
)
from kvorum.cluster.config.followed import wait_until_applied
from kvorum.cluster.join.create_join import CONFIGURATION, Cluster, check_no_cluster_change
from kvorum.cluster.leave import removed
from kvorum.cluster.leave.ask import ask_if_removed
from kvorum.cluster.leave.refusals import Leaver, leave_refusals, removal_refusals
from kvorum.cluster.leave.removal import guests_of, own_fingerprint, remove
from kvorum.cluster.leave.steps import leave
from kvorum.cluster.methods.models import configured
from kvorum.cluster.status.current import configuration_of
from kvorum.cluster.votes.expected_votes import expect_votes
from kvorum.cluster.votes.quorum_wait import wait_quorate
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import Conflict, NoQuorum
from kvorum.core.guest_types import GuestType, named
from kvorum.core.task_lines import result
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.store import ClusterLog, Severity, Store


class Removal(Parameters):
    node: NodeName = Field(description="The node to remove from the cluster.")
    force: Boolean = Field(
        False,
        description=(
            "Remove the node even if it has guests. Their configurations are deleted, and they are taken "
            "out of HA and of replication and backup jobs. Their replicas stay."
        ),
    )


class Known(Parameters):
    fingerprint: str = Field(
        pattern="^([A-Fa-f0-9]{2}:){31}[A-Fa-f0-9]{2}$",
        description=(
            "The SHA-256 fingerprint of the certificate that the calling node presents to other nodes."
        ),
    )


class RemovedRow(TypedDict):
    """A record of a node that left the cluster or was removed. ``by`` is the user who ran the command."""

    node: str
    time: int
    by: str


class Losses(TypedDict):
    """The jobs, guests and settings that were removed or disabled together with a node."""

    warnings: list[str]


@method(
    "DELETE",
    "/cluster/config/nodes/{node}",
    permission=RootOnly(),
    protected=True,
    commands=(Command("pvecm delnode", "node"),),
    affects=Affects(SubjectType.NODE, "{node}"),
)
async def delnode(ctx: Context, p: Removal) -> Losses | None:
    """Remove an offline node from the cluster, and delete the node's folder in /etc/pve. If the node is
    online, run 'pvecm leave' on that node instead.
    """
    store = ctx.store
    _, old = configured(store)
    leaver = _leaver(store, p.node)
    if refusals := removal_refusals(old, leaver, store.node, force=p.force):
        raise Conflict("\n".join(refusals))
    if not store.membership.quorate:
        if leaver.joined:
            raise NoQuorum(f"no quorum, so no node can be removed: {store.membership.reason}")
        # The node never finished its join, so it can't have guests of the cluster.
        await asyncio.to_thread(expect_votes, old.without_node(p.node).total_votes)
        await wait_quorate(store)
    removal = await remove(store, ctx.service(Cluster).files, p.node, ctx.identity.name, leaver.guests)
    if removal is None:
        return None
    _log_to_cluster(ctx, f"node '{p.node}' was removed from the cluster", *removal.notes)
    if leaver.joined:
        _log_to_cluster(
            ctx,
            f"the disk of '{p.node}' still has the keys of the cluster; if others may get access to it, "
            "run 'pvecm keys renew'",
        )
    if removal.configuration is not None:
        await wait_until_applied(store, removal.configuration.config_version)
    return Losses(warnings=list(removal.notes)) if removal.notes else None


@method(
    "POST",
    "/kvorum/cluster/leave",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm leave"),),
)
async def leave_cluster(ctx: Context, p: NoParameters) -> Work:
    """Make this node leave its cluster. The node then works alone, and can join a cluster again.

    If this is the cluster's last node, it keeps its guests and settings. Also run this command on a node that
    was removed while it was offline.
    """
    cluster, store = ctx.service(Cluster), ctx.store
    check_no_cluster_change(cluster)
    configuration = configuration_of(store)
    is_removed = cluster.host.removed.exists()
    if not is_removed and configuration is not None and not store.membership.quorate:
        is_removed = await ask_if_removed(store) is not None
    online = store.membership.online
    is_last = (
        not is_removed and configuration is not None and [n.name for n in configuration.nodes] == [store.node]
    )
    leaver = _leaver(store, store.node)
    if is_last:
        leaver = Leaver(store.node, True, ())  # its guests stay on it
    if refusals := leave_refusals(configuration, leaver, online, removed=is_removed):
        raise Conflict("\n".join(refusals))
    if not is_removed and not store.membership.quorate:
        raise NoQuorum(
            f"no quorum, so this node can't leave properly: {store.membership.reason}; remove it on a "
            "node that has quorum (pvecm delnode), then run 'pvecm leave' here again"
        )
    if is_removed and (running := cluster.host.running_guests()):
        guests = named(running, cluster.host.running_containers())
        raise Conflict(f"{guests} is running on this node; shut it down first")
    who = ctx.identity.name

    async def run(log: TaskLog) -> None:
        ctx.service(Authentication).keep_root_tickets()
        await leave(cluster, who, log.line, removed=is_removed, last=is_last)
        log.line(result(f"node '{store.node}' is no longer in a cluster; its web page has a new certificate"))

    return Work("clusterleave", "", run)


@method("GET", "/kvorum/cluster/removed", permission=Anyone())
async def was_removed(ctx: Context, p: Known) -> RemovedRow | None:
    """Look up a removed node by its certificate. The answer says who removed the node, and when. The answer
    is null if there is no record, or if the answering node has no quorum.
    """
    file = ctx.store.read(removed.FILE)
    record = removed.find(file.text, p.fingerprint) if file is not None and _is_member(ctx.store) else None
    return RemovedRow(node=record.node, time=record.time, by=record.by) if record else None


def _is_member(store: Store) -> bool:
    return store.read(CONFIGURATION) is not None and store.membership.quorate


def _leaver(store: Store, node: str) -> Leaver:
    guests = guests_of(store, node)
    reader = FreshnessReader(store)
    states = {vmid: reader.of(int(vmid)) for vmid in filter(str.isdecimal, guests)}
    usable = ([state for state in each if state.usable] for each in states.values())
    newest = [max(each, key=lambda state: state.at) for each in usable if each]
    paths = store.guests()
    return Leaver(
        node, store.membership.is_online(node), guests, bool(own_fingerprint(store, node)),
        tuple((state.job, state.node) for state in newest), tuple(vmid for vmid in states if states[vmid]),
        tuple(vmid for vmid in guests if GuestType.of_id(paths, vmid) is GuestType.CONTAINER),
    )  # fmt: skip


def _log_to_cluster(ctx: Context, *messages: str) -> None:
    """Write each message to the cluster's log, where admins look for changed settings."""
    for message in messages:
        ctx.service(ClusterLog).note(ctx.identity.name, message, Severity.WARNING)
