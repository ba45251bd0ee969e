"""Enforces a storage's limit on the number of a guest's protected backups."""

from __future__ import annotations

from kvorum.storage.model import MAX_PROTECTED_BACKUPS
from kvorum.storage.storages import Storages


async def refusal(storages: Storages, storage: str, vmid: int, volid: str = "") -> str:
    """Returns why a guest's backup can't be protected, or "". A new one has no ``volid`` yet.

    Raises ``StorageError``.
    """
    key = MAX_PROTECTED_BACKUPS.key
    if not (limit := storages.config().get(storage).options.get(key, "")).isdecimal():  # -1 is no limit
        return ""
    backups = await storages.content(storage, vmid, ("backup",))
    pinned = {each.volid for each in backups if each.protected and not each.earlier}
    if volid in pinned or len(pinned) < int(limit):
        return ""
    return f"storage '{storage}' has '{key} {limit}' for each guest; unprotect another backup, or raise that"
