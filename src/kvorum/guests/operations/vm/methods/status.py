"""API methods that list guests, show their status, and start, stop, suspend and resume them.

``lifecycle.power`` does the work.
"""

from __future__ import annotations

import contextlib
import dataclasses
import time
from typing import Annotated, Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Encoded,
    Fields,
    LoggedIn,
    NodeName,
    Parameters,
    Privilege,
    RootBoolean,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle import power, power_requests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.status.crashes import LastCrash
from kvorum.guests.model.status.row import HaState, Row, guest_row
from kvorum.guests.operations.parameters import SkipLock, VmPath, refused
from kvorum.guests.operations.snapshots.state_volume import default_state_storage as place_of_memory
from kvorum.guests.operations.vm.hibernate.hibernation import Hibernator

_AUDIT = Privilege("/vms/{vmid}", "VM.Audit")
_POWER = Privilege("/vms/{vmid}", "VM.PowerMgmt")
_BASE = "/nodes/{node}/qemu/{vmid}"
_BALLOON_DEADLINE_S = 1.0
_WITHOUT_QUORUM = (
    "Proceed even if the cluster has no quorum. Only for root, on the command line of the VM's node."
)


class ListParameters(Parameters):
    node: NodeName
    full: Boolean = Field(False, description="Has no effect.")


_BETWEEN_NODES = refused("only nodes of Proxmox VE use this; run 'qm migrate' to move a VM")
_BetweenNodes = Annotated[
    str | None, _BETWEEN_NODES, Field(description="Not supported: only nodes of Proxmox VE use this.")
]


class _PowerParameters(VmPath):
    skiplock: SkipLock = False


class StartParameters(_PowerParameters):
    break_locks: RootBoolean = Field(
        default=False,
        alias="break-locks",
        description=(
            "Confirm that the node which has locked the VM's disks on a file server is switched off. If it "
            "still runs the VM, the disks are destroyed. Only for root."
        ),
    )
    timeout: int | None = Field(default=None, ge=0, description="Has no effect.")
    machine: Annotated[str | None, refused("set it for the VM first: 'qm set VMID --machine TYPE'")] = Field(
        None, description="Not supported here: use 'qm set VMID --machine TYPE'."
    )
    force_cpu: Annotated[str | None, refused("set it for the VM first: 'qm set VMID --cpu TYPE'")] = Field(
        default=None, alias="force-cpu", description="Not supported here: use 'qm set VMID --cpu TYPE'."
    )
    migratedfrom: _BetweenNodes = None
    migration_network: _BetweenNodes = None
    migration_type: _BetweenNodes = None
    nets_host_mtu: _BetweenNodes = Field(default=None, alias="nets-host-mtu")
    stateuri: _BetweenNodes = None
    targetstorage: _BetweenNodes = None
    with_conntrack_state: Annotated[Boolean, _BETWEEN_NODES] = Field(
        default=False,
        alias="with-conntrack-state",
        description="Not supported: only nodes of Proxmox VE use this.",
    )


class StopParameters(_PowerParameters):
    timeout: int | None = Field(default=None, ge=0, description="Has no effect.")
    keepActive: Boolean = Field(False, description="Has no effect.")
    migratedfrom: _BetweenNodes = None
    overrule_shutdown: Boolean = Field(
        default=False,
        alias="overrule-shutdown",
        description=(
            "First cancel a running shutdown or reboot of the VM. To cancel another user's task, you need "
            "Sys.Modify on the node."
        ),
    )
    without_quorum: Boolean = Field(default=False, alias="without-quorum", description=_WITHOUT_QUORUM)


class ShutdownParameters(_PowerParameters):
    timeout: int | None = Field(
        default=None,
        ge=0,
        description="How long to wait for the shutdown, in seconds. Default: 60; for HA-managed VMs 180.",
    )
    forceStop: Boolean = Field(
        False,
        description="Stop the VM if it does not shut down in time. An HA-managed VM is always stopped then.",
    )
    keepActive: Boolean = Field(False, description="Has no effect.")
    without_quorum: Boolean = Field(default=False, alias="without-quorum", description=_WITHOUT_QUORUM)


class RebootParameters(VmPath):
    timeout: int | None = Field(
        default=None, ge=0, description="How long to wait for the shutdown, in seconds. Default: 60."
    )


class ResetParameters(_PowerParameters):
    pass


class SuspendParameters(_PowerParameters):
    todisk: Boolean = Field(
        default=False, description="Hibernate the VM: save its memory to disk and stop QEMU."
    )
    statestorage: StorageName | None = Field(
        default=None,
        description=(
            "The storage for the saved memory. Only with 'todisk'. Default: the VM's 'vmstatestorage', else "
            "the storage of its first disk, else 'local'."
        ),
    )


class ResumeParameters(_PowerParameters):
    nocheck: Boolean = Field(False, description="Has no effect.")


class BalloonInfo(TypedDict):
    """A VM's present and greatest size, and what its balloon driver reports. Sizes are in bytes."""

    actual: int
    max_mem: int
    last_update: NotRequired[int]
    total_mem: NotRequired[int]
    free_mem: NotRequired[int]
    mem_swapped_in: NotRequired[int]
    mem_swapped_out: NotRequired[int]
    major_page_faults: NotRequired[int]
    minor_page_faults: NotRequired[int]


StatusRow = Annotated[
    dict[str, object],
    Fields(
        {
            "vmid": int,
            "name": str,
            "status": Literal["running", "stopped"],
            "qmpstatus": str,
            "cpu": float,
            "cpus": int,
            "mem": int,
            "maxmem": int,
            "disk": int,
            "maxdisk": int,
            "uptime": int,
            "diskread": int,
            "diskwrite": int,
            "netin": int,
            "netout": int,
            "pid": int | None,
            "memhost": int | None,
            "freemem": int | None,
            "balloon": int | None,
            "ballooninfo": BalloonInfo | None,
            "template": bool | None,
            "agent": bool | None,
            "serial": bool | None,
            "lock": str | None,
            "tags": str | None,
            "running-machine": str | None,
            "running-qemu": str | None,
            "kvorum-trouble": str | None,
            "kvorum-crashed": int | None,
            "kvorum-ha-paused": bool | None,
            "kvorum-last-crash": LastCrash | None,
            "kvorum-limits": str | None,
            "kvorum-backup-progress": float | None,
            "ha": HaState | None,
        }
    ),
]
"""A VM's state and usage. Sizes are in bytes, and ``cpu`` is a share of ``cpus``, from 0 to 1.

``memhost`` is what the VM occupies on its node. ``mem`` is what the guest reports as used, or else the same.
``kvorum-crashed`` is the Unix time at which a stopped guest has crashed.
"""


@method(
    "GET",
    "/nodes/{node}/qemu",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    commands=(Command("qm list", output="qm_list"),),
)
async def index(ctx: Context, p: ListParameters) -> Encoded[list[Row]]:
    """List a node's VMs with their status and resource usage.

    You see only the VMs on which you have ``VM.Audit``.
    """
    rows, allowed = ctx.service(GuestManager).rows(GuestType.VM), ctx.rights()
    return Encoded.rows(row for vmid, row in rows if allowed(f"/vms/{vmid}", "VM.Audit"))


@method("GET", _BASE, permission=LoggedIn())
async def directory(ctx: Context, p: VmPath) -> list[Row]:
    """List the subpaths of a VM."""
    names = (
        *("agent", "cloudinit", "config", "migrate", "monitor", "pending", "resize", "sendkey"),
        *("spiceproxy", "status", "termproxy", "unlink", "vncproxy", "vncwebsocket"),
    )
    return [{"subdir": name} for name in names]


@method("GET", f"{_BASE}/status", permission=LoggedIn())
async def status_directory(ctx: Context, p: VmPath) -> list[Row]:
    """List the subpaths for reading and changing a VM's status."""
    names = ("current", "reboot", "reset", "resume", "shutdown", "start", "stop", "suspend")
    return [{"subdir": name} for name in names]


@method(
    "GET",
    f"{_BASE}/status/current",
    permission=_AUDIT,
    where=Where.NODE,
    protected=True,
    commands=(Command("qm status", "vmid", output="qm_status"),),
)
async def current(ctx: Context, p: VmPath) -> StatusRow:
    """Tell whether a VM runs, and get its resource usage and HA state."""
    manager = ctx.service(GuestManager)
    row = guest_row(manager.record(p.vmid))
    with contextlib.suppress(GuestError):
        config = manager.registry.vm_config(p.vmid)
        row["agent"] = config.agent.enabled
        row["serial"] = bool(config.serials)
        if warning := manager.starter.resources.unenforced_limits_warning(config):
            row["kvorum-limits"] = warning
    guest = manager.qemu(p.vmid)
    if guest is not None and guest.responsive.is_set() and guest.config.number("balloon", 0):
        with contextlib.suppress(KvorumError):
            row["balloon"] = await guest.usable_mib(_BALLOON_DEADLINE_S) << 20
    if guest is not None and guest.memory.has_balloon and row["status"] == "running":
        report = guest.memory.current(time.time())
        figures = {**report.figures, "last_update": report.at} if report else {}
        row["ballooninfo"] = {
            "actual": row.get("balloon", row["maxmem"]),
            "max_mem": row["maxmem"],
            **figures,
        }
    return {**row, **manager.crashes.describe(p.vmid), **manager.gate.describe(p.vmid)}


@method(
    "POST", f"{_BASE}/status/start", permission=_POWER, where=Where.NODE, protected=True, task=True,
    commands=(Command("qm start", "vmid"),),
)  # fmt: skip
async def start(ctx: Context, p: StartParameters) -> Work:
    """Start a VM, or wake it from hibernation. If HA manages the VM, HA is asked to start it."""
    manager = ctx.service(GuestManager)
    work = power.submit(manager, _operation(ctx, Kind.START, p))

    async def break_locks_first(log: TaskLog) -> None:
        await manager.break_disk_locks(p.vmid, log.line)
        await work.run(log)

    return dataclasses.replace(work, run=break_locks_first) if p.break_locks else work


@method(
    "POST", f"{_BASE}/status/stop", permission=_POWER, where=Where.NODE, protected=True, task=True,
    commands=(Command("qm stop", "vmid"),),
)  # fmt: skip
async def stop(ctx: Context, p: StopParameters) -> Work:
    """Switch a VM off at once, without letting its operating system shut down."""
    operation = dataclasses.replace(_operation(ctx, Kind.STOP, p), without_quorum=p.without_quorum)
    return power_requests.end(ctx, operation, overrule_shutdown=p.overrule_shutdown)


@method(
    "POST", f"{_BASE}/status/shutdown", permission=_POWER, where=Where.NODE, protected=True, task=True,
    commands=(Command("qm shutdown", "vmid"),),
)  # fmt: skip
async def shutdown(ctx: Context, p: ShutdownParameters) -> Work:
    """Ask a VM's operating system to shut down, and wait until the VM is off.

    If the guest agent is enabled, it gets the request first. If there is no agent or the VM keeps running,
    the power button is pressed every few seconds. With ``forceStop``, the VM is switched off if it still runs
    after the timeout.
    """
    operation = dataclasses.replace(
        _operation(ctx, Kind.SHUTDOWN, p),
        timeout=p.timeout,
        force=p.forceStop,
        without_quorum=p.without_quorum,
    )
    return power_requests.end(ctx, operation)


@method(
    "POST", f"{_BASE}/status/reset", permission=_POWER, where=Where.NODE, protected=True, task=True,
    commands=(Command("qm reset", "vmid"),),
)  # fmt: skip
async def reset(ctx: Context, p: ResetParameters) -> Work:
    """Press a running VM's reset button: it boots again without shutting down."""
    return power.submit(ctx.service(GuestManager), _operation(ctx, Kind.RESET, p))


@method(
    "POST", f"{_BASE}/status/reboot", permission=_POWER, where=Where.NODE, protected=True, task=True,
    commands=(Command("qm reboot", "vmid"),),
)  # fmt: skip
async def reboot(ctx: Context, p: RebootParameters) -> Work:
    """Shut a VM down and start it again, so that its pending changes take effect."""
    operation = Operation(Kind.REBOOT, p.vmid, Origin.USER, who=ctx.identity.name, timeout=p.timeout)
    return power.submit(ctx.service(GuestManager), operation)


@method(
    "POST", f"{_BASE}/status/suspend", permission=_POWER, where=Where.NODE, protected=True, task=True,
    commands=(Command("qm suspend", "vmid"),),
)  # fmt: skip
async def suspend(ctx: Context, p: SuspendParameters) -> Work:
    """Pause a running VM, or hibernate it with ``todisk``. A paused VM's memory stays in QEMU."""
    require_suspend_to_disk(ctx, p.vmid, "todisk", p.todisk, "statestorage", p.statestorage)
    if p.todisk:
        return ctx.service(Hibernator).submit(_operation(ctx, Kind.HIBERNATE, p), p.statestorage or "")
    return power.submit(ctx.service(GuestManager), _operation(ctx, Kind.SUSPEND, p))


@method(
    "POST", f"{_BASE}/status/resume", permission=_POWER, where=Where.NODE, protected=True, task=True,
    commands=(Command("qm resume", "vmid"),),
)  # fmt: skip
async def resume(ctx: Context, p: ResumeParameters) -> Work:
    """Let a paused, sleeping or hibernated VM continue where it left off."""
    return power.submit(ctx.service(GuestManager), _operation(ctx, Kind.RESUME, p))


def _operation(ctx: Context, kind: Kind, p: _PowerParameters) -> Operation:
    return Operation(kind, p.vmid, Origin.USER, who=ctx.identity.name, skiplock=p.skiplock)


def require_suspend_to_disk(
    ctx: Context, vmid: int, flag_name: str, to_disk: bool, storage_name: str, storage: str | None
) -> None:
    """Check that the caller may save a guest's memory to a storage. Raises ``PermissionDenied``.

    Passing ``storage`` without ``to_disk`` raises ``ParameterError``. The two ``*_name`` arguments give the
    API's parameter names for that error.
    """
    if not to_disk:
        if storage is not None:
            raise ParameterError({storage_name: f"can only be used with '{flag_name}'"})
        return
    state_storage = storage or place_of_memory(ctx.service(GuestManager).registry.vm_config(vmid))
    required = [(f"/vms/{vmid}", "VM.Config.Disk"), (f"/storage/{state_storage}", "Datastore.AllocateSpace")]
    for path, privilege in required:
        ctx.require(path, privilege)
