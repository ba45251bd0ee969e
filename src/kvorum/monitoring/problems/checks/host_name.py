"""Checks the node's host name, as far as Kvorum depends on it.

Nodes find each other by the addresses in corosync.conf. So a name that Debian's installer has mapped to
127.0.1.1 is no problem, unless the node needs the name to choose among several addresses.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kvorum.cluster.keys.node_files import default_address, local_addresses
from kvorum.cluster.status.current import configuration_of
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.node.host_identity import resolve
from kvorum.store import Store

HOST_NAME_CHANGED = ProblemType(
    "host-name-changed",
    Severity.ERROR,
    values="node name",
    message="Node {node} now has the host name '{name}', so it will not find its guests after a reboot.",
    remedy="Run 'hostnamectl set-hostname {node}' on the node. To rename a node, use 'pvecm rename'.",
    view=View(node="shell"),
    manual="install.md",
)
LINK_NAME_UNRESOLVED = ProblemType(
    "link-name-unresolved",
    Severity.ERROR,
    values="node name",
    message="Node {node} has the address '{name}' in corosync.conf, which resolves to loopback or not at "
    "all.",
    remedy="Map '{name}' to the node's address in /etc/hosts on every node, before Corosync restarts.",
    view=View(datacenter="cluster"),
    traits=Trait.OWN_CAUSE,
    manual="install.md",
)
HOST_NAME_UNRESOLVED = ProblemType(
    "host-name-unresolved",
    Severity.NOTICE,
    values="node",
    message="The name of node {node} does not resolve, so its certificate and mails lack its domain.",
    remedy="Add the line 'ADDRESS {node}.DOMAIN {node}' to /etc/hosts on {node}.",
    view=View(node="shell"),
    manual="install.md",
)
HOST_NAME_AMBIGUOUS = ProblemType(
    "host-name-ambiguous",
    Severity.NOTICE,
    values="node addresses",
    message="The name of node {node} resolves to none of its addresses ({addresses}), so it can't choose "
    "one for a cluster.",
    remedy="In /etc/hosts, map '{node}' to the address at which other nodes should reach it.",
    view=View(node="shell"),
    manual="install.md",
)


@dataclass(frozen=True, slots=True)
class Names:
    """The facts about a node's name."""

    node: str
    host_name: str
    """The kernel's host name, without the domain."""
    resolved: Sequence[str]
    """The addresses to which the node's name resolves."""
    local: Sequence[str]
    """The node's addresses, without loopback and link-local ones."""
    links: Mapping[str, Sequence[str]] | None
    """Maps this node's addresses in corosync.conf to what they resolve to. ``None`` if standalone."""


def judge(names: Names) -> list[Problem]:
    """Returns the problems that follow from the facts. Does no I/O."""
    node = names.node
    if names.host_name != node:
        return [HOST_NAME_CHANGED.at(Object.node(node), node=node, name=names.host_name)]
    links = names.links or {}
    if unusable := [name for name, addresses in links.items() if all(map(_is_loopback, addresses))]:
        return [LINK_NAME_UNRESOLVED.at(Object.node(node), node=node, name=name) for name in unusable]
    if not names.resolved:
        return [HOST_NAME_UNRESOLVED.at(Object.node(node), node=node)]
    if names.links is None and names.local and default_address(names.local, names.resolved) is None:
        return [_ambiguous(node, ", ".join(names.local))]
    return []


async def check(store: Store) -> list[Problem]:
    """Returns the problems of this node's name."""
    node, cluster = store.node, configuration_of(store)
    own = cluster.node(node) if cluster is not None else None
    link_names = list(own.addresses.values()) if own is not None else []
    resolved, *of_links = await asyncio.gather(*map(resolve, [node, *link_names]))
    links = dict(zip(link_names, of_links, strict=True)) if cluster is not None else None
    local = await asyncio.to_thread(local_addresses)
    return judge(Names(node, socket.gethostname().partition(".")[0], resolved, local, links))


def _is_loopback(address: str) -> bool:
    return ipaddress.ip_address(address.partition("%")[0]).is_loopback


def _ambiguous(node: str, addresses: str) -> Problem:
    return HOST_NAME_AMBIGUOUS.at(Object.node(node), node=node, addresses=addresses)
