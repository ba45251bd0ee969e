"""Checks whether a caller has the permissions that an API method requires. Access is denied by default."""

from __future__ import annotations

import re
from collections.abc import Mapping

from kvorum.api.declaration.declare import Authority, Identity
from kvorum.api.declaration.formats import split_list
from kvorum.api.declaration.requirements import (
    AllOf,
    AnyOf,
    Anyone,
    GroupsGiven,
    LoggedIn,
    NodeOnly,
    OwnUser,
    Privilege,
    RealmPrivilege,
    Requirement,
    RightsOn,
    RootOnly,
    UserPrivilege,
)
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import AuthenticationError, PermissionDenied

ROOT = "root@pam"

_VARIABLE = re.compile(r"\{([^}]+)\}")
_POOLS = frozenset({"pool", "poolid"})
"""The path variables that hold pool names. Their values may contain slashes, because pools can be nested."""

ALLOCATES: Mapping[str, str] = {
    "storage": "Datastore.Allocate",
    "vms": "VM.Allocate",
    "pool": "Pool.Allocate",
}
"""Maps the first segment of an ACL path, such as ``vms``, to the privilege for creating that kind of object.

Like Permissions.Modify, this privilege also allows granting permissions on the object.
"""


def authorise(
    requirement: Requirement, identity: Identity | None, authority: Authority, values: Mapping[str, str]
) -> None:
    """Check that the caller meets a requirement.

    ``values`` fill variables such as ``{vmid}`` in the requirement's paths. Raises ``AuthenticationError`` if
    the caller is not logged in. Raises ``PermissionDenied``, naming the missing privilege, if the requirement
    is not met.
    """
    if isinstance(requirement, Anyone):
        return
    if identity is None:
        raise AuthenticationError("No ticket").because(ErrorCode.SESSION_EXPIRED)
    reason = _denial_reason(requirement, identity, authority, values)
    if reason is not None:
        error = PermissionDenied(f"Permission check failed ({reason})")
        raise error.because(ErrorCode.ROOT_ONLY) if isinstance(requirement, RootOnly) else error


def _denial_reason(
    requirement: Requirement, identity: Identity, authority: Authority, values: Mapping[str, str]
) -> str | None:
    """Returns the reason for denying the caller, such as the missing privilege, or ``None`` if allowed."""
    match requirement:
        case Anyone():
            return None
        case NodeOnly():
            return None if identity.node is not None else "only other nodes of the cluster may use this"
        case LoggedIn():
            return None if identity.node is None else "a node's ticket is not a user's login"
        case RootOnly():
            is_root = identity.user == ROOT and identity.token is None and identity.node is None
            return None if is_root else f"user != {ROOT}"
        case Privilege():
            return _privilege_denial(requirement, identity, authority, values)
        case OwnUser() | RealmPrivilege() | UserPrivilege() | RightsOn() if identity.node is not None:
            return "a node's ticket is not a user's login"
        case OwnUser():
            return None if values.get("userid") == identity.name else "userid is not your own"
        case RealmPrivilege(name):
            realm = values.get("userid", "").rpartition("@")[2]
            return _privilege_denial(
                Privilege("/access/realm/{realm}", name), identity, authority, {"realm": realm}
            )
        case UserPrivilege():
            return _user_privilege_denial(requirement, identity, authority, values)
        case RightsOn(parameter):
            return _rights_on_denial(values.get(parameter, ""), identity, authority)
        case AllOf(parts):
            denials = (_denial_reason(part, identity, authority, values) for part in parts)
            return next((reason for reason in denials if reason is not None), None)
        case AnyOf(parts):
            results = [_denial_reason(part, identity, authority, values) for part in parts]
            reasons = [reason for reason in results if reason is not None]
            return None if len(reasons) < len(results) else " or ".join(reasons)
        case _:
            return f"unknown requirement {type(requirement).__name__}"


def _privilege_denial(
    requirement: Privilege, identity: Identity, authority: Authority, values: Mapping[str, str]
) -> str | None:
    if identity.node is not None:
        return "a node's ticket is not a user's login"
    if requirement.require_param and not values.get(requirement.require_param):
        return f"{requirement.path}, {'|'.join(requirement.names)}"
    path = fill(requirement.path, values)
    if path is None:
        path = requirement.path  # the object was not named, so only inherited privileges count
    granted = [authority.allowed(identity, path, name) for name in requirement.names]
    if granted and (any(granted) if requirement.any_of else all(granted)):
        return None
    return f"{path}, {'|'.join(requirement.names)}"


def _user_privilege_denial(
    requirement: UserPrivilege, identity: Identity, authority: Authority, values: Mapping[str, str]
) -> str | None:
    def is_allowed(group: str = "") -> bool:
        path = f"/access/groups/{group}" if group else "/access/groups"
        return any(authority.allowed(identity, path, name) for name in requirement.names)

    if is_allowed():
        return None
    privileges = "|".join(requirement.names)
    new_groups = split_list(values.get("groups", ""))
    if requirement.groups is not GroupsGiven.CREATE:
        user = values.get("userid", "")
        groups = authority.groups(user)
        if groups is None or not any(is_allowed(group) for group in groups):
            return f"/access/groups, {privileges}"
    elif not new_groups:
        return f"/access/groups, {privileges}"
    if requirement.groups is not GroupsGiven.IGNORED:
        for group in new_groups:
            if "/" in group or not is_allowed(group):
                return f"/access/groups/{group}, {privileges}"
    return None


def _rights_on_denial(path: str, identity: Identity, authority: Authority) -> str | None:
    parts = [part for part in path.split("/") if part]
    if not parts and "/" not in path:
        return (
            None
            if authority.allowed(identity, "/access", "Permissions.Modify")
            else "/access, Permissions.Modify"
        )
    path = "/" + "/".join(parts)
    alternative = ALLOCATES.get(parts[0], "") if len(parts) > 1 else ""
    for name in filter(None, ("Permissions.Modify", alternative)):
        if authority.allowed(identity, path, name):
            return None
    return f"{path}, {'|'.join(filter(None, ('Permissions.Modify', alternative)))}"


def fill(template: str, values: Mapping[str, str]) -> str | None:
    """Returns a permission path such as ``/vms/{vmid}`` with its variables filled in.

    Returns ``None`` if a value is missing, or if a value such as ``..`` or ``a/b`` would lead to another
    path.
    """
    filled: list[str] = []
    for segment in template.split("/"):
        match = _VARIABLE.fullmatch(segment)
        value = values.get(match[1]) if match else segment
        if value is None or (match and not _names_one_object(match[1], value)):
            return None
        filled.append(value)
    return "/".join(filled)


def _names_one_object(variable: str, value: str) -> bool:
    """Returns whether a value names a single object. Only names of pools may contain slashes."""
    parts = value.split("/") if variable in _POOLS else [value]
    return all(part and "/" not in part and part not in (".", "..") for part in parts)
