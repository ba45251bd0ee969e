"""Implements ``pvecm add`` and ``pvecm create``, which make this node join a cluster or start a new one.

A joining node first asks the cluster whether it can join (``cluster.join.peer``). Then it runs the steps in
``cluster.join.create_join``. One of these steps sends the join request to a member of the cluster. The member
handles the request in the module ``admitting``, or in ``tokens`` if the join uses a token.
"""

from __future__ import annotations

from kvorum.api.access import Authentication
from kvorum.api.declaration import (
    Command,
    Context,
    RootOnly,
    TaskLog,
    Work,
    method,
)
from kvorum.cluster.admission import (
    JOIN_API_VERSION,
    create_refusals,
    format_refusals,
    guests_cause,
    join_refusals,
)
from kvorum.cluster.join.create_join import Cluster, check_no_cluster_change, create, join
from kvorum.cluster.join.guest_import import (
    GuestImport,
    brought_checks,
    brought_identities,
    brought_rules,
    brought_waivers,
    clashes,
    lost_settings_warnings,
    lost_storage_warnings,
)
from kvorum.cluster.join.join_token import new_secret, parse_token
from kvorum.cluster.join.peer import RemotePeer, check_cluster, cluster_guests, default_links
from kvorum.cluster.join.remote import RemoteNode, peer_fingerprint
from kvorum.cluster.join.vmid_remap import Renumbering, draft, own_guests
from kvorum.cluster.link_options import Link, addresses, priorities
from kvorum.cluster.methods.models import (
    Create,
    Join,
    Peer,
    configured,
)
from kvorum.cluster.qdevice.device import mismatch_warning
from kvorum.cluster.qdevice.follower import DeviceFollower
from kvorum.cluster.size import size_problems
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import (
    Conflict,
    KvorumError,
    ParameterError,
)
from kvorum.core.guest_types import GuestType
from kvorum.core.own_interfaces import own_interfaces
from kvorum.core.task_lines import detail, result
from kvorum.storage import Storages
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster


@method(
    "POST",
    "/cluster/config",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm create", "clustername"),),
)
async def create_cluster(ctx: Context, p: Create) -> Work:
    """Create a cluster with this node as its only member.

    By default, the cluster has only link 0. The node finds its address for that link by resolving its own
    name. A node with only one IPv4 address uses that address.
    """
    cluster = ctx.service(Cluster)
    check_no_cluster_change(cluster)
    links = p.links()
    refusals = create_refusals(await cluster.host.facts(), links)
    if refusals:
        raise Conflict("\n".join(refusals))
    if not links:
        links = {0: Link(await cluster.host.own_address())}
    first = ConfiguredNode(ctx.store.node, p.nodeid, p.votes, addresses(links))
    config = new_cluster(p.clustername, first, priorities(links), token_coefficient=p.token_coefficient)

    async def run(log: TaskLog) -> None:
        await create(cluster, config.text, log.line)

    return Work("clustercreate", p.clustername, run, result=f"the cluster '{p.clustername}' is created")


@method(
    "POST",
    "/cluster/config/join",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm add", "hostname"),),
)
async def join_cluster(ctx: Context, p: Join) -> Work:
    """Join this node to an existing cluster. Give this node's address for each link, or for none.

    By default, the node uses its only address in each link's network. If the cluster has only link 0, it uses
    the address of its own name, or its only IPv4 address.
    """
    cluster = ctx.service(Cluster)
    check_no_cluster_change(cluster)
    if cluster.host.removed.exists():
        raise Conflict(cluster.host.removed.read_text().strip())
    if refusals := ctx.service(ClusterFiles).join_refusals(ctx.store):
        raise Conflict("\n".join(refusals))
    links = p.links()
    facts, keeps_guests = await cluster.host.facts(), p.keep_guests or p.renumber
    refusals = join_refusals(facts, links, keep_guests=keeps_guests)
    if refusals and not p.force:
        raise Conflict(format_refusals(refusals)).with_cause(guests_cause(facts, keep_guests=keeps_guests))
    fingerprint, secret = await _credentials(p)
    password = None if secret else p.password
    vms = own_guests(ctx.store, GuestType.VM) if keeps_guests else {}
    containers = own_guests(ctx.store, GuestType.CONTAINER)  # also a forced join keeps them
    guests = vms | containers
    async with RemoteNode(p.hostname, password, fingerprint) as remote:
        links = links or await default_links(remote, secret, list(own_interfaces()))
        address = await cluster.host.own_address() if 0 not in links else links[0].address
        ring = addresses(links) or {0: address}
        await check_cluster(remote, ctx.store.node, ring, secret, force=p.force)
        taken = await cluster_guests(remote, ctx.store.node, secret) if guests else {}

    storage_file = ctx.store.read("storage.cfg")
    storages = storage_file.text if storage_file is not None else ""
    lost_settings = lost_settings_warnings(ctx.store, keeps_guests=keeps_guests)
    form = _request(links, address, p)
    renumbering = Renumbering()
    if p.renumber:
        renumbering = await draft(Storages(ctx.store, cluster.paths, claimants=()), guests, taken)
    elif conflicts := clashes(GuestImport(vms, containers=containers), taken, ctx.store.node):
        raise Conflict(format_refusals(conflicts)).because(ErrorCode.JOIN_IDS_TAKEN)
    if keeps_guests:
        identities = brought_identities(ctx.store, guests, renumbering.vmids)
        rules = brought_rules(ctx.store, guests, renumbering.vmids)
        waived = brought_waivers(ctx.store, guests, renumbering.vmids)
        checked = brought_checks(ctx.store, guests, renumbering.vmids)
        form["brought"] = GuestImport(
            renumbering.of_guests(vms),
            storages,
            identities,
            renumbering.of_guests(containers),
            rules,
            waived,
            checked,
        ).text()
    if secret is None:
        form["withdrawal"] = new_secret()

    async def run(log: TaskLog) -> None:
        ctx.service(Authentication).keep_root_tickets()
        for refusal in refusals:
            log.warn(f"warning: {refusal}")
        log.line(f"Establishing API connection with host '{p.hostname}'")
        async with RemoteNode(p.hostname, password, fingerprint) as remote:
            log.line(detail("Login succeeded." if secret is None else "The join token is valid."))
            peer = RemotePeer(remote, ctx.store.node, form, secret)
            withdrawal = secret or form["withdrawal"]
            peer_notes = {"host": p.hostname, "fingerprint": fingerprint, "secret": withdrawal}
            for vmid, new in renumbering.vmids.items():
                noun = GuestType.among(containers, vmid).noun
                log.line(f"{noun} {vmid} becomes {noun} {new}, because the cluster already has a VM {vmid}")
            # A browser could not follow this task if the certificate changed under it.
            is_remote = not ctx.identity.is_local_root
            await join(cluster, peer, log.line, peer_notes, renumbering, keeps_former=is_remote)
        await _follow_device(ctx, log)
        cluster_storage_file = ctx.store.read("storage.cfg")
        for message in lost_storage_warnings(
            cluster_storage_file.text if cluster_storage_file is not None else "", storages, ctx.store.node
        ):
            log.line(message)
        for message in lost_settings:
            log.line(message)
        for problem in await size_problems(ctx.store):
            log.warn(f"{problem.message} {problem.remedy}")
        log.line(result(f"successfully added node '{ctx.store.node}' to cluster."))

    return Work("clusterjoin", "", run)


@method("GET", "/kvorum/cluster/fingerprint", permission=RootOnly(), protected=True)
async def certificate_fingerprint(ctx: Context, p: Peer) -> str:
    """Get the SHA-256 fingerprint of another node's certificate.

    Before you join that node's cluster, log in to that node and check that it shows the same fingerprint.
    """
    return await peer_fingerprint(p.hostname)


async def _credentials(p: Join) -> tuple[str, str | None]:
    """Returns a pair for a join: the fingerprint of the peer's certificate, and the join token's secret.

    The peer is the cluster node that admits this node. The secret is ``None`` for a join with a password.
    Raises ``ParameterError`` if neither a password nor a token is given, or if no fingerprint is given.
    """
    if p.token is None and p.password is None:
        raise ParameterError(
            {"password": "enter the root password of the other node, or a token (run 'pvecm token' there)"}
        )
    token = parse_token(p.token) if p.token is not None else None
    fingerprint = p.fingerprint or (token.fingerprint if token else None)
    if fingerprint is None:
        actual = await peer_fingerprint(p.hostname)
        raise ParameterError(
            {
                "fingerprint": f"the certificate of {p.hostname} has the SHA-256 fingerprint {actual}; "
                f"compare it with what {p.hostname} shows, then repeat with --fingerprint {actual}"
            }
        )
    return fingerprint, token.secret if token else None


async def _follow_device(ctx: Context, log: TaskLog) -> None:
    """Set up the cluster's QDevice on this new node. After a failure, ``DeviceFollower`` retries later."""
    try:
        state = await ctx.service(DeviceFollower).apply_now()
    except (KvorumError, OSError) as error:
        log.warn(f"the QDevice is not ready on this node yet: {error}")
        return
    if state["active"]:
        log.line("corosync-qdevice is set up on this node")
        warning = mismatch_warning(configured(ctx.store)[1])
        if warning:
            log.warn(warning)


def _request(links: dict[int, Link], address: str, p: Join) -> dict[str, str]:
    values = {f"link{number}": str(link) for number, link in links.items()}
    values |= {"apiversion": str(JOIN_API_VERSION), "new_node_ip": address, "force": str(int(p.force))}
    if p.nodeid is not None:
        values["nodeid"] = str(p.nodeid)
    if p.votes is not None:
        values["votes"] = str(p.votes)
    return values
