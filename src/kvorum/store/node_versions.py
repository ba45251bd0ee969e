"""Reads each node's version and features, and saves them in the store for when the node is offline."""

from __future__ import annotations

import asyncio

import msgspec

import kvorum
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.features import (
    RECORD,
    Advertised,
    Feature,
    NodeVersion,
    NodeVersions,
    keeper,
    note,
    note_path,
    noted,
    own,
)
from kvorum.store.api import Expect, Operation, Store, Write
from kvorum.store.fuse.corosync_conf import PATH as CONFIGURATION

REPORT_S = 10.0
"""How long a node that has just joined may take to publish its version."""


def node_versions(store: Store) -> NodeVersions:
    """Returns each node's published version and features, falling back to its saved version.json."""
    published = _published(store)
    return NodeVersions(
        tuple(
            NodeVersion(member.name, member.online, published.get(member.name) or _noted(store, member.name))
            for member in sorted(store.membership.members, key=lambda member: member.name)
        )
    )


async def need_feature(store: Store, feature: Feature) -> None:
    """Raise ``KvorumError`` if a node lacks a feature.

    If an online node has not published its version yet, wait up to ``REPORT_S`` seconds for it first.
    """
    loop = asyncio.get_running_loop()
    until = loop.time() + REPORT_S
    while older := (versions := node_versions(store)).wanting(feature):
        if loop.time() >= until or all(each.told.version for each in versions.nodes if each.online):
            raise KvorumError(older)
        await asyncio.sleep(0.1)  # the store has no event for published values


async def keep_notes(store: Store) -> None:
    """Update the version.json of each online node, if this node is responsible for that (``keeper``).

    Raises like ``Store.transact``, except that a conflict is ignored.
    """
    membership, published = store.membership, _published(store)
    if membership.cluster is None or not membership.quorate or keeper(published) != store.node:
        return
    configuration = store.read(CONFIGURATION)
    if configuration is None:
        return
    operations: list[Operation] = []
    expect = [Expect.of(configuration)]  # a node that leaves in the meantime must not get its folder back
    for node, told in published.items():
        path = note_path(node)
        file = store.read(path)
        if told.version and (file is None or noted(file.text) != told) and store.names(f"nodes/{node}"):
            operations.append(Write(path, note(told).encode()))
            expect.append(Expect.as_read(path, file))
    if operations:
        try:
            await store.transact(operations, expect, who="root@pam")
        except Conflict:
            return  # another node was first; the rest is written next time


def _published(store: Store) -> dict[str, Advertised]:
    """Returns a mapping from each online node's name to its published version and features.

    This node's entry comes from the running code instead.
    """
    records = store.published(RECORD)
    told = {
        member.name: one
        for member in store.membership.members
        if member.online and (one := _told_in(records.get(member.name, b""))) is not None
    }
    return told | {store.node: own(kvorum.__version__)}


def _told_in(record: bytes) -> Advertised | None:
    try:
        return msgspec.msgpack.decode(record, type=Advertised)
    except msgspec.MsgspecError:
        return None


def _noted(store: Store, node: str) -> Advertised:
    file = store.read(note_path(node))
    return noted(file.text) if file else Advertised()
