"""Stores that a guest needs no HA, or no backup.

The file ``waivers/VMID`` has the guest's identity, and then the words ``ha`` and ``backup``. The file may
have outlasted its guest, so it counts only for the guest with that identity.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Literal

from kvorum.storage import identities
from kvorum.store import Edit, Store, Write, edit_files

Need = Literal["backup", "ha"]
_NEEDS: tuple[Need, ...] = ("backup", "ha")


def read(store: Store, vmid: int) -> tuple[Need, ...]:
    """Returns what an existing guest does without."""
    words = file.text.split() if (file := store.read(_path(vmid))) else []
    if not words or words[0] != identities.of_existing(store, vmid).token:
        return ()
    return tuple(need for need in _NEEDS if need in words)


async def change(store: Store, vmid: int, needs: Mapping[Need, bool], who: str) -> None:
    """Store whether an existing guest has some needs. The others stay. Raises ``KvorumError``."""
    token = identities.of_existing(store, vmid).token

    def apply(edit: Edit) -> None:
        before = read(store, vmid)
        if waived := [need for need in _NEEDS if not needs.get(need, need not in before)]:
            edit.update(_path(vmid), _text(token, waived))
        else:
            edit.delete(_path(vmid))

    await edit_files(store, apply, who=who)


def giving(vmid: int, token: str, waived: Collection[str]) -> Write:
    """Returns the operation for a guest that enters the store with the identity ``token``."""
    return Write.of(_path(vmid), _text(token, waived))


def _text(token: str, waived: Collection[str]) -> str:
    return " ".join((token, *(need for need in _NEEDS if need in waived))) + "\n"


def _path(vmid: int) -> str:
    return f"waivers/{vmid}"
