"""Carries out a migration's steps on the source node, and measures the downtime.

The module ``sequence`` decides the steps, ``transfer`` controls QEMU, and ``handover`` calls the target and
commits the migration.

A cancelled migration is undone like a failed one. The final steps (``_WHILE_PAUSED``) can't be cancelled.
During these steps the guest is paused, normally for milliseconds. If the store does not confirm the commit,
the pause lasts until this node knows whether the commit succeeded.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import msgspec

from kvorum.api.declaration import Peers, TaskLog
from kvorum.core import durable
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.current_task import report_downtime
from kvorum.core.error_codes import Cause, ErrorCode
from kvorum.core.errors import Failure, KvorumError, OutcomeUnknown
from kvorum.core.guest_errors import GuestError, MigrationFailed, QmpRefused
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import NOTHING, Permit
from kvorum.core.task_lines import detail, result
from kvorum.core.waiting import until_done
from kvorum.guests.lifecycle import next_start
from kvorum.guests.lifecycle.container_runner import volumes_of
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import renamed
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import path_on
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.migration.copies import Copies, Copy, LeavesSync, Protection, Turn
from kvorum.guests.operations.migration.departure import end_soon
from kvorum.guests.operations.migration.handover import TargetNode, move_configuration, settle
from kvorum.guests.operations.migration.history_sender import HistorySender
from kvorum.guests.operations.migration.offline import copy_disks
from kvorum.guests.operations.migration.options import MigrationOptions
from kvorum.guests.operations.migration.outgoing import Outgoing
from kvorum.guests.operations.migration.progress import StagedLog
from kvorum.guests.operations.migration.recovery import note_paused
from kvorum.guests.operations.migration.request import (
    Answer,
    copied,
    copied_attached,
    copied_unused,
    moved_text,
    new_names,
    using_replica,
)
from kvorum.guests.operations.migration.sequence import Do, Outcome, State, begin, step
from kvorum.guests.operations.migration.transfer import (
    MemoryTransfer,
    cancel_disk_jobs,
    disconnect_target,
    finish_disks,
    mirror_disks,
    nbd_targets,
)
from kvorum.guests.operations.snapshots.quiesce import resume_or_retry, thaw
from kvorum.guests.operations.volumes.unfinished import Departure, Unfinished, VolumeOperation
from kvorum.guests.qemu import block_nodes, secret
from kvorum.guests.qemu.disks import ignores_flushes
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.sync_nodes import mirror_target
from kvorum.guests.vm.synchronous.graph import Graph
from kvorum.storage import Storages, identities
from kvorum.store import Edit, File, Write

RESUME_DEADLINE_S = 10.0
_SHARE, _SHARES = 0.3, {Do.MIRROR: 0.7, Do.COPY: 0.98, Do.SEND: 0.98}
"""How much of the remaining progress a step fills: usually, and for the steps that copy most."""
_MAIN_STEPS = (Do.PREPARE, Do.SNAPSHOTS, Do.MIRROR, Do.COPY, Do.SEND, Do.SETTLE, Do.START, Do.ABORT_TARGET)
"""The steps that a terminal shows, because a user may wait for them."""
_WHILE_PAUSED = frozenset(
    {Do.FINISH_DISKS, Do.FINISH_MEMORY, Do.COMMIT, Do.SETTLE, Do.TURN, Do.RESUME_TARGET, Do.STOP_SOURCE}
)


@dataclass(frozen=True, slots=True)
class Services:
    """The services that a migration uses."""

    manager: GuestManager
    storages: Storages
    peers: Peers
    unfinished: Unfinished
    copies: Copies


class Migration:
    """The migration of one guest from this node to another."""

    def __init__(self, services: Services, options: MigrationOptions, log: TaskLog) -> None:
        self._services = services
        self._options = options
        self._tasks_log, self._log = log, StagedLog(log, _SHARE)
        self._manager = services.manager
        self._outgoing = Outgoing(services.manager, services.storages, options, services.copies)
        self._guest: RunningGuest | None = services.manager.vm(options.vmid)
        self._label = services.manager.label(options.vmid)
        self._start: Callable[[], Awaitable[int | None]] | None = None
        """Starts a container again, and returns its downtime in milliseconds if it runs."""
        self._restart_ms: int | None = None
        self._token = secrets.token_hex(16)
        store = services.manager.store
        self._target = TargetNode(store, services.peers, options.vmid, options.target, self._token)
        files = services.manager.starter.files
        self._history = HistorySender(services.storages, self._target, files, self._log, options.rate_kib_s)
        self._version = 0
        self._epoch: int | None = None
        self._config_text = ""
        """The guest's configuration right after the step ``LOCK``. May differ from ``Request.config``."""
        self._answer: Answer | None = None
        self._replica: Copy | None = None
        """The replicated copies of the disks on the target, if there are any."""
        self._turn: Turn | None = None
        self._converted: list[str] = []
        """The disks of which this node's new replica needs a copy (see ``Turn.serve``)."""
        self._operation: VolumeOperation | None = None
        self._memory: MemoryTransfer | None = None
        self._ended_at: list[tuple[Do, float]] = []
        self._failure: Failure | None = None
        """The kind of failure of the first step that has failed."""
        self._cause: Cause | None = None
        self._started_at = time.monotonic()
        self._protection: Protection | None = None
        self._departure: Departure | None = None
        self._moved = ""
        """The guest's configuration on the target. It is rendered early, to keep the guest's pause short."""
        self._request = self._outgoing.request(self._guest, self._token)

    async def run(self) -> None:
        """Migrate the guest. Raises ``MigrationFailed`` with the reason if the guest stays on this node."""
        vmid, target = self._options.vmid, self._options.target
        try:
            if self._guest is not None:
                self._turn = await self._services.copies.turn(vmid, target, self._log)
            await self._run()
        except LeavesSync as error:
            self._log.line(f"{self._label} can't stay in sync during this migration, because {error}")
            await Migration(self._services, self._options, self._tasks_log)._run()

    @property
    def copies_disks(self) -> bool:
        """Whether the guest has disks that the target must get."""
        return any(not disk.shared for disk in self._request.disks)

    async def check_before_shutdown(self) -> None:
        """Raise ``GuestError`` if a running container could not get to the target, or not start there."""
        self._check_target()
        await self._outgoing.check(self._manager.registry.config(self._options.vmid), self._request)

    async def run_after_shutdown(
        self, replica: Copy | None, start: Callable[[], Awaitable[int | None]] | None
    ) -> None:
        """Like ``run``, with a ``replica`` that is up to date. ``start`` is called as soon as possible."""
        self._replica, self._start = replica, start
        await self._run(renews=False)

    async def _run(self, *, renews: bool = True) -> None:
        cancelled = False
        vmid = self._options.vmid
        target_path = path_on(self._manager.store, self._options.target, vmid)
        if self._turn is not None:
            self._replica = self._turn.copy
        elif renews and self.copies_disks:
            await self._outgoing.check_qemu_allows()  # ``renew`` copies disks before ``check`` runs
            async with self._manager.gate.lead_up(self._options.operation):
                self._replica = await self._services.copies.renew(vmid, self._options.target, self._log)
        async with self._manager.gate.hold(replace(self._options.operation, stays_in_sync=bool(self._turn))):
            if self._manager.running(vmid) is self._guest:  # otherwise ``check`` refuses
                if self._guest is not None and self._guest.record.needs_thaw:
                    await thaw(self._manager, self._guest, self._log)
                registry = self._manager.registry
                if self._guest is None and isinstance(config := registry.config(vmid), VmConfig):
                    # The target writes a new cloud-init drive.
                    await next_start.with_instance_id(
                        registry, self._manager.storages, config, self._log.warn
                    )
                self._request = self._outgoing.request(self._guest, self._token)  # settings may have changed
            has_local_disks = any(not disk.shared for disk in self._request.disks)
            old_volumes = self._outgoing.volumes_to_remove(self._request)
            async with self._services.unfinished.operation(
                vmid, "migration", volumes=old_volumes, commit=target_path, log=self._log
            ) as self._operation:
                await self._use_replica()
                has_snapshots = any(disk.history for disk in self._request.disks)
                state = begin(
                    online=self._request.online,
                    local_disks=has_local_disks,
                    snapshots=has_snapshots,
                    in_sync=bool(self._turn),
                    starts=self._start is not None,
                )
                while (current := state.current) is not None:
                    outcome, reason, was_cancelled = await self._attempt(state, current)
                    cancelled = cancelled or was_cancelled
                    state = step(state, outcome, reason)
                    if was_cancelled and not (state.undoing or state.committed):
                        state = replace(state, reason="cancelled by the user")
        if state.committed and not has_local_disks and self._guest is not None:
            self._forget_key()
            end_soon(self._manager, vmid, self._options.target)
        self._log_result(state)
        if cancelled:
            raise asyncio.CancelledError
        if Do.SERVE in state.attempted and Do.PREPARE not in state.attempted:
            raise LeavesSync(state.reason)
        if not state.committed:
            node, reason = self._manager.store.node, state.reason.removesuffix(".")
            error = MigrationFailed(f"{self._label} was not migrated: {reason}; it stays on '{node}'")
            error.because(ErrorCode.MIGRATION_FAILED, vmid=vmid, node=node).with_cause(self._cause)
            raise error.meaning(self._failure or Failure.NOT_HERE)

    async def _use_replica(self) -> None:
        """Tell the target to reuse its replicas of the guest's disks, so that only changes are sent.

        The replicas are added to ``self._request``, the message that begins the migration. If they are no
        longer usable (``Copies.is_current``), whole disks are sent instead.
        """
        if self._replica is None:
            return
        if key := self._wanted_elsewhere(self._replica):
            why = f"the replica of {key} is not on the chosen storage"
            if self._turn is not None:
                raise LeavesSync(why)
            self._log.line(f"{why}, so the disks are copied completely")
            self._replica = None
            return
        if self._turn is None and not await self._services.copies.is_current(
            self._options.vmid, self._replica
        ):
            self._log.line("the disks were used after the last replication, so they are copied completely")
            self._replica = None
            return
        whole = {}
        if any(disk.history for disk in self._request.disks):
            with contextlib.suppress(KvorumError):
                config = self._manager.registry.config(self._options.vmid)
                whole = await self._services.copies.with_snapshots(config, self._replica)
        self._request = using_replica(self._request, self._replica.volumes, whole)
        if self._turn is not None:
            if others := sorted(self._replica.volumes.keys() - self._request.copies.keys()):
                raise LeavesSync(f"the replica of {others[0]} lacks snapshots")
            self._log.line(
                detail(f"the replica of {', '.join(self._request.copies)} is in sync, so nothing is sent")
            )
            return
        if replicas := self._request.copies:
            self._log.line(
                detail(f"the target already has a replica of {', '.join(replicas)}; only changes are sent")
            )
        if others := [key for key in self._replica.volumes if key not in replicas]:
            read_only = {disk.key for disk in self._request.disks if disk.read_only}
            for key in others:
                reason = "the disk is read-only" if key in read_only else "the replica lacks snapshots"
                self._log.line(f"the replica of {key} is not used, because {reason}")

    def _wanted_elsewhere(self, replica: Copy) -> str:
        """Returns the key of a disk that the user sends to another storage than its replica's, or ""."""
        for disk in (each for each in self._request.disks if each.key in replica.volumes):
            volumes = (disk.volid, replica.volumes[disk.key])
            if disk.storage not in (VolumeId.parse(each).storage for each in volumes):
                return disk.key
        return ""

    async def _attempt(self, state: State, current: Do) -> tuple[Outcome, str, bool]:
        """Carry out one step. Returns its outcome, the error message, and whether the user has cancelled."""
        self._log_step(current)
        task = asyncio.create_task(self._carry_out(current))
        cancelled = False
        protected = state.undoing or state.committed or current in _WHILE_PAUSED
        while not task.done():
            try:
                await asyncio.shield(task)
            except asyncio.CancelledError:
                cancelled = True
                if not protected and not task.done():
                    task.cancel()
                    await asyncio.wait({task})
            except Exception:
                break
        if task.cancelled():
            if current in (Do.COMMIT, Do.SETTLE):  # the daemon is exiting; ``recovery`` finds out the result
                raise asyncio.CancelledError
            return Outcome.FAILED, "cancelled by the user", True
        error = task.exception()
        if error is None:
            self._ended_at.append((current, time.monotonic()))
            return Outcome.DONE, "", cancelled
        expected = isinstance(error, KvorumError)
        if self._failure is None and isinstance(error, KvorumError):
            self._cause = error.cause
        self._failure = self._failure or (
            error.failure if isinstance(error, KvorumError) else Failure.NOT_HERE
        )
        reason = describe_unexpected(error)
        if state.undoing or state.committed:
            self._log.warn(f"{current.value}: {reason}")
        unknown = current in (Do.COMMIT, Do.SETTLE) and (not expected or isinstance(error, OutcomeUnknown))
        return (Outcome.UNKNOWN if unknown else Outcome.FAILED), reason, cancelled

    async def _carry_out(self, action: Do) -> None:
        self._log.begin(_SHARES.get(action, _SHARE))
        match action:
            case Do.CHECK:
                await self.check()
                await self._note_what_stays()
            case Do.LOCK:
                await self._lock()
            case Do.SERVE | Do.TURN:
                await (self._serve() if action is Do.SERVE else self._turn_disks())
            case Do.PREPARE:
                await self._prepare()
            case Do.SNAPSHOTS:
                await self._target.while_online(self._target.while_it_fits(self._history.send(self._request)))
                self._answer = await self._target.listen()
                await self._record_commit()  # a template's volumes have other names now
            case Do.MIRROR | Do.COPY:
                await self._target.while_it_fits(self._mirror() if action is Do.MIRROR else self._copy())
            case Do.SEND:
                await self._target.while_online(self._send())
            case Do.FINISH_DISKS:
                await self._target.while_online(self._finish_disks())
            case Do.FINISH_MEMORY:
                assert self._memory is not None
                await self._target.while_online(self._memory.finish())
            case Do.COMMIT | Do.SETTLE:
                await (self._commit() if action is Do.COMMIT else self._settle())
            case Do.RESUME_TARGET:
                await self._resume_target()
            case Do.STOP_SOURCE:
                await self._stop_source()
            case Do.START | Do.FREE_DISKS:
                await (self._restart() if action is Do.START else self._free_disks())
            case _:
                await self._undo(action)

    # The actions, in the order of the steps

    async def check(self) -> None:
        """Check the migration's preconditions on this node. Changes nothing. Raises ``GuestError``."""
        config = self._manager.registry.config(self._options.vmid)
        self._check_target()
        if self._manager.running(config.vmid) is not self._guest:
            raise GuestError(f"{self._label} was started or stopped in the meantime; try again").meaning(
                Failure.TRY_AGAIN
            )
        if config.type is GuestType.CONTAINER and config.vmid in volumes_of(self._manager).attachments():
            raise GuestError(f"the volumes of {self._label} are still mounted; try again").meaning(
                Failure.TRY_AGAIN
            )
        await self._outgoing.check(config, self._request)

    async def _note_what_stays(self) -> None:
        assert self._operation is not None
        if staying := await self._outgoing.log_notes(self._request, self._log):
            await durable.in_thread(self._operation.keep, staying)

    def _check_target(self) -> None:
        store, options = self._manager.store, self._options
        if options.target == store.node:
            raise GuestError(f"{self._label} is already on node '{options.target}'")
        if options.target not in {m.name for m in store.membership.members}:
            raise GuestError(f"node '{options.target}' is not in the cluster")
        self._target.check_online()

    async def _lock(self) -> None:
        file = self._manager.registry.file(self._options.vmid)
        self._request = await self._outgoing.with_actual_sizes(self._request)
        self._request = await self._history.plan(self._request)
        self._request = await self._outgoing.with_processor(self._request)
        if self._guest is not None:
            note_paused(self._manager, self._options.vmid, not self._request.running)
        await self._manager.registry.edit(
            self._options.vmid, {"lock": "migrate"}, who=self._options.who, digest=file.digest
        )
        locked = self._manager.registry.file(self._options.vmid)
        self._version, self._config_text = locked.version, locked.text
        self._epoch = await self._services.copies.begin(
            self._options.vmid, self._options.target, self._replica
        )

    async def _serve(self) -> None:
        """Offer the guest's disks as its next replica, so that the target's QEMU can connect to them."""
        assert self._turn is not None and self._guest is not None
        request, config = self._request, self._parsed(self._config_text)
        sizes = {key: await block_nodes.size(self._guest.monitor, key) for key in request.copies}
        endpoint, self._converted = await self._turn.serve(config, sizes, request.key)
        disks = [msgspec.structs.replace(disk, size=sizes.get(disk.key, disk.size)) for disk in request.disks]
        self._request = msgspec.structs.replace(request, disks=disks, turn=endpoint)
        for key in self._converted:
            self._log.line(f"{key} can't have snapshots, so this node copies it for its replica")

    async def _prepare(self) -> None:
        """Have the target check the request and prepare for the guest. Set up the local QEMU meanwhile."""
        if any(not disk.shared for disk in self._request.disks):
            self._request = await self._outgoing.keeping_names(self._request)
            if self._replica is not None and (keys := list(self._request.copies)):
                config = self._parsed(self._config_text)
                copies = await self._services.copies.name(config, self._replica, keys, self._log)
                self._request = msgspec.structs.replace(self._request, copies=copies)
        await self._plan_protection()
        setup = asyncio.create_task(self._set_up())
        try:
            answer = await self._target.prepare(self._request)
        finally:
            await until_done(setup)
        setup.result()
        self._answer = answer
        for warning in answer.warnings:
            self._log.warn(warning)
        for key, volume in self._request.copies.items():
            if self._answer.volumes.get(key) != volume:
                raise MigrationFailed(f"node '{self._options.target}' did not accept its replica of {key}")
        if self._protection is not None and self._request.seeds.keys() - answer.seeded:
            self._protection = replace(self._protection, arriving=self._protection.unseeded)
        await self._record_commit()
        if network := self._request.network:
            self._log.line(
                detail(f"memory and disks are sent to {self._answer.address}, in the network {network}")
            )

    async def _plan_protection(self) -> None:
        """Decide what becomes of the old disks and of the restore points. Refuse to lose one of these."""
        request, config = self._request, self._parsed(self._config_text)
        if not all(disk.shared for disk in request.disks):
            plan = await self._services.copies.protection(config, request, self._options.target, self._log)
            if plan is not None:
                self._protection = plan
                self._request = msgspec.structs.replace(request, seeds=plan.seeds, bitmap=plan.bitmap)
        dropped = tree.states(config) - tree.states(self._parsed(request.config))
        if lost := sorted(each.part for each in dropped if not self._permit.covers(each)):
            raise MigrationFailed(
                f"the earlier replica '{lost[0]}' can't move to node '{self._options.target}', and can't "
                "stay here; choose a target storage with snapshots, or delete that replica first (see "
                f"'{config.type.timeline(config.vmid)}')"
            )

    @property
    def _permit(self) -> Permit:
        return self._protection.permit if self._protection is not None else NOTHING

    async def _record_commit(self) -> None:
        """Record on disk what a restarted node needs to finish the migration, if the commit has happened."""
        assert self._answer is not None and self._operation is not None
        plan, left = self._protection, None
        added = plan.arriving if plan is not None else ()
        self._moved = moved_text(self._request, self._config_text, self._answer.volumes, added)
        if plan is not None:
            left = self._departure = Departure(
                job=plan.job, config=self._config_text, moved_text=self._moved, point=plan.point,
                at=time.time(), ids=plan.ids, earlier=tuple(plan.staying), extra=plan.extra,
                identity=identities.token_of(self._manager.store, self._options.vmid),
                session=self._request.turn.session if self._request.turn else "",
            )  # fmt: skip
        if self._operation.needs_cleanup:
            data = self._target_write().data
            await durable.in_thread(self._operation.record_commit, data, self._version, left)

    async def _set_up(self) -> None:
        """Give this node's QEMU the TLS key, and set the parameters of the transfer."""
        if (guest := self._guest) is None:
            return
        starter, request, options = self._manager.starter, self._request, self._options
        has_local_disks = any(not disk.shared for disk in request.disks)
        if request.secure or has_local_disks:
            folder = secret.folder(starter.files.directory, options.vmid)
            await durable.in_thread(secret.write, folder, starter.resources, options.vmid, request.key)
            await secret.add(guest.monitor, folder, "client")
        config = self._manager.registry.config(options.vmid)
        limits_kib_s = (options.rate_kib_s, config.number("migrate_speed", 0) << 10)
        self._memory = MemoryTransfer(guest.monitor, self._log, self._target.check_online)
        await self._memory.set_up(
            channels=request.channels,
            downtime_ms=int(float(config.text("migrate_downtime", "0.1")) * 1000),
            rate_bytes_s=min(filter(None, limits_kib_s), default=0) * 1024,
            secure=request.secure,
            hold_back=has_local_disks,
        )

    async def _mirror(self) -> None:
        guest, answer = self._need_guest_and_answer()
        await self._copy_unused()
        targets = nbd_targets(answer, self._sent_keys())
        if (turn := self._request.turn) is not None:
            targets |= {key: mirror_target(turn, key, secret.OBJECT) for key in self._converted}
        seeded = {
            *(disk.key for disk in self._request.disks if disk.history and disk.key in targets),
            *self._request.changed,
            *self._outgoing.thin_disks(self._request),
            *self._history.with_hidden_holes(self._request, copied_attached(self._request)),
        }
        bitmap = self._replica.record if self._replica is not None else ""
        seed = partial(self._history.send_present, self._request, answer, guest, bitmap)
        check, rate_kib_s = self._target.check_online, self._options.rate_kib_s
        await self._target.while_online(
            mirror_disks(guest.monitor, targets, check, self._log, rate_kib_s, seeded, seed, self._converted)
        )

    async def _copy_unused(self) -> None:
        """Copy a running guest's unused volumes with qemu-img, because its QEMU does not have them open."""
        if keys := copied_unused(self._request):
            folder = secret.folder(self._manager.starter.files.directory, self._options.vmid)
            await self._copy_disks(keys, folder)

    async def _copy(self) -> None:
        assert self._answer is not None
        folder = secret.folder(self._manager.starter.files.directory, self._options.vmid)
        starter = self._manager.starter
        await durable.in_thread(
            secret.write, folder, starter.resources, self._options.vmid, self._request.key
        )
        try:
            await self._copy_disks(copied(self._request), folder)
        finally:
            secret.remove(folder)

    async def _copy_disks(self, keys: Sequence[str], folder: Path) -> None:
        assert self._answer is not None
        thin = self._history.with_hidden_holes(self._request, keys)
        await self._history.send_data(self._request, self._answer, thin)
        await copy_disks(
            self._request,
            [key for key in keys if key not in thin],
            self._answer,
            self._services.storages,
            folder,
            self._log,
            self._options.rate_kib_s,
        )

    async def _send(self) -> None:
        _, answer = self._need_guest_and_answer()
        assert self._memory is not None
        await self._sync_old_disks()  # so that little is left for the pause
        if self._turn is not None:
            self._turn.check()
        await self._copy_connections()  # the target gets the guest's packets from the start of the pause
        await self._memory.send(answer.address, answer.memory_port)

    async def _copy_connections(self) -> None:
        options = self._options
        await self._manager.starter.card_filter.hand_over(options.vmid, options.target, self._log.warn)

    async def _finish_disks(self) -> None:
        guest, _ = self._need_guest_and_answer()
        await finish_disks(guest.monitor, self._sent_keys())
        if self._turn is not None:
            await self._turn.end_copies()
        await self._sync_old_disks()

    async def _sync_old_disks(self) -> None:
        """Flush the future replica where QEMU does not. The target's bitmap lacks what a power cut takes."""
        guest, _ = self._need_guest_and_answer()
        keys = self._protection.ids if self._protection is not None else {}
        for key, disk in guest.config.disks.items():
            if key in keys and ignores_flushes(disk) and (volume := disk.volume) is not None:
                path = self._services.storages.of(volume).path(volume)
                try:
                    await asyncio.to_thread(durable.sync_file, path)
                except OSError as error:
                    raise MigrationFailed(f"'{volume}' can't be written to disk: {error.strerror}") from error

    async def _commit(self) -> None:
        store, options, copies = self._manager.store, self._options, self._services.copies
        if self._request.online:  # the target resumes the guest as soon as it sees the commit
            await self._copy_connections()
        before, after = (self._parsed(text) for text in (self._config_text, self._moved_text()))
        moved = new_names(self._request, self._answer.volumes if self._answer else {})

        def move(edit: Edit, file: File) -> None:
            ids = None
            if moved or any(not disk.shared for disk in self._request.disks):
                ids = disk_ids.after_change(store, before, renamed(before, moved), moved)
            if self._turn is not None:
                self._turn.promote(edit, file, after, ids, self._epoch, self._permit)
            else:
                copies.promote(edit, file, after, options.target, ids, self._epoch, self._permit)

        await move_configuration(store, options.vmid, self._version, move, who=options.who)

    def _target_write(self) -> Write:
        """Returns the store operation that writes the guest's configuration on the target."""
        return Write.of(
            path_on(self._manager.store, self._options.target, self._options.vmid), self._moved_text()
        )

    def _moved_text(self) -> str:
        return self._moved or moved_text(self._request, self._config_text, {})

    async def _settle(self) -> None:
        """Find out whether the commit has succeeded."""
        await settle(self._manager, self._options.vmid, self._version, self._options.target)

    async def _turn_disks(self) -> None:
        """Let this node's disks take the guest's writes. After a failure, the target goes on without them."""
        assert self._turn is not None and self._operation is not None and self._guest is not None
        if (left := self._operation.note.departure) is None:
            raise MigrationFailed("the VM's replication job was removed")
        await Graph(self._guest, self._manager.starter).set_active(False)
        await self._turn.keep(left)
        try:
            await self._turn.activate()
        except QmpRefused:  # QEMU keeps the lock of a raw image
            await self._stop_source()
            await self._turn.activate()

    async def _stop_source(self) -> None:
        await self._manager.end(self._options.vmid, f"migrated to '{self._options.target}'")
        self._forget_key()

    async def _resume_target(self) -> None:
        await self._target.resume(RESUME_DEADLINE_S)
        if self._memory is not None:
            self._memory.resumed()

    async def _restart(self) -> None:
        assert self._start is not None
        self._restart_ms = await self._start()

    async def _free_disks(self) -> None:
        assert self._operation is not None
        confirmed = Do.RESUME_TARGET in dict(self._ended_at)
        await self._services.unfinished.finish_migration(self._operation, self._log, confirmed=confirmed)

    async def _undo(self, action: Do) -> None:
        guest = self._guest
        match action:
            case Do.CANCEL_MEMORY if guest is not None and self._memory is not None:
                await disconnect_target(guest.monitor, self._sent_keys(), memory=not self._target.is_online)
                await self._memory.cancel()
            case Do.CANCEL_DISKS if guest is not None:
                await cancel_disk_jobs(guest.monitor, self._sent_keys())
            case Do.ABORT_TARGET:
                await self._target.abort()
            case Do.RESUME_SOURCE if guest is not None and self._request.running:
                await resume_or_retry(self._manager, guest, self._log)
            case Do.UNSERVE if self._turn is not None:
                await self._turn.undo()
            case Do.UNLOCK:
                await self._manager.registry.edit(
                    self._options.vmid, {}, frozenset({"lock"}), who=self._options.who
                )
                if guest is not None:
                    await secret.forget(guest.monitor)
                self._forget_key()

    # Helpers

    def _parsed(self, text: str) -> GuestConfig:
        return parse_config(self._options.vmid, text)

    def _forget_key(self) -> None:
        secret.remove(secret.folder(self._manager.starter.files.directory, self._options.vmid))

    def _sent_keys(self) -> list[str]:
        """Returns the keys of the disks that QEMU's mirror jobs copy, in full or incrementally."""
        return [*copied_attached(self._request), *self._request.changed, *self._converted]

    def _need_guest_and_answer(self) -> tuple[RunningGuest, Answer]:
        if self._guest is None or self._answer is None:
            raise MigrationFailed("the VM does not run, or the target was not prepared")
        return self._guest, self._answer

    @property
    def _keeps_disks(self) -> bool:
        """Whether the disks on this node become the guest's replica."""
        return self._turn is not None or self._departure is not None

    def _log_step(self, current: Do) -> None:
        untrue = [Do.MIRROR, Do.FINISH_DISKS] if self._turn is not None else []  # in sync
        if self._keeps_disks:
            untrue.append(Do.FREE_DISKS)
        if current not in (Do.CHECK, Do.LOCK, Do.COMMIT, Do.STOP_SOURCE, Do.RESUME_TARGET, *untrue):
            self._log.line(current.value if current in _MAIN_STEPS else detail(current.value))

    def _log_result(self, state: State) -> None:
        seconds = time.monotonic() - self._started_at
        if not state.committed:
            return
        if self._request.needs_thaw:
            self._log.warn(
                f"the file systems of VM {self._options.vmid} may still be frozen; node "
                f"'{self._options.target}' keeps trying to thaw them"
            )
        if Do.SNAPSHOTS in state.attempted:
            self._log.line(detail(self._history.summary()))
        self._log.line(detail("steps: " + durations(self._started_at, self._ended_at, self._keeps_disks)))
        if Do.RESUME_TARGET in state.attempted and Do.RESUME_TARGET not in dict(self._ended_at):
            vmid = self._options.vmid
            self._log.line(
                result(
                    f"migration finished with problems (duration {seconds:.1f} s): {self._label} now "
                    f"belongs to node '{self._options.target}', but that node did not confirm that it has "
                    f"taken over; run '{self._manager.type_of(vmid).command} status {vmid}' there"
                )
            )
            return
        downtime = ""
        if self._memory is not None:
            downtime = f", downtime {self._memory.downtime_ms} ms"
            report_downtime(self._tasks_log, self._memory.downtime_ms)
            self._log.line(detail(self._memory.downtime_breakdown(self._ended_at)))
        shown = f"{self._label} is now on node '{self._options.target}'{downtime}"
        if self._restart_ms is not None:
            report_downtime(self._tasks_log, self._restart_ms)
            shown += f", downtime {self._restart_ms / 1000:.1f} s"
        self._log.line(result(f"migration finished successfully (duration {seconds:.1f} s){downtime}", shown))


def durations(started_at: float, ended_at: Sequence[tuple[Do, float]], keeps_disks: bool = False) -> str:
    """Returns the duration of each step, as text."""
    names = {Do.FREE_DISKS: "keeping the disks on this node"} if keeps_disks else {}
    starts = [started_at, *(end for _, end in ended_at)]
    return ", ".join(
        f"{names.get(action, action.value)} {(end - start) * 1000:.0f} ms"
        for (action, end), start in zip(ended_at, starts, strict=False)
    )
