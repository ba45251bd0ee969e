"""Sends the snapshots that a replica lacks, one state after the other. ``carried`` plans the steps.

The first state of a disk is sent like the present state in an ordinary run. Each further state is compared
with its base on this node, and only the blocks that differ are sent.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import tempfile
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail
from kvorum.guests.model.configs import parse_config
from kvorum.guests.operations.migration import differences, history
from kvorum.guests.operations.migration.history import PRESENT, Step
from kvorum.guests.operations.point_in_time import Extent, PointDisk, PointInTime
from kvorum.guests.operations.rate import RateLimiter
from kvorum.guests.operations.snapshots.states import known_changes, open_state
from kvorum.guests.qemu.transport.remote import connect_nbd
from kvorum.guests.qemu.transport.serving import Endpoint, serve_locally
from kvorum.replication.records import carried
from kvorum.replication.records.carried import START
from kvorum.replication.records.config import Job
from kvorum.replication.records.replica import PREFIX, Labels
from kvorum.replication.transfer.messages import KEPT, Change, NewVolume
from kvorum.replication.transfer.ranges import copy
from kvorum.replication.transfer.room import Room
from kvorum.replication.transfer.target import Ready
from kvorum.storage import StorageError, Storages
from kvorum.storage.blocks.copier import Export

_USER = "a replication"


class Link(Protocol):
    """What an ordinary run can do too."""

    folder: Path

    async def call(self, job: Job, method: str, **parameters: object) -> object:
        """Call an API method for the job's replica on the target."""

    async def extents(
        self, job: Job, disk: PointDisk, size: int, volume: VolumeId, changes: Sequence[Extent] | None
    ) -> list[Extent]:
        """Returns the ranges of ``disk`` that the target needs. ``changes`` has them all, if it is known."""


@dataclass(frozen=True, slots=True)
class _Plan:
    """How one volume is sent. ``key`` is the disk's key, or ``KEPT``."""

    key: str
    volume: VolumeId
    labels: Labels
    steps: Sequence[Step]


class SnapshotSender:
    """Sends the snapshots in one run of a job. Raises ``KvorumError``."""

    def __init__(
        self,
        link: Link,
        storages: Storages,
        job: Job,
        point: PointInTime,
        ready: Ready,
        room: Room,
        log: TaskLog,
    ) -> None:
        self._link, self._storages, self._job, self._point, self._log = link, storages, job, point, log
        self._room, self._limiter = room, RateLimiter(job.rate_bytes_s)
        self._sizes: dict[tuple[VolumeId, str], int | None] = {}
        self.ready = ready
        """The target's latest answer to the beginning of the run."""
        self.sent_bytes = 0

    async def send(
        self,
        wanted: Mapping[str, Labels],
        sizes: Mapping[str, int],
        begin: Callable[[Mapping[str, int]], Awaitable[Ready]],
        changes: Callable[[Ready, str], Awaitable[Sequence[Extent] | None]],
    ) -> set[str]:
        """Send what the replica lacks of ``wanted``. Returns the disks whose present state was sent too.

        ``begin`` begins the run again with other sizes. ``changes`` returns a disk's dirty ranges, if the
        replica needs no others.
        """
        plans, smaller = await self._plan_disks(wanted, sizes)
        if smaller:
            again = await begin({**sizes, **smaller})
            self.ready = Ready(replica=again.replica, fresh=(*self.ready.fresh, *again.fresh))
            plans, smaller = await self._plan_disks(wanted, sizes)
            assert not smaller, "a new volume has the size of the smallest state"
        for plan in plans:
            is_newer = not (self._are_older(plan) or any(step.rolls_back for step in plan.steps))
            await self._carry_out(plan, await changes(self.ready, plan.key) if is_newer else None)
        for name in sorted(wanted.keys() - sizes.keys()):
            if (kept := await self._plan_kept(VolumeId.parse(name), wanted[name])) is not None:
                try:
                    await self._carry_out(kept, None)
                except KvorumError as error:  # the present state matters more
                    self._log.warn(f"snapshot '{min(kept.labels)}' is not replicated: {error}")
                    await self._change(Change(run=self._point.id, key=KEPT, give_up=True))
        return {plan.key for plan in plans}

    def _are_older(self, plan: _Plan) -> bool:
        """Returns whether a missing snapshot is from before the newest restore point."""
        if (newest := self.ready.replica.newest) is None:
            return True
        if any(step.state.startswith(PREFIX) for step in plan.steps):
            return True  # a former restore point, which had no label until the user changed its note
        then = carried.labels_of(parse_config(self._job.vmid, newest.config), ())
        known = {item for labels in then.values() for item in labels.items()}
        return any((step.state, plan.labels.get(step.state)) in known for step in plan.steps)

    # Planning

    async def _plan_disks(
        self, wanted: Mapping[str, Labels], sizes: Mapping[str, int]
    ) -> tuple[list[_Plan], dict[str, int]]:
        """Returns the plans, and a size for each disk that first needs a smaller volume on the target."""
        plans, smaller, replica = [], {}, self.ready.replica
        for key in sorted(wanted.keys() & sizes.keys()):
            (target, start), volume = replica.volumes[key], self._point.config.disks[key].volume
            assert volume is not None
            if not (missing := carried.missing(replica, target, wanted[key])):
                continue
            held = wanted[key].keys() - missing
            origins, measured = await self._measure(volume, missing, held, sizes[key])
            steps = carried.steps(origins, held, {**measured, START: start}, any_rollback=self._rolls(volume))
            if steps is None:
                _, measured = await self._measure(volume, wanted[key], (), sizes[key])
                smaller[key] = min(measured.values())
            else:
                plans.append(_Plan(key, volume, wanted[key], steps))
        return plans, smaller

    async def _plan_kept(self, volume: VolumeId, labels: Labels) -> _Plan | None:
        """Plan the copy of a volume that only snapshots need, unless the replica has one."""
        replica = self.ready.replica
        missing = carried.missing(replica, carried.best_volume(replica, labels, replica.kept), labels)
        if carried.is_memory(labels):
            size = await self._size(volume, PRESENT, min(labels)) if missing else None
            return None if size is None else _Plan(KEPT, volume, labels, [Step(PRESENT, size, START, False)])
        if not [name for name in missing if await self._size(volume, name, name) is not None]:
            return None
        origins, sizes = await self._measure(volume, labels, (), None)
        sizes[START] = min(sizes.values())
        steps = carried.steps(origins, (), sizes, any_rollback=self._rolls(volume))
        assert steps is not None, "a new volume has the size of the smallest state"
        return _Plan(KEPT, volume, labels, steps)

    async def _measure(
        self, volume: VolumeId, missing: Collection[str], held: Collection[str], present: int | None
    ) -> tuple[dict[str, str], dict[str, int]]:
        """Returns the origins of the states that can be sent or are ``held``, and the sizes for their steps.

        ``present`` is the size of the present state, if that is sent.
        """
        origins, kind = history.states(self._point.config, str(volume)), self._storages.of(volume)
        names = [name for name in origins if name in missing]
        if self._rolls(volume):
            names += [origins[name] for name in (*names, PRESENT) if origins[name] in held]
        sizes = {name: size for name in names if (size := await self._size(volume, name, name)) is not None}
        if present is not None:
            # A storage may have rounded the volume up, and so its snapshots.
            whole = await kind.size(volume) if kind.format(volume) == "raw" else present
            sizes = {name: present if present < size <= whole else size for name, size in sizes.items()}
            sizes[PRESENT] = present
        for name in () if self._rolls(volume) else sorted(carried.too_large(origins, sizes)):
            self._log.warn(f"snapshot '{name}' is not replicated, because '{volume}' has shrunk since then")
            del sizes[name]
        return {name: origin for name, origin in origins.items() if name in sizes or name in held}, sizes

    async def _size(self, volume: VolumeId, state: str, snapshot: str) -> int | None:
        """Returns the size of a state. One that can't be read gets a warning, and must not stop the run."""
        if (volume, state) not in self._sizes:
            try:
                async with open_state(self._storages, volume, state, _USER) as opened:
                    self._sizes[volume, state] = await opened.size()
            except StorageError as error:
                self._log.warn(f"snapshot '{snapshot}' is not replicated: {error}")
                self._sizes[volume, state] = None
        return self._sizes[volume, state]

    def _rolls(self, volume: VolumeId) -> bool:
        """Returns whether the replica's storage, which has the same name, rolls back to any snapshot."""
        return self._storages.of(volume).capabilities.any_rollback

    # Sending

    async def _carry_out(self, plan: _Plan, changes: Sequence[Extent] | None) -> None:
        """Take a plan's steps. If ``changes`` are given, no state differs from the target elsewhere."""
        is_new = plan.key == KEPT or plan.key in self.ready.fresh
        is_needed_again = any(step.base == START and step.rolls_back for step in plan.steps)
        start = f"{PREFIX}start-{secrets.token_hex(4)}" if is_needed_again else ""
        first = Change(run=self._point.id, key=plan.key, take=start, detour=changes is None)
        if plan.key == KEPT:
            format, size = self._storages.of(plan.volume).format(plan.volume), min(s.size for s in plan.steps)
            new = NewVolume(storage=plan.volume.storage, format=format, size=size)
            first = msgspec.structs.replace(first, create=new)
        await self._change(first)
        if carried.is_memory(plan.labels):
            await self._room.check_volume(plan.volume.storage, plan.steps[0].size)
        for step in plan.steps:
            base = (start if step.base == START else step.base) if step.rolls_back else ""
            prepare = Change(run=self._point.id, key=plan.key, roll_back=base, size=step.size)
            before = self.sent_bytes
            await self._copy(plan, step, prepare, changes, is_new=is_new)
            done = Change(run=self._point.id, key=plan.key)
            if step.state != PRESENT:
                done = msgspec.structs.replace(
                    done, take=step.state, labels={step.state: plan.labels[step.state]}
                )
            elif plan.key == KEPT:
                done = msgspec.structs.replace(done, labels=plan.labels)
            await self._change(done)
            what = f"'{plan.volume}'" if plan.key == KEPT else plan.key
            what += "" if step.state == PRESENT else f", snapshot '{step.state}'"
            self._log.line(detail(f"{what}: sent {(self.sent_bytes - before) / (1 << 20):.1f} MiB"))

    async def _change(self, change: Change) -> object:
        return await self._link.call(self._job, "change", change=msgspec.json.encode(change).decode())

    async def _copy(
        self, plan: _Plan, step: Step, prepare: Change, changes: Sequence[Extent] | None, *, is_new: bool
    ) -> None:
        key, live = plan.key, self._point.disks.get(plan.key) if step.state == PRESENT else None
        names = {} if step.base == START else {"old": step.base}
        names |= {} if live else {key: step.state}
        async with contextlib.AsyncExitStack() as stack:
            await asyncio.to_thread(self._link.folder.mkdir, 0o700, parents=True, exist_ok=True)
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self._link.folder)))
            states, nodes, socket = {}, {}, self._link.folder / f"{self._job.id}.states"
            for role, name in names.items():
                states[role] = await stack.enter_async_context(
                    open_state(self._storages, plan.volume, name, _USER)
                )
                nodes[role] = await durable.in_thread(states[role].node, folder / role)
            if nodes:
                await serve_locally(stack, socket, nodes)
            disk, extents = live or PointDisk(key, socket), None
            if step.base == START and not is_new:
                await self._change(prepare)
                prepare = Change(run=prepare.run, key=key)
                extents = await self._link.extents(self._job, disk, step.size, plan.volume, changes)
            answer = await self._change(msgspec.structs.replace(prepare, serve=True))
            endpoint = msgspec.convert(answer, Endpoint, strict=False)
            connection = connect_nbd(endpoint, self._link.folder, f"{self._job.id}-states", [key])
            target = await stack.enter_async_context(connection)
            if extents is not None:
                self.sent_bytes += await copy({key: disk}, target, {key: extents}, self._limiter)
                return
            known = known_changes(states.get("old"), states.get(key))
            if known is None and changes is not None:
                known = [(each.offset, each.length) for each in changes]
            new, old = (
                Export(disk.socket, disk.export, disk.by_blocks),
                Export(socket, "old") if "old" in states else None,
            )
            work, progress = await stack.enter_async_context(
                differences.copying(new, old, Export(target, key), step.size, known, self._limiter)
            )
            await asyncio.shield(work)
            self.sent_bytes += progress.sent_bytes
