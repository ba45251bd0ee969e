"""Lists the targets to which this node can't deliver its notifications."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.core.problems import Object, Problem, Severity
from kvorum.notifications.notifier import configuration
from kvorum.notifications.states import TargetState, TargetStates
from kvorum.notifications.waiting import Waiting
from kvorum.store import Store


async def undelivered(store: Store, queue: Iterable[Waiting], states: TargetStates) -> list[Problem]:
    """Returns a problem for each enabled target that is paused, or whose notifications have failed."""
    names = {queued.target for queued in queue if queued.attempts} | states.paused().keys()
    targets = configuration(store).targets if names else {}
    enabled = {"", *(name for name, target in targets.items() if not target.disabled)}
    return [_problem(name, states[name]) for name in sorted(names & enabled)]


def _problem(target: str, state: TargetState) -> Problem:
    # The sentences name no node, so that the list shows the same failure of several nodes once.
    reason = state.error.rstrip(".") or "the last attempt failed"
    cause = {"cause": state.error_code} if state.error_code else {}
    if not target:
        return Problem(
            code="backup-mail-undelivered",
            severity=Severity.WARNING,
            object=Object.cluster(),
            message=f"The mails that backups send to 'mailto' can't be delivered: {reason}.",
            remedy="'pvecm notifications status' names the node. Repair its mail server.",
            values={"reason": reason, **cause},
        )
    if state.paused is not None:
        return Problem(
            code="notification-target-paused",
            severity=Severity.ERROR,
            object=Object.cluster(),
            message=f"The notification target '{target}' is paused: {reason}.",
            remedy=f"Correct its login. If the login is right, run 'pvecm notifications test {target}'.",
            values={"target": target, "reason": reason},
        )
    return Problem(
        code="notification-undelivered",
        severity=Severity.WARNING,
        object=Object.cluster(),
        message=f"Notifications can't be delivered to the target '{target}': {reason}.",
        remedy=f"Correct or disable the target. 'pvecm notifications test {target}' tries it at once.",
        values={"target": target, "reason": reason, **cause},
    )
