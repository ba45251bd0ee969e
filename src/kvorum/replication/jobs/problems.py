"""Reports the replicas that no working job keeps fresh, in the list of problems and by notifications."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from kvorum.core import clock
from kvorum.core.guest_types import GuestType, common_noun
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.model.registry import containers, owners
from kvorum.notifications import Event, outages
from kvorum.replication.records import reports
from kvorum.replication.records.config import jobs
from kvorum.replication.records.contents import Announced
from kvorum.replication.records.freshness import NO_RUNS, Freshness, Neglect, Unusable
from kvorum.replication.records.freshness_reader import CATCH_UP_KEY, FreshnessReader
from kvorum.replication.records.reports import SyncState
from kvorum.store import Store

NO_REPLICA_S = 3600.0
"""How long a job may have no usable replica before a notification is sent. A first run takes time."""

REPLICA_UNANNOUNCED = ProblemType(
    "replica-unannounced",
    Severity.WARNING,
    values="vmid job target",
    message="HA can't use the replica of {guest}, because node {target} has more replicas than it can "
    "announce.",
    remedy="Replicate some {noun}s to another node instead.",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.RISKS_DATA,
    manual="replication.md",
)
REPLICA_STALLED = ProblemType(
    "replica-stalled",
    Severity.WARNING,
    values="vmid job target percent",
    message="The replica of {guest} on node {target} has stopped catching up at {percent} %.",
    remedy="Read the job's log, and check the storage and the network of {target}.",
    page_message="The replica of {guest} on {target} has stopped catching up at {percent} %.",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.RISKS_DATA,
    manual="replication.md",
    note="It has not gained one percent in 15 minutes.",
)
REPLICA_CATCHING_UP = ProblemType(
    "replica-catching-up",
    Severity.NOTICE,
    values="vmid job target percent awaits",
    message="The replica of {guest} on node {target} is catching up, {percent} %.",
    remedy="This ends by itself.",
    page_message="The replica of {guest} on {target} is catching up, {percent} %.",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.PROGRESS,
    manual="troubleshooting.md",
)
REPLICATION_FAILED = ProblemType(
    "replication-failed",
    Severity.ERROR,
    values="vmid job target reason awaits",
    message="The replication of {guest} to node {target} failed: {reason}.",
    remedy="Mend the cause. The job tries again by itself, or at once with 'pvesr schedule-now {job}'.",
    page_remedy="Mend the cause. The job tries again by itself.",
    button="replicate",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.RISKS_DATA,
    manual="replication.md",
)
REPLICA_NOT_REMOVED = ProblemType(
    "replica-not-removed",
    Severity.WARNING,
    values="vmid job target reason",
    message="Node {target} can't remove the replica of job {job}: {reason}.",
    remedy="Mend the cause. The node then tries again by itself.",
    view=View(guest="replication", datacenter="replication"),
    manual="replication.md",
)
REPLICA_OUTDATED = ProblemType(
    "replica-outdated",
    Severity.WARNING,
    values="vmid job target reason",
    message="{guest} has no recent replica on node {target}: {reason}.",
    remedy="Run 'pvesr run {job}' on the {noun}'s node, and read its log.",
    page_remedy="Run the job now.",
    button="replicate",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.RISKS_DATA,
    manual="replication.md",
)


async def find_problems(
    store: Store,
    reader: FreshnessReader,
    is_due: Callable[[str], bool],
    left_out: Sequence[Announced] = (),
    is_excused: Callable[[str], bool] = lambda id: False,
) -> list[Problem]:
    """Returns a problem for each enabled job of this node that fails, is overdue or has no usable replica.

    ``is_due`` tells whether a job runs or is about to. Such a job is already mending an unusable replica.
    ``left_out`` are this node's replicas that it can't announce. They are problems too, as are the replicas
    that it can't remove. See ``Runner.is_excused``.
    """
    problems = unannounced(store.node, left_out, containers(store.guests()))
    removed = (
        reader.of_job(job) for job in jobs(store).values() if job.removing and job.target == store.node
    )
    problems += [_not_removed(state) for state in removed if state and state.removal_fails]
    for state in _enabled(store, reader, [store.node]):
        if state.catching_up is not None:
            continue
        if state.neglect is Neglect.FAILING:
            problems.append(_failed(state, is_excused=is_excused(state.job)))
        elif state.neglect in NO_RUNS or (_lacks_replica(state) and not is_due(state.job)):
            problems.append(_outdated(state))
    return problems


def unannounced(node: str, copies: Sequence[Announced], container_ids: Collection[int]) -> list[Problem]:
    """Returns a problem for each replica on ``node`` that the announcement has no room for."""
    return [
        REPLICA_UNANNOUNCED.at(
            Object.guest(copy.vmid),
            vmid=copy.vmid,
            job=copy.job,
            target=node,
            guest=GuestType.among(container_ids, copy.vmid).label(copy.vmid),
            noun=common_noun([copy.vmid], container_ids),
        )
        for copy in copies
    ]


class CatchUps:
    """Reports the replicas that stall while they catch up. After an outage, it reports progress too."""

    def __init__(self, store: Store, reader: FreshnessReader) -> None:
        self._store, self._reader = store, reader
        self._since: dict[tuple[str, int], float] = {}
        """When each job has reached its present percentage."""
        self._returned = set[str]()

    async def problems(self) -> list[Problem]:
        """Returns an entry for each job of this node that catches up."""
        store, now = self._store, clock.now()
        before, self._since, problems = self._since, {}, []
        begun, self._returned, starting = self._returned, set(), outages.starting(store)
        joins = any(
            each.state is SyncState.CATCHING_UP for each in reports.of_node(store, store.node).values()
        )
        if not (before or starting or joins or store.node in store.published(CATCH_UP_KEY)):
            return []
        for state in _enabled(store, self._reader, [store.node]):
            percent = state.catching_up
            is_return = percent is not None or state.job in begun or state.node in starting
            if state.sync is not None and state.sync.state is SyncState.CATCHING_UP:
                percent = max(percent or 0, state.sync.percent)
            if percent is not None:
                since = self._since[state.job, percent] = before.get((state.job, percent), now)
                if is_return:
                    self._returned.add(state.job)
                if (is_stalled := now - since >= outages.STALL_S) or is_return:
                    problems.append(_catching_up(state, percent, is_stalled=is_stalled))
        return problems


def _catching_up(state: Freshness, percent: int, *, is_stalled: bool) -> Problem:
    declared = REPLICA_STALLED if is_stalled else REPLICA_CATCHING_UP
    vmid, node = state.vmid, state.node
    return declared.at(
        Object.guest(vmid),
        vmid=vmid,
        guest=state.label,
        job=state.job,
        target=node,
        percent=percent,
        awaits=node,
    )


def outage_behind(store: Store, reader: FreshnessReader, id: str) -> str:
    """Returns the node whose outage explains why a job's replica is behind, or ""."""
    if (job := jobs(store).get(id)) is None or (state := reader.of_job(job)) is None:
        return ""
    if state.catching_up is not None or (state.sync and state.sync.state is SyncState.CATCHING_UP):
        return job.target
    return min(outages.excused(store) & {job.source, job.target}, default="")


class OutdatedReplicas:
    """The condition ``replica-outdated``: a job reports no error, but makes no restore points."""

    def __init__(self, store: Store, reader: FreshnessReader) -> None:
        self._store, self._reader = store, reader
        self._lacking_since: dict[str, float] = {}

    async def find(self, notified: Collection[str], now: float) -> list[str]:
        """Returns the ids of the affected jobs. A failing job has a notification of its own."""
        states = _enabled(self._store, self._reader, self._store.membership.online, now)
        self._lacking_since = {
            state.job: self._lacking_since.get(state.job, now) for state in states if _lacks_replica(state)
        }
        return [
            state.job
            for state in states
            if (state.job in notified and (state.neglect or not state.usable))
            or state.neglect in NO_RUNS
            or (not state.neglect and now - self._lacking_since.get(state.job, now) > NO_REPLICA_S)
        ]

    def event(self, ids: Sequence[str]) -> Event:
        """Returns the event for newly affected jobs."""
        states = _enabled(self._store, self._reader, self._store.membership.nodes)
        rows = [
            {
                "job": state.job,
                "vmid": state.vmid,
                "guest": state.label,
                "target": state.node,
                "state": state.text(),
            }
            for state in states
            if state.job in ids
        ]
        noun = common_noun(
            (state.vmid for state in states if state.job in ids), containers(self._store.guests())
        )
        return Event("replica-outdated", "warning", {}, {"jobs": rows, "noun": noun})


def _enabled(
    store: Store, reader: FreshnessReader, nodes: Collection[str], now: float | None = None
) -> list[Freshness]:
    """Returns the state of each enabled job whose guest is on one of ``nodes``."""
    owner_of = owners(store.guests())
    enabled = [job for job in jobs(store).values() if not (job.disabled or job.removing)]
    states = reader.of_each({job.vmid for job in enabled if owner_of.get(job.vmid) in nodes}, now)
    return [
        state
        for job in enabled
        for state in states.get(job.vmid, ())
        if (state.job, state.node) == (job.id, job.target)
    ]


def _lacks_replica(state: Freshness) -> bool:
    return state.unusable not in (None, Unusable.TARGET_OFF)  # an offline node is reported once, elsewhere


def _failed(state: Freshness, *, is_excused: bool) -> Problem:
    job, vmid, target, reason = state.job, state.vmid, state.node, state.error.rstrip(".")
    awaits = target if is_excused else None
    return REPLICATION_FAILED.at(
        Object.guest(vmid), vmid=vmid, job=job, target=target, reason=reason, awaits=awaits, guest=state.label
    )


def _not_removed(state: Freshness) -> Problem:
    job, vmid, target, reason = state.job, state.vmid, state.node, state.error.rstrip(".")
    return REPLICA_NOT_REMOVED.at(Object.node(target), vmid=vmid, job=job, target=target, reason=reason)


def _outdated(state: Freshness) -> Problem:
    job, vmid, target, reason = state.job, state.vmid, state.node, state.unusable_text or state.neglect_text
    return REPLICA_OUTDATED.at(
        Object.guest(vmid),
        vmid=vmid,
        job=job,
        target=target,
        reason=reason,
        guest=state.label,
        noun=state.type.noun,
    )
