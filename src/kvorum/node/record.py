"""Defines the status record that each node regularly publishes to the other nodes."""

from __future__ import annotations

import msgspec

from kvorum.core import features, lenient

KEY = features.NODE_RECORD_KEY
"""The key under which each node publishes its record in the store."""
TTL_S = 25.0
LIVELY_S = 4.0
"""The period while somebody has the page open. Otherwise the record is published at each tick."""


class NodeRecord(msgspec.Struct, frozen=True):
    """A node's load at one moment.

    Sizes are in bytes, and the uptime is in seconds. CPU usage is a fraction, where 1 means that all cores
    are busy.
    """

    cpu: float
    maxcpu: int
    mem: int
    maxmem: int
    disk: int
    """The used bytes on the root file system."""
    maxdisk: int
    uptime: int
    version: str
    """Kvorum's version on that node."""
    accelerator: str = ""
    """The accelerator for the node's guests: ``kvm`` or ``tcg``; empty while unknown."""
    wait: float = 0.0
    """The fraction of time for which cores were idle and waiting for disks."""
    features: tuple[str, ...] = ()
    """The features that the node supports (see ``core.features``)."""


def encode(record: NodeRecord) -> bytes:
    """Encode a record for publishing."""
    return msgspec.msgpack.encode(record)


def decode(data: bytes) -> NodeRecord | None:
    """Decode a published record. Returns ``None`` if another version of Kvorum wrote an incompatible one."""
    return lenient.from_msgpack(data, NodeRecord)
