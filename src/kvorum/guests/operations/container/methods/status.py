"""API methods that list containers, show their status, and start, stop, pause and resume them."""

from __future__ import annotations

import contextlib
import dataclasses
from typing import Annotated, Literal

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
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.guests.container.lxc.cards import Interface
from kvorum.guests.lifecycle import power, power_requests
from kvorum.guests.lifecycle.container_runner import ContainerRunner, until_installed
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.status.crashes import LastCrash
from kvorum.guests.model.status.row import HaState, Row, guest_row
from kvorum.guests.operations.parameters import ContainerPath

_BASE = "/nodes/{node}/lxc/{vmid}"
_AUDIT = Privilege("/vms/{vmid}", "VM.Audit")
_POWER = Privilege("/vms/{vmid}", "VM.PowerMgmt")
_TIMEOUT = "How long to wait for the shutdown, in seconds. Default: 60."


class ListParameters(Parameters):
    node: NodeName


class _PowerParameters(ContainerPath):
    skiplock: RootBoolean = Field(
        False, description="Proceed even if the container is locked. Only for root."
    )


class _EndParameters(_PowerParameters):
    without_quorum: Boolean = Field(
        default=False,
        alias="without-quorum",
        description="Proceed even without quorum. Only for root, on the command line of its node.",
    )


class StartParameters(_PowerParameters):
    debug: Boolean = Field(False, description="Copy LXC's log of the start into the task's log.")


class StopParameters(_EndParameters):
    overrule_shutdown: Boolean = Field(
        default=False,
        alias="overrule-shutdown",
        description=(
            "First cancel a running shutdown or reboot of the container. To cancel another user's task, you "
            "need Sys.Modify on the node."
        ),
    )


class ShutdownParameters(_EndParameters):
    timeout: int | None = Field(default=None, ge=0, description=_TIMEOUT)
    forceStop: Boolean = Field(False, description="Stop the container if it does not shut down in time.")


class RebootParameters(ContainerPath):
    timeout: int | None = Field(default=None, ge=0, description=_TIMEOUT)


_SIZES = ("mem", "maxmem", "swap", "maxswap", "disk", "maxdisk", "diskread", "diskwrite", "netin", "netout")
ContainerStatusRow = Annotated[
    dict[str, object],
    Fields(
        {
            "vmid": int,
            "type": Literal["lxc"],
            "name": str,
            "status": Literal["running", "stopped"],
            "qmpstatus": str,
            "cpu": float,
            "cpus": int,
            **dict.fromkeys(_SIZES, int),
            "uptime": int,
            "pid": int | None,
            "template": bool | None,
            "lock": str | None,
            "tags": str | None,
            "kvorum-application": bool | None,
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
"""A container's state and usage. Sizes are in bytes, and ``cpu`` is a share of ``cpus``, from 0 to 1.

``mem`` is without the page cache. ``qmpstatus`` is ``paused`` while the container is suspended, or waits
for space on a storage. ``kvorum-trouble`` then says so.
``kvorum-crashed`` is the Unix time at which a stopped guest has crashed. ``kvorum-application`` is set if
the first process is a program of its own, and no init system.
"""


@method("GET", "/nodes/{node}/lxc", permission=LoggedIn(), where=Where.NODE, protected=True,
        commands=(Command("pct list"),))  # fmt: skip
async def index(ctx: Context, p: ListParameters) -> Encoded[list[Row]]:
    """List a node's containers with their status and resource usage.

    You see only the containers on which you have ``VM.Audit``.
    """
    rows, allowed = ctx.service(GuestManager).rows(GuestType.CONTAINER), ctx.rights()
    return Encoded.rows(row for vmid, row in rows if allowed(f"/vms/{vmid}", "VM.Audit"))


@method("GET", f"{_BASE}/status", permission=LoggedIn())
async def status_directory(ctx: Context, p: ContainerPath) -> list[Row]:
    """List the subpaths for reading and changing a container's status."""
    return [
        {"subdir": name} for name in ("current", "reboot", "resume", "shutdown", "start", "stop", "suspend")
    ]


@method("GET", f"{_BASE}/status/current", permission=_AUDIT, where=Where.NODE, protected=True,
        commands=(Command("pct status", "vmid", output="qm_status"),))  # fmt: skip
async def current(ctx: Context, p: ContainerPath) -> ContainerStatusRow:
    """Tell whether a container runs, and get its resource usage."""
    manager = ctx.service(GuestManager)
    manager.check_known(p.vmid, GuestType.CONTAINER)
    row = guest_row(manager.record(p.vmid))
    with contextlib.suppress(GuestError):
        config = manager.registry.container_config(p.vmid)
        if not (config.boots_a_system or config.template):
            row["kvorum-application"] = 1
        if warning := ctx.service(ContainerRunner).unenforced_warning(config):
            row["kvorum-limits"] = warning
    return {**row, **manager.crashes.describe(p.vmid), **manager.gate.describe(p.vmid)}


@method("GET", f"{_BASE}/interfaces", permission=_AUDIT, where=Where.NODE, protected=True)
async def interfaces(ctx: Context, p: ContainerPath) -> list[Interface]:
    """List the network interfaces inside a container, with their addresses. A stopped container has none."""
    manager = ctx.service(GuestManager)
    manager.check_known(p.vmid, GuestType.CONTAINER)
    if manager.running(p.vmid) is None or not (guest := ctx.service(ContainerRunner).require(p.vmid)).pid:
        return []
    return await guest.cards.interfaces()


@method("POST", f"{_BASE}/status/start", permission=_POWER, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct start", "vmid"),))  # fmt: skip
async def start(ctx: Context, p: StartParameters) -> Work:
    """Start a container. Its pending changes take effect."""
    work = power.submit(ctx.service(GuestManager), _operation(ctx, Kind.START, p))

    async def run(log: TaskLog) -> None:
        with ctx.service(ContainerRunner).debugging(p.vmid) if p.debug else contextlib.nullcontext():
            await work.run(log)
        await until_installed(ctx.service(GuestManager), p.vmid, log)

    return dataclasses.replace(work, run=run)


@method("POST", f"{_BASE}/status/stop", permission=_POWER, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct stop", "vmid"),))  # fmt: skip
async def stop(ctx: Context, p: StopParameters) -> Work:
    """Kill all processes of a container at once."""
    return power_requests.end(ctx, _operation(ctx, Kind.STOP, p), overrule_shutdown=p.overrule_shutdown)


@method("POST", f"{_BASE}/status/shutdown", permission=_POWER, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct shutdown", "vmid"),))  # fmt: skip
async def shutdown(ctx: Context, p: ShutdownParameters) -> Work:
    """Ask a container's first process to shut it down, and wait until the container is off."""
    operation = dataclasses.replace(_operation(ctx, Kind.SHUTDOWN, p), timeout=p.timeout, force=p.forceStop)
    return power_requests.end(ctx, operation)


@method("POST", f"{_BASE}/status/reboot", permission=_POWER, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct reboot", "vmid"),))  # fmt: skip
async def reboot(ctx: Context, p: RebootParameters) -> Work:
    """Shut a container down and start it again, so that its pending changes take effect."""
    operation = dataclasses.replace(_operation(ctx, Kind.REBOOT, p), timeout=p.timeout)
    return power.submit(ctx.service(GuestManager), operation)


@method("POST", f"{_BASE}/status/suspend", permission=_POWER, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct suspend", "vmid"),))  # fmt: skip
async def suspend(ctx: Context, p: ContainerPath) -> Work:
    """Pause all processes of a container. They keep their memory."""
    return power.submit(ctx.service(GuestManager), _operation(ctx, Kind.SUSPEND, p))


@method("POST", f"{_BASE}/status/resume", permission=_POWER, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct resume", "vmid"),))  # fmt: skip
async def resume(ctx: Context, p: ContainerPath) -> Work:
    """Let a paused container continue."""
    return power.submit(ctx.service(GuestManager), _operation(ctx, Kind.RESUME, p))


def _operation(ctx: Context, kind: Kind, p: ContainerPath) -> Operation:
    ctx.service(GuestManager).check_known(p.vmid, GuestType.CONTAINER)
    return Operation(
        kind,
        p.vmid,
        Origin.USER,
        who=ctx.identity.name,
        skiplock=isinstance(p, _PowerParameters) and p.skiplock,
        without_quorum=isinstance(p, _EndParameters) and p.without_quorum,
    )
