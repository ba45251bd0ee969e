"""Renews the key that encrypts Corosync's links while Corosync runs.

1. The store gets a new key, and each node copies it to ``authkey.next``.
2. A new version of corosync.conf names that file as ``keyfile``, so all nodes switch to the key at once.
   If the cluster then loses quorum, corosync.conf is rolled back, as after any other change.
3. Each node copies the key to ``authkey``, and a further version of corosync.conf drops ``keyfile``.

Each step needs all nodes. If a node is missing, the renewal fails, but the cluster keeps running. If a
renewal fails after step 2, the next renewal first completes step 3 and then begins with step 1.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable

from kvorum.api.declaration import Peers
from kvorum.cluster.host import AUTHKEY_BYTES, Host
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.core.errors import KvorumError, OutcomeUnknown
from kvorum.store import Delete, Expect, Store, Write
from kvorum.store.corosync import Configuration

KEY = "priv/corosync-authkey.next"
COPY = "/kvorum/nodes/{node}/corosync-key"

WaitUntilApplied = Callable[[Store, int], Awaitable[list[str]]]
"""A function that waits for all nodes to apply the given version of corosync.conf.

It returns the nodes that did not apply it in time.
"""


async def renew_corosync_key(
    store: Store,
    host: Host,
    peers: Peers,
    wait_until_applied: WaitUntilApplied,
    who: str,
    log: Callable[[str], None],
) -> None:
    """Replace Corosync's encryption key on all nodes.

    Raises ``KvorumError`` if a node does not take part. The message names that node.
    """
    keyfile = _configuration(store).totem.get("keyfile")
    if keyfile and keyfile != str(host.next_authkey):
        raise KvorumError(f"corosync.conf uses its own key file '{keyfile}'; replace that file by hand")
    if keyfile:
        log("an earlier renewal was interrupted; finishing it first")
        await _finish_renewal(store, peers, wait_until_applied, who)
    await store.transact([Write(KEY, secrets.token_bytes(AUTHKEY_BYTES))], who=who)
    try:
        await _run_step_on_all_nodes(store, peers, "stage")
    finally:
        await store.transact([Delete(KEY)], who=who)
    log("all nodes have received the new key")
    await _set_keyfile(store, wait_until_applied, str(host.next_authkey), who)
    log("corosync uses the new key on all nodes")
    await _finish_renewal(store, peers, wait_until_applied, who)


def copy_key(store: Store, host: Host, step: str) -> None:
    """Carry out one step of renewing Corosync's key on this node. ``step`` is ``stage`` or ``adopt``.

    ``stage`` copies the new key from the store to ``authkey.next``, and raises ``KvorumError`` if the store
    has no new key. ``adopt`` copies ``authkey.next`` to ``authkey``.
    """
    if step == "adopt":
        host.write_authkey(host.next_authkey.read_bytes())
        return
    file = store.read(KEY)
    if file is None or len(file.data) != AUTHKEY_BYTES:
        raise KvorumError("/etc/pve has no new key for corosync")
    host.write_next_authkey(file.data)


async def _finish_renewal(store: Store, peers: Peers, wait_until_applied: WaitUntilApplied, who: str) -> None:
    """Copy the active key to ``authkey`` on all nodes, and remove ``keyfile`` from corosync.conf."""
    await _run_step_on_all_nodes(store, peers, "adopt")
    await _set_keyfile(store, wait_until_applied, None, who)


async def _run_step_on_all_nodes(store: Store, peers: Peers, step: str) -> None:
    for node in _configuration(store).nodes:
        try:
            await peers.call(node.name, "POST", COPY.format(node=node.name), {"step": step})
        except KvorumError as error:
            raise KvorumError(
                f"corosync's key can only be renewed if all nodes take part, but '{node.name}' does not: "
                f"{error}; the cluster keeps running. Run the same command again when the node is back"
            ) from None


async def _set_keyfile(
    store: Store, wait_until_applied: WaitUntilApplied, keyfile: str | None, who: str
) -> None:
    """Set ``keyfile`` in corosync.conf, and wait for all nodes to apply it. ``None`` removes the option."""
    file = store.read(CONFIGURATION)
    assert file is not None, "the callers have read it"
    new = Configuration.read(file.text).with_keyfile(keyfile).bumped()
    try:
        await store.transact([Write(CONFIGURATION, new.text.encode())], [Expect.of(file)], who=who)
    except OutcomeUnknown:
        if (current := store.read(CONFIGURATION)) is None or current.text != new.text:
            raise
    if lagging := await wait_until_applied(store, new.config_version):
        raise KvorumError(
            f"corosync on {', '.join(lagging)} does not run version {new.config_version} of corosync.conf "
            "yet; check pvedaemon there, then run the same command again"
        )


def _configuration(store: Store) -> Configuration:
    file = store.read(CONFIGURATION)
    if file is None:
        raise KvorumError("this node is not in a cluster, so corosync has no key")
    return Configuration.read(file.text)
