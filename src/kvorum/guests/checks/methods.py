"""The API methods that set, show and remove a guest's check."""

from __future__ import annotations

import re
import shlex
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, Parameters, Privilege, Where, method
from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.plain_text import visible
from kvorum.guests.checks.probes import is_guest_address
from kvorum.guests.checks.watch import GuestChecks, is_working
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import checks
from kvorum.guests.model.checks import Check, Stored
from kvorum.guests.model.status.checks import State
from kvorum.guests.operations.parameters import ContainerPath, VmPath

_VM = "/kvorum/nodes/{node}/qemu/{vmid}/check"
_CONTAINER = "/kvorum/nodes/{node}/lxc/{vmid}/check"
_AUDIT = Privilege("/vms/{vmid}", "VM.Audit")
_OPTIONS = Privilege("/vms/{vmid}", "VM.Config.Options")
_QUOTED = re.compile(r"""\\.|'[^']*+'|"(?:\\.|[^"\\])*+(?:"|$)""")
_OPERATOR = re.compile(r"[|&;<>()]+")
_RUNS_COMMANDS = {
    GuestType.VM: ("VM.GuestAgent.Unrestricted",),
    GuestType.CONTAINER: ("VM.Console", "VM.Config.Options"),  # as for root's shell
}


class _Choice(Parameters):
    port: int | None = Field(None, ge=1, le=65535, description="The TCP port on which the service listens.")
    command: str | None = Field(
        None,
        max_length=4096,
        description="A command inside the guest that ends with status 0 while the service works, such as "
        "pg_isready. It runs without a shell. Put an argument with spaces in quotation marks.",
    )


class VmChoice(_Choice, VmPath):
    address: str | None = Field(
        None,
        max_length=45,
        description="The port's IP address. Default: those from the VM's agent, cloud-init or network.",
    )


class ContainerChoice(_Choice, ContainerPath):
    automatic: Boolean = Field(False, description="Let an application get its check by itself again.")


class CheckStatus(TypedDict):
    """A guest's check. Only those who may run commands in the guest get ``command`` and ``output``."""

    type: Literal["port", "command", "none"]
    state: NotRequired[State]
    port: NotRequired[int]
    address: NotRequired[str]
    command: NotRequired[str]
    automatic: NotRequired[bool]
    """Whether an application has got the check by itself."""
    failure: NotRequired[str]
    """Why the last try has failed."""
    output: NotRequired[str]
    """The end of what the command wrote at the last try."""
    tested: NotRequired[bool]
    """Whether the check has passed in a restore test, and so can fail the next one."""


@method("GET", _VM, permission=_AUDIT, where=Where.NODE, protected=True,
        commands=(Command("qm check status", "vmid"),))  # fmt: skip
async def vm_status(ctx: Context, p: VmPath) -> CheckStatus:
    """Get the check of the service in a VM, and its last result."""
    return _status(ctx, p.vmid, GuestType.VM)


@method("GET", _CONTAINER, permission=_AUDIT, where=Where.NODE, protected=True,
        commands=(Command("pct check status", "vmid"),))  # fmt: skip
async def container_status(ctx: Context, p: ContainerPath) -> CheckStatus:
    """Get the check of the service in a container, and its last result."""
    return _status(ctx, p.vmid, GuestType.CONTAINER)


@method("PUT", _VM, permission=_OPTIONS, where=Where.NODE, protected=True,
        commands=(Command("qm check set", "vmid"),))  # fmt: skip
async def set_for_vm(ctx: Context, p: VmChoice) -> None:
    """Check the service in a running VM by a port or a command. The check must pass now.

    A command runs through the agent, and needs VM.GuestAgent.Unrestricted. The node connects to a port at an
    address that the VM names, so that needs Sys.AccessNetwork on the node.
    """
    ctx.service(GuestManager).registry.file(p.vmid)
    if p.port:
        ctx.require(f"/nodes/{ctx.store.node}", "Sys.AccessNetwork")
    check = _chosen(ctx, p, p.vmid, GuestType.VM, p.address or "")
    if p.address and not (p.port and is_guest_address(p.address)):
        raise ParameterError({"address": "write the VM's IP address, and set 'port' too"})
    await _set(ctx, p.vmid, check)


@method("PUT", _CONTAINER, permission=_OPTIONS, where=Where.NODE, protected=True,
        commands=(Command("pct check set", "vmid"),))  # fmt: skip
async def set_for_container(ctx: Context, p: ContainerChoice) -> None:
    """Check the service in a running container by a port or a command. The check must pass now.

    A command runs as the container's root, and needs VM.Console too.
    """
    config = ctx.service(GuestManager).registry.container_config(p.vmid)
    if not p.automatic:
        await _set(ctx, p.vmid, _chosen(ctx, p, p.vmid, GuestType.CONTAINER))
        return
    if p.port or p.command:
        raise ParameterError({"automatic": "can't be used together with 'port' or 'command'"})
    if config.boots_a_system:
        raise ParameterError({"automatic": f"{config.label} is no application; set 'port' or 'command'"})
    await checks.change(
        ctx.store, p.vmid, lambda now: now if now and now.check.automatic else None, ctx.identity.name
    )


@method("DELETE", _VM, permission=_OPTIONS, where=Where.NODE, protected=True,
        commands=(Command("qm check delete", "vmid"),))  # fmt: skip
async def delete_for_vm(ctx: Context, p: VmPath) -> None:
    """Remove the check of the service in a VM."""
    ctx.service(GuestManager).registry.file(p.vmid)
    await checks.change(ctx.store, p.vmid, lambda now: None, ctx.identity.name)


@method("DELETE", _CONTAINER, permission=_OPTIONS, where=Where.NODE, protected=True,
        commands=(Command("pct check delete", "vmid"),))  # fmt: skip
async def delete_for_container(ctx: Context, p: ContainerPath) -> None:
    """Remove the check of the service in a container. An application then gets none by itself."""
    config = ctx.service(GuestManager).registry.container_config(p.vmid)
    rest = None if config.boots_a_system else Stored(Check())
    await checks.change(ctx.store, p.vmid, lambda now: rest, ctx.identity.name)


def _chosen(ctx: Context, p: _Choice, vmid: int, type: GuestType, address: str = "") -> Check:
    if p.command is not None:
        for privilege in _RUNS_COMMANDS[type]:
            ctx.require(f"/vms/{vmid}", privilege)
    if (p.port is None) == (p.command is None):
        raise ParameterError({"port": "set either 'port' or 'command'"})
    if p.command is None:
        return Check(port=p.port or 0, address=address)
    try:
        words = shlex.split(p.command)
    except ValueError:
        raise ParameterError({"command": "a quotation mark or a backslash is left open; close it"}) from None
    if not (words and words[0] and p.command.isprintable()):
        raise ParameterError({"command": "write a program and its arguments, on one line"})
    if operator := _OPERATOR.search(_QUOTED.sub("", p.command)):  # "true && false" would always pass
        raise ParameterError({"command": f"it runs without a shell; for '{operator[0]}', write: sh -c '…'"})
    return Check(command=tuple(words))


async def _set(ctx: Context, vmid: int, check: Check) -> None:
    manager = ctx.service(GuestManager)
    config, guest = manager.registry.config(vmid), manager.running(vmid)
    manager.gate.check_quorum()
    if guest is None or not is_working(manager, guest):
        raise GuestError(f"a check is tried when it is set; start or resume {config.label} first")
    if check.command and config.type is GuestType.VM:
        manager.agent(vmid)  # its error says how to get an agent
    result = await ctx.service(GuestChecks).try_and_set(vmid, check, ctx.identity.name)
    if result.failure:
        output = f" ({result.output})" if result.output else ""
        advice = "set it while the service works"
        if result.is_silence:
            advice = "name an 'address' that this node reaches, or use a command"
        name = "port" if check.port else "command"
        raise ParameterError({name: f"the check is not set, because {result.failure}{output}; {advice}"})


def _status(ctx: Context, vmid: int, type: GuestType) -> CheckStatus:
    ctx.service(GuestManager).registry.file(vmid, type)
    if not ((stored := checks.read(ctx.store, vmid)) and (check := stored.check)):
        return CheckStatus(type="none")
    status, result = ctx.service(GuestChecks).status(vmid, check)
    row = CheckStatus(type="port" if check.port else "command", state=status.state)
    if check.port:
        row["port"] = check.port
    if check.address:
        row["address"] = check.address
    if result and result.failure:
        row["failure"] = result.failure
    if check.command and all(ctx.allowed(f"/vms/{vmid}", each) for each in _RUNS_COMMANDS[type]):
        row["command"] = visible(shlex.join(check.command))
        if result and result.output:
            row["output"] = result.output
    return row | {"automatic": check.automatic, "tested": bool(stored.tested)}
