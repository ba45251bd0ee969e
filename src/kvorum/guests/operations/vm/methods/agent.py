"""API methods that use the guest agent to get information, run programs, and manage files and passwords.

They also freeze, thaw and trim the guest's file systems.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
import contextlib
import time
from collections.abc import AsyncIterator, Mapping
from typing import Annotated

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Fields,
    JsonBoolean,
    LoggedIn,
    Privilege,
    RootOnly,
    Where,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import AgentAbsent, GuestError
from kvorum.core.reconciler import until
from kvorum.core.waiting import until_first
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Origin
from kvorum.guests.operations.parameters import VmPath
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.agent import AgentChannel

Answer = dict[str, object]
_BASE = "/nodes/{node}/qemu/{vmid}/agent"
_VM = "/vms/{vmid}"
_UNRESTRICTED = "VM.GuestAgent.Unrestricted"
_READ_BYTES = 16 << 20
_CHUNK_BYTES = 1 << 20
_READ_S = 300.0
_FREEZE_S = 600.0
_POLL_S = 0.2
_RIGHTS = {"audit": "VM.GuestAgent.Audit", "files": "VM.GuestAgent.FileSystemMgmt", "power": "VM.PowerMgmt"}
_COMMANDS: Mapping[str, tuple[str, str, str]] = {
    "fsfreeze-freeze": ("POST", "files", "Block writes to the guest's file systems until they are thawed."),
    "fsfreeze-status": ("POST", "audit files", "Tell whether the guest's file systems are frozen."),
    "fsfreeze-thaw": ("POST", "files", "Let the guest write to its frozen file systems again."),
    "fstrim": ("POST", "files", "Discard the blocks that the guest's file systems don't use."),
    "get-fsinfo": ("GET", "audit", "List the file systems that the guest has mounted."),
    "get-host-name": ("GET", "audit", "Get the guest's host name."),
    "get-memory-block-info": ("GET", "audit", "Get the size of the guest's memory blocks."),
    "get-memory-blocks": ("GET", "audit", "List the guest's memory blocks and their states."),
    "get-osinfo": ("GET", "audit", "Get the name and version of the guest's operating system."),
    "get-time": ("GET", "audit", "Get the guest's time in nanoseconds since 1970."),
    "get-timezone": ("GET", "audit", "Get the guest's time zone."),
    "get-users": ("GET", "audit", "List the users who are logged in to the guest."),
    "get-vcpus": ("GET", "audit", "List the vCPUs as the guest sees them."),
    "info": ("GET", "audit", "Get the guest agent's version and the commands that it supports."),
    "network-get-interfaces": ("GET", "audit", "List the guest's network interfaces and their addresses."),
    "ping": ("POST", "audit", "Check whether the guest agent answers."),
    "shutdown": ("POST", "power", "Ask the guest agent to shut the guest down."),
    "suspend-disk": ("POST", "power", "Ask the guest to suspend itself to its own disk."),
    "suspend-hybrid": ("POST", "power", "Ask the guest to suspend itself to memory and to its disk."),
    "suspend-ram": ("POST", "power", "Ask the guest to suspend itself to memory."),
}
_WITHOUT_ANSWER = frozenset({"shutdown", "suspend-disk", "suspend-hybrid", "suspend-ram"})

_POWER_EVENTS = ("SUSPEND", "SUSPEND_DISK", "SHUTDOWN")


class CommandParameters(VmPath):
    command: str = Field(description="The name of the agent's command, such as 'ping'.")


class ExecParameters(VmPath):
    command: list[str] = Field(
        min_length=1, description="The program to run in the guest, followed by its arguments."
    )
    input_data: str | None = Field(
        default=None,
        alias="input-data",
        max_length=65536,
        description="The text that the program gets on its standard input.",
    )


class RunParameters(ExecParameters):
    timeout: int = Field(
        default=30,
        ge=0,
        le=3600,
        description="How long to wait for the program to exit, in seconds. 0: no limit.",
    )
    synchronous: Boolean = Field(True, description="Wait for the program to exit, and return its output.")


class PidParameters(VmPath):
    pid: int = Field(description="The process id that 'exec' returned.")


class ReadParameters(VmPath):
    file: str = Field(description="The file's path in the guest.")
    count: int = Field(
        default=_READ_BYTES, ge=1, le=_READ_BYTES, description="The maximum number of bytes to read."
    )
    offset: int = Field(default=0, ge=0, description="The number of bytes to skip at the start of the file.")
    decode: Boolean = Field(True, description="Return the content as text. With 0, return it in base64.")


class WriteParameters(VmPath):
    file: str = Field(description="The file's path in the guest.")
    content: str = Field(max_length=61440, description="The new content of the file.")
    encode: Boolean = Field(True, description="Take 'content' as text. Pass 0 if it is in base64.")


class PasswordParameters(VmPath):
    username: str = Field(description="The name of the user in the guest.")
    password: str = Field(
        min_length=5,
        max_length=1024,
        json_schema_extra={"ask": "Enter new password: ", "ask_again": "Retype new password: "},
        description="The user's new password, or its hash with 'crypted'.",
    )
    crypted: Boolean = Field(False, description="Tell the guest agent that 'password' is already a hash.")


async def _ask(
    ctx: Context, vmid: int, command: str, arguments: Mapping[str, object] | None = None
) -> object:
    manager = ctx.service(GuestManager)
    manager.gate.check_not_paused(vmid)
    agent = manager.agent(vmid)
    deadline_s = _FREEZE_S if command in ("fsfreeze-freeze", "fsfreeze-thaw", "fstrim") else 10.0
    try:
        return await agent.execute(f"guest-{command}", arguments, deadline_s=deadline_s)
    except AgentAbsent:
        raise
    except GuestError:
        if command == "fsfreeze-freeze":  # the freeze may have partly succeeded, or may still complete
            with contextlib.suppress(GuestError):
                await agent.execute("guest-fsfreeze-thaw")
        raise


async def _run_command(ctx: Context, vmid: int, command: str) -> Answer:
    manager = ctx.service(GuestManager)
    manager.gate.check_not_paused(vmid)
    if command in _WITHOUT_ANSWER:
        await _send_power_command(manager.agent(vmid), manager.require_qemu(vmid), f"guest-{command}")
        return {"result": {}}
    if command == "fstrim":
        async with manager.passing_trims(vmid, Origin.USER):
            return {"result": await _ask(ctx, vmid, command)}
    return {"result": _with_json_booleans(await _ask(ctx, vmid, command))}


def _with_json_booleans(value: object) -> object:
    """Returns an agent's answer with booleans that reach the client as the agent has sent them."""
    if isinstance(value, dict):
        return {key: _with_json_booleans(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_json_booleans(item) for item in value]
    return JsonBoolean(value) if isinstance(value, bool) else value


async def _send_power_command(agent: AgentChannel, guest: RunningGuest, command: str) -> None:
    """Send the agent a command that suspends or shuts down the guest.

    The agent does not confirm success. So this function waits a few seconds for an error from the agent, or
    for a power event from QEMU. Raises ``GuestError`` if the agent is unreachable or refuses the command.
    """
    async with guest.monitor.listen(*_POWER_EVENTS) as events:
        sending, power_event = (
            asyncio.create_task(agent.execute_without_reply(command)),
            asyncio.create_task(events.next()),
        )
        if sending in await until_first(sending, power_event):
            sending.result()


_Address = Annotated[Answer, Fields({"ip-address": str, "ip-address-type": str | None, "prefix": int | None})]
_Interface = Annotated[
    Answer,
    Fields(
        {"name": str, "hardware-address": str | None, "ip-addresses": list[_Address] | None}, others=object
    ),
]
_PLUGGABLE = {"online": JsonBoolean, "can-offline": JsonBoolean | None}
_Cpu = Annotated[Answer, Fields({"logical-id": int, **_PLUGGABLE}, others=object)]
_MemoryBlock = Annotated[Answer, Fields({"phys-index": int, **_PLUGGABLE}, others=object)]
_Command = Annotated[
    Answer, Fields({"name": str, "enabled": JsonBoolean, "success-response": JsonBoolean}, others=object)
]
_Info = Annotated[Answer, Fields({"version": str, "supported_commands": list[_Command]}, others=object)]
_RESULTS = {
    "get-memory-blocks": Annotated[Answer, Fields({"result": list[_MemoryBlock]})],
    "get-vcpus": Annotated[Answer, Fields({"result": list[_Cpu]})],
    "info": Annotated[Answer, Fields({"result": _Info})],
    "network-get-interfaces": Annotated[Answer, Fields({"result": list[_Interface]})],
}
"""The answers whose fields are declared (QEMU Guest Agent Protocol Reference). Guests may add more."""

ProgramStatus = Annotated[
    Answer,
    Fields(
        {
            "exited": bool,
            "exitcode": int | None,
            "signal": int | None,
            "out-data": str | None,
            "err-data": str | None,
            "out-truncated": bool | None,
            "err-truncated": JsonBoolean | None,
        }
    ),
]
"""A program's state and output. Clients expect different types in the two ``truncated`` fields."""
FileContent = Annotated[Answer, Fields({"content": str, "bytes-read": int, "truncated": JsonBoolean | None})]


def _declare(command: str, verb: str, rights: str, text: str) -> None:
    async def ask(ctx: Context, p: VmPath) -> Answer:
        return await _run_command(ctx, p.vmid, command)

    ask.__name__, ask.__doc__ = command.replace("-", "_"), text
    ask.__annotations__["return"] = _RESULTS.get(command, Answer)
    privileges = (*(_RIGHTS[name] for name in rights.split()), _UNRESTRICTED)
    method(verb, f"{_BASE}/{command}", permission=Privilege(_VM, *privileges, any_of=True), where=Where.NODE,
           protected=True)(ask)  # fmt: skip


for _command, (_verb, _rights, _text) in _COMMANDS.items():
    _declare(_command, _verb, _rights, _text)


@method("GET", _BASE, permission=LoggedIn())
async def directory(ctx: Context, p: VmPath) -> list[Answer]:
    """List the commands of the guest agent."""
    others = ("exec", "exec-status", "file-read", "file-write", "set-user-password")
    return [{"name": name} for name in sorted((*_COMMANDS, *others))]


@method("POST", _BASE, permission=Privilege(_VM, _UNRESTRICTED, any_of=True),
        where=Where.NODE, protected=True,
        commands=(Command("qm guest cmd", "vmid", "command", aliases=("qm agent",)),))  # fmt: skip
async def ask(ctx: Context, p: CommandParameters) -> Answer:
    """Send the guest agent a command that has no arguments, such as ``ping`` or ``get-osinfo``."""
    if p.command not in _COMMANDS:
        raise ParameterError({"command": f"'{p.command}' is none of {', '.join(sorted(_COMMANDS))}"})
    return await _run_command(ctx, p.vmid, p.command)


@method("POST", f"{_BASE}/exec", permission=Privilege(_VM, _UNRESTRICTED), where=Where.NODE, protected=True)
async def execute(ctx: Context, p: ExecParameters) -> Answer:
    """Start a program in the guest without waiting for it. Returns its pid, for `exec-status`."""
    return {"pid": await _start_program(ctx, p.vmid, p.command, p.input_data)}


@method("GET", f"{_BASE}/exec-status", permission=Privilege(_VM, _UNRESTRICTED),
        where=Where.NODE, protected=True,
        commands=(Command("qm guest exec-status", "vmid", "pid"),))  # fmt: skip
async def execute_status(ctx: Context, p: PidParameters) -> ProgramStatus:
    """Check whether a program in the guest has ended. If so, get its exit code and output."""
    return await _status(ctx, p.vmid, p.pid)


@method("POST", "/kvorum/nodes/{node}/qemu/{vmid}/guest-exec", permission=RootOnly(), where=Where.NODE,
        protected=True, commands=(Command("qm guest exec", "vmid", "command..."),))  # fmt: skip
async def run(ctx: Context, p: RunParameters) -> Answer:
    """Run a program in the guest, and get its exit code and output.

    If the program is still running after ``timeout`` seconds, it continues, and you get its pid instead.
    """
    pid = await _start_program(ctx, p.vmid, p.command, p.input_data)
    if not p.synchronous:
        return {"pid": pid}

    async def result() -> Answer | None:
        status = await _status(ctx, p.vmid, pid)
        return status if status.get("exited") else None

    try:
        async with asyncio.timeout(p.timeout or None):
            return await until(result, every_s=_POLL_S)  # the agent does not report when a program ends
    except TimeoutError:
        return {"pid": pid, "exited": False}


@method("GET", f"{_BASE}/file-read",
        permission=Privilege(_VM, "VM.GuestAgent.FileRead", _UNRESTRICTED, any_of=True),
        where=Where.NODE, protected=True)  # fmt: skip
async def file_read(ctx: Context, p: ReadParameters) -> FileContent:
    """Read up to 16 MiB of a file in the guest."""
    async with _open_file(ctx, p.vmid, p.file, "r") as handle:
        if p.offset:
            await _ask(ctx, p.vmid, "file-seek", {"handle": handle, "offset": p.offset, "whence": "set"})
        content, at_eof, ends_at = bytearray(), False, time.monotonic() + _READ_S
        while not at_eof and len(content) < p.count:
            if time.monotonic() > ends_at:
                raise GuestError(f"the guest agent did not send the file within {_READ_S:g} s; lower 'count'")
            chunk_size = min(_CHUNK_BYTES, p.count - len(content))
            part = _mapping(await _ask(ctx, p.vmid, "file-read", {"handle": handle, "count": chunk_size}))
            content += (chunk := _decoded(part.get("buf-b64"))[:chunk_size])
            at_eof = bool(part.get("eof")) or not chunk
    text = content.decode(errors="replace") if p.decode else base64.b64encode(content).decode()
    return {
        "content": text,
        "bytes-read": len(content),
        **({} if at_eof else {"truncated": JsonBoolean.TRUE}),
    }


@method("POST", f"{_BASE}/file-write", where=Where.NODE, protected=True,
        permission=Privilege(_VM, "VM.GuestAgent.FileWrite", _UNRESTRICTED, any_of=True))  # fmt: skip
async def file_write(ctx: Context, p: WriteParameters) -> None:
    """Create or overwrite a file in the guest. With ``encode=0``, give the content in base64."""
    content = base64.b64encode(p.content.encode()).decode() if p.encode else p.content
    async with _open_file(ctx, p.vmid, p.file, "wb") as handle:
        await _ask(ctx, p.vmid, "file-write", {"handle": handle, "buf-b64": content})


@method("POST", f"{_BASE}/set-user-password", permission=Privilege(_VM, _UNRESTRICTED), where=Where.NODE,
        protected=True, commands=(Command("qm guest passwd", "vmid", "username"),))  # fmt: skip
async def set_user_password(ctx: Context, p: PasswordParameters) -> Answer:
    """Set the password of a user account inside the guest, through the guest agent."""
    encoded = base64.b64encode(p.password.encode()).decode()
    arguments = {"username": p.username, "password": encoded, "crypted": p.crypted}
    return {"result": await _ask(ctx, p.vmid, "set-user-password", arguments)}


@contextlib.asynccontextmanager
async def _open_file(ctx: Context, vmid: int, path: str, mode: str) -> AsyncIterator[object]:
    """Open a file in the guest for the duration of the block, and yield its handle."""
    handle = await _ask(ctx, vmid, "file-open", {"path": path, "mode": mode})
    written = False
    try:
        yield handle
        written = mode != "r"
    finally:
        try:
            await _ask(ctx, vmid, "file-close", {"handle": handle})
        except GuestError:
            # The agent sometimes reports a failed write only when it closes the file.
            if written:
                raise


async def _start_program(ctx: Context, vmid: int, command: list[str], input_data: str | None) -> int:
    arguments: dict[str, object] = {"path": command[0], "arg": command[1:], "capture-output": True}
    if input_data is not None:
        arguments["input-data"] = base64.b64encode(input_data.encode()).decode()
    pid = _mapping(await _ask(ctx, vmid, "exec", arguments)).get("pid")
    if not isinstance(pid, int):
        raise GuestError("the guest agent returned no process id for the command")
    return pid


async def _status(ctx: Context, vmid: int, pid: int) -> ProgramStatus:
    status = _mapping(await _ask(ctx, vmid, "exec-status", {"pid": pid}))
    result: Answer = {key: status[key] for key in ("exited", "exitcode", "signal") if key in status}
    for key, truncated in (("out", True), ("err", JsonBoolean.TRUE)):
        if f"{key}-data" in status:
            result[f"{key}-data"] = _decoded(status[f"{key}-data"]).decode(errors="replace")
        if status.get(f"{key}-truncated"):
            result[f"{key}-truncated"] = truncated
    return result


def _mapping(value: object) -> Answer:
    if not isinstance(value, dict):
        raise GuestError("the guest agent returned an invalid answer")
    return value


def _decoded(value: object) -> bytes:
    try:
        return base64.b64decode(str(value or ""))
    except binascii.Error as error:
        raise GuestError("the guest agent returned data that is not valid base64") from error
