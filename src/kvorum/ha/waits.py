"""Names what an HA resource waits for.

A resource waits if it is not in its requested state, and no command for it is running.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Cause(StrEnum):
    """What a resource waits for."""

    AWAY = "away"
    """The resource's node is not a member, but does not count as lost yet."""
    FENCING = "fencing"
    """The guest may still run on its lost node."""
    UNPROTECTED = "unprotected"
    """The guest was unprotected when its node was lost. HA waits until the node is known to be off."""
    RETURNING = "returning"
    """A node that has newer data of the guest is starting."""
    RULES = "rules"
    """No node that the resource's rules allow is online."""
    REPLICA = "replica"
    """No online node has a complete replica of the guest's disks."""
    MAINTENANCE = "maintenance"
    """The resource's node is in maintenance, and no other node may run the resource."""
    RETRY = "retry"
    """The resource's move failed, and HA retries it later."""
    AGENT = "agent"
    """The LRM of the resource's node does not work."""
    ERROR = "error"
    """The resource is in the ``error`` state, and waits for an administrator to disable it."""


@dataclass(frozen=True, slots=True)
class Wait:
    """What a resource waits for, and until when if that is known."""

    cause: str
    """A ``Cause``, or an unknown cause from a later version of Kvorum."""
    sentence: str
    until: int | None = None
    """When the wait ends, in Unix seconds, or ``None`` if that is not known."""
