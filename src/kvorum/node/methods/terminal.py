"""The API methods for a node's shell: ``termproxy`` requests it, and ``vncwebsocket`` connects to it."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Context,
    NodeName,
    Parameters,
    Privilege,
    WebSocketHandler,
    Where,
    method,
)
from kvorum.api.tasks.consoles import (
    ConsoleOffer,
    ConsoleSettings,
    ConsoleSocketParameters,
    attach_handler,
    offer,
)
from kvorum.core.errors import NotImplementedHere, ParameterError
from kvorum.node.terminal import shell

_CONSOLE = Privilege("/nodes/{node}", "Sys.Console")


class ShellParameters(Parameters):
    node: NodeName
    cmd: Literal["ceph_install", "login", "upgrade"] = Field(
        "login", description="The program to run. Only 'login' is supported."
    )
    cmd_opts: str = Field("", alias="cmd-opts", description="Not supported: login has no options.")


class SocketParameters(ConsoleSocketParameters):
    node: NodeName


@method("POST", "/nodes/{node}/termproxy", permission=_CONSOLE, where=Where.NODE, protected=True)
async def terminal(ctx: Context, p: ShellParameters) -> ConsoleOffer:
    """Request a shell on the node. Connect to it with ``vncwebsocket``."""
    if p.cmd != "login":
        raise ParameterError({"cmd": f"'{p.cmd}' is not supported; use 'login'"})
    if p.cmd_opts:
        raise ParameterError({"cmd-opts": "the command 'login' takes no options"})
    user = ctx.identity.name
    return offer(ctx, ConsoleSettings(_path(p.node), lambda socket: shell(socket, user), task="vncshell"))


class VncShellParameters(ShellParameters):
    height: int | None = Field(None, ge=16, le=2160, description="Has no effect.")
    width: int | None = Field(None, ge=16, le=4096, description="Has no effect.")
    websocket: Boolean | None = Field(None, description="Has no effect.")


class SpiceShellParameters(ShellParameters):
    proxy: str | None = Field(None, max_length=255, description="Has no effect.")


@method("POST", "/nodes/{node}/vncshell", permission=_CONSOLE, where=Where.NODE, protected=True)
async def vnc_shell(ctx: Context, p: VncShellParameters) -> ConsoleOffer:
    """Always fails, because Kvorum has no node shell over VNC. Use ``termproxy`` instead."""
    raise _unsupported_error("VNC", p.node)


@method("POST", "/nodes/{node}/spiceshell", permission=_CONSOLE, where=Where.NODE, protected=True)
async def spice_shell(ctx: Context, p: SpiceShellParameters) -> ConsoleOffer:
    """Always fails, because Kvorum has no node shell over SPICE. Use ``termproxy`` instead."""
    raise _unsupported_error("SPICE", p.node)


def _unsupported_error(kind: str, node: str) -> NotImplementedHere:
    return NotImplementedHere(
        f"a node has no shell over {kind}; use POST /nodes/{node}/termproxy, a terminal over a websocket"
    )


@method(
    "GET", "/nodes/{node}/vncwebsocket", permission=_CONSOLE, where=Where.NODE, protected=True, websocket=True
)
async def websocket(ctx: Context, p: SocketParameters) -> WebSocketHandler:
    """Open the websocket of a shell that was requested with ``termproxy``."""
    return attach_handler(ctx, p, _path(p.node))


def _path(node: str) -> str:
    return f"/nodes/{node}"
