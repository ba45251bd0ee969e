"""Starts, shuts down, suspends or migrates many guests of the whole cluster in one task.

The bulk task runs on the node that received the request. For each guest, it starts a normal task on the
guest's node, as the same user. Only a limited number of these tasks run at once. If the bulk task is stopped,
it starts no further tasks, but the running ones continue.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Annotated, Literal

from pydantic import BeforeValidator, Field

from kvorum.api.declaration import (
    Boolean,
    Context,
    LoggedIn,
    NodeName,
    NodeOnly,
    Parameters,
    Peers,
    SchemaPattern,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.api.tasks import OK, TaskRunner
from kvorum.api.tasks.remote import ASK_TIMEOUT_S, WAIT_S, wait_for_task
from kvorum.core import ids
from kvorum.core.errors import DeadlineExceeded, KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import Upid
from kvorum.core.task_lines import step
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.ordered import walk
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import Registry, owners
from kvorum.guests.model.status.statistics import GuestRecord, read_records
from kvorum.guests.operations.methods.bulk import SelectedGuests, bulk_work, check_online, require_all_named
from kvorum.guests.operations.migration.migrations import MigrationRequest, Migrations
from kvorum.guests.operations.parameters import GuestPath
from kvorum.guests.operations.vm.hibernate.hibernation import Hibernator

Action = Literal["start", "shutdown", "suspend", "migrate"]
_BASE = "/cluster/bulk-action/guest"
_PART = "/kvorum/nodes/{node}/bulk/{vmid}"
_END = "/kvorum/nodes/{node}/ended/{upid}"


class _Bulk(SelectedGuests):
    maxworkers: int | None = Field(None, ge=1, le=64, description="The former name of max-workers.")


class BulkStart(_Bulk):
    timeout: int | None = Field(None, ge=0, description="Has no effect.")


class BulkShutdown(_Bulk):
    force_stop: Boolean = Field(
        True,
        alias="force-stop",
        description="Stop guests that don't shut down in time. HA-managed guests are always stopped then.",
    )
    timeout: int = Field(
        180, ge=0, le=7200, description="The number of seconds that a guest has to shut down."
    )


class BulkSuspend(_Bulk):
    to_disk: Boolean = Field(
        False, alias="to-disk", description="Hibernate the guests: save their memory to disk and stop QEMU."
    )
    statestorage: StorageName | None = Field(
        None,
        description=(
            "The storage for the saved memory. Only with 'to-disk'. Default: each guest's 'vmstatestorage', "
            "else the storage of its first disk, else 'local'."
        ),
    )


class BulkMigrate(_Bulk):
    target: NodeName = Field(description="The node that the guests move to. It must be online.")
    online: Boolean = Field(
        False, description="Migrate running guests while they run. Without this, they are refused."
    )
    with_local_disks: Boolean = Field(
        False,
        alias="with-local-disks",
        description="Also migrate running guests that have local disks, and copy those disks.",
    )


class GuestTaskParameters(GuestPath):
    """The request that a bulk task sends to a guest's node to start the action for that guest."""

    action: Action = Field(description="What to do with the guest. 'start' also resumes a paused guest.")
    user: str = Field(description="The user or API token that the guest's task belongs to.")
    force_stop: Boolean = Field(
        False, description="For 'shutdown': stop the guest if it still runs after 'timeout'."
    )
    timeout: int = Field(180, description="For 'shutdown': how many seconds the guest has to shut down.")
    target: str = Field("", description="For 'migrate': the node that the guest moves to.")
    online: Boolean = Field(False, description="For 'migrate': allow moving a running guest.")
    with_local_disks: Boolean = Field(
        False, description="For 'migrate': allow copying a running guest's local disks."
    )
    to_disk: Boolean = Field(False, description="For 'suspend': hibernate the guest instead of pausing it.")
    statestorage: str = Field("", description="For 'to_disk': the storage that receives the guest's memory.")


def _upid(text: object) -> object:
    Upid.parse(str(text))
    return text


class WaitTaskParameters(Parameters):
    node: NodeName
    upid: Annotated[str, BeforeValidator(_upid), SchemaPattern(ids.UPID)] = Field(
        description="The id of the task to wait for."
    )


@method("POST", f"{_BASE}/start", permission=LoggedIn(), protected=True, task=True)
async def start(ctx: Context, p: BulkStart) -> Work:
    """Start the cluster's stopped guests, and resume its paused ones.
    If ``vms`` is given, only the guests in that list are affected.
    """
    return _work(ctx, p, "start", {}, wanted_status="stopped")


@method("POST", f"{_BASE}/shutdown", permission=LoggedIn(), protected=True, task=True)
async def shutdown(ctx: Context, p: BulkShutdown) -> Work:
    """Shut down the cluster's running guests, or only those in ``vms``."""
    parameters = {"force_stop": p.force_stop, "timeout": p.timeout}
    return _work(ctx, p, "shutdown", parameters, wanted_status="running")


@method("POST", f"{_BASE}/suspend", permission=LoggedIn(), protected=True, task=True)
async def suspend(ctx: Context, p: BulkSuspend) -> Work:
    """Pause or hibernate the cluster's running guests, or only those in ``vms``."""
    if p.statestorage is not None and not p.to_disk:
        raise ParameterError({"statestorage": "can only be used with 'to-disk'"})
    if p.to_disk:
        _require_suspend_to_disk(ctx, p)
    parameters = {"to_disk": p.to_disk, "statestorage": p.statestorage or ""}
    return _work(ctx, p, "suspend", parameters, wanted_status="running")


@method("POST", f"{_BASE}/migrate", permission=LoggedIn(), protected=True, task=True)
async def migrate(ctx: Context, p: BulkMigrate) -> Work:
    """Migrate the cluster's guests to one node.
    If ``vms`` is given, only the guests in that list are migrated.
    """
    check_online(ctx, p.target)
    parameters = {"target": p.target, "online": p.online, "with_local_disks": p.with_local_disks}
    return _work(ctx, p, "migrate", parameters, privilege="VM.Migrate", workers=1)


@method("POST", _PART, permission=NodeOnly(), where=Where.NODE, protected=True)
async def start_guest_task(ctx: Context, p: GuestTaskParameters) -> str:
    """Start the task for one guest on this node, and return its UPID."""
    ctx.service(GuestManager).registry.file(p.vmid)
    return ctx.service(TaskRunner).start(_guest_work(ctx, p), p.user)


@method("GET", _END, permission=NodeOnly(), where=Where.NODE, protected=True)
async def wait_guest_task(ctx: Context, p: WaitTaskParameters) -> str | None:
    """Wait for a guest's task to end. Returns its status, or nothing if it is still running after 30 s."""
    try:
        return (await ctx.service(TaskRunner).wait(p.upid, WAIT_S)).status
    except DeadlineExceeded:
        return None


def _guest_work(ctx: Context, p: GuestTaskParameters) -> Work:
    """Returns the task of one guest, which is the same as for a single request."""
    manager = ctx.service(GuestManager)
    running = manager.running(p.vmid)
    operation = partial(Operation, vmid=p.vmid, origin=Origin.BULK, who=p.user)
    match p.action:
        case "start" if running is not None and running.status == "paused":
            return replace(
                power.submit(manager, operation(Kind.RESUME)), type=f"{manager.type_of(p.vmid).tasks}start"
            )
        case "start":
            return power.submit(manager, operation(Kind.START))
        case "shutdown":
            return power.submit(manager, operation(Kind.SHUTDOWN, timeout=p.timeout, force=p.force_stop))
        case "suspend" if p.to_disk and running is not None:
            return ctx.service(Hibernator).submit(operation(Kind.HIBERNATE), p.statestorage)
        case "suspend":
            return power.submit(manager, operation(Kind.SUSPEND))
        case "migrate":
            request = MigrationRequest(p.vmid, p.target, Origin.BULK, p.user, p.online, p.with_local_disks)
            return ctx.service(Migrations).submit(request)


def _require_suspend_to_disk(ctx: Context, p: BulkSuspend) -> None:
    """Raise ``PermissionDenied`` if the caller may not save these guests' memory to disk."""
    storage = "/storage" if p.statestorage is None else f"/storage/{p.statestorage}"
    paths = ["/vms"] if p.vms is None else [f"/vms/{vmid}" for vmid in p.vms]
    required = [*((vm_path, "VM.Config.Disk") for vm_path in paths), (storage, "Datastore.AllocateSpace")]
    for path, privilege in required:
        ctx.require(path, privilege)


def _work(
    ctx: Context,
    p: _Bulk,
    action: Action,
    parameters: Mapping[str, object],
    *,
    wanted_status: str = "",
    privilege: str = "VM.PowerMgmt",
    workers: int = 4,
) -> Work:
    """Returns the bulk task that applies ``action`` to the guests in ``p.vms``.

    If ``p.vms`` is not given, the task covers all guests whose status is ``wanted_status``. An empty
    ``wanted_status`` matches any status.

    Raises ``PermissionDenied`` if the caller lacks ``privilege``, and ``ParameterError`` for a guest that
    does not exist.
    """
    require_all_named(ctx, p.vms, privilege)
    nodes = owners(ctx.store.guests())
    if unknown := sorted(set(p.vms or ()) - nodes.keys()):
        raise ParameterError({"vms": f"VM {unknown[0]} does not exist"})
    records = {
        (node, guest.vmid): guest
        for node, node_records in read_records(ctx.store).items()
        for guest in node_records
    }
    if action == "shutdown":  # a failed application may wait for its restart; its node decides
        lxc = GuestType.CONTAINER.api
        records = {key: each for key, each in records.items() if not (each.crashed and each.type == lxc)}
    target = parameters.get("target")
    vmids = [
        vmid
        for vmid, node in nodes.items()
        if node != target
        and (_should_include(records.get((node, vmid)), wanted_status) if p.vms is None else vmid in p.vms)
    ]
    peers, store, user = ctx.service(Peers), ctx.store, ctx.identity.name

    label = Registry(store).label

    async def guest(vmid: int, log: TaskLog) -> None:
        node = owners(store.guests()).get(vmid)
        if node is None:
            raise KvorumError("it no longer exists")
        if node == target:  # a rule of HA may have moved it with another guest
            return
        request = {"action": action, "user": user, **parameters}
        path = f"/kvorum/nodes/{node}/bulk/{vmid}"
        upid = str(await peers.call(node, "POST", path, request, timeout=ASK_TIMEOUT_S))
        log.line(
            step(
                f"{label(vmid)}: {action} on node '{node}': {upid}",
                shown=f"{label(vmid)}: {action} on node '{node}'",
            )
        )
        status = await wait_for_task(peers, node, upid)
        if status.startswith("WARNINGS"):
            log.warn(f"{label(vmid)}: its task has ended with warnings; see {upid}")
        elif status != OK:
            raise KvorumError(status)

    max_workers = p.max_workers or p.maxworkers or workers
    return bulk_work(f"bulk{action}", vmids, lambda log: walk(vmids, max_workers, guest, log, label))


def _should_include(record: GuestRecord | None, wanted_status: str) -> bool:
    """Returns whether a bulk action should include a guest, judging by the guest's status.

    ``record`` is what the guest's node has published about the guest. The guest is included if it has the
    status ``wanted_status`` and is not a template. A paused guest counts as both ``running`` and ``stopped``.

    The guest is also included if it has no record, or if ``wanted_status`` is empty.
    """
    if record is None or not wanted_status:
        return True
    counts_as_stopped = wanted_status == "stopped" and record.qmpstatus == "paused"
    return not record.template and (record.status == wanted_status or counts_as_stopped)
