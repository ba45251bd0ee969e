"""API methods that launch VMs from the catalogue's images, and list and remove those images."""

from __future__ import annotations

import asyncio
from typing import Annotated, Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    Privilege,
    StorageName,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.devices.disk import parse_size
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.parameters import NewSize, Setting, settings_of
from kvorum.guests.operations.rate import rate_kib_s
from kvorum.guests.operations.rights import Request, check_may_create, check_rights
from kvorum.guests.operations.rights.requests import may_use_bridge
from kvorum.guests.operations.vm.images import catalogue, plan
from kvorum.guests.operations.vm.images.catalogue import Image
from kvorum.guests.operations.vm.images.launch import Launch, Launcher
from kvorum.guests.operations.vm.methods.configuration import hardware_for
from kvorum.guests.operations.volumes.creation import new_identity, whole_kib, with_generated_values
from kvorum.guests.vm.cloudinit import given_passwords
from kvorum.host_network.vnets.stored import applied
from kvorum.storage import Storages
from kvorum.storage.roles.allocation import Allocation

_IMAGES = "/kvorum/nodes/{node}/vm-images"
_LAUNCH = "/kvorum/nodes/{node}/launch"
_CLOUDINIT = frozenset({"ciuser", "cipassword", "sshkeys", "ipconfig0"})
_SETTINGS = _CLOUDINIT | {"name", "cores", "memory", "onboot"}


class OnNode(Parameters):
    node: NodeName


class ImagePath(OnNode):
    image: str = Field(pattern=f"^{catalogue.NAME}$", description="The image's name, such as debian.")


class LaunchParameters(OnNode):
    image: str = Field("debian", max_length=64, description="The image's name; see 'qm images list'.")
    vmid: Vmid | None = Field(None, description="The id that the VM gets. Default: the next free one.")
    name: Setting = Field(None, description="The VM's name and host name. Default: IMAGE-VMID.")
    size: Literal["small", "medium", "large"] = Field(
        "small",
        description="Cores, memory and disk: "
        + "; ".join(
            f"{name} has {size.cores}, {size.memory_mib >> 10} GiB and {size.disk_gib} GiB"
            for name, size in plan.SIZES.items()
        )
        + ".",
    )
    cores: Setting = Field(None, description="The number of cores, instead of the one of 'size'.")
    memory: Setting = Field(None, description="The memory in MiB, instead of the one of 'size'.")
    disk_size: NewSize | None = Field(
        None, alias="disk-size", description="The disk's size, such as 40G, instead of the one of 'size'."
    )
    storage: StorageName | None = Field(
        None,
        description="The storage for the disk. Default: one with snapshots and much free space, and if "
        "possible no share for backups.",
    )
    bridge: Annotated[str, Field(pattern=r"^[A-Za-z0-9_.-]{1,15}$")] | None = Field(
        None, description="The bridge for the network card. Default: vmbr0, or else the first one."
    )
    sshkeys: Setting = Field(
        None, description="The user's public SSH keys, percent-encoded. A command takes the name of a file."
    )
    ciuser: Setting = Field(None, description="The user's name. Default: the image's usual user.")
    cipassword: Setting = Field(None, description="The user's password.")
    ipconfig0: Setting = Field(
        None, description="The card's addresses, such as ip=192.0.2.10/24,gw=192.0.2.1. Default: ip=dhcp."
    )
    pool: str | None = Field(None, description="An existing pool that the VM becomes a member of.")
    full: Boolean = Field(False, description="Copy the image, even if the storage has linked clones.")
    refresh: Boolean = Field(False, description="Ask the publisher for a newer version of a cached image.")
    onboot: Setting = Field(None, description="Start the VM when its node has booted. Default: 1.")
    start: Boolean = Field(True, description="Start the VM.")
    wait: int = Field(120, ge=0, le=3600, description="How long to wait for the VM's address, in seconds.")


class ImageRow(TypedDict):
    """An image of the catalogue."""

    image: str
    title: str
    user: str
    cloudinit: bool
    signed: bool
    """Whether a signature is checked besides the checksum."""
    cached: bool
    error: NotRequired[str]


class SizeRow(TypedDict):
    """A size of a launch. ``memory`` is in MiB, and ``disk`` in GiB."""

    size: str
    cores: int
    memory: int
    disk: int


class ReachedRow(TypedDict):
    """A launched VM's address, with the command or the URL that leads to it, or ""."""

    vmid: int
    address: str
    way: str


class Launches(TypedDict):
    """What a launch offers to the caller. ``storage`` and ``bridge`` are "" if the caller may use none."""

    sizes: list[SizeRow]
    storage: str
    bridge: str
    reached: list[ReachedRow]


@method("GET", _IMAGES, permission=LoggedIn(), where=Where.NODE, protected=True,
        commands=(Command("qm images list"),))  # fmt: skip
async def list_images(ctx: Context, p: OnNode) -> list[ImageRow]:
    """List the images that VMs can be launched from. This asks no publisher."""
    rows, downloads = [], ctx.service(Launcher).downloads
    for image in catalogue.images(_catalogue(ctx)).values():
        row = ImageRow(
            image=image.name, title=image.title, user=image.user, cloudinit=image.has_cloudinit,
            signed=bool(image.source.key),
            cached=not image.error and await asyncio.to_thread(downloads.cached, image) is not None,
        )  # fmt: skip
        if image.error:
            row["error"] = f"{catalogue.FILE} {image.error}"
        rows.append(row)
    return rows


@method("DELETE", f"{_IMAGES}/{{image}}", permission=Privilege("/nodes/{node}", "Sys.Modify"),
        where=Where.NODE, protected=True, task=True,
        commands=(Command("qm images remove", "image"),))  # fmt: skip
async def remove_image(ctx: Context, p: ImagePath) -> Work:
    """Remove a node's download of an image, and the image's bases that no VM needs.

    Bases are removed only from the storages on which the caller has Datastore.Allocate.
    """
    launcher, storages = ctx.service(Launcher), ctx.service(Storages)
    known = catalogue.images(_catalogue(ctx))
    if p.image not in known and not await asyncio.to_thread(launcher.downloads.has_files, p.image):
        raise KvorumError(f"image '{p.image}' does not exist; the catalogue has: {', '.join(known)}")
    usable = [
        each for each in storages.with_disks() if ctx.allowed(f"/storage/{each.id}", "Datastore.Allocate")
    ]

    async def run(log: TaskLog) -> None:
        if found := await launcher.downloads.remove(p.image):
            log.line(f"removed the download of '{p.image}'")
        left_out = []
        for entry in usable:
            if error := (await storages.state(entry)).error:
                left_out.append(f"storage '{entry.id}' may still have the image: {error}")
            elif (kind := storages.open(entry)).capabilities.clones:
                found |= bool(await launcher.bases.remove_unused(kind, p.image, log))
        if left_out:
            raise KvorumError("; ".join(left_out))
        if not found:
            log.line(f"this node has nothing of the image '{p.image}'")

    return Work("qmimagedel", p.image, run)


@method("GET", _LAUNCH, permission=LoggedIn(), where=Where.NODE, protected=True)
async def launches(ctx: Context, p: OnNode) -> Launches:
    """Get the sizes and defaults of a launch, and the addresses that the caller's latest launches found."""
    return Launches(
        sizes=[
            SizeRow(size=name, cores=size.cores, memory=size.memory_mib, disk=size.disk_gib)
            for name, size in plan.SIZES.items()
        ],
        storage=await _default_storage(ctx),
        bridge=_default_bridge(ctx),
        reached=[
            ReachedRow(vmid=each.vmid, address=each.address, way=each.way)
            for each in ctx.service(Launcher).reached
            if each.who == ctx.identity.name
        ],
    )


@method("POST", _LAUNCH, permission=LoggedIn(), where=Where.NODE, protected=True, task=True,
        commands=(Command("qm launch", "image"),))  # fmt: skip
async def launch(ctx: Context, p: LaunchParameters) -> Work:
    """Create a VM from a cloud image, start it, and show its address.

    The caller needs the rights to create the VM. If the node has to download the image, the caller also
    needs Datastore.AllocateTemplate on the storage.
    """
    manager, launcher = ctx.service(GuestManager), ctx.service(Launcher)
    check_may_create(ctx, p.vmid or launcher.next_id(), p.pool)
    image, size = catalogue.find(_catalogue(ctx), p.image), plan.SIZES[p.size]
    given, disk_bytes = _given(p, image), _disk_bytes(p, size)
    is_cached = await asyncio.to_thread(launcher.downloads.cached, image) is not None
    if not (storage := p.storage or await _default_storage(ctx)):
        raise ParameterError(
            {"storage": "this node has no working storage for disks that you may use; see 'pvesm status'"}
        )
    ctx.require(f"/storage/{storage}", "Datastore.AllocateSpace")
    if p.refresh or not is_cached:
        ctx.require(f"/storage/{storage}", "Datastore.AllocateTemplate")
    kind = ctx.service(Storages).get(storage)
    format = plan.snapshot_format(kind.capabilities, Allocation.of(kind).check_new())
    vmid, bridge = p.vmid or launcher.next_id(), p.bridge or _default_bridge(ctx) or plan.DEFAULT_BRIDGE
    chosen = plan.settings(image, size, given, vmid=vmid, storage=storage, format=format, bridge=bridge)
    settings = with_generated_values(vmid, chosen, mac_prefix(ctx))
    check_rights(ctx, Request(Kind.CREATE, vmid, chosen=settings, pool=p.pool or ""))
    manager.gate.check(Operation(Kind.CREATE, vmid, Origin.USER))
    manager.registry.check_free(vmid, GuestType.VM)
    manager.check_unused(vmid)
    settings = {**new_identity(manager.starter.facts.version), **settings}
    settings |= hardware_for(ctx, VmConfig.parse(vmid, ""), settings)
    card = VmConfig.parse(vmid, "").edit(settings).nics["net0"]
    if card.bridge and not manager.starter.resources.bridge_exists(card.bridge):
        advice = (
            "create it with 'pvenode network bridge', choose another one, or make a private network with "
            "'pvecm network create NAME'"
        )
        text = f"this node has no bridge '{card.bridge}'; {advice}"
        if p.start:
            raise ParameterError({"bridge": text})
        ctx.warnings.append(f"VM {vmid} can't start yet, because {text}")
    return launcher.work(
        Launch(
            vmid=vmid, image=image, settings=settings, passwords=given_passwords(given, settings),
            disk_bytes=disk_bytes, full=p.full, refresh=p.refresh,
            may_download=ctx.allowed(f"/storage/{storage}", "Datastore.AllocateTemplate"),
            rate_kib_s=rate_kib_s(ctx, "restore", None, [storage]), pool=p.pool or "", start=p.start,
            wait_s=p.wait, who=ctx.identity.name,
        )
    )  # fmt: skip


def _catalogue(ctx: Context) -> str:
    file = ctx.store.read(catalogue.FILE)
    return file.text if file else ""


def _given(p: LaunchParameters, image: Image) -> dict[str, str]:
    """Returns the VM's settings in the request. Raises ``ParameterError``."""
    given = settings_of(p, frozenset(p.model_dump(by_alias=True)) - _SETTINGS)
    if useless := () if image.has_cloudinit else sorted(_CLOUDINIT & {*given}):
        raise ParameterError(dict.fromkeys(useless, f"{image.title} has no cloud-init; leave this out"))
    return given


def _disk_bytes(p: LaunchParameters, size: plan.Size) -> int:
    if p.disk_size is None:
        return size.disk_gib << 30
    if p.disk_size.startswith("+") or p.disk_size[-1].isdigit():
        raise ParameterError(
            {"disk-size": f"write the whole size with its unit, such as 40G, not '{p.disk_size}'"}
        )
    return whole_kib(parse_size(p.disk_size))


async def _default_storage(ctx: Context) -> str:
    storages = ctx.service(Storages)
    entries = [e for e in storages.with_disks() if ctx.allowed(f"/storage/{e.id}", "Datastore.AllocateSpace")]
    return plan.best_storage(
        plan.Candidate(
            state.entry.id,
            bool(can.snapshots),
            state.status.avail,
            state.entry.shared and "backup" in state.entry.content,
        )
        for state in await asyncio.gather(*map(storages.state, entries))
        if state.status is not None and not state.error
        if isinstance(kind := storages.open(state.entry), Allocation) and (can := kind.capabilities).formats
    )


def _default_bridge(ctx: Context) -> str:
    bridges = ctx.service(GuestManager).starter.resources.bridges()
    names = (plan.DEFAULT_BRIDGE,) if bridges is None else bridges
    usable = [name for name in names if may_use_bridge(ctx, name)]
    vnets = applied(ctx.store).vnets
    return plan.best_bridge(usable, [name for name, vnet in vnets.items() if vnet.has_dhcp and vnet.has_nat])
