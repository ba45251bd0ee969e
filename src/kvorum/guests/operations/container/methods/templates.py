"""The API methods for container templates and OCI images, and the commands of ``pveam``."""

from __future__ import annotations

from typing import Literal, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    AllOf,
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    Privilege,
    StorageName,
    Where,
    Work,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.guests.container.templates import index, registry
from kvorum.guests.container.templates.catalogue import Catalogue
from kvorum.guests.operations.container.pulling import check_registry, checked_pull
from kvorum.storage import names
from kvorum.storage.arrival import destination_of
from kvorum.storage.errors import StorageError
from kvorum.storage.fetch import redact_url
from kvorum.storage.storages import Storages
from kvorum.store.options import cluster_option

_ALLOCATE_TEMPLATE = Privilege("/storage/{storage}", "Datastore.AllocateTemplate")
_NETWORK = Privilege("/nodes/{node}", "Sys.AccessNetwork")


class OnNode(Parameters):
    node: NodeName


class Available(OnNode):
    section: Literal["mail", "system", "turnkeylinux"] | None = Field(
        None, description="List only this section. All templates are in 'system'."
    )


class Download(OnNode):
    storage: StorageName
    template: str = Field(
        max_length=255,
        description=(
            "The template's name from the list. The part before the first '_', such as debian-13-standard, "
            "means the newest build."
        ),
    )


class Removal(OnNode):
    template_path: str = Field(description="The template's volume, such as local:vztmpl/NAME.tar.xz.")


class Repository(OnNode):
    reference: str = Field(
        max_length=400,
        pattern=f"^{registry.REPOSITORY}$",
        description="The repository without a tag, such as docker.io/library/nginx.",
    )


class Pull(OnNode):
    storage: StorageName
    reference: str = Field(
        max_length=400,
        pattern=f"^{registry.REPOSITORY}(?::{registry.TAG}|(?::{registry.TAG})?@{registry.DIGEST})$",
        description="The image with its tag or its digest, such as docker.io/library/nginx:latest.",
    )
    filename: str | None = Field(
        None,
        min_length=1,
        max_length=255,
        description="The file's name on the storage; .tar is added. Default: NAME_TAG.tar.",
    )
    replace: Boolean = Field(
        False, description="Replace the file from an earlier pull. This needs Datastore.Allocate."
    )


class TemplateRow(TypedDict):
    """A template that a node can download. ``template`` is its file's name, and ``size`` is in bytes."""

    template: str
    package: str
    version: str
    os: str
    architecture: str
    section: str
    type: str
    headline: str
    description: str
    location: str
    size: int
    sha256sum: str


@method(
    "GET",
    "/nodes/{node}/aplinfo",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pveam available"),),
)
async def available(ctx: Context, p: Available) -> list[TemplateRow]:
    """List the container templates that a node can download: the newest build of each system.

    The node fetches the image server's index if its copy is older than an hour.
    """
    catalogue = ctx.service(Catalogue)
    templates = index.newest(await catalogue.templates()) if p.section in (None, "system") else []
    url = redact_url(catalogue.server().url)
    return [
        TemplateRow(
            template=each.name, package=each.package, version=each.build, os=f"{each.system}-{each.release}",
            architecture=each.architecture, section="system", type="lxc", headline=each.title,
            description=each.title, location=f"{url}/{each.path}", size=each.size_bytes,
            sha256sum=each.sha256,
        )
        for each in templates
    ]  # fmt: skip


@method(
    "POST",
    "/kvorum/nodes/{node}/aplinfo/update",
    permission=Privilege("/nodes/{node}", "Sys.Modify"),
    where=Where.NODE,
    protected=True,
    commands=(Command("pveam update", output="text"),),
)
async def update(ctx: Context, p: OnNode) -> str:
    """Fetch the index of the container templates, and check its signature."""
    await ctx.service(Catalogue).templates(refresh=True)
    return "update successful"


@method(
    "POST",
    "/nodes/{node}/aplinfo",
    permission=_ALLOCATE_TEMPLATE,
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pveam download", "storage", "template"),),
)
async def download(ctx: Context, p: Download) -> Work:
    """Download a container template to a storage. Only a file that the signed index describes is kept."""
    catalogue = ctx.service(Catalogue)
    destination_of(ctx.service(Storages).get(p.storage), "vztmpl", "any.tar.xz")
    template = await catalogue.find(p.template)
    return Work("download", p.storage, lambda log: catalogue.download(template, p.storage, log))


@method(
    "DELETE",
    "/kvorum/nodes/{node}/templates",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pveam remove", "template_path"),),
)
async def remove(ctx: Context, p: Removal) -> None:
    """Remove a container template from a storage. This needs Datastore.Allocate on that storage."""
    try:
        volume = VolumeId.parse(p.template_path)
    except ValueError:
        volume = None
    if volume is None or names.content(volume) != "vztmpl":
        raise ParameterError(
            {"template_path": f"'{p.template_path[:80]}' is not a template; write STORAGE:vztmpl/NAME"}
        )
    ctx.require(f"/storage/{volume.storage}", "Datastore.Allocate")
    if not await ctx.service(Storages).volumes.remove(volume, rules.named([Thing.of_volume(volume)])):
        raise StorageError(f"template '{volume}' does not exist; 'pveam list {volume.storage}' lists them")


@method("GET", "/nodes/{node}/query-oci-repo-tags", permission=_NETWORK, where=Where.NODE, protected=True)
async def tags(ctx: Context, p: Repository) -> list[str]:
    """List the tags of a repository in an OCI registry."""
    await check_registry(ctx, p.reference)
    return await registry.tags(p.reference, cluster_option(ctx.store, "http_proxy"))


@method(
    "POST",
    "/nodes/{node}/storage/{storage}/oci-registry-pull",
    permission=AllOf((_ALLOCATE_TEMPLATE, _NETWORK)),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pveam pull", "storage", "reference"),),
)
async def pull(ctx: Context, p: Pull) -> Work:
    """Pull an image from an OCI registry, and store it as a container template."""
    name = f"{p.filename.removesuffix('.tar')}.tar" if p.filename else registry.file_name_of(p.reference)
    run = await checked_pull(ctx, p.storage, p.reference, name, replace=p.replace)
    return Work("ociregistrypull", p.storage, run)
