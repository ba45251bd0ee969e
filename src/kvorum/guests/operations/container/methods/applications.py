"""API methods that launch an application from its OCI image, and say what an image declares."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, NotRequired, TypedDict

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
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.plain_text import visible
from kvorum.guests.container import image_roots, inside, obstacles
from kvorum.guests.container.templates import application
from kvorum.guests.container.templates.application import Folder, Port
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ROOT, ContainerConfig, environment
from kvorum.guests.model.container_config.options import SCHEMA
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.container.creation import with_macs
from kvorum.guests.operations.container.launch import Application, Applications, port_refusal
from kvorum.guests.operations.container.pulling import locate
from kvorum.guests.operations.parameters import ContainerPath, Setting, settings_of
from kvorum.guests.operations.rights import check_may_create
from kvorum.host_network.vnets import stored
from kvorum.storage import Storages

_PATH = "/kvorum/nodes/{node}/applications"
_SETTINGS = frozenset({"hostname", "env", "cores", "memory", "net0", "onboot"})
_DEFAULTS = {"memory": "1024", "swap": "512", "onboot": "1", "unprivileged": "1"}
_PLAUSIBLE_GIB = 1024
_Item = Annotated[str, Field(max_length=1024)]


class ImageName(Parameters):
    node: NodeName
    image: str = Field(
        max_length=255,
        description="The image's name, such as nginx or ghcr.io/OWNER/NAME:TAG, or its archive's volume id.",
    )


class LaunchParameters(ImageName):
    vmid: Vmid | None = Field(None, description="The container's id. Default: the next free one.")
    hostname: Setting = Field(None, description="The container's name. Default: that of the image.")
    env: Setting = Field(None, description="The program's variables, as NAME=VALUE, separated by NUL.")
    args: str | None = Field(
        None,
        max_length=4096,
        description="The arguments after the image's entry point, quoted as in a shell. They replace 'Cmd'.",
    )
    volume: list[_Item] | None = Field(
        None,
        max_length=application.MAX_VOLUMES,
        description=f"A folder that gets a volume: /data or NAME:/data for {application.VOLUME_GIB} GiB, or "
        "20:/data. Root may bind a folder of the node: /tank/media:/media, perhaps with :ro. Repeat it for "
        "more.",
    )
    image_volumes: Boolean = Field(
        True, alias="image-volumes", description="Give a volume to each folder that the image declares."
    )
    publish: list[_Item] | None = Field(
        None,
        max_length=application.MAX_PORTS,
        description="In a private network, forward a port of the nodes: 8080:80, or 53:53/udp. Repeat it for "
        "more.",
    )
    storage: StorageName | None = Field(
        None, description="The storage for the volumes. Default: that of 'qm launch', if it takes containers."
    )
    disk: float = Field(8, gt=0, le=1_000_000, description="The size of the root volume, in GiB.")
    cores: Setting = Field(None, description="The number of cores. Default: all.")
    memory: Setting = Field(None, description="The memory in MiB. Default: 1024.")
    bridge: Annotated[str, Field(pattern=r"^[A-Za-z0-9_.-]{1,15}$")] | None = Field(
        None, description="The bridge or network for a card with DHCP. Default: vmbr0, or else the first one."
    )
    net0: Setting = Field(None, description="The whole card, as for 'pct create', instead of 'bridge'.")
    pool: str | None = Field(None, description="An existing pool that the container becomes a member of.")
    refresh: Boolean = Field(False, description="Pull the image again, even if the node has it.")
    onboot: Setting = Field(
        None, description="Start the container with its node, and after its program has failed. Default: 1."
    )
    start: Boolean = Field(True, description="Start the container.")


class ImageFacts(TypedDict):
    """An image's archive. The lists and ``args`` are there only if the node has that archive."""

    template: str
    """The archive's volume id, which a pull must use."""
    reference: str
    """The image's full name; empty for an archive that was named as a file."""
    hostname: str
    volumes: NotRequired[list[str]]
    publish: NotRequired[list[str]]
    """For each of the image's ports, a value for the launch whose outer port is free."""
    args: NotRequired[str]


class RunningImage(TypedDict):
    """The image of a running or crashed container. All is empty for any other, or without an OCI image."""

    reference: str
    file: str
    ports: list[str]
    """Such as 80/tcp."""


@method("GET", f"{_PATH}/image", permission=LoggedIn(), where=Where.NODE, protected=True)
async def describe(ctx: Context, p: ImageName) -> ImageFacts:
    """Get the volumes, ports and arguments to propose for an image. This asks no registry."""
    source = await locate(ctx, p.image)
    name = application.host_name(source.reference or source.template)
    facts = ImageFacts(template=source.template, reference=source.reference, hostname=name)
    if source.exists:
        process = (await source.read(ctx))[2].process
        ports = application.ports_in(process.ports)
        ports = application.proposed(ports, lambda port: not port_refusal(ctx.store, port))
        facts["volumes"] = [folder.path for folder in application.declared_folders(process)]
        facts["publish"] = [*map(str, ports)]
        facts["args"] = visible(shlex.join(process.cmd or ())[:1024])
    return facts


@method("GET", "/kvorum/nodes/{node}/lxc/{vmid}/image", permission=Privilege("/vms/{vmid}", "VM.Audit"),
        where=Where.NODE, protected=True)  # fmt: skip
async def running_image(ctx: Context, p: ContainerPath) -> RunningImage:
    """Get the name and the ports of a running container's OCI image. The container can forge them."""
    config = ctx.service(GuestManager).registry.container_config(p.vmid)
    attachment, record = ctx.service(ContainerVolumes).in_use(p.vmid), None
    if attachment is not None and ROOT in attachment.mounted and config.may_have_image:
        root = replace(attachment.mounted[ROOT], target="/")
        record = await image_roots.read_record(inside.tree_of(config, {ROOT: root}))
    elif ctx.service(GuestManager).crashes.current(p.vmid):
        record = ctx.service(ContainerRunner).last_image(config)
    if record is None:
        return RunningImage(reference="", file="", ports=[])
    return RunningImage(
        reference=visible(record.reference[:255]),
        file=visible(record.name[:255]),
        ports=[f"{port.inside}/{port.protocol}" for port in application.ports_in(record.ports)],
    )


@method("POST", _PATH, permission=LoggedIn(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pct launch", "image"),))  # fmt: skip
async def launch(ctx: Context, p: LaunchParameters) -> Work:
    """Pull an OCI image, create a container with volumes for its data, start it, and show its address.

    The caller needs the rights to create the container, and those for a pull and a forward if there is one.
    """
    applications = ctx.service(Applications)
    check_may_create(ctx, p.vmid or applications.next_id(), p.pool)
    folders = _parsed("volume", Folder.parse, p.volume or [])
    ports = _parsed("publish", Port.parse, p.publish or [])
    arguments = _parsed("args", _words, [p.args])[0] if p.args is not None else None
    given = settings_of(p, frozenset(p.model_dump(by_alias=True)) - _SETTINGS, SCHEMA)
    if "env" in given:
        given["env"] = SCHEMA.normalize("env", environment.typed(p.env or ""))
    if p.bridge and p.net0:
        raise ParameterError({"bridge": "can't be used together with 'net0'; name the bridge there"})
    source = await locate(ctx, p.image)
    pull = await source.pull(ctx) if p.refresh or not source.exists else None
    usual = await applications.call(ctx, "GET", f"/kvorum/nodes/{ctx.store.node}/launch", {})
    storage = p.storage or _default_storage(ctx, usual["storage"])
    await _check_sizes(ctx, storage, p.disk, folders)
    if ctx.identity.is_root:  # nobody else may bind, or learn of the node's files
        await asyncio.to_thread(obstacles.check_no_files, [("volume", each.source) for each in folders])
    settings = {
        **_DEFAULTS,
        "hostname": application.host_name(source.reference or source.template),
        "net0": f"name=eth0,bridge={p.bridge or usual['bridge'] or 'vmbr0'},ip=dhcp",
        ROOT: f"{storage}:{p.disk:f}",
        **given,
    }
    vmid = p.vmid or applications.next_id()
    empty = ContainerConfig.parse(vmid, "", GuestType.CONTAINER.config_path(ctx.store.node, vmid))
    config = empty.edit(with_macs(settings, mac_prefix(ctx)))
    _check_network(ctx, config, ports, starts=p.start)
    app = Application(
        config=config, source=source, pull=pull, storage=storage, folders=folders, ports=ports,
        with_declared=p.image_volumes, arguments=arguments, pool=p.pool or "", start=p.start,
    )  # fmt: skip
    return await applications.work(ctx, app)


def _parsed[T](parameter: str, parse: Callable[[str], T], texts: list[str]) -> list[T]:
    try:
        return [parse(text) for text in texts]
    except ValueError as error:
        raise ParameterError({parameter: str(error)}) from None


def _words(text: str) -> list[str]:
    if not text.isprintable():
        raise ValueError("the arguments have a line break or a tab; write them on one line")
    try:
        return shlex.split(text)
    except ValueError:
        raise ValueError("a quotation mark or a backslash is left open; close it") from None


def _default_storage(ctx: Context, for_vms: str) -> str:
    entries = ctx.service(Storages).with_disks(("rootdir",))
    usable = [each.id for each in entries if ctx.allowed(f"/storage/{each.id}", "Datastore.AllocateSpace")]
    if not usable:
        raise ParameterError(
            {"storage": "this node has no storage for containers that you may use; see 'pvesm status'"}
        )
    return for_vms if for_vms in usable else usable[0]


async def _check_sizes(ctx: Context, storage: str, root_gib: float, folders: list[Folder]) -> None:
    """Refuses a size that was probably meant in MiB. Its empty file system would take minutes and GiB."""
    sizes = [("volume", float(each.source)) for each in folders if not each.source.startswith("/")]
    parameter, gib = max([("disk", root_gib), *sizes], key=lambda each: each[1])
    if gib <= _PLAUSIBLE_GIB or not ctx.allowed(f"/storage/{storage}", "Datastore.AllocateSpace"):
        return
    if (status := await ctx.service(Storages).status(storage)) and gib * (1 << 30) > status.total:
        reason = f"{gib:g} GiB is more than the whole storage '{storage}'; give a smaller size, in GiB"
        raise ParameterError({parameter: reason})


def _check_network(ctx: Context, config: ContainerConfig, ports: list[Port], *, starts: bool) -> None:
    bridge, resources = config.cards["net0"].bridge, ctx.service(GuestManager).starter.resources
    if starts and bridge and not resources.bridge_exists(bridge):
        advice = "choose another one, or make a private network with 'pvecm network create NAME'"
        raise ParameterError({"bridge": f"this node has no bridge '{bridge}'; {advice}"})
    if not ports:
        return
    ctx.require("/sdn", "SDN.Allocate")
    if not ((vnet := stored.applied(ctx.store).vnets.get(bridge)) and vnet.is_private):
        reason = "only a private network needs forwards; elsewhere, all ports are open at the guest's address"
        raise ParameterError({"publish": reason})
    if len({(port.outside, port.protocol) for port in ports}) < len(ports):
        raise ParameterError({"publish": "one port of the nodes is named twice; choose another port"})
    for refusal in filter(None, (port_refusal(ctx.store, port) for port in ports)):
        raise ParameterError({"publish": refusal})
