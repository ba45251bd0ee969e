"""The API methods that begin a SPICE session for a guest, and open a websocket for each SPICE channel."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.access import Authentication, SpiceTicket
from kvorum.api.declaration import (
    Anyone,
    Context,
    Privilege,
    ViewerFile,
    WebSocket,
    WebSocketHandler,
    Where,
    Work,
    method,
)
from kvorum.api.tasks import TaskRunner
from kvorum.core.errors import AuthenticationError, KvorumError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm.console.spice import SpiceSessions, relay_channel
from kvorum.guests.lifecycle.vm.console.viewer_file import SpiceConfig, spice_config
from kvorum.guests.operations.parameters import VmPath

_BASE = "/nodes/{node}/qemu/{vmid}"
_CA = "pve-root-ca.pem"


class SpiceParameters(VmPath):
    proxy: str | None = Field(
        default=None,
        max_length=255,
        pattern=r"^[A-Za-z0-9.:_\[\]-]+$",
        description=(
            "The name or address of the node whose SPICE proxy the client connects to. Default: the VM's "
            "node."
        ),
    )


class SpiceSocketParameters(VmPath):
    ticket: str = Field(
        max_length=1024, description="The ticket that 'spiceproxy' issued for the SPICE session."
    )


@method("POST", f"{_BASE}/spiceproxy", permission=Privilege("/vms/{vmid}", "VM.Console"), where=Where.NODE,
        protected=True)  # fmt: skip
async def spice(ctx: Context, p: SpiceParameters) -> ViewerFile[SpiceConfig]:
    """Begin a SPICE session for a running VM, and get the settings that a client connects with.

    With the response format ``spiceconfig``, the answer is a connection file for virt-viewer. The client must
    connect within 40 s.
    """
    manager = ctx.service(GuestManager)
    guest = manager.require_unfrozen_qemu(p.vmid)
    if not guest.config.vga.screens:
        raise GuestError(
            f"VM {p.vmid}: its display is '{guest.config.vga.type}', but SPICE needs 'vga: qxl'; set it, "
            "or use 'vncproxy'"
        )
    certificate, ca = ctx.store.read(f"nodes/{ctx.store.node}/pve-ssl.pem"), ctx.store.read(_CA)
    if certificate is None or ca is None:
        raise KvorumError(f"node '{ctx.store.node}' has no certificate of the cluster yet; try again later")
    sessions = ctx.service(SpiceSessions)
    session = sessions.begin(p.vmid, ctx.identity)
    try:
        ticket = ctx.service(Authentication).spice_ticket(SpiceTicket(p.vmid, ctx.store.node, session.id))
        title = f"VM {p.vmid} - {guest.config.name}"
        proxy = p.proxy or ctx.store.membership.address_of(ctx.store.node) or ctx.store.node
        config = spice_config(title, ticket, proxy, certificate.text, ca.text, session.password)
        work = Work("spiceproxy", str(p.vmid), lambda log: sessions.serve(session, manager, guest, log))
        ctx.service(TaskRunner).start(work, ctx.identity.name)
    except BaseException:
        sessions.end(session)
        raise
    return ViewerFile(config, f"vm-{p.vmid}.vv")


@method("GET", f"/kvorum{_BASE}/spicesocket", permission=Anyone(), where=Where.NODE, protected=True,
        websocket=True)  # fmt: skip
async def channel(ctx: Context, p: SpiceSocketParameters) -> WebSocketHandler:
    """Open a websocket for one channel of a SPICE session. The node's spiceproxy calls this method.

    The ticket identifies the session. The user who created the session must still have ``VM.Console`` on the
    VM. The SPICE client must send the session's password over the channel.
    """
    ticket = ctx.service(Authentication).spice_ticket_of(p.ticket)
    if ticket is None or (ticket.vmid, ticket.node) != (p.vmid, ctx.store.node.lower()):
        raise AuthenticationError("permission denied - invalid SPICE ticket")
    manager, session = ctx.service(GuestManager), ctx.service(SpiceSessions).find(ticket.session, p.vmid)
    if not ctx.authority.allowed(session.identity, f"/vms/{p.vmid}", "VM.Console"):
        raise PermissionDenied(f"Permission check failed (/vms/{p.vmid}, VM.Console)")
    guest = manager.require_unfrozen_qemu(p.vmid)

    async def relay(socket: WebSocket) -> None:
        if reason := await relay_channel(socket, manager, guest, session):
            raise KvorumError(reason)

    return relay
