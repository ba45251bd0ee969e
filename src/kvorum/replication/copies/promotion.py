"""Promotes a copy on this node, in place of a primary that is lost or unusable.

HA's failover and the administrator's commands both use this routine::

    async with gate.hold(Operation(Kind.TAKE_OVER, vmid, origin)), receiver.exclusive(job):
        copy = LocalCopy.of_replica(replica)
        epoch = await promoter.begin(vmid, copy)
        record = await promoter.run(file, copy, record, epoch, who=who, log=log)
        await promoter.tidy(record, log)

``primary.promote`` is the commit. After an error or a crash before it, the configuration and the copy are
still whole.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import plain_text
from kvorum.core.ids import VolumeId
from kvorum.core.keep import going_back, rules
from kvorum.core.keep.permit import Thing
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids, replaced_disks
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices.disk import TPM_BYTES
from kvorum.guests.model.config.drives import is_cloudinit, is_disk_key
from kvorum.guests.model.config.references import renamed, replaced, volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import ReplicaDisk, Verdict, local_disks
from kvorum.guests.operations.migration import history
from kvorum.guests.operations.snapshots.disks import present_disks, unlisted
from kvorum.guests.operations.volumes.copying import fill
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.replication.copies.point_snapshots import (
    CopyJudge,
    across_failover,
    delete_point_snapshots,
    disks_of,
    storable,
    with_lost_snapshots,
    with_points,
)
from kvorum.replication.records import carried, contents, primary
from kvorum.replication.records.carried import TPM
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness_reader import read_mark
from kvorum.replication.records.primary import Branch, Move
from kvorum.replication.records.record import Failover, Promotion, Record
from kvorum.replication.records.replica import Replica, states, with_labels
from kvorum.replication.records.states import State
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import StorageError, Storages
from kvorum.storage.roles.allocation import Allocation
from kvorum.store import Edit, File, Store, edit_files


@dataclass(frozen=True, slots=True)
class LocalCopy:
    """A guest's local disks as they were at one moment, in volumes of this node."""

    at: float
    """The moment, in Unix seconds."""
    disks: Mapping[str, ReplicaDisk]
    """The volume for each disk, by the disk's key."""
    replica: Replica | None = None
    """The replica whose newest restore point is meant. Without one, the volumes are used as they are."""
    name: str = ""
    """The copy's name in the record, if it has an entry."""
    history: Replica | None = None
    """For a last state that is used in place: a record with the restore points in its volumes."""
    given_up: frozenset[str] = frozenset()
    """The keys of the volumes that a last state gives up. From then on, only the guest keeps them."""

    @classmethod
    def of_replica(cls, replica: Replica) -> LocalCopy:
        """Returns the newest restore point of a replica, which must have one."""
        assert replica.newest is not None
        return cls(replica.newest.at, disks_of(replica, replica.newest), replica, replica.job)


class Promoter:
    """Promotes the copies on this node."""

    def __init__(
        self, manager: GuestManager, storages: Storages, unfinished: Unfinished, receiver: Receiver
    ) -> None:
        self._manager, self._storages, self._unfinished = manager, storages, unfinished
        self._replicas, self._names, self._store = receiver.replicas, receiver.names, manager.store
        self._committing = asyncio.Lock()
        """Every commit edits replication.cfg. Without turns, n guests would need n²/2 transactions."""

    async def begin(self, vmid: int, copy: LocalCopy) -> int | None:
        """Raise the epoch for the promotion of a copy, and return it. Raises ``KvorumError``."""
        node = self._store.node
        return await primary.begin(self._store, vmid, Promotion(node, copy.name, by=node))

    async def run(
        self,
        file: File,
        copy: LocalCopy,
        record: Failover,
        epoch: int | None,
        *,
        who: str,
        log: TaskLog,
        offline: str = "",
        keeps_disks: bool = False,
    ) -> Failover:
        """Give a guest the disks of ``copy``, and return the failover that was written with the commit.

        ``file`` is the guest's configuration, on any node. ``record`` names the job, the primary's node and
        the guest's volumes there. ``epoch`` is the result of ``begin``. ``offline`` is a node that could
        start the guest if it came back; the commit then fails. With ``keeps_disks``, the old disks are never
        spare.

        The caller holds the guest's mutex and the job's replica, and has made sure that the guest runs
        nowhere. Raises ``KvorumError``. After an error, it is safe to begin again.
        """
        vmid = record.vmid
        store = self._store
        await self._check_ready(copy, record)

        # 1. Decide which of the copy's disks the guest gets, and prepare their volumes.
        judge = CopyJudge(store, record.source)
        before = parse_config(vmid, file.text, file.path)
        pairs = _paired_disks(store, before, copy, log)
        shared = contents.read_shared_storages(store)
        # If the primary is on this node, the guest's former disks are still here, and keep their names.
        local = local_disks(before, shared) if record.source != store.node else {}
        named = {key: then for key, then in pairs.keys.items() if key in local}
        copy = await self._prepare(copy, before, named, log)

        # 2. Build the new configuration in memory. It comes second, because step 1 renames volumes.
        after, held = await self._with_disks_of(copy, before, pairs, judge, shared, log)
        after = await self._with_history_of(copy, after, judge, record)
        record, saved_memory = _with_losses(record, before, after, shared)

        # 3. Commit. The operation's clean-up removes what the configuration does not name, also after a
        # crash. That is the lost snapshots' saved memory if the commit succeeds, and else a new TPM volume.
        permit = rules.vanished(map(Thing.of_volume, saved_memory), found=())
        async with self._unfinished.operation(
            vmid, "start from replica", volumes=saved_memory, permit=permit, log=log
        ) as operation:
            after = await self._with_raw_tpm(copy, before, after, named, operation, log)
            record = _settled(store, record, before, after, copy, pairs.branch, keeps_disks=keeps_disks)
            move = _move_to(store.node, before, after, held, epoch, pairs.branch, record)
            # The changes that this node has tracked are those of the guest's former disks.
            await self._manager.starter.tracker.begin_anew(vmid)
            async with self._committing:
                await commit(store, file, move, who, offline)

        moment = time.strftime("%F %T", time.localtime(copy.at))
        what = f"the disks of its replica on node '{store.node}'"
        log.line(result(f"{after.label} uses {what}, as they were at {moment}"))
        return record

    async def _check_ready(self, copy: LocalCopy, record: Failover) -> None:
        """End a migration of the guest to this node, and refuse a copy that is no longer in sync."""
        # The migration's source may have resumed the guest before it was fenced. So all that has arrived is
        # discarded, even the whole memory.
        waiting = self._manager.running(record.vmid)
        if waiting is not None and waiting.is_incoming:
            await self._manager.end(record.vmid, "its node was lost during the migration")

        # A failover in sync promises to lose no flushed write, but the primary may have gone on alone since
        # the copy was chosen. The epoch is raised by now, so if it goes on later, the commit fails.
        if record.session:
            _check_in_sync(self._store, copy, record)

    async def _with_disks_of(
        self,
        copy: LocalCopy,
        before: GuestConfig,
        pairs: _Pairs,
        judge: CopyJudge,
        shared: Collection[str],
        log: TaskLog,
    ) -> tuple[GuestConfig, carried.Holding]:
        """Returns the configuration with a prepared copy's volumes, and the snapshots that these have."""
        # A replica without a branch is a whole earlier state. It brings back the snapshots that the guest
        # has lost since, for example in a switch to another copy.
        replica = copy.replica
        goes_back = replica is not None and not pairs.earlier and pairs.branch is None
        wanted = with_lost_snapshots(before, replica, shared) if replica and goes_back else before

        # The guest keeps only the snapshots of which the replica has all local volumes.
        disks = {key: copy.disks[then] for key, then in pairs.keys.items()}
        if replica is None:
            held = carried.Holding()
        else:
            held = await self._holding(wanted, shared, replica, pairs.keys)
        verdict = judge.verdict(wanted, disks, held.names)
        _warn(verdict, log)

        # A new vmgenid tells the guest that its disks have gone back in time.
        after = verdict.config.edit(contents.new_vmgenid_setting(verdict.config))
        after = tree.with_volumes_renamed(after, held.volumes)

        # The clean-up removes the replica's volumes that the guest does not name. So a disk that another one
        # has replaced stays as an unused disk.
        for key in pairs.earlier:
            after = after.with_unused(Disk(copy.disks[key].volume, {}))
        return _with_surplus_disks(after, copy, log), held

    async def _with_history_of(
        self, copy: LocalCopy, config: GuestConfig, judge: CopyJudge, record: Failover
    ) -> GuestConfig:
        """Returns the new configuration with the restore points in a copy's volumes, as snapshots.

        The volumes become the guest's, so a restore point survives only if the commit lists it.
        """
        if copy.replica is not None and not config.template:  # a template has no snapshots
            return await self._with_points(judge, config, copy.replica, record)
        if copy.history is not None:
            points = storable(self._store, copy.history).points
            return with_points(judge, config, copy.history, points, expires=True)
        return config

    async def _with_raw_tpm(
        self,
        copy: LocalCopy,
        before: GuestConfig,
        after: GuestConfig,
        named: Mapping[str, str],
        operation: VolumeOperation,
        log: TaskLog,
    ) -> GuestConfig:
        """Returns ``after`` with the copy's TPM state in a raw volume, because swtpm reads no other one."""
        state = after.disks.get(TPM) if TPM in copy.disks else None
        if state is None or state.volume is None:
            return after

        # ``_prepare`` has not renamed a volume of another format, because its raw copy gets the disk's name.
        name = None
        if TPM in named and copy.replica is not None:
            name = await self._names.for_raw_copy(copy.replica, before, TPM, log.warn)

        # The new volume gets the TPM's earlier states too. Otherwise, the guest would lose its snapshots.
        snapshots = [each for each in history.states(after, state.file) if each != history.PRESENT]
        raw = await raw_tpm_state(self._storages, before.vmid, state.volume, operation, name, snapshots)
        after = replaced(after, state.volume, raw, state.size_bytes or 0)
        return tree.with_volumes_renamed(after, {state.file: str(raw)})

    async def _with_points(
        self, judge: CopyJudge, config: GuestConfig, replica: Replica, record: Failover
    ) -> GuestConfig:
        """Returns the new configuration with the replica's restore points that survive the failover."""
        job, disks = jobs(self._store).get(record.job), replica.points[-1].disks
        used = {disk.file for disk in (*config.disks.values(), *config.unused.values())}
        # The guest may have detached such a disk, or given it away, on the node that is lost.
        if has_other_disk := not used >= {*disks.values()}:
            await self._replicas.take_owed(replica.job)
        points = across_failover(
            storable(self._store, replica), job, is_in_sync=bool(record.session), keeps_newest=has_other_disk
        )
        return with_points(judge, config, replica, points, expires=job is not None)

    async def _prepare(
        self, copy: LocalCopy, config: GuestConfig, named: Mapping[str, str], log: TaskLog
    ) -> LocalCopy:
        """Return a replica's volumes to the restore point, and name those in ``named`` like their disks."""
        if copy.replica is None:
            return copy
        replica = await self._names.settled(copy.replica.job)
        assert replica.newest is not None
        if primary.is_promoted(self._store, replica):
            raise ReplicationError(
                f"this replica is inside the present disks of {config.label}, and would overwrite "
                f"them; '{config.type.timeline(replica.vmid)}' lists the other replicas"
            )
        # The rollback comes first, so that no half-written volume has the name of a disk.
        for volume in replica.newest.disks.values():
            await self._replicas.roll_back_volume(replica, volume, replica.newest)
        return LocalCopy.of_replica(await self._names.lend(replica.job, config, named, log.warn))

    async def _holding(
        self, config: GuestConfig, shared: Collection[str], replica: Replica, keys: Mapping[str, str]
    ) -> carried.Holding:
        """Returns the snapshots that a replica has. The volumes have the last word, not the record."""
        volumes = StorageVolumes(self._storages, self._store)
        for volume, labels in replica.snapshots.items():
            found: Collection[str] = ()
            with contextlib.suppress(StorageError):  # the guest can start without a snapshot
                if not carried.is_memory(labels):
                    found = await volumes.snapshots(volume)
                elif await volumes.exists(volume):
                    found = labels
            replica = with_labels(replica, volume, {name: labels[name] for name in labels if name in found})
        return carried.holding(config, shared, replica, keys)

    async def tidy(self, record: Failover, log: TaskLog) -> bool:
        """Clean up after the commit, so that the guest's configuration and its volumes agree.

        The caller holds the guest's mutex and the job's replica. Returns ``False`` if a restore point is
        being read, so that this must be repeated. Raises ``KvorumError``.
        """
        vmid, store = record.vmid, self._store
        if not await self.release_replica(record.job, log):
            return False
        config = self._manager.registry.config(vmid)
        local = local_disks(config, contents.read_shared_storages(store))
        if stale := [name for name in record.stale_snapshots if name not in tree.snapshots(config)]:
            await self._manager.stale_locks.pass_if_fenced(vmid, log.line)
            own = {ref.key: ref.disk for ref in volume_references(config) if ref.is_owned and not ref.section}
            shared = {
                key: disk for key, disk in own.items() if key not in local and self._has_snapshots(disk)
            }
            disks = await present_disks(self._manager, self._storages, vmid)
            for name in stale:
                permit = unlisted(config, (disk.volume for disk in shared.values()), name)
                await disks.delete(shared, name, permit, log)
        if config.template:
            await self._make_bases(config, local)
        await primary.update(store, vmid, Record.tidied)
        return True

    def _has_snapshots(self, disk: Disk) -> bool:
        if disk.volume is None or not (kind := self._storages.of(disk.volume)).capabilities.shared:
            return False
        return kind.capabilities.snapshots_of(kind.format(disk.volume), small=True) is not None

    async def _make_bases(self, config: GuestConfig, disks: Mapping[str, Disk]) -> None:
        """Turn a template's new volumes into base images, which linked clones need."""
        bases = {}
        for disk in disks.values():
            assert disk.volume is not None
            kind = self._storages.of(disk.volume)
            if kind.format(disk.volume) in kind.capabilities.clones:
                bases[disk.file] = str(await self._storages.volumes.make_base(disk.volume))
        await self._manager.registry.replace(config, renamed(config, bases), who="root@pam", moved=bases)

    async def release_replica(self, job: str, log: TaskLog) -> bool:
        """Remove a promoted replica, except for the volumes and snapshots that the guest has got.

        The guest is on this node, and the caller holds its mutex and the replica. Returns ``False`` and
        removes nothing while one of the replica's restore points is being read.
        """
        replicas = self._replicas
        replica = await replicas.current(job)
        if replica is None or not primary.is_promoted(self._store, replica):
            return True
        if replicas.is_held(job):
            return False
        await delete_point_snapshots(self._manager, self._storages, replica, log)
        await replicas.remove(job, rules.recorded(states(replica)))  # the promotion has decided
        return True


async def commit(store: Store, file: File, move: Move, who: str, offline: str = "") -> None:
    """Write the transaction that completes a promotion. For ``offline``, see ``Promoter.run``."""

    def change(edit: Edit) -> None:
        if offline and store.membership.is_online(offline):
            raise ReplicationError(
                f"node '{offline}' has come back and may have started {move.config.label}, so the "
                f"{move.config.type.noun} stays there"
            )
        primary.promote(edit, file, move)

    await edit_files(store, change, who=who)


def _check_in_sync(store: Store, copy: LocalCopy, record: Failover) -> None:
    """Raise ``KvorumError`` unless a copy whose promotion has begun has every flushed write."""
    with primary.about(store, record.vmid):
        (primary.stored(store, record.vmid) or Record("")).check_in_sync(
            store.node, copy.name, record.session
        )
    if copy.replica is None or copy.replica.last_session != record.session:
        raise ReplicationError(f"the replica of job {record.job} no longer has the last writes of the VM")


class _Pairs(NamedTuple):
    """Says what becomes of the disks of a copy."""

    keys: Mapping[str, str]
    """Maps each key under which the guest gets a disk to that disk's key in the copy."""
    earlier: Sequence[str] = ()
    """The copy's keys with disks that others have replaced. They become unused disks."""
    branch: Branch | None = None
    """Where the guest's history branches, if the copy is a replica of its present disks."""


def _paired_disks(store: Store, config: GuestConfig, copy: LocalCopy, log: TaskLog) -> _Pairs:
    """Pairs the disks of a replica with the guest's by their ids, and warns about those that differ.

    If the replica has none of the present disks, it is a whole earlier state of the guest. Only an
    administrator chooses such a replica, so its disks are used. That includes a replica from before a
    rollback that has spared some disks, such as read-only ones.

    The caller holds the guest's mutex and the job's replica. Changes nothing. Raises ``KvorumError`` if the
    restore point's configuration can't be read.
    """
    # Without local disks or a restore point, there are no ids to compare, so the keys decide.
    needs = contents.read_needs(store, config)
    if needs is None or copy.replica is None or (point := contents.copy_of(copy.replica)) is None:
        return _Pairs({key: key for key in copy.disks})

    # 1. Find the present disks by their ids. A name proves nothing, because a new disk can get the name of a
    # destroyed one. Nor does a key, because a disk may have got another one since the last run.
    held = contents.keys_in(needs, point)
    unpaired = copy.disks.keys() - held.values()

    # 2. Among the replica's other disks, find those whose key belongs to another disk now. They must not
    # pass for that disk. A disk that was only rolled back has lost its id too, but keeps its key, because
    # the guest might otherwise be left without its boot disk.
    outdated = unpaired & needs.disks.keys()
    earlier: list[str] = []
    if held:
        displaced = outdated & held.keys()  # the replica has the key's present disk under another key
        earlier = sorted(displaced | _other_disks(store, needs, point, outdated))
    for key in earlier:
        log.warn(
            f"{key}: the replica has an earlier disk, which the {config.type.noun} keeps as an unused disk"
        )
    keys = {key: key for key in copy.disks if key in unpaired and key not in earlier} | held

    # 3. A disk that the guest takes without its present id makes the replica an earlier state.
    if not held or outdated - {*earlier}:
        log.warn(f"the replica is from before the last restore, rollback or failover of {config.label}")
        return _Pairs(keys, earlier)

    # 4. The guest goes on from the replica's state only if it gets exactly that state: every replicated
    # disk, under the same key. Otherwise, the state is unknown. No other copy then counts as contained in
    # the primary, so each is kept before a run overwrites it.
    missing = needs.disks.keys() - held.keys()
    lacks = any(disk_ids.of(needs.ids, needs.disks[key]).id for key in missing)
    is_state = not earlier and not lacks and all(key == then for key, then in held.items())
    return _Pairs(keys, earlier, Branch(point.state, point.at) if is_state else Branch())


def _with_surplus_disks(config: GuestConfig, copy: LocalCopy, log: TaskLog) -> GuestConfig:
    """Returns the configuration with an unused disk for each volume of ``given_up`` that it has no use for.

    If only a restore point named such a volume, its present data would go with that point.
    """
    named = {disk.file for disk in (*config.disks.values(), *config.unused.values())}
    for key in sorted(copy.given_up):
        if (volume := copy.disks[key].volume) not in named:
            config = config.with_unused(Disk(volume, {}))
            log.line(
                f"{key}: the {config.type.noun} has no such disk now, so '{volume}' becomes an unused disk"
            )
    return config


def _other_disks(store: Store, needs: contents.Needs, point: contents.Announced, keys: set[str]) -> set[str]:
    """Returns those of the ``keys`` whose ids differ for another reason than a rollback of the disk."""
    known = {each.id for each in (needs.ids or {}).values()}
    replaced = replaced_disks.since_replica(store, point.vmid, point.at, point.ids)
    # An edit by hand records no replacement, so the volume's name counts too.
    replaced |= {key for key in keys if key not in point.ids or point.disks.get(key) != needs.disks[key]}
    return {
        key
        for key in keys
        if going_back.is_another_disk(
            point.ids.get(key, ""),
            disk_ids.of(needs.ids, needs.disks[key]).id,
            known=known,
            is_replaced=key in replaced,
        )
    }


def _settled(
    store: Store,
    record: Failover,
    before: GuestConfig,
    after: GuestConfig,
    copy: LocalCopy,
    branch: Branch | None,
    *,
    keeps_disks: bool,
) -> Failover:
    """Returns the failover's entry as the commit writes it."""
    # The entry finds its guest by this hash, which a new vmgenid changes.
    guest = contents.read_identity(store, after)
    # The old disks may go by themselves only if their state is known. So the entry has no state if a plan
    # has promised to keep them.
    left = None if keeps_disks else _state_left(store, record, before, copy, branch)
    return msgspec.structs.replace(record, settled=True, at=copy.at, guest=guest, state=left)


def _move_to(
    node: str,
    before: GuestConfig,
    after: GuestConfig,
    held: carried.Holding,
    epoch: int | None,
    branch: Branch | None,
    record: Failover,
) -> Move:
    """Returns what the commit writes. It may drop only the snapshots that the copy lacks."""
    found = (Thing.of_state(record.vmid, name) for name in held.names)
    lacking = rules.vanished(tree.states(before), found=found)
    return Move(
        node=node,
        config=after,
        ids={},  # the disks' history branches, so no replica of the old disks may pass for a present one
        epoch=epoch,
        branch=branch or Branch(),  # ``None`` would say that the old primary has handed over all its writes
        failover=record,
        permit=lacking,
    )


def _state_left(
    store: Store, record: Failover, before: GuestConfig, copy: LocalCopy, branch: Branch | None
) -> State | None:
    """Returns the state of the disks on a lost node, if they have nothing that the copy lacks."""
    lost = {*record.stale_snapshots} - tree.restore_points(before).keys()  # those are only ancestors
    lost |= {*filter(is_disk_key, record.volumes)} - copy.disks.keys()  # as with replicate=0
    if branch is None or record.damaged or record.is_voluntary or lost:
        return None
    mark = read_mark(store, record.vmid)
    points = mark.points if mark is not None and (mark.node, mark.until) == (record.source, None) else {}
    is_in_sync = record.session and TPM not in copy.disks  # a session does not cover a TPM's newest keys
    return branch.state if is_in_sync or points.get(copy.name) == copy.at else None


def _with_losses(
    record: Failover, before: GuestConfig, after: GuestConfig, shared: Collection[str]
) -> tuple[Failover, list[VolumeId]]:
    """Returns the record with all that the guest leaves behind, and its useless saved memory.

    The record lists the volumes on the lost node, so that they stay protected and can be found. Saved memory
    on a shared storage belongs to disks that the guest no longer has.
    """
    volumes, memory, kept = dict(record.volumes), [], tree.snapshots(after).keys()
    for ref in volume_references(before):
        if not ref.is_owned or is_cloudinit(ref.disk):
            continue
        if ref.volume.storage in shared:
            memory += [ref.volume] if ref.key == "vmstate" and ref.snapshot not in kept else []
        elif ref.disk.file not in volumes.values():
            volumes[f"{ref.section.lower()}-{ref.key}".lstrip("-")] = ref.disk.file
    stale = tuple(name for name in tree.snapshots(before) if name not in kept)
    labels = {
        volume: {name: label for name, label in each.items() if name in kept}
        for volume, each in carried.labels_of(before, shared).items()
        if each.keys() & kept
    }
    changes = {"volumes": volumes, "stale_snapshots": stale, "kept_snapshots": labels, "untidy": True}
    text = before.document.render() if tree.restore_points(before) else ""
    return msgspec.structs.replace(record, config=plain_text.readable(text), **changes), memory


def _warn(verdict: Verdict, log: TaskLog) -> None:
    """Log what the guest loses, and what the administrator must repair before it can start."""
    left_out = {finding.key for finding in verdict.lost}
    for finding in (*verdict.lost, *(f for f in verdict.obstacles if not f.key or f.key not in left_out)):
        log.warn(str(finding))


async def raw_tpm_state(
    storages: Storages,
    vmid: int,
    volume: VolumeId,
    operation: VolumeOperation,
    name: str | None,
    snapshots: Sequence[str],
) -> VolumeId:
    """Returns the volume with the guest's TPM state in raw format, the only format that swtpm supports.

    If ``volume`` is already raw, it is returned. Otherwise, it is copied to a new raw volume, which gets
    the ``name`` or else the first free number, and copies of the ``snapshots``.
    """
    kind = storages.of(volume)
    if kind.format(volume) == "raw":
        return volume
    size = max(await kind.size(volume), TPM_BYTES if snapshots else 0)  # swtpm truncates its file
    new = await Allocation.of(kind).allocate(vmid, size, "raw", name, operation.record_volume)
    await fill(storages, volume, new, "a failover", snapshots=snapshots)
    return new
