"""Stores a guest's check: a port, or a command inside the guest.

The file ``priv/checks/VMID`` is private, because a command may contain a password. It is no part of the
guest's configuration, so no clone, restore or rollback can bring a command into a guest. The file may have
outlasted its guest, so it counts only for the guest whose identity it names.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from kvorum.core import lenient
from kvorum.storage import identities
from kvorum.store import Edit, Store, Write, edit_files

FOLDER = "priv/checks"


class Check(msgspec.Struct, frozen=True, omit_defaults=True):
    """A port or a command. With neither, an application gets no check by itself. **A stored format.**"""

    port: int = 0
    address: str = ""
    """The address of a VM's port, if a user has named one."""
    command: tuple[str, ...] = ()
    automatic: bool = False
    """Whether an application has got the check by itself. A command then runs as the image's program does."""

    def __bool__(self) -> bool:
        return bool(self.port or self.command)


class Stored(msgspec.Struct, frozen=True, omit_defaults=True):
    """A guest's check, and where it has passed. **A stored format.**"""

    check: Check
    identity: str = ""
    nodes: tuple[str, ...] = ()
    """The nodes that have reached a VM's port."""
    tested: int = 0
    """The time of the oldest backup in whose restore test the check has passed, in Unix seconds."""


def read(store: Store, vmid: int) -> Stored | None:
    """Returns the record of an existing guest."""
    stored = parse(file.text) if (file := store.read(_path(vmid))) else None
    return stored if stored and stored.identity == identities.of_existing(store, vmid).token else None


async def change(store: Store, vmid: int, edited: Callable[[Stored | None], Stored | None], who: str) -> None:
    """Replace the record of an existing guest. ``None`` stands for no record. Raises ``KvorumError``."""
    token = identities.token_of(store, vmid)

    def apply(edit: Edit) -> None:
        for path in (_path(vmid), identities.path(vmid)):
            edit.original(path)  # a change of either file repeats this function
        if not token or token != identities.token_of(store, vmid):
            return
        if (stored := edited(read(store, vmid))) is None:
            edit.delete(_path(vmid))
        else:
            edit.update(_path(vmid), render(stored, token))

    await edit_files(store, apply, who=who)


async def note(store: Store, vmid: int, check: Check, edited: Callable[[Stored], Stored]) -> None:
    """Note where a check has passed, unless the guest has another one by now. Raises ``KvorumError``."""
    await change(store, vmid, lambda now: edited(now) if now and now.check == check else now, "root@pam")


def giving(vmid: int, token: str, stored: Stored) -> Write:
    """Returns the operation for a guest that enters the store with the identity ``token``."""
    return Write.of(_path(vmid), render(stored, token))


def parse(text: str) -> Stored | None:
    """Returns a file's record, or ``None`` if the file is damaged."""
    return lenient.from_json(text, Stored)


def render(stored: Stored, token: str) -> str:
    """Returns the file's text for the guest with the identity ``token``."""
    return msgspec.json.encode(msgspec.structs.replace(stored, identity=token)).decode() + "\n"


def _path(vmid: int) -> str:
    return f"{FOLDER}/{vmid}"
