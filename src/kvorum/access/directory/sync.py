"""Syncs the users and groups of a directory into user.cfg. Does no I/O.

A synced group is named ``NAME-REALM``, to keep it apart from groups that were created by hand.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kvorum.access import edits
from kvorum.access.changes import Draft, forget_user
from kvorum.access.directory.client import FoundGroup, FoundUser
from kvorum.access.directory.settings import SYNCED
from kvorum.access.files import names
from kvorum.access.files.user_cfg import Group, User, UserConfig
from kvorum.core import property_string
from kvorum.core.errors import KvorumError, ParameterError

VANISHED = ("acl", "entry", "properties")


@dataclass(frozen=True, slots=True)
class SyncOptions:
    """The options of a sync."""

    users: bool = True
    groups: bool = True
    enable_new: bool = True
    vanished: frozenset[str] = frozenset()
    """The option ``remove-vanished``: what a sync removes if the directory no longer has it.

    - ``entry``: the users and groups that have vanished.
    - ``acl``: the permissions of these users and groups.
    - ``properties``: the user properties that have vanished, such as an email address.
    """

    @classmethod
    def of(cls, given: Mapping[str, str], defaults: str) -> SyncOptions:
        """Returns the options of a request, with the realm's ``sync-defaults-options`` as defaults."""
        try:
            merged = {**property_string.parse(defaults), **given}
            enable_new = property_string.boolean(merged.get("enable-new", "1"))
            old = {"entry;properties": merged.get("full", "0"), "acl": merged.get("purge", "0")}
            removed = ";".join(what for what, on in old.items() if property_string.boolean(on))
        except ValueError as error:
            raise ParameterError({"sync-defaults-options": str(error)}) from None
        vanished = frozenset(merged.get("remove-vanished", removed or "none").split(";")) - {"none", ""}
        if unknown := sorted(vanished - set(VANISHED)):
            raise ParameterError({"remove-vanished": f"'{unknown[0]}' is not one of {', '.join(VANISHED)}"})
        scope = merged.get("scope", "")
        if scope not in ("users", "groups", "both"):
            raise ParameterError({"scope": "choose what to sync: users, groups or both"})
        return cls(scope != "groups", scope != "users", enable_new, vanished)


def synchronize(
    draft: Draft,
    realm: str,
    found: tuple[Sequence[FoundUser], Sequence[FoundGroup]],
    options: SyncOptions,
    say: Callable[[str], None],
) -> None:
    """Update ``draft`` to match the users and groups that were ``found`` in the directory.

    ``say`` is called with a log line for each change.

    If the search found no users or no groups at all, the base DN or the filter is probably wrong. With
    ``remove-vanished``, such a sync would delete all of the realm's users or groups, or their permissions. So
    this function raises ``KvorumError`` instead.
    """
    users, groups = found
    spellings = _spellings(draft, realm)
    known = {}
    for user in users:
        try:
            name = names.user_id(f"{user.name}@{realm}")
        except ValueError as error:
            say(f"skipped: {error}")
            continue
        known[name if name in draft.users.users else spellings.get(name.casefold(), name)] = user
    if options.users:
        _users(draft, realm, known, options, say)
    if options.groups:
        members = {user.dn: name for name, user in known.items() if names.fits_in_list(name)}
        _groups(draft, realm, members, groups, options, say)


def _spellings(draft: Draft, realm: str) -> dict[str, str]:
    """Returns the realm's user ids, keyed by their casefolded form. Empty if the realm is case-sensitive."""
    if draft.realms.get(realm).flag("case-sensitive", True):
        return {}
    return {name.casefold(): name for name in draft.users.users if name.endswith(f"@{realm}")}


def _users(
    draft: Draft, realm: str, known: Mapping[str, FoundUser], options: SyncOptions, say: Callable[[str], None]
) -> None:
    present = {name for name in draft.users.users if name.endswith(f"@{realm}")}
    _require_some("users", known, present, options)
    changed = dict(draft.users.users)
    for name, found in sorted(known.items()):
        properties = _valid(name, found.properties, say)
        old = changed.get(name)
        if old is None:
            changed[name] = replace(User(enable=options.enable_new), **properties)
            say(f"new user '{name}'")
            continue
        cleared: dict[str, Any] = dict.fromkeys(SYNCED, "") if "properties" in options.vanished else {}
        if (new := replace(old, **{**cleared, **properties})) != old:
            changed[name] = new
            say(f"changed user '{name}'")
    if changed != draft.users.users:
        draft.users = replace(draft.users, users=changed)
    for name in sorted(present - known.keys()):
        if "entry" in options.vanished:
            forget_user(draft, name)
            say(f"removed user '{name}'")
        elif "acl" in options.vanished:
            draft.users = _without_rights(draft.users, name, say)


def _groups(
    draft: Draft,
    realm: str,
    members: Mapping[str, str],
    found: Iterable[FoundGroup],
    options: SyncOptions,
    say: Callable[[str], None],
) -> None:
    wanted = {}
    for group in found:
        try:
            wanted[names.group(f"{group.name}-{realm}")] = group
        except ValueError as error:
            say(f"skipped: {error}")
    # When syncing the realm 'corp', skip the groups of a realm like 'eu-corp'. They also end with '-corp'.
    foreign = tuple(f"-{other}" for other in draft.realms.realms if other.endswith(f"-{realm}"))
    present = {
        name for name in draft.users.groups if name.endswith(f"-{realm}") and not name.endswith(foreign)
    }
    _require_some("groups", wanted, present, options)
    changed = dict(draft.users.groups)
    for name, group in sorted(wanted.items()):
        old = changed.get(name)
        theirs = {members[dn] for dn in group.members if dn in members} & draft.users.users.keys()
        others = {user for user in old.users if not user.endswith(f"@{realm}")} if old else set()
        new = replace(old or Group(), users=frozenset(theirs | others))
        if new != old:
            changed[name] = new
            say(f"{'new' if old is None else 'changed'} group '{name}' with {len(new.users)} users")
    if changed != draft.users.groups:
        draft.users = replace(draft.users, groups=changed)
    for name in sorted(present - wanted.keys()):
        if "entry" in options.vanished:
            draft.users = edits.remove_group(draft.users, name)
            say(f"removed group '{name}'")
        elif "acl" in options.vanished:
            draft.users = _without_rights(draft.users, f"@{name}", say)


def _require_some(what: str, found: Mapping[str, object], present: set[str], options: SyncOptions) -> None:
    if present and not found and options.vanished & {"entry", "acl"}:
        raise KvorumError(
            f"the directory has no {what} that match these settings, so all {len(present)} would lose "
            "their entry or permissions; correct the base or the filter, or sync without "
            "'remove-vanished'"
        )


def _valid(name: str, properties: Mapping[str, str], say: Callable[[str], None]) -> dict[str, Any]:
    """Returns a user's properties, without the email address if it is invalid."""
    valid: dict[str, Any] = dict(properties)
    try:
        names.email(valid.get("email", ""))
    except ValueError as error:
        say(f"user '{name}': {error}")
        del valid["email"]
    return valid


def _without_rights(config: UserConfig, who: str, say: Callable[[str], None]) -> UserConfig:
    grants = frozenset(g for g in config.grants if g.who != who and not g.who.startswith(f"{who}!"))
    if grants == config.grants:
        return config
    say(f"removed the permissions of '{who}'")
    return replace(config, grants=grants)
