"""The API method that tells how a guest's unused disks were last attached."""

from __future__ import annotations

from kvorum.api.declaration import Context, Parameters, Privilege, Vmid, method
from kvorum.core.errors import KvorumError
from kvorum.guests.model import detached_disks
from kvorum.guests.model.configs import parse_config


class OfGuest(Parameters):
    vmid: Vmid


@method("GET", "/kvorum/guests/{vmid}/detached-disks", permission=Privilege("/vms/{vmid}", "VM.Audit"))
async def detached(ctx: Context, p: OfGuest) -> dict[str, detached_disks.Drive]:
    """List the key and the options that each unused disk of a guest had before it was detached."""
    if (file := ctx.store.read(ctx.store.guests().get(str(p.vmid), ""))) is None:
        raise KvorumError(f"guest {p.vmid} does not exist")
    return detached_disks.of_unused(ctx.store, parse_config(p.vmid, file.text, file.path))
