"""Spares an unchanged VM its scheduled run. The target only renews the time of its restore point."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import time
from typing import NamedTuple

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.operations.point_in_time import running
from kvorum.guests.qemu.tracking.record import Changes
from kvorum.replication.records.carried import TPM
from kvorum.replication.records.config import Job
from kvorum.replication.transfer.source import Sender, Sent, bitmap_prefix, replicated
from kvorum.storage import Storages

TPM_S = 1.0


class Baseline(NamedTuple):
    """What a job's last run has sent."""

    point: str
    tpm: bytes | None
    """The result of ``tpm_digest`` before that run."""


async def renew(manager: GuestManager, sender: Sender, job: Job, last: Baseline) -> Sent | None:
    """Returns ``None`` if the job needs a real run. Raises ``KvorumError``.

    A freeze writes a guest's cache to its disks, so nothing shows beforehand whether they will change.
    """
    guest, config = manager.vm(job.vmid), manager.registry.config(job.vmid)
    if guest is None or guest.hang or (job.freezes and guest.config.agent.freezes):
        return None
    if manager.gate.busy(job.vmid):
        return None
    at, base = time.time(), f"{bitmap_prefix(job.id)}.{last.point}"
    keys = [key for key in replicated(config, manager.storages) if key != TPM]
    record = await manager.starter.tracker.record(job.vmid)
    for key, bitmaps in (await running.dirty_bitmaps(guest.monitor, keys)).items():
        is_tracked = key in record.disks and record.disks[key].since.get(base) == Changes()
        if bitmaps.get(base) != 0 or not (is_tracked or key in STATE_DISKS):
            return None
    if record.doubt or last.tpm is None or last.tpm != await tpm_digest(manager.storages, config):
        return None
    is_renewed = await sender.call(job, "renew", point=last.point, at=at, config=config.document.render())
    return Sent(at, 0) if is_renewed else None


async def tpm_digest(storages: Storages, config: GuestConfig) -> bytes | None:
    """Returns a digest of a guest's replicated TPM, which has no dirty bitmap, or ``None`` after an error."""
    if (disk := replicated(config, storages).get(TPM)) is None or disk.volume is None:
        return b""
    with contextlib.suppress(OSError, TimeoutError):  # a run reports what is wrong with the volume
        async with asyncio.timeout(TPM_S), storages.volumes.open(disk.volume, "a run", None) as use:
            return await asyncio.to_thread(lambda: hashlib.sha256(use.path.read_bytes()).digest())
    return None
