"""Restarts each application that has failed and has ``onboot``, with growing pauses.

Images count on that, for example while their database does not answer yet. An application waits for its
restart as long as it counts as crashed, so a stop or a shutdown leaves it off. HA restarts its own guests.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.host_boot import USER, HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.store import restore_marker

FIRST_PAUSE_S = 5.0
"""Longer than ``pct update-image`` watches the new program, so that it sees a crash."""
LONGEST_PAUSE_S = 300.0
HEALTHY_S = 600.0
"""After a run of this length, the pauses begin anew."""


@dataclass(slots=True)
class _Tries:
    pause_s: float
    """The pause before the next restart."""
    last: float
    due: float | None = None


class FailedApplications:
    """Restarts this node's failed applications while ``reconciler`` runs."""

    def __init__(self, manager: GuestManager, host: HostGuests, tasks: TaskRunner) -> None:
        """The manager must be attached before the reconciler runs."""
        self._manager, self._host, self._tasks = manager, host, tasks
        self._tries: dict[int, _Tries] = {}
        self._is_first_look = True
        self.reconciler = Reconciler(
            "failed applications", self._step, on=[manager.changes], every_s=TICK_S,
            while_=manager.crashes.vmids,
        )  # fmt: skip

    async def _step(self) -> float | None:
        now, manager = clock.now(), self._manager
        failed = [vmid for vmid in manager.crashes.vmids() if power.awaits_restart(manager, vmid)]
        if failed:
            by_ha = await manager.gate.started_by_others(failed)
            failed = [vmid for vmid in failed if vmid not in by_ha]
        for vmid, tries in list(self._tries.items()):
            if vmid not in failed:
                tries.due = None
            if tries.due is None and now - tries.last > HEALTHY_S:
                del self._tries[vmid]
        # A crash from before this daemon may be from before the node's boot, whose order comes first.
        first_s = LONGEST_PAUSE_S if self._is_first_look else FIRST_PAUSE_S
        self._is_first_look = False
        waits = [self._restart_if_due(vmid, now, first_s) for vmid in failed]
        return min(waits, default=None)

    def _restart_if_due(self, vmid: int, now: float, first_s: float) -> float:
        """Returns the seconds until the next look."""
        tries = self._tries.setdefault(vmid, _Tries(first_s, now))
        if not self._may_start(vmid):
            return FIRST_PAUSE_S
        if tries.due is None:
            tries.due = now + tries.pause_s
        if now < tries.due:
            return tries.due - now
        tries.pause_s, tries.last, tries.due = min(2 * tries.pause_s, LONGEST_PAUSE_S), now, None
        with contextlib.suppress(KvorumError):  # it stays in the list of problems, and gets another try
            self._tasks.start(self._start_work(vmid), USER)
        return FIRST_PAUSE_S

    def _start_work(self, vmid: int) -> Work:
        """A start removes the mark of the crash early. Without that mark, no further try would follow."""
        manager = self._manager
        start = power.submit(manager, Operation(Kind.START, vmid, Origin.HOST, who=USER))

        async def run(log: TaskLog) -> None:
            crashed = manager.crashes.current(vmid)
            try:
                await start.run(log)
            except KvorumError:
                if crashed and manager.running(vmid) is None:
                    manager.crashes.renew(vmid)
                    manager.notify_change()
                raise

        return replace(start, run=run)

    def _may_start(self, vmid: int) -> bool:
        manager = self._manager
        if self._host.is_starting or self._host.has_stopped or restore_marker.is_paused(manager.store):
            return False
        is_idle = manager.running(vmid) is None and manager.gate.busy(vmid) is None
        return is_idle and manager.store.membership.quorate and not manager.registry.lock(vmid)
