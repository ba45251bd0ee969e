"""Deletes a copy of a VM's disks on this node, at an administrator's command.

The primary and the newest restore point of a job are never deleted. A copy that may be the VM's last one is
deleted only with ``force``.
"""

from __future__ import annotations

import contextlib

from kvorum.api.declaration import TaskLog
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.task_lines import detail, result
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.survey import KeptCopy, Survey
from kvorum.replication.records import failover, primary
from kvorum.replication.records.index import LastState
from kvorum.replication.records.replica import PREFIX, ROLLBACK_LOCK, Replica, states
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages

type Deletable = KeptCopy | Replica | LastState
"""One copy, a replica with all its restore points, or the record of a last state whose volumes are gone."""


def _is_in_replica(target: Deletable) -> bool:
    return isinstance(target, Replica) or (isinstance(target, KeptCopy) and target.is_in_replica)


def has_job(survey: Survey, job: str, node: str) -> bool:
    """Returns whether a job updates the replica ``job`` on a node."""
    return any((each.id, each.target) == (job, node) for each in survey.jobs)


def risk(survey: Survey, copy: KeptCopy) -> str:
    """Returns why a copy may be the last one of its VM, or "" if the VM is known to have its disks."""
    if not survey.owner:
        return f"{survey.label} no longer exists"
    return f"another {survey.type.noun} has this id now" if copy.is_foreign else survey.doubt()


def refusal(survey: Survey, node: str, target: Deletable, *, force: bool) -> str:
    """Returns why something on ``node`` must not be deleted, or "" if it may. Does no I/O."""
    vmid, here = survey.vmid, [copy for copy in survey.copies if copy.node == node]
    if isinstance(target, LastState):
        return ""
    if isinstance(target, Replica):
        copy = next((each for each in here if (each.kind, each.job) == ("replica", target.job)), None)
    else:
        copy = target
    if isinstance(target, KeptCopy) and target.kind == "disks" and is_primary(survey, target):
        return (
            f"the disks on node '{node}' are the present disks of {survey.label}, and no replica; "
            f"they are deleted with the {survey.type.noun}: {survey.type.command} destroy {vmid}"
        )
    if isinstance(target, KeptCopy) and (reason := _doubt_about_files(survey, target, force=force)):
        return reason
    if isinstance(target, KeptCopy) and target.kind == "disks" and node == survey.owner:
        return (
            f"the configuration of {survey.label} is on node '{node}' and names these volumes; "
            f"first move it back to its present disks on node '{survey.primary}'"
        )
    if (isinstance(target, Replica) or target.kind == "replica") and has_job(survey, target.job, node):
        return (
            f"job '{target.job}' uses this replica, and builds on it; to delete it, "
            f"first delete the job: pvesr delete {target.job} --keep 1"
        )
    if copy is not None and not force and (reason := risk(survey, copy)):
        return (
            f"{copy.describe(survey.now)}{',' if copy.at else ''} may be all that is left of {survey.label}, "
            f"because {reason}; save it with '{survey.clone_command(copy)}', or delete it "
            "anyway with --force 1"
        )
    return ""


def _doubt_about_files(survey: Survey, copy: KeptCopy, *, force: bool) -> str:
    """Returns why a set of disks may be the primary's own files, or ""."""
    original = survey.primary_disks
    if original is not None and not force and copy.stamps and not original.stamps:
        return (
            f"node '{original.node}' can't tell whether it uses the same files as node '{copy.node}'; "
            "upgrade it, or use --force 1 if the storage is not on a file server"
        )
    return survey.shared_files(copy)


def is_primary(survey: Survey, copy: KeptCopy) -> bool:
    """Returns whether a copy is the VM's present disks, or what is left of them."""
    return copy.kind == "disks" and copy.node == survey.primary


class Deletion:
    """Deletes the copies on this node."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        receiver: Receiver,
        inventory: Inventory,
        last_states: LastStates,
    ) -> None:
        self._manager, self._store, self._storages = manager, manager.store, storages
        self._receiver, self._inventory, self._last_states = receiver, inventory, last_states

    async def find(self, vmid: int, id: str) -> Deletable:
        """Returns what an id names on this node: a copy's id, or a replica's. Raises ``KvorumError``."""
        if id.startswith(f"{vmid}-") and (replica := await self._receiver.replicas.current(id)) is not None:
            return replica
        copies = (await self._inventory.holding(vmid)).copies
        found: list[Deletable] = [copy for copy in copies if copy.id == id]
        found += [state for state in await self._last_states.of(vmid) if state.snapshot == id]
        if not found:
            raise ReplicationError(
                f"the replica '{id}' of {self._manager.label(vmid)} does not exist on node "
                f"'{self._store.node}'; '{self._manager.registry.timeline(vmid)}' lists the replicas"
            )
        return found[0]

    async def check(self, vmid: int, id: str, *, force: bool) -> Deletable:
        """Like ``find``, but also raises ``KvorumError`` unless the result may be deleted now."""
        self._manager.gate.check_quorum()
        target = await self.find(vmid, id)
        if failover.pending(self._store, vmid):
            raise ReplicationError(
                f"{self._manager.label(vmid)} is failing over and may need this replica; wait until it runs"
            )
        if reason := refusal(await self._inventory.survey(vmid), self._store.node, target, force=force):
            raise ReplicationError(reason)
        config = self._inventory.config(vmid)
        lock, is_disks = (
            config.lock if config else "",
            isinstance(target, KeptCopy) and target.kind == "disks",
        )
        # A migration may be writing to the disks, and a rollback reads a restore point.
        if lock == ROLLBACK_LOCK or (lock and is_disks):
            raise ReplicationError(
                f"{self._manager.label(vmid)} is locked ({lock}) and may need this replica; try again later"
            )
        if not await self._receiver.replicas.release(target.job):
            raise ReplicationError(
                f"a replica of {self._manager.label(vmid)} is being read; try again afterwards"
            )
        return target

    async def delete(self, vmid: int, id: str, *, force: bool, log: TaskLog) -> None:
        """Delete a copy, or a whole replica. Raises ``KvorumError``. A failed call can be repeated."""
        target = await self.check(vmid, id, force=force)  # before ``exclusive`` interrupts a run
        is_in_replica = _is_in_replica(target)
        async with (
            self._manager.gate.hold(Operation(Kind.CLEAN_UP, vmid, Origin.USER, "deletion of a replica")),
            self._receiver.exclusive(target.job) if is_in_replica else contextlib.nullcontext(),
        ):
            home = primary.node_of(self._store, vmid)
            job, target = target.job, await self.check(vmid, id, force=force)
            if (target.job, _is_in_replica(target)) != (job, is_in_replica):
                raise ReplicationError(f"the replica '{id}' has just been set aside; try again")
            if is_in_replica:
                await self._delete_from_replica(vmid, job, id, home)
            elif isinstance(target, KeptCopy) and target.kind == "disks":
                self._check_record(vmid, "", home)
                await self._delete_disks(target, log)
            elif isinstance(target, KeptCopy) and target.last_state:
                self._check_record(vmid, target.last_state, home)
                permit = rules.named([Thing.of_state(vmid, PREFIX + id)])
                await self._last_states.delete_point(vmid, job, id, permit, log)
            else:
                for state in (each for each in await self._last_states.of(vmid) if each.snapshot == id):
                    await self._last_states.delete(state, home, rules.named([state.thing]), log)
        log.line(
            result(f"deleted the replica '{id}' of {self._manager.label(vmid)} on node '{self._store.node}'")
        )

    async def _delete_from_replica(self, vmid: int, job: str, id: str, home: str) -> None:
        """``home`` is the primary's node at the time of the check."""
        replica = await self._receiver.replicas.current(job)
        if id == job or replica is None or len(replica.points) == 1:
            async with primary.removing(self._store, vmid, job, home):
                await self._receiver.discard(job, rules.named(states(replica) if replica else ()))
        else:
            self._check_record(vmid, job, home)
            await self._receiver.replicas.remove_point(
                replica, id, rules.named([Thing.of_state(vmid, PREFIX + id)])
            )

    def _check_record(self, vmid: int, name: str, home: str) -> None:
        """Raise ``Refused`` unless the record would doom a copy. For data without an entry of its own."""
        if (record := primary.read(self._store, vmid)) is not None:
            with primary.about(self._store, vmid):
                record.dooming(self._store.node, name, home or record.primary)

    async def _delete_disks(self, copy: KeptCopy, log: TaskLog) -> None:
        permit = rules.named(Thing.of_volume(name) for name, _ in copy.volumes.values())
        for done, (key, (name, _)) in enumerate(copy.volumes.items()):
            log.progress(done / len(copy.volumes))
            await self._storages.volumes.remove(VolumeId.parse(name), permit)
            log.line(detail(f"{key}: deleted '{name}'"))
