"""Defines the block nodes of a synchronous replica. Does no I/O.

::

    in sync:  device (werror=stop) → switch → quorum → leg → disk
                                                     → remote → link (NBD) → the target's storage daemon
    alone:    device (werror=stop) → switch → disk

QEMU's ``quorum`` driver fails a write or a flush unless both children succeed, and ``werror=stop`` then
pauses the guest. So the replica has every flushed write even if no daemon is alive.

``switch`` and ``leg`` are ``raw`` nodes, because QEMU can change the child of such a node. ``block_nodes``
owns the switch.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Any

import msgspec

TLS_OBJECT = "sync-tls"
CONNECT_S = 5
"""How long QEMU tries to connect to the target. Its main loop waits meanwhile."""
JOINED = "sync-joined"
"""An unused node that exists from the end of a join to the beginning of the release."""
MUST_RESUME = "sync-must-resume"
"""An unused node that exists while a release has paused the guest."""
BITMAP = "sync-missing"
"""The dirty bitmap on a quorum with the blocks that the join must copy."""

Node = dict[str, object]


class Endpoint(msgspec.Struct, frozen=True, kw_only=True):
    """The address of the storage daemon that serves a replica for one session."""

    address: str
    port: int
    key: str
    """The pre-shared key for TLS. Empty for a connection without TLS."""
    session: str
    """A random id of hexadecimal digits, which is part of each export's name.

    QEMU's client always reconnects. A restarted server has lost its cache, so it must not know the old names.
    """
    disks: tuple[str, ...]
    """The keys of the disks, such as ``scsi0``."""


class Part(StrEnum):
    """The prefixes of a disk's nodes, in the order in which QEMU can delete them."""

    SEED = "sync-seed-"
    """A second connection, which the join's copy job uses. A quorum shares no child with another writer."""
    QUORUM = "sync-quorum-"
    LEG = "sync-leg-"
    REMOTE = "sync-remote-"
    LINK = "sync-link-"
    VOTE = "sync-vote-"
    """Stands in for the replica during a release."""
    STUB = "sync-stub-"
    """Stands in for the disk while the quorum is out of use."""


SEED_LINK = "sync-seedlink-"
"""The prefix of the NBD node inside ``Part.SEED``, which QEMU deletes with it."""


def export_name(session: str, key: str, *, seed: bool = False) -> str:
    """Returns the name of a disk's export. The ``seed`` export makes each write durable before it answers."""
    return f"{session}-{key}{'-seed' if seed else ''}"


def session_in(file: str) -> str:
    """Returns the session id in the ``file`` of a link, which is a URL or JSON, or ""."""
    found = re.search(r'(?:/|"export": ")([0-9a-f]+)-[a-z]+\d+(?:"|$)', file)
    return found[1] if found else ""


def remote(session: str, key: str) -> str:
    """Returns the name of a quorum's second child.

    The name differs between sessions, because QEMU may delay a report about the node until after a release.
    """
    return f"{Part.REMOTE}{session[:8]}-{key}"


def failed_replica(report: Mapping[str, Any], session: str) -> str:
    """Returns the disk's key if the data of a QUORUM_REPORT_BAD event blames this session, or else ""."""
    node, prefix = str(report.get("node-name", "")), remote(session, "")
    is_write = report.get("type") in ("write", "flush")  # the replica fails every read
    return node.removeprefix(prefix) if is_write and node.startswith(prefix) else ""


def raw(name: str, child: str | Node, size_bytes: int = 0) -> Node:
    """Returns a node that passes all requests on. ``size_bytes`` hides the rest of a larger child."""
    size = {"size": size_bytes} if size_bytes else {}
    return {"driver": "raw", "node-name": name, "file": child, "discard": "unmap", **size}


def null(name: str, size_bytes: int = 0) -> Node:
    """Returns a node that accepts every write, and stores nothing."""
    return {"driver": "null-co", "node-name": name, "size": size_bytes}


def vote(key: str, size_bytes: int) -> Node:
    """Returns the node that gives a quorum its second vote when the replica has failed."""
    return raw(Part.VOTE + key, _unreadable({"driver": "null-co", "size": size_bytes}))


def additions(endpoint: Endpoint, key: str, disk: str, size_bytes: int) -> list[Node]:
    """Returns the nodes that a join adds for the block node ``disk``, except the quorum and the seed."""
    link = _connection(endpoint, Part.LINK + key, export_name(endpoint.session, key))
    return [
        link,
        raw(remote(endpoint.session, key), _unreadable(Part.LINK + key), size_bytes),
        null(Part.STUB + key, size_bytes),
        raw(Part.LEG + key, disk),  # a raw node takes over the abilities of its first child, such as FUA
    ]


def seed(endpoint: Endpoint, key: str, size_bytes: int) -> Node:
    """Returns the node through which a copy job writes to a replica."""
    link = _connection(endpoint, SEED_LINK + key, export_name(endpoint.session, key, seed=True))
    return raw(Part.SEED + key, link, size_bytes)


def mirror_target(endpoint: Endpoint, key: str, tls_object: str) -> Node:
    """Returns the options, except the name, with which a mirror job fills the volume of a new session."""
    link = _connection(endpoint, "", export_name(endpoint.session, key))
    return {**link, **({"tls-creds": tls_object} if endpoint.key else {})}


def quorum(session: str, key: str) -> Node:
    """Returns a disk's quorum, which reads only its first child."""
    return {
        "driver": "quorum", "node-name": Part.QUORUM + key, "discard": "unmap",
        "children": [Part.LEG + key, remote(session, key)], "vote-threshold": 2, "read-pattern": "fifo",
    }  # fmt: skip


def _connection(endpoint: Endpoint, name: str, export: str) -> Node:
    # ``yank`` can't end a ``reconnect-delay``. A socket can't be passed as ``fd``, because a reconnect would
    # use whatever has its number by then.
    return {
        "driver": "nbd", "node-name": name, "export": export, "discard": "unmap", "open-timeout": CONNECT_S,
        "server": {"type": "inet", "host": endpoint.address, "port": str(endpoint.port)},
        **({"tls-creds": TLS_OBJECT} if endpoint.key else {}),
    }  # fmt: skip


def _unreadable(child: str | Node) -> Node:
    """Returns a node that fails the reads of a ``raw`` parent.

    If a read from the disk fails, the quorum tries its other children. These may have wrong data.
    """
    rule = {"event": "read_aio", "iotype": "read"}
    return {"driver": "blkdebug", "image": child, "inject-error": [rule], "discard": "unmap"}
