"""Defines the API methods of a migration's target node. The source node calls them.

``migration.target`` does the work.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec
from pydantic import Field

from kvorum.api.declaration import Context, NodeOnly, Where, method
from kvorum.core.guest_errors import GuestError
from kvorum.core.recovery import DaemonLog
from kvorum.guests.container.obstacles import missing_files
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.migration.request import Change, Request
from kvorum.guests.operations.parameters import GuestPath
from kvorum.guests.operations.restarts import start_here

if TYPE_CHECKING:
    from kvorum.guests.operations.migration.target import Incoming

_INCOMING = "/kvorum/nodes/{node}/incoming/{vmid}"


class RequestParameters(GuestPath):
    request: str = Field(description="The source node's description of the migration, as JSON.")


class TokenParameters(GuestPath):
    token: str = Field(description="The token that identifies the migration, as sent in its request.")


class ChangeParameters(TokenParameters):
    change: str = Field(description="What to do to one of the guest's volumes, as JSON.")


def _incoming(ctx: Context) -> Incoming:
    from kvorum.guests.operations.migration.target import Incoming  # lazy: pveproxy does not need it

    return ctx.service(Incoming)


@method("POST", f"{_INCOMING}/check", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_check(ctx: Context, p: RequestParameters) -> list[str]:
    """List all reasons why a guest can't migrate to this node."""
    return await _incoming(ctx).check(_request(p))


@method("POST", f"{_INCOMING}/prepare", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_prepare(ctx: Context, p: RequestParameters) -> dict[str, object]:
    """Prepare this node for a migration: create disks, and start a QEMU that waits for the guest."""
    answer: dict[str, object] = msgspec.to_builtins(await _incoming(ctx).prepare(_request(p)))
    return answer


@method("POST", f"{_INCOMING}/change", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_change(ctx: Context, p: ChangeParameters) -> dict[str, object]:
    """Get a volume of a migrating guest ready for the data of its next snapshot."""
    try:
        change = msgspec.json.decode(p.change, type=Change)
    except msgspec.MsgspecError as error:
        raise GuestError(
            f"{Registry(ctx.store).label(p.vmid)}: the request of the other node is invalid: {error}"
        ) from error
    answer: dict[str, object] = msgspec.to_builtins(await _incoming(ctx).change(p.vmid, p.token, change))
    return answer


@method("POST", f"{_INCOMING}/listen", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_listen(ctx: Context, p: TokenParameters) -> dict[str, object]:
    """Start the QEMU that waits for a migrating guest, after its snapshots have arrived."""
    answer: dict[str, object] = msgspec.to_builtins(await _incoming(ctx).listen(p.vmid, p.token))
    return answer


@method("POST", f"{_INCOMING}/space", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_space(ctx: Context, p: TokenParameters) -> dict[str, object]:
    """Get the free space of the thin storages that receive a migrating guest's disks."""
    answer: dict[str, object] = msgspec.to_builtins(await _incoming(ctx).space(p.vmid, p.token))
    return answer


@method("POST", f"{_INCOMING}/resume", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_resume(ctx: Context, p: TokenParameters) -> None:
    """Resume the guest on this node after its migration has been committed."""
    await _incoming(ctx).resume(p.vmid, p.token)


@method("POST", f"{_INCOMING}/abort", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_abort(ctx: Context, p: TokenParameters) -> None:
    """Cancel an incoming migration, and remove what was created for it."""
    await _incoming(ctx).abort(p.vmid, p.token)


@method("POST", f"{_INCOMING}/files", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_files(ctx: Context, p: GuestPath) -> None:
    """Check that this node has a container's folders and devices, before the container is shut down."""
    file = ctx.service(GuestManager).registry.find_file(p.vmid)
    if file is not None:
        files = missing_files(ContainerConfig.parse(p.vmid, file.text, file.path).applied())
        if missing := await asyncio.to_thread(next, files, ""):
            raise GuestError(f"CT {p.vmid} would not start on node '{ctx.store.node}': {missing}")


@method("POST", f"{_INCOMING}/start", permission=NodeOnly(), where=Where.NODE, protected=True)
async def incoming_start(ctx: Context, p: GuestPath) -> None:
    """Start a container that was shut down for its migration to this node."""
    await start_here(ctx.service(GuestManager), p.vmid, DaemonLog())


def _request(p: RequestParameters) -> Request:
    try:
        request = msgspec.json.decode(p.request, type=Request)
    except msgspec.MsgspecError as error:
        raise GuestError(f"VM {p.vmid}: the request of the other node is invalid: {error}") from error
    if request.vmid != p.vmid:
        raise GuestError(f"VM {p.vmid}: the other node's request is about VM {request.vmid}")
    return request
