"""Moves a running guest's disk in QEMU: mirrors the disk, then switches the guest to the copy.

The mirror job ends up in the mode ``write-blocking``, in which each write goes to both volumes. But the copy
is complete only after ``flush_copy`` (see ``qemu.mirror_jobs``).

See QEMU's QMP reference (versions 7.2 to 10).
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping, Sequence
from typing import Any

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.core.plain_text import mib
from kvorum.core.task_lines import detail
from kvorum.guests.qemu import block_nodes, descriptors, mirror_jobs, seeding, yank
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.qmp import Monitor, Subscription
from kvorum.guests.qemu.seeding import Seed

TICK_S = 1.0
SYNC_TIMEOUT_S = 30.0
READY_S = 60.0
CANCEL_S = 20.0
_SYNC_POLL_S = 0.05
_EVENTS = ("BLOCK_JOB_READY", "BLOCK_JOB_COMPLETED", "BLOCK_JOB_CANCELLED", "BLOCK_JOB_ERROR")


def job_of(key: str) -> str:
    """Returns the name of the block job that moves a disk."""
    return f"move-{key}"


async def jobs(monitor: Monitor) -> dict[str, Mapping[str, Any]]:
    """Returns the block job of each disk that is being moved, indexed by disk key, such as ``scsi0``."""
    all_jobs = await monitor.execute("query-block-jobs")
    prefix = job_of("")
    return {job["device"].removeprefix(prefix): job for job in all_jobs if job["device"].startswith(prefix)}


async def mirror_until_synced(
    monitor: Monitor,
    key: str,
    target: Mapping[str, object],
    log: TaskLog,
    rate_kib_s: int,
    seed: Seed | None = None,
) -> None:
    """Mirror a disk to a new block node, and wait until the guest writes to both the disk and the copy.

    With ``seed``, the job copies only new writes, and ``seed`` copies the rest (see ``seeding``).

    Raises ``GuestError`` if the copy fails, for example because the target storage is full. The caller must
    then clean up with ``cancel_job`` and ``close_others``.
    """
    await monitor.execute("blockdev-add", dict(target))
    job = job_of(key)
    commands = await monitor.execute("query-commands")
    # QEMU before 8.2 can't change a job's mode, so its jobs must start in write-blocking mode.
    can_change_mode = any(command["name"] == "block-job-change" for command in commands)
    async with monitor.listen(*_EVENTS) as events:
        # A write-blocking job writes even while it is paused, and the seed could overwrite these writes.
        mode = "background" if can_change_mode or seed else "write-blocking"
        options = {"sync": "none" if seed else "full", "copy-mode": mode, "speed": rate_kib_s * 1024}
        node = await block_nodes.uncovered(monitor, key)
        await _start_job(monitor, key, options)
        if seed is not None:
            await seeding.pause(monitor, {job: key})
            await seed({key: node})
            await monitor.execute("block-job-resume", {"device": job})
            async for (behind,) in seeding.catching_up(monitor, {job: key}, TICK_S):
                log.line(
                    detail(
                        f"{key}: transferred {mib(behind['offset'])} of {mib(behind['len'])} of new writes"
                    )
                )
        await _until_ready(monitor, events, key, log)
        if can_change_mode:
            change = {"id": job, "type": "mirror", "copy-mode": "write-blocking"}
            await monitor.execute("block-job-change", change)
        deadline = time.monotonic() + SYNC_TIMEOUT_S
        while not await _is_synced(monitor, key):  # poll, because QEMU sends no event for this
            if time.monotonic() > deadline:
                raise GuestError(f"{key}: the copy was not in sync within {SYNC_TIMEOUT_S:g} s")
            with contextlib.suppress(TimeoutError):
                event = await events.next(_SYNC_POLL_S)
                _check(event.name, event.data, job)
    log.line(detail(f"{key}: the copy is in sync"))


async def flush_copy(monitor: Monitor, key: str) -> None:
    """Make the copy of a paused guest's disk complete and durable. Raises ``GuestError`` if that fails.

    Only the end of a mirror job flushes the copy and reports the result. So this ends the job without a
    switch, and starts another one that has nothing to copy. ``complete`` needs that job for the switch.
    """
    await mirror_jobs.flush(monitor, {job_of(key): key})
    async with monitor.listen(*_EVENTS) as events:
        await _start_job(monitor, key, {"sync": "none", "copy-mode": "write-blocking"})
        event = await events.until(lambda e: e.data.get("device") == job_of(key), READY_S)
        if event.name != "BLOCK_JOB_READY":
            raise GuestError(f"{key}: the copy failed: {event.data.get('error', 'I/O error')}")


async def complete(monitor: Monitor, key: str) -> None:
    """Complete a disk's mirror job: switch the guest to the copy. Then call ``close_others``.

    Raises ``GuestError``.
    """
    await mirror_jobs.switch(monitor, {job_of(key): key})


async def _start_job(monitor: Monitor, key: str, options: Mapping[str, object]) -> None:
    current = await block_nodes.uncovered(monitor, key)
    nodes = {"device": current, "target": free_name(current, block_nodes.names(key))}
    names = {"job-id": job_of(key), "filter-node-name": f"mirror-{key}"}
    await monitor.execute("blockdev-mirror", {**nodes, **names, **options})


async def cancel_job(monitor: Monitor, key: str) -> None:
    """Cancel a disk's mirror job, but leave the copy's block node open.

    If the copy is on a network storage, the connection to that storage is closed first. The storage may be
    unreachable, and QEMU would hang if it cancelled the job while a write was stuck. Raises ``QmpLate`` if
    the job does not end in time.
    """
    async with monitor.listen("BLOCK_JOB_COMPLETED", "BLOCK_JOB_CANCELLED") as events:
        file, nodes = await block_nodes.current_file(monitor, key), await block_nodes.query_nodes(monitor)
        present = nodes.keys() & block_nodes.names(key)
        copies = {name for name in present if block_nodes.path_in(nodes[name]["file"]) != file}
        await yank.yank_connections(monitor, copies)
        await seeding.end_exports(monitor)
        try:
            await monitor.execute("block-job-cancel", {"device": job_of(key), "force": True})
        except QmpRefused:
            return  # the job has just ended
        await events.until(lambda event: event.data.get("device") == job_of(key), CANCEL_S)


async def close_others(monitor: Monitor, key: str) -> None:
    """Close all block nodes of a disk but the one that the guest's device uses, and release their files.

    Resume the guest first: QEMU 7.2 keeps a file that it got as a descriptor open while the guest is paused.
    """
    current = await block_nodes.current(monitor, key)
    for name in block_nodes.names(key):
        if name != current:
            if name in await block_nodes.query_nodes(monitor):
                await monitor.execute("blockdev-del", {"node-name": name})
            await descriptors.remove_fd_set(monitor, key, moved=name != node_name(key))


def free_name(current: str, candidates: Sequence[str]) -> str:
    """Returns a name for the copy's block node. ``current`` is the name that is already in use."""
    return next(name for name in candidates if name != current)


async def _until_ready(monitor: Monitor, events: Subscription, key: str, log: TaskLog) -> None:
    while True:
        try:
            event = await events.next(TICK_S)
        except TimeoutError:
            if (job := (await jobs(monitor)).get(key)) is not None and job["len"]:
                done, total = job["offset"], job["len"]
                log.progress(done / total)
                log.line(detail(f"{key}: transferred {mib(done)} of {mib(total)} ({done / total:.1%})"))
            continue
        _check(event.name, event.data, job_of(key))
        if event.name == "BLOCK_JOB_READY" and event.data.get("device") == job_of(key):
            return


async def _is_synced(monitor: Monitor, key: str) -> bool:
    job = (await jobs(monitor)).get(key)
    if job is None:
        raise GuestError(f"{key}: the copy was interrupted")
    return bool(job.get("actively-synced", job["ready"] and job["offset"] == job["len"]))


def _check(name: str, data: Mapping[str, Any], job: str) -> None:
    """Raise ``GuestError`` if a QMP event shows that the mirror job has ended prematurely."""
    if data.get("device") == job and name in ("BLOCK_JOB_COMPLETED", "BLOCK_JOB_CANCELLED"):
        raise GuestError(
            f"{job.removeprefix('move-')}: the copy was interrupted: {data.get('error', 'I/O error')}"
        )
