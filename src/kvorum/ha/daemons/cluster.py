"""Reads what the HA daemons need from the store: the cluster's votes, links and shared key."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from kvorum.cluster.keys.heartbeat_key import KEY, KEY_BYTES, stored_key
from kvorum.core import property_string
from kvorum.core.errors import Conflict, KvorumError
from kvorum.ha.fencing.ballots import Ballot, Ballots
from kvorum.store import Expect, Membership, Store, Write
from kvorum.store.corosync import Configuration, DocumentError
from kvorum.store.corosync.timeouts import failure_detection_seconds
from kvorum.store.options import cluster_option


@dataclass(frozen=True, slots=True)
class Cluster:
    """The votes and addresses of the cluster's nodes, from corosync.conf."""

    ballot: Ballot
    links: Mapping[str, Mapping[int, str]] = field(default_factory=dict)
    """The nodes' Corosync addresses, such as ``{"n1": {0: "192.0.2.1"}}`` for link 0 of node n1."""
    pause_s: float = 0.0
    """How long Corosync takes to give up a lost node, or 0 if that is unknown."""

    def routes(self, local_node: str) -> list[tuple[str, str]]:
        """Returns a (local address, remote address) pair for each link from ``local_node`` to a peer."""
        local_addresses = self.links.get(local_node, {})
        return [
            (local_addresses[link], address)
            for node, links in self.links.items()
            for link, address in links.items()
            if node != local_node and link in local_addresses
        ]


def read_cluster(store: Store) -> Cluster:
    """Returns the cluster's nodes. A standalone node is a cluster of one."""
    file = store.read("corosync.conf")
    if file is None:
        return Cluster(Ballot(1, {store.node: 1}))
    try:
        return _cluster(file.text)
    except DocumentError:
        membership = store.membership
        return Cluster(Ballot(membership.config_version, {m.name: m.votes for m in membership.members}))


@lru_cache(maxsize=2)
def _cluster(text: str) -> Cluster:
    configuration = Configuration.read(text)
    links = {node.name: node.addresses for node in configuration.nodes}
    return Cluster(ballot_of(configuration), links, failure_detection_seconds(configuration))


def ballot_of(configuration: Configuration) -> Ballot:
    """Returns the votes of the nodes and the quorum device in a Corosync configuration."""
    device = configuration.device
    votes = {node.name: node.votes for node in configuration.nodes}
    return Ballot(configuration.config_version, votes, device.votes if device is not None else 0)


def ha_options(store: Store) -> dict[str, str]:
    """Returns the properties of the option ``ha`` in datacenter.cfg. An invalid option has none."""
    try:
        return property_string.parse(cluster_option(store, "ha"), "")
    except (ValueError, KvorumError):
        return {}


def chosen_timing(store: Store) -> str:
    """Returns the ``timing`` that datacenter.cfg asks for, such as ``fast``, or "" if it names none."""
    return ha_options(store).get("timing", "")


class DeviceVote:
    """Tracks when this node's partition began to depend on the quorum device's vote for its majority."""

    def __init__(self) -> None:
        self.since: float | None = None
        """The time when this node learned that no other partition can count the quorum device's vote.

        ``None`` if this partition does not need the vote, or can't use it yet.
        """
        self._version = 0

    def update_membership(self, membership: Membership, ballot: Ballot, now: float) -> None:
        """Recompute the attribute ``since``. Call this whenever the cluster's membership changes."""
        # If a membership was skipped, another partition may have had the device's vote during it.
        missed = membership.version != self._version + 1
        self._version = membership.version
        members = membership.online
        if not membership.quorate or Ballots([ballot]).majority(members):
            self.since = None
        elif self.since is None or missed:
            self.since = now if membership.settled else None


async def ensure_key(store: Store) -> None:
    """Create the key that encrypts heartbeats, if the key is missing. Raises ``KvorumError``."""
    if stored_key(store, KEY) is not None:
        return
    expected = [Expect.as_read(KEY, store.read(KEY))]
    with contextlib.suppress(Conflict):  # another node has just created the key
        await store.transact([Write(KEY, os.urandom(KEY_BYTES))], expected, who="root@pam")
    if stored_key(store, KEY) is None:
        raise KvorumError(f"'{KEY}' is not a key. Remove it, and HA creates a new one.")
