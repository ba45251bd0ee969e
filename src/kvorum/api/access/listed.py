"""Checks that a calling node belongs to the cluster.

A valid signature is not enough, because a removed node may still have the cluster's signing key.
"""

from __future__ import annotations

from kvorum.api.access.tickets import NodeCall
from kvorum.store import Store
from kvorum.store.corosync import Configuration, DocumentError

_CONFIGURATION = "corosync.conf"
_CALL_OF_RENAMED_NODE = ("GET", "/kvorum/cluster/configuration")
"""The call with which a renamed node learns its new name.

The renamed node signs this call with its old name, which the cluster no longer lists. So this one call is
accepted from unlisted nodes too.
"""


def may_call(store: Store, node: str, call: NodeCall) -> bool:
    """Returns whether the cluster accepts this call from ``node``."""
    return (call.verb, call.path) == _CALL_OF_RENAMED_NODE or is_listed(store, node)


def is_listed(store: Store, node: str) -> bool:
    """Returns whether ``node`` is a cluster member or is listed in corosync.conf.

    Both are checked because a new node can appear in corosync.conf before the store reports it as a member.
    """
    if any(member.name == node for member in store.membership.members):
        return True
    file = store.read(_CONFIGURATION)
    try:
        return file is not None and Configuration.read(file.text).node(node) is not None
    except DocumentError:
        return False
