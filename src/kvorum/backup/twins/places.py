"""Decides where the second copy of a backup goes. Asks no storage and no node."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from kvorum.backup.errors import BackupError
from kvorum.backup.vzdump.options import AUTO, Second
from kvorum.core.errors import ParameterError
from kvorum.core.features import SECOND_COPIES
from kvorum.storage import StorageConfig, StorageEntry, Storages
from kvorum.storage.backups_only import BackupStorage
from kvorum.store import Store
from kvorum.store.node_versions import node_versions


class Place(NamedTuple):
    """A storage, and the node through which it is reached."""

    storage: str
    node: str

    def __str__(self) -> str:
        return f"storage '{self.storage}' on {self.node}"


def other_node(own: str, wanted: str, holders: Iterable[str], ready: Collection[str]) -> str:
    """Returns which of the ``holders`` of a storage keeps the copies of the node ``own``, or "".

    That is ``wanted``, even if it is off. If that can't be, it is the next node by name that is ``ready``.
    """
    others = set(holders) - {own}
    return min(others, key=lambda node: (node != wanted, node not in ready, node < own, node), default="")


def ready_nodes(store: Store) -> set[str]:
    """Returns the nodes that can take a copy now."""
    versions = node_versions(store)
    return {store.node, *(node for node in store.membership.online if versions.has(node, SECOND_COPIES))}


def second_place(store: Store, storages: Storages, second: Second) -> Place:
    """Returns the place for the copies of this node's backups. Raises ``KvorumError`` if there is none."""
    if not second.node:
        return Place(storages.get(second.storage).id, store.node)
    holders = filter(storages.config().get(second.storage).available_on, store.membership.nodes)
    if not (node := other_node(store.node, second.node, holders, ready_nodes(store))):
        raise BackupError(f"no other node has storage '{second.storage}'; choose another second place")
    return Place(second.storage, node)


def has_files(entry: StorageEntry) -> bool:
    """Returns whether a storage keeps each backup as a file."""
    return not issubclass(entry.kind, BackupStorage)


def check(config: StorageConfig, nodes: Collection[str], storage: str, second: Second, compress: str) -> None:
    """Raise ``KvorumError`` if the backups on ``storage`` could never be copied to a second place."""
    source, target = config.get(storage), config.get(second.storage)
    if "backup" not in target.content:
        reason = f"storage '{target.id}' does not allow backups; choose another one"
    elif second.node:
        reason = _against_node(source, target, second.node, nodes)
    elif target.id == source.id:
        reason = f"'{target.id}' is the first place already; choose another storage, or a second node"
    elif has_files(source) and not has_files(target) and compress in ("gzip", "lzo"):
        reason = f"storage '{target.id}' can't take a copy of a {compress} file; compress with zstd"
    else:
        return
    if reason:
        raise ParameterError({"second-node" if second.node else "second-storage": reason})


def _against_node(source: StorageEntry, target: StorageEntry, node: str, nodes: Collection[str]) -> str:
    if target.shared:
        return f"storage '{target.id}' is the same on all nodes; choose another storage as the second place"
    if other := next((each.id for each in (source, target) if not has_files(each)), ""):
        return f"only files go to another node, and storage '{other}' has none; choose a second storage"
    if len(nodes) < 2:
        return "there is no other node; choose another storage as the second place"
    if node != AUTO and not (node in nodes and target.available_on(node)):
        return f"there is no node '{node}' with storage '{target.id}'; name another node, or '{AUTO}'"
    return ""


def against_containers(source: StorageEntry, target: StorageEntry) -> str:
    """Returns why a container's backup can't be copied between two storages, or ""."""
    if not has_files(source) or has_files(target):
        return ""
    return (
        f"storage '{target.id}' can't take a copy of a container's tar archive; make it the job's storage, "
        f"and '{source.id}' the second place"
    )
