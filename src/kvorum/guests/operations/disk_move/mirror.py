"""Moves a running guest's disk in QEMU: mirrors the disk, then switches the guest to the copy.

The mirror job ends up in the mode ``write-blocking``, in which each write goes to both volumes. But the copy
is complete only after ``flush_copy`` (see ``qemu.mirror_jobs``).

See QEMU's QMP reference (versions 7.2 to 10).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.core.plain_text import mib
from kvorum.core.task_lines import detail
from kvorum.guests.qemu import block_nodes, descriptors, fua, mirror_jobs, seeding, yank
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.seeding import Seed

READY_S = 60.0
CANCEL_S = 20.0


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
    await fua.add_node(monitor, target)
    job = {job_of(key): key}

    def report(states: Sequence[mirror_jobs.State]) -> None:
        if total := states[0]["len"]:
            done = states[0]["offset"]
            if seed is None:
                log.progress(done / total)
            rest = " of new writes" if seed else f" ({done / total:.1%})"
            log.line(detail(f"{key}: transferred {mib(done)} of {mib(total)}{rest}"))

    async with monitor.listen(*mirror_jobs.EVENTS) as events:
        mode = await mirror_jobs.first_mode(monitor, is_seeded=seed is not None)
        options = {"sync": "none" if seed else "full", "copy-mode": mode, "speed": rate_kib_s * 1024}
        node = await block_nodes.uncovered(monitor, key)
        await _start_job(monitor, key, options)
        if seed is not None:
            await seeding.pause(monitor, job)
            await seed({key: node})
            await seeding.resume(monitor, job)
        await mirror_jobs.until_in_sync(monitor, events, job, report)
    log.line(detail(f"{key}: the copy is in sync"))


async def flush_copy(monitor: Monitor, key: str) -> None:
    """Make the copy of a paused guest's disk complete and durable. Raises ``GuestError`` if that fails.

    Only the end of a mirror job flushes the copy and reports the result. So this ends the job without a
    switch, and starts another one that has nothing to copy. ``complete`` needs that job for the switch.
    """
    await mirror_jobs.flush(monitor, {job_of(key): key})
    async with monitor.listen(*mirror_jobs.EVENTS) as events:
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
                await fua.clean_up(monitor, name)
                await monitor.execute("blockdev-del", {"node-name": name})
            await descriptors.remove_fd_set(monitor, key, moved=name != node_name(key))


def free_name(current: str, candidates: Sequence[str]) -> str:
    """Returns a name for the copy's block node. ``current`` is the name that is already in use."""
    return next(name for name in candidates if name != current)
