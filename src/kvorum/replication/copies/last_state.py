"""Keeps a VM's old disks after the VM has failed over from this node, and reuses them as its replica.

After a failover, the VM's former node still has the old disks. Their content is called the VM's "last state",
and may include data that was never replicated.

The node records the last state as soon as it is back. When the first replication run arrives, each old disk
gets a snapshot and then becomes a volume of the new replica, so replication sends only the differences. The
snapshot preserves the last state until an administrator removes it. If a disk's format does not support
snapshots, the disk stays unchanged, and the replica gets a copy of it. The whole disk is then the last state.

A replica that the primary is not known to contain becomes a last state in the same way. A last state goes by
itself only if the primary contains it, and this node has a complete replica again.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.core import durable
from kvorum.core.background import cancelled_on_exit
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.core.keep.replicas import spare
from kvorum.core.reconciler import Signal
from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import config_file
from kvorum.guests.operations.leftovers import Keeper, Leftover, about_copies
from kvorum.guests.operations.snapshots.disks import present_disks
from kvorum.replication.copies import old_history
from kvorum.replication.copies.old_history import OldHistory, exists, is_damaged, reusable_disks
from kvorum.replication.copies.paused_primary import until_killed
from kvorum.replication.copies.survey import Reason
from kvorum.replication.copies.tenures import Tenure, Tenures
from kvorum.replication.records import failover, holds, primary
from kvorum.replication.records import replica as core
from kvorum.replication.records.config import jobs_of, sync_job
from kvorum.replication.records.contents import read_shared_storages
from kvorum.replication.records.index import Index, LastState
from kvorum.replication.records.primary import FailoverClaims
from kvorum.replication.records.record import Failover, Record, Role, last_state_name
from kvorum.replication.records.replica import PREFIX, Replica, same_guest
from kvorum.replication.records.states import Relation, State, relation
from kvorum.replication.transfer.old_disks import has_snapshots
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.target import Receiver, Request
from kvorum.storage import StorageError, Storages, names
from kvorum.storage.claims import VolumeNeeded, names_in
from kvorum.storage.roles.snapshots import Snapshots
from kvorum.storage.storages import CONTENT_DEADLINE_S

CONVERT_WAIT_S = 60.0
"""How long a replication run waits for this node to turn a failed-over VM's old disks into a replica.

The run waits inside an API call, so this time must be shorter than the call's timeout.
"""


class LastStates(Keeper):
    """Manages the old disks of VMs that have failed over from this node to another node."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        receiver: Receiver,
        tenures: Tenures,
        doubt: Callable[[int], Awaitable[str]],
    ) -> None:
        """``doubt`` returns why a VM's last state may be its last copy, or "" if the VM has its disks."""
        self._doubt, self.tenures = doubt, tenures
        self._manager, self._storages, self._receiver = manager, storages, receiver
        self._indexes = receiver.replicas.indexes
        self._conversions: dict[str, asyncio.Task[None]] = {}
        """The running ``_convert_to_replica`` tasks, by job id."""
        self._renaming: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        """Is held while a conversion takes snapshots of a VM's old disks and renames them."""
        self.changed = Signal()

    async def all(self) -> list[LastState]:
        """Returns the last states on this node."""
        found = (await asyncio.to_thread(self._indexes.all)).values()
        return [state for each in found for state in each.records.last_states]

    async def of(self, vmid: int) -> list[LastState]:
        """Returns a VM's last states on this node."""
        return list((await asyncio.to_thread(self._indexes.of, vmid)).records.last_states)

    async def until_renamed(self, vmid: int) -> None:
        """Wait while a run renames a VM's old disks. No run begins that while the caller holds their copy."""
        async with self._renaming[vmid]:
            pass

    async def with_vanished(self, vmid: int) -> list[tuple[LastState, set[str]]]:
        """Returns a VM's last states on this node, each with its deleted volumes."""

        async def look() -> list[tuple[LastState, set[str]]]:
            return [(state, await self._vanished(state)) for state in await self.of(vmid)]

        found = await look()
        if not any(gone for _, gone in found):
            return found
        # A renamed volume seems deleted until the index has followed.
        async with self._receiver.renames.paused(vmid):
            return await look()

    async def _vanished(self, state: LastState) -> set[str]:
        """A volume on a storage that fails counts as present."""
        gone = set()
        for name in state.all_volumes:
            with contextlib.suppress(StorageError, TimeoutError):
                volume = VolumeId.parse(name)
                async with asyncio.timeout(CONTENT_DEADLINE_S):
                    if not await self._storages.of(volume).exists(volume):
                        gone.add(name)
        return gone

    async def secure(self, vmid: int, ending: Failover | None = None, *, held: str | None = None) -> None:
        """Make sure that last states keep the disks that a VM has left here. Raises ``KvorumError``.

        ``ending`` is a failover that is about to be forgotten. The caller holds the replica of job ``held``.
        """
        store, node = self._manager.store, self._manager.store.node
        await until_killed(self._manager, vmid)
        is_away = primary.node_of(store, vmid) != node
        own = [each for each in failover.of(store, vmid) if each.settled and each.source == node]
        for each in own if is_away else filter(None, [ending]):
            if await self._recorded(each) is None:
                async with self._holding(each.job, held):
                    await self._secure_failover(each)
        if is_away and vmid in await self.tenures.all():
            job = next((job.id for job in jobs_of(store, vmid) if job.target == node), "")
            async with self._holding(job, held):
                await self._end_tenure(vmid, job)

    def _holding(self, job: str, held: str | None) -> contextlib.AbstractAsyncContextManager[None]:
        return contextlib.nullcontext() if job == held else self._receiver.exclusive(job, while_served=True)

    async def _recorded(self, record: Failover) -> LastState | None:
        return next((each for each in await self.of(record.vmid) if each.snapshot == record.last_state), None)

    async def _secure_failover(self, record: Failover) -> None:
        """Record the disks that a failover has left on this node as a last state, unless that is done.

        The caller holds the job's replica, and no paused guest has the disks open. Raises ``KvorumError``.
        """
        store = self._manager.store
        vmid = record.vmid
        # A conversion records the last state itself.
        if record.job in self._conversions or await self._recorded(record) is not None:
            return

        # 1. Read the entry again. Its last state may have been deleted while the caller waited for the
        # replica, and a later volume with an old disk's name must not pass for that disk.
        present = [each for each in failover.of(store, vmid) if each.source == record.source]
        record = next((each for each in present if each.last_state == record.last_state), record)

        # 2. Correct the entry by this node's own note, because a rescuer may have slept through a change of
        # the disks. The note describes only the latest failover from here, and only while the guest is away.
        file = self._manager.registry.find_file(vmid)
        is_primary = primary.node_of(store, vmid) in ("", store.node)
        tenure = (await self.tenures.all()).get(vmid)
        own_note = tenure if not is_primary and record in present[:1] else None
        added = own_note.unheard_of(record.volumes) if own_note is not None else {}
        if own_note is not None:
            record = await self._corrected(record, own_note)

        # 3. Find the old disks. If the primary is here again, the volumes that the guest names are in use.
        in_use = names_in(file.text) if file is not None and is_primary else frozenset()
        # These volumes may have the only copy of some writes, so none may go with an earlier last state.
        await self._edit(vmid, lambda index: index.marked(record.volumes.values(), is_expendable=False))
        disks = await self._old_disks(record, added)
        left = {key: name for key, name in disks.items() if name not in in_use}
        if not left:
            return

        # 4. Old disks whose state is known may go after the first run back. In any doubt, it stays unknown.
        # With forced quorum, the guest may have gone on here without the others' knowledge. Another tool may
        # also have written to the disks.
        is_contained = tenure is not None and self._is_contained(vmid, tenure.history.state())
        is_known = is_contained and record.state is not None and not is_primary
        state = record.state if is_known and await self._are_untouched(vmid, left) else None

        # 5. Write the last state, with the settings for a clone and with the restore points in its disks.
        new = msgspec.structs.replace(self._new(record), unchanged_volumes=left, state=state)
        if own_note is not None and (added or failover.guest_of(store, record) is None):
            # The present settings lack some of these disks, or the guest that had the disks is gone.
            new = msgspec.structs.replace(
                new, config=own_note.config, uuid=own_note.uuid, identity=own_note.identity
            )
        # A node has no note during a migration, and for a moment after it.
        config = parse_config(vmid, tenure.config if tenure is not None else record.config)
        await self._add(await self._with_history(new, record, config, in_use))

    async def _with_history(
        self, state: LastState, record: Failover, config: GuestConfig, in_use: Collection[str]
    ) -> LastState:
        """Returns a new last state with the guest's restore points, and the other volumes that have them.

        Such a volume goes when its points expire. So if it has other data, that gets a last state of its own.
        """
        found = old_history.volumes_of(config, record, read_shared_storages(self._manager.store))
        former = [name for name in found if name not in in_use and name not in state.all_volumes]
        listed = old_history.points_left(config, record, [*state.all_volumes, *former])
        points = await old_history.existing(self._storages, listed)  # some may have expired since the note
        known = {name for each in await self.of(state.vmid) for name in each.unchanged_volumes.values()}
        unique = {name for name in former if found[name]} - known
        for point in reversed(points):
            if disks := {key: name for key, name in point.disks.items() if name in unique}:
                unique -= {*disks.values()}
                own = msgspec.structs.replace(
                    state, snapshot=await self._free_name(state.vmid, point.at), unchanged_volumes=disks,
                    config=point.config, state=None,
                )  # fmt: skip
                if await self._vanished(own) != {*disks.values()}:
                    await self._add(own)
        former_volumes = tuple(name for name in former if name not in unique)
        return msgspec.structs.replace(state, points=points, former_volumes=former_volumes)

    async def _corrected(self, record: Failover, tenure: Tenure) -> Failover:
        """Have a failover's entry list the disks that its guest has really used on this node.

        After a rescue, the entry comes from a node that may have slept through changes.
        """
        store, volumes = self._manager.store, dict[str, str]()
        found = failover.guest_of(store, record)
        # Otherwise, the volumes are another guest's, for which ``_end_tenure`` keeps them.
        if found is None or tenure.identity == self._receiver.identity(record.vmid):
            volumes = tenure.really_used(record.volumes, found and found[1], read_shared_storages(store))
        if volumes == record.volumes:
            return record
        node, name = store.node, record.last_state
        await primary.update(store, record.vmid, lambda now: now.with_old_disks(node, name, volumes))
        return Record("", failovers=(record,)).with_old_disks(node, name, volumes).failovers[0]

    async def _end_tenure(self, vmid: int, job: str) -> None:
        """Keep the disks of a primary that this node had, if the store does not know how it has left."""
        store, tenure = self._manager.store, (await self.tenures.all()).get(vmid)
        record, owner = primary.read(store, vmid), self._manager.registry.owner(vmid)
        if tenure is None or (
            record and store.node in (record.primary, record.promotion and record.promotion.node)
        ):
            return
        is_any_absent = bool({*store.membership.nodes} - {*store.membership.online})
        if record is None and is_any_absent and not is_test_vm(vmid):
            return  # an absent node may still have the record, and go on with it
        known = {name for state in await self.of(vmid) for name in state.unchanged_volumes.values()}
        for each in (each for each in failover.of(store, vmid) if each.settled and each.source == store.node):
            known.update(each.volumes.values() if await self._recorded(each) is None else ())
        if record is not None and owner is not None and known.isdisjoint(tenure.volumes.values()):
            await self._keep_forgotten(tenure, job)
        await self.tenures.end(vmid)

    async def _keep_forgotten(self, tenure: Tenure, job: str) -> None:
        vmid, replicas = tenure.vmid, self._receiver.replicas
        storages = {entry.id for entry in self._storages.config().entries}
        ids = {key: VolumeId.parse(name) for key, name in tenure.volumes.items()}
        left = {
            k: str(id)
            for k, id in ids.items()
            if id.storage in storages and await self._storages.of(id).exists(id)
        }
        for replica in await asyncio.to_thread(replicas.of, vmid):
            if {*left.values()} & {
                *replica.all_volumes
            }:  # it was promoted, which the store has forgotten too
                await replicas.remove(
                    replica.job, rules.recorded(core.states(replica)), keeping=names_in(tenure.config)
                )
        if left:
            state = LastState(
                vmid=vmid, job=job, snapshot=await self._free_name(vmid, time.time()), unchanged_volumes=left,
                uuid=tenure.uuid, config=tenure.config, identity=tenure.identity, reason=Reason.UNDONE,
            )  # fmt: skip
            await self._add(state)

    async def _add(self, state: LastState) -> None:
        """Write the record of a new last state, whose volumes have just its content."""
        state = msgspec.structs.replace(state, size=await self._size(state.all_volumes))
        await self._write(state)

    async def _size(self, volumes: Iterable[str]) -> int:
        """Returns the bytes of data in volumes, or 0 if that is unknown."""
        with contextlib.suppress(StorageError, TimeoutError):
            async with asyncio.timeout(CONTENT_DEADLINE_S):
                disks = {id: await self._storages.of(id).size(id) for id in map(VolumeId.parse, volumes)}
                return sum([await self._storages.volumes.data_bytes(*each) for each in disks.items()])
        return 0

    async def _free_name(self, vmid: int, at: float) -> str:
        """Returns a name for a new last state. Two states may have the same time."""
        taken = {state.snapshot for state in await self.of(vmid)}
        taken |= {each.last_state for each in failover.of(self._manager.store, vmid)}
        return next(name for name in map(last_state_name, itertools.count(at)) if name not in taken)

    def is_spare(self, state: LastState) -> bool:
        """Returns whether a last state is a former primary of which the present one has all writes."""
        return not state.point and self._is_contained(state.vmid, state.state)

    def _is_contained(self, vmid: int, state: State | None) -> bool:
        return relation(primary.history(self._manager.store, vmid), state) is Relation.CONTAINED

    async def _are_untouched(self, vmid: int, volumes: Mapping[str, str]) -> bool:
        """Returns whether nothing has written to a guest's old disks since this node found them closed."""
        if self._manager.running(vmid) is not None:
            return False
        record = await self._manager.starter.tracker.settled(vmid)
        tracked = {track.volume for track in record.disks.values() if track.is_replicated}
        return not record.doubt and all(volumes[key] in tracked for key in volumes.keys() - {*STATE_DISKS})

    async def _check_spares(self, vmid: int, job: str) -> None:
        """Keep old disks that another tool may have changed. Their conversion ends their tracking."""
        for state in await self.of(vmid):
            volumes = {**state.volumes, **state.unchanged_volumes}
            if state.job == job and self.is_spare(state) and not await self._are_untouched(vmid, volumes):
                await self._write(msgspec.structs.replace(state, state=None))

    async def _old_disks(self, record: Failover, added: Collection[str] = ()) -> dict[str, str]:
        """Returns the existing volumes of a failover's old disks, by key. Damaged ones count too.

        A disk that the VM has lost, such as an unused one, has no newer version. It is left out,
        so that the removal of the last state can't delete it. The disks ``added``, which a rescue has
        missed, count: no warning has told of them, and the state would be incomplete.
        """
        file = self._manager.registry.find_file(record.vmid)
        keys = Document.parse(file.text).settings().keys() if file is not None else record.volumes.keys()
        wanted = {*filter(is_disk_key, keys), *added}
        volumes = {key: name for key, name in record.volumes.items() if key in wanted}
        ids = {key: VolumeId.parse(name) for key, name in volumes.items()}
        return {key: volumes[key] for key, id in ids.items() if await self._storages.of(id).exists(id)}

    async def release_used(self, vmid: int, snapshot: str, keys: Collection[str]) -> None:
        """Forget the whole volumes of these disks in a last state, because the VM now writes to them."""
        for state in await self.of(vmid):
            if state.snapshot == snapshot and state.volumes:
                unused = {key: name for key, name in state.unchanged_volumes.items() if key not in keys}
                rest = msgspec.structs.replace(state, unchanged_volumes=unused, reason="")
                await self._forget_old_disks(state, state.unchanged_volumes.keys() - unused.keys())
                await self._write(rest)
            elif state.snapshot == snapshot:
                await self._forget(
                    state, rules.duplicate([state.thing], is_elsewhere=True)
                )  # in the VM's disks

    async def before_run(self, request: Request) -> None:
        """Secure what a run would overwrite. The caller holds the job's replica. Raises ``KvorumError``."""
        await self.secure(request.vmid, held=request.job)
        replica = await self._receiver.replicas.current(request.job)
        if replica is not None and same_guest(replica, request):  # the run sets any other one aside
            await self._keep_if_unique(replica)
        if request.job not in self._conversions and not (replica and replica.volumes):
            await self._check_spares(request.vmid, request.job)
        await self._reuse_old_disks(request)

    async def after_run(self, request: Request) -> None:
        """Delete the old disks that have nothing of their own, now that this node has a complete replica.

        The caller holds the job's replica, which has no session. Raises ``KvorumError``.
        """
        store, vmid, job = self._manager.store, request.vmid, request.job
        for state in await self.of(vmid):
            is_free = state.job == job and not self._receiver.replicas.is_held(job)
            is_spare = is_free and self.is_spare(state)
            permit = spare(
                state.thing, holds.of_cluster(store), is_contained=is_spare, has_history=bool(state.points)
            )
            if is_spare and state.points:  # the replica could not take them over
                await self._write(msgspec.structs.replace(state, state=None))
            if permit.covers(state.thing):
                await self._receiver.stop_serving(job)
                async with primary.removing(store, vmid, state.snapshot, request.source):
                    await self._remove(state, permit, DaemonLog())
                    await self._forget(state, permit)

    async def keep(self, job: str) -> str:
        """Keep a replica's newest state, in which a verification has found a difference.

        Ends the job's session and run. Returns the copy's name, or "". Raises ``KvorumError``.
        """
        async with self._receiver.exclusive(job):
            replica = await self._own_replica(job)
            if replica is None:
                return ""
            synchronous = sync_job(self._manager.store, replica.vmid)
            earlier = [each for each in await self.of(replica.vmid) if each.reason == Reason.DIFFERS]
            if earlier and synchronous is not None and synchronous.id == job:
                return ""  # its guest may cause new differences each month, see ``HARMLESS_IN_SYNC``
            return await self._keep(replica, Reason.DIFFERS)

    async def keep_if_unique(self, job: str) -> None:
        """Secure what the removal of a job's replica would destroy. Raises ``KvorumError``."""
        replica = await self._own_replica(job)
        if replica is not None and primary.is_unique(self._manager.store, replica):
            async with self._receiver.exclusive(job):
                if (replica := await self._own_replica(job)) is not None:
                    await self._keep_if_unique(replica)

    async def _own_replica(self, job: str) -> Replica | None:
        replica = await self._receiver.own_replica(job)
        return None if replica is None or primary.is_promoted(self._manager.store, replica) else replica

    async def _keep_if_unique(self, replica: Replica) -> None:
        store = self._manager.store
        record = primary.read(store, replica.vmid)
        if record is not None and not replica.abandoned and primary.is_unique(store, replica):
            entry = record.find(store.node, replica.job)
            is_surprise = entry.is_doubted or entry.role is Role.REPLICA  # a failover has told of its loss
            await self._keep(replica, Reason.DOUBTED if is_surprise else "")

    async def _keep(self, replica: Replica, reason: str) -> str:
        """Preserve a replica's newest state in snapshots, unless that is done. Returns their name, or ""."""
        await self._receiver.sessions.end(replica.job, must_seal=True)
        replica = await self._receiver.replicas.current(replica.job) or replica
        if (point := replica.newest) is None:
            return ""
        replicas, content = self._receiver.replicas, replica.session or point.id
        if done := [state.snapshot for state in await self.of(replica.vmid) if state.point == content]:
            return done[0]
        name, volumes = await self._free_name(replica.vmid, point.at), dict[str, str]()
        await self._receiver.stop_serving(replica.job)
        await durable.in_thread(replicas.register, replica)  # a run that has begun can't build on a rollback
        await replicas.forget_sizes(replica.job)
        for key, volume in point.disks.items():
            id = VolumeId.parse(volume)
            snapshots = Snapshots.of(self._storages.of(id))
            found = await snapshots.snapshots(id) if await exists(self._storages, id) else frozenset()
            if point.snapshot not in found:
                continue
            if name in found:  # from an interrupted attempt
                await snapshots.delete_snapshot(id, name, rules.scratch([Thing.of_snapshot(id, name)]))
            if not replica.session:  # if its seal has failed, only the volumes have a session's writes
                await replicas.roll_back_volume(replica, volume, point)
            await snapshots.snapshot(id, name)
            volumes[key] = volume
        if not volumes:
            return ""
        state = LastState(
            vmid=replica.vmid, job=replica.job, snapshot=name, volumes=volumes, uuid=replica.uuid,
            config=point.config, identity=replica.identity, state=replica.state, point=content, reason=reason,
        )  # fmt: skip
        await self._add(state)
        return name

    async def _reuse_old_disks(self, request: Request) -> None:
        """Turn a VM's old disks into its new replica, if the VM has failed over from this node.

        It does nothing if the replica exists already. Raises
        ``KvorumError``. After an error, it is safe to call this again.
        """
        job = request.job
        if job not in self._conversions:
            record = failover.read(self._manager.store, request.vmid)
            if record is None or not record.settled or record.source != self._manager.store.node:
                return
            if record.job != job or not same_guest(record, request):
                return
            replica = await self._receiver.replicas.current(job)
            if replica is not None and (replica.volumes or replica.points or replica.inherited):
                return
            later = (each for each in await self.of(record.vmid) if each.reason == Reason.UNDONE)
            if {name for each in later for name in each.all_volumes} & {*record.volumes.values()}:
                return  # the VM has used these volumes again since that failover
            if self._manager.running(request.vmid) is not None:
                raise ReplicationError(
                    f"{self._manager.label(request.vmid)} still runs on node '{record.source}', from its "
                    f"old disks; stop it there "
                    f"({self._manager.type_of(request.vmid).command} stop {request.vmid})"
                )
            await self._receiver.replicas.release(job, is_urgent=True)
            self._conversions[job] = asyncio.create_task(
                self._convert_to_replica(record, request), name=f"kept replica {job}"
            )
        task = self._conversions[job]
        await asyncio.wait({task}, timeout=CONVERT_WAIT_S)
        if not task.done():
            raise ReplicationError(
                f"node '{self._manager.store.node}' is still saving the disks that "
                f"{self._manager.label(request.vmid)} had there; the job tries again later"
            )
        # A reader that came meanwhile may have the old disks themselves open, which the run overwrites.
        await self._receiver.replicas.release(job, is_urgent=True)
        del self._conversions[job]
        await task

    async def close(self) -> None:
        """Cancel the conversions of old disks. The next run of each job goes on with them."""
        async with cancelled_on_exit(*self._conversions.values()):
            pass

    async def _convert_to_replica(self, record: Failover, request: Request) -> None:
        """Create a replica from the disks that a VM left on this node at a failover, preserving their data.

        A disk that supports snapshots gets a snapshot and becomes a volume of the replica. Any other disk is
        copied. The replica can't reuse every disk: for example, the VM may have resized a disk since the
        failover. Such a disk stays unchanged, and is only listed in the VM's ``LastState``.

        This task can outlast the run that holds the job's replica. ``_conversions`` then makes later runs
        wait for it. Raises ``KvorumError``. After an error or a crash, the next run goes on with it.
        """
        replicas = self._receiver.replicas
        job = request.job
        replica = Replica(
            job=job, vmid=record.vmid, guest=request.guest, uuid=request.uuid, source=request.source
        )
        sizes = {disk.key: disk.size for disk in request.disks}
        volumes: dict[str, tuple[str, int]] = {}
        history = OldHistory(self._storages, replicas, replica, record)

        # A clone that began during steps 1 to 3 would use the disks' former names, so it waits for this lock.
        async with self._renaming[record.vmid]:
            # 1. Clear up after an interrupted attempt, and end the tracking of the disks.
            await replicas.remove_unfinished(job)  # this fails while a last state is being read
            await self._manager.starter.tracker.begin_anew(record.vmid)
            await self._receiver.renames.finish(record.vmid)

            # 2. Choose the disks. If one was moved aside, the name in the entry may be another volume's now.
            aside = await self._moved_aside(record)
            fitting = await reusable_disks(self._storages, record, sizes)
            reusable = [(key, old, new) for key, old, new in fitting if key not in aside]
            to_snapshot = {key for key, old, _ in reusable if has_snapshots(self._storages, old)}

            # 3. Keep each disk's data in a snapshot, which the run can't overwrite, and rename the volume.
            # The last state is recorded first, because the entry protects the disks only by their old names.
            if await self._recorded(record) is None and (left := await self._old_disks(record)):
                await self._add(msgspec.structs.replace(self._new(record), unchanged_volumes=left))
            for key, old, new in reusable:
                if key in to_snapshot:
                    await self._snapshot_and_rename(record, key, old, new)
                    await history.reuse(old, new)
                    volumes[key] = str(new), sizes[key]

        # 4. Copy the disks without snapshots. Their volumes are the last state, so no run may write to them.
        state = await self._recorded(record) or self._new(record)
        for key, old, new in reusable:
            if key not in to_snapshot:
                suffix = names.suffix(new, record.vmid)
                volumes[key] = await history.copy(old, suffix, sizes[key], state.points), sizes[key]

        # 5. Give the replica the restore points, also those in detached and former disks. The last state
        # drops them only after the replica is recorded, so that a crash leaves none of them unlisted.
        await self._take_history(history, state, is_last_chance=False)
        if history.holders or history.taken:
            await asyncio.to_thread(replicas.register, await history.replica(volumes, state.points))
            await self._pass_on_history(state, history)

    async def _take_history(self, history: OldHistory, state: LastState, *, is_last_chance: bool) -> None:
        """Give a replica the history in the volumes that it does not reuse. Skips completed steps."""
        in_points = {name for point in state.points for name in point.disks.values()}
        for name in sorted({*in_points, *state.former_volumes} - history.holders.keys()):
            if await history.can_take(volume := VolumeId.parse(name), is_last_chance=is_last_chance):
                is_kept_whole = not await self._free_for_change(state.vmid, volume)
                await history.take(volume, state.points, is_kept_whole=is_kept_whole)

    async def _free_for_change(self, vmid: int, volume: VolumeId) -> bool:
        """Put the last states that are a volume's present content into snapshots, or return ``False``."""
        async with self._renaming[vmid]:
            for state in await self.of(vmid):
                for key in (key for key, name in state.unchanged_volumes.items() if name == str(volume)):
                    if not has_snapshots(self._storages, volume):
                        return False
                    await self._into_snapshot(state, key, volume)
        return True

    async def history_for_guest(self, vmid: int, name: str) -> Replica | None:
        """Returns the restore points in a last state whose volumes its guest is about to use."""
        for state in (each for each in await self.of(vmid) if each.snapshot == name and each.points):
            for volume in map(VolumeId.parse, state.former_volumes):
                if await exists(self._storages, volume):
                    await self._free_for_change(vmid, volume)
            return msgspec.structs.replace(old_history.blank(state, state.job), points=state.points)
        return None

    async def _set_history_aside(self, state: LastState) -> None:
        """Give a last state's restore points a replica of their own, in which they expire as strays."""
        replicas = self._receiver.replicas
        taken = {each.job for each in await asyncio.to_thread(replicas.of, state.vmid)}
        job = core.aside_id(state.vmid, taken)
        history = OldHistory(self._storages, replicas, old_history.blank(state, job), None)
        async with self._receiver.exclusive(job):
            await self._take_history(history, state, is_last_chance=True)
            if (aside := await history.aside(state, self._manager.store.node)).points:
                await durable.in_thread(replicas.register, aside)
                await self._pass_on_history(state, history)
                await self._receiver.names.take_back(job)

    async def _pass_on_history(self, before: LastState, history: OldHistory) -> None:
        """Take out of a last state what the new replica has got whole."""
        for state in (each for each in await self.of(before.vmid) if each.id == before.id):
            after = msgspec.structs.replace(
                state,
                points=tuple(
                    each for each in state.points if {*each.disks.values()} - history.holders.keys()
                ),
                former_volumes=tuple(each for each in state.former_volumes if each not in history.taken),
            )
            permit = rules.duplicate(state.states - {state.thing}, is_elsewhere=True)
            await self._write(after, permit)

    async def _moved_aside(self, record: Failover) -> dict[str, str]:
        """Returns the new names of the old disks that have made room for a migration, by key."""
        return {
            key: name
            for state in await self.of(record.vmid)
            if state.snapshot == record.last_state
            for key, name in state.unchanged_volumes.items()
            if name != record.volumes.get(key)
        }

    async def _snapshot_and_rename(self, record: Failover, key: str, old: VolumeId, new: VolumeId) -> None:
        """Keep a disk's last state in a snapshot, then rename its volume. Skips completed steps."""
        if not await exists(
            self._storages, old
        ):  # a crash may have come before the older states had followed
            await self._storages.volumes.rename(old, record.vmid, names.rest(new), is_committed=True)
            return
        await self._into_snapshot(await self._recorded(record) or self._new(record), key, old)
        await self._receiver.replicas.release(record.job, is_urgent=True)
        await self._receiver.renames.rename(old, new)

    async def _into_snapshot(self, state: LastState, key: str, volume: VolumeId) -> None:
        """Keep one disk of a last state in a snapshot, so that a replica may change its volume."""
        snapshots = Snapshots.of(self._storages.of(volume))
        if state.snapshot not in await snapshots.snapshots(volume):
            await snapshots.snapshot(volume, state.snapshot)
        whole = {other: name for other, name in state.unchanged_volumes.items() if other != key}
        volumes = {**state.volumes, key: str(volume)}
        await self._write(msgspec.structs.replace(state, volumes=volumes, unchanged_volumes=whole))

    # For administrators

    async def find(self) -> list[Leftover]:
        """Returns the volumes that preserve a VM's disks as they were before its failover.

        ``qm disk leftovers`` lists these volumes.
        """
        leftovers, vmids = [], sorted({state.vmid for state in await self.all()})
        for state, gone in [each for vmid in vmids for each in await self.with_vanished(vmid)]:
            volumes, why = (
                state.all_volumes,
                about_copies(state.vmid, self._manager.type_of(state.vmid)),
            )
            if gone >= {*volumes}:
                why = (
                    f"a kept replica of {GuestType.of_text(state.config).label(state.vmid)} no longer "
                    f"exists; to delete its record, run: pvesr delete-copy {state.vmid} {state.snapshot} "
                    f"--node {self._manager.store.node}"
                )
            leftovers += [
                Leftover(kind="last-state", vmid=state.vmid, volume=each, why=why) for each in volumes
            ]
        listed = {leftover.volume for leftover in leftovers}
        for claim in await FailoverClaims(self._manager.store).claims(()):
            with contextlib.suppress(StorageError, TimeoutError, ValueError):
                volume = VolumeId.parse(claim.name)
                async with asyncio.timeout(CONTENT_DEADLINE_S):
                    if claim.name not in listed and await self._storages.of(volume).exists(volume):
                        why = f"'{volume}' is kept, because {claim.reason}; {claim.remedy}"
                        vmid = names.owner(volume) or 0
                        leftovers.append(Leftover(kind="unnamed", vmid=vmid, volume=claim.name, why=why))
        return leftovers

    async def remove(self, vmid: int, log: TaskLog, *, insist: bool = False) -> None:
        """Remove the snapshots and volumes that preserve a VM's disks as they were before its failover.

        A volume goes too if the VM or its replica has given it up. Raises
        ``KvorumError``. After an error, it is safe to call this again.
        """
        states, home = await self.of(vmid), primary.node_of(self._manager.store, vmid)
        if states and not insist and (doubt := await self._doubt(vmid)):
            raise ReplicationError(
                f"{doubt}, so its kept replica may be all that is left of it; see "
                f"'{self._manager.registry.timeline(vmid)}', or add --force 1 to remove it anyway"
            )
        if not states:
            log.warn(
                f"node '{self._manager.store.node}' has no kept replica of {self._manager.label(vmid)}, so "
                f"nothing was removed; '{self._manager.registry.timeline(vmid)}' lists its replicas"
            )
        for state in states:
            operation = Operation(Kind.CLEAN_UP, vmid, Origin.USER, "removal of its kept replica")
            async with self._manager.gate.hold(operation):
                await self.delete(state, home, rules.named([state.thing]), log)
            log.line(f"removed the kept replica of {self._manager.label(vmid)} from before its failover")

    async def delete(self, state: LastState, home: str, permit: Permit, log: TaskLog) -> None:
        """Delete one last state. The caller holds the VM in the gate. Raises ``KvorumError``.

        ``home`` is the primary's node at the time when the caller decided that the last state may go.
        """
        if not await self._receiver.replicas.release(state.job):
            label = self._manager.label(state.vmid)
            raise ReplicationError(f"a replica of {label} is being read; try again afterwards")
        await self.secure(state.vmid)  # newer content of its volumes then has a claim of its own
        async with contextlib.AsyncExitStack() as locks:
            # After migrations, the volumes may belong to the replica of another job than ``state.job``.
            replicas = await asyncio.to_thread(self._receiver.replicas.all)
            for job in sorted({state.job, *(each.job for each in replicas if each.vmid == state.vmid)}):
                await locks.enter_async_context(self._receiver.exclusive(job))
            # The first run back may have moved the last state into snapshots meanwhile.
            state = next((each for each in await self.of(state.vmid) if each.id == state.id), state)
            async with primary.removing(self._manager.store, state.vmid, state.snapshot, home):
                if state.points:
                    await self._set_history_aside(state)
                    state = next((each for each in await self.of(state.vmid) if each.id == state.id), state)
                await self._remove(state, permit, log)
                await self._forget(state, permit)

    async def delete_point(self, vmid: int, job: str, id: str, permit: Permit, log: TaskLog) -> None:
        """Delete a restore point in the old disks of ``job``. Raises ``KvorumError``."""
        async with self._receiver.exclusive(job):
            found = [(state, each) for state in await self.of(vmid) for each in state.points if each.id == id]
            if not found or job in self._conversions:
                raise ReplicationError(f"the replica '{id}' is moving to other volumes; try again")
            state, point = found[0]
            rest = tuple(each for each in state.points if each != point)
            await self._write(msgspec.structs.replace(state, points=rest), permit)
            for volume in map(VolumeId.parse, point.disks.values()):
                part = [Thing.of_snapshot(volume, point.snapshot)]
                parts = rules.parts_of(permit, Thing.of_state(vmid, point.snapshot), part)
                await self._delete_snapshots(volume, [point.snapshot], parts, log)

    async def _forget_old_disks(self, state: LastState, keys: Collection[str]) -> None:
        """Keep a failover's entry from taking a later volume with an old disk's name for that disk."""
        store = self._manager.store
        await primary.update(
            store, state.vmid, lambda record: record.without_old_disks(store.node, state.snapshot, keys)
        )

    async def _remove(self, state: LastState, permit: Permit, log: TaskLog) -> None:
        store = self._manager.store
        file = config_file(store, store.node, state.vmid)
        config = parse_config(state.vmid, file.text if file is not None else "")
        # A restore point's snapshot belongs to the replica, which removes it.
        lost = {name for name in state.lost_snapshots if not name.startswith(PREFIX)}
        snapshots = [*sorted(lost - tree.snapshots(config).keys()), state.snapshot]
        stored = await asyncio.to_thread(self._indexes.of, state.vmid)
        whole = [
            *state.unchanged_volumes.values(),
            *state.former_volumes,
            *filter(stored.index.is_expendable, state.volumes.values()),
        ]
        parts = [Thing.of_snapshot(volume, name) for volume in state.volumes.values() for name in snapshots]
        permit = rules.parts_of(permit, state.thing, [*parts, *map(Thing.of_volume, whole)])
        for name in state.volumes.values():
            volume = VolumeId.parse(name)
            if disks := {key: disk for key, disk in config.disks.items() if disk.volume == volume}:
                present = await present_disks(self._manager, self._storages, state.vmid)
                for snapshot in snapshots:
                    await present.delete(disks, snapshot, permit, log)
                continue
            # The volume's present content is no part of the last state, and may have no other copy.
            if stored.index.is_expendable(name):
                await self._release(state, volume, permit)
            newer = {each for replica in stored.records.replicas for each in replica.snapshots.get(name, {})}
            await self._delete_snapshots(
                volume, [each for each in snapshots if each not in newer], permit, log
            )
        # An administrator may have attached an unchanged volume to any guest, to rescue its data.
        for name in (*state.unchanged_volumes.values(), *state.former_volumes):
            if reasons := await self._release(state, VolumeId.parse(name), permit):
                log.line(f"keeping '{name}', because {reasons}")

    async def _delete_snapshots(
        self, volume: VolumeId, snapshots: Iterable[str], permit: Permit, log: TaskLog
    ) -> None:
        kind = self._storages.of(volume)
        if not await kind.exists(volume):
            return
        try:
            for snapshot in snapshots:
                await Snapshots.of(kind).delete_snapshot(volume, snapshot, permit)
        except StorageError:
            if not await is_damaged(self._storages, volume):
                raise
            log.line(f"'{volume}' is damaged, so it stays as it is until no other replica needs it")

    async def _release(self, state: LastState, volume: VolumeId, permit: Permit) -> str:
        """Remove a volume of a last state. If something else keeps the volume, returns why it stays."""
        try:
            await self._storages.volumes.remove(volume, permit, releasing=state.id)
        except VolumeNeeded as error:
            if not error.is_kept:
                raise
            return error.reasons
        return ""

    async def _write(self, state: LastState, permit: Permit = NOTHING) -> None:
        await self._edit(state.vmid, lambda index: index.with_last_state(state), permit)

    async def _forget(self, state: LastState, permit: Permit) -> None:
        permit = rules.parts_of(permit, state.thing, state.states)
        await self._forget_old_disks(state, {*state.volumes, *state.unchanged_volumes})
        await self._edit(state.vmid, lambda index: index.without_last_state(state.id), permit)

    async def _edit(self, vmid: int, change: Callable[[Index], Index], permit: Permit = NOTHING) -> None:
        try:
            await durable.in_thread(self._indexes.edit, vmid, change, permit)
        finally:
            self.changed.notify()

    def _new(self, record: Failover) -> LastState:
        file = self._manager.registry.find_file(record.vmid)
        return LastState(
            vmid=record.vmid, job=record.job, snapshot=record.last_state, uuid=record.uuid,
            lost_snapshots=record.stale_snapshots, config=file.text if file else "",
            identity=self._receiver.identity(record.vmid),
        )  # fmt: skip
