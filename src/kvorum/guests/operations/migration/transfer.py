"""Makes the source's QEMU send a migrating guest's local disks and memory.

QEMU sends memory and disks while the guest runs. Then comes the switchover, in which QEMU pauses the guest
and sends the rest. QEMU sends no events about its progress, so this module polls once per second.

See docs/devel/migration and the QMP reference of QEMU 7.2 to 10.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import MigrationFailed, QmpLate, QmpRefused
from kvorum.core.plain_text import mib
from kvorum.core.task_lines import detail
from kvorum.guests.operations.migration.request import Answer
from kvorum.guests.operations.migration.sequence import Do
from kvorum.guests.qemu import block_nodes, mirror_jobs, secret, seeding, yank
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.qmp import Event, Monitor

TICK_S = 1.0
STALL_S = 30.0
SWITCH_DEADLINE_S = 60.0
CANCEL_DEADLINE_S = 20.0
_FULL_RATE = 1 << 40
_ENDED = frozenset({"completed", "failed", "cancelled"})

CheckAlive = Callable[[], None]
"""A check that raises an error if the transfer must stop, for example because the target is offline."""


class MemoryTransfer:
    """The transfer of one guest's memory."""

    def __init__(self, monitor: Monitor, log: TaskLog, check_alive: CheckAlive) -> None:
        self._monitor = monitor
        self._log = log
        self._check_alive = check_alive
        self._stopped_at = 0.0
        self._final_status = "completed"
        """The migration status at which ``send`` returns."""
        self.downtime_ms = 0
        """The time from pausing the guest until the source node learns that the guest runs on the target."""

    async def set_up(
        self,
        *,
        channels: int,
        downtime_ms: int,
        rate_bytes_s: int,
        secure: bool = True,
        hold_back: bool = True,
    ) -> None:
        """Set QEMU's parameters for the transfer.

        If ``hold_back`` is set, QEMU holds back the last part of the memory until ``finish`` is called.
        """
        capabilities = {
            "events": True,
            "auto-converge": True,
            "pause-before-switchover": hold_back,
            "multifd": channels > 0,
        }
        states = [{"capability": name, "state": state} for name, state in capabilities.items()]
        await self._monitor.execute("migrate-set-capabilities", {"capabilities": states})
        parameters: dict[str, object] = {
            "tls-creds": secret.OBJECT if secure else "",
            "tls-hostname": "",  # use the host of the migration URI
            "max-bandwidth": rate_bytes_s or _FULL_RATE,
            "downtime-limit": downtime_ms,
        }
        if channels:
            parameters["multifd-channels"] = channels
        await self._monitor.execute("migrate-set-parameters", parameters)
        self._final_status = "pre-switchover" if hold_back else "completed"

    async def send(self, address: str, port: int) -> None:
        """Send memory while the guest runs, then pause the guest.

        If ``set_up`` was called with ``hold_back``, the caller must send the last part of the memory with
        ``finish``. Otherwise this method sends that part too. Raises ``MigrationFailed`` if QEMU fails, or if
        there is no progress for 30 s.
        """
        monitor = self._monitor
        host = f"[{address}]" if ":" in address else address
        async with monitor.listen("MIGRATION", "STOP") as events:
            await monitor.execute("migrate", {"uri": f"tcp:{host}:{port}"})
            progress = _Progress(self._log)
            while True:
                try:
                    event = await events.next(TICK_S)
                except TimeoutError:
                    self._check_alive()
                    progress.report_progress(await monitor.execute("query-migrate"))
                    continue
                if event.name == "STOP":
                    self._stopped_at = event.at
                elif event.data["status"] == self._final_status:
                    return
                elif event.data["status"] in _ENDED:
                    raise MigrationFailed(await self._failure_message(str(event.data["status"])))

    async def finish(self) -> None:
        """Send the remaining memory. Afterwards the target has all of it, and the guest is still paused."""
        async with self._monitor.listen("MIGRATION") as events:
            await self._monitor.execute("migrate-continue", {"state": "pre-switchover"})
            end = await events.until(_has_ended, SWITCH_DEADLINE_S)
        if end.data["status"] != "completed":
            raise MigrationFailed(await self._failure_message(str(end.data["status"])))

    def resumed(self) -> None:
        """Record the end of the downtime. Call this when the guest runs at the target."""
        self.downtime_ms = round((time.monotonic() - self._stopped_at) * 1000) if self._stopped_at else 0

    def downtime_breakdown(self, ended_at: Sequence[tuple[Do, float]]) -> str:
        """Returns a log line that breaks the guest's downtime down by step, in milliseconds."""
        parts, start = [], self._stopped_at
        for step, end in ended_at:
            if start and end > start and step not in (Do.STOP_SOURCE, Do.FREE_DISKS):
                parts.append(f"{step.value} {(end - start) * 1000:.0f} ms")
                start = end
        return "downtime by step: " + (", ".join(parts) or "nothing")

    async def cancel(self) -> None:
        """Cancel the transfer. QEMU then resumes the guest on this node.

        Raises ``QmpError`` if QEMU does not end the transfer in time.
        """
        async with self._monitor.listen("MIGRATION") as events:
            status = (await self._monitor.execute("query-migrate")).get("status", "none")
            if status in _ENDED or status == "none":
                return
            await self._monitor.execute("migrate_cancel")
            try:
                await events.until(_has_ended, CANCEL_DEADLINE_S)
            except QmpLate:
                await yank.yank_connections(self._monitor, migration=True)
                await events.until(_has_ended, CANCEL_DEADLINE_S)

    async def _failure_message(self, status: str) -> str:
        answer = await self._monitor.execute("query-migrate")
        return f"QEMU: migration {status}: {answer.get('error-desc', 'see the log of the target')}"


def _has_ended(event: Event) -> bool:
    return event.data["status"] in _ENDED


class _Progress:
    """Logs QEMU's progress, and detects a stall."""

    def __init__(self, log: TaskLog) -> None:
        self._log = log
        self._sent_bytes = 0
        self._progressed_at = time.monotonic()

    def report_progress(self, answer: dict[str, Any]) -> None:
        """Log the progress. Raises ``MigrationFailed`` if there has been no progress for too long."""
        ram = answer.get("ram")
        now = time.monotonic()
        if ram and ram["transferred"] != self._sent_bytes:
            self._sent_bytes, self._progressed_at = ram["transferred"], now
        elif now - self._progressed_at > STALL_S:
            raise MigrationFailed(f"no data has reached the target for {STALL_S:g} s")
        if ram and ram["total"]:
            self._log.line(
                detail(
                    f"migration active, transferred {mib(ram['transferred'])} of {mib(ram['total'])} "
                    f"VM-state, {ram.get('mbps', 0) / 8:.1f} MB/s, {mib(ram['remaining'])} remaining"
                )
            )
            self._log.progress(1 - ram["remaining"] / ram["total"])


def _job(key: str) -> str:
    return f"mirror-{key}"


def nbd_targets(answer: Answer, keys: Sequence[str]) -> dict[str, dict[str, object]]:
    """Returns, for each disk key, the ``blockdev-add`` options that connect to the disk's NBD export."""
    server = {"type": "inet", "host": answer.address, "port": str(answer.disk_port)}
    return {
        key: {
            "driver": "nbd",
            "server": server,
            "export": node_name(key),
            "tls-creds": secret.OBJECT,
            "discard": "unmap",
        }
        for key in keys
    }


async def mirror_disks(
    monitor: Monitor,
    targets: Mapping[str, Mapping[str, object]],
    check_alive: CheckAlive,
    log: TaskLog,
    rate_kib_s: int,
    seeded: Collection[str] = (),
    seed: Callable[[Mapping[str, str]], Awaitable[None]] | None = None,
    in_sync: Collection[str] = (),
) -> None:
    """Start a mirror job for each disk, and wait until all copies are in sync.

    ``targets`` maps each disk's key to the ``blockdev-add`` options of its copy, which is an NBD export or a
    file. The mirror jobs keep running, so that later writes reach the copies too. Raises ``GuestError``
    if a job fails.

    For the disks in ``seeded``, the jobs copy only new writes. They are paused while ``seed`` copies the
    rest. It gets these disks' block nodes, by key. The disks ``in_sync`` keep their synchronous replica.
    """
    keys = list(targets)
    if {_job(key) for key in keys} & (await block_nodes.query_nodes(monitor)).keys():
        await cancel_disk_jobs(monitor, keys)  # remove what a cancelled mirror job has left behind
    nodes = {key: await block_nodes.uncovered(monitor, key) for key in keys if key not in in_sync}
    nodes |= {key: block_nodes.switch_name(await block_nodes.current(monitor, key)) for key in in_sync}
    progress = (-1, time.monotonic())

    def report(states: Sequence[mirror_jobs.State]) -> None:
        nonlocal progress
        check_alive()
        progress = _report_disk_progress(states, log, progress)

    async with monitor.listen(*mirror_jobs.EVENTS) as events:
        for key, target in targets.items():
            await monitor.execute("blockdev-add", {**target, "node-name": _job(key)})
            job: dict[str, object] = {"job-id": _job(key), "device": nodes[key], "target": _job(key)}
            if rate_kib_s:
                job["speed"] = rate_kib_s * 1024
            sync = "none" if key in seeded else "full"
            mode = await mirror_jobs.first_mode(monitor, is_seeded=key in seeded)
            await monitor.execute("blockdev-mirror", {**job, "sync": sync, "copy-mode": mode})
        if seeded and seed is not None:
            paused = {_job(key): key for key in seeded}
            await seeding.pause(monitor, paused)
            await seed({key: nodes[key] for key in seeded})
            await seeding.resume(monitor, paused)
        await mirror_jobs.until_in_sync(monitor, events, {_job(key): key for key in keys}, report)
    log.line(detail("all disks are in sync"))


async def finish_disks(monitor: Monitor, keys: Sequence[str]) -> None:
    """End the jobs that ``mirror_disks`` started, once they have copied the guest's last writes.

    ``keys`` names the disks, such as ``scsi0``. Call this only while the guest is paused. Raises
    ``GuestError``.
    """
    await mirror_jobs.flush(monitor, {_job(key): key for key in keys})
    for key in keys:
        await monitor.execute("blockdev-del", {"node-name": _job(key)})


async def disconnect_target(monitor: Monitor, keys: Sequence[str], *, memory: bool = False) -> None:
    """Close the NBD connections to the target, so that a lost target can't block the guest's writes.

    If ``memory`` is set, also closes the connection that carries the memory.

    When you undo a migration, call this before any other QEMU command. QEMU's main loop hangs if you cancel
    a block job that is waiting for the target.
    """
    await yank.yank_connections(monitor, {_job(key) for key in keys}, migration=memory)


async def cancel_disk_jobs(monitor: Monitor, keys: Sequence[str]) -> None:
    """Cancel the block jobs that copy the disks in ``keys``. This works even if the target is gone.

    Raises ``QmpError`` if QEMU does not answer. Jobs that could not be cancelled now are cancelled by the
    guest's next migration.
    """
    async with monitor.listen("BLOCK_JOB_COMPLETED", "BLOCK_JOB_CANCELLED") as events:
        await disconnect_target(monitor, keys)
        jobs = {job["device"] for job in await monitor.execute("query-block-jobs")}
        waiting = {_job(key) for key in keys} & jobs
        if waiting:
            await seeding.end_exports(monitor)
        for job in waiting:
            with contextlib.suppress(QmpRefused):  # the job has just ended
                await monitor.execute("block-job-cancel", {"device": job, "force": True})
        with contextlib.suppress(QmpLate):
            while waiting:
                event = await events.until(lambda event: event.data["device"] in waiting, CANCEL_DEADLINE_S)
                waiting.discard(event.data["device"])
    for name in {_job(key) for key in keys} & (await block_nodes.query_nodes(monitor)).keys():
        with contextlib.suppress(QmpRefused):
            await monitor.execute("blockdev-del", {"node-name": name})


def _report_disk_progress(
    jobs: Sequence[mirror_jobs.State], log: TaskLog, previous: tuple[int, float]
) -> tuple[int, float]:
    """Log the mirror jobs' progress. Returns the bytes copied so far, and when that number last changed.

    ``previous`` is the previous result. Raises ``MigrationFailed`` after ``STALL_S`` without progress.
    """
    done, total = sum(job["offset"] for job in jobs), sum(job["len"] for job in jobs)
    log.line(detail(f"disks: transferred {mib(done)} of {mib(total)}"))
    log.progress(done / (total or 1))
    if done != previous[0]:
        return done, time.monotonic()
    if time.monotonic() - previous[1] > STALL_S:
        raise MigrationFailed(f"no disk data has reached the target for {STALL_S:g} s")
    return previous
