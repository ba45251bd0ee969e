"""Maps a provider's claims to a user, and updates the user's groups in a draft of user.cfg. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from kvorum.access.changes import Draft
from kvorum.access.files import names
from kvorum.access.files.domains_cfg import RealmEntry
from kvorum.access.files.user_cfg import Group, User
from kvorum.core.errors import AuthenticationError

DEFAULT_CLAIM = "subject"
"""The default value of the option ``username-claim``."""
_CLAIMS = {"subject": "sub", "username": "preferred_username", "upn": "upn"}
"""The real claim name for each alias in the option ``username-claim``, such as ``sub`` for ``subject``."""


def user_of(realm: str, entry: RealmEntry, claims: Mapping[str, Any]) -> str:
    """Returns the user id (``name@realm``) for the provider's claims.

    Raises ``AuthenticationError`` if the claims contain no valid user name.
    """
    configured = entry.options.get("username-claim", DEFAULT_CLAIM)
    claim = _CLAIMS.get(configured, configured)
    name = claims.get(claim)
    if not isinstance(name, str) or not name:
        raise AuthenticationError(
            f"the provider does not send the claim '{claim}', which contains the user name"
        )
    # The standard demands a boolean, but some providers send a string or a number.
    if claim == "email" and str(claims.get("email_verified")).lower() in ("false", "0"):
        raise AuthenticationError(f"the provider has not verified the address {name}")
    try:
        return names.user_id(f"{name}@{realm}")
    except ValueError as error:
        raise AuthenticationError(str(error)) from None


def provision_user(draft: Draft, realm: str, entry: RealmEntry, user: str, claims: Mapping[str, Any]) -> None:
    """Update user.cfg for a user who has logged in at the provider.

    An unknown user is created if the realm has ``autocreate``, and refused otherwise. The user's group
    memberships are then updated from the claims.
    """
    options = entry.options
    if user not in draft.users.users:
        if not entry.flag("autocreate"):
            raise AuthenticationError(f"user '{user}' does not exist here; ask your administrator to add it")
        claim_names = {"firstname": "given_name", "lastname": "family_name", "email": "email"}
        attributes: dict[str, Any] = {
            name: str(claims.get(claim) or "") for name, claim in claim_names.items()
        }
        try:
            names.email(attributes["email"])
        except ValueError:
            attributes["email"] = ""
        draft.users = replace(draft.users, users={**draft.users.users, user: replace(User(), **attributes)})
    if not (claim := options.get("groups-claim")):
        return
    # Many providers omit the claim for a user who is in no group.
    claimed_groups = [] if claims.get(claim) is None else claims[claim]
    if isinstance(claimed_groups, list) and names.fits_in_list(user):
        _sync_groups(
            draft, entry, user, {f"{name}-{realm}" for name in claimed_groups if isinstance(name, str)}
        )


def _sync_groups(draft: Draft, entry: RealmEntry, user: str, claimed: set[str]) -> None:
    groups = dict(draft.users.groups)
    for name in sorted(claimed - groups.keys()):
        if entry.flag("groups-autocreate") and _is_group(name):
            groups[name] = Group()
    for name, group in groups.items():
        if name in claimed and user not in group.users:
            groups[name] = replace(group, users=group.users | {user})
        elif name not in claimed and user in group.users and entry.flag("groups-overwrite"):
            groups[name] = replace(group, users=group.users - {user})
    if groups != draft.users.groups:
        draft.users = replace(draft.users, groups=groups)


def _is_group(name: str) -> bool:
    try:
        return bool(names.group(name))
    except ValueError:
        return False
