"""Tells whether the cluster is back from a backup of its settings, and waits for its release."""

import msgspec

from kvorum.core import lenient
from kvorum.store.api import Store

PAUSED = "paused-after-restore"
RECORD = "priv/restored.json"
"""Exists until all nodes and guests are back, or given up."""
UNTIL = "until 'pvecm settings release'"


def is_paused(store: Store) -> bool:
    """Returns whether jobs must remove no backup, and no guest may start at boot."""
    return store.read(PAUSED) is not None


class _Record(msgspec.Struct):
    guests: dict[int, object]


def waiting_guests(store: Store) -> set[int]:
    """Returns the ids of the guests that are not back yet. pveproxy can't see them."""
    record = lenient.from_json(file.data, _Record) if (file := store.read(RECORD)) else None
    return set(record.guests) if record else set()
