"""Opens the states of a volume for reading: its snapshots and its present content. Raises ``KvorumError``."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.ids import VolumeId
from kvorum.guests.model.snapshot_tree import CURRENT
from kvorum.storage import Source, StorageError, Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.images import qcow2_snapshots
from kvorum.storage.images.inspection import inspect
from kvorum.storage.images.operations import convert
from kvorum.storage.roles.clones import backing_volume
from kvorum.storage.roles.snapshots import Snapshots


@dataclass(frozen=True, slots=True)
class State:
    """An open state of a volume."""

    source: Source
    inner: qcow2_snapshots.Snapshot | None = None
    """Set if the state is a snapshot inside a qcow2 image."""
    backing: dict[str, object] | None = None

    def node(self, scratch: Path) -> dict[str, object]:
        """Returns the options of the block node that reads the state. This blocks."""
        if self.inner is None:
            return storage_daemon.node(self.source)
        return {**qcow2_snapshots.write_view(self.inner, scratch), "backing": self.backing}

    async def size(self) -> int:
        """Returns the size that the volume had in this state."""
        if self.inner is not None:
            return self.inner.size
        return (await inspect(self.source.path, self.source.format)).virtual_size


@contextlib.asynccontextmanager
async def open_state(storages: Storages, volume: VolumeId, name: str, user: str) -> AsyncIterator[State]:
    """Open the snapshot ``name``, or the present content for ``CURRENT``."""
    volumes, backing = storages.volumes, None
    async with volumes.reading(volume, user, None if name == CURRENT else name) as source:
        if not source.snapshot:
            yield State(source)
            return
        if (base := backing_volume(storages.of(volume), volume)) is not None:
            async with volumes.reading(base, user) as base_source:  # ``volume`` keeps it open
                backing = storage_daemon.node(base_source)
        try:
            inner = await asyncio.to_thread(qcow2_snapshots.find, source.path, source.snapshot)
        except OSError as error:
            raise StorageError(f"'{volume}' can't be read: {error.strerror}") from None
        yield State(source, inner, backing)


async def copy_snapshots(
    storages: Storages, snapshots: Iterable[tuple[VolumeId, str]], target: VolumeId, user: str
) -> None:
    """Give a small volume these snapshots of other volumes, by copying each in full."""
    for volume, name in snapshots:
        async with (
            storages.volumes.reading(volume, user, name) as source,
            storages.volumes.writing(target, user) as written,
        ):
            await convert(source.path, source.format, written.as_target(), snapshot=source.snapshot)
        await Snapshots.of(storages.of(target)).snapshot(target, name)


def known_changes(first: State | None, second: State | None) -> Iterable[tuple[int, int]] | None:
    """Returns the ranges in which two states may differ, if their storage can tell."""
    old, new = (None if each is None else each.inner for each in (first, second))
    if old is None or new is None:
        return None
    return itertools.chain(qcow2_snapshots.changed_ranges(old, new), [(old.size, new.size - old.size)])
