"""Tells whether the cluster is back from a backup of its settings, and waits for its release."""

from kvorum.store.api import Store

PAUSED = "paused-after-restore"
RECORD = "priv/restored.json"
"""Exists until all nodes and guests are back, or given up."""
UNTIL = "until 'pvecm settings release'"


def is_paused(store: Store) -> bool:
    """Returns whether jobs must remove no backup, and no guest may start at boot."""
    return store.read(PAUSED) is not None
