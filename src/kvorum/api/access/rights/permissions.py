"""Computes and caches a user's or token's privileges on a path, based on user.cfg. Does no I/O.

The rules follow the admin guide's chapter on user management:

- A path inherits the ACL entries of the paths above it, except for entries that don't propagate.
- More specific entries replace inherited ones. For example, a user's entries on ``/vms/100`` replace that
  user's entries on ``/vms``.
- On the same path, a user's own entries replace those of its groups. Entries of several groups are combined.
- ``NoAccess`` cancels all other roles on its path.
- Permissions on a pool are added to the permissions on each of its guests and storages. A guest or storage
  with ``NoAccess`` gets nothing from its pool. A nested pool such as ``a/b`` inherits from the pool ``a``.
- A token with privilege separation gets its permissions from its own entries, but never has more than its
  user. A token without privilege separation has all permissions of its user.
- ``root@pam`` may do everything. Disabled, expired or unknown users may do nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from types import MappingProxyType

from kvorum.api.access.files.user_cfg import Grant, Token, User, UserConfig
from kvorum.api.access.rights.privileges import PRIVILEGES
from kvorum.api.access.rights.roles import NO_ACCESS, all_roles
from kvorum.api.declaration import ROOT

Privileges = Mapping[str, bool]
"""The privileges on one path. A privilege's value is true if it also applies to the paths below."""

NOTHING: Privileges = MappingProxyType({})
EVERYTHING: Privileges = MappingProxyType(dict.fromkeys(sorted(PRIVILEGES), True))

_MAX_PATH_CHARACTERS = 512
"""A longer path names no object. It comes from a request, and must fill neither the stack nor the cache."""
_MAX_CACHED_PATHS = 50_000
_MAX_CACHED_PRINCIPALS = 1_000


class Permissions:
    """Evaluates one version of user.cfg."""

    def __init__(self, config: UserConfig) -> None:
        self.config = config
        self._roles = all_roles(config)
        self._pools = _pools_by_member(config)
        self._principals: dict[str, Principal] = {}

    def of(self, name: str, now: float) -> Principal:
        """Returns the permissions of ``user@realm`` or ``user@realm!token`` at ``now`` (Unix seconds)."""
        if not active(self.config, name, now):
            return Principal()
        principal = self._principals.get(name)
        if principal is None:
            if len(self._principals) >= _MAX_CACHED_PRINCIPALS:
                self._principals.clear()
            principal = self._principals[name] = self._principal(name)
        return principal

    def _principal(self, name: str) -> Principal:
        user, _, token = name.partition("!")
        if user == ROOT:
            owner = Principal(everything=True)
        else:
            names = frozenset({user})
            groups = frozenset(f"@{group}" for group in self.config.groups_of(user))
            owner = self._principal_from_acl(names, groups)
        if not token or not self.config.users[user].tokens[token].privsep:
            return owner
        token_principal = self._principal_from_acl(frozenset({name}), frozenset())
        token_principal.limit = owner
        return token_principal

    def _principal_from_acl(self, names: frozenset[str], groups: frozenset[str]) -> Principal:
        levels: dict[str, _Level] = {}
        for grant in self.config.grants:
            if grant.grantee in names or grant.grantee in groups:
                level = levels.setdefault(grant.path, _Level())
                (level.own if grant.grantee in names else level.groups).append(grant)
        return Principal(levels, self._roles, self._pools)


@dataclass(slots=True)
class _Level:
    """The ACL entries for a user on one path.

    ``own`` has the user's own entries, and ``groups`` has the entries of the user's groups.
    """

    own: list[Grant] = field(default_factory=list)
    groups: list[Grant] = field(default_factory=list)

    def effective_grants(self, *, inherited: bool) -> list[Grant]:
        for grants in (self.own, self.groups):
            if effective := [grant for grant in grants if grant.propagate or not inherited]:
                return effective
        return []


@dataclass(slots=True)
class _PathPrivileges:
    """The privileges on a path, before pool permissions are added and a token's limits are applied."""

    privileges: Privileges = field(default_factory=lambda: NOTHING)
    cancelled: bool = False
    """Whether ``NoAccess`` applies."""


class Principal:
    """The permissions of one user or token. ``Principal()`` without arguments has no permissions."""

    def __init__(
        self,
        levels: Mapping[str, _Level] | None = None,
        roles: Mapping[str, frozenset[str]] | None = None,
        pools: Mapping[str, frozenset[str]] | None = None,
        *,
        everything: bool = False,
    ) -> None:
        self._levels = levels or {}
        self._roles = roles or {}
        self._pools = pools or {}
        self._everything = everything
        self.limit: Principal | None = None
        """The permissions of the token's user, if this is a token with privilege separation.

        The token never has more permissions than these.
        """
        self._inherited: dict[str, _PathPrivileges] = {}
        self._cache: dict[str, Privileges] = {}

    def permissions(self, path: str) -> Privileges:
        """Returns the privileges on a normalized path such as ``/vms/100``."""
        if self._everything:
            return EVERYTHING
        if not self._levels or len(path) > _MAX_PATH_CHARACTERS:
            return NOTHING
        privileges = self._cache.get(path)
        if privileges is None:
            if len(self._cache) >= _MAX_CACHED_PATHS:
                self._cache.clear()
                self._inherited.clear()
            privileges = self._cache[path] = self._limited(path)
        return privileges

    def named_paths(self) -> frozenset[str]:
        """Returns the paths on which this user or token has ACL entries.

        The paths of a pool's members are included if the user or token has privileges on that pool. For a
        token, the result also includes the paths of its user.
        """
        members = {
            member
            for member, pools in self._pools.items()
            if any(self._on_path(f"/pool/{p}").privileges for p in pools)
        }
        paths = frozenset(self._levels) | members
        return paths | self.limit.named_paths() if self.limit is not None else paths

    @cached_property
    def granted(self) -> Mapping[str, Privileges]:
        """The privileges on the root and on each named path. Those on all other paths follow from them."""
        return {path: self.permissions(path) for path in {"/", *self.named_paths()}}

    def _limited(self, path: str) -> Privileges:
        privileges = self._with_pools(path)
        if self.limit is None:
            return privileges
        owner = self.limit.permissions(path)
        return {name: propagates and owner[name] for name, propagates in privileges.items() if name in owner}

    def _with_pools(self, path: str) -> Privileges:
        direct = self._on_path(path)
        pools = self._pools.get(path)
        if not pools or direct.cancelled:
            return direct.privileges
        merged = dict(direct.privileges)
        for pool in pools:
            for name, propagates in self._on_path(f"/pool/{pool}").privileges.items():
                merged[name] = merged.get(name, False) or propagates
        return merged

    def _on_path(self, path: str) -> _PathPrivileges:
        level = self._levels.get(path)
        if level is not None and (grants := level.effective_grants(inherited=False)):
            return self._combine(grants)
        return self._inherited_from(_parent(path)) if path != "/" else _PathPrivileges()

    def _inherited_from(self, path: str) -> _PathPrivileges:
        """Returns the privileges that propagate from ``path`` to the paths below."""
        inherited = self._inherited.get(path)
        if inherited is None:
            level = self._levels.get(path)
            grants = level.effective_grants(inherited=True) if level is not None else []
            if grants:
                inherited = self._combine(grants)
            elif path == "/":
                inherited = _PathPrivileges()
            else:
                inherited = self._inherited_from(_parent(path))
            self._inherited[path] = inherited
        return inherited

    def _combine(self, grants: Iterable[Grant]) -> _PathPrivileges:
        privileges: dict[str, bool] = {}
        for grant in grants:
            if grant.role == NO_ACCESS:
                return _PathPrivileges(cancelled=True)
            for name in self._roles.get(grant.role, ()):
                privileges[name] = privileges.get(name, False) or grant.propagate
        return _PathPrivileges(privileges)


def active(config: UserConfig, name: str, now: float) -> bool:
    """Returns whether a user or token exists, is enabled and has not expired at ``now`` (Unix seconds)."""
    user_name, separator, token_name = name.partition("!")
    user = config.users.get(user_name)
    if user is None or not (user_name == ROOT or (_is_unexpired(user, now) and user.enable)):
        return False
    if not separator:
        return True
    token = user.tokens.get(token_name)
    return token is not None and _is_unexpired(token, now)


def _is_unexpired(holder: User | Token, now: float) -> bool:
    return not holder.expire or holder.expire > now


def _parent(path: str) -> str:
    return path.rpartition("/")[0] or "/"


def _pools_by_member(config: UserConfig) -> Mapping[str, frozenset[str]]:
    """Returns the pools of each guest and storage. The keys are ACL paths such as ``/vms/100``."""
    pools: dict[str, frozenset[str]] = {}
    for name, pool in config.pools.items():
        paths = [f"/vms/{vmid}" for vmid in pool.vms] + [f"/storage/{storage}" for storage in pool.storages]
        for path in paths:
            pools[path] = pools.get(path, frozenset()) | {name}
    return pools
