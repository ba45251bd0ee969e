"""Keeps images on storages as bases, and makes new VMs' disks from them.

A base is named ``base-99-image-NAME-VERSION``. No guest can have that id, and the name says what the base
holds, so no record is needed. The copy is made as a disk of the new VM, whose clean-up removes an incomplete
one. Only the complete copy gets the id 99.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.task_lines import detail
from kvorum.guests.operations.volumes.unfinished import VolumeOperation
from kvorum.storage import StorageError, StorageKind, Storages, names
from kvorum.storage.claims import VolumeNeeded
from kvorum.storage.kind import cluster_turn
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.clones import LinkedClones
from kvorum.store import Store

OWNER = 99


class ImageBases:
    """The images' bases on this node's storages."""

    def __init__(self, store: Store, storages: Storages) -> None:
        self._store, self._storages = store, storages
        self._copies = KeyedLocks[tuple[str, str]]()
        self._turns = KeyedLocks[str]()

    async def clone(
        self, kind: StorageKind, format: str, image: str, version: str, operation: VolumeOperation,
        copy: Callable[[], Awaitable[VolumeId]], log: TaskLog,
    ) -> VolumeId:  # fmt: skip
        """Returns a new linked clone of an image, for the operation's VM. Raises ``KvorumError``.

        If the storage lacks the base, ``copy`` must copy the image to a new volume of the operation.
        """
        allocation, clones, rest = Allocation.of(kind), LinkedClones.of(kind), f"image-{image}-{version}"
        complete = allocation.volume_for(OWNER, f"vm-{OWNER}-{rest}", format)
        base, vmid = clones.name_as_base(complete), operation.note.vmid

        async def clone_if_there() -> VolumeId | None:
            for volume in (base, complete):
                if await kind.exists(volume):
                    await self._storages.volumes.make_base(volume)  # also ends an interrupted conversion
                    return await clones.clone(base, None, vmid, operation.record_volume)
            return None

        async with self._copies[kind.id, image]:
            async with self._turn(kind):
                clone = await clone_if_there()
            if clone is None:
                copied = await copy()
                async with self._turn(kind):
                    if (clone := await clone_if_there()) is None:  # another node may have been faster
                        await self._storages.volumes.rename(copied, OWNER, rest)
                        await durable.in_thread(operation.record_volume, None)
                        clone = await clone_if_there()
        if clone is None:
            raise StorageError(f"'{base}' was removed while it was being made; try again")
        try:
            await self.remove_unused(kind, image, log, keep=version)
        except KvorumError as error:
            log.line(f"the older bases of the image '{image}' stay: {error}")
        return clone

    async def remove_unused(self, kind: StorageKind, image: str, log: TaskLog, *, keep: str = "") -> int:
        """Remove an image's bases that no disk needs, except the version ``keep``. Returns how many it found.

        Raises ``KvorumError``.
        """
        pattern = re.compile(rf"image-{re.escape(image)}-(?!{keep or '$'})[0-9a-f]{{16}}")
        listed = await self._storages.content(kind.id, OWNER, ("images",))
        found = [id for each in listed if pattern.fullmatch(names.rest(id := VolumeId.parse(each.volid)))]
        permit = rules.scratch(map(Thing.of_volume, found))  # copies of a download; their clones claim them
        for volume in found:
            try:
                async with self._turn(kind):
                    await self._storages.volumes.remove(volume, permit)
                log.line(detail(f"removed '{volume}', which no VM needs"))
            except VolumeNeeded as error:
                log.line(f"keeping '{volume}', because {error.reasons}")
        return len(found)

    @contextlib.asynccontextmanager
    async def _turn(self, kind: StorageKind) -> AsyncIterator[None]:
        """Keep other tasks and nodes from naming, cloning and removing a storage's bases. These are short."""
        async with self._turns[kind.id]:
            if not kind.capabilities.shared:
                yield
                return
            busy = f"other nodes keep changing the images on storage '{kind.id}'; try again later"
            async with cluster_turn(self._store, f"vm-images:{kind.id}", busy):
                yield
