"""Pulls OCI images to a storage, and finds the archive for an image's name."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from kvorum.api.declaration import ROOT, Context, TaskLog
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import result
from kvorum.guests.container.from_template import find_template
from kvorum.guests.container.templates import application, oci, registry
from kvorum.storage.arrival import IncomingFile, destination_of
from kvorum.storage.download_rights import address_filter
from kvorum.storage.errors import StorageError
from kvorum.storage.fetch import addresses_of
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.host import programs
from kvorum.storage.space import Need
from kvorum.storage.storages import Storages
from kvorum.store.options import cluster_option

Pull = Callable[[TaskLog], Awaitable[None]]


async def check_registry(ctx: Context, reference: str) -> None:
    """Raise ``KvorumError`` if skopeo is missing, or if the caller may not download from the registry."""
    programs.require("skopeo")
    if ctx.identity.user == ROOT:
        return
    is_allowed = address_filter(ctx)
    for address in await addresses_of(registry.host_of(reference)):
        if not is_allowed(address):
            raise PermissionDenied(
                f"'{reference}' leads to {address}, which is an address of this node, the cluster or a local "
                "network; only root may download from there"
            )


async def checked_pull(ctx: Context, storage: str, reference: str, name: str, *, replace: bool) -> Pull:
    """Returns the step that stores an image as the template ``name``. Raises ``KvorumError``."""
    ctx.require(f"/storage/{storage}", "Datastore.AllocateTemplate")
    ctx.require(f"/nodes/{ctx.store.node}", "Sys.AccessNetwork")
    storages = ctx.service(Storages)
    kind = storages.get(storage)
    volume, path = destination_of(kind, "vztmpl", name)
    await check_registry(ctx, reference)
    await kind.activate()

    async def check_replacing() -> None:
        ctx.require(f"/storage/{storage}", "Datastore.Allocate")

    if replace:
        await check_replacing()
    elif await kind.access(os.path.lexists, path):
        raise StorageError(
            f"'{volume}' already exists; add --replace 1, or choose another file name"
        ).because(ErrorCode.FILE_EXISTS, name=str(volume))
    proxy = cluster_option(ctx.store, "http_proxy")

    async def run(log: TaskLog) -> None:
        log.line(f"pulling {reference}")
        incoming = IncomingFile(path, ctx.service(IncompleteVolumes), access=kind.access)
        async with (
            registry.pulled(reference, proxy, log) as (size, chunks),
            storages.space.reserve([Need(kind.id, size)]) as room,
        ):
            length = await room.guard(incoming.receive(chunks))
        await incoming.commit("", check_replacing if replace else None)
        log.line(result(f"stored the image as '{volume}': {length} bytes"))

    return run


@dataclass(frozen=True, slots=True)
class Source:
    """The archive of an image on this node, or the place that a pull would give it."""

    template: str
    """A volume id, or a path."""
    reference: str = ""
    """The image's full name. It is empty if the caller has named a file."""
    exists: bool = True

    async def pull(self, ctx: Context, parameter: str = "image") -> Pull:
        """Returns the step that fetches the registry's present image. Raises ``KvorumError``."""
        if not self.reference:
            raise ParameterError({parameter: f"'{self.template}' is a file; give an image's name to pull"})
        storage, name = VolumeId.parse(self.template).storage, application.file_name(self.reference)
        return await checked_pull(ctx, storage, self.reference, name, replace=self.exists)

    async def read(self, ctx: Context) -> tuple[Path, int, oci.Image]:
        """Returns the file, its size and its image, if this node can run it. Raises ``KvorumError``."""
        archive, size_bytes = await find_template(ctx, self.template, "image")
        name = self.reference or self.template
        if (image := await asyncio.to_thread(oci.read_image, archive)) is None:
            raise GuestError(f"'{name}' is not an OCI image; use 'pct create' for a system's template")
        if image.misfit:
            raise GuestError(f"'{name}' {image.misfit}; choose another image or tag").because(
                ErrorCode.IMAGE_OTHER_ARCHITECTURE, image=name
            )
        return archive, size_bytes, image


async def locate(ctx: Context, image: str, parameter: str = "image") -> Source:
    """Finds an image by its name, volume id or path. Asks no registry. Raises ``KvorumError``."""
    if image.startswith("/") or ":vztmpl/" in image:
        return Source(image)
    try:
        reference = application.full_name(image)
    except ValueError as error:
        raise ParameterError({parameter: str(error)}) from None
    storages, places = ctx.service(Storages), []
    for entry in sorted(storages.with_disks(("vztmpl",)), key=lambda entry: entry.id != "local"):
        path = f"/storage/{entry.id}"
        may_read = ctx.allowed(path, "Datastore.AllocateSpace") or ctx.allowed(path, "Datastore.Audit")
        if may_read and not (await storages.state(entry)).error:
            kind = storages.open(entry)
            volume, file = destination_of(kind, "vztmpl", application.file_name(reference))
            if await kind.access(os.path.lexists, file):
                return Source(str(volume), reference)
            places += [volume] if ctx.allowed(path, "Datastore.AllocateTemplate") else []
    if not places:
        raise ParameterError(
            {parameter: "this node has no working storage for container templates to which you may pull it"}
        )
    return Source(str(places[0]), reference, exists=False)
