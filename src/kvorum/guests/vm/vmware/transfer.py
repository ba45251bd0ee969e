"""Copies a VMware disk part by part, so that a broken transfer can continue.

A part counts only after it is durable and the source has been found unchanged. A repeated part therefore
writes the same bytes again, and the target needs no zeroes: it is new.

A position counts the disk's bytes for a folder. For a host, it counts through the disk's files (``worker``).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass

from kvorum.core.reconciler import until
from kvorum.guests.vm.vmware import from_host, worker
from kvorum.storage.errors import NoSpace, StorageError
from kvorum.storage.images import operations
from kvorum.storage.imports.vmware import vmdk
from kvorum.storage.imports.vmware.plan import finding
from kvorum.storage.imports.vmware.sources import FolderSource, HostSource, Source
from kvorum.storage.kinds.esxi.https import HostAway
from kvorum.storage.opened import OpenVolume

FIRST_PART_BYTES = 1 << 30
MIN_PART_BYTES = 16 << 20
MAX_PART_BYTES = 32 << 30
PART_S = 20.0
"""How long a part should take. A break costs at most one part."""
PATIENCE_S = 600.0
"""How long a transfer waits for a host that has gone away."""
RETRY_S = 5.0


class SourceChanged(StorageError):
    """The source is no longer what the transfer began with, so the copied parts are worthless."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"'{name}' was started or changed during the import; shut it down, and import it again"
        )


def next_part_bytes(last_bytes: int, seconds: float) -> int:
    """Returns the size of the next part, in whole MiB, from the size and the duration of the last."""
    wanted = int(last_bytes * min(8.0, PART_S / max(seconds, 0.001)))
    return max(MIN_PART_BYTES, min(MAX_PART_BYTES, wanted >> 20 << 20))


def is_by_files(source: Source, disk: vmdk.Disk) -> bool:
    """Returns whether a transfer's positions differ from those in the disk."""
    is_flat = len(disk.layers) == 1 and all(extent.type == "FLAT" for extent in disk.layers[0])
    return isinstance(source, HostSource) and not is_flat


def work_bytes(source: Source, disk: vmdk.Disk) -> int:
    """Returns the position at which a transfer ends."""
    return worker.steps(disk)[-1].positions.stop if is_by_files(source, disk) else disk.size


async def _forget(done: int) -> None:
    return


@dataclass(frozen=True, slots=True)
class Transfer:
    """The copy of one disk."""

    source: Source
    disk: vmdk.Disk
    is_unchanged: Callable[[], Awaitable[bool]]
    log: Callable[[str], None]
    rate_bytes_s: int = 0
    progress: Callable[[int], None] = lambda done: None
    keep: Callable[[int], Awaitable[None]] = _forget
    """Gets the position from which a later transfer can continue."""

    async def run(self, target: OpenVolume, done: int = 0) -> None:
        """Copy the disk from the position ``done``. Raises ``StorageError``."""
        away_since: float | None = None
        part_bytes, end = FIRST_PART_BYTES, work_bytes(self.source, self.disk)

        async def attempt() -> bool:
            nonlocal done, part_bytes, away_since
            try:
                if away_since is not None:
                    await self._check()  # this also logs in again
                async with self._copying(target) as copy:
                    while done < end:
                        began, length = time.monotonic(), min(part_bytes, end - done)
                        await copy(range(done, done + length), self.progress)
                        await asyncio.to_thread(operations.make_durable, target.path)
                        await self._check()
                        await self.keep(done + length)
                        done, away_since = done + length, None
                        part_bytes = next_part_bytes(length, time.monotonic() - began)
            except HostAway as error:
                if away_since is None:
                    away_since = time.monotonic()
                    self.log(f"{error}; the import waits up to {PATIENCE_S / 60:g} minutes for it")
                if time.monotonic() - away_since >= PATIENCE_S:
                    raise
                part_bytes = next_part_bytes(part_bytes, 4 * PART_S)
            except (SourceChanged, NoSpace):
                raise
            except StorageError:
                await self._check()  # a VM that was started has locked its files
                raise
            return done >= end

        if done < end:
            await until(attempt, every_s=RETRY_S)

    def _copying(self, target: OpenVolume) -> contextlib.AbstractAsyncContextManager[from_host.CopyPart]:
        if isinstance(self.source, HostSource):
            return from_host.copying(self.source, self.disk, target, self.rate_bytes_s)
        assert isinstance(self.source, FolderSource)
        return self._from_folder(self.source, target)

    @contextlib.asynccontextmanager
    async def _from_folder(
        self, source: FolderSource, target: OpenVolume
    ) -> AsyncIterator[from_host.CopyPart]:
        async def copy(part: range, progress: Callable[[int], None]) -> None:
            await operations.convert_range(
                node, source.name_of(self.disk), target.path, target.format, part, reads=files,
                watched=source.watched, rate_bytes_s=self.rate_bytes_s,
                progress=lambda fraction: progress(part.start + int(fraction * len(part))),
            )  # fmt: skip

        async with source.opened(self.disk) as (node, files):
            yield copy

    async def _check(self) -> None:
        if not await self.is_unchanged():
            raise SourceChanged(self.source.name)


async def copy_disk(
    source: Source,
    disk: vmdk.Disk,
    target: OpenVolume,
    log: Callable[[str], None],
    rate_bytes_s: int,
    progress: operations.Progress,
) -> None:
    """Copy a source that is a single disk to a new volume. Raises ``StorageError``."""

    async def is_unchanged() -> bool:
        return (await source.disk()).stamp == disk.stamp

    for path in disk.guessed:
        log(f"note: {finding('file-in-folder', path)}")
    end = work_bytes(source, disk)
    await Transfer(source, disk, is_unchanged, log, rate_bytes_s, lambda at: progress(at / end)).run(target)
    progress(1.0)
