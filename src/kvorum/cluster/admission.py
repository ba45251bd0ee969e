"""Checks whether a node may create or join a cluster. Does no I/O.

The joining node calls ``join_refusals`` and ``clock_refusals``, and the admitting node calls ``admit``. Each
of these functions returns a list with all reasons for a refusal, as sentences. An empty list means that the
check has passed. ``admit`` also returns the new corosync.conf.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from kvorum.cluster.link_options import Link, addresses
from kvorum.core.error_codes import Cause, ErrorCode
from kvorum.core.guest_types import named
from kvorum.store.corosync import Configuration, ConfiguredNode

JOIN_API_VERSION = 3
"""The version of the join protocol. The joining and the admitting node must have the same.

Version 3 has the same messages as version 2. Version 2 does not tell 0.6 from the releases before it, beside
which this node can't work.
"""
MAX_CLOCK_SKEW_S = 30.0
"""The largest clock difference, in seconds, that is allowed between a joining node and the cluster."""


@dataclass(frozen=True, slots=True)
class HostFacts:
    """The state of the node that wants to create or join a cluster."""

    node: str
    addresses: tuple[str, ...]
    authkey_present: bool
    configuration_present: bool
    corosync_running: bool
    guests: tuple[str, ...] = ()
    """The node's guests, each in a form such as ``VM 100``."""
    running: tuple[str, ...] = ()
    """The vmids of the guests that are running."""
    containers: tuple[str, ...] = ()
    """Those of ``running`` that are containers."""


@dataclass(frozen=True, slots=True)
class Admission:
    """A node's request to join, as the admitting node sees it."""

    node: str
    links: Mapping[int, Link]
    nodeid: int | None = None
    votes: int | None = None
    force: bool = False
    address: str | None = None
    """The address to use for link 0 if ``links`` is empty.

    It is the request's parameter ``new_node_ip``. Without that parameter, it is the address that the request
    came from.
    """
    api_version: int | None = None
    guest_import: str | None = None
    """The guests and storages that the node brings into the cluster, as JSON (``GuestImport.text``)."""
    withdrawal: str | None = None
    """The secret with which the node can withdraw its join, that is, remove itself from the node list."""


def create_refusals(facts: HostFacts, links: Mapping[int, Link]) -> list[str]:
    """Returns why a cluster can't be created on this node."""
    refusals = []
    if facts.configuration_present:
        refusals.append("cluster config '/etc/pve/corosync.conf' already exists")
    if facts.corosync_running:
        refusals.append("corosync is already running: is this node part of a cluster?")
    return refusals + _link_refusals(facts, links)


def join_refusals(facts: HostFacts, links: Mapping[int, Link], *, keep_guests: bool = False) -> list[str]:
    """Returns the reasons why this node can't join a cluster.

    A node that has guests can only join with ``keep_guests``, and all of its guests must be stopped.
    """
    refusals = []
    if facts.authkey_present:
        refusals.append("authentication key '/etc/corosync/authkey' already exists")
    if facts.configuration_present:
        refusals.append("cluster config '/etc/pve/corosync.conf' already exists")
    if keep_guests and facts.running:
        running = named(facts.running, facts.containers)
        refusals.append(f"{running} is running. Shut it down before you join with --keep-guests.")
    if facts.guests and not keep_guests:
        refusals.append(
            "this host already contains virtual guests, whose ids may exist in the cluster: "
            + ", ".join(facts.guests)
            + "; add --keep-guests to take them along, or shut them down and move their configurations "
            f"away for the join (mv /etc/pve/nodes/{facts.node}/qemu-server/* elsewhere, and back after "
            "the join)"
        )
    if facts.corosync_running:
        refusals.append("corosync is already running: is this node part of a cluster?")
    return refusals + _link_refusals(facts, links)


def guests_cause(facts: HostFacts, *, keep_guests: bool) -> Cause | None:
    """Returns the cause of a refused join, if this node's guests are among the reasons."""
    if facts.configuration_present:
        return None  # no change of the guests would help
    if keep_guests and facts.running:
        return ErrorCode.JOIN_GUESTS_RUNNING.cause(vmids=", ".join(facts.running))
    if facts.guests and not keep_guests:
        return ErrorCode.JOIN_HAS_GUESTS.cause(guests=", ".join(facts.guests))
    return None


def clock_refusals(peer: str, ahead_s: float | None) -> list[str]:
    """Returns a refusal if this node's clock differs from the peer's by more than ``MAX_CLOCK_SKEW_S``.

    With a larger difference, login tickets and logs would carry wrong times. ``ahead_s`` is how far the
    peer's clock is ahead, or ``None`` if that is unknown.
    """
    if ahead_s is None or abs(ahead_s) <= MAX_CLOCK_SKEW_S:
        return []
    direction = "behind" if ahead_s > 0 else "ahead of"
    return [
        f"the clock of this node is {abs(ahead_s):.0f} s {direction} that of {peer}; set both clocks by NTP "
        "(timedatectl set-ntp true)"
    ]


def format_refusals(refusals: Sequence[str]) -> str:
    """Returns the refusals as one error message, in the format that users know from ``pvecm add``."""
    lines = ["detected the following error(s):", *(f"* {text}" for text in refusals)]
    return "\n".join(["Check if node may join a cluster failed!", *lines])


def admit(configuration: Configuration, request: Admission) -> tuple[Configuration | None, list[str]]:
    """Returns corosync.conf with the new node added, and a list of refusals.

    If there are refusals, the returned configuration is ``None``.

    A node that corosync.conf already lists is normally refused. But ``request.force`` lets a node repeat an
    interrupted join. The node is then accepted if its id, votes and addresses match its existing entry, and
    the configuration is returned unchanged.
    """
    refusals = version_refusals(f"node '{request.node}'", request.api_version, "its peer", JOIN_API_VERSION)
    new_addresses = addresses(request.links)
    if not new_addresses:
        if len(configuration.links) > 1:
            refusals.append(link_mismatch_message(configuration.links))
        elif request.address:
            new_addresses = {0: request.address}
        else:
            refusals.append(f"node '{request.node}' sent no address; use --link0")
    elif tuple(new_addresses) != configuration.links:
        refusals.append(link_mismatch_message(configuration.links))
    existing = configuration.node(request.node)
    if existing is not None:
        is_repeat = request.force and (
            (request.nodeid in (None, existing.nodeid))
            and (request.votes in (None, existing.votes))
            and dict(existing.addresses) == new_addresses
        )
        if is_repeat and not refusals:
            return configuration, []
        refusals.append(
            f"can't add existing node '{request.node}'; remove it first (pvecm delnode), or repeat its "
            "join with --force and the same id, votes and addresses"
        )
    refusals += _in_use_refusals(configuration, request, new_addresses)
    if refusals:
        return None, refusals
    new = ConfiguredNode(
        request.node,
        request.nodeid if request.nodeid is not None else configuration.free_nodeid(),
        request.votes if request.votes is not None else 1,
        new_addresses,
    )
    return configuration.with_node(new).bumped(), []


def version_refusals(joining: str, joining_version: int | None, peer: str, peer_version: int) -> list[str]:
    """Returns a refusal that names the node to upgrade, if the versions of the join protocol differ."""
    if joining_version is None or joining_version == peer_version:
        return []
    step = (
        f"upgrade Kvorum on {joining} first"
        if joining_version < peer_version
        else "upgrade Kvorum on the cluster's nodes first, or join through one that is upgraded"
    )
    return [
        f"{joining} uses version {joining_version} of the join protocol, and {peer} uses version "
        f"{peer_version}; {step}"
    ]


def _in_use_refusals(
    configuration: Configuration, request: Admission, new_addresses: Mapping[int, str]
) -> list[str]:
    others = [node for node in configuration.nodes if node.name != request.node]
    return address_refusals({node.name: node.addresses for node in others}, new_addresses) + [
        f"nodeid {request.nodeid} is already used by node '{node.name}'"
        for node in others
        if node.nodeid == request.nodeid
    ]


def link_mismatch_message(links: Collection[int]) -> str:
    """Returns the error message for a joining node that lacks a Corosync link or has an extra one.

    ``links`` contains the cluster's link numbers.
    """
    options = " ".join(f"--link{link} ADDRESS" for link in links)
    return f"the cluster has link {', '.join(map(str, links))}; set exactly {options}"


def address_refusals(
    node_addresses: Mapping[str, Mapping[int, str]], new_addresses: Mapping[int, str]
) -> list[str]:
    """Returns a refusal for each address in ``new_addresses`` that another node already uses.

    ``node_addresses`` maps the name of each other node to its addresses by link number.
    """
    return [
        f"link {link}: address '{address}' is already used by node '{name}'"
        for name, used in node_addresses.items()
        for link, address in new_addresses.items()
        if address in used.values()
    ]


def _link_refusals(facts: HostFacts, links: Mapping[int, Link]) -> list[str]:
    refusals = []
    for number, link in sorted(links.items()):
        if link.address not in facts.addresses:
            local = ", ".join(facts.addresses) or "none"
            refusals.append(
                f"link {number}: address '{link.address}' is not configured on this node (it has {local})"
            )
    used: dict[str, int] = {}
    for number, link in sorted(links.items()):
        if link.address in used:
            refusals.append(
                f"link {number} and link {used[link.address]} have the same address '{link.address}'"
            )
        used[link.address] = number
    if not facts.addresses:
        refusals.append("this node has no address that other nodes can reach; configure one first")
    return refusals
