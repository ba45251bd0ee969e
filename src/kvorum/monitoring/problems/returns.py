"""Sends the last notification about a node's failure: the node is back, and has caught up."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from kvorum.core.problems import Problem, Severity, Trait
from kvorum.core.reconciler import TICK_S
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.causes import AWAY, RETURNING, Cause, by_cause, has_trait, risks_data
from kvorum.monitoring.problems.findings import has_ha, listed, surroundings
from kvorum.notifications import Event, outages
from kvorum.notifications.conditions import FILE, NODE_BACK, Conditions
from kvorum.replication.records.config import jobs
from kvorum.store import Store

CALM_S = 1.5 * TICK_S
"""For so long, nothing may have waited for the node. Each check has then run since its return."""
MAX_LINES = 5


class Returns:
    """Decides when a failure is over. Does no I/O."""

    def __init__(self) -> None:
        self._calm_since: dict[str, float] = {}
        self._last_look = 0.0
        self._left: list[Problem] = []

    def step(self, nodes: Collection[str], causes: Sequence[Cause], now: float) -> set[str]:
        """Returns those of the lost ``nodes`` whose failure is not over yet."""
        ids = {cause.id for cause in causes}
        since = self._calm_since if 0 <= now - self._last_look <= 6 * TICK_S else {}
        is_mending = any(id.startswith(RETURNING) for id in ids)  # the message speaks for all guests
        off = {node for node in nodes if f"node-offline:{node}" in ids or f"{AWAY}:{node}" in ids}
        calm = [node for node in nodes if not is_mending and node not in off]
        self._calm_since, self._last_look = {node: since.get(node, now) for node in calm}, now
        self._left = [
            cause.entries[0].problem
            for cause in causes
            if cause.entries and any(_weakens(each.problem) for each in (*cause.entries, *cause.consequences))
        ]
        return set(nodes) - {node for node, time in self._calm_since.items() if now - time >= CALM_S}

    def event(self, node: str, *, has_protection: bool) -> Event:
        """Returns the event for a node whose failure the last ``step`` has ended."""
        left = [problem.message for problem in self._left[:MAX_LINES]]
        data = {"node": node, "protected": has_protection and not left, "problems": left}
        return Event(NODE_BACK, "warning" if left else "info", {"hostname": node}, data, ends="error")


def _weakens(problem: Problem) -> bool:
    """Returns whether "protected again" would be untrue, or can't be known."""
    if problem.severity is not Severity.WARNING:
        return problem.severity is Severity.ERROR
    return risks_data(problem) or has_trait(problem, Trait.HINDERS_FAILOVER)


def register(conditions: Conditions, store: Store) -> None:
    """Send the notifications of the type ``node-back``."""
    returns = Returns()

    async def find(lost: Collection[str], now: float) -> Collection[str]:
        if not (members := [node for node in lost if node in store.membership.nodes]):
            return returns.step((), (), now)
        findings = listed(store, store.published(report.KEY), lambda path, privilege: True)
        return returns.step(members, by_cause(findings, surroundings(store)), now)

    def event(nodes: Sequence[str]) -> Event | None:
        if nodes[0] not in store.membership.nodes:
            return None
        has_replicas = any(not job.disabled for job in jobs(store).values())
        return returns.event(nodes[0], has_protection=has_replicas or has_ha(store))

    conditions.add(
        NODE_BACK,
        find,
        event,
        node_of=lambda node: node,
        on=[store.on_files(FILE)],
        every_s=TICK_S,
        while_=lambda: set(conditions.reported(NODE_BACK)) - outages.absent(store),
    )
