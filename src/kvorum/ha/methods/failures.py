"""The API methods that list the lost nodes and the failovers, of the past and of the present."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import Context, LoggedIn, NoParameters, Parameters, Vmid, method
from kvorum.core.error_codes import Cause
from kvorum.guests.model.registry import containers
from kvorum.ha.methods.models import AUDIT
from kvorum.ha.status import failures
from kvorum.ha.status.rescues import Rescue, Rescues


class FailuresQuestion(Parameters):
    vmid: Vmid | None = Field(None, description="List only the entries about this VM.")
    limit: int = Field(100, ge=1, description="The greatest number of entries to list.")


class PastFailure(TypedDict):
    """An entry in the history of failures."""

    time: int
    """Unix seconds."""
    kind: str
    """``lost`` or ``back`` for a node, ``cut-off`` for a loss seen without quorum, ``ha`` for HA's steps."""
    message: str
    """The entry in English."""
    guests: list[int]
    """The VMs that were running on the lost node, or that HA's step is about."""
    node: NotRequired[str]
    """The node that was lost, or is back."""
    witness: NotRequired[str]
    """For ``cut-off``: the node that had no quorum, and so can't know which side has failed."""
    cause: NotRequired[Cause]
    """For ``ha``: a code for HA's step, such as ``replica-used``, with its names and numbers."""


@method("GET", "/kvorum/cluster/failures", permission=AUDIT)
async def past_failures(ctx: Context, p: FailuresQuestion) -> list[PastFailure]:
    """List the nodes that were lost, their return, and HA's failovers, newest first.
    A node that was shut down in order is not listed.
    """
    file = ctx.store.read(failures.FILE)
    entries = failures.parse(file.text if file is not None else "")
    matching = [entry for entry in reversed(entries) if p.vmid is None or p.vmid in entry.guests]
    container_ids = containers(ctx.store.guests())
    return [_row(entry, entry.sentence(container_ids)) for entry in matching[: p.limit]]


@method("GET", "/kvorum/cluster/rescues", permission=LoggedIn(), protected=True)
async def rescues(ctx: Context, p: NoParameters) -> list[Rescue]:
    """List the guests that were rescued from a failed node, with what they have lost and whether they have a
    replica again. The guests of an offline node are listed if they can start from a replica. You see the
    guests that you may audit.
    """
    is_allowed = ctx.rights()
    return [each for each in ctx.service(Rescues).all() if is_allowed(f"/vms/{each['vmid']}", "VM.Audit")]


def _row(entry: failures.Entry, message: str) -> PastFailure:
    row = PastFailure(time=int(entry.time), kind=entry.kind, message=message, guests=[*entry.guests])
    if entry.node:
        row["node"] = entry.node
    if entry.witness:
        row["witness"] = entry.witness
    if entry.cause:
        row["cause"] = entry.cause
    return row
