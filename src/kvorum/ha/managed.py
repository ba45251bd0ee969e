"""Turns ``qm start``, ``stop``, ``shutdown`` and ``migrate`` into requests to HA, if HA manages the guest.

While HA daemons are running, only HA starts, stops and moves managed guests. If no HA daemon is running, the
commands act on the guest directly.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping

from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.memo import Memo
from kvorum.guests.high_availability import HaRequest, HighAvailability
from kvorum.ha import config, status_file
from kvorum.ha.changes import (
    Draft,
    change,
    is_arm_pending,
    queue_order,
    read_file,
    read_status,
    require_armed,
)
from kvorum.ha.config import RESOURCES, HaFile
from kvorum.ha.model import ManagerStatus, Move, Request, Resource, State, Stop, sid_of, vmid_of
from kvorum.ha.moves import ask_to_move
from kvorum.ha.orders import ResourceOrder
from kvorum.ha.overview import shown_state
from kvorum.ha.reports import TTL_S, daemons_run
from kvorum.interface import TaskLog, Work
from kvorum.store import File, Store

POLL_S = 0.25
SHUTDOWN_S = 180
"""The default timeout of a shutdown, in seconds. After that, HA forces the guest off."""


def is_ha_managed(resource: Resource, record: ManagerStatus) -> bool:
    """Returns whether commands for a guest must go through HA, assuming that the HA daemons are running."""
    by_hand = record.disarm is not None and not record.disarm.freeze
    return resource.request is not Request.IGNORED and not by_hand


class ManagedGuests(HighAvailability):
    """The guests that HA manages. Each call reads ha/resources.cfg."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._resources = Memo(_resources)
        self._states = GuestStates(store)

    def work(self, request: HaRequest) -> Work | None:
        """See ``HighAvailability``."""
        store, sid = self._store, sid_of(request.vmid)
        resource = self._resources.of(store.read(RESOURCES)).get(sid)
        if resource is None or not daemons_run(store):
            return None
        record = read_status(store)
        if not is_ha_managed(resource, record):
            return None
        if request.action != "start":  # a start needs no check, because it is kept until HA is armed
            verb = "shut down" if request.action == "shutdown" else request.action
            require_armed(store, f"{verb} VM {request.vmid}")
        if (
            request.action == "start"
            and (status := record.resources.get(sid))
            and status.state is State.ERROR
        ):
            raise KvorumError(
                f"HA stopped trying to run {sid} after an error. Find out why it failed, then disable it "
                f"(ha-manager set {sid} --state disabled) and start it again."
            )

        async def run(log: TaskLog) -> None:
            log.line(f"Requesting HA {request.action} for VM {request.vmid}")
            await self._submit_request(sid, request, log)

        return Work(f"ha{request.action}", str(request.vmid), run)

    def status(self, vmid: int) -> dict[str, object]:
        """See ``HighAvailability``."""
        state = self._states.all().get(vmid)
        return {"managed": 0} if state is None else {"managed": 1, "state": state}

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

    async def starting_at_boot(self, vmids: Collection[int]) -> frozenset[int]:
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
        resources = self._resources.of(self._store.read(RESOURCES))
        managed = frozenset(vmid for vmid in vmids if sid_of(vmid) in statuses and sid_of(vmid) in resources)
        for _ in range(round(TTL_S / POLL_S) if managed else 0):
            if daemons_run(self._store):
                return managed
            await asyncio.sleep(POLL_S)  # poll, because the store has no event for new reports
        return frozenset()

    def check_destroy(self, vmid: int, *, purge: bool) -> None:
        """See ``HighAvailability``."""
        if not purge and sid_of(vmid) in self._resources.of(self._store.read(RESOURCES)):
            raise Conflict(
                f"VM {vmid} is managed by HA. Remove it from HA first (ha-manager remove vm:{vmid}), or "
                "destroy it with --purge."
            )

    async def _submit_request(self, sid: str, request: HaRequest, log: TaskLog) -> None:
        store, who = self._store, request.who
        match request.action:
            case "start":

                def edit(files: Draft) -> None:
                    files.resources = files.resources.changed(sid, {"state": str(Request.STARTED)})

                await change(store, edit, who=who)
            case "migrate":
                move = await ask_to_move(store, sid, Move(State.MIGRATE, request.target), who=who)
                if move.blocking:
                    raise KvorumError(move.refusal)
                for partner in move.companions:
                    log.line(f"{partner} moves to {request.target} too, because a rule keeps them together.")
            case "stop":
                await queue_order(store, ResourceOrder(sid, Stop(0)), who=who)
            case "shutdown":
                timeout = SHUTDOWN_S if request.timeout is None else request.timeout
                await queue_order(store, ResourceOrder(sid, Stop(timeout)), who=who)


def _resources(file: File | None) -> dict[str, Resource]:
    return dict(config.resources(HaFile.parse(RESOURCES, file.text if file is not None else "")).entries)


class GuestStates:
    """Provides each guest's HA state, such as ``started``. The states are cached until an HA file changes."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._cache = Memo(_states)

    def all(self) -> Mapping[int, str]:
        """Returns the states of the VMs that HA manages, by their ids."""
        return self._cache.of((self._store.read(RESOURCES), self._store.read(status_file.FILE)))


def _states(files: tuple[File | None, File | None]) -> dict[int, str]:
    configured, record = files
    try:
        statuses = status_file.parse_status(record.text if record is not None else "").resources
    except ValueError:
        statuses = {}  # the HA status API reports this error
    return {
        vmid_of(sid): shown_state(resource, statuses.get(sid))
        for sid, resource in _resources(configured).items()
        if sid.startswith("vm:")
    }
