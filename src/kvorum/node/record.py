"""The record that a node publishes about itself."""

from __future__ import annotations

import msgspec

from kvorum.core import features

KEY = features.RECORD
"""The key under which each node publishes its record in the store."""
TTL_S = 20.0
INTERVAL_S = 4.0


class NodeRecord(msgspec.Struct, frozen=True):
    """A node's load at one moment. The units are bytes, seconds, and fractions of all cores."""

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
    """The accelerator for guests on that node: ``kvm`` or ``tcg``; empty while unknown."""
    wait: float = 0.0
    """The fraction of time for which cores were idle and waiting for disks."""
    features: tuple[str, ...] | None = None
    """The node's features that were added after 0.1.0 (see ``core.features``). ``None`` if it runs 0.1.0."""


def encode(record: NodeRecord) -> bytes:
    """Encode a record for publishing."""
    return msgspec.msgpack.encode(record)


def decode(data: bytes) -> NodeRecord | None:
    """Decode a published record. Returns ``None`` if another version of Kvorum wrote an incompatible one."""
    try:
        return msgspec.msgpack.decode(data, type=NodeRecord)
    except msgspec.MsgspecError:
        return None
