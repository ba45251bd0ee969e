"""The API methods for the volumes of a storage: list, create, show, change, copy and remove them."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable
from typing import Annotated

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    Privilege,
    RootOnly,
    SchemaPattern,
    StorageName,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
    split_list,
)
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.task_lines import result
from kvorum.storage import backup_news, identities, names, pin_limit, prune, rights
from kvorum.storage.backup_news import News
from kvorum.storage.claims import Strength, VolumeNeeded
from kvorum.storage.errors import StorageError
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.images import operations
from kvorum.storage.methods.models import (
    AUDIT,
    ContentTypes,
    DiskFormat,
    NodeStoragePath,
    Row,
    is_visible,
    volume_id,
)
from kvorum.storage.model import Volume
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.backups import Backups, reclaim
from kvorum.storage.storages import Storages

_CHECK_S = 10.0
_CONTENT = "/nodes/{node}/storage/{storage}/content"
_VOLUME = f"{_CONTENT}/{{volume}}"
_SIZE = re.compile(r"(\d+)([MG]?)")


class ContentParameters(NodeStoragePath):
    content: ContentTypes | None = Field(
        None, description="List only volumes with one of these types of content, such as iso,backup."
    )
    vmid: Vmid | None = Field(None, description="List only the volumes of the guest with this VMID.")


class AllocateParameters(NodeStoragePath):
    filename: str = Field(
        description="The disk's name, which starts with vm-VMID-. Empty: the next free name."
    )
    vmid: Vmid = Field(description="The VM that owns the disk.")
    size: Annotated[str, SchemaPattern("[0-9]+[MG]?")] = Field(
        description="The disk's size in KiB, or with the suffix M or G, such as 32G."
    )
    format: DiskFormat | None = Field(
        None,
        description=(
            "The format of the disk: raw or qcow2; subvol and vmdk are refused. Default: the extension of "
            "'filename', or else the storage's default format."
        ),
    )


class PathParameters(Parameters):
    node: NodeName
    volume: str = Field(description="The volume's id, in the form STORAGE:NAME.")


class VolumePath(Parameters):
    node: NodeName
    volume: str = Field(
        description="The volume's ID, as STORAGE:NAME. With 'storage', the name alone is enough."
    )
    storage: StorageName | None = Field(None, description="The storage, if 'volume' does not include it.")

    def volume_id(self) -> VolumeId:
        """Returns the id of the requested volume. Raises ``ParameterError`` if it is invalid."""
        return volume_id(self.volume, self.storage)


class FreeParameters(VolumePath):
    delay: int | None = Field(default=None, ge=1, le=30, description="Kvorum ignores this parameter.")
    force: Boolean = Field(
        False,
        description=(
            "Remove a disk although a VM's configuration or a replica needs it. Only root may "
            "set this. A disk that is open or has linked clones is never removed."
        ),
    )


class AttributeParameters(VolumePath):
    notes: str | None = Field(
        None,
        max_length=64 << 10,
        description="The text that replaces the backup's notes. An empty value removes them.",
    )
    protected: Boolean | None = Field(
        None, description="Whether the backup is protected. A protected backup can't be removed or pruned."
    )


class CopyParameters(VolumePath):
    target: str = Field(
        description=(
            "The ID of the new disk, as STORAGE:VMID/vm-VMID-NAME.FORMAT. Without STORAGE:, the copy is on "
            "the same storage."
        )
    )
    target_node: NodeName | None = Field(
        None, description="Refused unless it is the same as 'node': a copy can't go to another node."
    )


@method(
    "GET",
    _CONTENT,
    permission=AUDIT,
    where=Where.NODE,
    protected=True,
    commands=(
        Command("pvesm list", "storage", output="storage_content"),
        Command("pveam list", "storage", fixed={"content": "vztmpl"}),
    ),
)
async def content(ctx: Context, p: ContentParameters) -> list[Volume]:
    """List the volumes on a storage. Disks and backups are listed only for guests that the caller may see.

    A container's volume has the content ``rootdir``.
    """
    storages, wanted = ctx.service(Storages), split_list(p.content or "")
    asked = ["images" if each == "rootdir" else each for each in wanted]
    volumes = await storages.content(p.storage, p.vmid, asked)
    allowed, paths = storages.config().get(p.storage).content, ctx.store.guests()

    def labelled(volume: Volume) -> Volume:
        is_containers = GuestType.of_id(paths, volume.vmid) is GuestType.CONTAINER
        is_rootdir = volume.content == "images" and (is_containers or "images" not in allowed)
        return msgspec.structs.replace(volume, content="rootdir") if is_rootdir else volume

    visible = (labelled(volume) for volume in volumes if rights.may_use(ctx, volume, "VM.Audit"))
    return [volume for volume in visible if not wanted or volume.content in wanted]


@method(
    "POST",
    _CONTENT,
    permission=Privilege("/storage/{storage}", "Datastore.AllocateSpace"),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm alloc", "storage", "vmid", "filename", "size"),),
)
async def allocate(ctx: Context, p: AllocateParameters) -> str:
    """Create an empty disk for a VM on a storage, and return its volume ID."""
    is_administrator = rights.covers_earlier_vms(ctx, p.vmid, "VM.Config.Disk", p.storage)
    if not is_administrator:
        ctx.require(f"/vms/{p.vmid}", "VM.Config.Disk")
    match = _SIZE.fullmatch(p.size)
    if not match:
        raise ParameterError(
            {"size": f"'{p.size}' is not a size; write a number of KiB, or a number with M or G"}
        )
    size = int(match[1]) * {"": 1 << 10, "M": 1 << 20, "G": 1 << 30}[match[2]]
    kind = ctx.service(Storages).get(p.storage)
    if p.filename and not re.fullmatch(rf"vm-{p.vmid}-[A-Za-z0-9_.-]+", p.filename):
        raise ParameterError({"filename": f"'{p.filename}' must start with 'vm-{p.vmid}-'"})
    suffix = p.filename.rpartition(".")[2]
    if p.format in ("raw", "qcow2") and suffix in ("raw", "qcow2") and suffix != p.format:
        raise ParameterError(
            {"filename": f"'{p.filename}' does not match the format {p.format}; end it with '.{p.format}'"}
        )
    format = p.format or (suffix if suffix in kind.capabilities.formats else None)
    async with ctx.service(IncompleteVolumes).tracking() as on_reserve:
        volume = await Allocation.of(kind).allocate(p.vmid, size, format, p.filename or None, on_reserve)
        # A program such as the Kubernetes CSI plugin only borrows an id, which a tenant may have taken since.
        if names.is_generated(volume) or not is_administrator:
            await identities.note_allocated(
                ctx.store, volume, shared=kind.entry.shared, who=ctx.identity.name
            )
    return str(volume)


@method(
    "GET",
    _VOLUME,
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
)
async def volume_attributes(ctx: Context, p: VolumePath) -> Row:
    """Get a volume's path, format and size. A backup also has notes, protection and a test result."""
    volume = p.volume_id()
    if not is_visible(ctx, volume.storage):
        raise PermissionDenied(f"Permission check failed (/storage/{volume.storage}, Datastore.Audit)")
    storages = ctx.service(Storages)
    location = storages.of(volume).location(volume)
    for listed in await storages.content(volume.storage):
        if listed.volid == str(volume) and rights.may_use(ctx, listed, "VM.Audit"):
            info = await storages.of(volume).details(listed)
            return {
                "path": location,
                "format": info.format,
                "size": info.size,
                "used": info.used or info.size,
                "notes": info.notes,
                "protected": info.protected,
                "verification": info.verification,
            }
    raise StorageError(f"storage '{volume.storage}' has no volume '{volume}': it does not exist")


@method("PUT", _VOLUME, permission=LoggedIn(), where=Where.NODE, protected=True)
async def update(ctx: Context, p: AttributeParameters) -> None:
    """Change the notes or the protection of a backup. Other volumes have neither.
    The protection also changes in the backup's other places, as far as the caller may change it there.
    """
    volume = p.volume_id()
    await rights.require_backup(ctx, volume)
    protected = p.protected
    backup = await rights.find_backup(ctx, volume) if protected is False else None
    may_unpin = rights.may_delete(ctx, volume.storage, backup)
    if protected is False and (p.notes is not None or not may_unpin):
        if backup is not None and backup.protected:
            await rights.require_deletion(ctx, volume)
        elif backup is not None or not may_unpin:  # a renamed backup is not found, but may have a pin
            protected = None  # a client may send back what it has read, which must not unpin the other places
    storages = ctx.service(Storages)
    storages.volumes.check_unfrozen(volume, "changed")
    kind = storages.of(volume)
    name = prune.parse_backup_name(str(volume)) if protected else None
    if name and (reason := await pin_limit.refusal(storages, kind.id, name[1], str(volume))):
        raise StorageError(f"'{volume}' can't be protected: {reason}")
    await Backups.of(kind).annotate(volume, p.notes, protected)
    if protected is not None:
        storages.volumes.note_changed_backups(kind.id)
        others = [each for each in storages.config().entries if protected or _may_unpin(ctx, each.id, backup)]
        with contextlib.suppress(KvorumError):  # the next listing records the pin
            await backup_news.tell(ctx.store, others, kind.entry, str(volume), News(is_pinned=protected))


def _may_unpin(ctx: Context, storage: str, backup: Volume | None) -> bool:
    privileges = ("Datastore.Allocate", "Datastore.AllocateSpace")
    may_use = any(ctx.allowed(f"/storage/{storage}", each) for each in privileges)
    return may_use and rights.may_delete(ctx, storage, backup)


@method("POST", _VOLUME, permission=RootOnly(), where=Where.NODE, protected=True, task=True)
async def copy(ctx: Context, p: CopyParameters) -> Work:
    """Copy a volume to a new disk on the same node. This method is experimental; avoid it."""
    if p.target_node not in (None, p.node):
        raise ParameterError({"target_node": f"a copy stays on node '{p.node}'; migrate the guest instead"})
    source = p.volume_id()
    storages = ctx.service(Storages)
    text = p.target if ":" in p.target else f"{source.storage}:{p.target}"
    try:
        target = VolumeId.parse(text)
        owner, _, name = target.name.rpartition("/")
        vmid = int(owner)
    except ValueError:
        raise ParameterError(
            {"target": f"'{p.target[:80]}' is not a disk; write STORAGE:VMID/vm-VMID-NAME.FORMAT"}
        ) from None
    target_storage, source_storage = storages.of(target), storages.of(source)
    target_storage.location(target)
    size = await source_storage.size(source)

    incomplete = ctx.service(IncompleteVolumes)

    async def run(log: TaskLog) -> None:
        format = target_storage.format(target)
        need = await storages.volumes.need_of_copy(source, size, target_storage, format)
        async with (
            storages.space.reserve([need]) as room,
            storages.volumes.reading(source, "a copy") as image,
            incomplete.tracking() as on_reserve,
        ):
            new_volume = await Allocation.of(target_storage).allocate(vmid, size, format, name, on_reserve)
            async with storages.volumes.writing(new_volume, "a copy") as written:
                to = written.as_target(is_zero=True)
                await room.guard(operations.convert(image.path, image.format, to, progress=log.progress))
        log.line(result(f"copied '{source}' to '{new_volume}'"))

    if target_storage.format(target) not in target_storage.capabilities.formats:
        raise StorageError(
            f"storage '{target_storage.id}' does not support format '{target_storage.format(target)}'"
        )
    return Work("imgcopy", str(source), run)


@method(
    "DELETE",
    _VOLUME,
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvesm free", "volume"),),
    affects=Affects(SubjectType.VOLUME, "{volume}"),
)
async def free[T](ctx: Context, p: FreeParameters) -> Work:
    """Remove a volume and its snapshots from a storage.
    Kvorum refuses this for a protected backup, and for a disk that anything still needs: a VM, a snapshot, a
    linked clone, a replica or a task.
    """
    volume = p.volume_id()
    await rights.require_backup(ctx, volume)
    await rights.require_deletion(ctx, volume)
    if p.force and not ctx.identity.is_root:
        raise PermissionDenied("only root@pam may set 'force'; detach the disk from its VM instead")
    storages = ctx.service(Storages)
    kind = storages.of(volume)
    kind.location(volume)
    permit = rules.named([Thing.of_volume(volume)])

    async def unless_needed(step: Callable[[], Awaitable[T]]) -> T:
        if kind.entry.shared and names.content(volume) == "images" and not p.force:
            # Guests of any node may claim a shared disk, so this node's copy of the store must be up to date.
            await ctx.store.transact((), who=ctx.identity.name)
        try:
            return await step()
        except VolumeNeeded as error:
            if all(claim.strength is Strength.KEEPS for claim in error.claims):
                await storages.volumes.check_unneeded(volume, insist=True)  # a linked clone would refuse it
                raise StorageError(f"{error}, or insist as root with --force 1").with_cause(
                    error.cause
                ) from error
            raise

    with contextlib.suppress(TimeoutError):  # the task waits longer for a slow storage
        async with asyncio.timeout(_CHECK_S):
            await unless_needed(lambda: storages.volumes.check_unneeded(volume, insist=p.force))

    async def run(log: TaskLog) -> None:
        existed = await unless_needed(lambda: storages.volumes.remove(volume, permit, insist=p.force))
        log.line(result(f"Removed volume '{volume}'" if existed else f"Volume '{volume}' does not exist"))
        await reclaim(kind, log.line)

    return Work("imgdel", str(volume), run)


@method(
    "GET",
    "/kvorum/nodes/{node}/volume-path",
    permission=RootOnly(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm path", "volume", output="text"),),
)
async def volume_path(ctx: Context, p: PathParameters) -> str:
    """Get the path of a volume on a node. The volume doesn't have to exist."""
    volume = volume_id(p.volume, None)
    storages = ctx.service(Storages)
    return storages.of(volume).location(volume)
