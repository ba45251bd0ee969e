"""Starts the guests of the missing nodes from their replicas, after ``pvecm adopt`` has restored quorum."""

from __future__ import annotations

import asyncio
import contextlib

from kvorum.api.declaration import Caller, Context, Router, TaskLog
from kvorum.cluster.votes import taken_from_ha
from kvorum.cluster.votes.rescue_plan import RescuePlan
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.ordered import start_in_order, starts_at_boot
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Origin
from kvorum.guests.model.registry import owners
from kvorum.replication.copies.inventory import SURVEYS_AT_ONCE, Inventory
from kvorum.replication.copies.recovery import Recoveries
from kvorum.replication.copies.survey import KeptCopy
from kvorum.replication.records import primary
from kvorum.store import edit_files

_HA_RESOURCES = "/cluster/ha/resources"
_HA_STATUS = "/cluster/ha/status/current"


def lost_guests(ctx: Context, plan: RescuePlan) -> list[int]:
    """Returns the guests that this node's settings have on a missing node."""
    return [vmid for vmid, node in owners(ctx.store.guests()).items() if node in plan.missing]


def lacks_ha(ctx: Context, plan: RescuePlan) -> bool:
    """Returns whether HA has guests, and will have no majority to start them."""
    resources = ctx.store.read("ha/resources.cfg")
    return not plan.ha_works and resources is not None and bool(resources.text.strip())


async def replicas(ctx: Context, plan: RescuePlan) -> dict[int, KeptCopy | None]:
    """Returns each lost guest's newest replica, if that has all of the guest's present disks."""
    turns = asyncio.Semaphore(SURVEYS_AT_ONCE)

    async def newest(vmid: int) -> KeptCopy | None:
        if primary.stored(ctx.store, vmid) is None:
            return None
        with contextlib.suppress(KvorumError):  # a guest with a broken configuration can't start anyway
            async with turns:
                survey = await ctx.service(Inventory).survey(vmid)
            copy = survey.newest
            if copy is not None and copy.kind == "replica" and not (copy.is_outdated or survey.lacks(copy)):
                return copy
        return None

    vmids = lost_guests(ctx, plan)
    return dict(zip(vmids, await asyncio.gather(*map(newest, vmids)), strict=True))


async def start_guests(ctx: Context, plan: RescuePlan, log: TaskLog) -> None:
    """Move the lost guests to their replicas on this node, and start the guests here that should run.

    If a move fails, or a guest that should run stays off, the others go on, and ``KvorumError`` is raised at
    the end.
    """
    manager, requested = ctx.service(GuestManager), await _ha_states(ctx)
    states = {vmid: state for vmid, state in requested.items() if state != "ignored"}
    taken = {vmid: taken_from_ha.former_state(ctx.store, vmid) for vmid in requested.keys() - states.keys()}
    started = {vmid for vmid, state in (states | taken).items() if state == "started"}
    failures: list[str] = []
    for vmid, copy in (await replicas(ctx, plan)).items():
        label, timeline = manager.label(vmid), manager.registry.timeline(vmid)
        if plan.ha_works and vmid in states:
            log.line(f"{label} is left to HA; if HA waits, start it from '{timeline}'")
        elif copy is None or copy.node != ctx.store.node:
            text = f"{label} stays off, because this node has no current replica of it; see '{timeline}'"
            log.warn(text)
            failures += [text] * (vmid in started or (vmid not in states and _has_onboot(manager, vmid)))
        else:
            failures += await _move_here(ctx, vmid, copy, log, will_start=vmid in started)
    due = []
    for vmid in manager.registry.vmids():
        if vmid not in states:
            due += [vmid] * (vmid in started or starts_at_boot(manager, vmid))
        elif not plan.ha_works and await _take_from_ha(ctx, vmid, states[vmid], log):
            due += [vmid] * (vmid in started)
        elif not plan.ha_works and vmid in started and manager.running(vmid) is None:
            failures.append(f"{manager.label(vmid)} is left to HA, which has no majority")
    if failures := failures + await start_in_order(manager, due, Origin.BULK, ctx.identity.name, log):
        raise KvorumError(f"the cluster is rescued, but not all guests have started: {failures[0]}")


async def resume_paused(ctx: Context, plan: RescuePlan, log: TaskLog) -> None:
    """Let the guests go on that HA has paused here. If HA has a majority again, it does that itself."""
    if not lacks_ha(ctx, plan):
        return
    gate = ctx.service(GuestManager).gate
    for vmid, state in (await _ha_states(ctx)).items():
        is_paused = state != "ignored" and bool(gate.pause_of(vmid))
        if is_paused and (state == "started" or await _keeps_pause(ctx, vmid)):
            await _take_from_ha(ctx, vmid, state, log)


async def _keeps_pause(ctx: Context, vmid: int) -> bool:
    """Returns whether HA still has to stop or move a paused guest. All guests stay paused until it can."""
    if not ctx.service(GuestManager).gate.pause_of(vmid):
        return False
    rows = await ctx.service(Caller).call(ctx.service(Router).match("GET", _HA_STATUS), ctx.identity, [])
    assert isinstance(rows, list)
    own = (row for row in rows if str(row.get("sid")).endswith(f":{vmid}"))
    return any(row.get("crm_state") not in (None, "stopped", "error") for row in own)


def _has_onboot(manager: GuestManager, vmid: int) -> bool:
    """Like ``starts_at_boot``, for a guest of another node."""
    if (file := manager.registry.find_file(vmid)) is None:
        return False
    with contextlib.suppress(KvorumError):
        config = parse_config(vmid, file.text, file.path)
        return config.flag("onboot") and not config.template
    return True


async def _move_here(ctx: Context, vmid: int, copy: KeptCopy, log: TaskLog, *, will_start: bool) -> list[str]:
    """Returns the failure, if there is one."""
    manager = ctx.service(GuestManager)
    label = manager.label(vmid)
    log.line(f"moving {label} to its replica on this node")
    try:
        await ctx.service(Recoveries).use(vmid, copy, confirmed=True, who=ctx.identity.name, log=log)
    except KvorumError as error:
        log.warn(f"{label} stays off: {error}")
        return [f"{label}: {error}"]
    if not (will_start or starts_at_boot(manager, vmid)):
        log.line(f"{label} is on this node now; it stays off, because it does not start at boot")
    return []


async def _ha_states(ctx: Context) -> dict[int, str]:
    """Returns the requested state of each guest in HA's settings. Only HA's API is in reach here."""
    rows = await ctx.service(Caller).call(ctx.service(Router).match("GET", _HA_RESOURCES), ctx.identity, [])
    assert isinstance(rows, list)
    states = {str(row["sid"]).partition(":")[2]: str(row["state"]) for row in rows}
    states = {id: "started" if state == "enabled" else state for id, state in states.items()}
    return {int(id): state for id, state in states.items() if id.isdecimal()}


async def _take_from_ha(ctx: Context, vmid: int, state: str, log: TaskLog) -> bool:
    """Let commands start a guest directly, because HA can't. Its rules stay. Returns whether that worked."""
    manager, record = ctx.service(GuestManager), taken_from_ha.path(vmid)
    label = manager.label(vmid)
    # Only HA keeps the node's boot from starting such a guest.
    if state != "started" and starts_at_boot(manager, vmid) and not await _keeps_pause(ctx, vmid):
        log.line(
            f"note: {label} stays off, and under HA; before you start it without the missing nodes, run: "
            f"ha-manager set {vmid} --state ignored"
        )
        return False
    change = ctx.service(Router).match("PUT", f"{_HA_RESOURCES}/{vmid}")
    try:
        await edit_files(ctx.store, lambda edit: edit.write(record, f"{state}\n"), who=ctx.identity.name)
        await ctx.service(Caller).call(change, ctx.identity, [("state", "ignored")])
    except KvorumError as error:
        log.warn(f"{label} is left to HA, which has no majority: {error}")
        return False
    log.line(
        f"note: HA has no majority, so it now ignores {label}; when the nodes are back, run: "
        f"ha-manager set {vmid} --state {state}"
    )
    return True
