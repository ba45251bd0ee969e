"""Maps a provider's claims to a user, and updates the user's groups in a draft of user.cfg. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from kvorum.api.access.changes import Draft
from kvorum.api.access.files import names
from kvorum.api.access.files.domains_cfg import RealmEntry
from kvorum.api.access.files.user_cfg import Group, User
from kvorum.core.connection_errors import excerpt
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
    if len(f"{name}@{realm}") > names.MAX_NAME:
        raise AuthenticationError(
            f"the provider's claim '{claim}' has {len(name)} characters, which is too long for a user name; "
            "use a realm with '--username-claim username', or let the provider send a shorter one (in "
            "Authentik, change the 'Subject mode')"
        )
    try:
        return names.user_id(f"{name}@{realm}")
    except ValueError as error:
        raise AuthenticationError(str(error)) from None


def provision_user(
    draft: Draft, realm: str, entry: RealmEntry, user: str, claims: Mapping[str, Any]
) -> list[str]:
    """Update user.cfg for a user who has logged in at the provider.

    An unknown user is created if the realm has ``autocreate``, and refused otherwise. The user's group
    memberships are then updated from the claims. Returns lines for the log about groups that were skipped.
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
        return []
    claimed = _claimed_groups(claims, claim)
    if not names.fits_in_list(user):
        return [f"user '{user}' gets no groups, because such a name can't be a member of one"]
    return _sync_groups(draft, entry, user, {f"{name.removeprefix('/')}-{realm}" for name in claimed})


def _claimed_groups(claims: Mapping[str, Any], claim: str) -> list[str]:
    """Returns the names in the groups claim. Keycloak writes them as paths, such as ``/admins``."""
    value, elsewhere = claims.get(claim), claims.get("_claim_names")
    if value is None and isinstance(elsewhere, dict) and claim in elsewhere:
        raise AuthenticationError(
            f"the provider leaves out the claim '{claim}', as Entra ID does for a user in more than 200 "
            "groups; let it send only the groups that are assigned to the application"
        )
    # Many providers omit the claim for a user who is in no group, and some send a single group as a string.
    return [
        name for name in (value if isinstance(value, list) else [value]) if isinstance(name, str) and name
    ]


def _sync_groups(draft: Draft, entry: RealmEntry, user: str, claimed: set[str]) -> list[str]:
    groups = dict(draft.users.groups)
    missing = sorted(claimed - groups.keys())
    invalid = [name for name in missing if not _is_group(name)]
    absent = [name for name in missing if _is_group(name)]
    if entry.flag("groups-autocreate"):
        groups, absent = groups | dict.fromkeys(absent, Group()), []
    for name, group in groups.items():
        if name in claimed and user not in group.users:
            groups[name] = replace(group, users=group.users | {user})
        elif name not in claimed and user in group.users and entry.flag("groups-overwrite"):
            groups[name] = replace(group, users=group.users - {user})
    if groups != draft.users.groups:
        draft.users = replace(draft.users, groups=groups)
    return [
        f"skipped groups of user '{user}' that {reason}: {excerpt(', '.join(skipped))}"
        for skipped, reason in ((invalid, "have invalid names"), (absent, "don't exist here"))
        if skipped
    ]


def _is_group(name: str) -> bool:
    try:
        return bool(names.group(name))
    except ValueError:
        return False
