"""Chooses the storages that a self-test uses, and finds what it has put there."""

from __future__ import annotations

from kvorum.core.errors import KvorumError
from kvorum.replication.transfer.storages import snapshot_format
from kvorum.storage import StorageEntry, Storages

_REPOSITORIES = ("pbs", "restic")
"""Their chunks stay until a garbage collection, and their account may lack the right to delete."""


def holding(storages: Storages, node: str, content: str) -> list[StorageEntry]:
    """Returns a node's storages for ``images`` or ``backup``. LUNs are left out, because none can be made."""
    entries = storages.config().entries
    return [
        each
        for each in entries
        if each.available_on(node) and content in each.content and each.type != "iscsi"
    ]


def for_backups(storages: Storages, node: str) -> list[str]:
    """Returns the storages of a node that keep a backup as a file."""
    return [each.id for each in holding(storages, node, "backup") if each.type not in _REPOSITORIES]


def used(storages: Storages, node: str) -> list[str]:
    """Returns the storages on which a self-test may write."""
    return sorted({*for_backups(storages, node), *(each.id for each in holding(storages, node, "images"))})


def format_with_snapshots(storages: Storages, entry: StorageEntry) -> str:
    """Returns the format in which a storage's disks can have snapshots, or ""."""
    try:
        return snapshot_format(storages.open(entry))
    except KvorumError:
        return ""
