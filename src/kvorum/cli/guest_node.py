"""Sends a command to the node of the guest that it names, and replaces a guest's name by its id.

pvedaemon forwards a request for another node, so a command only has to put that node into the path.
"""

from __future__ import annotations

import re
from typing import Any

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CallRefused, CommandFailure, DaemonSilent
from kvorum.cli.table import Entry

Parameters = dict[str, str | list[str]]

NOT_GIVEN = ""
"""The value of ``node`` until ``requests`` has chosen one."""
_TYPES = {"qm": "qemu", "pct": "lxc", "pvesr": ""}
NOT_FOLLOWING = frozenset(
    {
        *("qm create", "qm import", "qm importovf", "qm launch", "pct create", "pct launch", "pct restore"),
        *("qm disk cleanup", "qm disk leftovers", "pct cleanup", "pct leftovers"),
    }
)
"""The commands whose id is that of a new guest, or of what a guest has left on this node."""
DESTROYING = frozenset(
    {
        *("qm delsnapshot", "qm destroy", "qm disk unlink", "qm rollback"),
        *("pct delsnapshot", "pct destroy", "pct revert-image", "pct rollback", "pct update-image"),
        *("pvesr delete", "pvesr delete-copy", "pvesr recover", "pvesr rollback"),
    }
)
"""The commands that always need the id. A name may have passed to another guest."""
_MOUNTING = ("pct mount", "pct unmount")
"""Their folder is a local path. A mount also stays here when its container fails over."""
_FILES = ("dumpdir", "file", "ostemplate", "script", "source", "tmpdir")
_DEVICE_PATH = r"(?:^|,)(?:(?:file|import-from|path|volume)=)?/"


def requests(client: Client, entry: Entry, parameters: Parameters, here: str) -> list[Parameters]:
    """Returns the parameters of each request that a command must send, with ids and with the node.

    Only ``vzdump`` may need several requests. A node that the user has given stays. Raises
    ``CommandFailure`` for a name that is unknown, ambiguous or not allowed.
    """
    if entry.program == "vzdump":
        return _backups(client, parameters, here)
    command, key = f"{entry.program} {entry.name}", _guest_parameter(entry, parameters)
    result, node = dict(parameters), here
    if key:
        guest, dash, job = str(result[key]).rpartition("-") if key == "id" else (str(result[key]), "", "")
        if not guest.isdigit() or _needs_node(entry, parameters):
            vmid, node = _locate(client, guest, here, _TYPES.get(entry.program, ""))
            if not guest.isdigit() and _destroys(command, parameters):
                raise CommandFailure(f"this destroys data, so give the id of '{guest}', which is {vmid}")
            result[key] = f"{vmid}{dash}{job}"
    if not _needs_node(entry, parameters):
        return [result]
    if key and command == "pvesr boot-test":
        found: Any = client.call("GET", f"/cluster/replication/{quote(str(result[key]))}")
        node = found["target"]
    is_local = command in _MOUNTING or _has_local_path(parameters)
    return [{**result, "node": here if is_local else node}]


def _guest_parameter(entry: Entry, parameters: Parameters) -> str:
    """Returns the name of the parameter that names an existing guest, or "" if there is none."""
    command = f"{entry.program} {entry.name}"
    if (entry.program not in _TYPES and command != "pvecm changes") or command in NOT_FOLLOWING:
        return ""
    if entry.program == "pvesr" and re.fullmatch(r".+-[0-9]+", str(parameters.get("id"))):
        return "id"
    return next((key for key in ("vmid", "guest") if parameters.get(key)), "")


def _needs_node(entry: Entry, parameters: Parameters) -> bool:
    return parameters.get("node") == NOT_GIVEN or (entry.method.verb == "LOCAL" and "vmid" in entry.arguments)


def _locate(client: Client, guest: str, here: str, type: str = "") -> tuple[str, str]:
    """Returns a guest's id, and the node to ask."""
    question = {"guest": guest, "type": type} if type else {"guest": guest}
    try:
        found: Any = client.call("GET", "/kvorum/cluster/locate", question)
    except DaemonSilent:
        if guest.isdigit():
            return guest, here  # 'pct enter' works without pvedaemon, and the others report it
        raise
    except CallRefused as refusal:
        if guest.isdigit() and refusal.code == 501:
            return guest, here  # an upgrade replaces the commands before it restarts pvedaemon
        raise
    return str(found["vmid"]), found["node"]


def _destroys(command: str, parameters: Parameters) -> bool:
    deleted = str(parameters.get("delete", "")).lower()
    if command in ("qm set", "pct set"):  # other volumes only become unused
        return "unused" in deleted or (bool(deleted) and parameters.get("force", "0") != "0")
    if command in ("pvesr disable", "pvesr enable", "pvesr update"):  # the target may keep fewer replicas
        return "points" in deleted or not {"points", "prune-points", "remove_job"}.isdisjoint(parameters)
    if command in ("qm timeline", "pct timeline"):
        return "go-back" in parameters or "delete" in parameters
    return command in DESTROYING or (command == "pct fsck" and parameters.get("force", "0") != "0")


def _has_local_path(parameters: Parameters) -> bool:
    """Returns whether a parameter names a file or a device. On another node, its path is something else."""
    return any(
        isinstance(value, str) and "/" in value and re.search(_DEVICE_PATH, value)
        for name, value in parameters.items()
        if name in (*_FILES, "cdrom", "rootfs") or name[-1:].isdigit()
    )


def _backups(client: Client, parameters: Parameters, here: str) -> list[Parameters]:
    """Returns one request of ``vzdump`` for each node that has some of the named guests."""
    named = re.findall(r"[^\s,;]+", ",".join(parameters.get("vmid", ())))
    fixed = str(parameters["node"]) or here
    if not named:
        return [{**parameters, "node": fixed}]
    is_local = (
        parameters["node"] != NOT_GIVEN
        or "job-id" in parameters
        or any(parameters.get(flag, "0") != "0" for flag in ("all", "stdout", "stop"))
        or _has_local_path(parameters)
    )
    by_node: dict[str, list[str]] = {}
    for guest in named:
        vmid, node = (guest, here) if is_local and guest.isdigit() else _locate(client, guest, here)
        by_node.setdefault(fixed if is_local else node, []).append(vmid)
    return [{**parameters, "node": node, "vmid": vmids} for node, vmids in by_node.items()]
