"""Finds the block node that a disk's device uses. Moving the disk of a running guest changes the node.

QEMU can't rename a node. So each move alternates between two node names, ``drive-KEY`` (used after a start)
and ``drive-KEY-moved``. ``query-block`` tells which name is in use. That command identifies a device by its
id or, for virtio, by the path of its back end.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from kvorum.guests.errors import GuestError
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.qmp import Monitor


def names(key: str) -> tuple[str, str]:
    """Returns the two possible names of a disk's block node."""
    return node_name(key), f"{node_name(key)}-moved"


async def present(monitor: Monitor) -> Mapping[str, Mapping[str, Any]]:
    """Returns all block nodes of a QEMU by name."""
    nodes = await monitor.execute("query-named-block-nodes", {"flat": True})
    return {str(node["node-name"]): node for node in nodes}


async def current(monitor: Monitor, key: str) -> str:
    """Returns the node that a disk's device uses now. Raises ``GuestError`` if QEMU has no such disk."""
    return str((await _inserted(monitor, key))["node-name"])


async def inserted(monitor: Monitor, keys: Collection[str]) -> dict[str, Mapping[str, Any]]:
    """Returns the ``inserted`` entry of ``query-block`` for each disk. Raises like ``current``."""
    devices = await monitor.execute("query-block")
    return {key: _inserted_in(devices, key) for key in keys}


async def size(monitor: Monitor, key: str) -> int:
    """Returns the size of a disk as the guest sees it. A copy needs the same size.

    Raises like ``current``.
    """
    return int((await _inserted(monitor, key))["image"]["virtual-size"])


async def release(monitor: Monitor, name: str, node: Mapping[str, object]) -> None:
    """Remove the fixed size of a raw block node, because QEMU can't grow such a node.

    ``node`` contains the options with which the node was opened. Afterwards the node is as large as its file.
    """
    whole = {key: value for key, value in node.items() if key not in ("size", "backing")}
    below = name.replace("drive-", "file-", 1)
    await monitor.execute("blockdev-reopen", {"options": [{**whole, "node-name": name, "file": below}]})


async def current_file(monitor: Monitor, key: str) -> str:
    """Returns the path of the file that a disk uses now, even during a block job. Raises like ``current``."""
    return str((await _inserted(monitor, key))["file"])


async def _inserted(monitor: Monitor, key: str) -> Mapping[str, Any]:
    return _inserted_in(await monitor.execute("query-block"), key)


def _inserted_in(devices: Iterable[Mapping[str, Any]], key: str) -> Mapping[str, Any]:
    for device in devices:
        qdev, inserted = str(device.get("qdev", "")), device.get("inserted")
        # The firmware's variables have no device with an id. QEMU calls it /machine/system.flash1.
        if inserted and (qdev == key or f"/{key}/" in qdev or inserted["node-name"] in names(key)):
            return dict(inserted)
    raise GuestError(f"QEMU has no disk '{key}' yet: the disk is added at the next start of the VM")
