"""Starts a guest from a copy of its disks on this node, at an administrator's command or at ``qm start``.

``Survey`` decides whether a copy may be used, and ``promotion`` does the work. No other copy is lost:

- A replica's newest restore point and whole volumes are used in place. Any other copy is a snapshot under
  newer data, and is copied to new volumes. So is a template's replica, if it has earlier points.
- Another replica on this node is set aside, so that no job removes it.
- The old primary, and any newer replica, become last states on their nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import replace

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.error_codes import Cause, CodedText
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import ReplicaDisk
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import missing_folders
from kvorum.guests.operations.volumes.names import claim_name
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.replication.copies.clone import Original, copy_volume
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.promotion import LocalCopy, Promoter
from kvorum.replication.copies.survey import KeptCopy, Survey
from kvorum.replication.records import contents, first_sync, primary
from kvorum.replication.records.age_limit import is_too_old, limit_for, lost_s, span
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.record import Failover
from kvorum.replication.records.replica import PREFIX
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.target import Receiver
from kvorum.replication.transfer.volumes import name_suffix
from kvorum.storage import Storages, names
from kvorum.storage.roles.allocation import Allocation
from kvorum.store import Expect, File, Rename

CONFIRM_S = 5.0
"""How long a promotion waits until the guest's online node is idle, and knows of the promotion."""


class Recoveries:
    """Gives guests the copies on this node."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        unfinished: Unfinished,
        receiver: Receiver,
        promoter: Promoter,
        inventory: Inventory,
        last_states: LastStates,
        max_age_s: Callable[[int], int | None],
        on_switched: Callable[[str], None],
    ) -> None:
        """``max_age_s`` returns a guest's limit for the loss that a start may accept without asking.

        ``on_switched`` gets a sentence for the history of failovers, whenever a guest has switched to a copy.
        """
        self._max_age_s, self._on_switched = max_age_s, on_switched
        self._manager, self._store, self._storages = manager, manager.store, storages
        self._unfinished, self._receiver = unfinished, receiver
        self._inventory, self._last_states = inventory, last_states
        self._promoter = promoter
        self._freshness = FreshnessReader(manager.store)

    async def find(self, vmid: int, id: str = "", job: str = "") -> KeptCopy:
        """Returns this node's copy ``id``, or the newest restore point of ``job``. Raises ``KvorumError``."""
        for copy in (await self._inventory.holding(vmid)).copies:
            if copy.id == id or (not id and (copy.kind, copy.job) == ("replica", job)):
                return copy
        wanted = (
            f"replica '{id}' of {self._manager.label(vmid)}" if id else f"replica of replication job {job}"
        )
        raise ReplicationError(
            f"node '{self._store.node}' has no {wanted}; '{self._manager.registry.timeline(vmid)}' lists "
            "the replicas and their nodes"
        )

    async def original(self, vmid: int, id: str) -> Original:
        """Returns a last state or a set of disks on this node, for a clone. Raises ``KvorumError``."""
        copy, config = await self.find(vmid, id), self._inventory.config(vmid)
        is_primary = primary.node_of(self._store, vmid) in ("", self._store.node)
        if copy.kind == "disks" and is_primary and self._manager.registry.exists(vmid):
            type = self._manager.type_of(vmid)
            advice = f"clone the {type.noun} instead: {type.command} clone {vmid} NEWID"
            raise ReplicationError(f"{type.label(vmid)} uses these disks; {advice}")
        states = await self._last_states.of(vmid)
        saved = [state.config for state in states if state.snapshot == id]
        saved += [point.config for state in states for point in state.points if point.id == id]
        if any(saved):
            config = parse_config(vmid, saved[0])
        if config is None:  # the oldest last states have no configuration
            disks = "".join(f"{key}: {volume}\n" for key, (volume, _) in copy.volumes.items())
            config = parse_config(vmid, disks)
        return Original(config, copy.volumes, f"'{id}'")

    async def permit(
        self, vmid: int, copy: KeptCopy, *, confirmed: bool, gives_up: bool = False, shuts_down: bool = False
    ) -> Survey:
        """Raise ``KvorumError`` unless the guest may switch to a copy now. Changes nothing.

        ``confirmed`` means that the administrator says that the lost nodes are off. With ``gives_up``, the
        caller will first end a guest whose disk has failed, and with ``shuts_down`` any guest.
        """
        survey = await self._survey_when_idle(vmid)
        survey = survey.given_up() if gives_up else survey
        survey = survey.ended() if shuts_down else survey
        if refusal := survey.refusal(copy, confirmed=confirmed):
            raise ReplicationError(refusal)
        if survey.replaces_disks(copy):
            check_replaceable(self._inventory.config(vmid), copy)
        return survey

    async def _survey_when_idle(self, vmid: int) -> Survey:
        """Wait for a short operation on the guest's node, such as the beginning of a replication run."""
        deadline = time.monotonic() + CONFIRM_S

        async def when_idle() -> Survey | None:
            survey = await self._inventory.survey(vmid)
            holding = survey.holdings.get(survey.owner) if survey.owner != self._store.node else None
            if holding is None or holding.runs or not holding.is_busy or time.monotonic() > deadline:
                return survey
            return None

        return await until(when_idle, every_s=0.2)

    async def use(
        self, vmid: int, copy: KeptCopy, *, confirmed: bool, who: str, log: TaskLog, keeps_disks: bool = False
    ) -> None:
        """Move a guest to this node, and give it the disks of a copy. The guest is not started.

        For ``keeps_disks``, see ``Promoter.run``. Raises ``KvorumError``. After an error, it is safe to call
        this again.
        """
        await self._receiver.release_promoted(vmid)
        async with (
            self._manager.gate.hold(Operation(Kind.TAKE_OVER, vmid, Origin.USER)),
            self._receiver.exclusive(copy.job, promoting=copy.kind == "replica"),
        ):
            file = self._manager.registry.find_file(vmid)
            copy = await self.find(vmid, copy.id)
            survey = await self.permit(vmid, copy, confirmed=confirmed)
            if file is None:
                raise ReplicationError(f"{survey.label} no longer exists")
            await self._manager.check_not_elsewhere(vmid)
            if survey.is_original(copy):
                await self._move_here(file, vmid, who)
                log.line(f"{survey.label} is on node '{copy.node}' again, which has its disks")
                return
            async with self._unfinished.operation(vmid, "start from a replica", log=log) as operation:
                local = await self._volumes_of(vmid, copy, operation, log)
                epoch = await self._promoter.begin(vmid, local)
                survey = await self._permit_in_epoch(vmid, copy, epoch, confirmed=confirmed)
                await self._switch_to(file, survey, copy, local, epoch, operation, who, log, keeps_disks)

    async def for_clone(self, vmid: int, copy: KeptCopy) -> KeptCopy:
        """Returns a copy that can be read. For a replica that is in sync, that is its last restore point."""
        if copy.base and copy.session:
            return await self.find(vmid, copy.base)
        if copy.base:
            await self._receiver.end(copy.job)
        return copy

    async def _permit_in_epoch(
        self, vmid: int, copy: KeptCopy, epoch: int | None, *, confirmed: bool
    ) -> Survey:
        """Like ``permit``, once the guest's node knows the epoch. A later start there is noticed."""
        deadline = time.monotonic() + CONFIRM_S

        async def in_epoch() -> Survey | None:
            survey = await self.permit(vmid, copy, confirmed=confirmed)
            if (holding := survey.holdings.get(survey.owner)) is None or holding.epoch >= (epoch or 0):
                return survey
            if time.monotonic() > deadline:
                raise ReplicationError(
                    f"node '{survey.owner}' has not confirmed that {self._manager.label(vmid)} is off; "
                    "try again"
                )
            return None

        return await until(in_epoch, every_s=0.1)

    async def _move_here(self, file: File, vmid: int, who: str) -> None:
        store = self._store
        move = Rename(file.path, GuestType.of_path(file.path).config_path(store.node, vmid))
        await store.transact([*missing_folders(store, store.node), move], [Expect.of(file)], who=who)

    async def _volumes_of(
        self, vmid: int, copy: KeptCopy, operation: VolumeOperation, log: TaskLog
    ) -> LocalCopy:
        """Returns volumes with a copy's data, which the guest can write to without harm to another copy.

        The caller holds the guest's mutex and the replica of ``copy.job``. ``operation`` removes new volumes
        afterwards, unless the guest has them. Raises ``KvorumError``.
        """
        # 1. A replica's newest restore point is used in place, because no newer data lies above it.
        if copy.kind == "replica":
            point = copy.base or copy.id  # a session's content is no restore point until it is sealed
            replica, _ = await asyncio.to_thread(self._receiver.replicas.point, copy.job, point)
            config = self._inventory.config(vmid)
            # A template's disks become base images, which would end the earlier points inside them.
            would_lose_points = config is not None and config.template and len(replica.points) > 1
            if not would_lose_points:
                return LocalCopy.of_replica(replica)
            # Step 2 reads the point's snapshots, which may not have been taken yet.
            await self._receiver.replicas.take_owed(copy.job)

        # 2. Copy each disk that lies in a snapshot, because a rollback would destroy the newer data above it.
        # The chosen state then outlasts the switch, so its EFI disk and its TPM are copied too: a TPM
        # may have the keys of the other disks. Any other whole volume is used as it is.
        stays = any(snapshot for _, snapshot in copy.volumes.values())
        disks = {}
        for key, (name, snapshot) in copy.volumes.items():
            volume = VolumeId.parse(name)
            if snapshot or (stays and key in STATE_DISKS):
                # With a name that the configuration has, a half-written volume would pass for the disk.
                stem = f"vm-{vmid}-{name_suffix(copy.job or f'{vmid}-0', key)}"
                volume = await copy_volume(self._storages, key, volume, snapshot, vmid, operation, log, stem)
            disks[key] = ReplicaDisk(str(volume), await self._storages.of(volume).size(volume))
        if copy.kind != "last-state":
            return LocalCopy(copy.at or time.time(), disks)

        # 3. A last state that is used in place ends with the switch. Its restore points would end with it,
        # so the guest gets them as snapshots.
        history = None if stays else await self._last_states.history_for_guest(vmid, copy.id)
        return LocalCopy(copy.at or time.time(), disks, name=copy.id, history=history)

    async def _move_aside(self, vmid: int, volume: VolumeId) -> None:
        kind = self._storages.of(volume)
        with contextlib.suppress(GuestError):  # the disk then gets another name
            await claim_name(self._receiver.renames, kind, vmid, volume, kind.format(volume), None)

    async def _named(self, local: LocalCopy, config: GuestConfig, operation: VolumeOperation) -> LocalCopy:
        """Give each new volume the name of its disk, if that name is free."""
        disks, made = dict(local.disks), operation.note.volumes
        for key in disks.keys() & config.disks.keys():
            volume, disk = VolumeId.parse(disks[key].volume), config.disks[key].volume
            if disk is None or str(volume) not in made:
                continue
            kind = self._storages.of(volume)
            name = Allocation.of(kind).reassigned_name(volume, config.vmid, names.rest(disk))
            if not await kind.exists(name):
                await self._storages.volumes.forget_lost(name)
                await durable.in_thread(operation.record_volume, name)
                await self._storages.volumes.rename(volume, config.vmid, names.rest(disk))
                disks[key] = ReplicaDisk(str(name), await kind.size(name))
        return replace(local, disks=disks)

    async def _switch_to(
        self,
        file: File,
        survey: Survey,
        copy: KeptCopy,
        local: LocalCopy,
        epoch: int | None,
        operation: VolumeOperation,
        who: str,
        log: TaskLog,
        keeps_disks: bool,
    ) -> None:
        """Promote ``local``, the volumes with the data of ``copy``, and keep the guest's other copies.

        The caller holds the guest's mutex and the replica of ``copy.job``. It has raised the ``epoch``, and
        has then made the ``survey``, in which the guest runs nowhere. Raises ``KvorumError``. After an error
        in step 5, the guest has switched all the same.
        """
        vmid = survey.vmid
        node = self._store.node
        before = parse_config(vmid, file.text, file.path)

        # 1. Describe the failover. ``source`` is the node that keeps the old primary, or "" for this one.
        # The commit turns the jobs that replicate to this node, and ``job`` may then reuse the old disks.
        source = "" if survey.primary == node else survey.primary
        incoming = [job.id for job in survey.jobs if job.target == node]
        job = copy.job if local.replica is not None else next(iter(incoming), copy.job)
        record = self._failover_to(copy, local, survey, before, source, job)

        # 2. Set aside these jobs' replicas, so that no job removes them. They may be newer than the copy.
        promoted = copy.job if local.replica is not None else ""
        for id in sorted({job, *incoming} - {"", promoted}):
            await self._set_aside(id, locked=id == copy.job, log=log)

        # 3. Name the new volumes like the disks. From then on they pass for the disks, even if the commit
        # never comes. So this waits until the other copies are safe.
        used = _used_in_place(copy, local)
        if source and copy.kind == "last-state":
            await self._free_names(copy, record, used)
        local = await self._named(local, before, operation)
        if copy.kind == "last-state":
            local = replace(local, given_up=frozenset(used))

        # 4. Commit. If the guest's node returns first, it may start the guest, so the commit must then fail.
        offline = survey.owner if survey.owner in survey.offline else ""
        record = await self._promoter.run(
            file, local, record, epoch, who=who, log=log, offline=offline, keeps_disks=keeps_disks
        )
        self._on_switched(_history_sentence(before.type, copy, record, source))

        # 5. Clean up. Only now does a last state give up its volumes, so a failed commit leaves it whole.
        if copy.kind == "last-state":
            await self._warn_of_lost_snapshots(survey, copy, log)
            await self._last_states.release_used(vmid, copy.id, used)
        if not source:
            await self._keep_as_unused(before, survey, who, log)
        # Without a source, the entry has no job. The promoted replica's record must go in any case.
        await self._promoter.tidy(msgspec.structs.replace(record, job=job), log)
        _log_loss(before.type, survey, copy, record, source, log)

    def _failover_to(
        self, copy: KeptCopy, local: LocalCopy, survey: Survey, before: GuestConfig, source: str, job: str
    ) -> Failover:
        """Returns the entry that protects the old disks until ``source`` has made them a last state.

        It lists the disks that the copy replaces. ``Promoter.run`` adds the other volumes that stay behind.
        """
        node = self._store.node
        volumes = {key: before.disks[key].file for key in survey.disks if key not in survey.lacks(copy)}
        return Failover(
            vmid=survey.vmid,
            job=job if source else "",
            source=source or node,
            target=node,
            at=local.at,
            lost_s=lost_s(self._lag_s(copy, source)),
            volumes=volumes if source else {},
            uuid=contents.uuid_of(before),
            lost_at=self._inventory.last_seen(source),
            is_voluntary=source not in survey.offline,  # an online node's disks never go by themselves
            session=copy.session,
        )

    async def _free_names(self, copy: KeptCopy, record: Failover, used: set[str]) -> None:
        """Move aside each whole volume that a last state keeps, if the guest's copy of it needs its name.

        That happens to a TPM: it has no snapshots, so the first run back has left it under the disk's name.
        """
        for key in record.volumes.keys() - used:
            name = record.volumes[key]
            if copy.volumes[key] == (name, ""):
                await self._move_aside(record.vmid, VolumeId.parse(name))

    async def _warn_of_lost_snapshots(self, survey: Survey, copy: KeptCopy, log: TaskLog) -> None:
        """Name the user's snapshots that a last state has, but that the guest does not get back."""
        for state in await self._last_states.of(survey.vmid):
            if state.snapshot != copy.id:
                continue
            if lost := sorted(name for name in state.lost_snapshots if not name.startswith(PREFIX)):
                log.warn(
                    f"a kept replica does not bring the {survey.type.noun}'s earlier snapshots back: "
                    f"{', '.join(lost)}"
                )

    def _lag_s(self, copy: KeptCopy, source: str) -> float | None:
        """Returns the seconds from a copy until its guest's node was lost, or until now if that's unknown.

        Returns ``None`` for a copy that has everything, or that has no time.
        """
        state = self._freshness.on_node(copy.job, copy.node) if copy.kind == "replica" else None
        if copy.session or not copy.at or (state is not None and state.is_marked and state.at == copy.at):
            return None
        return max(0.0, round(self._inventory.last_seen(source) - copy.at, 1))

    def _is_too_old(self, copy: KeptCopy, source: str, limit_s: int | None) -> bool:
        state = self._freshness.on_node(copy.job, copy.node)
        if limit_s is None and state is not None and state.at == copy.at:
            return is_too_old(state.behind_s(self._inventory.last_seen(source)), state.default_limit_s)
        return is_too_old(self._lag_s(copy, source), limit_s)

    async def _set_aside(self, job: str, *, locked: bool, log: TaskLog) -> None:
        async with contextlib.nullcontext() if locked else self._receiver.exclusive(job):
            if id := await self._receiver.replicas.set_aside(job):
                log.line(f"the replica of job {job} stays on this node as '{id}'; no job updates it")

    async def _keep_as_unused(self, before: GuestConfig, survey: Survey, who: str, log: TaskLog) -> None:
        """List the disks that the guest had on this node as unused disks."""
        registry, missing = self._manager.registry, survey.holdings[self._store.node].missing
        after = config = registry.config(before.vmid)
        for key in sorted(set(survey.disks) - set(missing)):
            name = before.disks[key].file
            if all(disk.file != name for disk in (*after.disks.values(), *after.unused.values())):
                after = after.with_unused(Disk(name, {}))
                log.line(f"{key}: the former disk '{name}' stays as an unused disk")
        if after is not config:
            await registry.replace(config, after, who=who)

    async def use_at_start(self, operation: Operation, refusal: str, log: TaskLog) -> None:
        """Promote the replica of a guest that starts here without its primary, or say how it can start.

        ``refusal`` says that the primary is not here. Raises ``KvorumError``.
        """
        vmid = operation.vmid
        survey = await self._inventory.survey(vmid)
        copy = survey.choice_at_start() if operation.origin in (Origin.USER, Origin.HA) else None
        limit_s = limit_for(self._max_age_s(vmid), is_sync=first_sync.is_done(self._store, vmid))
        if copy is None or self._is_too_old(copy, survey.primary, limit_s):
            advice = survey.advice() or "No node that answers has a replica."
            raise KvorumError(f"{refusal}.\n{advice}").meaning(Failure.NEVER)
        log.warn(f"{refusal}, and its old node is off, so it uses {copy.describe(survey.now)}")
        await self.use(vmid, copy, confirmed=False, who=operation.who, log=log)


def _used_in_place(copy: KeptCopy, local: LocalCopy) -> set[str]:
    """Returns the keys of the disks for which the guest gets a copy's own volume, and no new one."""
    return {key for key, disk in local.disks.items() if disk.volume == copy.volumes.get(key, ("",))[0]}


def _log_loss(
    type: GuestType, survey: Survey, copy: KeptCopy, record: Failover, source: str, log: TaskLog
) -> None:
    """Say which writes the guest lacks after a switch, and which copies have newer data."""
    if source and copy.session:
        log.line(f"the replica was in sync, so the VM has all that it has flushed on node '{source}'")
    elif source and copy.at:
        lag = span(max(record.lost_s, 1))
        log.line(f"the {type.noun} lacks up to {lag} of its writes on node '{source}'")

    # The survey lists the newest copy first. It leaves out the guest's own disks, than which none is newer.
    listed = [(each.node, each.id) for each in survey.copies]
    position = listed.index((copy.node, copy.id)) if (copy.node, copy.id) in listed else 0
    for newer in survey.copies[:position]:
        log.warn(f"newer data stays in the timeline: {newer.describe(survey.now)}")


def _history_sentence(type: GuestType, copy: KeptCopy, record: Failover, source: str) -> CodedText:
    """Returns the entry for the history of failovers."""
    is_replica = copy.kind == "replica"
    what = "its replica" if is_replica else "an earlier or kept replica"
    sentence = f"HA: {type.prefix}:{record.vmid} was switched by hand to {what} on {copy.node}"
    values: dict[str, str | int] = {"vmid": record.vmid, "node": copy.node}
    if source and record.lost_s:
        sentence += f": it lacks up to {record.lost_whole_s} s of its writes on node {source}"
        values |= {"from": source, "lost": record.lost_whole_s}
    code = "switched-to-replica" if is_replica else "switched-to-copy"
    return CodedText(sentence, Cause(code=code, values=values))


def check_replaceable(config: GuestConfig | None, copy: KeptCopy) -> None:
    """Raise ``ReplicationError`` unless a guest that has its disks may exchange them for a copy."""
    assert config is not None, "the survey refuses a guest that is gone"
    vmid = config.vmid
    if copy.kind == "disks":
        raise ReplicationError(f"{config.label} is already on node '{copy.node}', and has these disks")
    reasons = (
        ("is locked", config.lock),
        ("is protected", config.flag("protection")),
        ("has snapshots", tree.snapshots(config)),
    )
    if reason := next((text for text, applies in reasons if applies), ""):
        raise ReplicationError(
            f"{config.label} has its disks and {reason}, so it can't switch to a replica; make a new "
            f"{config.type.noun} from the replica instead: {config.type.timeline(vmid)} --clone {copy.id}"
        )
