"""Implements ``pvecm link add, set, remove``, which change links while the cluster runs."""

from __future__ import annotations

import asyncio
import ipaddress

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    NodeOnly,
    Parameters,
    Peers,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.cluster.keys.node_files import local_addresses
from kvorum.cluster.link_options import LINK_NUMBERS, PRIORITY_MAX, Link
from kvorum.cluster.links.change import Change, added, moved, removed
from kvorum.cluster.links.changer import ADDRESSES, CHECK, CONNECTED, Relinker
from kvorum.cluster.links.reach import probe_addresses
from kvorum.cluster.links.readdress import LINK, Readdress
from kvorum.cluster.methods.models import Links, configured, listed_node
from kvorum.cluster.status.counted import read_link_stats
from kvorum.core.errors import KvorumError, NoQuorum, ParameterError
from kvorum.core.task_lines import result
from kvorum.store.corosync import Configuration, ConfiguredNode

_FORCE = "Continue even if nodes are offline. Their connections to the other nodes are not checked."
_LINK = "The number of the link, 0 to 7."
_MAX_LIST_LENGTH = 4096


class Addition(Parameters):
    link: int = Field(ge=0, le=max(LINK_NUMBERS), description=_LINK)
    addresses: str = Field(
        min_length=1,
        max_length=_MAX_LIST_LENGTH,
        description=(
            "The nodes' addresses as NODE=ADDRESS,…, or a network in which each node has exactly one "
            "address, such as 10.1.0.0/24."
        ),
    )
    priority: int | None = Field(
        None,
        ge=0,
        le=PRIORITY_MAX,
        description="The link's priority. Corosync uses the connected link with the highest priority.",
    )
    force: Boolean = Field(False, description=_FORCE)


class Move(Links):
    node: NodeName = Field(description="The node whose addresses change.")
    force: Boolean = Field(False, description=_FORCE)


class LinkRemoval(Parameters):
    link: int = Field(ge=0, le=max(LINK_NUMBERS), description=_LINK)
    force: Boolean = Field(
        False, description="Continue even if nodes are offline. They are updated when they are back."
    )


class OnNode(Parameters):
    node: NodeName


class Check(OnNode):
    address: str = Field(max_length=64, description="The address of this node on the link.")
    others: str = Field(
        "",
        max_length=_MAX_LIST_LENGTH,
        description="The addresses of the other nodes on the link, NODE=ADDRESS,….",
    )


@method(
    "POST",
    "/kvorum/cluster/links",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm link add", "link", "addresses"),),
)
async def add_link(ctx: Context, p: Addition) -> Work:
    """Add a link to the cluster. Each node needs an address on it that the others can reach."""
    relinker = _relinker(ctx)
    _, config = configured(ctx.store)
    addresses = await _addresses(ctx, config, p.addresses)
    change = added(config, p.link, addresses, p.priority)
    await relinker.take_over(_discard_log)
    await relinker.check(change, force=p.force)
    who = ctx.identity.name

    async def run(log: TaskLog) -> None:
        await relinker.carry_out(change, who, log.line)
        log.line(result(f"link {p.link} connects all nodes that are online"))

    return Work("clusterlinks", str(p.link), run)


@method(
    "PUT",
    "/kvorum/cluster/links",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm link set", "node"),),
)
async def set_link(ctx: Context, p: Move) -> Work:
    """Change a node's addresses on existing links. The links are changed and tested one after another.

    A node can't change its own address on link 0, so run that change from another node. The changed node
    drops out of the cluster for a few seconds. Meanwhile, its /etc/pve is read-only, but its guests keep
    running.
    """
    relinker = _relinker(ctx)
    links = p.links()
    _, config = configured(ctx.store)
    entry = listed_node(config, p.node)
    if not links:
        raise ParameterError(
            {f"link{min(config.links)}": "set the new address of at least one link (--link1 …)"}
        )
    await relinker.take_over(_discard_log)
    for number, link in links.items():
        if not _is_already_set(config, p.node, number, link):
            await relinker.check(_move(config, entry, number, link), force=p.force)
    who = ctx.identity.name

    async def run(log: TaskLog) -> None:
        for number, link in links.items():
            _, current = configured(ctx.store)
            if _is_already_set(current, p.node, number, link):
                log.line(f"{p.node} already has {link.address} on link {number}")
                continue
            change = _move(current, listed_node(current, p.node), number, link)
            await relinker.check(change, force=p.force)
            await relinker.carry_out(change, who, log.line)
            log.line(
                f"{p.node} now has {link.address} on link {number}, and all nodes that are online reach it"
            )

    return Work("clusterlinks", p.node, run)


@method(
    "DELETE",
    "/kvorum/cluster/links/{link}",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm link remove", "link"),),
)
async def remove_link(ctx: Context, p: LinkRemoval) -> Work:
    """Remove a link from the cluster. Another link must connect all nodes."""
    relinker = _relinker(ctx)
    _, config = configured(ctx.store)
    change = removed(config, p.link)
    await relinker.take_over(_discard_log)
    await relinker.check(change, force=p.force)
    who = ctx.identity.name

    async def run(log: TaskLog) -> None:
        await relinker.carry_out(change, who, log.line)
        log.line(result(f"link {p.link} was removed"))
        _, new_config = configured(ctx.store)
        if len(new_config.links) == 1:
            log.line(
                "note: only one link is left; a single cable, switch or driver can now split the cluster"
            )

    return Work("clusterlinks", str(p.link), run)


@method("POST", CHECK, permission=NodeOnly(), where=Where.NODE, protected=True)
async def check_link(ctx: Context, p: Check) -> list[str]:
    """Test whether this node reaches the other nodes at the given addresses. Returns a list of errors."""
    return await probe_addresses(ctx.store, p.address, _parse_pairs(p.others))


@method("GET", CONNECTED, permission=NodeOnly(), where=Where.NODE, protected=True)
async def connected_links(ctx: Context, p: OnNode) -> dict[str, list[int]]:
    """Get the links that are currently connected, as a list of link numbers for each other node."""
    _, config = configured(ctx.store)
    others = {node.nodeid: node for node in config.nodes if node.name != ctx.store.node}
    stats = await asyncio.to_thread(
        read_link_stats, [(n.nodeid, k) for n in others.values() for k in n.addresses]
    )
    rows: dict[str, list[int]] = {node.name: [] for node in others.values()}
    for (nodeid, link), link_stats in stats.items():
        if link_stats.connected:
            rows[others[nodeid].name].append(link)
    return rows


@method("GET", ADDRESSES, permission=NodeOnly(), where=Where.NODE, protected=True)
async def own_addresses(ctx: Context, p: OnNode) -> list[str]:
    """List this node's IP addresses, except loopback and link-local ones."""
    return local_addresses()


def _relinker(ctx: Context) -> Relinker:
    configured(ctx.store)
    if not ctx.store.membership.quorate:
        raise NoQuorum(f"no quorum, so no link can be changed: {ctx.store.membership.reason}")
    return ctx.service(Relinker)


def _move(config: Configuration, entry: ConfiguredNode, number: int, link: Link) -> Change:
    """Returns the change that gives the node ``entry`` a new address on link ``number``.

    Raises ``ParameterError`` for a new priority on link 0. That priority can't change while the cluster runs.
    """
    if number != LINK:
        return moved(config, number, entry.name, link.address, link.priority)
    priority = config.link_options(LINK).get("knet_link_priority")
    if link.priority is not None and str(link.priority) != priority:
        raise ParameterError(
            {"link0": f"the priority of link {LINK} can't change while the cluster runs; leave it out"}
        )
    return Readdress.of(config, entry, link.address)


def _is_already_set(config: Configuration, node: str, number: int, link: Link) -> bool:
    entry = config.node(node)
    has_address = entry is not None and entry.addresses.get(number) == link.address
    priority = config.link_options(number).get("knet_link_priority")
    return has_address and (link.priority is None or str(link.priority) == priority)


async def _addresses(ctx: Context, config: Configuration, text: str) -> dict[str, str]:
    """Returns each node's address on the new link, by node name. Raises ``ParameterError``.

    ``text`` is either a list ``NODE=ADDRESS,…`` or a network in which each node has exactly one address.
    """
    if "=" in text:
        try:
            return _parse_pairs(text)
        except ValueError as error:
            raise ParameterError({"addresses": str(error)}) from None
    try:
        network = ipaddress.ip_network(text)
    except ValueError:
        raise ParameterError(
            {"addresses": f"'{text}' is neither NODE=ADDRESS,… nor a network such as 10.1.0.0/24"}
        ) from None
    peers, addresses, errors = ctx.service(Peers), {}, []
    for node in config.nodes:
        try:
            answer = await peers.call(node.name, "GET", ADDRESSES.format(node=node.name))
        except KvorumError as error:
            errors.append(f"can't ask node '{node.name}' for its address: {error}")
            continue
        rows = answer if isinstance(answer, list) else []
        matching = [str(a) for a in rows if ipaddress.ip_address(str(a)) in network]
        if len(matching) == 1:
            addresses[node.name] = matching[0]
        else:
            detail = f"has {', '.join(matching)}" if matching else "has none"
            errors.append(f"node '{node.name}' {detail} in {network}; write NODE=ADDRESS,…")
    if errors:
        raise ParameterError({"addresses": "; ".join(errors)})
    return addresses


def _parse_pairs(text: str) -> dict[str, str]:
    addresses: dict[str, str] = {}
    for pair in text.split(","):
        node, _, address = pair.strip().partition("=")
        if not pair.strip():
            continue
        if not node or not address:
            raise ValueError(f"'{pair}' is not NODE=ADDRESS")
        if node in addresses:
            raise ValueError(f"node '{node}' is set twice")
        addresses[node] = Link.parse(address).address
    return addresses


def _discard_log(line: str) -> None:
    """Discard a log line. This stands in for the task's log before the task has started."""
