"""Compares a replica with its guest's disks, in short slices between the job's runs.

A block that differs although the dirty bitmap does not mark it is damage. A slice only reads, so a guest
stays in sync, and a mark stays.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.reconciler import until
from kvorum.core.task_lines import result
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.operations.point_in_time import PointDisk, PointInTime
from kvorum.replication.records.config import Job
from kvorum.replication.records.replica import Replica, Send, send_mode
from kvorum.replication.transfer.comparison import all_blocks, blocks_of
from kvorum.replication.transfer.progress import time_left
from kvorum.replication.transfer.source import MIB, Sender, size_of
from kvorum.storage.blocks.block_set import BlockSet

SLOW_BYTES_S = 50 << 20
LISTED_RANGES = 10
_LOOK_S = 0.2


@dataclass
class Verification:
    """The progress and the findings of one verification. The mappings are by disk key."""

    sender: Sender
    job: Job
    log: TaskLog
    is_slow: bool
    positions: dict[str, int]
    """The offset up to which each disk is verified."""
    damage: dict[str, BlockSet]
    sizes: Mapping[str, int] = field(default_factory=dict)
    untracked: set[str] = field(default_factory=set)
    """The disks without a dirty bitmap. Each run compares them, and can't tell damage from changes."""
    began: float = field(default_factory=time.monotonic)

    @property
    def is_done(self) -> bool:
        """Whether all disks were compared."""
        return bool(self.sizes) and all(self.positions.get(k, 0) >= size for k, size in self.sizes.items())

    async def replica(self) -> Replica | None:
        """Returns the replica's record. The target closes the volumes that are in no session."""
        answer = await self.sender.call(self.job, "record", serving=True)
        return None if answer is None else msgspec.convert(answer, Replica, strict=False)

    async def slice(self, must_end: Callable[[], bool], *, follows_run: bool) -> bool:
        """Compare until ``must_end``. No run may be going on. Returns ``False`` if the job must run first.

        Raises ``GuestLocked`` if the slice was disturbed, and other ``KvorumError``s.
        """
        if (replica := await self.replica()) is None:
            return False
        async with self.sender.reading(self.job, replica.base, self.log) as point:
            sizes = {key: await asyncio.to_thread(size_of, disk) for key, disk in point.disks.items()}
            untracked = {key for key, disk in point.disks.items() if not disk.incremental}
            is_new = bool(untracked - self.untracked - {*STATE_DISKS})
            if not _is_settled(replica, sizes) or (is_new and not follows_run):
                return False
            positions = self.positions | {key: sizes[key] for key in untracked}
            found = await point.run(self._compare(point, sizes, positions, must_end))
            after = await self.replica()
        if after is None or after.base != replica.base or not _is_settled(after, sizes):
            raise GuestLocked(f"the replica of job {self.job.id} has changed while it was compared")
        if found:
            await self._confirm(replica.base, found)
        self.sizes, self.positions, self.untracked = sizes, positions, untracked
        return True

    async def _compare(
        self,
        point: PointInTime,
        sizes: Mapping[str, int],
        positions: dict[str, int],
        must_end: Callable[[], bool],
    ) -> dict[str, BlockSet]:
        """Advance ``positions``, and return the blocks that differed on the way."""
        found = {}
        for key in [key for key in sizes if positions.get(key, 0) < sizes[key]]:
            skipped = all_blocks(positions.get(key, 0)) | await asyncio.to_thread(_written, point.disks[key])
            suspects = all_blocks(sizes[key]) - skipped
            comparison = await self.sender.comparison(self.job, point.disks[key], sizes[key], suspects)
            while not comparison.is_done:
                began, size = time.monotonic(), await comparison.step()
                self._show(sum({**positions, key: comparison.position}.values()), sum(sizes.values()))
                # Leave the disks to the guests for at least half of the time.
                busy_s = time.monotonic() - began
                if self.is_slow:
                    with contextlib.suppress(TimeoutError):
                        await until(
                            must_end, every_s=_LOOK_S, within_s=max(size / SLOW_BYTES_S - busy_s, busy_s)
                        )
                if must_end():
                    break
            positions[key], found[key] = comparison.position, comparison.found
            if must_end():
                break
        return {key: blocks for key, blocks in found.items() if blocks}

    async def _confirm(self, base: str, found: Mapping[str, BlockSet]) -> None:
        """Note as damage what the guest has not written meanwhile, which a replica in sync has at once.

        A write is in the bitmap only when it has ended. A new point in time waits for that.
        """
        async with self.sender.reading(self.job, base, self.log) as point:
            for key, blocks in found.items():
                if key not in point.disks or not point.disks[key].incremental:
                    raise GuestLocked(f"{key} has changed while it was compared")
                if damage := blocks - await asyncio.to_thread(_written, point.disks[key]):
                    self.damage[key] = self.damage.get(key, BlockSet()) | damage

    def _show(self, done: int, total: int) -> None:
        if 0 < done < total:
            left = time_left((time.monotonic() - self.began) * (total - done) / done)
            self.log.progress(done / total, f"compared {done / MIB:.0f} of {total / MIB:.0f} MiB, {left}")

    def report(self) -> None:
        """Write the findings to the log, after a run has mended them."""
        for key, size in self.sizes.items():
            if damage := self.damage.get(key):
                ranges = [f"{offset}-{offset + length - 1}" for offset, length in damage.ranges(size)]
                more = f" and {len(ranges) - LISTED_RANGES} more ranges" if ranges[LISTED_RANGES:] else ""
                self.log.warn(
                    f"{key}: {damage.size_bytes / MIB:.2f} MiB of the replica differed, and are mended: "
                    f"bytes {', '.join(ranges[:LISTED_RANGES])}{more}"
                )
            elif key in self.untracked:
                self.log.line(f"{key}: each run compares all of it, because nothing records its changes")
            else:
                self.log.line(result(f"{key}: no damage in {size / MIB:.1f} MiB"))


def _is_settled(replica: Replica, sizes: Mapping[str, int]) -> bool:
    """Returns whether a replica should equal disks of these sizes, outside of their dirty bitmaps."""
    return all(
        key in replica.volumes
        and replica.volumes[key][1] == size
        and send_mode(replica, key, fresh=False, incremental=True) is Send.CHANGES
        for key, size in sizes.items()
    )


def _written(disk: PointDisk) -> BlockSet:
    with disk.open() as source:
        return blocks_of(extent for extent in source.extents() if extent.data)
