"""Turns ``qm start``, ``stop``, ``shutdown`` and ``migrate`` into requests to HA, if HA manages the guest.

While HA daemons are running, only HA starts, stops and moves managed guests. If no HA daemon is running, the
commands act on the guest directly.

The request's task waits for HA. It shows the log of HA's own task, and ends with that task's result.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection

from kvorum.api.declaration import TaskLog, Work
from kvorum.cluster.fencing import Fencing
from kvorum.core import clock
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, Failure, KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import Memo
from kvorum.core.reconciler import until
from kvorum.core.task_lines import result, step
from kvorum.guests.lifecycle.hooks import running as running_hooks
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.status.statistics import KEY as RECORDS
from kvorum.guests.model.status.statistics import read_records
from kvorum.ha.agent import Action
from kvorum.ha.daemons.followers import Follower, Followers
from kvorum.ha.manager.orders import RecoveredOrder, ResourceOrder, render_order
from kvorum.ha.model import (
    ManagerStatus,
    Move,
    Request,
    Resource,
    State,
    Status,
    Stop,
    label_of,
    sid_in,
    sid_of,
    type_of,
    vmid_of,
)
from kvorum.ha.requests.moves import ask_to_move, refuse_in_error
from kvorum.ha.requests.outcome import Progress, gave_up, is_done
from kvorum.ha.settings.changes import (
    COMMANDS,
    Draft,
    change,
    is_arm_pending,
    queue_order,
    read_file,
    read_status,
    require_armed,
)
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status.guest_states import (
    GuestStates,
    parsed_resources,
)
from kvorum.ha.status.reports import CRM, LRM, TTL_S, crm_reports, daemons_run, lrm_reports
from kvorum.store import Store

SHUTDOWN_S = 180
"""The default timeout of a shutdown, in seconds. After that, HA forces the guest off."""
IDLE_S = 120.0
"""How long a request's task waits while HA makes no progress."""
OWN_END_S = 2.0
"""How long a recovery lets the manager end the state ``error`` itself, as it does after a damaged disk."""
HOOK_S = 5.0
"""How long it waits while a hook script that began earlier runs. That script may have made the request."""
_USERS = (Origin.USER, Origin.BULK)
_REQUESTS = {
    Kind.START: ("start", Action.START),
    Kind.STOP: ("stop", Action.STOP),
    Kind.SHUTDOWN: ("shutdown", Action.STOP),
    Kind.MIGRATE: ("migrate", Action.MIGRATE),
}
"""The kinds that HA takes over, each with its command and the job that carries it out."""


def is_ha_managed(resource: Resource, record: ManagerStatus) -> bool:
    """Returns whether commands for a guest must go through HA, assuming that the HA daemons are running."""
    by_hand = record.disarm is not None and not record.disarm.freeze
    return resource.request is not Request.IGNORED and not by_hand


class ManagedGuests(Participant, Fencing):
    """HA's part in the gate. Each call reads ha/resources.cfg."""

    def __init__(self, store: Store, followers: Followers, runs_here: Callable[[int], bool]) -> None:
        self._store = store
        self._followers = followers
        self._runs_here = runs_here
        self.parsed_resources = Memo(parsed_resources)
        self._states = GuestStates(store)

    def check(self, operation: Operation) -> None:
        """Refuse what would take a guest away from HA, or start it without HA."""
        vmid, kind = operation.vmid, operation.kind
        concerns_ha = kind in (Kind.DESTROY, Kind.TEMPLATE) or operation.starts_from
        if not concerns_ha or operation.origin not in _USERS or self._resource(vmid) is None:
            return
        sid = self._sid(vmid)
        label = label_of(sid)
        if kind is Kind.DESTROY and not operation.purge:
            raise Conflict(
                f"{label} is managed by HA. Remove it from HA first (ha-manager remove {sid}), or "
                "destroy it with --purge."
            ).because(ErrorCode.HA_MANAGES_GUEST, vmid=vmid)
        if kind is Kind.TEMPLATE:
            raise Conflict(
                f"{label} is managed by HA, so it can't become a template; remove it from HA first "
                f"(ha-manager remove {sid})"
            ).because(ErrorCode.HA_MANAGES_GUEST, vmid=vmid)
        if operation.starts_from and self._record_if_managed(vmid) is not None:
            raise Conflict(
                f"snapshot '{operation.starts_from}' includes memory, so a rollback would start VM {vmid}, "
                f"which HA manages; start it first (qm start {vmid}), or set its HA state to 'ignored'"
            )

    def take_over(self, operation: Operation) -> Work | None:
        """Returns the task that asks HA to carry out a user's operation, and waits for the result."""
        vmid, kind = operation.vmid, operation.kind
        is_for_ha = kind in _REQUESTS or kind is Kind.REBOOT
        if not is_for_ha or operation.origin not in _USERS or operation.without_quorum:
            return None
        if (record := self._record_if_managed(vmid)) is None:
            return None
        sid = self._sid(vmid)
        status, label = record.resources.get(sid), label_of(sid)
        if kind is Kind.REBOOT:
            self._check_restarts(sid, status)
            return None  # the guest shuts down as usual, and HA takes over the start that follows
        command, action = _REQUESTS[kind]
        verb = "shut down" if kind is Kind.SHUTDOWN else command
        if kind is not Kind.START:  # a start needs no check, because it is kept until HA is armed
            require_armed(self._store, f"{verb} {label}")
        is_asked = kind is Kind.START and operation.origin is Origin.USER and not operation.ends_reboot
        tries_again = is_asked and record.disarm is None and status is not None and status.could_not_start
        if kind in (Kind.START, Kind.MIGRATE) and not tries_again:
            refuse_in_error(sid, record)

        async def run(log: TaskLog) -> None:
            log.line(step(f"Requesting HA {command} for {label}", shown=f"asking HA to {verb} {label}"))
            if tries_again:
                await self._forget_failed_starts(sid, operation.who)
            restarts = kind is Kind.MIGRATE and type_of(sid) is GuestType.CONTAINER and self._runs_here(vmid)
            with self._followers.follow(sid, log) as follower:
                order = await self._submit_request(operation, log)
                await self._wait(follower, action, operation, order)
                if restarts:
                    await self._wait_for_restart(follower)

        return Work(f"ha{command}", str(vmid), run)

    def describe(self, vmid: int) -> dict[str, object]:
        """Returns the field ``ha`` of a guest's status."""
        state = self._states.of(self._sid(vmid))
        return {"ha": {"managed": 0} if state is None else {"managed": 1, "state": state}}

    def max_replica_age(self, vmid: int) -> int | None:
        """Returns how many seconds of writes a guest may lose by a start from a replica, if that is set."""
        return resource.max_replica_age if (resource := self._resource(vmid)) is not None else None

    async def end_error(self, vmid: int, who: str) -> None:
        """End the state ``error`` of a guest that has got other disks. Raises ``KvorumError``."""
        store, sid = self._store, self._sid(vmid)

        def is_in_error() -> bool:
            record = self._record_if_managed(vmid)
            status = record.resources.get(sid) if record is not None and record.disarm is None else None
            return status is not None and status.state is State.ERROR

        async def has_ended(within_s: float) -> bool:
            with contextlib.suppress(TimeoutError):
                await until(lambda: not is_in_error(), on=[store.on_files("ha")], within_s=within_s)
            return not is_in_error()

        if not await has_ended(OWN_END_S):
            await queue_order(store, RecoveredOrder(sid), who=who)
            await has_ended(TTL_S)

    def armed(self) -> bool:
        """Returns whether HA has resources and is switched on (armed).

        HA also counts as armed while it is being switched on or off, and when the HA manager's status can't
        be read.
        """
        if not read_file(self._store, RESOURCES).file.sections:
            return False
        try:
            disarm = read_status(self._store).disarm
        except KvorumError:
            return True
        return disarm is None or not disarm.complete or is_arm_pending(self._store)

    async def starts_at_boot(self, vmids: Collection[int]) -> frozenset[int]:
        """Returns the guests in ``vmids`` that this node must not start at boot, because HA manages them.

        These are the guests that appear both in ha/resources.cfg and in the HA manager's status. HA may be
        about to start them on another node.

        The result is empty if no HA daemon runs in the cluster. To find out, this method waits up to
        ``TTL_S`` seconds for a report from an HA daemon. After a boot, reports take a while to arrive.
        """
        try:
            statuses = read_status(self._store).resources
        except KvorumError:
            return frozenset()
        resources = self.parsed_resources.of(self._store.read(RESOURCES))
        guests, sids = self._store.guests(), statuses.keys() & resources.keys()
        managed = frozenset(vmid for vmid in vmids if sid_in(guests, vmid) in sids)
        reported = map(self._store.on_published, (CRM, LRM))
        with contextlib.suppress(TimeoutError):
            await until(lambda: not managed or daemons_run(self._store), on=reported, within_s=TTL_S)
            return managed
        return frozenset()

    def _sid(self, vmid: int) -> str:
        return sid_of(vmid, Registry(self._store).type_of(vmid))

    def _resource(self, vmid: int) -> Resource | None:
        resources = self.parsed_resources.of(self._store.read(RESOURCES))
        return resources.get(self._sid(vmid)) if resources else None

    def _record_if_managed(self, vmid: int) -> ManagerStatus | None:
        """Returns the HA manager's record if commands for the guest must go through HA."""
        if (resource := self._resource(vmid)) is None or not daemons_run(self._store):
            return None
        record = read_status(self._store)
        return record if is_ha_managed(resource, record) else None

    def _check_restarts(self, sid: str, status: Status | None) -> None:
        """Raise ``KvorumError`` unless HA would start the running guest again after a shutdown."""
        require_armed(self._store, f"reboot {label_of(sid)}")
        is_started = status is not None and status.state is State.STARTED
        if self._runs_here(vmid_of(sid)) and not (
            is_started and self._store.node in lrm_reports(self._store)
        ):
            raise Conflict(
                f"Can't reboot {label_of(sid)} now, because HA would not start it; see 'ha-manager status'."
            )

    async def _request(self, sid: str, state: Request, who: str) -> None:
        def edit(files: Draft) -> None:
            files.resources = files.resources.changed(sid, {"state": str(state)})

        await change(self._store, edit, who=who)

    async def _forget_failed_starts(self, sid: str, who: str) -> None:
        """Disable a resource until the manager has ended its state ``error``. Every version does that."""

        def has_ended() -> bool:
            status = read_status(self._store).resources.get(sid)
            return status is None or status.state is not State.ERROR

        if has_ended():
            return
        try:
            await self._request(sid, Request.DISABLED, who)
            await until(has_ended, on=[self._store.on_files("ha")], within_s=IDLE_S)
        except TimeoutError:
            raise self._no_progress(sid) from None
        finally:
            await self._request(sid, Request.STARTED, who)

    async def _submit_request(self, operation: Operation, log: TaskLog) -> ResourceOrder | None:
        """Pass a request to the HA manager. Returns its order, or ``None`` for a start, which needs none."""
        store, sid, who = self._store, self._sid(operation.vmid), operation.who
        if operation.kind is Kind.START:
            if not operation.ends_reboot:  # a reboot must not undo a stop that was ordered meanwhile
                await self._request(sid, Request.STARTED, who)
            return None
        if operation.kind is Kind.MIGRATE:
            order = Move(State.MIGRATE, operation.target)
            move = await ask_to_move(store, sid, order, who=who, storages=operation.storages)
            if move.blocking:
                raise KvorumError(move.refusal).because(
                    ErrorCode.HA_CANNOT_MOVE, vmid=operation.vmid, node=operation.target
                )
            for partner in move.companions:
                log.line(f"{partner} moves to {operation.target} too, because a rule keeps them together.")
            if move.caution:
                log.line(f"WARN: {move.caution}")
            return ResourceOrder(sid, order)
        timeout = SHUTDOWN_S if operation.timeout is None else int(operation.timeout)
        stop = ResourceOrder(sid, Stop(0 if operation.kind is Kind.STOP else timeout))
        await queue_order(store, stop, who=who)
        return stop

    async def _wait(
        self, follower: Follower, action: Action, operation: Operation, order: ResourceOrder | None
    ) -> None:
        """Wait until HA has carried out a request. Raises ``KvorumError`` if HA fails or is stuck."""
        store, since, label = self._store, clock.now(), label_of(follower.sid)
        earlier_hooks, hook_deadline = running_hooks(operation.vmid), since + HOOK_S
        before: Progress | None = None

        def is_over() -> bool:
            nonlocal before, since
            record = read_status(store)
            progress = self._progress(follower, record, order)
            if is_done(action, operation.target, progress):
                if action is Action.START and progress.status and progress.status.node != store.node:
                    follower.log.line(result(f"HA has started {label} on node '{progress.status.node}'"))
                return True
            if record.disarm is not None and action is Action.START and not is_arm_pending(store):
                text = f"HA is disarmed, so {label} starts only when HA is armed"
                raise KvorumError(text).because(ErrorCode.HA_STARTS_WHEN_ARMED, vmid=operation.vmid)
            if earlier_hooks & running_hooks(operation.vmid) and clock.now() > hook_deadline:
                follower.log.warn("HA carries out the request after the guest's hookscript has ended")
                return True
            if progress.is_working or progress != before:
                before, since = progress, clock.now()
            elif clock.now() - since > IDLE_S + (operation.timeout or 0):
                raise self._no_progress(follower.sid)
            return False

        # No event signals that a guest has started.
        await until(is_over, on=[store.on_files("ha"), follower.changed.watch], every_s=1.0)

    async def _wait_for_restart(self, follower: Follower) -> None:
        """Wait until HA has started a container that it has moved. Raises ``KvorumError`` if HA can't.

        The manager's record does not tell, because a guest that ran before a move counts as running.
        """
        store, vmid = self._store, vmid_of(follower.sid)

        def is_over() -> bool:
            progress = self._progress(follower, read_status(store), None)
            if progress.requested is not Request.STARTED or progress.status is None:
                return True
            if progress.status.state is State.ERROR:
                raise gave_up(progress, "start")
            there = read_records(store, node := progress.status.node).get(node, ())
            return any(each.vmid == vmid and each.status == "running" for each in there)

        try:
            await until(is_over, on=[store.on_files("ha"), store.on_published(RECORDS)], within_s=IDLE_S)
        except TimeoutError:
            raise self._no_progress(follower.sid) from None

    def _progress(self, follower: Follower, record: ManagerStatus, order: ResourceOrder | None) -> Progress:
        store, sid = self._store, follower.sid
        resource, status = self._resource(vmid_of(sid)), record.resources.get(sid)
        queue, report = store.read(COMMANDS), lrm_reports(store).get(status.node) if status else None
        return Progress(
            sid,
            store.node,
            resource.request
            if resource and daemons_run(store) and is_ha_managed(resource, record)
            else Request.IGNORED,
            status,
            is_queued=order is not None
            and queue is not None
            and render_order(order) in queue.text.splitlines(),
            runs_here=self._runs_here(vmid_of(sid)),
            is_working=self._followers.is_working(sid),
            ended=tuple(follower.ended),
            reported=report.failed.get(sid) if report else None,
            is_node_online=status is None or store.membership.is_online(status.node),
            has_left_node=status is not None and Registry(store).owner(vmid_of(sid)) != status.node,
        )

    def _no_progress(self, sid: str) -> KvorumError:
        waits = [report.waiting[sid] for report in crm_reports(self._store).values() if sid in report.waiting]
        reason = waits[0].sentence if waits else "See 'ha-manager status'."
        return KvorumError(
            f"HA has not carried out the request for {sid} yet, but may still do so. {reason}"
        ).meaning(Failure.TRY_AGAIN)
