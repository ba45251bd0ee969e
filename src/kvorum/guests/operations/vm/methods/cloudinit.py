"""Shows a guest's current and pending cloud-init settings, and updates its cloud-init drive."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from kvorum.api.declaration import Command, Context, Privilege, Where, method
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.pending import Row
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.vm_config import cloud
from kvorum.guests.operations.parameters import VmPath
from kvorum.guests.operations.vm.methods.configuration import changes_of
from kvorum.guests.vm.cloudinit.drive import CloudInit, pending_rows
from kvorum.storage import Storages

_PATH = "/nodes/{node}/qemu/{vmid}/cloudinit"
_AUDIT = Privilege("/vms/{vmid}", "VM.Audit")


class DumpParameters(VmPath):
    type: Literal["user", "network", "meta"] = Field(description="Which of cloud-init's three files to get.")


@method("GET", _PATH, permission=_AUDIT, where=Where.NODE,
        commands=(Command("qm cloudinit pending", "vmid", output="qm_pending"),))  # fmt: skip
async def read_pending(ctx: Context, p: VmPath) -> list[Row]:
    """List the settings on a VM's cloud-init drive, together with any pending changes."""
    return pending_rows(Registry(ctx.store).vm_config(p.vmid))


@method("PUT", _PATH, permission=Privilege("/vms/{vmid}", "VM.Config.Cloudinit"), where=Where.NODE,
        protected=True, commands=(Command("qm cloudinit update", "vmid"),))  # fmt: skip
async def update(ctx: Context, p: VmPath) -> None:
    """Write a VM's current settings to its cloud-init drive, even while the VM runs."""
    await changes_of(ctx).renew_cloudinit(p.vmid, who=ctx.identity.name)


@method("GET", f"{_PATH}/dump", permission=_AUDIT, where=Where.NODE, protected=True,
        commands=(Command("qm cloudinit dump", "vmid", "type", output="text"),))  # fmt: skip
async def dump(ctx: Context, p: DumpParameters) -> str:
    """Get one of the cloud-init files that are generated from a VM's settings.

    The password and its hash are masked. If ``cicustom`` names a custom file for the requested ``type``, you
    get that file instead. It may hold secrets, so it needs Datastore.Allocate on its storage.
    """
    config = ctx.service(GuestManager).registry.vm_config(p.vmid)
    if snippet := cloud.custom(config.text("cicustom")).get(p.type):
        ctx.require(f"/storage/{snippet.storage}", "Datastore.Allocate")
    return (await CloudInit(ctx.service(Storages), ctx.store).shown(config))[p.type]
