"""The API method that shows whether notifications reach their targets."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from kvorum.api.declaration import Command, Context, NoParameters, method
from kvorum.notifications.methods.models import USE
from kvorum.notifications.notifier import configuration
from kvorum.notifications.states import TargetState, published

MAILTO = "(mailto)"
"""The name in the list for the mails that backups send to their own ``mailto``."""

TargetStatus = TypedDict(
    "TargetStatus",
    {
        "target": str,
        "node": NotRequired[str],
        "state": Literal["unused", "ok", "failing", "paused"],
        "queued": int,
        "last-success": NotRequired[int],
        "last-error-time": NotRequired[int],
        "last-error": NotRequired[str],
        "last-error-code": NotRequired[str],
    },
)


@method(
    "GET", "/kvorum/cluster/notifications/status", permission=USE, protected=True,
    commands=(Command("pvecm notifications status", output="pvecm notifications status"),),
)  # fmt: skip
async def status(ctx: Context, p: NoParameters) -> list[TargetStatus]:
    """List each notification target's queue, last success and last error, for each online node that used it.
    A target that no such node has used has one row without a node.
    """
    nodes = sorted(published(ctx.store).items())
    rows: list[TargetStatus] = []
    for name in (*configuration(ctx.store).targets, ""):
        rows += [_row(name or MAILTO, node, states[name]) for node, states in nodes if name in states]
        if name and not any(name in states for _, states in nodes):
            rows.append({"target": name, "state": "unused", "queued": 0})
    return rows


def _row(target: str, node: str, state: TargetState) -> TargetStatus:
    row: TargetStatus = {"target": target, "node": node, "state": "unused", "queued": state.queued}
    if state.success_time:
        row["state"], row["last-success"] = "ok", int(state.success_time)
    if state.error:
        row["last-error-time"], row["last-error"] = int(state.error_time), state.error
    if state.error_code:
        row["last-error-code"] = state.error_code
    if state.paused is not None or state.is_failing:
        row["state"] = "failing" if state.paused is None else "paused"
    return row
