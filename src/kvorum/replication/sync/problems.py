"""Reports the running guests that are not in sync, in the list of problems and by a notification."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence

from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.model.registry import owners
from kvorum.notifications import Event
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness import Freshness
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.reports import Report, SyncState
from kvorum.store import Store

ALONE_S = 60.0
"""How long a guest may be out of sync without a report. An operation on its disks takes less, as a rule."""

REPLICA_NOT_IN_SYNC = ProblemType(
    "replica-not-in-sync",
    Severity.WARNING,
    values="vmid job target reason",
    message="{guest} is not in sync with its replica on node {target}: {reason}.",
    remedy="Until it is, a failover would lose writes. The replica catches up once the cause is mended.",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.RISKS_DATA,
    manual="replication.md",
)


class GuestsAlone:
    """The problem and the condition ``replica-not-in-sync``."""

    def __init__(self, store: Store, reader: FreshnessReader) -> None:
        self._store, self._reader = store, reader

    async def problems(self) -> list[Problem]:
        """Returns a problem for each guest of this node that has been out of sync for ``ALONE_S``."""
        now = time.time()
        return [
            _problem(state, report.text(now))
            for state, report in self._out_of_sync([self._store.node])
            if now - report.since >= ALONE_S
        ]

    async def find(self, notified: Collection[str], now: float) -> list[str]:
        """Returns the ids of the affected jobs. A catch-up that is under way needs no administrator."""
        return [
            state.job
            for state, report in self._out_of_sync(self._store.membership.online)
            if state.job in notified
            or (report.state is SyncState.ALONE and 0 < report.since <= now - ALONE_S)
        ]

    def event(self, ids: Sequence[str]) -> Event:
        """Returns the event for newly affected jobs."""
        rows = [
            {"job": state.job, "vmid": state.vmid, "target": state.node, "state": report.text(time.time())}
            for state, report in self._out_of_sync(self._store.membership.nodes)
            if state.job in ids
        ]
        return Event("replica-not-in-sync", "warning", {}, {"jobs": rows})

    def _out_of_sync(self, nodes: Collection[str]) -> Iterator[tuple[Freshness, Report]]:
        wanted = [job for job in jobs(self._store).values() if job.is_sync and not job.disabled]
        owner_of = owners(self._store.guests()) if wanted else {}
        for job in wanted:
            state = self._reader.of_job(job) if owner_of.get(job.vmid) in nodes else None
            if state and state.sync and state.sync.state in (SyncState.ALONE, SyncState.CATCHING_UP):
                yield state, state.sync


def _problem(state: Freshness, text: str) -> Problem:
    return REPLICA_NOT_IN_SYNC.at(
        Object.guest(state.vmid),
        vmid=state.vmid,
        job=state.job,
        target=state.node,
        reason=text,
        guest=f"VM {state.vmid}",
    )
