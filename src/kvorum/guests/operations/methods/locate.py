"""The API method that finds guests by their ids or names, so that a command works on any node."""

from __future__ import annotations

from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import Context, LoggedIn, Parameters, method
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import ApiName, GuestType
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import Registry, owners
from kvorum.guests.model.status.labels import configured_labels


class Sought(Parameters):
    guest: str = Field(min_length=1, max_length=255, description="A guest's id or name.")
    type: ApiName | None = Field(None, description="Prefer guests of this type if several have the name.")


class Location(TypedDict):
    vmid: int
    node: str
    """The node to ask about the guest. It is the called node if no online node has the guest."""


@method("GET", "/kvorum/cluster/locate", permission=LoggedIn(), protected=True)
async def locate(ctx: Context, p: Sought) -> Location:
    """Find a guest's id and node. Only the guests that you may audit count.
    The call fails for a name that no guest has, or that several have.
    """
    is_id = p.guest.isascii() and p.guest.isdigit()
    vmid = int(p.guest) if is_id else _named(ctx, p.guest, p.type)
    here = Location(vmid=vmid, node=ctx.store.node)
    owner = Registry(ctx.store).owner(vmid)
    # For a guest of an offline node, this node's error says how to start it from a replica.
    if owner is None or owner == ctx.store.node or not ctx.store.membership.is_online(owner):
        return here
    # After a rescue, a guest may still run here. 'qm stop' must then end this one, and not its successor.
    running = ctx.service(GuestManager).running(vmid)
    if (running is not None and not running.is_incoming) or not ctx.allowed(f"/vms/{vmid}", "VM.Audit"):
        return here
    return Location(vmid=vmid, node=owner)


def _named(ctx: Context, name: str, preferred: ApiName | None) -> int:
    """Returns the id of the only guest with this name. Raises ``KvorumError``."""
    guests, is_allowed = ctx.store.guests(), ctx.rights()
    # The files are read, because the published names lag behind a renaming.
    types = {
        vmid: GuestType.of_id(guests, vmid)
        for vmid, node in owners(guests).items()
        if configured_labels(ctx.store, node, vmid)[0] == name and is_allowed(f"/vms/{vmid}", "VM.Audit")
    }
    found = [vmid for vmid, type in types.items() if type.api == preferred] or list(types)
    if not found:
        raise KvorumError(f"no guest has the name '{name}'; 'pvecm guests' lists them all")
    if len(found) > 1:
        labels = ", ".join(types[vmid].label(vmid) for vmid in found)
        raise KvorumError(f"several guests have the name '{name}' ({labels}); give the id")
    return found[0]
