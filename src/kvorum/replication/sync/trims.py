"""Trims the file systems of guests with a synchronous job, on the job's schedule ``trim``.

QEMU drops a guest's trims while it is in sync, so its thin volumes would only grow on both nodes. A guest
that is alone trims its disks, which marks the dirty bitmap. The catch-up then frees these ranges of the
replica.
"""

from __future__ import annotations

import datetime
from collections.abc import Mapping

from kvorum.api.declaration import TaskLog
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import TRIM_S, GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.model.gate import Origin
from kvorum.replication.records.config import Job


class Trims:
    """The scheduled trims on this node. One that falls into a restart of the daemon is skipped."""

    def __init__(self, manager: GuestManager) -> None:
        self._manager = manager
        self._since: dict[str, datetime.datetime] = {}
        """When each job's last trim has ended, or its schedule was first seen."""

    def is_due(self, job: Job) -> bool:
        """Returns whether a job's next run should trim first. A trim waits for the end of a backup."""
        now, vmid = datetime.datetime.now(), job.vmid
        if job.trim is None or self._manager.running(vmid) is None:
            self._since.pop(job.id, None)
            return False
        due_at = job.trim.next_after(self._since.setdefault(job.id, now))
        is_free = self._manager.gate.busy(vmid) is None and not self._manager.registry.lock(vmid)
        return due_at is not None and due_at <= now and is_free

    async def run_if_due(self, job: Job, log: TaskLog) -> None:
        """Take a guest out of sync and trim it, if that is due. A failure is only logged."""
        if not self.is_due(job):
            return
        try:
            async with self._manager.passing_trims(job.vmid, Origin.REPLICATION):
                await self._manager.agent(job.vmid).execute("guest-fstrim", deadline_s=TRIM_S)
            log.line(f"VM {job.vmid} has trimmed its file systems")
        except KvorumError as error:
            log.warn(f"the file systems of VM {job.vmid} were not trimmed: {error}")
        finally:
            self._since[job.id] = datetime.datetime.now()


def warning(job: Job, disks: Mapping[str, Disk], has_agent: bool) -> str:
    """Returns a warning if a job's trims can't work as the guest's settings suggest, or "". Does no I/O."""
    discarding = [key for key, disk in disks.items() if disk.options.get("discard") == "on"]
    if job.is_sync and discarding and job.trim is None:
        text = (
            f"While VM {job.vmid} is in sync, its trims on {', '.join(discarding)} free no space. To trim on "
            f"a schedule, run: pvesr update {job.id} --trim 'sun 03:00'"
        )
        return CodedWarning(text, ErrorCode.SYNC_WITHOUT_TRIM.cause(vmid=job.vmid))
    if job.trim is not None and not job.is_sync:
        return f"Job {job.id} is not synchronous, so 'trim' has no effect. The VM's own trims work."
    if job.trim is not None and not (has_agent and discarding):
        return f"A trim of VM {job.vmid} needs the guest agent, and a disk with the option discard=on."
    return ""
