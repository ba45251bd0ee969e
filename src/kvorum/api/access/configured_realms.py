"""Looks up the realms that administrators have added to domains.cfg, such as LDAP directories."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.api.access.changes import read_realms
from kvorum.api.access.realm_secrets import secret_of
from kvorum.core.errors import KvorumError
from kvorum.store import Store

if TYPE_CHECKING:
    from kvorum.api.access.directory.realm import DirectoryRealm

DIRECTORIES = ("ldap", "ad")


def directory_realm(store: Store, name: str) -> DirectoryRealm:
    """Returns the LDAP or Active Directory realm ``name``. Raises ``KvorumError`` if there is none."""
    from kvorum.api.access.directory.realm import DirectoryRealm

    entry = read_realms(store).get(name)
    if entry.type not in DIRECTORIES:
        raise KvorumError(
            f"realm '{name}' is of type '{entry.type}'; only realms of type ldap and ad have a directory"
        )
    return DirectoryRealm(name, entry, secret_of(store, name))


def find_realm(store: Store, name: str) -> DirectoryRealm | None:
    """Returns the LDAP or Active Directory realm ``name``, or ``None`` if there is none."""
    entry = read_realms(store).realms.get(name)
    return directory_realm(store, name) if entry is not None and entry.type in DIRECTORIES else None


def canonical_user_id(store: Store, user: str, users: frozenset[str]) -> str:
    """Returns the user id as it is spelled in ``users``, for realms that ignore case.

    For example, ``JOE@corp`` becomes ``joe@corp``. The id is returned unchanged if its realm is
    case-sensitive, if no name matches, or if several names match.
    """
    entry = read_realms(store).realms.get(user.rpartition("@")[2])
    if user in users or entry is None or entry.flag("case-sensitive", True):
        return user
    matches = [name for name in users if name.casefold() == user.casefold()]
    return matches[0] if len(matches) == 1 else user
