"""Has QEMU enter each write in a write-intent log first. The functions raise ``GuestError`` or ``OSError``.

::

    device → [points in time] → filter → [switch → quorum] → disk
                                       → log_file

The filter is ``copy-before-write``. It lies above the quorum, because a write may reach only the replica. It
needs no daemon, but it reads each block before the block's first write. ``relieve`` spares it most of that.

QEMU can't resize a disk below the filter, nor take its snapshot, so these operations remove the filter first.
If the log can't be written, QEMU gives it up silently, and the guest goes on. But a slow log has no
time-out: a node whose system disk hangs is about to crash, and then needs the log.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection
from pathlib import Path

from kvorum.blocks.block_set import BLOCK_BYTES
from kvorum.core import clock, durable
from kvorum.core.guest_errors import QmpError, QmpLate
from kvorum.qemu import block_nodes, dirty_bitmaps
from kvorum.qemu.block_nodes import LOG_FILTER
from kvorum.qemu.disk_host import DiskHost
from kvorum.qemu.qmp import Monitor
from kvorum.qemu.tracking import log_file

_VIEW, _FILE = "log-view-", "log-file-"
_TRIM_BYTES = 1 << 30
_PAUSES_S = (0.002, 0.004, 0.008, 0.016, 0.05, 0.2)
"""The pauses between looks at a log. QEMU reports a new L2 table before it has entered the table."""


def filters(nodes: Collection[str], key: str) -> list[str]:
    """Returns the filters of a disk. A log's id ends with the disk's key."""
    return [name for name in nodes if name.startswith(LOG_FILTER) and name.endswith(f"-{key}")]


async def switch(host: DiskHost, key: str, new: Path | None) -> None:
    """Let a disk's writes go through the log ``new``, or through none. No point in time may be open."""
    monitor, nodes = host.monitor, await block_nodes.query_nodes(host.monitor)
    old, below = filters(nodes, key), block_nodes.base_node(nodes, key)
    for view in (name.replace(LOG_FILTER, _VIEW) for name in old):
        if view in nodes:  # a filter with a parent shares its child with no other writer
            await monitor.execute("blockdev-del", {"node-name": view})
    if new is not None:
        disk = nodes[block_nodes.disk_node(nodes, key)]
        await durable.in_thread(log_file.create, new, dirty_bitmaps.size_of(disk))
        with await durable.in_thread(new.open, "r+b") as file:
            async with dirty_bitmaps.passing(monitor, file.fileno()) as options:
                await monitor.execute("blockdev-add", _filter(new.name, below, options, disk))
    if new is not None or {*old} & {*await host.used_nodes()}:  # the device may have been unplugged
        await monitor.execute(*host.using(key, below if new is None else LOG_FILTER + new.name))
    for name in old:
        await monitor.execute("blockdev-del", {"node-name": name})
    if new is not None:
        options = {"driver": "snapshot-access", "file": LOG_FILTER + new.name, "discard": "unmap"}
        await monitor.execute("blockdev-add", {**options, "node-name": _VIEW + new.name})


def _filter(id: str, below: str, file: dict[str, object], disk: dirty_bitmaps.Node) -> dict[str, object]:
    size_bytes = dirty_bitmaps.size_of(disk)
    discard = "ignore" if disk["detect_zeroes"] == "on" else "unmap"  # as ``disks.blockdev`` has set both
    log = {
        "driver": "qcow2", "file": {**file, "node-name": _FILE + id}, "discard": "ignore",
        "data-file": {"driver": "null-co", "size": size_bytes}, "overlap-check": "none",
        "l2-cache-size": 1 << 20,
    }  # fmt: skip
    return {
        "driver": "copy-before-write", "node-name": LOG_FILTER + id, "file": below, "target": log,
        "discard": discard, "on-cbw-error": "break-snapshot",
    }  # fmt: skip


async def relieve(monitor: Monitor, path: Path) -> None:
    """Exempt each logged extent from the filter, and log ahead of sequential writes. Ends with the log."""
    exempt, file = set[int](), _FILE + path.name
    with contextlib.suppress(QmpError, OSError, ValueError):
        async with monitor.listen("BLOCK_WRITE_THRESHOLD") as events:
            while True:  # own loop: reads QEMU's events
                with contextlib.suppress(QmpLate):
                    used_bytes = await _catch_up(monitor, path, exempt)
                    threshold = {"node-name": file, "write-threshold": used_bytes}
                    await monitor.execute("block-set-write-threshold", threshold)
                    while (await events.next()).data["node-name"] != file:
                        pass


async def _catch_up(monitor: Monitor, path: Path, exempt: set[int]) -> int:
    """Follow a log until it has been quiet for a moment. Returns how much of its file is in use."""
    while new := _logged(entries := await _next_entries(path, exempt)) - exempt:
        layout = entries.layout
        ahead = log_file.likely_next(_logged(entries), new - entries.ahead, layout.l1_entries)
        await durable.in_thread(log_file.log_ahead, path, layout, ahead)
        whole = layout.size_bytes - layout.size_bytes % BLOCK_BYTES  # QEMU 7.2 crashes on a part
        for offset, length in log_file.blocks_of(new | ahead).ranges(whole):
            for at in range(offset, offset + length, _TRIM_BYTES):
                trim = f"discard -q {at} {min(_TRIM_BYTES, offset + length - at)}"
                line = f'qemu-io {_VIEW}{path.name} "{trim}"'
                await monitor.execute("human-monitor-command", {"command-line": line})
        exempt |= new | ahead
    return entries.used_bytes


async def _next_entries(path: Path, exempt: set[int]) -> log_file.Entries:
    """Read a log after growing pauses, until it has a new entry or the pauses are used up."""
    for pause_s in _PAUSES_S:
        if _logged(entries := await asyncio.to_thread(log_file.read, path)) - exempt:
            return entries
        await clock.sleep(pause_s)
    return await asyncio.to_thread(log_file.read, path)


def _logged(entries: log_file.Entries) -> frozenset[int]:
    return frozenset(entries.written | entries.ahead)
