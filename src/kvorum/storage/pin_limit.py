"""Enforces a storage's limit on the number of a guest's protected backups."""

from __future__ import annotations

from collections.abc import Collection

from kvorum.core.errors import KvorumError
from kvorum.storage import pins
from kvorum.storage.model import MAX_PROTECTED_BACKUPS
from kvorum.storage.storages import Storages


async def refusal(
    storages: Storages, first: str, vmid: int, volid: str = "", further: Collection[str] = ()
) -> str:
    """Returns why a guest's backup on ``first`` can't be protected, or "". Raises ``StorageError``.

    A pin reaches all copies of its backup, so each storage with a copy counts, if this node can list it.
    A new backup has no ``volid`` yet, and gets its copies on ``further``.
    """
    key, own = MAX_PROTECTED_BACKUPS.key, pins.key_of(volid)
    for entry in storages.config().entries:
        limit, is_named = entry.options.get(key, ""), entry.id in (first, *further)
        if not (limit.isdecimal() and (is_named or own)):  # -1 is no limit
            continue
        try:
            backups = await storages.content(entry.id, vmid, ("backup",))
        except KvorumError:
            if entry.id == first:
                raise
            continue
        pinned = {
            pins.key_of(each.volid) or each.volid for each in backups if each.protected and not each.earlier
        }
        has_copy = is_named or any(pins.key_of(each.volid) == own for each in backups)
        if has_copy and own not in pinned and len(pinned) >= int(limit):
            cause = f"storage '{entry.id}' has '{key} {limit}' for each guest"
            return f"{cause}; unprotect another backup, or raise that"
    return ""
