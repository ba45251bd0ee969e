"""Checks permissions against the current user.cfg. Whatever is not granted is denied."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from kvorum.api.access.files import user_cfg
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.api.access.rights.permissions import NOTHING, Permissions, Privileges, active
from kvorum.api.access.rights.privileges import AREAS
from kvorum.api.access.signing import Clock, wall_clock
from kvorum.api.declaration import Authority, Identity
from kvorum.core.memo import Memo
from kvorum.store import File, Store


class AccessAuthority(Authority):
    """The permission checker that all daemons use. It parses user.cfg again only when the file changes."""

    def __init__(self, store: Store, clock: Clock = wall_clock) -> None:
        self._store = store
        self._clock = clock
        self._permissions = Memo(_permissions)

    @property
    def config(self) -> UserConfig:
        """The current user.cfg, parsed again only when its content changes."""
        return self._current_permissions().config

    def active(self, name: str) -> bool:
        """Returns whether a user or token (``user@realm!token``) exists, is enabled and has not expired."""
        return active(self.config, name, self._clock())

    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return privilege in self.permissions(identity, path)

    def rights(self, identity: Identity) -> Callable[[str, str], bool]:
        if identity.node is not None:
            return lambda path, privilege: False
        permissions = self._current_permissions().of(identity.name, self._clock()).permissions
        return lambda path, privilege: privilege in permissions(path)

    def permissions(self, identity: Identity, path: str) -> Privileges:
        """Returns all privileges of a caller on a path."""
        if identity.node is not None:
            return NOTHING  # a node's ticket gives no privileges of a user
        return self._current_permissions().of(identity.name, self._clock()).permissions(path)

    def named_paths(self, identity: Identity) -> frozenset[str]:
        """Returns the paths of the caller's ACL entries, including the entries of the caller's groups.

        If the caller has privileges on a pool, the paths of the pool's guests and storages are included too.
        """
        return self._current_permissions().of(identity.name, self._clock()).named_paths()

    def grants(self, identity: Identity) -> object:
        return self._current_permissions().of(identity.name, self._clock()).granted

    def groups(self, user: str) -> frozenset[str] | None:
        return self.config.groups_of(user) if user in self.config.users else None

    def _current_permissions(self) -> Permissions:
        return self._permissions.of(self._store.read(user_cfg.FILE))


def _permissions(file: File | None) -> Permissions:
    return Permissions(UserConfig.parse(file.text if file is not None else ""))


def capabilities(authority: Authority, identity: Identity) -> Mapping[str, Mapping[str, int]]:
    """Returns the ``cap`` field of a login response, which tells the web page what the caller may do.

    The field maps each area of the web page (see ``AREAS``) to the caller's privileges in that area. For
    example, ``{"vms": {"VM.Audit": 1}}`` means that the caller has VM.Audit on ``/vms``.
    """
    return {
        area: {name: 1 for name in names if authority.allowed(identity, path, name)}
        for area, (path, names) in AREAS.items()
    }
