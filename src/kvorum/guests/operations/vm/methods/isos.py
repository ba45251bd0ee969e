"""The API method that recognizes the systems on a storage's ISO images."""

from __future__ import annotations

import asyncio
from typing import NotRequired, TypedDict

from kvorum.api.declaration import Context, NodeName, Parameters, Privilege, StorageName, Where, method
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.vm.images import iso_header, iso_systems, osinfo
from kvorum.storage import Storages

_SEES = Privilege("/storage/{storage}", "Datastore.Audit", "Datastore.AllocateSpace", any_of=True)


class OnStorage(Parameters):
    node: NodeName
    storage: StorageName


class IsoRow(TypedDict):
    """An ISO image. ``memory`` (MiB) and ``disk`` (GiB) are its system's needs, or 0."""

    volid: str
    title: str
    """The system's name, or the image's own label."""
    ostype: str
    """The proposal for the VM's setting, or "" for an unknown system."""
    memory: int
    disk: int
    drivers: bool
    """Whether the image has Windows' VirtIO drivers instead of a system."""
    cpu: NotRequired[str]
    """The CPU type that the system needs, if the default one is too old."""
    architecture: NotRequired[str]
    """The image's architecture, such as ``aarch64``, if no VM on a PC can boot it."""


@method("GET", "/kvorum/nodes/{node}/storage/{storage}/isos", permission=_SEES, where=Where.NODE,
        protected=True)  # fmt: skip
async def list_isos(ctx: Context, p: OnStorage) -> list[IsoRow]:
    """List a storage's ISO images, each with the system that osinfo-db, its label or its name suggests."""
    storages = ctx.service(Storages)
    volumes = [VolumeId.parse(each.volid) for each in await storages.content(p.storage, None, ("iso",))]
    if not volumes:
        return []
    kind = storages.get(p.storage)
    headers = await kind.access(iso_header.read_all, [*map(kind.file, volumes)])
    return await asyncio.to_thread(_rows, volumes, headers)


def _rows(volumes: list[VolumeId], headers: list[iso_header.Header]) -> list[IsoRow]:
    rows, media = [], osinfo.media()
    for volume, header in zip(volumes, headers, strict=True):
        system = iso_systems.recognize(volume.name.rpartition("/")[2], header, media)
        row = IsoRow(
            volid=str(volume), title=system.title, ostype=system.ostype, memory=system.memory_mib,
            disk=system.disk_gib, drivers=system.has_drivers,
        )  # fmt: skip
        if system.cpu:
            row["cpu"] = system.cpu
        if system.other_architecture:
            row["architecture"] = system.other_architecture
        rows.append(row)
    return rows
