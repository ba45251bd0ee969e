"""Leads a replicated guest whose local disk has failed to its replica.

It refuses a start from such a disk, lists the problem with the loss that a failover would cost, and ends the
guest for ``pvesr recover``.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

from kvorum.api.declaration import Peers, TaskLog
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.core.reconciler import TICK_S
from kvorum.guests.lifecycle import disk_faults
from kvorum.guests.lifecycle.disk_failures import DiskFailure, DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.guests.model.gate import Operation, Participant
from kvorum.guests.model.registry import SUSPENDED
from kvorum.replication.copies.survey import Survey
from kvorum.replication.records.age_limit import span
from kvorum.replication.records.config import jobs_of
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.messages import Disk
from kvorum.replication.transfer.source import Sender

GIVE_UP_S = 120.0
"""How long the end of a guest may take, and how long HA then leaves it to the recovery."""
ANSWER_S = 10.0

GUEST_DISK_ERRORS = ProblemType(
    "guest-disk-errors",
    Severity.ERROR,
    values="vmid reason",
    message="A disk of {guest} has failed: {reason}.",
    remedy="Check its storage and your backups.",
    view=View(guest="hardware"),
    traits=Trait.RISKS_DATA,
    manual="guests.md",
    note="Listed for 10 minutes.",
)
GUEST_DISK_FAILED = ProblemType(
    "guest-disk-failed",
    Severity.ERROR,
    values="vmid reason node job seconds excluded",
    message="A disk of {guest} has failed: {reason}.",
    remedy="{left_behind}To restart it from its replica on node {node}, and lose {loss}, run: pvesr recover "
    "{vmid} {job}",
    page_remedy="Mend its storage, or restart it from its replica on {node}.",
    button="failOver",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.RISKS_DATA,
    manual="guests.md",
)


class FailedPrimaries(Participant):
    """This node's part in a failover away from a failed disk."""

    def __init__(
        self,
        manager: GuestManager,
        failures: DiskFailures,
        sender: Sender,
        peers: Peers,
        end_ha_error: Callable[[int, str], Awaitable[None]],
    ) -> None:
        """``end_ha_error`` gets the id of a guest that has switched to a copy, and the user."""
        self._manager, self._store, self._failures = manager, manager.store, failures
        self._sender, self._peers, self.end_ha_error = sender, peers, end_ha_error
        self._freshness = FreshnessReader(manager.store)

    async def before_start(self, operation: Operation, log: TaskLog) -> None:
        """Raise ``DiskDamaged`` or ``StorageFailed`` before the guest can write anything."""
        manager, vmid = self._manager, operation.vmid
        if not jobs_of(self._store, vmid) or manager.registry.lock(vmid) not in ("", SUSPENDED):
            return
        config = manager.registry.config(vmid)
        if manager.running(vmid) is None and vmid not in manager.runner(config.type).in_use():
            was_larger = partial(self._was_larger, vmid)
            await disk_faults.check_replicated(manager.gate, manager.starter, config, was_larger)

    async def _was_larger(self, vmid: int, key: str, size: int) -> bool:
        """Ask the replicas, because ``size=`` may just be wrong. Without an answer, that setting counts."""
        volume = self._manager.registry.config(vmid).disks[key].file
        if not (id := disk_ids.of(disk_ids.read(self._store, vmid), volume).id):
            return False
        disk = Disk(key=key, size=size, storage="", id=id, is_short=True)
        for job in jobs_of(self._store, vmid):
            with contextlib.suppress(KvorumError, TimeoutError):
                async with asyncio.timeout(ANSWER_S):
                    answer = await self._sender.call(job, "record", serving=1)
                if answer is None or not disk.has_shrunk(msgspec.convert(answer, Replica, strict=False)):
                    continue
            return True
        return False

    async def give_up(self, survey: Survey, log: TaskLog) -> None:
        """End a guest on its node, if a disk has failed there. Raises ``KvorumError``."""
        node, vmid = survey.owner, survey.vmid
        if (holding := survey.holdings.get(node)) is None or not holding.failure:
            return
        log.line(f"{survey.label} gives up its disks on node '{node}': {holding.failure}")
        if node == self._store.node:
            await self.give_up_here(vmid)
        else:
            await self._peers.call(
                node, "POST", f"/kvorum/nodes/{node}/copies/{vmid}/give-up", timeout=GIVE_UP_S
            )

    async def give_up_here(self, vmid: int) -> None:
        """Like ``give_up``, on the guest's node."""
        await self._failures.give_up(vmid, lambda line: None, hold_s=GIVE_UP_S)

    async def problems(self) -> list[Problem]:
        """Returns an entry for each failed disk, unless another entry says all that can be said."""
        found = (self._problem(vmid, failure) for vmid, failure in self._failures.all().items())
        return [*filter(None, found), *await self._failures.lost_writes()]

    def _problem(self, vmid: int, failure: DiskFailure) -> Problem | None:
        until, reason, guest = failure.paused_at or time.time(), failure.error.reason, Object.guest(vmid)
        label = self._manager.label(vmid)
        usable = [each for each in self._freshness.of(vmid) if each.usable]
        if not usable:
            if failure.is_paused or failure.is_read_only:
                return None
            return GUEST_DISK_ERRORS.at(guest, vmid=vmid, guest=label, reason=reason)
        best = min(usable, key=lambda each: (not each.loses_nothing, each.behind_s(until)))
        seconds = 0 if best.loses_nothing else max(1, math.ceil(best.behind_s(until)))
        if seconds and not failure.paused_at:
            seconds += int(TICK_S)  # the guest may write until this entry is renewed
        loss = f"up to {span(seconds)} of its writes" if seconds else "no flushed write"
        excluded = ", ".join(best.excluded)
        left_behind = excluded and f"Its disks with replicate=0 stay behind: {excluded}. "
        return GUEST_DISK_FAILED.at(
            guest,
            vmid=vmid,
            guest=label,
            reason=reason,
            node=best.node,
            job=best.job,
            seconds=seconds,
            loss=loss,
            excluded=excluded or None,
            left_behind=left_behind,
        )
