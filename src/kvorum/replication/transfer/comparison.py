"""Finds the blocks in which a disk differs from its copy on another node.

Both sides first say which of the suspect blocks have data. They then read only those, at the same time, and
exchange a digest of each::

    comparison = Comparison(key, size, suspects, LocalSide(connect, None), RemoteSide(call))
    while not comparison.is_done:
        await comparison.step()

The digest is Poly1305 with a random key, which is much faster than SHA-256. A guest learns neither the key
nor a digest, so it can't make two blocks collide (RFC 8439).
"""

from __future__ import annotations

import asyncio
import base64
import itertools
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Annotated, Protocol

import msgspec
from cryptography.hazmat.primitives.poly1305 import Poly1305

from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.storage.blocks.block_set import BLOCK_BYTES, BlockSet
from kvorum.storage.blocks.copier import own_thread
from kvorum.storage.blocks.nbd import Extent, NbdClient

DIGEST_BYTES = 16
WINDOW_BYTES = 4 << 30
"""The part of a disk that one query may cover."""
MIN_STEP_BYTES, MAX_STEP_BYTES = 16 << 20, 256 << 20
STEP_S = 1.0
"""The time at which a step aims, so that a slow disk or link shows progress long before a call's deadline."""
_SHORT_BYTES = 2 * BLOCK_BYTES
"""Reading this much costs no more than asking whether it is a hole."""
_WINDOW_BLOCKS = WINDOW_BYTES // BLOCK_BYTES


class Query(msgspec.Struct, frozen=True, kw_only=True):
    """Names some blocks of a disk."""

    key: str
    start: Annotated[int, msgspec.Meta(ge=0)]
    """The offset from which the blocks of the query and of its answer count."""
    end: int
    """The offset at which the disk counts as ended."""
    blocks: bytes
    """A ``BlockSet.bitmap``."""
    secret: bytes
    """The key of the digests."""

    def __post_init__(self) -> None:
        if len(self.blocks) * 8 > _WINDOW_BLOCKS or len(self.secret) != 32:
            raise ValueError("it names too many blocks, or its key has the wrong length")

    def extents(self, size: int) -> list[Extent]:
        """Returns the ranges of the blocks, within a disk of this size."""
        ranges = BlockSet.from_bitmap(self.blocks).ranges(min(size, self.end) - self.start)
        return [Extent(self.start + offset, length, True) for offset, length in ranges]


class Side(Protocol):
    """One of the two disks. The methods raise ``KvorumError``."""

    async def data(self, query: Query) -> BlockSet:
        """Returns the blocks that may have other bytes than zeroes."""

    async def digests(self, query: Query) -> bytes:
        """Returns the digests of the blocks, in order."""


class LocalSide:
    """A disk on this node. ``allocated`` is the result of ``allocation``."""

    def __init__(self, connect: Callable[[], NbdClient], allocated: BlockSet | None) -> None:
        self._connect, self._allocated = connect, allocated

    async def data(self, query: Query) -> BlockSet:
        return await own_thread(partial(self._data, query))

    async def digests(self, query: Query) -> bytes:
        return await own_thread(partial(self._digests, query))

    def _data(self, query: Query) -> BlockSet:
        if self._allocated is not None:
            return BlockSet.from_bitmap(query.blocks) & BlockSet(self._allocated.bits >> _block(query.start))
        with self._connect() as disk:
            return BlockSet.of(
                (part.offset - query.start, part.length)
                for each in query.extents(disk.size)
                for part in (
                    disk.extents(each.offset, each.offset + each.length)
                    if each.length > _SHORT_BYTES
                    else [each]
                )
                if part.data
            )

    def _digests(self, query: Query) -> bytes:
        digest, found = partial(Poly1305.generate_tag, query.secret), list[bytes]()
        with self._connect() as disk:
            for data in disk.read_chunks(query.extents(disk.size)):
                view = memoryview(data)
                found += (digest(view[at : at + BLOCK_BYTES]) for at in range(0, len(data), BLOCK_BYTES))
        return b"".join(found)


class RemoteSide:
    """A replica's volume. ``call`` calls a method of the replica on its node."""

    def __init__(self, call: Callable[..., Awaitable[object]]) -> None:
        self._call = call

    async def data(self, query: Query) -> BlockSet:
        return BlockSet.unpack(str(await self._call("data-blocks", query=_encode(query)) or ""))

    async def digests(self, query: Query) -> bytes:
        return base64.b64decode(str(await self._call("block-digests", query=_encode(query)) or ""))


class Comparison:
    """Compares the suspect blocks in the first ``size`` bytes of two disks. Raises ``KvorumError``."""

    def __init__(self, key: str, size: int, suspects: BlockSet, local: Side, remote: Side) -> None:
        self._key, self._size, self._sides = key, size, (local, remote)
        self._secret = secrets.token_bytes(32)
        self._waiting = dict(_windows(suspects & all_blocks(size)))
        """The blocks that are not compared yet, by the offset of their window."""
        self._data: dict[int, list[BlockSet]] = {}
        """The blocks with data on each side, for the windows that are surveyed."""
        self._found: dict[int, BlockSet] = {}
        self._step_bytes = MIN_STEP_BYTES

    @property
    def is_done(self) -> bool:
        """Whether all suspects are compared."""
        return not self._waiting

    @property
    def found(self) -> BlockSet:
        """The blocks that are known to differ."""
        return _joined(self._found)

    @property
    def rest(self) -> BlockSet:
        """The blocks that are not compared yet."""
        return _joined(self._waiting)

    @property
    def position(self) -> int:
        """The offset up to which the disks are compared."""
        return next((start + next(each.ranges())[0] for start, each in self._waiting.items()), self._size)

    async def survey(self) -> None:
        """Take the holes of both sides out of ``rest`` now. Otherwise the steps do that on their way."""
        for start in list(self._waiting):
            await self._survey(start)

    async def step(self) -> int:
        """Compare the next blocks. Returns their size in bytes."""
        await self._survey(start := next(iter(self._waiting)))
        if start not in self._waiting:
            return 0
        blocks, began = _first(self._waiting[start], self._step_bytes), time.monotonic()
        query = self._query(start, blocks)
        local, remote = await asyncio.gather(
            *map(partial(_with_holes, query), self._sides, self._data[start])
        )
        differing = BlockSet.of((at - start, BLOCK_BYTES) for at in local if local[at] != remote[at])
        self._found[start] = self._found.get(start, BlockSet()) | differing
        self._leave(start, self._waiting[start] - blocks)
        is_quick = time.monotonic() - began < STEP_S
        wanted = self._step_bytes * 2 if is_quick else self._step_bytes // 2
        self._step_bytes = max(MIN_STEP_BYTES, min(MAX_STEP_BYTES, wanted))
        return blocks.size_bytes

    async def _survey(self, start: int) -> None:
        if start not in self._data:
            query = self._query(start, self._waiting[start])
            local, remote = self._data[start] = await asyncio.gather(*(s.data(query) for s in self._sides))
            self._leave(start, self._waiting[start] & (local | remote))

    def _leave(self, start: int, blocks: BlockSet) -> None:
        self._waiting[start] = blocks
        if not blocks:
            del self._waiting[start], self._data[start]

    def _query(self, start: int, blocks: BlockSet) -> Query:
        return Query(key=self._key, start=start, end=self._size, blocks=blocks.bitmap(), secret=self._secret)


def parse_query(text: str) -> Query:
    """Returns the query of a ``RemoteSide``. Raises ``ReplicationError``."""
    try:
        return msgspec.json.decode(text, type=Query)
    except msgspec.MsgspecError as error:
        raise ReplicationError(f"the query for a replica's blocks is invalid: {error}") from error


def all_blocks(size: int) -> BlockSet:
    """Returns the blocks of a disk of this size."""
    return BlockSet((1 << -(-size // BLOCK_BYTES)) - 1)


def blocks_of(extents: Iterable[Extent]) -> BlockSet:
    """Returns the blocks that some ranges touch."""
    return BlockSet.of((each.offset, each.length) for each in extents)


def extents_of(blocks: BlockSet, size: int) -> list[Extent]:
    """Returns the ranges of some blocks, within a disk of this size."""
    return [Extent(offset, length, True) for offset, length in blocks.ranges(size)]


def packed_within(blocks: BlockSet, characters: int) -> str:
    """Returns a packed superset of some blocks, which is coarser if the exact one is too long."""
    bits, width = blocks.bits, 1
    while len(text := BlockSet(bits).pack()) > characters and width < blocks.bits.bit_length():
        bits, width = bits | bits << width, 2 * width
    return text


async def _with_holes(query: Query, side: Side, data: BlockSet) -> dict[int, bytes]:
    """Returns the digest of each block by its offset. Only the blocks in ``data`` are read."""
    of_hole = Poly1305.generate_tag(query.secret, bytes(BLOCK_BYTES))
    digests = {
        at: of_hole
        if at + BLOCK_BYTES <= query.end
        else Poly1305.generate_tag(query.secret, bytes(query.end - at))
        for at in _offsets(query)
    }
    read = msgspec.structs.replace(query, blocks=(BlockSet.from_bitmap(query.blocks) & data).bitmap())
    answer = await side.digests(read) if read.blocks else b""
    for at, index in zip(_offsets(read), itertools.count(0, DIGEST_BYTES)):
        digests[at] = answer[index : index + DIGEST_BYTES]
    return digests


def _encode(query: Query) -> str:
    return msgspec.json.encode(query).decode()


def _block(offset: int) -> int:
    return offset // BLOCK_BYTES


def _offsets(query: Query) -> Iterator[int]:
    for each in query.extents(query.end):
        yield from range(each.offset, each.offset + each.length, BLOCK_BYTES)


def _first(blocks: BlockSet, size_bytes: int) -> BlockSet:
    for offset, length in blocks.ranges():
        if length >= size_bytes:
            return blocks & all_blocks(offset + size_bytes)
        size_bytes -= length
    return blocks


def _windows(blocks: BlockSet) -> Iterator[tuple[int, BlockSet]]:
    bitmap, width = blocks.bitmap(), _WINDOW_BLOCKS // 8
    for at in range(0, len(bitmap), width):
        if part := BlockSet.from_bitmap(bitmap[at : at + width]):
            yield at * 8 * BLOCK_BYTES, part


def _joined(windows: dict[int, BlockSet]) -> BlockSet:
    starts = range(0, max(windows, default=0) + 1, WINDOW_BYTES)
    parts = (windows.get(start, BlockSet()).bitmap().ljust(_WINDOW_BLOCKS // 8, b"\0") for start in starts)
    return BlockSet.from_bitmap(b"".join(parts))
