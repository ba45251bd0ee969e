"""Renews the key that encrypts HA's heartbeat datagrams, while HA runs.

Any two nodes must share a key at all times. Otherwise their heartbeats travel only through the store. The
store pauses while Corosync's membership changes, and a node could then lose its lease and be reset.

1. The store gets a second key, ``NEXT_KEY``.
2. Each node's pve-ha-lrm sends and accepts heartbeats with both keys. The daemon confirms this by publishing
   the second key's digest.
3. When all nodes have confirmed, one transaction moves the second key to ``KEY``.

An older pve-ha-lrm does not notice a changed key, and never confirms. The old key then stays in use.
"""

from __future__ import annotations

import contextlib
import hashlib
import secrets

from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.store import Delete, Expect, File, Store, Write
from kvorum.store.corosync import Configuration

KEY = "priv/ha.key"
NEXT_KEY = "priv/ha.key.next"
KEY_BYTES = 32
CONFIRMATION = "ha-next-key"
"""The name under which pve-ha-lrm publishes the digest of ``NEXT_KEY``."""
CONFIRM_S = 5.0
"""Seconds to wait for the confirmations of all nodes."""


def stored_key(store: Store, path: str) -> bytes | None:
    """Returns the key in the file ``path``, or ``None`` if the file is missing or has the wrong length."""
    file = store.read(path)
    return file.data if file is not None and len(file.data) == KEY_BYTES else None


def key_digest(key: bytes) -> bytes:
    """Returns a value that identifies a key without revealing the key."""
    return hashlib.sha256(key).digest()


async def renew_heartbeat_key(store: Store, who: str) -> None:
    """Replace the heartbeat key. Does nothing if HA has never created a key.

    Raises ``KvorumError`` if a node does not confirm the new key. Also raises the errors of
    ``Store.transact``. HA keeps working after any error.
    """
    if store.read(KEY) is None:
        return
    key = secrets.token_bytes(KEY_BYTES)
    version = await store.transact([Write(NEXT_KEY, key)], who=who)
    same_next_key = Expect(NEXT_KEY, version)
    configuration = store.read("corosync.conf")
    if missing := await _wait_for_confirmations(store, _node_names(store, configuration), key):
        await store.transact([Delete(NEXT_KEY)], [same_next_key], who=who)
        raise KvorumError(
            f"pve-ha-lrm on {', '.join(missing)} did not confirm the new key. Every node must be online and "
            "run an up-to-date pve-ha-lrm. Remove a lost node with 'pvecm delnode'"
        )
    same_nodes = Expect.as_read("corosync.conf", configuration)
    await store.transact([Write(KEY, key), Delete(NEXT_KEY)], [same_next_key, same_nodes], who=who)


def _node_names(store: Store, configuration: File | None) -> list[str]:
    if configuration is None:
        return [store.node]
    return [node.name for node in Configuration.read(configuration.text).nodes]


async def _wait_for_confirmations(store: Store, nodes: list[str], key: bytes) -> list[str]:
    """Wait until all ``nodes`` have confirmed ``key``. Returns the nodes that did not confirm in time."""

    def missing() -> list[str]:
        return [node for node in nodes if store.published(CONFIRMATION).get(node) != key_digest(key)]

    with contextlib.suppress(TimeoutError):
        await until(lambda: not missing(), on=[store.on_published(CONFIRMATION)], within_s=CONFIRM_S)
    return missing()
