"""Preserves the passwords of a joining node's storages.

The join imports these storages into the cluster's configuration (see ``guest_import``).
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from kvorum.storage import StorageConfig, StorageEntry
from kvorum.storage.config import FILE
from kvorum.storage.passwords import SECRETS, password_of, put_password
from kvorum.store import Operation, Store

_NOTE = "storage_secrets"


def storage_secrets(store: Store) -> dict[str, str]:
    """Returns the secrets of this node's storages, to be saved in the journal during a join."""
    rows = [
        [entry.id, {**entry.options, "nodes": store.node}, setting, secret]
        for entry in _entries(store)
        for setting in SECRETS
        if (secret := password_of(store, entry.id, setting))
    ]
    return {_NOTE: json.dumps(rows)} if rows else {}


async def keep_storage_secrets(store: Store, notes: Mapping[str, str]) -> None:
    """Restore the secrets of this node's storages after the node has joined a cluster.

    The join has saved the secrets in its journal (``notes``). A secret is copied to the cluster's store only
    if the cluster has the same storage and lacks the secret. Raises the errors of ``Store.transact``.
    """
    options_by_id = {entry.id: entry.options for entry in _entries(store)}
    operations: list[Operation] = []
    for id, options, setting, secret in json.loads(notes.get(_NOTE, "[]")):
        if options_by_id.get(id) == options and not password_of(store, id, setting):
            operations += put_password(id, secret, setting)
    if operations:
        await store.transact(operations, who="pvecm add")


def _entries(store: Store) -> tuple[StorageEntry, ...]:
    file = store.read(FILE)
    return StorageConfig.parse(file.text if file is not None else "").entries
