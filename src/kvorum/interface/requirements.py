"""The requirements that a method can declare: who may call it. ``permission`` checks them."""

from __future__ import annotations

import enum
from dataclasses import dataclass


class Requirement:
    """The condition that a caller must meet."""


@dataclass(frozen=True, slots=True)
class Anyone(Requirement):
    """No login is needed."""


@dataclass(frozen=True, slots=True)
class LoggedIn(Requirement):
    """Any user who is logged in. The method itself filters what it shows."""


@dataclass(frozen=True, slots=True)
class RootOnly(Requirement):
    """``root@pam`` itself, not one of its API tokens."""


@dataclass(frozen=True, slots=True)
class NodeOnly(Requirement):
    """Another node of the cluster with a node ticket, never a user."""


@dataclass(frozen=True, slots=True)
class Privilege(Requirement):
    """All of the privileges on a path such as ``/vms/{vmid}``, or one of them with ``any_of``.

    With ``require_param``, the requirement is met only if that parameter was given.
    """

    path: str
    names: tuple[str, ...]
    any_of: bool = False
    require_param: str = ""

    def __init__(self, path: str, *names: str, any_of: bool = False, require_param: str = "") -> None:
        object.__setattr__(self, "path", path)
        object.__setattr__(self, "names", names)
        object.__setattr__(self, "any_of", any_of)
        object.__setattr__(self, "require_param", require_param)


@dataclass(frozen=True, slots=True)
class OwnUser(Requirement):
    """The parameter ``userid`` is the caller. A token is not the same as its user."""


@dataclass(frozen=True, slots=True)
class RealmPrivilege(Requirement):
    """A privilege on ``/access/realm/REALM``, for the realm of the user in the parameter ``userid``."""

    name: str


class GroupsGiven(enum.Enum):
    """The meaning of a parameter ``groups`` for ``UserPrivilege``."""

    IGNORED = "ignored"
    CREATE = "create"
    """The new groups of the user. The privilege is needed on each of them."""
    UPDATE = "update"
    """Like ``CREATE``, and the privilege is also needed on one of the user's current groups."""


@dataclass(frozen=True, slots=True)
class UserPrivilege(Requirement):
    """One of the privileges on ``/access/groups``, or on a group of the user in ``userid``."""

    names: tuple[str, ...]
    groups: GroupsGiven = GroupsGiven.IGNORED

    def __init__(self, *names: str, groups: GroupsGiven = GroupsGiven.IGNORED) -> None:
        object.__setattr__(self, "names", names)
        object.__setattr__(self, "groups", groups)


@dataclass(frozen=True, slots=True)
class RightsOn(Requirement):
    """The right to change permissions on the path in a parameter.

    This needs Permissions.Modify on that path, or the privilege to allocate such objects. A caller with only
    the latter can't grant more than it has; the method checks this.
    """

    parameter: str = "path"


@dataclass(frozen=True, slots=True)
class AllOf(Requirement):
    """All of several requirements."""

    parts: tuple[Requirement, ...]


@dataclass(frozen=True, slots=True)
class AnyOf(Requirement):
    """At least one of several requirements."""

    parts: tuple[Requirement, ...]
