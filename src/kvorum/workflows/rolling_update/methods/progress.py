"""The API method that shows how far the cluster's update has come."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from kvorum.api.declaration import (
    Command,
    Context,
    NoParameters,
    Privilege,
    method,
)
from kvorum.workflows.rolling_update import stored
from kvorum.workflows.rolling_update.record import Phase, Record, State

PATH = "/kvorum/cluster/update"
AUDIT = Privilege("/", "Sys.Audit")


class TurnRow(TypedDict):
    """How far a node is."""

    node: str
    phase: Phase
    note: NotRequired[str]


class LineRow(TypedDict):
    """A line of the log. ``time`` is in Unix seconds."""

    n: int
    time: int
    text: str


class Progress(TypedDict):
    """The state of the latest update. Before the first update, only ``nodes``, ``left`` and ``log`` exist."""

    state: NotRequired[State]
    started: NotRequired[int]
    user: NotRequired[str]
    message: NotRequired[str]
    """What the update is doing or waiting for, or why it has stopped."""
    upid: NotRequired[str]
    """The task of the current or the failed step, such as a migration or an installation."""
    nodes: list[TurnRow]
    left: list[str]
    """What a cancelled update has left behind."""
    log: list[LineRow]


@method("GET", PATH, permission=AUDIT, commands=(Command("pvecm upgrade status"),))
async def progress(ctx: Context, p: NoParameters) -> Progress:
    """Show the progress and the log of the cluster's latest update."""
    return progress_of(stored.read(ctx.store))


def progress_of(record: Record | None) -> Progress:
    if record is None:
        return Progress(nodes=[], left=[], log=[])
    answer = Progress(
        state=record.state,
        started=record.started,
        user=record.user,
        message=record.message,
        nodes=[TurnRow(node=turn.node, phase=turn.phase, note=turn.remarks) for turn in record.turns],
        left=list(record.left),
        log=[LineRow(n=line.n, time=line.time, text=line.text) for line in record.log],
    )
    if upid := record.order.upid if record.order is not None else record.failed_task:
        answer["upid"] = upid
    return answer
