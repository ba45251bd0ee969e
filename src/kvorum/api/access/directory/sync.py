"""Syncs the users and groups from LDAP or Active Directory into a draft of user.cfg. Does no I/O.

A synced group is named ``NAME-REALM``, to keep it apart from groups that were created by hand.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kvorum.api.access import edits
from kvorum.api.access.changes import Draft, forget_user
from kvorum.api.access.directory.client import FoundGroup, FoundUser
from kvorum.api.access.directory.settings import SYNCED_PROPERTIES
from kvorum.api.access.files import names
from kvorum.api.access.files.user_cfg import Group, User, UserConfig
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
    def of(cls, requested: Mapping[str, str], defaults: str) -> SyncOptions:
        """Returns the options of a request, with the realm's ``sync-defaults-options`` as defaults."""
        try:
            merged = {**property_string.parse(defaults), **requested}
            enable_new = property_string.boolean(merged.get("enable-new", "1"))
            legacy = {"entry;properties": merged.get("full", "0"), "acl": merged.get("purge", "0")}
            removed = ";".join(kinds for kinds, flag in legacy.items() if property_string.boolean(flag))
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
    entries: tuple[Sequence[FoundUser], Sequence[FoundGroup]],
    options: SyncOptions,
    log: Callable[[str], None],
) -> None:
    """Update ``draft`` to match ``entries``, the users and groups of the directory.

    ``log`` is called with a log line for each change. A user who has vanished is disabled, unless the search
    found nobody. No sync enables that user again, because an administrator may have disabled the user too.

    If the search found no users or no groups at all, the base DN or the filter is probably wrong. With
    ``remove-vanished``, such a sync would delete all of the realm's users or groups, or their permissions. So
    this function raises ``KvorumError`` instead.
    """
    users, groups = entries
    spellings = _spellings(draft, realm)
    users_by_id = {}
    for user in users:
        try:
            name = names.user_id(f"{user.name}@{realm}")
        except ValueError as error:
            log(f"skipped: {error}")
            continue
        users_by_id[name if name in draft.users.users else spellings.get(name.casefold(), name)] = user
    if options.users:
        _sync_users(draft, realm, users_by_id, options, log)
    if options.groups:
        members = {user.dn: name for name, user in users_by_id.items() if names.fits_in_list(name)}
        _sync_groups(draft, realm, members, groups, options, log)


def _spellings(draft: Draft, realm: str) -> dict[str, str]:
    """Returns the realm's user ids, keyed by their casefolded form. Empty if the realm is case-sensitive."""
    if draft.realms.get(realm).flag("case-sensitive", True):
        return {}
    return {name.casefold(): name for name in draft.users.users if name.endswith(f"@{realm}")}


def _sync_users(
    draft: Draft,
    realm: str,
    directory_users: Mapping[str, FoundUser],
    options: SyncOptions,
    log: Callable[[str], None],
) -> None:
    existing = {name for name in draft.users.users if name.endswith(f"@{realm}")}
    _refuse_empty_result("users", directory_users, existing, options)
    changed = dict(draft.users.users)
    for name, entry in sorted(directory_users.items()):
        properties = _valid_properties(name, entry.properties, log)
        old = changed.get(name)
        if old is None:
            changed[name] = replace(User(enable=options.enable_new), **properties)
            log(f"new user '{name}'")
            continue
        cleared: dict[str, Any] = (
            dict.fromkeys(SYNCED_PROPERTIES, "") if "properties" in options.vanished else {}
        )
        if (new := replace(old, **{**cleared, **properties})) != old:
            changed[name] = new
            log(f"changed user '{name}'")
    if changed != draft.users.users:
        draft.users = replace(draft.users, users=changed)
    # A directory ignores the case of a name (RFC 4519), so a user may log in with another spelling.
    found = {name.casefold() for name in directory_users}
    for name in sorted(existing - directory_users.keys()):
        if "entry" in options.vanished:
            forget_user(draft, name)
            log(f"removed user '{name}'")
            continue
        if "acl" in options.vanished:
            draft.users = _without_rights(draft.users, name, log)
        user = draft.users.users[name]
        if found and name.casefold() not in found and user.enable:  # this also ends the user's tokens
            draft.users = replace(draft.users, users={**draft.users.users, name: replace(user, enable=False)})
            log(f"disabled user '{name}', who is no longer in the directory")
    if existing and not directory_users:
        log("the directory has no users that match these settings, so none is disabled")


def _sync_groups(
    draft: Draft,
    realm: str,
    members: Mapping[str, str],
    groups: Iterable[FoundGroup],
    options: SyncOptions,
    log: Callable[[str], None],
) -> None:
    directory_groups = {}
    for group in groups:
        try:
            directory_groups[names.group(f"{group.name}-{realm}")] = group
        except ValueError as error:
            log(f"skipped: {error}")
    # When syncing the realm 'corp', skip the groups of a realm like 'eu-corp'. They also end with '-corp'.
    foreign_suffixes = tuple(f"-{other}" for other in draft.realms.realms if other.endswith(f"-{realm}"))
    existing = {
        name
        for name in draft.users.groups
        if name.endswith(f"-{realm}") and not name.endswith(foreign_suffixes)
    }
    _refuse_empty_result("groups", directory_groups, existing, options)
    changed = dict(draft.users.groups)
    for name, group in sorted(directory_groups.items()):
        old = changed.get(name)
        synced_members = {members[dn] for dn in group.members if dn in members} & draft.users.users.keys()
        other_members = {user for user in old.users if not user.endswith(f"@{realm}")} if old else set()
        new = replace(old or Group(), users=frozenset(synced_members | other_members))
        if new != old:
            changed[name] = new
            log(f"{'new' if old is None else 'changed'} group '{name}' with {len(new.users)} users")
    if changed != draft.users.groups:
        draft.users = replace(draft.users, groups=changed)
    for name in sorted(existing - directory_groups.keys()):
        if "entry" in options.vanished:
            draft.users = edits.remove_group(draft.users, name)
            log(f"removed group '{name}'")
        elif "acl" in options.vanished:
            draft.users = _without_rights(draft.users, f"@{name}", log)


def _refuse_empty_result(
    kind: str, entries: Mapping[str, object], existing: set[str], options: SyncOptions
) -> None:
    if existing and not entries and options.vanished & {"entry", "acl"}:
        raise KvorumError(
            f"the directory has no {kind} that match these settings, so all {len(existing)} would lose "
            "their entry or permissions; correct the base or the filter, or sync without "
            "'remove-vanished'"
        )


def _valid_properties(name: str, properties: Mapping[str, str], log: Callable[[str], None]) -> dict[str, Any]:
    """Returns a user's properties. An invalid email address is logged and left out."""
    valid: dict[str, Any] = dict(properties)
    try:
        names.email(valid.get("email", ""))
    except ValueError as error:
        log(f"user '{name}': {error}")
        del valid["email"]
    return valid


def _without_rights(config: UserConfig, grantee: str, log: Callable[[str], None]) -> UserConfig:
    grants = frozenset(
        g for g in config.grants if g.grantee != grantee and not g.grantee.startswith(f"{grantee}!")
    )
    if grants == config.grants:
        return config
    log(f"removed the permissions of '{grantee}'")
    return replace(config, grants=grants)
