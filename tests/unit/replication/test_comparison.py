"""Tests the comparison of two disks, on disks in memory."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from kvorum.core.errors import KvorumError
from kvorum.replication.records.replica import Draft, Point, Replica, completed, detoured, undrafted
from kvorum.replication.records.retention import Retention
from kvorum.replication.transfer import comparison
from kvorum.replication.transfer.comparison import Comparison, LocalSide, all_blocks
from kvorum.replication.transfer.progress import Progress
from kvorum.storage.blocks.block_set import BLOCK_BYTES, BlockSet
from kvorum.storage.blocks.nbd import Extent


class Disk:
    """Has one repeated byte in each of some blocks, and holes elsewhere."""

    def __init__(self, size: int, blocks: dict[int, int]) -> None:
        self.size, self.blocks, self.reads = size, blocks, set[int]()

    def connect(self) -> Any:
        return contextlib.nullcontext(self)

    def extents(self, start: int, end: int) -> list[Extent]:
        return [Extent(n * BLOCK_BYTES, 512, True) for n in self.blocks if start <= n * BLOCK_BYTES < end]

    def read_chunks(self, ranges: Sequence[Extent]) -> Iterator[bytes]:
        for offset, length, _ in ranges:
            self.reads.update(numbers := range(offset // BLOCK_BYTES, -(-(offset + length) // BLOCK_BYTES)))
            yield b"".join(bytes([self.blocks.get(n, 0)]) * BLOCK_BYTES for n in numbers)[:length]


def blocks(numbers: Any) -> BlockSet:
    return BlockSet.of((number * BLOCK_BYTES, 1) for number in numbers)


async def found(compared: Comparison) -> BlockSet:
    while not compared.is_done:
        await compared.step()
    return compared.found


@pytest.mark.parametrize("seed", range(12))
async def test_only_suspects_are_read_and_their_differences_are_found(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(comparison, "MIN_STEP_BYTES", 2 * BLOCK_BYTES)
    dice, border = random.Random(seed), comparison.WINDOW_BYTES // BLOCK_BYTES
    numbers, size = range(border - 15, border + 15), (border + 14) * BLOCK_BYTES + 512
    one, other = (Disk(size, {n: dice.randrange(3) for n in dice.sample(numbers, 15)}) for _ in range(2))
    suspects = {*dice.sample(numbers, 24)}

    remote = [LocalSide(other.connect, None), LocalSide(other.connect, blocks(other.blocks))]
    compared = Comparison("scsi0", size, blocks(suspects), LocalSide(one.connect, None), remote[seed % 2])
    assert await found(compared) == blocks(
        n for n in suspects if one.blocks.get(n, 0) != other.blocks.get(n, 0)
    )
    assert one.reads | other.reads <= suspects and compared.position == size


async def test_the_holes_of_a_large_disk_are_no_work() -> None:
    size = 500 << 30
    one, other = Disk(size, {5: 1, 8_000_000: 2}), Disk(size, {5: 1, 70_000: 3})
    compared = Comparison(
        "scsi0", size, all_blocks(size), *(LocalSide(d.connect, None) for d in (one, other))
    )
    await compared.survey()
    assert compared.rest == blocks([5, 70_000, 8_000_000])
    assert await found(compared) == blocks([70_000, 8_000_000])
    assert (one.reads, other.reads) == ({*one.blocks}, {*other.blocks})


@pytest.mark.parametrize("text", ["", "{}", '{"key":"a","start":0,"end":1,"blocks":"","secret":"AA=="}'])
def test_an_invalid_query_is_refused(text: str) -> None:
    with pytest.raises(KvorumError, match="is invalid"):
        comparison.parse_query(text)


def test_scattered_blocks_are_packed_as_a_superset() -> None:
    scattered = blocks(random.Random(1).sample(range(1 << 20), 5000))
    text = comparison.packed_within(scattered, 2000)
    assert len(text) <= 2000 and not scattered - BlockSet.unpack(text)


def test_a_doubt_or_a_restore_point_ends_a_draft() -> None:
    draft = Draft(base="a", suspects={"scsi0": "", "scsi1": ""})
    replica = Replica(
        job="1-0", vmid=1, guest="", volumes={"scsi0": ("v", 1), "scsi1": ("w", 1)}, draft=draft
    )
    assert replica.base == "a"
    assert detoured(replica, "scsi0").draft == Draft(base="a", suspects={"scsi1": ""})
    assert (undrafted(replica).base, undrafted(replica).detoured) == ("", ("scsi0", "scsi1"))
    assert completed(replica, Point(id="b", at=1, disks={}), Retention.last(1))[0].base == "b"


def test_the_remaining_time_follows_from_the_speed_so_far() -> None:
    progress = Progress(to_compare=400, compared=100, since=0)
    assert (progress.remaining_s(0.1), progress.remaining_s(10), progress.phase) == (None, 30, "comparing")
