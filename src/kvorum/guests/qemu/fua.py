"""Opens raw volumes so that QEMU syncs each write that asks for it (FUA, "force unit access").

If the file driver of QEMU 10 handles a FUA write in a thread, it skips the sync when a flush came just
before. A journal ends each transaction with such a write, and without a write cache every write has FUA.
Threads serve all requests without direct I/O, and the misaligned ones with it.

A ``raw`` node that does not pass FUA on flushes after the write, which is sound. It takes its abilities from
its first child, and keeps them. A ``quorum`` has all of the file's, except FUA::

    opened:    disk → quorum → leg → file     safe to use, but can't discard or grow
    finished:  disk → file

qcow2 never passes FUA on, and Ceph's driver has none.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from kvorum.core.guest_errors import QmpError
from kvorum.guests.qemu.qmp import Monitor

Node = Mapping[str, Any]
"""The options of a disk's block node. It and its file have a ``node-name``."""


def opening(node: Node) -> Node:
    """Returns the options with which QEMU opens a disk's block node. Call ``finish`` next."""
    if not _is_affected(node):
        return node
    quorum = {"driver": "quorum", "node-name": _quorum(node), "vote-threshold": 1}
    return {**node, "file": {**quorum, "children": [_leg(node, node["file"])]}}


async def finish(monitor: Monitor, node: Node) -> None:
    """Put a block node from ``opening`` directly on its file, in one step, and delete the rest."""
    if not _is_affected(node):
        return
    stub, holder = _helpers(node["node-name"])
    try:
        # A quorum shares no child with another writer, so its leg must leave the file.
        await monitor.execute("blockdev-add", {"driver": "null-co", "node-name": stub})
        # QEMU crashes if a node loses its last parent while it is being reopened.
        await monitor.execute("blockdev-add", {"driver": "raw", "node-name": holder, "file": _quorum(node)})
        options = [_leg(node, stub), {**node, "file": node["file"]["node-name"]}]
        await monitor.execute("blockdev-reopen", {"options": options})
    finally:
        await clean_up(monitor, node["node-name"])


async def add_node(monitor: Monitor, node: Node) -> None:
    """Open a disk's block node in a running QEMU. After an error, QEMU does not have it."""
    if _is_affected(node):
        await clean_up(monitor, node["node-name"])
    await monitor.execute("blockdev-add", opening(node))
    try:
        await finish(monitor, node)
    except BaseException:
        await _delete(monitor, node["node-name"])
        raise


async def clean_up(monitor: Monitor, name: str) -> None:
    """Delete what ``finish`` has added for the block node ``name``, which a killed daemon leaves behind."""
    for helper in reversed(_helpers(name)):
        await _delete(monitor, helper)


def _helpers(name: str) -> tuple[str, str]:
    return f"stub-{name}", f"holder-{name}"


def _is_affected(node: Node) -> bool:
    if "active" in node:
        # QEMU can't reopen such a node. It serves a replica that a migration has turned round, to which
        # nothing is copied, and whose guest sends flushes in place of FUA.
        return False
    return node["driver"] == "raw" and not node["read-only"] and "filename" in node["file"]


def _quorum(node: Node) -> str:
    return f"no-fua-{node['node-name']}"


def _leg(node: Node, child: Node | str) -> Node:
    return {"driver": "raw", "node-name": f"leg-{node['node-name']}", "file": child}


async def _delete(monitor: Monitor, name: str) -> None:
    with contextlib.suppress(QmpError):
        await monitor.execute("blockdev-del", {"node-name": name})
