"""Ties permissions to an object's life, so that a later object with the same name inherits none.

A method that removes an object removes the permissions on it in the same transaction::

    removal = Removal(f"/storage/{name}")
    await edit_files(store, lambda edit: (remove_storage(edit), removal.apply(edit)), who=who)
    removal.warn(ctx)

A method that creates an object calls ``warn_of_existing``. It keeps the entries that already have the name,
because nothing tells a right that was granted in advance from one that a removed object has left.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from kvorum.api.access.changes import read_users
from kvorum.api.access.edits import rights_on, without_rights_on
from kvorum.api.access.files import user_cfg
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.api.declaration import Context
from kvorum.core.dependents import Readers
from kvorum.core.guest_types import GuestType
from kvorum.core.plain_text import listed
from kvorum.store import Edit

BRIDGES = "/sdn/zones/localnetwork"
"""The folder of the bridges' ACL paths. A path stands for the bridge of that name on every node."""
NAMED = 10
"""How many permissions or guests a warning names."""


@dataclass(slots=True)
class Removal:
    """Removes the permissions on the object that has an ACL path, and remembers them for a warning."""

    path: str
    rights: list[str] = field(default_factory=list)

    def of(self, config: UserConfig) -> UserConfig:
        """Returns the configuration without the entries on the path and below it, and their pool members."""
        self.rights = rights_on(config, self.path)
        return without_rights_on(config, self.path)

    def apply(self, edit: Edit) -> None:
        """Change user.cfg in the transaction that removes the object."""
        after = self.of(UserConfig.parse(edit.text(user_cfg.FILE)))
        if self.rights:
            edit.write(user_cfg.FILE, after.render())

    @property
    def notes(self) -> list[str]:
        """The sentence about the removed permissions, if there were any. It is for root's eyes."""
        text = f"the permissions on {self.path} were removed: {listed(self.rights, NAMED)}"
        return [text] if self.rights else []

    def warn(self, ctx: Context) -> None:
        """Tell the caller which permissions were removed."""
        warn(ctx, f"the permissions on {self.path} were removed", self.rights, self.path)


def warn_of_existing(ctx: Context, path: str) -> None:
    """Tell the creator of an object which permissions its ACL path already has."""
    start = f"{path} already has permissions, which now apply"
    warn(ctx, start, rights_on(read_users(ctx.store), path), path)


def warn_of_named(ctx: Context, name: str, rights: Sequence[str]) -> None:
    """Tell the creator of a user, a token, a group or a role which entries already name it."""
    warn(ctx, f"user.cfg already has permissions with '{name}', which now apply", rights)


def warn(ctx: Context, start: str, rights: Sequence[str], path: str = "/access") -> None:
    """Add a warning about permissions, if there are any. It names them only to those who may list the ACL."""
    if not rights:
        return
    may_see = any(ctx.allowed(*reader) for reader in acl_readers(path))
    ctx.warnings.append(f"{start}: {listed(rights, NAMED)}" if may_see else f"{start}; ask an administrator")


def acl_readers(path: str) -> Readers:
    """Returns the rights with which a caller may see the permissions on a path."""
    return ("/access", "Sys.Audit"), ("/access", "Permissions.Modify"), (path, "Permissions.Modify")


def named_guests(ctx: Context, vmids: Sequence[int]) -> str:
    """Returns guests for a sentence, such as ``VM 100, 101 and CT 200``. Counts those that are hidden."""
    guests = ctx.store.guests()
    types = {vmid: GuestType.of_id(guests, vmid) for vmid in vmids}
    shown = [vmid for vmid in vmids if ctx.allowed(f"/vms/{vmid}", "VM.Audit")][:NAMED]
    if not shown:
        noun = "guest" if GuestType.CONTAINER in types.values() else "VM"
        return f"{len(vmids)} {noun}{'s' * (len(vmids) != 1)}"
    words: list[str] = []
    for type in GuestType:
        if ids := [vmid for vmid in shown if types[vmid] is type]:
            words += [type.label(ids[0]), *map(str, ids[1:])]
    more = len(vmids) - len(shown)
    return listed([*words, *([f"{more} more"] if more else ())], NAMED + 1)
