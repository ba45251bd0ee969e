"""Defines the built-in roles and their privileges, following the admin guide's chapter on user management."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.api.access.rights.privileges import PRIVILEGES

NO_ACCESS = "NoAccess"
ADMINISTRATOR = "Administrator"


def _with_prefix(*prefixes: str) -> frozenset[str]:
    return frozenset(name for name in PRIVILEGES if name.startswith(prefixes))


_SYSTEM_ONLY = frozenset(
    (
        "Sys.PowerMgmt",
        "Sys.Modify",
        "Sys.Incoming",
        "Sys.AccessNetwork",
        "Realm.Allocate",
        "Permissions.Modify",
    )
)
"""The privileges that change the system or permissions. Administrator is the only built-in role with them."""

BUILT_IN: Mapping[str, frozenset[str]] = MappingProxyType(
    {
        ADMINISTRATOR: PRIVILEGES,
        NO_ACCESS: frozenset(),
        "PVEAdmin": PRIVILEGES - _SYSTEM_ONLY,
        "PVEAuditor": frozenset(name for name in PRIVILEGES if name.endswith(".Audit")),
        "PVEDatastoreAdmin": _with_prefix("Datastore."),
        "PVEDatastoreUser": frozenset(("Datastore.AllocateSpace", "Datastore.Audit")),
        "PVEMappingAdmin": _with_prefix("Mapping."),
        "PVEMappingUser": frozenset(("Mapping.Audit", "Mapping.Use")),
        "PVEPoolAdmin": _with_prefix("Pool."),
        "PVEPoolUser": frozenset(("Pool.Audit",)),
        "PVESDNAdmin": _with_prefix("SDN."),
        "PVESDNUser": frozenset(("SDN.Audit", "SDN.Use")),
        "PVESysAdmin": frozenset(("Sys.Audit", "Sys.Console", "Sys.Syslog")),
        "PVETemplateUser": frozenset(("VM.Audit", "VM.Clone")),
        "PVEUserAdmin": frozenset(("Group.Allocate", "Realm.AllocateUser", "User.Modify")),
        "PVEVMAdmin": _with_prefix("VM."),
        "PVEVMUser": frozenset(
            (
                "VM.Audit",
                "VM.Backup",
                "VM.Config.CDROM",
                "VM.Config.Cloudinit",
                "VM.Console",
                "VM.GuestAgent.Audit",
                "VM.PowerMgmt",
            )
        ),
    }
)


def all_roles(config: UserConfig) -> Mapping[str, frozenset[str]]:
    """Returns every role with its privileges. A role in user.cfg can't replace a built-in one."""
    custom = {name: role.privileges & PRIVILEGES for name, role in config.roles.items()}
    return {**custom, **BUILT_IN}
