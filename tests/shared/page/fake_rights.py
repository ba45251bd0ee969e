"""Permissions in the fake API: a user's privileges, and the real server's refusals."""

from __future__ import annotations

import re
from typing import Any

from aiohttp import web

Granted = dict[str, dict[str, int]]
"""Privileges by path. The value is 1 if they propagate."""

_GUEST = (
    "Allocate Audit Backup Clone Config.CDROM Config.CPU Config.Cloudinit Config.Disk Config.HWType "
    "Config.Memory Config.Network Config.Options Console Migrate PowerMgmt Replicate Snapshot "
    "Snapshot.Rollback GuestAgent.Audit"
)
_SYSTEM = "Sys.Audit Sys.Console Sys.Modify Sys.PowerMgmt Datastore.Audit Datastore.AllocateSpace "
_SYSTEM += "Datastore.Allocate Datastore.AllocateTemplate Sys.AccessNetwork Realm.AllocateUser User.Modify"
_SYSTEM += " Mapping.Audit Mapping.Modify Pool.Audit Pool.Allocate SDN.Audit SDN.Use SDN.Allocate"
EVERYTHING: Granted = {"/": dict.fromkeys([*(f"VM.{name}" for name in _GUEST.split()), *_SYSTEM.split()], 1)}
AUDITOR: Granted = {"/": {"Sys.Audit": 1, "VM.Audit": 1, "Datastore.Audit": 1, "Mapping.Audit": 1}}
VM_USER = ("VM.Audit", "VM.Backup", "VM.Console", "VM.PowerMgmt", "VM.Config.CDROM", "VM.Config.Cloudinit")
"""The privileges of the role PVEVMUser."""

_NEEDED = [
    (
        r"GET /(cluster/(status|config/.*)|kvorum/(quorum|links|"
        r"cluster/(?!backups|backup-plan|changes|deleted-guests|protection).*))",
        "/",
        "Sys.Audit",
    ),
    (r"GET /cluster/ha/.*", "/", "Sys.Audit"),
    (r"(POST|PUT|DELETE) /cluster/ha/.*", "/", "Sys.Console"),
    (r"GET /nodes/(?P<node>\w+)/status", "/nodes/{node}", "Sys.Audit"),
    (r"POST /nodes/\w+/storage/(?P<id>\w+)/upload", "/storage/{id}", "Datastore.AllocateTemplate"),
    (r"DELETE /nodes/\w+/storage/(?P<id>\w+)/.*", "/storage/{id}", "Datastore.Allocate"),
    (r"POST /nodes/\w+/qemu", "/vms", "VM.Allocate"),
    (r"GET /nodes/\w+/qemu/(?P<vmid>\d+)/migrate", "/vms/{vmid}", "VM.Migrate"),
    (r"GET /nodes/\w+/qemu/(?P<vmid>\d+)/.*", "/vms/{vmid}", "VM.Audit"),
    (r"POST /nodes/\w+/qemu/(?P<vmid>\d+)/status/.*", "/vms/{vmid}", "VM.PowerMgmt"),
    (r"POST /nodes/\w+/qemu/(?P<vmid>\d+)/(vnc|term)proxy", "/vms/{vmid}", "VM.Console"),
]


def may(granted: Granted, path: str, privilege: str) -> bool:
    """Returns whether a privilege is granted on the path.

    If ``granted`` has no entry for the path, the nearest parent with an entry decides.
    """
    if path in granted:
        return privilege in granted[path]
    return path != "/" and may(granted, path.rpartition("/")[0] or "/", privilege)


def refusal(granted: Granted, request: web.Request) -> str | None:
    """Returns the server's error message if a call is not allowed."""
    call = f"{request.method} {request.path.removeprefix('/api2/json')}"
    for pattern, template, privilege in _NEEDED:
        if match := re.fullmatch(pattern, call):
            path = template.format(**match.groupdict())
            return None if may(granted, path, privilege) else f"Permission check failed ({path}, {privilege})"
    return None


def visible_rows(granted: Granted, rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Returns the resources that a user may see."""
    paths = {"qemu": ("/vms/{vmid}", "VM.Audit"), "node": ("/nodes/{node}", "Sys.Audit")}
    paths["lxc"] = paths["qemu"]
    paths["storage"] = ("/storage/{storage}", "Datastore.Audit")
    return [row for row in rows if may(granted, paths[row["type"]][0].format(**row), paths[row["type"]][1])]
