"""Decides where the copies of a backup go. Asks no storage and no node."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from kvorum.backup.errors import BackupError
from kvorum.backup.options import AUTO, Second
from kvorum.backup.place import Place
from kvorum.backup.pruning.pruner import ready_nodes
from kvorum.core.errors import ParameterError
from kvorum.storage import StorageConfig, StorageEntry, Storages
from kvorum.storage.backups_only import BackupStorage
from kvorum.store import Store


def other_node(own: str, wanted: str, holders: Iterable[str], ready: Collection[str]) -> str:
    """Returns which of the ``holders`` of a storage keeps the copies of the node ``own``, or "".

    That is ``wanted``, even if it is off. If that can't be, it is the next node by name that is ``ready``.
    """
    others = set(holders) - {own}
    return min(others, key=lambda node: (node != wanted, node not in ready, node < own, node), default="")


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


def check(config: StorageConfig, nodes: Collection[str], options: Mapping[str, object]) -> None:
    """Raise ``KvorumError`` if a job's backups could never be copied to one of its further places."""
    storage, compress = str(options["storage"]), str(options["compress"])
    second, offsite = Second.of(options, storage), Second.offsite_of(options)
    if options.get("second-prune-backups") and (second is None or second.storage == storage):
        message = "it needs a 'second-storage', because the nodes of one storage keep the same backups"
        raise ParameterError({"second-prune-backups": message})
    if second is not None and (reason := _against(config, nodes, storage, second, compress)):
        raise ParameterError({"second-node" if second.node else "second-storage": reason})
    if offsite is not None:
        is_taken = second is not None and second.storage == offsite.storage
        taken = f"'{offsite.storage}' is the second place already; choose another storage" * is_taken
        if reason := taken or _against(config, nodes, storage, offsite, compress):
            raise ParameterError({"offsite-storage": reason})


def _against(
    config: StorageConfig, nodes: Collection[str], storage: str, second: Second, compress: str
) -> str:
    source, target = config.get(storage), config.get(second.storage)
    if "backup" not in target.content:
        reason = f"storage '{target.id}' does not allow backups; choose another one"
    elif second.node:
        reason = _against_node(source, target, second.node, nodes)
    elif target.id == source.id:
        reason = f"'{target.id}' is the first place already; choose another storage, or a second node"
    elif has_files(source) and not has_files(target) and compress in ("gzip", "lzo"):
        reason = f"storage '{target.id}' can't take a {compress} file; compress with zstd"
    else:
        reason = ""
    return reason


def _against_node(source: StorageEntry, target: StorageEntry, node: str, nodes: Collection[str]) -> str:
    if target.shared:
        return f"storage '{target.id}' is the same on all nodes; choose another storage as the second place"
    if source.type != "restic" and not (has_files(source) and has_files(target)):
        return (
            f"storage '{source.id}' can't be copied to '{target.id}' on another node; let the job write to "
            "restic, or leave out the second node"
        )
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
        f"storage '{target.id}' can't take a container's tar archive; make it the job's storage, "
        f"and '{source.id}' the second place"
    )
