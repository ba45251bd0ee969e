"""The API method that tells what fills a storage."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Literal, TypedDict

from kvorum.api.declaration import Context, Where, method
from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VMID_MIN, VolumeId
from kvorum.storage import names, rights
from kvorum.storage.errors import StorageError
from kvorum.storage.methods.models import AUDIT, NodeStoragePath
from kvorum.storage.model import Volume
from kvorum.storage.storages import Storages

Part = Literal["disks", "history", "replicas", "backups"]
PARTS: tuple[Part, ...] = ("disks", "history", "replicas", "backups")


class GuestUsage(TypedDict):
    """The bytes that one guest takes on a storage."""

    vmid: int
    gone: bool
    """Whether the guest no longer exists. Another guest may have its id now."""
    disks: int
    history: int
    """Snapshots, restore points, saved memory, and disks that a failover has left."""
    replicas: int
    backups: int


class Usage(TypedDict):
    """What fills a storage, in bytes. ``total`` is 0 if the storage does not tell its size."""

    total: int
    used: int
    avail: int
    guests: list[GuestUsage]
    """The largest comes first."""
    files: int
    """ISO images, templates, cloud images and other files without a guest."""
    other: int
    """The rest of ``used``: data outside the storage's folders, and what the caller may not see."""
    measured: Literal["all", "without-history", "nothing"]
    """``without-history``: some snapshots count with their disks, or in ``other``."""
    overlaps: bool
    """Whether the parts add up to more than ``used``, because they share blocks or are compressed."""


@method("GET", "/kvorum/nodes/{node}/storage/{storage}/usage", permission=AUDIT, where=Where.NODE,
        protected=True)  # fmt: skip
async def usage(ctx: Context, p: NodeStoragePath) -> Usage:
    """Tell what fills a storage: the allocated space of each guest's disks, history, replicas and backups.

    Only the guests that the caller may see are listed.
    """
    storages = ctx.service(Storages)
    kind = storages.get(p.storage)
    listed = await storages.content(p.storage) if kind.reports_used else []
    if (status := await storages.status(p.storage)) is None:
        raise StorageError(f"storage '{p.storage}' does not answer; check it, and try again").because(
            ErrorCode.STORAGE_UNAVAILABLE, storage=p.storage
        )
    volumes = [each for each in listed if rights.may_use(ctx, each, "VM.Audit")]
    disks = [each for each in volumes if each.content == "images"]
    history = await kind.snapshot_bytes(disks) if disks else {}
    lacks = any(each.volid not in history and kind.capabilities.snapshots_of(each.format) for each in disks)
    claims = await storages.volumes.claims([VolumeId.parse(each.volid) for each in disks], only="replica")
    replicas = {str(volume) for volume, found in claims.items() if found}
    guests = by_guest(volumes, history, replicas, {int(vmid) for vmid in ctx.store.guests()})
    known = sum(each.used for each in volumes)
    return Usage(
        total=status.total, used=status.used, avail=status.avail, guests=guests,
        files=known - sum(map(_sum, guests)), other=max(0, status.used - known),
        measured="nothing" if not kind.reports_used else "without-history" if lacks else "all",
        overlaps=0 < status.used < known,
    )  # fmt: skip


def by_guest(
    volumes: Iterable[Volume], history: Mapping[str, int], replicas: Collection[str], vmids: Collection[int]
) -> list[GuestUsage]:
    """Adds up each guest's volumes. ``history`` has the bytes of each disk that only its snapshots hold."""
    rows: dict[tuple[int, bool], GuestUsage] = {}
    for volume in volumes:
        if volume.vmid is None or volume.vmid < VMID_MIN:  # the bases of cloud images have a lower id
            continue
        gone = volume.vmid not in vmids or bool(volume.earlier)
        empty = GuestUsage(vmid=volume.vmid, gone=gone, disks=0, history=0, replicas=0, backups=0)
        row = rows.setdefault((volume.vmid, gone), empty)
        earlier = min(history.get(volume.volid, 0), volume.used)
        row["history"] += earlier
        row[_part(volume, replicas)] += volume.used - earlier
    return sorted(rows.values(), key=lambda row: (-_sum(row), row["vmid"]))


def _part(volume: Volume, replicas: Collection[str]) -> Part:
    if volume.content == "backup":
        return "backups"
    if names.is_earlier_state(VolumeId.parse(volume.volid)):
        return "history"
    return "replicas" if volume.volid in replicas else "disks"


def _sum(row: GuestUsage) -> int:
    return sum(row[part] for part in PARTS)
