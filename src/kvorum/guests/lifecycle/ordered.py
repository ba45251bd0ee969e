"""Starts and shuts down several guests of a node.

Their ``startup`` settings give the order and the delays.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import replace

from kvorum.api.access.rights.tenants import tenants_of
from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.start_order import (
    TENANTS_DOWN_S,
    Group,
    backwards,
    groups,
    shutdown_s,
    why_shortened,
)
from kvorum.guests.model.config.values import Startup
from kvorum.guests.model.gate import Kind, Operation, Origin

WORKERS = 4
"""The default number of guests that are started or shut down at the same time."""
SHUTDOWN_TIMEOUT_S = 180
"""The time limit for a guest's shutdown, if its ``startup`` setting has no ``down`` value."""
GuestAction = Callable[[int, TaskLog], Awaitable[None]]
Label = Callable[[int], str]
"""Returns a guest's name in messages."""


async def start_in_order(
    manager: GuestManager,
    vmids: Iterable[int],
    origin: Origin,
    who: str,
    log: TaskLog,
    workers: int = WORKERS,
) -> list[str]:
    """Start guests. Skips those that are running, and those that have moved to another node meanwhile.

    Returns the failures, as ``walk`` does.
    """

    async def start(vmid: int, log: TaskLog) -> None:
        owner = manager.registry.owner(vmid)
        if owner not in (None, manager.store.node):
            log.line(f"{manager.label(vmid)} is now on node '{owner}'")
            return
        if manager.running(vmid) is None:
            log.line(f"Starting {manager.label(vmid)}")
        await power.start(manager, vmid, who, log, origin)

    startups = {vmid: _startup(manager, vmid) for vmid in vmids}
    if reason := why_shortened(startups):
        log.line(reason)
    return await walk_groups(groups(startups), workers, start, log, manager.label)


async def shut_down_in_order(
    manager: GuestManager,
    vmids: Iterable[int],
    origin: Origin,
    who: str,
    log: TaskLog,
    workers: int = WORKERS,
    *,
    timeout_s: int = SHUTDOWN_TIMEOUT_S,
    force: bool = True,
) -> list[str]:
    """Shut down guests in reverse start order. Returns the failures, as ``walk`` does.

    Each guest's time limit is the ``down`` value in its ``startup`` setting, and defaults to ``timeout_s``.
    With ``force``, a guest that exceeds its limit is powered off.

    The host's shutdown would end the guests anyway. So with ``Origin.HOST``, the function needs no quorum and
    ignores locks. It also waits for a guest that is busy with another operation, up to that guest's limit.
    """
    host_shutdown = origin is Origin.HOST

    async def shut_down(vmid: int, log: TaskLog) -> None:
        seconds = shutdown_s(_startup(manager, vmid), timeout_s)
        log.line(f"Stopping {manager.label(vmid)} (timeout = {seconds:g} seconds)")
        deadline = time.monotonic() + seconds
        operation = Operation(
            Kind.SHUTDOWN, vmid, origin, who=who, timeout=seconds, force=force, without_quorum=host_shutdown
        )
        while True:
            if host_shutdown and manager.gate.pause_of(vmid):  # a frozen guest can't shut down
                operation = replace(operation, kind=Kind.STOP, origin=Origin.HA)
            try:
                await power.submit(manager, operation).run(log)
                return
            except GuestLocked as error:
                if not host_shutdown or time.monotonic() > deadline:
                    raise
                log.line(f"{error}")  # no sleep: the attempt has already waited 10 s
                if manager.running(vmid) is None:
                    return

    startups = {vmid: _startup(manager, vmid) for vmid in vmids}
    failed_together: list[str] = []
    action = _bounded_by_tenant(shut_down, startups, manager.label, failed_together)
    return await walk_groups(backwards(startups), workers, action, log, manager.label) + failed_together


def _bounded_by_tenant(
    shut_down: GuestAction, startups: Mapping[int, Startup], label: Label, failures: list[str]
) -> GuestAction:
    """Once a tenant's guests have taken ``TENANTS_DOWN_S``, the rest of them shut down together.

    So the time limits of many guests don't add up, and none of them is cut short. ``failures`` gets
    those of the guests that shut down together.
    """
    left, spent_s, counted_until = set(startups), dict[str, float](), dict[str, float]()

    async def action(vmid: int, log: TaskLog) -> None:
        if vmid not in left:
            return
        tenants, began = startups[vmid].tenants, time.monotonic()
        if late := {name for name in tenants if spent_s.get(name, 0) >= TENANTS_DOWN_S}:
            rest = sorted(other for other in left if startups[other].tenants & late)
            left.difference_update(rest)
            log.line(f"the guests of {min(late)} have taken {TENANTS_DOWN_S} s, so the rest stop together")
            failures.extend(await walk(rest, len(rest), shut_down, log, label))
            return
        left.remove(vmid)
        try:
            await shut_down(vmid, log)
        finally:
            now = time.monotonic()
            for name in tenants:  # shutdowns that overlap count once
                spent_s[name] = spent_s.get(name, 0) + now - max(began, counted_until.get(name, began))
                counted_until[name] = now

    return action


async def walk_groups(
    steps: Sequence[Group], workers: int, action: GuestAction, log: TaskLog, label: Label = GuestType.VM.label
) -> list[str]:
    """Run ``action`` for each guest, one group after another. Returns the failures, as ``walk`` does."""
    failures: list[str] = []
    for number, group in enumerate(steps):
        failures += await walk(group.vmids, workers, action, log, label)
        if group.pause_s and number + 1 < len(steps):
            log.line(f"waiting {group.pause_s} s before the next guests")
            await clock.sleep(group.pause_s)
    return failures


async def walk(
    vmids: Sequence[int], workers: int, action: GuestAction, log: TaskLog, label: Label = GuestType.VM.label
) -> list[str]:
    """Call ``action`` for each guest. At most ``workers`` calls run at once.

    A ``KvorumError`` from one call is logged as a warning. The other calls continue. Returns these
    warnings, each of which names its guest.
    """
    failures: list[str] = []
    slots, done = asyncio.Semaphore(workers), 0

    async def run_action(vmid: int) -> None:
        nonlocal done
        async with slots:
            try:
                await action(vmid, log)
            except KvorumError as error:
                failures.append(f"{label(vmid)}: {error}")
                log.warn(failures[-1])
        done += 1
        log.progress(done / len(vmids))

    async with asyncio.TaskGroup() as group:
        for vmid in vmids:
            group.create_task(run_action(vmid), name=f"guest {vmid}")
    return failures


def starts_at_boot(manager: GuestManager, vmid: int) -> bool:
    """Returns whether a guest has ``onboot`` and is not a template.

    Also true if the configuration can't be read, so that the attempt to start the guest reports the error.
    """
    try:
        config = manager.registry.config(vmid)
    except KvorumError:
        return True
    return config.flag("onboot") and not config.template


def _startup(manager: GuestManager, vmid: int) -> Startup:
    """Returns a guest's ``startup`` setting, or an empty setting if its configuration can't be read."""
    try:
        return replace(manager.registry.config(vmid).startup, tenants=tenants_of(manager.store, vmid))
    except KvorumError:
        return Startup(None, None, None)
