"""Lets another process change the snapshots of a replica's qcow2 images, while the guest writes.

QEMU serves no request while it takes or deletes an internal snapshot, and that work grows with the image. So
an overlay takes the writes meanwhile::

    usually:          export → image
    after cover:      export → overlay → image
    after release:    export → overlay → view        (the image is inactive, and has no lock)

The *view* reads the image's file without a lock. That is safe, because the creation or deletion of a snapshot
moves neither the present data nor its tables.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.guests.qemu.qmp import Monitor
from kvorum.storage import Source
from kvorum.storage.blocks import storage_daemon

MERGE_S = 600.0
"""How long a merge may take to catch up with the guest's writes."""
VIEW, OVERLAY, _FILE = "view-", "overlay-", "overlay-file-"


def view_node(image: Source, *, direct: bool) -> dict[str, object]:
    """Returns an image's view. The storage daemon opens it at its start, because the image may be renamed."""
    return storage_daemon.node(replace(image, locking=False), direct=direct, active=False)


def overlay_node(path: Path, *, direct: bool) -> dict[str, object]:
    """Returns the options of an overlay, without its names."""
    node = storage_daemon.node(Source(path, "qcow2"), read_only=False, direct=direct)
    return {**node, "detect-zeroes": "unmap", "backing": None}


class OverlayGraph:
    """Changes the block graph of a replica's storage daemon. All methods raise ``GuestError``."""

    def __init__(self, monitor: Monitor, overlays: storage_daemon.Nodes) -> None:
        """``overlays`` has the result of ``overlay_node`` for each disk's key."""
        self._monitor, self._overlays = monitor, overlays

    async def sizes(self) -> dict[str, int]:
        """Returns the size in bytes that each overlay needs."""
        nodes = await self._nodes()
        return {key: nodes[key]["image"]["virtual-size"] for key in self._overlays}

    async def covered(self) -> set[str]:
        """Returns the disks whose writes go to their overlays."""
        exported = {export["node-name"] for export in await self._execute("query-block-exports")}
        return self._overlays.keys() - exported

    async def cover(self) -> None:
        """Put the empty overlays into use, at one instant. QEMU flushes the images."""
        actions = []
        for key, node in self._overlays.items():
            file = {**node["file"], "node-name": _FILE + key}
            await self._execute("blockdev-add", {**node, "node-name": OVERLAY + key, "file": file})
            actions.append({"type": "blockdev-snapshot", "data": {"node": key, "overlay": OVERLAY + key}})
        await self._execute("transaction", {"actions": actions})

    async def release(self) -> None:
        """Give up the covered images, until ``merge``. The call can be repeated."""
        for key in self._overlays:
            await self._exchange_backing(key, key, VIEW + key)

    async def merge(self, key: str, retire: Callable[[], Awaitable[None]]) -> None:
        """Copy an overlay into its image, and remove it from the graph. Works after any interrupted step.

        ``retire`` is called, maybe twice, when the image has all data. Writes wait until it has returned,
        because the overlay is outdated by the first write to the image.
        """
        name = OVERLAY + key
        if await self._job(name) is None and key in await self.covered():
            await self._exchange_backing(key, VIEW + key, key)
            manual = {"auto-finalize": False, "auto-dismiss": False}
            await self._execute("block-commit", {"job-id": name, "device": name, "base-node": key, **manual})
        await self._finish_job(name, retire)
        await retire()
        if name in await self._nodes():
            await self._execute("blockdev-del", {"node-name": name})

    async def _finish_job(self, id: str, retire: Callable[[], Awaitable[None]]) -> None:
        async with self._monitor.listen("JOB_STATUS_CHANGE") as events:
            while (job := await self._job(id)) is not None:
                if "error" in job:
                    raise GuestError(f"the replica's latest writes can't be merged: {job['error']}")
                if job["status"] == "ready":
                    with contextlib.suppress(QmpRefused):  # the job has moved on, and sends an event
                        await self._execute("job-complete", {"id": id})
                elif job["status"] == "pending":  # QEMU has flushed the image, and holds all requests
                    await retire()
                    await self._execute("job-finalize", {"id": id})
                elif job["status"] == "concluded":
                    await self._execute("job-dismiss", {"id": id})
                await events.until(lambda event: event.data["id"] == id, MERGE_S)

    async def _exchange_backing(self, key: str, old: str, new: str) -> None:
        """An activation makes QEMU read the image's tables again."""
        options = {**self._overlays[key], "node-name": OVERLAY + key, "file": _FILE + key, "backing": new}
        await self._execute("blockdev-set-active", {"node-name": new, "active": True})
        await self._execute("blockdev-reopen", {"options": [options]})
        await self._execute("blockdev-set-active", {"node-name": old, "active": False})

    async def _job(self, id: str) -> Mapping[str, Any] | None:
        return next((job for job in await self._execute("query-jobs") if job["id"] == id), None)

    async def _nodes(self) -> dict[str, Any]:
        nodes = await self._execute("query-named-block-nodes", {"flat": True})
        return {node["node-name"]: node for node in nodes}

    async def _execute(self, command: str, arguments: Mapping[str, object] | None = None) -> Any:
        return await self._monitor.execute(command, arguments, deadline_s=storage_daemon.SNAPSHOT_S)
