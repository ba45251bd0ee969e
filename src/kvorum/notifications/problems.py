"""Lists the targets to which this node can't deliver its notifications."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.core.problems import Object, Problem, Severity
from kvorum.notifications.notifier import configuration
from kvorum.notifications.waiting import Waiting
from kvorum.store import Store


async def undelivered(store: Store, queue: Iterable[Waiting]) -> list[Problem]:
    """Returns a problem for each enabled target whose notifications wait after a failed attempt."""
    names = {queued.target for queued in queue if queued.attempts}
    targets = configuration(store).targets if names else {}
    return [_undelivered(name) for name in sorted(names & targets.keys()) if not targets[name].disabled]


def _undelivered(target: str) -> Problem:
    return Problem(
        code="notification-undelivered",
        severity=Severity.WARNING,
        object=Object.cluster(),
        message=f"Notifications can't be delivered to the target '{target}'.",
        remedy=f"'pvecm notifications test {target}' shows the cause. Correct the target, or disable it.",
        values={"target": target},
    )
