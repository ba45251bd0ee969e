"""Declares the files in /etc/pve that hold the settings and the state of HA."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import partial

from kvorum.cluster.votes import taken_from_ha
from kvorum.core.entry_checks import Named
from kvorum.core.guest_types import GuestType
from kvorum.core.plain_text import lines
from kvorum.core.sections import Section, SectionFile
from kvorum.ha.daemons import late_resets, records, taken, waivers
from kvorum.ha.daemons.fence_agents import secret_path
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.ha.manager import status_file
from kvorum.ha.manager.orders import MaintenanceOrder, OffOrder, RecoveredOrder, ResourceOrder, parse_order
from kvorum.ha.model import Move, sid_of
from kvorum.ha.settings import checks, config
from kvorum.ha.settings.changes import COMMANDS
from kvorum.ha.settings.config import FENCING, GROUPS, RESOURCES, RULES, HaFile
from kvorum.ha.status import failures
from kvorum.store.cluster_files import (
    ClusterFile,
    Listed,
    NodeOptions,
    RemovedGuest,
    RemovedNode,
    change_sections,
    rename_in_json,
)


def _parser(path: str) -> Callable[[str], SectionFile]:
    return lambda text: HaFile.parse(path, text).file


_RULE_REMOVED = "HA rule '{id}' was only for node '{node}' and was removed"
_RULE_NODES = NodeOptions(("nodes",), _RULE_REMOVED, _parser(RULES))
_GROUP_NODES = NodeOptions(("nodes",), _RULE_REMOVED, _parser(GROUPS))
_FENCED_NODE = NodeOptions(
    ("node",), "fence device '{id}' was for node '{node}' and was removed", _parser(FENCING)
)


def _sids(guest: RemovedGuest) -> list[str]:
    """Returns the resource ids of both types, so that no later guest with this id inherits an entry."""
    return [sid_of(guest.vmid, type) for type in GuestType]


def _remove_resource(text: str, guest: RemovedGuest) -> str:
    def change(resource: Section) -> Section | None:
        return None if f"{resource.type}:{resource.id}" in _sids(guest) else resource

    return change_sections(text, change, _parser(RESOURCES))


def _remove_from_rules(text: str, guest: RemovedGuest) -> str:
    for sid in _sids(guest):
        text = change_sections(text, partial(config.without_member, sid=sid), _parser(RULES))
    return text


def _remove_fence_devices(text: str, node: RemovedNode) -> str:
    """Remove the devices that switch the node off, and their secrets."""
    new = _FENCED_NODE.remove(text, node)
    before, after = ({device.id for device in _FENCED_NODE.parse(each).sections} for each in (text, new))
    for device in sorted(before - after):
        node.edit.delete(secret_path(device))
    return new


def _rename_in_status(text: str, old: str, new: str) -> str:
    text = re.sub(rf'("cmd":\s*"(?:migrate|relocate) [^\s"]+ ){re.escape(old)}"', rf'\g<1>{new}"', text)
    fields = ("node", "target", "master_node", "maintenance_node", "failed_nodes", "avoided_nodes")
    return rename_in_json(text, old, new, fields=fields, keyed_fields=("node_status", "node_request"))


def _remove_from_status(text: str, node: RemovedNode) -> str:
    try:
        status = json.loads(text)
    except ValueError:
        return text
    changed = False
    if isinstance(status, dict):
        for value in status.values():
            if isinstance(value, dict) and value.pop(node.name, None) is not None:
                changed = True
    return json.dumps(status) if changed else text


def _subjects(line: str) -> tuple[str, str]:
    """Returns the resource and the node that a queued order names. Either may be empty."""
    try:
        order = parse_order(line)
    except ValueError:
        return "", ""
    match order:
        case ResourceOrder(sid, action):
            return sid, action.target if isinstance(action, Move) else ""
        case RecoveredOrder(sid):
            return sid, ""
        case MaintenanceOrder(node) | OffOrder(node):
            return "", node
    return "", ""


def _rename_in_orders(text: str, old: str, new: str) -> str:
    return "".join(
        new.join(line.rsplit(old, 1)) if _subjects(line)[1] == old else line for line in lines(text)
    )


def _remove_node_orders(text: str, node: RemovedNode) -> str:
    return "".join(line for line in lines(text) if _subjects(line)[1] != node.name)


def _remove_guest_orders(text: str, guest: RemovedGuest) -> str:
    return "".join(line for line in lines(text) if _subjects(line)[0] not in _sids(guest))


FILES = (
    ClusterFile(
        RESOURCES,
        check=partial(checks.problems, RESOURCES),
        lists=(Listed("/cluster/ha/resources", "sid"),),
        report=str,
        defines={
            Named.HA_RESOURCE: lambda text: config.resources(HaFile.parse(RESOURCES, text or "")).entries
        },
        remove_guest=_remove_resource,
    ),
    ClusterFile(
        RULES,
        check=partial(checks.problems, RULES),
        lists=(Listed("/cluster/ha/rules", "rule"),),
        report=str,
        rename_node=_RULE_NODES.rename,
        remove_node=_RULE_NODES.remove,
        remove_guest=_remove_from_rules,
    ),
    ClusterFile(
        GROUPS,
        check=partial(checks.problems, GROUPS),
        lists=(Listed("/cluster/ha/groups", "group"),),
        defines={Named.HA_GROUP: lambda text: config.groups(HaFile.parse(GROUPS, text or "")).entries},
        rename_node=_GROUP_NODES.rename,
        remove_node=_GROUP_NODES.remove,
    ),
    ClusterFile(
        FENCING,
        check=partial(checks.problems, FENCING),
        lists=(Listed("/kvorum/cluster/ha/fence-devices", "device"),),
        rename_node=_FENCED_NODE.rename,
        remove_node=_remove_fence_devices,
    ),
    ClusterFile(secret_path("{name}")),
    # The manager itself drops a guest from its status when the guest leaves ha/resources.cfg.
    ClusterFile(status_file.FILE, rename_node=_rename_in_status, remove_node=_remove_from_status),
    ClusterFile(
        COMMANDS,
        rename_node=_rename_in_orders,
        remove_node=_remove_node_orders,
        remove_guest=_remove_guest_orders,
    ),
    ClusterFile(taken_from_ha.path("{vmid}")),
    ClusterFile(records.path("{node}")),
    ClusterFile(late_resets.path("{node}")),
    ClusterFile(waivers.path("{node}")),
    # Not {vmid}: a mark must outlive its guest's destruction, or the old node would resume that guest.
    ClusterFile(taken.path("{node}", "{name}")),
    ClusterFile(shutdown_record_path("{node}")),
    ClusterFile(failures.FILE, remove_guest=failures.without_guest),
)
