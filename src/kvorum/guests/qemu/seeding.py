"""Lets another program copy a running guest's disks, while a paused mirror job records the guest's writes.

A mirror job that copies a whole disk also writes zeroes for all its holes; QEMU 10.0 can't be told that the
copy is new. A thin pool allocates space for these zeroes. So the job is started with ``sync: none``::

    await pause(monitor, jobs)
    await seed(nodes)  # copies the data, which the guest goes on changing
    await resume(monitor, jobs)
    await mirror_jobs.until_in_sync(monitor, events, jobs, report)

``jobs`` maps the id of each job to its disk's key. All functions raise ``GuestError``.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.core.reconciler import until
from kvorum.guests.qemu import nbd_server
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.storage import StorageKind
from kvorum.storage.images.operations import convert_range
from kvorum.storage.images.protocol import has_file

type Seed = Callable[[Mapping[str, str]], Awaitable[None]]
"""Copies the data of some disks. It gets their block nodes, by key."""

FROM_BYTES = 64 << 20
"""Fewer zeroes than this are left to the mirror job."""
PAUSE_S = 30.0
_POLL_S = 0.02
_EXPORT = "seed-"


def is_needed(target: StorageKind, path: str | Path, size_bytes: int) -> bool:
    """Returns whether a new volume on this node is a thin device. Files and Ceph turn zeroes into holes."""
    return target.is_sparse and not target.capabilities.files and has_file(path) and size_bytes >= FROM_BYTES


async def pause(monitor: Monitor, jobs: Mapping[str, str]) -> None:
    """Pause mirror jobs, and wait until they have no write in flight."""
    for job in jobs:
        await monitor.execute("block-job-pause", {"device": job})

    async def are_paused() -> bool:
        return all(job["status"] in ("paused", "standby") for job in await _query(monitor, jobs))

    try:
        async with asyncio.timeout(PAUSE_S):
            await until(are_paused, every_s=_POLL_S)
    except TimeoutError:
        raise GuestError(f"no disk data has reached the target for {PAUSE_S:g} s") from None


async def resume(monitor: Monitor, jobs: Mapping[str, str]) -> None:
    """Let paused jobs copy the writes that they have recorded."""
    for job in jobs:
        await monitor.execute("block-job-resume", {"device": job})
    await clock.sleep(_POLL_S)  # a job counts its remaining work only after it has woken


async def _query(monitor: Monitor, jobs: Mapping[str, str]) -> list[dict[str, Any]]:
    states = {job["device"]: job for job in await monitor.execute("query-block-jobs")}
    if ended := sorted(jobs.keys() - states.keys()):
        raise GuestError(f"copying {jobs[ended[0]]} failed; check the space and the log on the target")
    return [states[job] for job in jobs]


async def to_devices(
    guest: RunningGuest,
    files: RunFiles,
    devices: Mapping[str, tuple[str, int]],
    rate_kib_s: int,
    log: TaskLog,
    nodes: Mapping[str, str],
) -> None:
    """Copy the data of the block nodes ``nodes`` to new, raw volumes. ``devices`` has their paths and sizes.

    The paused jobs have the volumes open too. That is safe, because QEMU caches nothing of a raw volume.
    """
    async with exported(guest, files, nodes) as socket:
        for key in nodes:
            path, size = devices[key]
            log.line(f"{key}: copying the blocks with data")
            source = {"driver": "nbd", "server": {"type": "unix", "path": str(socket)}, "export": key}
            await convert_range(
                source, key, Path(path), "raw", range(size), reads=[socket], locking=False,
                rate_bytes_s=rate_kib_s * 1024, progress=log.progress,
            )  # fmt: skip


@contextlib.asynccontextmanager
async def exported(
    guest: RunningGuest,
    files: RunFiles,
    nodes: Mapping[str, str],
    bitmaps: Mapping[str, str] = MappingProxyType({}),
) -> AsyncIterator[Path]:
    """Have the guest's QEMU serve these block nodes for reading, and yield the socket.

    Each export is named after its key. ``bitmaps`` maps block nodes to the dirty bitmaps that go with them.
    """
    monitor = guest.monitor
    await end_exports(monitor)
    try:
        await nbd_server.ensure(guest, files)
        for key, node in nodes.items():
            export = nbd_server.export(_EXPORT + key, node, key)
            bitmap = {"bitmaps": [bitmaps[node]]} if node in bitmaps else {}
            await monitor.execute("block-export-add", {**export, **bitmap})
        async with nbd_server.entrance(guest, files, "nbd-s") as path:
            yield path
    finally:
        with contextlib.suppress(GuestError):
            await asyncio.shield(end_exports(monitor))


async def end_exports(monitor: Monitor) -> None:
    """End the exports of ``exported``, which a killed daemon leaves behind, and a server without others."""
    exports = [each["id"] for each in await monitor.execute("query-block-exports")]
    if (own := [name for name in exports if name.startswith(_EXPORT)]) != exports:
        await nbd_server.end_exports(monitor, own)
        return
    with contextlib.suppress(QmpRefused):
        await monitor.execute("nbd-server-stop")
