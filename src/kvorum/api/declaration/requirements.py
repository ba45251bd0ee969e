"""Defines the requirements that say who may call a method. The module ``permission`` checks them."""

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
    """The caller must be the user ``root@pam``. Even root's API tokens are refused."""


@dataclass(frozen=True, slots=True)
class NodeOnly(Requirement):
    """The caller must be a cluster node that presents a node ticket. Users are refused."""


@dataclass(frozen=True, slots=True)
class Privilege(Requirement):
    """Requires privileges on a path such as ``/vms/{vmid}``.

    The caller needs all of the named privileges. With ``any_of``, one of them is enough. If ``require_param``
    names a parameter, the request must also contain that parameter.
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
    """Requires that the parameter ``userid`` names the caller. A call with an API token is refused."""


@dataclass(frozen=True, slots=True)
class RealmPrivilege(Requirement):
    """Requires a privilege on ``/access/realm/REALM``. REALM is taken from the parameter ``userid``."""

    name: str


class GroupsGiven(enum.Enum):
    """Says how ``UserPrivilege`` treats the method's parameter ``groups``."""

    IGNORED = "ignored"
    CREATE = "create"
    """The parameter ``groups`` lists the groups of a new user.

    The caller must have the required privilege on each of these groups.
    """
    UPDATE = "update"
    """The parameter ``groups`` lists the new groups of an existing user.

    The caller must have the required privilege on each new group, and on one of the user's current groups.
    """


@dataclass(frozen=True, slots=True)
class UserPrivilege(Requirement):
    """Requires a privilege over the user named in the parameter ``userid``.

    The caller needs any one of the named privileges, either on ``/access/groups`` or on one of that user's
    groups.
    """

    names: tuple[str, ...]
    groups: GroupsGiven = GroupsGiven.IGNORED

    def __init__(self, *names: str, groups: GroupsGiven = GroupsGiven.IGNORED) -> None:
        object.__setattr__(self, "names", names)
        object.__setattr__(self, "groups", groups)


@dataclass(frozen=True, slots=True)
class RightsOn(Requirement):
    """Requires the right to change the permissions on an ACL path.

    ``parameter`` names the method's parameter that holds the path. The caller needs Permissions.Modify on
    that path, or the privilege to create the kind of object that the path names (VM.Allocate for
    ``/vms/100``).

    Callers without Permissions.Modify may only grant privileges that they have themselves. The method must
    check this limit.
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
