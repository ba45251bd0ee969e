"""Reads each node's version and features.

Both are also saved in the store, so that they are still known while the node is offline.
"""

from __future__ import annotations

import contextlib
from typing import TypedDict

import msgspec

import kvorum
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.features import (
    NODE_RECORD_KEY,
    TODAYS_FORMS,
    Advertised,
    Feature,
    NodeVersion,
    NodeVersions,
    own_advertised,
    parse_version_file,
    render_version_file,
    version_file_path,
)
from kvorum.core.reconciler import until
from kvorum.store.api import Expect, Operation, Store, Write
from kvorum.store.fuse.corosync_conf import PATH as CONFIGURATION

REPORT_S = 10.0
"""How long to wait for a newly joined node to publish its version, in seconds."""


def node_versions(store: Store) -> NodeVersions:
    """Returns the version and features of every node.

    Online nodes publish these values. For a node that is offline or has published nothing, they are read from
    the node's version.json in the store.
    """
    published = _published(store)
    return NodeVersions(
        tuple(
            NodeVersion(
                member.name,
                member.online,
                published.get(member.name) or _read_version_file(store, member.name),
            )
            for member in sorted(store.membership.members, key=lambda member: member.name)
        )
    )


def has_older_node(store: Store) -> bool:
    """Returns whether a node is known to run the previous release."""
    known = (node.advertised for node in node_versions(store).nodes if node.advertised.version)
    return any(TODAYS_FORMS.name not in each.features for each in known)


async def need_feature(store: Store, feature: Feature) -> None:
    """Raise ``KvorumError`` if a node lacks a feature.

    Before raising, wait up to ``REPORT_S`` seconds for online nodes that have not yet published their
    version.
    """

    def is_decided() -> bool:
        versions = node_versions(store)
        have_reported = all(node.advertised.version for node in versions.nodes if node.online)
        return have_reported or not versions.missing_feature_message(feature)

    with contextlib.suppress(TimeoutError):
        await until(
            is_decided, on=[store.on_published(NODE_RECORD_KEY), store.watch_membership], within_s=REPORT_S
        )
    if message := node_versions(store).missing_feature_message(feature):
        raise KvorumError(message)


async def update_version_files(store: Store) -> None:
    """Update the version.json of each online node.

    Only the first online node in alphabetical order does this. On the other nodes, the call does nothing.
    Raises like ``Store.transact``, except that a conflict is ignored.
    """
    membership, published = store.membership, _published(store)
    if membership.cluster is None or not membership.quorate or min(published) != store.node:
        return
    configuration = store.read(CONFIGURATION)
    if configuration is None:
        return
    operations: list[Operation] = []
    # If a node is removed from the cluster in the meantime, the write must not create its folder again.
    expect = [Expect.of(configuration)]
    for node, advertised in published.items():
        path = version_file_path(node)
        file = store.read(path)
        if (
            advertised.version
            and (file is None or parse_version_file(file.text) != advertised)
            and store.names(f"nodes/{node}")
        ):
            operations.append(Write(path, render_version_file(advertised).encode()))
            expect.append(Expect.as_read(path, file))
    if operations:
        try:
            await store.transact(operations, expect, who="root@pam")
        except Conflict:
            return  # someone else changed a file first; the next call writes what is still missing


def _published(store: Store) -> dict[str, Advertised]:
    """Returns the version and features that each online node has published, by node name.

    For the local node, the values come directly from the running program.
    """
    records = store.published(NODE_RECORD_KEY)
    by_node = {
        member.name: record
        for member in store.membership.members
        if member.online and (record := _parse_record(records.get(member.name, b""))) is not None
    }
    return by_node | {store.node: own_advertised(kvorum.__version__)}


class _Record(TypedDict, total=False):
    version: str
    features: tuple[str, ...]


def _parse_record(record: bytes) -> Advertised | None:
    try:
        return Advertised(**msgspec.msgpack.decode(record, type=_Record))
    except msgspec.MsgspecError:
        return None


def _read_version_file(store: Store, node: str) -> Advertised:
    file = store.read(version_file_path(node))
    return parse_version_file(file.text) if file else Advertised()
