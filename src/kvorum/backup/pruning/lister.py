"""Lists a guest's backups in a place, on this node or on another. Pruning and the timeline both ask here."""

from __future__ import annotations

import msgspec

from kvorum.api.declaration import Peers
from kvorum.backup.place import Place
from kvorum.backup.pruning import origins
from kvorum.storage import Storages, Volume
from kvorum.store import Store

PATH = "/kvorum/nodes/{node}/backup-copies"
ANSWER_S = 60.0


class Lister:
    """Checks no rights: the caller filters what a user may see."""

    def __init__(self, store: Store, storages: Storages, peers: Peers) -> None:
        self._store, self._storages, self._peers = store, storages, peers

    async def listed(self, place: Place, vmid: int | None, first: str = "") -> list[Volume]:
        """Returns the backups of one or all guests in a place. Raises ``KvorumError``.

        ``first`` is a job's first storage. On any other storage, only the copies from there are then listed.
        """
        first = first or place.storage
        if place.node != self._store.node:
            path = PATH.format(node=place.node)
            request = {"storage": place.storage, "vmid": vmid, "first": first}
            answer = await self._peers.call(place.node, "GET", path, request, timeout=ANSWER_S)
            return msgspec.convert(answer, list[Volume], strict=False)
        volumes = await self._storages.content(place.storage, vmid, ("backup",))
        if place.storage == first:
            return volumes
        return await origins.copies_from(first, self._storages.get(place.storage), volumes)
