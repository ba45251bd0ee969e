"""Finds out which QEMU block node a disk currently uses.

When a guest starts, each disk uses the block node ``drive-KEY``, such as ``drive-scsi0``. If the disk is
moved while the guest runs, it gets a new block node. QEMU can't rename block nodes. So with each move, the
name alternates between ``drive-KEY`` and ``drive-KEY-moved``.

``query-block`` reports which block node is in use. Its answer identifies a virtio disk by the QOM path of its
back end, and any other disk by its device id. With SeaBIOS, no device uses ``efidisk0``. That disk can't be
moved while the guest runs, so it keeps its first block node.

A guest with a synchronous replica has a *switch* above each disk's block node: a ``raw`` node whose child can
change while a backup reads through it. QEMU takes snapshots and starts mirror jobs only on a node without
such a parent, so these operations call ``uncovered``.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from kvorum.core.guest_errors import GuestError, StillInSync
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.sync_nodes import Node, Part, raw
from kvorum.storage.images.protocol import RbdAddress

_LOG_FILTER = "log-filter-"
"""A block node that only a QEMU from before two upgrades can have. No reader can work around it."""
_SWITCH = "sync-"
_DEVICES = {"efidisk0": "/machine/system.flash1"}


def names(key: str) -> tuple[str, str]:
    """Returns the two possible names of a disk's block node."""
    return node_name(key), f"{node_name(key)}-moved"


async def query_nodes(monitor: Monitor) -> Mapping[str, Mapping[str, Any]]:
    """Returns all block nodes of a QEMU by name."""
    nodes = await monitor.execute("query-named-block-nodes", {"flat": True})
    return {str(node["node-name"]): node for node in nodes}


async def current(monitor: Monitor, key: str) -> str:
    """Returns the name of a disk's current block node. Raises ``GuestError`` if QEMU has no such disk."""
    return str((await _inserted(monitor, key))["node-name"])


async def uncovered(monitor: Monitor, key: str) -> str:
    """Like ``current``, for a command that changes or mirrors the disk. It first removes the disk's switch.

    Raises ``StillInSync`` while the disk is in sync, and ``GuestError`` while it is inactive.
    """
    node = await _inserted(monitor, key)
    if _is_inactive(node):  # QEMU would abort at a write to the image
        raise GuestError(
            f"{key} is inactive in QEMU, as during a migration or a hibernation; wait until that has ended, "
            "or resume the VM, then try again"
        )
    top = _inserted_in(await monitor.execute("query-block"), key)
    if top is None or not top["node-name"].startswith(_SWITCH):
        return str(node["node-name"])
    if Part.QUORUM + key in await query_nodes(monitor):
        raise StillInSync(f"{key} is still connected to its synchronous replica; try again")
    disk = str(top["node-name"]).removeprefix(_SWITCH)
    await monitor.execute("qom-set", set_drive_arguments(key, disk))
    await monitor.execute("blockdev-del", {"node-name": switch_name(disk)})
    return disk


async def has_inactive_disk(monitor: Monitor) -> bool:
    """Returns whether QEMU has given up a disk, or has not taken it yet, as in a migration."""
    nodes = await query_nodes(monitor)
    return any(_is_inactive(node) for name, node in nodes.items() if name.startswith(node_name("")))


def _is_inactive(node: Mapping[str, Any]) -> bool:
    return not node.get("active", True)  # QEMU tells this since 10.0


async def add_switches(monitor: Monitor, keys: Collection[str]) -> dict[str, str]:
    """Give each disk a switch, unless it has one. Returns the disks' block nodes. Raises ``GuestError``."""
    disks, devices, nodes = {}, await monitor.execute("query-block"), await query_nodes(monitor)
    for key in keys:
        top = (_inserted_in(devices, key) or {}).get("node-name")
        if top in names(key):
            if stale := below_switch(nodes, key):  # left by an interrupted call
                await monitor.execute("blockdev-del", {"node-name": switch_name(stale)})
            await monitor.execute("blockdev-add", switch(top, top))
            await monitor.execute("qom-set", set_drive_arguments(key, switch_name(top)))
        disks[key] = top if top in names(key) else below_switch(nodes, key)
        if not disks[key]:
            raise GuestError(f"{key} is in use by another operation, or the running VM has no such disk")
    return disks


def switch_name(disk: str) -> str:
    """Returns the name of the switch above the block node ``disk``."""
    return _SWITCH + disk


def switch(disk: str, child: str) -> Node:
    """Returns the options of the switch above the block node ``disk``, pointing at ``child``."""
    return raw(switch_name(disk), child)


def below_switch(nodes: Collection[str], key: str) -> str:
    """Returns the block node of a disk if it has a switch among ``nodes``, or else ""."""
    return next((name for name in names(key) if switch_name(name) in nodes), "")


def disk_node(nodes: Collection[str], key: str) -> str:
    """Returns the block node that holds a disk's data, ignoring all above it. Raises ``GuestError``."""
    for name in names(key):
        if name in nodes:
            return name
    raise GuestError(f"QEMU no longer has the disk '{key}'")


def base_node(nodes: Collection[str], key: str) -> str:
    """Returns the block node on which the lowest filter lies: the disk's switch, or else the disk."""
    disk = below_switch(nodes, key)
    return switch_name(disk) if disk else disk_node(nodes, key)


def set_drive_arguments(key: str, node: str) -> dict[str, object]:
    """Returns the arguments of the ``qom-set`` that makes a disk's device use another block node."""
    return {"path": _DEVICES.get(key, f"/machine/peripheral/{key}"), "property": "drive", "value": node}


async def inserted(monitor: Monitor, keys: Collection[str]) -> dict[str, Mapping[str, Any]]:
    """Returns the ``inserted`` entry of ``query-block`` for each disk in ``keys``, below its switch.

    Raises ``GuestError`` if QEMU lacks one of the disks.
    """
    devices = await monitor.execute("query-block")
    disks = {}
    for key in keys:
        disk = _inserted_in(devices, key)
        if disk is None and key == "efidisk0":
            disk = (await query_nodes(monitor)).get(node_name(key))
        if disk is not None and disk["node-name"].startswith(_SWITCH):
            disk = (await query_nodes(monitor))[disk["node-name"].removeprefix(_SWITCH)]
        if disk is None:
            raise GuestError(
                f"the running VM has no disk '{key}'; if its configuration has one, stop and start the VM"
            )
        if disk["node-name"].startswith(_LOG_FILTER):
            raise GuestError(f"{key} still has an outdated write-intent log; stop and start the VM")
        disks[key] = disk
    return disks


async def with_device(monitor: Monitor, keys: Iterable[str]) -> list[str]:
    """Returns those of the disks that a device of the guest uses."""
    devices = await monitor.execute("query-block")
    return [key for key in keys if _inserted_in(devices, key) is not None]


async def size(monitor: Monitor, key: str) -> int:
    """Returns the size of a disk as the guest sees it, in bytes. A copy of the disk must have this size.

    Raises ``GuestError`` if QEMU has no such disk.
    """
    return int((await _inserted(monitor, key))["image"]["virtual-size"])


async def remove_size_limit(monitor: Monitor, name: str, node: Mapping[str, object]) -> None:
    """Remove the ``size`` option from the raw block node ``name``, so that QEMU can grow the disk.

    The block node then has the size of its file. ``node`` holds the block node's original options.
    """
    options = {key: value for key, value in node.items() if key not in ("size", "backing")}
    file_node = name.replace("drive-", "file-", 1)
    await monitor.execute("blockdev-reopen", {"options": [{**options, "node-name": name, "file": file_node}]})


async def current_file(monitor: Monitor, key: str) -> str:
    """Returns the path of the file that a disk currently uses. This also works during a block job.

    For a file that QEMU got as a descriptor, the path is ``/dev/fdset/NUMBER``. Raises ``GuestError`` if QEMU
    has no such disk.
    """
    return path_in(str((await _inserted(monitor, key))["file"]))


def path_in(file: str) -> str:
    """Returns the path in a block node's ``file``.

    If a path alone does not describe the node, as with a size limit, ``file`` holds all the node's options.
    """
    if not file.startswith("json:"):
        return file
    node = json.loads(file.removeprefix("json:"))
    while isinstance(child := node.get("file") or node.get("backing"), dict):  # a filter has only ``backing``
        node = child
    return str(RbdAddress.of_node(node).path if node.get("driver") == "rbd" else node.get("filename", file))


async def _inserted(monitor: Monitor, key: str) -> Mapping[str, Any]:
    return (await inserted(monitor, [key]))[key]


def _inserted_in(devices: Iterable[Mapping[str, Any]], key: str) -> Mapping[str, Any] | None:
    for device in devices:
        qdev, inserted = str(device.get("qdev", "")), device.get("inserted")
        # efidisk0 is matched by its node name, because its device (/machine/system.flash1) has no id.
        if inserted and (qdev == key or f"/{key}/" in qdev or inserted["node-name"] in names(key)):
            return dict(inserted)
    return None
