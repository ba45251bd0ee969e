"""Checks that a replication job's storages can hold replicas.

This module also refuses to destroy a guest that has replication jobs, unless the jobs are removed with it.
"""

from __future__ import annotations

import time
from collections.abc import Mapping

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.guests.model.config import Disk
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.model.registry import Registry
from kvorum.replication.records.age_limit import span
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.storages import snapshot_format
from kvorum.storage import Storages
from kvorum.store import Store


def check_storage(storages: Storages, key: str, storage: str, target: str) -> None:
    """Raise ``KvorumError`` if the node ``target`` can't keep the replica of a disk on ``storage``.

    The storage must be available on that node, and must support snapshots.
    """
    entry = storages.config().get(storage)
    if not entry.available_on(target):
        raise ReplicationError(
            f"{key} is on storage '{entry.id}', which node '{target}' does not have; add the node to it "
            f"(pvesm set {entry.id} --nodes), or exclude the disk from replication with replicate=0"
        ).because(ErrorCode.STORAGE_NOT_ON_NODE, storage=entry.id, node=target)
    snapshot_format(storages.open(entry))


class Requirements(Participant):
    """Refuses any change that would break a guest's replication jobs, and names the guest's replicas."""

    def __init__(self, store: Store, storages: Storages) -> None:
        self._store = store
        self._storages = storages

    def check(self, operation: Operation) -> None:
        """Refuse drives that the guest's jobs can't replicate, and a destruction that leaves jobs behind."""
        if operation.drives:
            self.check_drives(operation.vmid, operation.drives)
        if operation.kind is Kind.DESTROY and operation.origin is Origin.USER and not operation.purge:
            self._check_no_jobs(operation.vmid)

    def other_copies(self, vmid: int) -> list[str]:
        """Returns the age of the guest's newest usable replica, and the command that starts from it."""
        now, usable = time.time(), [each for each in FreshnessReader(self._store).of(vmid) if each.usable]
        if (best := min(usable, key=lambda replica: replica.behind_s(now), default=None)) is None:
            return []
        age = "has everything" if best.loses_nothing else f"is {span(best.behind_s(now))} behind"
        remedy = f"to start the {best.type.noun} from it, run: pvesr recover {vmid} {best.job}"
        return [f"the replica on node {best.node} {age}", remedy]

    def check_drives(self, vmid: int, drives: Mapping[str, str]) -> None:
        """Raise ``ParameterError`` for drives that the guest's jobs can't replicate."""
        local = {entry.id for entry in self._storages.config().entries if not entry.shared}
        errors = {}
        for job in self._jobs(vmid):
            for key, text in drives.items():
                disk = Disk.parse(text)
                storage = disk.file.partition(":")[0]
                if storage not in local or disk.is_cdrom or not disk.flag("replicate", True):
                    continue
                try:
                    check_storage(self._storages, key, storage, job.target)
                except KvorumError as error:
                    errors[key] = f"replication job '{job.id}' could not copy this disk: {error}"
        if errors:
            raise ParameterError(errors)

    def _check_no_jobs(self, vmid: int) -> None:
        if guest_jobs := self._jobs(vmid):
            type = Registry(self._store).type_of(vmid)
            raise ReplicationError(
                f"{type.label(vmid)} has replication job '{guest_jobs[0].id}'; remove the job first (pvesr "
                f"delete {guest_jobs[0].id}), or destroy the {type.noun} with --purge"
            ).because(ErrorCode.GUEST_HAS_REPLICATION, vmid=vmid, job=guest_jobs[0].id)

    def _jobs(self, vmid: int) -> list[Job]:
        return [job for job in jobs(self._store).values() if job.vmid == vmid and not job.removing]
