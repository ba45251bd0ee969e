"""Keeps another node's guests free of NFS 4 delegations, so that they fail over at once if that node dies.

``images.delegations`` explains why. A node can't recall its own delegations. So the online nodes that have a
storage form a ring, and each node looks after the guests of the node before it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Collection
from pathlib import Path

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import config_file
from kvorum.guests.model.status.statistics import KEY, read_records
from kvorum.storage import Storages
from kvorum.storage.config import FILE
from kvorum.storage.images import delegations
from kvorum.storage.names import owner
from kvorum.store import Store

PAUSE_S = 2.0
"""Merges the events, because each node's new figures are one."""
REPEAT_S = 30.0
"""How often the node recalls for an unchanged guest. Any program on the guest's node may get a delegation."""


def wards(node: str, online: Collection[str], able: Collection[str]) -> set[str]:
    """Returns the nodes whose guests ``node`` looks after. Only the ``able`` nodes do this work."""
    ring = sorted(online)
    result = set()
    for index, ward in enumerate(ring):
        if next((other for other in ring[index + 1 :] + ring[:index] if other in able), None) == node:
            result.add(ward)
    return result


class Recalls:
    """Has NFS servers recall the delegations on the disks of other nodes' running guests."""

    def __init__(self, store: Store, storages: Storages) -> None:
        self._store = store
        self._storages = storages
        self._recalled_at: dict[tuple[int, int, int], float] = {}
        """The time of the last recall, by the guest's id, its QEMU's pid and its configuration's version."""
        self.reconciler = Reconciler(
            "recall of NFS delegations", self.recall_due,
            on=[store.on_published(KEY), store.on_files("nodes/", FILE), store.watch_membership],
            every_s=TICK_S, while_=lambda: self._recalled_at,
        )  # fmt: skip

    async def recall_due(self) -> None:
        """Recall for each guest that was started or changed, or whose last recall is ``REPEAT_S`` ago."""
        entries = [entry for entry in self._storages.config().entries if entry.shared]
        self.reconciler.pause_s = PAUSE_S if entries else 0.0
        if not entries or not await asyncio.to_thread(delegations.are_possible):
            self._recalled_at = {}
            return
        online = self._store.membership.online
        duties = {
            entry.id: wards(self._store.node, online, [node for node in online if entry.available_on(node)])
            for entry in entries
        }
        paths: defaultdict[str, list[Path]] = defaultdict(list)
        for node, config in self._due(set().union(*duties.values())):
            for volume in (disk.volume for disk in config.disks.values()):
                if volume is not None and node in duties.get(volume.storage, ()) and _is_written(volume):
                    with contextlib.suppress(KvorumError):
                        paths[volume.storage].append(self._storages.of(volume).file(volume))
        for storage, files in paths.items():
            with contextlib.suppress(KvorumError):  # the storage's status shows a server that is down
                await self._storages.get(storage).access(delegations.recall, files)

    def _due(self, nodes: Collection[str]) -> list[tuple[str, GuestConfig]]:
        """Returns the running guests of ``nodes`` that need a recall, and notes that they get one now."""
        now, recalled_at, due = clock.now(), {}, []
        for node in nodes:
            for record in read_records(self._store, node).get(node, ()):
                file = config_file(self._store, node, record.vmid) if record.pid else None
                if file is None:
                    continue
                key = (record.vmid, record.pid, file.version)
                last = self._recalled_at.get(key)
                if last is None or now - last >= REPEAT_S:
                    last = now
                    with contextlib.suppress(KvorumError):
                        due.append((node, parse_config(record.vmid, file.text, file.path)))
                recalled_at[key] = last
        self._recalled_at = recalled_at
        return due


def _is_written(volume: VolumeId) -> bool:
    """Returns whether a volume belongs to a guest. A CD image is only read, which needs no recall."""
    return owner(volume) is not None
