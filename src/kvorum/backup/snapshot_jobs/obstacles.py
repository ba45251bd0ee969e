"""Tells why a job takes no snapshots of a guest, because they would fail or harm the guest."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Set
from dataclasses import dataclass

from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS, parse_size
from kvorum.storage import Storages
from kvorum.storage.model import SnapshotBy

MAX_QCOW2_GIB = 64
"""The greatest total size of a guest's qcow2 disks. The guest's pause grows with their data.

The limit counts the size, and not the data, so that a job which works today also works when the disks fill.
"""
FULL_PERCENT = 90

SNAPSHOT_JOB_SYNCHRONOUS = ProblemType(
    "snapshot-job-synchronous",
    Severity.WARNING,
    values="vmid job",
    message="Snapshot job {job} leaves out {guest}: it would leave sync with its replica each time.",
    remedy="Take it out of the job. Its replica can keep the history instead: pvesr update JOB "
    "--prune-points keep-hourly=24",
    page_remedy="Take it out of the job, and let its replica keep the history instead.",
    view=View(datacenter="snapshots"),
    manual="guests.md",
)
SNAPSHOT_JOB_UNSUPPORTED = ProblemType(
    "snapshot-job-unsupported",
    Severity.WARNING,
    values="vmid job drive",
    message="Snapshot job {job} leaves out {guest}: its disk {drive} does not support snapshots.",
    remedy="Convert that disk to qcow2, or move it to LVM-thin or ZFS. Otherwise take the guest out of the "
    "job.",
    view=View(datacenter="snapshots"),
    manual="guests.md",
)
SNAPSHOT_JOB_PASSED_DISK = ProblemType(
    "snapshot-job-passed-disk",
    Severity.WARNING,
    values="vmid job drive",
    message="Snapshot job {job} leaves out {guest}: its disk {drive} is a LUN or a device of the node.",
    remedy="Give that disk backup=0, which leaves it out of snapshots and backups. Otherwise take the guest "
    "out of the job.",
    page_remedy="Exclude that disk from backups, which also leaves it out of snapshots. Otherwise take the "
    "guest out of the job.",
    view=View(datacenter="snapshots"),
    manual="guests.md",
)
SNAPSHOT_JOB_LARGE_DISKS = ProblemType(
    "snapshot-job-large-disks",
    Severity.WARNING,
    values="vmid job limit",
    message="Snapshot job {job} leaves out {guest}: its qcow2 disks have more than {limit} GiB, so it would "
    "pause for seconds.",
    remedy="Move its disks to LVM-thin or ZFS. Otherwise take it out of the job, and back it up hourly to a "
    "restic storage.",
    view=View(datacenter="snapshots"),
    manual="guests.md",
)
SNAPSHOT_JOB_NO_SPACE = ProblemType(
    "snapshot-job-no-space",
    Severity.WARNING,
    values="vmid job storage limit",
    message="Snapshot job {job} leaves out {guest}: storage '{storage}' is at least {limit} % full.",
    remedy="Free some space there, or let the job keep fewer snapshots.",
    page_message="Snapshot job {job} leaves out {guest}: storage {storage} is at least {limit} % full.",
    view=View(datacenter="snapshots"),
    manual="guests.md",
)
SNAPSHOT_JOB_WAITING = ProblemType(
    "snapshot-job-waiting",
    Severity.WARNING,
    values="vmid job",
    message="Snapshot job {job} leaves out {guest}: it has been busy or locked for a day.",
    remedy="Look at its tasks. If none is running, run '{program} unlock {vmid}'.",
    page_remedy="Look at its tasks. If none is running, unlock it.",
    view=View(datacenter="snapshots"),
    manual="guests.md",
)
SNAPSHOT_JOB_FAILED = ProblemType(
    "snapshot-job-failed",
    Severity.ERROR,
    values="vmid job reason",
    message="Snapshot job {job} has failed for {guest}: {reason}.",
    remedy="Mend the cause. The job tries again at its next run, or with 'pvecm snapshot-job run {job}'.",
    page_remedy="Mend the cause. The job tries again at its next run.",
    view=View(datacenter="snapshots"),
    manual="guests.md",
)


@dataclass(frozen=True, slots=True)
class Obstacles:
    """Judges guests. Each result is an entry for the list of problems."""

    storages: Storages
    is_synchronous: Callable[[int], bool]
    """Returns whether a guest has a synchronous replica."""

    def of_guest(self, config: GuestConfig, job: str) -> Problem | None:
        """Returns what rules out both taking and deleting snapshots.

        Raises ``StorageError`` if this node can't use one of the guest's storages.
        """
        vmid = config.vmid
        if self.is_synchronous(vmid):
            return SNAPSHOT_JOB_SYNCHRONOUS.at(Object.guest(vmid), vmid=vmid, guest=config.label, job=job)
        for key in tree.beyond_reach(config):
            return SNAPSHOT_JOB_PASSED_DISK.at(
                Object.guest(vmid), vmid=vmid, guest=config.label, job=job, drive=key
            )
        qcow2_bytes = 0
        for key, disk in tree.disks(config).items():
            taken_by = None
            if disk.volume is not None:
                kind = self.storages.of(disk.volume)
                taken_by = kind.capabilities.snapshots_of(kind.format(disk.volume), small=key in STATE_DISKS)
            if taken_by is None:
                return SNAPSHOT_JOB_UNSUPPORTED.at(
                    Object.guest(vmid), vmid=vmid, guest=config.label, job=job, drive=key
                )
            if taken_by is SnapshotBy.QEMU and key not in STATE_DISKS:
                qcow2_bytes += parse_size(disk.options.get("size", "0"))
        if qcow2_bytes > MAX_QCOW2_GIB << 30:
            return SNAPSHOT_JOB_LARGE_DISKS.at(
                Object.guest(vmid), vmid=vmid, guest=config.label, job=job, limit=MAX_QCOW2_GIB
            )
        return None

    async def full_storages(self, configs: Iterable[GuestConfig]) -> set[str]:
        """Returns the nearly full storages of some guests' disks. A full one would pause all its guests."""
        names = set[str]().union(*map(_storages_of, configs))
        entries = [entry for entry in self.storages.config().entries if entry.id in names]
        return {
            state.entry.id
            for state in await asyncio.gather(*map(self.storages.state, entries))
            if (status := state.status)
            and status.total
            and 100 * status.avail <= (100 - FULL_PERCENT) * status.total
        }


def no_space(config: GuestConfig, job: str, full: Set[str]) -> Problem | None:
    """Returns the entry for a guest that has a disk on one of the ``full`` storages."""
    if not (name := min(_storages_of(config) & full, default="")):
        return None
    vmid = config.vmid
    return SNAPSHOT_JOB_NO_SPACE.at(
        Object.guest(vmid), vmid=vmid, guest=config.label, job=job, storage=name, limit=FULL_PERCENT
    )


def _storages_of(config: GuestConfig) -> set[str]:
    return {disk.volume.storage for disk in tree.disks(config).values() if disk.volume is not None}


def long_busy(config: GuestConfig, job: str) -> Problem:
    """Returns the entry for a guest that the job has been waiting for since yesterday."""
    vmid = config.vmid
    return SNAPSHOT_JOB_WAITING.at(
        Object.guest(vmid), vmid=vmid, guest=config.label, job=job, program=config.type.command
    )


def failed(config: GuestConfig, job: str, reason: str) -> Problem:
    """Returns the entry for a guest on which the job's last run has failed."""
    return SNAPSHOT_JOB_FAILED.at(
        Object.guest(config.vmid), vmid=config.vmid, job=job, reason=reason, guest=config.label
    )
