"""Gives access to a guest's display, serial ports, keyboard and QEMU monitor, and takes screenshots."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Download,
    Privilege,
    WebSocket,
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
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm.console import SerialPorts
from kvorum.guests.operations.parameters import SkipLock, VmPath

_BASE = "/nodes/{node}/qemu/{vmid}"
_CONSOLE = Privilege("/vms/{vmid}", "VM.Console")
_CA = "pve-root-ca.pem"


class KeyParameters(VmPath):
    key: str = Field(description="The key or key combination, such as ctrl-alt-delete.")
    skiplock: SkipLock = False


class MonitorParameters(VmPath):
    command: str = Field(description="A command of QEMU's human monitor, such as 'info block'.")


class DisplayParameters(VmPath):
    websocket: Boolean = Field(default=True, description="Has no effect: consoles always use a websocket.")
    generate_password: Boolean = Field(
        default=False,
        alias="generate-password",
        description="Generate a VNC password. By default, the console's ticket is the password.",
    )


class DisplayOffer(TypedDict):
    """The data that a client needs to connect to a guest's display."""

    port: int
    ticket: str
    upid: str
    user: str
    cert: str
    password: NotRequired[str]


class TerminalParameters(VmPath):
    serial: Literal["serial0", "serial1", "serial2", "serial3"] | None = Field(
        default=None, description="The serial port. Default: the first one."
    )


class GuestSocketParameters(ConsoleSocketParameters, VmPath):
    """The parameters of the websocket for a guest's console."""


class PreviewParameters(VmPath):
    time: int | None = Field(None, description="Has no effect. A new value makes a browser load the picture.")


class Picture(TypedDict):
    """The API's answer to a screenshot request: the path of the image file on the guest's node.

    A client that asks for the response format ``png`` gets the image itself instead.
    """

    filename: str


@method("POST", f"{_BASE}/vncproxy", permission=_CONSOLE, where=Where.NODE, protected=True,
        commands=(Command("qm vncproxy", "vmid", output="console"),))  # fmt: skip
async def display(ctx: Context, p: DisplayParameters) -> DisplayOffer:
    """Open a console for a running VM's display, and get the ticket and port to connect with.

    The client opens a websocket with the ticket, and then speaks VNC's protocol (RFB). By default, the client
    may skip VNC authentication, or use the ticket's first eight characters as the password. With
    ``generate-password``, the client must use the generated password.
    """
    from kvorum.guests.lifecycle.vm.console import display, rfb

    manager = ctx.service(GuestManager)
    guest = manager.require_unfrozen_qemu(p.vmid)
    vga_type = guest.config.vga.type
    if vga_type.startswith("serial"):
        raise GuestError(f"VM {p.vmid}: its display is {vga_type}; use 'termproxy'")
    password = rfb.new_password() if p.generate_password else ""

    async def relay(socket: WebSocket) -> str:
        secret = password or console["ticket"]
        return await display.relay_vnc(socket, manager, guest, secret, password_required=p.generate_password)

    console = offer(ctx, ConsoleSettings(_path(p.vmid), relay, id=str(p.vmid), handshake=False))
    ca = ctx.store.read(_CA)
    answer = DisplayOffer(
        port=console["port"],
        ticket=console["ticket"],
        upid=console["upid"],
        user=console["user"],
        cert="" if ca is None else ca.text,
    )
    if password:
        answer["password"] = password
    return answer


@method("POST", f"{_BASE}/termproxy", permission=_CONSOLE, where=Where.NODE, protected=True,
        commands=(Command("qm terminal", "vmid", output="console"),))  # fmt: skip
async def terminal(ctx: Context, p: TerminalParameters) -> ConsoleOffer:
    """Open a console for a running VM's serial port, and get the ticket and port to connect with."""
    guest, ports = ctx.service(GuestManager).require_unfrozen_qemu(p.vmid), ctx.service(SerialPorts)
    sockets = sorted(key for key, value in guest.config.serials.items() if value == "socket")
    if not sockets:
        raise GuestError(
            f"VM {p.vmid} has no serial port; set 'serial0: socket', then stop the VM and start it again"
        ).because(ErrorCode.NO_SERIAL_PORT, vmid=p.vmid)
    port = p.serial or sockets[0]
    if port not in sockets:
        raise ParameterError({"serial": f"VM {p.vmid} has no '{port}'; it has {', '.join(sockets)}"})
    settings = ConsoleSettings(_path(p.vmid), lambda socket: ports.relay(socket, guest, port), id=str(p.vmid))
    return offer(ctx, settings)


@method("GET", f"{_BASE}/vncwebsocket", permission=_CONSOLE, where=Where.NODE, protected=True, websocket=True)
async def websocket(ctx: Context, p: GuestSocketParameters) -> WebSocketHandler:
    """Connect by websocket to a console that ``vncproxy`` or ``termproxy`` has opened."""
    return attach_handler(ctx, p, _path(p.vmid))


@method("GET", f"/kvorum{_BASE}/screenshot", permission=_CONSOLE, where=Where.NODE, protected=True)
async def screenshot(ctx: Context, p: VmPath) -> Download[Picture]:
    """Take a screenshot of a running VM's display, as a PNG image."""
    from kvorum.guests.lifecycle.vm.console import display

    manager = ctx.service(GuestManager)
    guest = manager.require_unfrozen_qemu(p.vmid)
    file = manager.starter.files.path(p.vmid, "png")
    await display.write_screenshot(guest, file)
    return Download(file, "image/png", f"vm-{p.vmid}.png", Picture(filename=str(file)))


@method("GET", f"/kvorum{_BASE}/preview", permission=_CONSOLE, where=Where.NODE, protected=True)
async def preview(ctx: Context, p: PreviewParameters) -> Download[Picture]:
    """Get a small picture of a running VM's display, as a PNG image.

    The picture is at most 800 pixels wide and high, and at most two seconds old unless the VM is paused. It
    disturbs the VM less than a screenshot does.
    """
    from kvorum.guests.lifecycle.vm.console.preview import write_preview

    manager = ctx.service(GuestManager)
    guest = manager.require_unfrozen_qemu(p.vmid)
    file = manager.starter.files.path(p.vmid, "preview.png")
    await write_preview(guest, file)
    return Download(file, "image/png", f"vm-{p.vmid}.png", Picture(filename=str(file)))


@method("PUT", f"{_BASE}/sendkey", permission=_CONSOLE, where=Where.NODE,
        protected=True, commands=(Command("qm sendkey", "vmid", "key"),))  # fmt: skip
async def sendkey(ctx: Context, p: KeyParameters) -> None:
    """Press a key or a combination of keys, such as ``ctrl-alt-delete``, on a VM's keyboard."""
    ctx.service(GuestManager).registry.vm_config(p.vmid)  # raises if the VM does not exist
    keys = [{"type": "qcode", "data": name} for name in p.key.split("-") if name]
    await ctx.service(GuestManager).require_unfrozen_qemu(p.vmid).monitor.execute("send-key", {"keys": keys})


@method("POST", f"{_BASE}/monitor", where=Where.NODE, protected=True,
        permission=Privilege("/vms/{vmid}", "Sys.Audit", "Sys.Modify", any_of=True))  # fmt: skip
async def monitor(ctx: Context, p: MonitorParameters) -> str:
    """Run a command in the QEMU monitor of a VM, and get its output as text.

    Without `Sys.Modify`, only `info` and `help` are allowed.
    """
    word = p.command.split()[:1]
    if word not in (["info"], ["help"]):
        ctx.require(f"/vms/{p.vmid}", "Sys.Modify")
    guest = ctx.service(GuestManager).require_unfrozen_qemu(p.vmid)
    return str(await guest.monitor.execute("human-monitor-command", {"command-line": p.command}))


def _path(vmid: int) -> str:
    return f"/vms/{vmid}"
