"""API methods that connect a terminal to a container, and read its console's log."""

from __future__ import annotations

import asyncio
import json
import os

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Context,
    Privilege,
    RootOnly,
    WebSocket,
    WebSocketHandler,
    Where,
    method,
)
from kvorum.api.tasks.attached import run_attached
from kvorum.api.tasks.consoles import (
    ConsoleOffer,
    ConsoleSettings,
    ConsoleSocketParameters,
    attach_handler,
    offer,
)
from kvorum.api.tasks.terminal import run_in_terminal
from kvorum.core import lxc_commands
from kvorum.core.guest_errors import GuestError
from kvorum.guests.container import console_log
from kvorum.guests.container.lxc.compiler import why_no_log
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.parameters import ContainerPath

_BASE = "/nodes/{node}/lxc/{vmid}"
_CONSOLE = Privilege("/vms/{vmid}", "VM.Console")


class ContainerSocketParameters(ConsoleSocketParameters, ContainerPath):
    """The parameters of the websocket for a container's console."""


class TerminalParameters(ContainerPath):
    shell: Boolean = Field(
        False,
        alias="kvorum-shell",
        description="Open root's shell, whatever 'cmode' says. This also needs VM.Config.Options.",
    )


@method("POST", f"{_BASE}/termproxy", permission=_CONSOLE, where=Where.NODE, protected=True)
async def terminal(ctx: Context, p: TerminalParameters) -> ConsoleOffer:
    """Open a console for a running container, and get the ticket and port to connect with.

    The setting `cmode` chooses a free terminal with a login, /dev/console, or root's shell without a login.
    """
    if p.shell:  # the right to set ``cmode``
        ctx.require(f"/vms/{p.vmid}", "VM.Config.Options")
    ctx.service(GuestManager).gate.check_not_paused(p.vmid)
    guest = ctx.service(ContainerRunner).require(p.vmid)
    config = guest.config
    cmode = "shell" if p.shell else config.cmode
    if {"tty": not config.ttys, "console": not config.has_console}.get(cmode):
        raise GuestError(
            f"{config.label} runs with '{config.cmode}: 0', so it has no such console; run 'pct set {p.vmid} "
            "--cmode shell'"
        )

    async def relay(socket: WebSocket) -> str:
        pid = guest.pid
        await run_in_terminal(socket, lxc_commands.console(p.vmid, cmode))
        return "" if guest.pid == pid else f"{config.label} has ended or rebooted"

    return offer(ctx, ConsoleSettings(f"/vms/{p.vmid}", relay, id=str(p.vmid)))


class _Request(msgspec.Struct):
    """What ``pct`` wants to run. It comes over the websocket, because its values may be secrets."""

    environment: dict[str, str]
    size: tuple[int, int] | None
    folder: str = "/"
    command: list[str] = []
    keep_environment: bool = False
    cmode: str = ""
    """Asks for the console instead of a command."""
    escape: str = lxc_commands.NO_ESCAPE


@method("POST", f"/kvorum{_BASE}/attach", permission=RootOnly(), where=Where.NODE, protected=True)
async def attach(ctx: Context, p: ContainerPath) -> ConsoleOffer:
    """Let 'pct exec', 'pct enter' or 'pct console' on another node into a running container."""
    ctx.service(GuestManager).gate.check_not_paused(p.vmid)
    ctx.service(ContainerRunner).require(p.vmid)

    async def relay(socket: WebSocket) -> str:
        try:
            # msgspec's own parser refuses the escapes that stand for bytes outside of UTF-8.
            request = msgspec.convert(json.loads(await socket.receive() or b""), _Request)
        except ValueError:
            raise GuestError("the client has sent no valid request") from None
        if request.cmode:
            program, *words = lxc_commands.console(p.vmid, request.cmode, request.escape)
        else:
            keep = request.keep_environment
            program, *words = lxc_commands.attach(p.vmid, request.command, keep_environment=keep)
        # LXC starts the command in the caller's folder, if the container has one with that path.
        folder = request.folder if await asyncio.to_thread(os.path.isdir, request.folder) else "/"
        command = [f"{lxc_commands.PROGRAMS}/{program}", *words]
        await run_attached(socket, command, request.environment, folder, request.size)
        return ""

    return offer(ctx, ConsoleSettings(f"/vms/{p.vmid}", relay, id=str(p.vmid), handshake=False))


@method("GET", f"{_BASE}/vncwebsocket", permission=_CONSOLE, where=Where.NODE, protected=True, websocket=True)
async def websocket(ctx: Context, p: ContainerSocketParameters) -> WebSocketHandler:
    """Connect by websocket to a console that ``termproxy`` has opened."""
    return attach_handler(ctx, p, f"/vms/{p.vmid}")


class LogParameters(ContainerPath):
    cursor: str | None = Field(
        None,
        pattern=r"^[0-9]{1,20}-[0-9]{1,9}$",
        description="Get only what follows the answer with this cursor.",
    )
    lines: int | None = Field(None, ge=0, le=1_000_000, description="Get only so many lines from the end.")


class LogAnswer(console_log.Output):
    """Plain text from a console. ``cursor`` asks for what follows. ``gap`` says that earlier text is lost."""

    running: bool


@method("GET", f"/kvorum{_BASE}/log", permission=_CONSOLE, where=Where.NODE, protected=True)
async def read_log(ctx: Context, p: LogParameters) -> LogAnswer:
    """Get the end of what a container has written to its console on this node, also after it has ended."""
    manager, runner = ctx.service(GuestManager), ctx.service(ContainerRunner)
    config, running = manager.registry.container_config(p.vmid), manager.running(p.vmid) is not None
    if setting := why_no_log(config):
        raise GuestError(f"{config.label} keeps no log because of '{setting}'; remove that, and restart it")
    output = await asyncio.to_thread(console_log.read, runner.logs.path(p.vmid), p.cursor or "", p.lines)
    return {**output, "running": running}
