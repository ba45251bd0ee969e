"""Tells who has made a volume. Bulk clean-ups remove only what Kvorum has made."""

from __future__ import annotations

import asyncio
import contextlib
from enum import Enum, auto

from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.storage import Storages, names, stray_ids
from kvorum.storage.images.formats import Holds, may_be_of_container
from kvorum.storage.roles.disks import GuestDisks
from kvorum.store import Store

DEADLINE_S = 30.0
LISTING_DEADLINE_S = 2.0
OF_CONTAINER = "holds a file system without a partition table, as a container's volume does"


class Maker(Enum):
    """Who has made a volume."""

    KVORUM = auto()
    UNKNOWN = auto()
    """The volume lacks Kvorum's mark (``GuestDisks.is_marked``), or its storage can't tell."""
    CONTAINER = auto()
    """Like ``UNKNOWN``, and the volume looks like a container's."""


async def maker(storages: Storages, volume: VolumeId) -> Maker:
    """Returns who has made a volume. Writes nothing."""
    with contextlib.suppress(KvorumError, TimeoutError):
        async with asyncio.timeout(DEADLINE_S):
            kind = storages.of(volume)
            if await GuestDisks.of(kind).is_marked(volume):
                return Maker.KVORUM
            if kind.format(volume) == "raw":
                async with storages.volumes.open(volume, "a look at its content", None):
                    head = await kind.head(volume, Holds.DISK)
                if head is not None and may_be_of_container(head.data):
                    return Maker.CONTAINER
    return Maker.UNKNOWN


def why_kept(volume: VolumeId | str, made_by: Maker) -> str:
    """Returns a clause that says why a bulk clean-up keeps a volume, and what the user can do."""
    if made_by is Maker.CONTAINER:
        return f"it {OF_CONTAINER}; to copy its files, mount the path from 'pvesm path {volume}' read-only"
    return f"it lacks the mark of the volumes that Kvorum makes; 'pvesm free {volume}' deletes it for good"


async def earlier_volumes(storages: Storages, store: Store, vmid: int, type: GuestType) -> list[str]:
    """Returns a warning for each volume that has a new guest's id, and that nothing claims.

    A storage that does not answer at once is skipped.
    """

    async def listed(storage: str) -> list[VolumeId]:
        with contextlib.suppress(KvorumError, TimeoutError):
            async with asyncio.timeout(LISTING_DEADLINE_S):
                return [
                    VolumeId.parse(each.volid) for each in await storages.content(storage, vmid, ("images",))
                ]
        return []

    lists = await asyncio.gather(*(listed(entry.id) for entry in storages.with_disks()))
    claims = await storages.volumes.claims([volume for each in lists for volume in each])
    warnings = [
        f"'{volume}' is older than {type.label(vmid)} and has its id; if it is another guest's disk, use "
        "another id"
        for volume, each in claims.items()
        if not each and names.owner(volume) == vmid
    ]
    if not warnings and (node := stray_ids.read(store).get(vmid, store.node)) != store.node:
        return [
            f"node '{node}' has older volumes with the id {vmid}; run '{type.disk_command} leftovers' there"
        ]
    return warnings
