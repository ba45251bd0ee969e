"""The API method that adds new Secure Boot certificates to a VM's EFI disk."""

from __future__ import annotations

from kvorum.api.declaration import Command, Context, Privilege, TaskLog, Where, Work, method
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.parameters import VmPath
from kvorum.guests.operations.vm.efi_disks import KEY, EfiDisks


@method(
    "POST", "/kvorum/nodes/{node}/qemu/{vmid}/enroll-efi-keys",
    permission=Privilege("/vms/{vmid}", "VM.Config.Disk"), where=Where.NODE, protected=True, task=True,
    commands=(Command("qm enroll-efi-keys", "vmid"),),
)  # fmt: skip
async def enroll_keys(ctx: Context, p: VmPath) -> Work:
    """Add Microsoft's Secure Boot certificates of 2023 to a stopped VM's EFI disk.

    The VM gets a new EFI disk with all its variables, and the old one is kept as an unused disk. You also
    need ``Datastore.AllocateSpace`` on the disk's storage. Suspend BitLocker first, or it asks for its
    recovery key.
    """
    disks = ctx.service(EfiDisks)
    ctx.service(GuestManager).gate.check(Operation(Kind.CONFIGURE, p.vmid, Origin.USER))
    if (volume := disks.check_enroll(p.vmid).disks[KEY].volume) is not None:
        ctx.require(f"/storage/{volume.storage}", "Datastore.AllocateSpace")

    async def run(log: TaskLog) -> None:
        await disks.enroll(p.vmid, ctx.identity.name, log.line)

    return Work("qmconfig", str(p.vmid), run)
