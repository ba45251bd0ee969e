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
    """Requires any logged-in user. The method itself must check or filter what the user may access."""


@dataclass(frozen=True, slots=True)
class RootOnly(Requirement):
    """Requires the user ``root@pam``. Its API tokens are refused."""


@dataclass(frozen=True, slots=True)
class NodeOnly(Requirement):
    """Requires another node of the cluster, with a node ticket. Users are refused."""


@dataclass(frozen=True, slots=True)
class Privilege(Requirement):
    """Requires all of the privileges on a path such as ``/vms/{vmid}``, or with ``any_of`` one of them.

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
    """Requires that the parameter ``userid`` names the caller. An API token does not count as its user."""


@dataclass(frozen=True, slots=True)
class RealmPrivilege(Requirement):
    """Requires a privilege on ``/access/realm/REALM``, for the realm of the user that ``userid`` names."""

    name: str


class GroupsGiven(enum.Enum):
    """Says how ``UserPrivilege`` treats the method's parameter ``groups``."""

    IGNORED = "ignored"
    CREATE = "create"
    """``groups`` lists the groups of a new user. The caller needs the privilege on each of them."""
    UPDATE = "update"
    """Like ``CREATE``, and the privilege is also needed on one of the user's current groups."""


@dataclass(frozen=True, slots=True)
class UserPrivilege(Requirement):
    """Requires one of the privileges on ``/access/groups``, or on a group of the user in ``userid``."""

    names: tuple[str, ...]
    groups: GroupsGiven = GroupsGiven.IGNORED

    def __init__(self, *names: str, groups: GroupsGiven = GroupsGiven.IGNORED) -> None:
        object.__setattr__(self, "names", names)
        object.__setattr__(self, "groups", groups)


@dataclass(frozen=True, slots=True)
class RightsOn(Requirement):
    """Requires the right to change the permissions on the ACL path that ``parameter`` contains.

    The caller needs Permissions.Modify on that path, or the privilege that allocates such objects, such as
    VM.Allocate. A caller with only the allocating privilege may grant only privileges that it has itself; the
    method must check that.
    """

    parameter: str = "path"


@dataclass(frozen=True, slots=True)
class AllOf(Requirement):
    """Requires all of several requirements."""

    parts: tuple[Requirement, ...]


@dataclass(frozen=True, slots=True)
class AnyOf(Requirement):
    """Requires at least one of several requirements."""

    parts: tuple[Requirement, ...]
