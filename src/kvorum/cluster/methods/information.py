"""API methods that return the cluster's status and the data for a join, and explain its quorum."""

from __future__ import annotations

from typing import Annotated, TypedDict

from kvorum.api.declaration import (
    Command,
    Context,
    Fields,
    NoParameters,
    method,
)
from kvorum.cluster import planned
from kvorum.cluster.admission import JOIN_API_VERSION
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.keys.node_files import node_fingerprint
from kvorum.cluster.methods.corosync_conf import (
    AUDIT,
    NODE_FIELDS,
    RING_FIELDS,
    Totem,
    node_row,
    totem_row,
)
from kvorum.cluster.methods.models import (
    CautionRow,
    Child,
    ChoiceRow,
    JoinInfoOf,
    NoCluster,
    QuorumRow,
    StatusRow,
    listed_node,
)
from kvorum.cluster.quorum import Explanation, StoreAccess, explain
from kvorum.cluster.quorum.cautions import Caution
from kvorum.cluster.quorum.explanation import awaits_new_vote
from kvorum.cluster.quorum.losses import Sets
from kvorum.cluster.status.current import configuration_of, present_shape
from kvorum.cluster.status.qdevice_guests import guest_at
from kvorum.cluster.status.reading import refused_edits
from kvorum.cluster.watch import report
from kvorum.store import Store
from kvorum.store.corosync import Configuration
from kvorum.store.fuse.corosync_conf import REFUSED
from kvorum.store.node_versions import node_versions

JoinRow = Annotated[
    dict[str, object], Fields({**NODE_FIELDS, "pve_addr": str, "pve_fp": str | None}, RING_FIELDS)
]


class JoinInformation(TypedDict):
    """What a node needs to join the cluster."""

    nodelist: list[JoinRow]
    preferred_node: str
    totem: Totem
    config_digest: str


@method("GET", "/cluster/config", permission=AUDIT)
async def index(ctx: Context, p: NoParameters) -> list[Child]:
    """List the subpaths of the cluster's Corosync configuration."""
    return [Child(name=name) for name in ("apiversion", "join", "nodes", "qdevice", "totem")]


@method("GET", "/cluster/config/apiversion", permission=AUDIT, commands=(Command("pvecm apiver"),))
async def api_version(ctx: Context, p: NoParameters) -> int:
    """Get this node's version of the join protocol. A joining node needs the same version."""
    return JOIN_API_VERSION


@method("GET", "/cluster/config/join", permission=AUDIT)
async def join_information(ctx: Context, p: JoinInfoOf) -> JoinInformation:
    """Get the addresses, certificate fingerprints and Corosync settings needed for a join."""
    configuration = configuration_of(ctx.store)
    if configuration is None:
        raise NoCluster("node is not in a cluster, no join info available!")
    preferred = p.node or ctx.store.node
    listed_node(configuration, preferred)
    file = ctx.store.read(CONFIGURATION)
    return {
        "nodelist": join_rows(ctx.store, configuration),
        "preferred_node": preferred,
        "totem": totem_row(configuration),
        "config_digest": file.digest if file else "",
    }


@method("GET", "/cluster/status", permission=AUDIT, protected=True)
async def status(ctx: Context, p: NoParameters) -> list[StatusRow]:
    """Get the status of the cluster and its nodes. The cluster's row says whether it has quorum. Each node's
    row has the node's address and says whether the node is online. Outside a cluster, the only row is this
    node's.
    """
    membership = ctx.store.membership
    rows = []
    if membership.cluster is not None:
        rows.append(
            StatusRow(
                type="cluster",
                id="cluster",
                name=membership.cluster,
                version=membership.config_version,
                nodes=len(membership.members),
                quorate=membership.quorate,
            )
        )
        if awaited := planned.awaited(ctx.store):
            rows[0]["kvorum-awaits"] = awaited
    versions = {entry.node: entry.advertised.version for entry in node_versions(ctx.store).nodes}
    for member in membership.members:
        row = StatusRow(
            type="node",
            id=f"node/{member.name}",
            name=member.name,
            nodeid=member.nodeid if membership.cluster is not None else 0,
            ip=member.address,
            online=member.online,
            local=member.name == ctx.store.node,
            level="",
        )
        if version := versions[member.name]:
            row["pveversion"] = f"kvorum/{version}"
        rows.append(row)
    return rows


@method("GET", "/kvorum/quorum", permission=AUDIT, protected=True)
async def quorum(ctx: Context, p: NoParameters) -> QuorumRow:
    """Explain the quorum: how many votes are needed, which nodes are missing, and how many more failures the
    cluster can survive.
    """
    membership = ctx.store.membership
    shape, quorate = await present_shape(ctx.store)
    access = StoreAccess(membership.quorate, membership.reason)
    if shape.device is not None:
        guest = await guest_at(ctx.store, shape.device.host)
        shape = shape._replace(device=shape.device._replace(guest_node=guest.node if guest else ""))
    explanation = explain(shape._replace(ha=_has_ha(ctx.store)), quorate=quorate, store=access)
    row, refused = quorum_row(explanation), _refusal_reasons(ctx.store)
    row["sentences"] += [*refused_edits(refused), *_warnings(ctx.store)]
    if difference := node_versions(ctx.store).version_mismatch_message():
        row["sentences"].append(difference)
    row["refused"] = refused
    if membership.reason:
        row["reason"] = membership.reason
    if awaits_new_vote(membership.reason):
        row["awaits_vote"] = True
    return row


def quorum_row(explanation: Explanation) -> QuorumRow:
    return QuorumRow(
        quorate=explanation.quorate,
        writable=explanation.writable,
        total=explanation.total,
        present=explanation.present,
        needed=explanation.needed,
        may_fail=explanation.may_fail,
        fatal=list(explanation.fatal),
        missing=list(explanation.missing),
        losses=_sets(explanation.losses),
        returns=_sets(explanation.returns),
        cautions=[_caution(caution) for caution in explanation.cautions],
        sentence=explanation.summary,
        sentences=list(explanation.sentences),
    )


def _caution(caution: Caution) -> CautionRow:
    row = CautionRow(kind=caution.kind, sentence=caution.message)
    return {**row, "node": caution.node} if caution.node else row


def _sets(sets: Sets) -> list[list[ChoiceRow]]:
    return [[ChoiceRow(count=choice.count, of=list(choice.names)) for choice in choices] for choices in sets]


def _refusal_reasons(store: Store) -> dict[str, str]:
    return {node: reason.decode() for node, reason in store.published(REFUSED).items() if reason}


def _warnings(store: Store) -> list[str]:
    """Returns the warnings about links and clocks."""
    return [warning.message for warning in report.warnings(report.decode(store.published(report.KEY)))]


def _has_ha(store: Store) -> bool:
    file = store.read("ha/resources.cfg")
    return file is not None and bool(file.text.strip())


def join_rows(store: Store, configuration: Configuration) -> list[dict[str, object]]:
    """Returns the node list that a joining node needs: names, ids, votes, addresses and fingerprints."""
    return [
        node_row(node)
        | {"pve_addr": node.addresses[min(node.addresses)], "pve_fp": node_fingerprint(store, node.name)}
        for node in configuration.nodes
    ]
