"""API methods that move, resize, import and unlink the disks of a guest."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Privilege,
    RootOnly,
    StorageName,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import ParameterError
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.changes import ConfigChange
from kvorum.guests.model.config.devices import BUSES
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.vm_config import options
from kvorum.guests.model.vm_config.boot import boot_order_for_new_disk
from kvorum.guests.operations import sizes
from kvorum.guests.operations.disk_move import requests
from kvorum.guests.operations.disk_move.options import DiskMoveOptions
from kvorum.guests.operations.disk_move.reassign import Reassignment
from kvorum.guests.operations.parameters import NewSize, SkipLock, VmPath, words
from kvorum.guests.operations.rate import rate_kib_s
from kvorum.guests.operations.rights import Request, check_rights
from kvorum.guests.operations.vm.methods.configuration import changes_of
from kvorum.guests.operations.volumes.creation import VolumeCreator, check_image, with_storage_defaults
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.storage import Storages
from kvorum.storage.roles.allocation import Allocation

_BASE = "/nodes/{node}/qemu/{vmid}"


class UnlinkParameters(VmPath):
    idlist: str = Field(description="The disks to detach, such as scsi1, separated by commas.")
    force: Boolean = Field(False, description="Delete the volumes instead of keeping them as unused disks.")


class ResizeParameters(VmPath):
    disk: str = Field(
        pattern=r"^((ide|scsi|virtio|sata)\d+|efidisk0|tpmstate0)$",
        description="The disk to grow, such as scsi0.",
    )
    size: NewSize
    must_fit: sizes.MustFit = False
    digest: str | None = Field(
        None, description="Refuse the change if the configuration no longer has this SHA-1 digest."
    )
    skiplock: SkipLock = False


class ImportParameters(VmPath):
    source: str = Field(description="The path of the disk image on this node.")
    storage: StorageName = Field(description="The storage for the new disk.")
    format: str | None = Field(None, description="The format of the new disk, such as raw or qcow2.")
    target_disk: str | None = Field(
        None,
        alias="target-disk",
        description="Attach the disk as this drive, such as scsi1. Default: add it as an unused disk.",
    )
    target_disk_too: str | None = Field(
        None, alias="target_disk", description="Another name for 'target-disk'."
    )
    bwlimit: int | None = Field(
        None,
        ge=0,
        description=(
            "The speed limit for the copy, in KiB/s, instead of the configured one. 0: no limit. Only "
            "privileged users can exceed the configured limit."
        ),
    )


class MoveParameters(VmPath):
    disk: str = Field(description="The disk to move, such as scsi1 or unused0.")
    storage: StorageName | None = Field(
        None, description="The storage that the disk is copied to. Give either this or 'target-vmid'."
    )
    format: Literal["raw", "qcow2", "vmdk"] | None = Field(
        None,
        description=(
            "The format of the copy. Default: the disk's present format if the storage supports it, else the "
            "storage's first format."
        ),
    )
    delete: Boolean = Field(
        False,
        description=(
            "Delete the old volume after the copy, instead of keeping it as an unused disk. Refused if a "
            "snapshot needs the volume."
        ),
    )
    digest: str | None = Field(
        None,
        max_length=40,
        description="Refuse the change if the configuration no longer has this SHA-1 digest.",
    )
    bwlimit: int | None = Field(
        None,
        ge=0,
        description=(
            "The speed limit for the copy, in KiB/s, instead of the configured one. 0: no limit. Only "
            "privileged users can exceed the configured limit."
        ),
    )
    target_vmid: Vmid | None = Field(
        None,
        alias="target-vmid",
        description=(
            "Give the disk to the VM with this VMID, without copying it. Not with 'storage', 'format', "
            "'delete' or 'bwlimit'."
        ),
    )
    target_disk: str | None = Field(
        None,
        alias="target-disk",
        description="The disk's drive in the target VM, such as scsi1. Default: the same as 'disk'.",
    )
    target_digest: str | None = Field(
        None,
        alias="target-digest",
        max_length=40,
        description="Refuse the change if the target VM's configuration no longer has this SHA-1 digest.",
    )


@method("POST", f"{_BASE}/move_disk", where=Where.NODE, protected=True, task=True,
        permission=Privilege("/vms/{vmid}", "VM.Config.Disk"),
        commands=(
            Command("qm disk move", "vmid", "disk", "storage", aliases=("qm move-disk", "qm move_disk")),
        ),
        affects=Affects(SubjectType.DISK, "{vmid}/{disk}"))  # fmt: skip
async def move(ctx: Context, p: MoveParameters) -> Work:
    """Move a VM's disk to another storage or format, or give it to another VM."""
    for name, key in (("disk", p.disk), ("target-disk", p.target_disk or p.disk)):
        if not _is_volume_key(key):
            raise ParameterError(
                {name: f"'{key[:40]}' is not a disk; write keys such as scsi1, virtio0, unused0"}
            )
    if (p.storage is None) == (p.target_vmid is None):
        raise ParameterError({"storage": "set either a storage, or --target-vmid to reassign the disk"})
    return await (_reassign(ctx, p) if p.target_vmid is not None else _move(ctx, p))


async def _move(ctx: Context, p: MoveParameters) -> Work:
    assert p.storage is not None
    options = DiskMoveOptions(
        vmid=p.vmid,
        key=p.disk,
        storage=p.storage,
        format=p.format,
        delete=p.delete,
        digest=p.digest or "",
        rate_kib_s=rate_kib_s(ctx, "move", p.bwlimit, _storages(ctx, p)),
        who=ctx.identity.name,
    )
    return await requests.move(ctx, options, "qmmove")


def _storages(ctx: Context, p: MoveParameters) -> list[str]:
    """Returns the storages that a move reads and writes."""
    config = ctx.service(GuestManager).registry.vm_config(p.vmid)
    disk = {**config.disks, **config.unused}.get(p.disk)
    source = [disk.volume.storage] if disk and disk.volume else []
    return [*source, *([p.storage] if p.storage else [])]


async def _reassign(ctx: Context, p: MoveParameters) -> Work:
    assert p.target_vmid is not None
    if p.delete or p.format or p.bwlimit:
        raise ParameterError(
            {"target-vmid": "a reassigned disk is not copied; leave out delete, format and bwlimit"}
        )
    if p.target_disk:
        _check_range(p.target_disk)
    request = Reassignment(
        vmid=p.vmid,
        key=p.disk,
        target_vmid=p.target_vmid,
        target_key=p.target_disk or p.disk,
        digest=p.digest or "",
        target_digest=p.target_digest or "",
        who=ctx.identity.name,
    )
    return await requests.reassign(ctx, request, "qmmove")


@method("PUT", f"{_BASE}/unlink", permission=Privilege("/vms/{vmid}", "VM.Config.Disk"), where=Where.NODE,
        protected=True, commands=(Command("qm disk unlink", "vmid", aliases=("qm unlink",)),))  # fmt: skip
async def unlink(ctx: Context, p: UnlinkParameters) -> None:
    """Detach disks and keep them as unused disks.

    With ``force``, or if a disk is already unused, its volume is destroyed.
    """
    keys = frozenset(words(p.idlist))
    if invalid := sorted(key for key in keys if not is_disk_key(key) and not key.startswith("unused")):
        raise ParameterError({"idlist": f"'{invalid[0]}' is not a disk; write keys such as scsi1, unused0"})
    config = ctx.service(GuestManager).registry.vm_config(p.vmid)
    check_rights(ctx, Request(Kind.CONFIGURE, p.vmid, config, removed=keys))
    await changes_of(ctx).make(p.vmid, ConfigChange({}, keys, destroy=p.force), who=ctx.identity.name)


@method("PUT", f"{_BASE}/resize", permission=Privilege("/vms/{vmid}", "VM.Config.Disk"), where=Where.NODE,
        protected=True, task=True,
        commands=(Command("qm disk resize", "vmid", "disk", "size", aliases=("qm resize",)),))  # fmt: skip
async def resize(ctx: Context, p: ResizeParameters) -> Work:
    """Grow a disk to the given size, or by an amount such as +10G. Shrinking is not supported."""
    changes, who = changes_of(ctx), ctx.identity.name
    config = ctx.service(GuestManager).registry.vm_config(p.vmid)
    check_rights(ctx, Request(Kind.RESIZE, p.vmid, config, drive=p.disk))
    _, growth = await changes.check_growth(p.vmid, p.disk, p.size, digest=p.digest or "", skiplock=p.skiplock)
    await sizes.check_growth(
        ctx, config.disks[p.disk], growth.old_bytes, growth.new_bytes, must_fit=p.must_fit
    )

    async def run(log: TaskLog) -> None:
        await changes.grow(
            p.vmid, p.disk, p.size, who=who, digest=p.digest or "", skiplock=p.skiplock, log_line=log.line
        )

    return Work("resize", str(p.vmid), run)


@method("POST", "/kvorum/nodes/{node}/qemu/{vmid}/import-disk", permission=RootOnly(), where=Where.NODE,
        protected=True, task=True,
        commands=(
            Command("qm disk import", "vmid", "source", "storage", aliases=("qm importdisk",)),
        ))  # fmt: skip
async def import_disk(ctx: Context, p: ImportParameters) -> Work:
    """Copy a disk image from the node to a storage, and add the copy to a VM.

    The copy becomes an unused disk unless ``target-disk`` names a drive.
    """
    target_key = p.target_disk or p.target_disk_too
    manager, storages, who = ctx.service(GuestManager), ctx.service(Storages), ctx.identity.name
    unfinished = ctx.service(Unfinished)
    check_rights(ctx, Request(Kind.IMPORT_DISK, p.vmid, storages=[p.storage]))
    importing = Operation(Kind.IMPORT_DISK, p.vmid, Origin.USER)
    manager.gate.check(importing)
    manager.registry.vm_config(p.vmid)
    if target_key and not is_disk_key(target_key):
        raise ParameterError(
            {"target-disk": f"'{target_key}' is not a disk; write {', '.join(BUSES)}, then a number"}
        )
    if target_key:
        _check_range(target_key)
    kind = storages.get(p.storage)
    if target_key:
        _ask_about(ctx, Kind.IMPORT_DISK, p.vmid, {target_key: f"{p.storage}:0"})
    rate = rate_kib_s(ctx, "restore", p.bwlimit, [p.storage])
    Allocation.of(kind).check_new(p.format)
    try:
        await check_image(storages, p.source, p.format)
    except ValueError:
        raise ParameterError(
            {"source": f"'{p.source}' is not an absolute path; give the image's full path"}
        ) from None

    async def run(log: TaskLog) -> None:
        log.line(f"importing disk '{p.source}' to VM {p.vmid} ...")
        async with (
            manager.gate.hold(importing),
            unfinished.operation(p.vmid, "import disk", log=log) as operation,
        ):
            creator = VolumeCreator(storages, p.vmid, operation, log.line)
            volume = await creator.import_image(p.source, kind, p.format, rate * 1024, log.progress)
            config = manager.registry.vm_config(p.vmid)
            running = manager.qemu(p.vmid) is not None
            key = target_key if target_key and not running else config.free_unused
            size = await kind.size(volume)
            disk = (
                Disk(str(volume), {})
                if key.startswith("unused")
                else with_storage_defaults(key, Disk(str(volume), {}), kind).with_volume(volume, size)
            )
            order, notice = boot_order_for_new_disk(config, {key: str(disk)})
            # The drive's former volume becomes unused if it belongs to the guest.
            changed = config.changed({key: str(disk), **order}, frozenset())
            await manager.registry.replace(config, changed, who=who)
        log.line(result(f"{key}: successfully imported disk '{volume}'"))
        if notice:
            log.line(notice)
        if target_key and running:
            log.line(f"{target_key}: attaching '{volume}' to the running VM")
            attach = ConfigChange({target_key: str(Disk(str(volume), {}).with_volume(volume, size))})
            await changes_of(ctx).make(p.vmid, attach, who=who, log_line=log.line)

    return Work("imgcopy", str(p.vmid), run)


def _check_range(key: str) -> None:
    """Raise ``ParameterError`` if the ``target-disk`` parameter is out of range, such as ``scsi99``."""
    try:
        options.SCHEMA.option(key)
    except ValueError as error:
        raise ParameterError({"target-disk": str(error)}) from None


def _is_volume_key(key: str) -> bool:
    number = key.removeprefix("unused")
    return is_disk_key(key) or (key.startswith("unused") and number.isdigit() and int(number) < 256)


def _ask_about(ctx: Context, kind: Kind, vmid: int, drives: dict[str, str]) -> None:
    """Raise ``KvorumError`` if a participant of the gate refuses these new drives of a guest."""
    ctx.service(GuestManager).gate.ask_participants(Operation(kind, vmid, Origin.USER, drives=drives))
