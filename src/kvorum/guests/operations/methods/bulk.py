"""Starts, shuts down, suspends or migrates many guests of one node in one task."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Sequence

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.task_lines import Mark, mark_of, marked
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.ordered import (
    SHUTDOWN_TIMEOUT_S,
    WORKERS,
    shut_down_in_order,
    start_in_order,
    starts_at_boot,
    walk,
)
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.migration.migrations import MigrationRequest, Migrations
from kvorum.guests.operations.parameters import VmidList


class SelectedGuests(Parameters):
    vms: VmidList | None = Field(
        None,
        description=(
            "The VMIDs of the guests to act on, separated by commas. Without this list, you need the "
            "action's privilege on '/'."
        ),
    )
    max_workers: int | None = Field(
        None,
        alias="max-workers",
        ge=1,
        le=64,
        description="The maximum number of guests to process in parallel. Default: 4; for migrations 1.",
    )


class _NodeSelection(SelectedGuests):
    node: NodeName


class SuspendAll(_NodeSelection):
    pass


class MigrateAll(_NodeSelection):
    target: NodeName = Field(description="The node that the guests move to. It must be online.")
    maxworkers: int | None = Field(None, ge=1, le=64, description="The former name of max-workers.")
    with_local_disks: Boolean = Field(
        False,
        alias="with-local-disks",
        description="Also migrate running guests that have local disks, and copy those disks.",
    )


class StartAll(_NodeSelection):
    force: Boolean = Field(
        False, description="Also start guests that don't have 'onboot' set. 'vms' implies this."
    )


class StopAll(_NodeSelection):
    force_stop: Boolean = Field(
        True,
        alias="force-stop",
        description="Stop guests that don't shut down in time. HA-managed guests are always stopped then.",
    )
    timeout: int = Field(
        SHUTDOWN_TIMEOUT_S,
        ge=0,
        le=7200,
        description=(
            "The number of seconds that a guest has to shut down. 'down' in its setting 'startup' takes "
            "precedence."
        ),
    )


@method(
    "POST",
    "/nodes/{node}/startall",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode startall"),),
)
async def start_all(ctx: Context, p: StartAll) -> Work:
    """Start a node's guests in their start order, by default only those with ``onboot``."""
    manager = ctx.service(GuestManager)
    selected = [
        vmid
        for vmid in _selected_vmids(ctx, p, "VM.PowerMgmt")
        if p.vms is not None or starts_at_boot(manager, vmid) or (p.force and not _is_template(manager, vmid))
    ]
    stopped = [vmid for vmid in selected if manager.running(vmid) is None]

    workers = p.max_workers or WORKERS

    async def run(log: TaskLog) -> list[str]:
        return await start_in_order(manager, stopped, Origin.BULK, ctx.identity.name, log, workers)

    return bulk_work("startall", stopped, run)


@method(
    "POST",
    "/nodes/{node}/stopall",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode stopall"),),
)
async def stop_all(ctx: Context, p: StopAll) -> Work:
    """Shut down a node's running guests in reverse start order."""
    manager = ctx.service(GuestManager)
    running = [
        vmid
        for vmid in _selected_vmids(ctx, p, "VM.PowerMgmt")
        if manager.running(vmid) is not None or power.awaits_restart(manager, vmid)
    ]

    async def run(log: TaskLog) -> list[str]:
        workers, who = p.max_workers or WORKERS, ctx.identity.name
        return await shut_down_in_order(
            manager, running, Origin.BULK, who, log, workers, timeout_s=p.timeout, force=p.force_stop
        )

    return bulk_work("stopall", running, run)


@method(
    "POST", "/nodes/{node}/suspendall", permission=LoggedIn(), where=Where.NODE, protected=True, task=True
)
async def suspend_all(ctx: Context, p: SuspendAll) -> Work:
    """Pause a node's running guests. Their memory stays in QEMU."""
    manager = ctx.service(GuestManager)
    running = [vmid for vmid in _selected_vmids(ctx, p, "VM.PowerMgmt") if manager.running(vmid) is not None]

    async def suspend(vmid: int, log: TaskLog) -> None:
        log.line(f"Suspending {manager.label(vmid)}")
        await power.submit(manager, Operation(Kind.SUSPEND, vmid, Origin.BULK, who=ctx.identity.name)).run(
            log
        )

    return bulk_work(
        "suspendall",
        running,
        lambda log: walk(running, p.max_workers or WORKERS, suspend, log, manager.label),
    )


@method(
    "POST",
    "/nodes/{node}/migrateall",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode migrateall", "target"),),
)
async def migrate_all(ctx: Context, p: MigrateAll) -> Work:
    """Move a node's guests to another node. Running guests keep running."""
    manager, migrations, who = ctx.service(GuestManager), ctx.service(Migrations), ctx.identity.name
    local_vmids = _selected_vmids(ctx, p, "VM.Migrate")
    if p.target == ctx.store.node:
        raise ParameterError({"target": f"the guests are already on node '{p.target}'; choose another node"})
    check_online(ctx, p.target)

    async def migrate(vmid: int, log: TaskLog) -> None:
        label = manager.label(vmid)
        if manager.registry.owner(vmid) == p.target:  # a rule of HA may have moved it with another guest
            log.line(f"{label} is on node '{p.target}' already")
            return
        log.line(f"Migrating {label} to node '{p.target}'")
        request = MigrationRequest(vmid, p.target, Origin.BULK, who, with_local_disks=p.with_local_disks)
        await migrations.submit(request).run(_GuestLog(label, log))

    workers = p.max_workers or p.maxworkers or 1
    return bulk_work(
        "migrateall", local_vmids, lambda log: walk(local_vmids, workers, migrate, log, manager.label)
    )


class _GuestLog:
    """A task log that prefixes each line with the guest's label. Ignores progress."""

    def __init__(self, label: str, log: TaskLog) -> None:
        self._label = label
        self._log = log

    def line(self, text: str) -> None:
        role, shown = mark_of(text)
        if shown and self._label not in shown:
            shown = f"{self._label}: {shown}"
        self._log.line(marked(f"{self._label}: {text}", Mark(role, shown)))

    def warn(self, text: str) -> None:
        self._log.warn(f"{self._label}: {text}")

    def progress(self, fraction: float, text: str = "") -> None:
        return


def _selected_vmids(ctx: Context, p: _NodeSelection, privilege: str) -> list[int]:
    """Returns the ids of the guests that the request selects on this node, sorted.

    The caller needs ``privilege`` on each guest in ``p.vms``. If ``p.vms`` is not given, all guests are
    selected, and the caller needs ``privilege`` on ``/``.

    Raises ``PermissionDenied`` if the privilege is missing, ``ParameterError`` for a guest that is not on
    this node, and ``NoQuorum`` if the cluster has no quorum.
    """
    manager = ctx.service(GuestManager)
    local_vmids = sorted(record.vmid for record in manager.records())
    require_all_named(ctx, p.vms, privilege)
    for vmid in p.vms or ():
        if vmid not in local_vmids:
            raise ParameterError({"vms": f"{manager.label(vmid)} is not on node '{p.node}'"})
    manager.gate.check_quorum()
    return local_vmids if p.vms is None else sorted(set(p.vms))


def check_online(ctx: Context, target: str) -> None:
    """Raise ``ParameterError`` if the target of a migration is not online."""
    if not ctx.store.membership.is_online(target):
        raise ParameterError({"target": f"node '{target}' is not online in the cluster"}).because(
            ErrorCode.NODE_OFFLINE, node=target
        )


def require_all_named(ctx: Context, vms: Sequence[int] | None, privilege: str) -> None:
    """Raise ``PermissionDenied`` unless the caller has the privilege on each guest in ``vms``.

    If ``vms`` is ``None``, the caller needs the privilege on ``/``.
    """
    for path in ["/"] if vms is None else [f"/vms/{vmid}" for vmid in vms]:
        ctx.require(path, privilege)


def _is_template(manager: GuestManager, vmid: int) -> bool:
    with contextlib.suppress(KvorumError):  # the start then reports the error
        return manager.registry.config(vmid).template
    return False


def bulk_work(type: str, vmids: Sequence[int], walk_all: Callable[[TaskLog], Awaitable[list[str]]]) -> Work:
    """Returns a bulk action's task. It tries all guests, and then fails if ``walk_all`` returns failures."""
    guests = f"{len(vmids)} guest{'s' * (len(vmids) != 1)}"

    async def run(log: TaskLog) -> None:
        if failures := await walk_all(log):
            first = ", first" * (len(failures) > 1)
            raise KvorumError(f"failed for {len(failures)} of {guests}{first}: {failures[0]}")

    return Work(type, "", run, result=f"processed {guests}")
