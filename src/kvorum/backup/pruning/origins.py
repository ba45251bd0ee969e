"""Marks each copy with the storage of its original, so that a job can tell its copies from other backups."""

from __future__ import annotations

import zlib
from collections.abc import Sequence

from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.storage import StorageKind, Volume
from kvorum.storage.kinds.directory import attributes
from kvorum.storage.kinds.pbs.storage import PbsStorage
from kvorum.storage.kinds.restic.storage import ResticStorage


def mark(first: str) -> str:
    """**A stored format:** the text beside a copied file, or the start of another copy's point in time."""
    return f"{zlib.crc32(first.encode()):08x}"


async def copies_from(first: str, kind: StorageKind, volumes: Sequence[Volume]) -> list[Volume]:
    """Returns those backups of one guest on a storage that are copies from the storage ``first``."""
    if not volumes:
        return []
    ids = [VolumeId.parse(each.volid) for each in volumes]
    if isinstance(kind, ResticStorage):
        marks = {each.name: each.state.key for each in (await kind.catalog()).backups}
    elif isinstance(kind, PbsStorage):
        groups = [await kind.rows(volumes[0].vmid or 0, type.prefix) for type in GuestType]
        marks = {str(name): row.label.point for rows in groups for name, row in rows.items() if row.label}
    else:
        marks = await kind.access(attributes.origins, {id.name: kind.file(id) for id in ids})
    pairs = zip(volumes, ids, strict=True)
    return [volume for volume, id in pairs if marks.get(id.name, "").startswith(mark(first))]
