"""Edits the users, groups, roles, permissions and pools in user.cfg. Does no I/O.

Each function takes a configuration and returns a new one. If a change is impossible, the function raises an
error that names the affected object.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from kvorum.api.access.files.names import fits_in_list
from kvorum.api.access.files.user_cfg import Grant, Group, Pool, Role, Token, User, UserConfig
from kvorum.api.access.rights.privileges import PRIVILEGES
from kvorum.api.access.rights.roles import BUILT_IN, all_roles
from kvorum.api.declaration import ROOT
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError, ParameterError

Label = Callable[[int], str]
"""Returns a guest's name in messages."""


def add_user(config: UserConfig, name: str, user: User, groups: Iterable[str]) -> UserConfig:
    """Add a user, and make it a member of ``groups``."""
    if name in config.users:
        raise Conflict(f"user '{name}' already exists").because(ErrorCode.NAME_TAKEN, name=name)
    return set_groups(replace(config, users={**config.users, name: user}), name, groups)


def update_user(config: UserConfig, name: str, changes: Mapping[str, object]) -> UserConfig:
    """Change the attributes of a user."""
    user = require_user(config, name)
    if name == ROOT and (changes.get("enable") is False or changes.get("expire")):
        raise ParameterError({"enable": f"'{ROOT}' can't be disabled, and can't have an expiry date"})
    changed = replace(user, **changes)  # type: ignore[arg-type]  # the keys are User's fields
    return replace(config, users={**config.users, name: changed})


def remove_user(config: UserConfig, name: str) -> UserConfig:
    """Remove a user with its tokens, permissions and memberships."""
    require_user(config, name)
    if name == ROOT:
        raise Conflict(f"'{ROOT}' can't be removed")
    return replace(
        config,
        users=_without(config.users, name),
        groups={n: replace(g, users=g.users - {name}) for n, g in config.groups.items()},
        grants=frozenset(
            g for g in config.grants if g.grantee != name and not g.grantee.startswith(f"{name}!")
        ),
    )


def set_groups(config: UserConfig, name: str, groups: Iterable[str], *, append: bool = False) -> UserConfig:
    """Replace the groups of a user. With ``append``, the user also stays in its current groups."""
    new_groups = frozenset(groups)
    for group in sorted(new_groups - config.groups.keys()):
        raise ParameterError({"groups": f"no such group '{group}'"})
    if new_groups and not fits_in_list(name):
        raise ParameterError({"groups": f"user '{name}' can't be in a group; use a name without ',' and ';'"})
    changed = {
        n: replace(g, users=g.users | {name} if n in new_groups else g.users if append else g.users - {name})
        for n, g in config.groups.items()
    }
    return replace(config, groups=changed)


def put_token(config: UserConfig, user: str, name: str, token: Token) -> UserConfig:
    """Add or replace a token of a user."""
    owner = require_user(config, user)
    return replace(config, users={**config.users, user: replace(owner, tokens={**owner.tokens, name: token})})


def remove_token(config: UserConfig, user: str, name: str) -> UserConfig:
    """Remove a token and its permissions."""
    require_token(config, user, name)
    owner = require_user(config, user)
    return replace(
        config,
        users={**config.users, user: replace(owner, tokens=_without(owner.tokens, name))},
        grants=frozenset(g for g in config.grants if g.grantee != f"{user}!{name}"),
    )


def put_group(config: UserConfig, name: str, comment: str | None, *, new: bool) -> UserConfig:
    """Create a group, or set its comment."""
    if new and name in config.groups:
        raise Conflict(f"group '{name}' already exists").because(ErrorCode.NAME_TAKEN, name=name)
    group = Group() if new else require_group(config, name)
    if comment is not None:
        group = replace(group, comment=comment)
    return replace(config, groups={**config.groups, name: group})


def remove_group(config: UserConfig, name: str) -> UserConfig:
    """Remove a group, its permissions, and the permissions on it."""
    require_group(config, name)
    config = without_rights_on(config, f"/access/groups/{name}")
    return replace(
        config,
        groups=_without(config.groups, name),
        grants=frozenset(g for g in config.grants if g.grantee != f"@{name}"),
    )


_OBSOLETE_PRIVILEGES = {
    "VM.Monitor": "use VM.GuestAgent.Audit for the guest agent, and Sys.Audit for QEMU's monitor",
}
"""Obsolete privileges that older guides mention, each with a hint on what to use instead."""


def put_role(
    config: UserConfig, name: str, privileges: Iterable[str], *, new: bool, append: bool = False
) -> UserConfig:
    """Create a role or replace its privileges. With ``append``, the role also keeps its current ones."""
    requested = frozenset(privileges)
    for privilege in sorted(requested - PRIVILEGES):
        similar = ", ".join(difflib.get_close_matches(privilege, PRIVILEGES, 3, 0.75))
        hint = f"did you mean {similar}?" if similar else "'pveum role list' shows all"
        hint = f"; {_OBSOLETE_PRIVILEGES.get(privilege, hint)}"
        raise ParameterError({"privs": f"invalid privilege '{privilege}'{hint}"})
    if name in BUILT_IN:
        raise Conflict(f"role '{name}' is built in and can't be changed; create your own role")
    if new and name in config.roles:
        raise Conflict(f"role '{name}' already exists").because(ErrorCode.NAME_TAKEN, name=name)
    role = Role() if new else config.roles.get(name)
    if role is None:
        raise KvorumError(f"role '{name}' does not exist")
    new_privileges = role.privileges | requested if append else requested
    return replace(config, roles={**config.roles, name: replace(role, privileges=new_privileges)})


def remove_role(config: UserConfig, name: str) -> UserConfig:
    """Remove a role and all ACL entries that grant it."""
    if name in BUILT_IN:
        raise Conflict(f"role '{name}' is built in and can't be removed")
    if name not in config.roles:
        raise KvorumError(f"role '{name}' does not exist")
    grants = frozenset(g for g in config.grants if g.role != name)
    return replace(config, roles=_without(config.roles, name), grants=grants)


def grant_roles(
    config: UserConfig, path: str, grantees: Iterable[str], roles: Iterable[str], *, propagate: bool
) -> UserConfig:
    """Grant roles on a path to users, tokens and ``@groups``."""
    new_grants = frozenset(Grant(path, grantee, role, propagate) for grantee in grantees for role in roles)
    existing_roles = all_roles(config)
    for grant in sorted(new_grants):
        if grant.role not in existing_roles:
            raise ParameterError({"roles": f"role '{grant.role}' does not exist"})
        _require_grantee(config, grant.grantee)
    opposite = frozenset(replace(grant, propagate=not propagate) for grant in new_grants)
    return replace(config, grants=(config.grants - opposite) | new_grants)


def revoke_roles(config: UserConfig, path: str, grantees: Iterable[str], roles: Iterable[str]) -> UserConfig:
    """Revoke roles on a path."""
    pairs = frozenset((grantee, role) for grantee in grantees for role in roles)
    grants = frozenset(g for g in config.grants if g.path != path or (g.grantee, g.role) not in pairs)
    return replace(config, grants=grants)


def put_pool(config: UserConfig, name: str, comment: str | None, *, new: bool) -> UserConfig:
    """Create a pool, or set its comment."""
    parent = name.rpartition("/")[0]
    if new and name in config.pools:
        raise Conflict(f"pool '{name}' already exists").because(ErrorCode.NAME_TAKEN, name=name)
    if new and parent and parent not in config.pools:
        raise KvorumError(f"parent pool '{parent}' does not exist")
    pool = Pool() if new else require_pool(config, name)
    if comment is not None:
        pool = replace(pool, comment=comment)
    return replace(config, pools={**config.pools, name: pool})


def add_members(
    config: UserConfig,
    name: str,
    vms: Iterable[int],
    storages: Iterable[str],
    label: Label,
    *,
    move: bool = False,
) -> UserConfig:
    """Add guests and storages to a pool.

    A guest can be in only one pool. If ``move`` is true, a guest from another pool is moved to this pool. If
    ``move`` is false, such a guest causes a ``Conflict``.
    """
    pool, added = require_pool(config, name), frozenset(vms)
    pools = dict(config.pools)
    for other_name, other_pool in config.pools.items():
        overlap = other_pool.vms & added
        if other_name == name and overlap:
            raise Conflict(f"{label(min(overlap))} is already a pool member")
        if overlap and not move:
            raise Conflict(
                f"{label(min(overlap))} already belongs to pool '{other_name}'; use allow-move to move it"
            )
        pools[other_name] = replace(other_pool, vms=other_pool.vms - added)
    if duplicates := sorted(pool.storages & frozenset(storages)):
        raise Conflict(f"storage '{duplicates[0]}' is already a pool member")
    pools[name] = replace(pool, vms=pool.vms | added, storages=pool.storages | frozenset(storages))
    return replace(config, pools=pools)


def remove_members(
    config: UserConfig, name: str, vms: Iterable[int], storages: Iterable[str], label: Label
) -> UserConfig:
    """Remove guests and storages from a pool."""
    pool = require_pool(config, name)
    for vmid in sorted(frozenset(vms) - pool.vms):
        raise Conflict(f"{label(vmid)} is not a pool member")
    for storage in sorted(frozenset(storages) - pool.storages):
        raise Conflict(f"storage '{storage}' is not a pool member")
    changed = replace(pool, vms=pool.vms - frozenset(vms), storages=pool.storages - frozenset(storages))
    return replace(config, pools={**config.pools, name: changed})


def without_rights_on(config: UserConfig, path: str) -> UserConfig:
    """Remove the ACL entries on an object's path and below it, and take the object out of its pools.

    Otherwise, a new object with the same name would inherit them.
    """
    if not rights_on(config, path):
        return config
    pools = {name: _without_member(pool, path) for name, pool in config.pools.items()}
    return replace(config, pools=pools, grants=frozenset(g for g in config.grants if not _is_on(g, path)))


def rights_on(config: UserConfig, path: str) -> list[str]:
    """Returns a phrase for each ACL entry on a path or below it, and for each pool that has the object.

    Examples are "joe@pve has PVEVMUser" and "it is in pool 'web'".
    """
    grants = [
        f"{grant.grantee} has {grant.role}" + f" on {grant.path}" * (grant.path != path)
        for grant in sorted(grant for grant in config.grants if _is_on(grant, path))
    ]
    pools = sorted(name for name, pool in config.pools.items() if _without_member(pool, path) != pool)
    return grants + [f"it is in pool '{name}'" for name in pools]


def rights_of(config: UserConfig, *, grantee: str = "", role: str = "") -> list[str]:
    """Returns a phrase for each ACL entry that names a user, a token, ``@group`` or a role."""
    return [
        f"{grant.grantee} has {grant.role} on {grant.path}"
        for grant in sorted(g for g in config.grants if grantee == g.grantee or role == g.role)
    ]


def _is_on(grant: Grant, path: str) -> bool:
    return f"{grant.path}/".startswith(f"{path}/")


def _without_member(pool: Pool, path: str) -> Pool:
    match path.split("/"):
        case ["", "vms", vmid]:
            return replace(pool, vms=pool.vms - {int(vmid)})
        case ["", "storage", name]:
            return replace(pool, storages=pool.storages - {name})
    return pool


def users_of_realm(config: UserConfig, realm: str) -> list[str]:
    """Returns the ids of a realm's users."""
    return sorted(name for name in config.users if name.endswith(f"@{realm}"))


def disable_users(config: UserConfig, names: Iterable[str]) -> UserConfig:
    """Disable users, and so their tokens too."""
    disabled = {name: replace(config.users[name], enable=False) for name in names}
    return replace(config, users={**config.users, **disabled}) if disabled else config


def remove_pool(config: UserConfig, name: str) -> UserConfig:
    """Remove an empty pool and the permissions on it."""
    pool = require_pool(config, name)
    if pool.vms or pool.storages or any(other.startswith(f"{name}/") for other in config.pools):
        raise Conflict(f"pool '{name}' is not empty; remove its members and the pools in it first").because(
            ErrorCode.POOL_NOT_EMPTY, pool=name
        )
    return without_rights_on(replace(config, pools=_without(config.pools, name)), f"/pool/{name}")


def no_user(name: str) -> str:
    """Returns the error message for a missing user. Clients know either its beginning or its end."""
    return f"no such user ('{name}'): it does not exist"


def require_user(config: UserConfig, name: str) -> User:
    """Returns a user. Raises ``KvorumError`` if it does not exist."""
    return _require_entry(config.users, name, no_user(name))


def require_token(config: UserConfig, user: str, name: str) -> Token:
    """Returns a token of a user. Raises ``KvorumError`` if it does not exist."""
    return _require_entry(
        require_user(config, user).tokens,
        name,
        f"no such token '{name}' for user '{user}': it does not exist",
    )


def require_group(config: UserConfig, name: str) -> Group:
    """Returns a group. Raises ``KvorumError`` if it does not exist."""
    return _require_entry(config.groups, name, f"group '{name}' does not exist")


def require_pool(config: UserConfig, name: str) -> Pool:
    """Returns a pool. Raises ``KvorumError`` if it does not exist."""
    return _require_entry(config.pools, name, f"pool '{name}' does not exist")


def _require_entry[T](table: Mapping[str, T], name: str, message: str) -> T:
    entry = table.get(name)
    if entry is None:
        raise KvorumError(message)
    return entry


def _require_grantee(config: UserConfig, grantee: str) -> None:
    user, _, token = grantee.partition("!")
    if grantee.startswith("@"):
        if grantee[1:] not in config.groups:
            raise ParameterError({"groups": f"group '{grantee[1:]}' does not exist"})
    elif token:
        require_token(config, user, token)
    elif user not in config.users:
        raise ParameterError({"users": f"no such user ('{user}')"})


def _without[T](table: Mapping[str, T], name: str) -> dict[str, T]:
    return {key: value for key, value in table.items() if key != name}
