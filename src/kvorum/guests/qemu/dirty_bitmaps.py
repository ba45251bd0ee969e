"""Moves dirty bitmaps out of a QEMU and into it, whatever the disk's format. All raise ``GuestError``.

QEMU saves and loads bitmaps only with qcow2 images. So a bitmap travels in an empty image in memory.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
from collections.abc import AsyncIterator, Mapping
from typing import IO, Any

from kvorum.core import linux
from kvorum.core.guest_errors import GuestError, QmpError
from kvorum.guests.qemu import block_nodes
from kvorum.guests.qemu.qmp import Monitor
from kvorum.storage.blocks import empty_images
from kvorum.storage.blocks.block_set import BLOCK_BYTES, BlockSet

PERIOD = "period-"
"""The prefix of the bitmap that has a disk's writes since its record was last saved (``qemu.tracking``)."""
CARRIER = "bitmap-"
"""The prefix of the block nodes of the images in memory."""
_NAME = "carried"
_FIRST_FD_SET = 1 << 20
_MAX_IMAGE_BYTES = 160 << 20

Node = Mapping[str, Any]
"""An entry of ``block_nodes.query_nodes``."""


def recording(node: Node) -> dict[str, int]:
    """Returns the dirty bytes of each usable bitmap of a block node."""
    return {
        str(bitmap.get("name", "")): int(bitmap.get("count", 0)) for bitmap in node.get("dirty-bitmaps", ())
        if bitmap.get("recording") and not bitmap.get("inconsistent")
    }  # fmt: skip


def size_of(node: Node) -> int:
    """Returns the size of a block node in bytes."""
    return int(node["image"]["virtual-size"])


def adding(node: str, name: str, **options: object) -> dict[str, object]:
    """Returns the action of a ``transaction`` that begins a bitmap."""
    data = {"node": node, "name": name, "granularity": BLOCK_BYTES, **options}
    return {"type": "block-dirty-bitmap-add", "data": data}


def merging(node: str, name: str, sources: Mapping[str, str]) -> dict[str, object]:
    """Returns the action that adds other bitmaps to one. ``sources`` maps block nodes to bitmaps."""
    bitmaps = [{"node": other, "name": bitmap} for other, bitmap in sources.items()]
    return {"type": "block-dirty-bitmap-merge", "data": {"node": node, "target": name, "bitmaps": bitmaps}}


async def read(monitor: Monitor, node: Node, name: str) -> BlockSet:
    """Returns at least the blocks that a bitmap had when ``node`` was queried."""
    if not recording(node)[name]:
        return BlockSet()
    with _in_memory(empty_images.image(size_of(node))) as file:
        async with _carrier(monitor, file) as carrier:
            actions = [
                adding(carrier, _NAME, persistent=True),
                merging(carrier, _NAME, {node["node-name"]: name}),
            ]
            await monitor.execute("transaction", {"actions": actions})
        length = min(os.fstat(file.fileno()).st_size, _MAX_IMAGE_BYTES)
        try:
            return empty_images.bitmap_in(os.pread(file.fileno(), length, 0), size_of(node))
        except ValueError as error:
            raise GuestError(f"{monitor.name}: {error}") from None


async def read_periods(monitor: Monitor) -> dict[str, BlockSet]:
    """Returns each ``PERIOD`` bitmap of a QEMU that writes no more."""
    nodes = (await block_nodes.query_nodes(monitor)).values()
    found = [(node, name) for node in nodes for name in recording(node) if name.startswith(PERIOD)]
    return {name: await read(monitor, node, name) for node, name in found}


async def load(monitor: Monitor, node: Node, name: str, blocks: BlockSet, period: str) -> None:
    """Begin a bitmap that has ``blocks``, and those of the node's bitmap ``period``."""
    disk = node["node-name"]
    with _in_memory(empty_images.with_bitmap(_NAME, blocks, size_of(node))) as file:
        async with _carrier(monitor, file) as carrier:
            actions = [adding(disk, name), merging(disk, name, {carrier: _NAME, disk: period})]
            await monitor.execute("transaction", {"actions": actions})


@contextlib.asynccontextmanager
async def _carrier(monitor: Monitor, file: IO[bytes]) -> AsyncIterator[str]:
    name, number = CARRIER + secrets.token_hex(4), _FIRST_FD_SET + secrets.randbelow(1 << 30)
    options = {"driver": "file", "filename": f"/dev/fdset/{number}", "locking": "off"}
    await monitor.send_fd(file.fileno(), "add-fd", {"fdset-id": number})
    try:
        await monitor.execute("blockdev-add", {"driver": "qcow2", "node-name": name, "file": options})
    finally:
        with contextlib.suppress(QmpError):
            await monitor.execute("remove-fd", {"fdset-id": number})
    try:
        yield name
    finally:
        await asyncio.shield(monitor.execute("blockdev-del", {"node-name": name}))


def _in_memory(content: bytes) -> IO[bytes]:
    file = os.fdopen(linux.memfd_create("bitmap"), "r+b")
    file.write(content)
    file.flush()
    return file
