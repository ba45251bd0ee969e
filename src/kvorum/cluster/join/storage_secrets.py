"""Preserves the passwords and encryption keys of a joining node's storages.

The join imports these storages into the cluster's configuration (see ``guest_import``).
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from kvorum.storage import StorageConfig, StorageEntry
from kvorum.storage.config import FILE
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.passwords import SECRETS, password_of, put_password
from kvorum.store import Operation, Store, edit_files

_NOTE = "storage_secrets"
_KEYS_NOTE = "storage_keys"


def storage_secrets(store: Store) -> dict[str, str]:
    """Returns the secrets of this node's storages, to be saved in the journal during a join."""
    rows = [
        [entry.id, {**entry.options, "nodes": store.node}, setting, secret]
        for entry in _entries(store)
        for setting in SECRETS
        if (secret := password_of(store, entry.id, setting))
    ]
    notes = {_NOTE: rows, _KEYS_NOTE: keyring.saved(store)}
    return {name: json.dumps(value) for name, value in notes.items() if value}


async def keep_storage_secrets(store: Store, notes: Mapping[str, str]) -> None:
    """Restore the secrets of this node's storages after the node has joined a cluster.

    The join has saved the secrets in its journal (``notes``). A secret is copied to the cluster's store only
    if the cluster has the same storage and lacks the secret. Encryption keys are always kept. Raises the
    errors of ``Store.transact``.
    """
    options_by_id = {entry.id: entry.options for entry in _entries(store)}
    operations: list[Operation] = []
    rows = json.loads(notes.get(_NOTE, "[]"))
    if keys := json.loads(notes.get(_KEYS_NOTE, "{}")):
        # The key of a storage that the cluster lacks stays in place, so that adding it again encrypts.
        own = [id for id, options, *_ in rows if options_by_id.get(id, options) == options]
        await edit_files(store, lambda edit: keyring.bring(edit, keys, own), who="pvecm add")
    for id, options, setting, secret in rows:
        if options_by_id.get(id) == options and not password_of(store, id, setting):
            operations += put_password(id, secret, setting)
    if operations:
        await store.transact(operations, who="pvecm add")


def _entries(store: Store) -> tuple[StorageEntry, ...]:
    file = store.read(FILE)
    return StorageConfig.parse(file.text if file is not None else "").entries
