"""Carries out the steps of failovers on this node: completes them, undoes them, and removes their records.

``failover_steps`` decides the steps, and ``promotion`` gives a guest its new disks. The module also tells the
other nodes which replicas this node has, and which of them it has had to refuse.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from dataclasses import replace

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.errors import Conflict, Failure, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.memo import Memo, MemoEach
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.core.recovery import DaemonLog, Finisher, Pending
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import config_file, missing_folders
from kvorum.replication.copies import failover_steps
from kvorum.replication.copies.failover_steps import Refusal, Situation, Step, next_step, refused
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.point_snapshots import removal
from kvorum.replication.copies.promotion import LocalCopy, Promoter
from kvorum.replication.records import announcement, contents, failover, primary
from kvorum.replication.records.announcement import Announcement
from kvorum.replication.records.config import FILE, jobs, jobs_to_here
from kvorum.replication.records.contents import Announced
from kvorum.replication.records.record import Failover
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages
from kvorum.store import Edit, File, Store, edit_files

ROOT = "root@pam"
MIN_PUBLISH_INTERVAL_S = 1.0
"""The minimum time between two broadcasts of the replica list. Each broadcast makes work for every node."""
RETRY_S = 5.0
PAUSE_S = 1.0
"""The pause between two attempts to use a replica."""
TIDY_AFTER_S = 10.0
"""How long the clean-up waits for the start of a guest, which it would delay."""
_PASSING = (NoQuorum, OutcomeUnknown, Conflict, GuestLocked)
"""The errors that say nothing about the replica."""


class Failovers:
    """Takes this node's part in each failover, as the guest's new node or as its former one."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        promoter: Promoter,
        receiver: Receiver,
        last_states: LastStates,
    ) -> None:
        self._manager, self._receiver, self._last_states = manager, receiver, last_states
        self._promoter = promoter
        self._store: Store = manager.store
        self._volumes = StorageVolumes(storages, self._store)
        self.announcement = Announcement()
        self._last_published: dict[str, tuple[float, bytes]] = {}
        """The number of the tick and the value, by key."""
        self._has_replicas = False
        self._copies = MemoEach(self._to_announce)
        self._announced = Memo(announcement.decode)
        self._refusals: dict[str, Refusal] = {}
        self._turns = KeyedLocks[int]()
        self._switched_at: dict[int, float] = {}
        self._publishing = asyncio.Lock()
        self.finisher = Finisher(
            "failovers", self._take_all_steps, self._pending, asyncio.Event(), retry_s=RETRY_S
        )
        store = self._store
        sources = [store.on_files(primary.FOLDER, FILE), receiver.replicas.changed.watch]
        self.waker = Reconciler(
            "failovers",
            self._wake_finisher,
            on=sources,
            every_s=TICK_S,
            while_=lambda: failover.read_all(store),
        )
        self.announcer = Reconciler(
            "the list of replicas", self._announce, on=sources, pause_s=MIN_PUBLISH_INTERVAL_S,
            every_s=TICK_S, while_=lambda: self._has_replicas or self._refusals or jobs_to_here(store),
        )  # fmt: skip

    async def _wake_finisher(self) -> None:
        if failover.read_all(self._store):
            self.finisher.needs_recovery.set()

    async def _announce(self) -> None:
        await self._check_refused()
        await self._publish()

    async def _publish(self) -> None:
        """Tell the other nodes which replicas this node has, and why it has refused others.

        A list is repeated at each tick, unless it is empty. So it expires if this daemon or its disk hangs,
        and HA chooses another replica.
        """
        async with self._publishing:
            replicas = await asyncio.to_thread(self._receiver.replicas.existing)
            self._has_replicas = bool(replicas)
            shared = contents.read_shared_storages(self._store)
            self._copies.keep_only({replica.job for replica in replicas})
            unpromoted = (each for each in replicas if not primary.is_promoted(self._store, each))
            copies = [copy for each in unpromoted if (copy := self._copies.of(each.job, (each, shared)))]
            newer = {c.job for c in copies if c.job in self._refusals and c.at != self._refusals[c.job].at}
            had_refusals = bool(self._refusals)
            self._refusals = {job: each for job, each in self._refusals.items() if job not in newer}
            reasons = {job: each.reason for job, each in self._refusals.items() if each.check_at is not None}
            values = self.announcement.values([copy for copy in copies if copy.job not in reasons])
            with contextlib.suppress(KvorumError):
                if had_refusals:
                    value = announcement.encode_refusals(reasons)
                    await self._store.publish(announcement.REFUSALS_KEY, value, announcement.TTL_S)
                for key, data in values.items():
                    await self._publish_value(key, data)

    def _to_announce(self, job: str, state: tuple[Replica, frozenset[str]]) -> Announced | None:
        with contextlib.suppress(KvorumError):
            return contents.copy_of(*state)
        return None

    async def _publish_value(self, key: str, data: bytes) -> None:
        # An earlier daemon may have announced what this node no longer has.
        earlier = self._store.published(key).get(self._store.node, announcement.EMPTY)
        (last_tick, published), tick = self._last_published.get(key, (-1, earlier)), clock.now() // TICK_S
        if data != published or (tick != last_tick and data != announcement.EMPTY):
            await self._store.publish(key, data, announcement.TTL_S)
            self._last_published[key] = (tick, data)
        if data != published:
            await self._wake_finisher()  # a new replica may end a failover from this node

    async def _check_refused(self) -> None:
        """End the refusal of each replica whose pause is over, if its restore point can be read again."""
        for job, refusal in list(self._refusals.items()):
            if refusal.check_at is None or clock.now() < refusal.check_at:
                continue
            is_whole = False
            with contextlib.suppress(KvorumError, OSError, TimeoutError):
                async with asyncio.timeout(RETRY_S):
                    replica = await self._receiver.replicas.current(job)
                    if replica is None or (point := replica.newest) is None:
                        del self._refusals[job]
                        continue
                    snapshots = [await self._volumes.snapshots(volume) for volume in point.disks.values()]
                    is_whole = all(point.snapshot in names for names in snapshots)
            check_at = None if is_whole else clock.now() + failover_steps.FIRST_PAUSE_S
            self._refusals[job] = replace(refusal, check_at=check_at)

    # The steps

    async def _step(self, record: Failover, failures: int = 0) -> Step:
        """Returns this node's next step for a record."""
        store, vmid, job = self._store, record.vmid, jobs(self._store).get(record.job)
        if (found := failover.guest_of(store, record)) is None:
            now = Situation(store.node, "")
        else:
            (file, config), guest = found, self._manager.running(vmid)
            needs = contents.read_needs(store, config)
            announced = self._announced.of(announcement.published(store))
            now = Situation(
                store.node,
                file.path.split("/")[1],
                untouched=failover.is_untouched(store, record, config)
                and (guest is None or guest.is_incoming),
                failures=failures,
                replicates_back=job is not None and job.target == record.source,
                replicated_back=needs is None
                or bool(contents.complete(needs, vmid, announced.get(record.source, ()))),
            )
        return next_step(record, replace(now, source_exists=record.source in store.membership.nodes))

    async def _pending(self) -> list[Pending]:
        return [
            Pending(
                f"the failover of {self._manager.label(record.vmid)} to its replica was not completed",
                record.vmid,
            )
            for record in failover.read_chains(self._store)
            if not record.settled
            and not self._manager.gate.busy(record.vmid)
            and await self._step(record) is not Step.NOTHING
        ]

    async def _take_all_steps(self, task_log: TaskLog | None) -> None:
        """Take this node's next step in every failover. Guests that wait for their disks come first."""
        log = task_log or DaemonLog()
        for record in sorted(failover.read_chains(self._store), key=lambda record: record.settled):
            try:
                if not record.settled:
                    await self.settle(record.vmid, log)
                elif not await self._clean_up(record, log, may_wait=task_log is None):
                    self.finisher.needs_recovery.set()
            except KvorumError as error:
                log.warn(f"the failover of {self._manager.label(record.vmid)}: {error}")
                self.finisher.needs_recovery.set()

    def is_settling(self, vmid: int) -> bool:
        """Returns whether ``settle`` is working on a guest."""
        return self._turns[vmid].locked()

    async def settle(self, vmid: int, log: TaskLog) -> None:
        """Complete or undo a guest's pending failover, if it has one.

        Raises ``KvorumError`` if the failover was undone, or if it must be tried again later.
        """
        async with self._turns[vmid]:
            failures, reason = 0, ""
            while (record := failover.read(self._store, vmid)) is not None and not record.settled:
                step = await self._step(record, failures)
                if step is Step.NOTHING:
                    return
                if step is not Step.PROMOTE:
                    await self._end(record, step, reason, log)
                    return
                try:
                    await (self._try_again if failures else self._use_replica)(record, log)
                except (KvorumError, OSError, TimeoutError) as error:
                    if isinstance(error, _PASSING):
                        raise
                    failures, reason = failures + 1, str(error) or "its storage does not answer"
                    log.warn(f"{self._manager.label(vmid)}: {reason}")

    async def _try_again(self, record: Failover, log: TaskLog) -> None:
        await clock.sleep(PAUSE_S)
        await self._use_replica(record, log)

    async def _use_replica(self, record: Failover, log: TaskLog) -> None:
        vmid, store = record.vmid, self._store
        operation = Operation(Kind.TAKE_OVER, vmid, Origin.RECOVERY, "start from replica")
        async with self._manager.gate.hold(operation), self._receiver.exclusive(record.job, promoting=True):
            file = config_file(store, store.node, vmid)
            if file is None or failover.unfinished(store, vmid) != record:
                return
            replica = await self._receiver.replicas.current(record.job)
            if replica is None or not record.volumes.keys() <= _keys_of(store, file, replica):
                raise ReplicationError(f"the replica of job {record.job} is no longer complete")
            copy = LocalCopy.of_replica(replica)
            await self._promoter.run(
                file, copy, record, await self._promoter.begin(vmid, copy), who=ROOT, log=log
            )
            self._switched_at[vmid] = clock.now()
            await self._promoter.release_replica(record.job, log)

    async def _end(self, record: Failover, step: Step, reason: str, log: TaskLog) -> None:
        """End a pending failover without the replica. ``reason`` is the error of the last attempt, if any."""
        store, vmid = self._store, record.vmid
        if reason:
            await self._refuse(record, reason)
        if (found := failover.guest_of(store, record)) is None:
            await self._forget(record)
            return
        file, node = found[0], record.source if step is Step.UNDO else store.node

        def change(edit: Edit) -> None:
            edit.check_unchanged(file)
            if failover.read(store, vmid) != record:
                raise Conflict(
                    f"the failover of {self._manager.label(vmid)} has changed in the meantime; try again"
                )
            primary.forget(edit, record)
            edit.add(*missing_folders(store, node), *failover.handed_back(record, file, node))

        await edit_files(store, change, who=ROOT)
        if step is Step.UNDO:
            raise ReplicationError(
                f"{self._manager.label(vmid)} can't start from its replica on node '{store.node}' "
                f"({reason}), so it is handed back to node '{node}'; HA starts it from another replica, "
                "or when that node is back"
            ).meaning(Failure.TRY_AGAIN)
        log.warn(
            f"the failover of {self._manager.label(vmid)} from node '{record.source}' has ended "
            "without its replica"
        )

    async def _refuse(self, record: Failover, reason: str) -> None:
        """Withdraw a replica's announcement, so that HA chooses another one."""
        job, replicas = record.job, self._receiver.replicas
        with contextlib.suppress(KvorumError):
            async with self._receiver.exclusive(job):
                if (replica := await replicas.current(job)) is not None and replica.newest is not None:
                    record = msgspec.structs.replace(record, at=replica.newest.at)
                await replicas.forget_sizes(job)  # the attempt may have rolled the volumes back
        self._refusals[job] = refused(self._refusals.get(job), record, reason, clock.now())
        await self._publish()

    async def _clean_up(self, record: Failover, log: TaskLog, *, may_wait: bool) -> bool:
        """Take the next step of a completed failover. Returns ``False`` if it must be tried again."""
        vmid = record.vmid
        match await self._step(record):
            case Step.TIDY:
                is_new = clock.now() < self._switched_at.get(vmid, -math.inf) + TIDY_AFTER_S
                if may_wait and is_new and self._manager.running(vmid) is None:
                    return False
                async with self._manager.gate.hold(removal(vmid)), self._receiver.exclusive(record.job):
                    return await self._promoter.tidy(record, log)
            case Step.HAND_OVER:
                await self._receiver.release_promoted(vmid)
                await self._last_states.secure(vmid, record)
                await self._forget(record)
            case Step.FORGET:
                await self._forget(record)
            case _:
                pass
        return True

    async def _forget(self, record: Failover) -> None:
        await edit_files(self._store, lambda edit: primary.forget(edit, record), who=ROOT)
        self._switched_at.pop(record.vmid, None)


def _keys_of(store: Store, file: File, replica: Replica) -> set[str]:
    """Returns the keys of a replica's disks, and those under which its guest has them now."""
    if replica.newest is None or (copy := contents.copy_of(replica)) is None:
        return set()
    needs = contents.read_needs(store, parse_config(replica.vmid, file.text, file.path))
    return {*replica.newest.disks, *(contents.held(needs, copy) if needs is not None else ())}
