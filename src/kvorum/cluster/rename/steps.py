"""Renames this node, step by step, and continues a renaming that was interrupted. Guests keep running.

The first step is a transaction that renames the node in the store. The node sends this transaction itself,
while it is still a member of the cluster. Once the transaction has taken effect, the renaming can't be
undone, and all later steps are retried until they succeed.

If the store's answer is lost, the node has to find out whether the transaction took effect. If the node has
quorum, it reads its own store. But it may have lost quorum, for example because Corosync exits when its
corosync.conf is outdated. In that case, the node asks the other nodes.

If the node loses power between two steps, its host name may differ from its name in corosync.conf. A marker
file records both names, so that the store can start under either one (``kvorum.store.rename_marker``).
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace

from kvorum.api.declaration import Peers
from kvorum.cluster.join.create_join import CONFIGURATION, Cluster, Log, changing
from kvorum.cluster.keys.node_files import ensure_node_files, local_addresses
from kvorum.cluster.rename.local import LocalName
from kvorum.cluster.rename.transaction import rename
from kvorum.cluster.saga import Plan, Step, carry_out, committed, interrupted
from kvorum.core.errors import DeadlineExceeded, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.reconciler import until
from kvorum.store import Delete, Operation, Store
from kvorum.store.corosync import Configuration, DocumentError

QUORUM_WAIT_S = 90.0
ASK_S = 3.0
_POLL_S = 1.0
_CONFIG_API_PATH = "/kvorum/cluster/configuration"


@dataclass(frozen=True, slots=True)
class Renaming:
    """The objects that a rename needs: the cluster's state, the local host name, and the other nodes."""

    cluster: Cluster
    local: LocalName
    peers: Peers


@dataclass(frozen=True, slots=True)
class _Steps:
    """The actions of the steps in ``RENAME``."""

    renaming: Renaming
    notes: dict[str, str]
    log: Log

    async def rename_in_store(self) -> None:
        notes, new, local = self.notes, self.notes["new"], self.renaming.local
        store, files = self.renaming.cluster.store, self.renaming.cluster.files
        try:
            full_name = local.full_name(new)
            notes["configuration"] = await rename(
                store, files, notes["old"], new, notes["who"], addresses_here(), full_name
            )
        except (OutcomeUnknown, NoQuorum) as error:
            self.log(f"{error}; checking whether the change took effect")
            if not await _took_effect(self.renaming, notes):
                raise

    async def change_hostname(self) -> None:
        await asyncio.to_thread(self.renaming.local.change_hostname, self.notes["old"], self.notes["new"])

    async def write_configuration(self) -> None:
        file = self.renaming.cluster.store.read(CONFIGURATION)
        text = _newest_config((file.text if file else "", self.notes.get("configuration", "")), self.notes)
        if not text:
            return  # a single node without a cluster
        self.renaming.cluster.host.write_configuration(text)
        await self.renaming.local.follow_corosync()

    async def restart_store(self) -> None:
        await self.renaming.cluster.host.restart_store()

    async def wait(self) -> None:
        cluster = self.renaming.cluster
        await _wait_renamed(cluster, self.notes["new"], in_cluster=cluster.host.configuration.exists())

    async def node_files(self) -> None:
        cluster, local = self.renaming.cluster, self.renaming.local
        await ensure_node_files(cluster.store, cluster.paths, fqdn=local.full_name(self.notes["new"]))
        await _remove_old_folder(cluster, self.notes["old"], self.notes["who"])
        local.forget_marker()

    async def restart_ha(self) -> None:
        await self.renaming.cluster.host.restart_ha()

    async def restart_proxy(self) -> None:
        await self.renaming.cluster.host.restart_proxy()


RENAME = Plan(
    "rename",
    (
        Step("rename this node in the cluster", _Steps.rename_in_store),
        Step("take the new host name", _Steps.change_hostname),
        Step("write corosync configuration to /etc/corosync", _Steps.write_configuration),
        Step("restart pve-cluster", _Steps.restart_store),
        Step("wait for quorum", _Steps.wait),
        Step("generate node files", _Steps.node_files),
        Step("restart pve-ha-crm and pve-ha-lrm", _Steps.restart_ha),
        Step("restart pveproxy", _Steps.restart_proxy),
    ),
    commit="take the new host name",
)


async def rename_node(renaming: Renaming, new: str, who: str, log: Log) -> None:
    """Rename this node. Raises ``SequenceFailed`` if the renaming fails and the node keeps its old name."""
    old = renaming.cluster.store.node
    notes = {"old": old, "new": new, "who": who, "nodeid": str(_nodeid(renaming.cluster, old))}
    async with changing(renaming.cluster):
        await carry_out(RENAME, _Steps(renaming, notes, log), renaming.cluster.journal, notes, log)


async def recover_rename(renaming: Renaming, log: Log) -> bool:
    """Finish or undo a renaming that was interrupted when the daemon stopped.

    Returns whether a renaming was finished.
    """
    unfinished = renaming.cluster.journal.load()
    if unfinished is None or unfinished[0] != RENAME.kind:
        return False
    _, state, notes = unfinished
    first = RENAME.steps[0]
    if not committed(RENAME, state) and first in state.begun and not state.failure:
        took_effect = await _took_effect(renaming, notes)
        state = replace(state, finished=(first,)) if took_effect else state
    if committed(RENAME, state):
        state = replace(state, finished=(first,))  # all later steps can be repeated
    state = interrupted(RENAME, state, "the renaming was interrupted, because pvedaemon ended")
    log(f"found an unfinished renaming; {'nothing was changed' if state.failure else 'continuing it'}")
    await carry_out(RENAME, _Steps(renaming, notes, log), renaming.cluster.journal, notes, log, state)
    return True


def addresses_here() -> Sequence[str]:
    """Returns the addresses to put into this node's certificate."""
    return local_addresses()


async def _took_effect(renaming: Renaming, notes: dict[str, str]) -> bool:
    """Returns whether the transaction that renames this node took effect. Waits until the answer is certain.

    The answer is yes as soon as any node's corosync.conf has the new name. The answer is no only if this
    node's store is up to date and lacks the new name.
    """
    store = renaming.cluster.store

    async def own_name() -> str | None:
        if store.membership.quorate:
            try:
                await store.transact((), who="pvecm rename")  # the local copy is up to date after this
            except KvorumError:
                return None
            file = store.read(CONFIGURATION)
            if file is None:
                return "new" if notes["new"] in store.names("nodes") else "old"
            return "new" if _newest_config((file.text,), notes) else "old"
        file = store.read(CONFIGURATION)
        for node in _other_nodes(file.text if file is not None else "", notes):
            if text := _newest_config((await _fetch_config(renaming, node),), notes):
                notes["configuration"] = text
                return "new"
        return None

    return await until(own_name, every_s=_POLL_S) == "new"


async def _fetch_config(renaming: Renaming, node: str) -> str:
    try:
        return str(await renaming.peers.call(node, "GET", _CONFIG_API_PATH, timeout=ASK_S))
    except KvorumError:
        return ""


def _newest_config(texts: Sequence[str], notes: dict[str, str]) -> str:
    """Returns the newest corosync.conf in ``texts`` that lists this node under its new name.

    ``notes`` has the node's new name (key ``new``) and its id (key ``nodeid``). Returns "" if no text lists a
    node with that name and id.
    """
    candidates = []
    for text in texts:
        try:
            configuration = Configuration.read(text) if text else None
        except DocumentError:
            continue
        entry = configuration.node(notes["new"]) if configuration else None
        if configuration and entry and str(entry.nodeid) == notes["nodeid"]:
            candidates.append((configuration.config_version, text))
    return max(candidates)[1] if candidates else ""


def _other_nodes(text: str, notes: dict[str, str]) -> list[str]:
    try:
        nodes = Configuration.read(text).nodes if text else ()
    except DocumentError:
        return []
    return [node.name for node in nodes if node.name not in (notes["old"], notes["new"])]


async def _remove_old_folder(cluster: Cluster, old: str, who: str) -> None:
    """Remove the empty folder ``nodes/OLD``, which the store may have created again after a power cut."""
    operations = _delete_empty_tree(cluster.store, f"nodes/{old}")
    if operations:
        await cluster.store.transact(operations, who=who)


def _delete_empty_tree(store: Store, path: str) -> list[Operation]:
    """Returns the operations that delete a tree of empty folders.

    The list is empty if the tree contains a file or does not exist.
    """
    parent, _, name = path.rpartition("/")
    if name not in store.names(parent):
        return []
    operations: list[Operation] = []
    for child in store.names(path):
        if store.read(f"{path}/{child}") is not None:
            return []
        inner = _delete_empty_tree(store, f"{path}/{child}")
        if not inner:
            return []
        operations += inner
    return [*operations, Delete(path)]


def _nodeid(cluster: Cluster, node: str) -> int:
    file = cluster.store.read(CONFIGURATION)
    entry = Configuration.read(file.text).node(node) if file is not None else None
    return entry.nodeid if entry else 0


async def _wait_renamed(cluster: Cluster, new: str, *, in_cluster: bool) -> None:
    store = cluster.store
    try:
        async with asyncio.timeout(QUORUM_WAIT_S):
            async for membership in store.watch_membership():
                if (
                    membership.quorate
                    and store.node == new
                    and (membership.cluster is not None) == in_cluster
                ):
                    return
    except TimeoutError:
        reason = store.membership.reason or "the store is not in sync yet"
        raise DeadlineExceeded(
            f"node '{new}' has no quorum within {QUORUM_WAIT_S:g} s: {reason}; it keeps its new name"
        ) from None
