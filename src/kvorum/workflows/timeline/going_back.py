"""Makes the plan for going back on the node that carries it out, and starts the operation that it names.

Each operation checks the caller's rights, and shuts the guest down and starts it by itself.
"""

from __future__ import annotations

import contextlib

import msgspec

from kvorum.api.declaration import Context, Work
from kvorum.core.errors import Conflict, HandledBy, KvorumError, ParameterError, PermissionDenied
from kvorum.guests.operations.container import restore as container_restore
from kvorum.guests.operations.restoring import RestoreOptions, Restoring
from kvorum.guests.operations.snapshots import requests
from kvorum.workflows.timeline import facts as finding
from kvorum.workflows.timeline import model, reader
from kvorum.workflows.timeline.plan import (
    Code,
    Facts,
    Plan,
    Target,
    Wishes,
    plan_of,
    restored_volumes,
    target_of,
)


async def plan(ctx: Context, vmid: int, wishes: Wishes) -> tuple[Plan, Target, Facts]:
    """Returns the plan, and what it rests on. Changes nothing. Raises ``KvorumError``."""
    timeline = await reader.read(ctx, vmid, with_backups=model.may_be_backup(wishes.state))
    target = target_of(timeline, vmid, wishes)
    if target.node != ctx.store.node and target.way != "switch":
        raise HandledBy(target.node)
    facts = await finding.gather(ctx, vmid, target, wishes)
    return plan_of(timeline, target, wishes, facts), target, facts


async def checked_plan(ctx: Context, vmid: int, wishes: Wishes) -> Plan:
    """Returns the plan, with the operation's refusal if the caller lacks a right. Raises ``KvorumError``."""
    made, target, facts = await plan(ctx, vmid, wishes)
    if ctx.identity.is_root or made.way in ("replica", "switch"):
        return made
    # Only the operation knows all the rights that it needs. Its task changes nothing until it runs.
    with contextlib.suppress(KvorumError):
        try:
            unused = await _operation(ctx, vmid, wishes, made, target, facts)
        except PermissionDenied as error:
            return msgspec.structs.replace(made, refusal=str(error), refusal_cause=error.cause)
        if unused.on_skipped:
            unused.on_skipped()
    return made


async def work(ctx: Context, vmid: int, wishes: Wishes, digest: str | None) -> Work:
    """Returns the task that carries out the plan with this digest. Raises ``KvorumError``."""
    made, target, facts = await plan(ctx, vmid, wishes)
    if digest is None and made.loses:
        raise ParameterError({"digest": f"{made.loses[0].text} To accept the plan, give its digest"})
    if digest not in (None, made.digest):
        raise Conflict(f"guest {vmid} has changed since the plan was made; look at the new plan")
    if made.way in ("replica", "switch"):
        raise HandledBy(made.node, *_request(ctx, vmid, made, target, wishes))
    return await _operation(ctx, vmid, wishes, made, target, facts)


async def _operation(
    ctx: Context, vmid: int, wishes: Wishes, made: Plan, target: Target, facts: Facts
) -> Work:
    """Returns the task of the rollback or the restore that a plan names."""
    if name := target.entry.snapshot:
        extras = requests.Extras(
            shuts_down=made.says(Code.SHUT_DOWN), keeps_present=bool(made.keep),
            disks_only=made.says(Code.SAME_SETTINGS), deleting=facts.in_the_way,
            saves_memory=facts.saves_memory,
            dropping=restored_volumes(target.entry, facts) if made.keep else (),
        )  # fmt: skip
        return await requests.roll_back(ctx, vmid, name, start=bool(made.start), extras=extras)
    place = target.places[0]
    options = RestoreOptions(
        vmid, place.volid or "", wishes.storage or "", force=facts.config is not None,
        start=bool(made.start), archive_node="" if place.node == made.node else place.node,
        shutdown=made.says(Code.SHUT_DOWN), keeps_present=bool(made.keep),
        keeps_snapshots=wishes.keep is not False, keeps_disks=made.says(Code.KEPT_AS_UNUSED), is_planned=True,
    )  # fmt: skip
    if made.type == "lxc":
        return await container_restore.work(ctx, options, False, "", "")
    return await ctx.service(Restoring).work(ctx, options)


def _request(
    ctx: Context, vmid: int, made: Plan, target: Target, wishes: Wishes
) -> tuple[str, dict[str, str]]:
    """Returns the path and the parameters of the method that goes back to a replica."""
    copy = target.entry.copy
    assert copy is not None
    power = {"start": str(int(bool(made.start))), "shutdown": str(int(made.says(Code.SHUT_DOWN)))}
    if made.way == "replica":
        keep = {} if made.says(Code.KEPT_AS_REPLICA) else {"keep": "0"}
        path = f"/kvorum/nodes/{made.node}/replication/{copy['job']}/rollback"
        return path, {"point": copy["copy"], **power, **keep}
    path = f"/kvorum/nodes/{made.node}/copies/{vmid}/recover"
    keep = {"keep": "1"} if finding.can_keep_disks(ctx, made.node) else {}
    return path, {"copy": copy["copy"], **power, **keep, "source-is-off": str(int(wishes.source_is_off))}
