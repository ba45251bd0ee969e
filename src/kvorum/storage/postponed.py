"""Remembers the removals that wait until no other node uses their repository.

The repository itself can't have this list. Whoever may add to a repository could then hide its backups.
"""

from __future__ import annotations

import time
from collections.abc import Collection

import msgspec

from kvorum.core import lenient
from kvorum.store import Edit, File, Store, edit_files

FILE = "backup-removals.json"
"""Maps the id of each snapshot to the time of its removal, in Unix seconds. **A stored format.**"""
MAX_AGE_S = 7 * 86400
"""After this time, a backup that still exists is listed again."""


class PostponedRemovals:
    """The snapshots of restic repositories that the cluster has removed, and that any node may forget."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def ids(self) -> Collection[str]:
        """Returns the snapshots' ids."""
        return _recent(self._store.read(FILE)).keys()

    async def change(self, *, add: Collection[str] = (), drop: Collection[str] = ()) -> None:
        """Add and drop some ids. Raises ``KvorumError``."""

        def change(edit: Edit) -> None:
            before = _recent(edit.original(FILE))
            after = {id: at for id, at in before.items() if id not in drop}
            after |= dict.fromkeys(add, int(time.time()))
            if after != before:
                edit.write(FILE, msgspec.json.encode(after))

        await edit_files(self._store, change, who="root@pam")


def _recent(file: File | None) -> dict[str, int]:
    times = (lenient.from_json(file.data, dict[str, int]) if file is not None else None) or {}
    return {id: at for id, at in times.items() if abs(time.time() - at) < MAX_AGE_S}
