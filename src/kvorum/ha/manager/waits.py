"""Defines the reasons why an HA resource may be waiting.

A resource waits if it is not in its requested state and HA can't act on it yet.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Cause(StrEnum):
    """What a resource waits for."""

    AWAY = "away"
    """The resource's node has left the quorate partition, but does not count as lost yet."""
    FENCING = "fencing"
    """The guest may still run on its lost node."""
    FENCE_AGENT = "fence-agent"
    """The guest's lost node requires its fence agent to succeed, and the agent has not done so yet."""
    UNPROTECTED = "unprotected"
    """No watchdog protected the guest when its node was lost. HA waits until the node is known to be off."""
    RETURNING = "returning"
    """A node with the guest's disks or a replica is rejoining the cluster, and may have newer data."""
    RULES = "rules"
    """The resource's rules allow only nodes that are offline."""
    REPLICA = "replica"
    """No online node has a complete replica of the guest's disks."""
    TOO_OLD = "too-old"
    """The guest's replicas lack more data than a failover may lose."""
    INTACT = "intact"
    """The guest's node was shut down in order, and has newer data than the replicas."""
    FIT = "fit"
    """The allowed nodes lack something that the guest needs to start, such as a bridge."""
    MAINTENANCE = "maintenance"
    """The resource's node is in maintenance, and no other node may run the resource."""
    RETRY = "retry"
    """The resource's move failed, and HA retries it later."""
    IMMOVABLE = "immovable"
    """HA would move the running guest, but the guest can't migrate until somebody changes it or a node."""
    AGENT = "agent"
    """The LRM on the resource's node is not running."""
    ERROR = "error"
    """The resource is in the ``error`` state, and waits for an administrator to disable it."""
    DAMAGED = "damaged"
    """A local disk has failed or is damaged, and HA can't use a replica."""


@dataclass(frozen=True, slots=True)
class Wait:
    """What a resource waits for and, if known, when the wait ends."""

    cause: str
    """A ``Cause``, or an unknown cause from a later version of Kvorum."""
    sentence: str
    until: int | None = None
    """When the wait ends, in Unix seconds, or ``None`` if that is not known."""
