"""Declares storage.cfg and the files with the storages' passwords."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.storage.config import FILE, StorageConfig, parse_sections
from kvorum.storage.errors import StorageError
from kvorum.storage.passwords import PASSWORD_FILES, SECRETS, drop_passwords, password_of
from kvorum.store.cluster_files import ClusterFile, NodeOptions, RemovedNode

_NODES = NodeOptions(
    ("nodes",),
    "storage '{id}' existed only on node '{node}'; its definition was removed, its data was not",
    parse_sections,
)


def _problems(text: str) -> Iterable[str]:
    try:
        return [message.removeprefix(f"{FILE} ") for message in StorageConfig.parse(text).problems]
    except StorageError as error:
        return [f"{str(error).removeprefix(f'{FILE} ')}; no storage can be used until the file is corrected"]


def _remove_node(text: str, node: RemovedNode) -> str:
    """Remove a node from the storages, and delete the secrets of the storages that only this node had.

    The password of a restic repository is kept, because the backups can't be read without it.
    """
    new, store = _NODES.remove(text, node), node.edit.store
    remaining = {section.id for section in parse_sections(new).sections}
    for entry in StorageConfig.parse(text).entries if new != text else ():
        if entry.id in remaining:
            continue
        secrets = list(SECRETS)
        if entry.kind.encrypted and password_of(store, entry.id):
            secrets.remove("password")
            node.notes.append(
                f"the password of storage '{entry.id}' stays in /etc/pve/priv/storage, because its backups "
                "can't be read without it; remove it when you no longer need them"
            )
        node.edit.add(*drop_passwords(store, entry.id, *secrets))
    return new


FILES = (
    ClusterFile(FILE, check=_problems, report=str, rename_node=_NODES.rename, remove_node=_remove_node),
    *map(ClusterFile, PASSWORD_FILES),
)
