"""Describes the files of a backup's snapshot, and decides which pieces must be read again. Pure.

**The manifest and the paths are a stored format.** A change needs a new ``VERSION``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Annotated, NamedTuple

import msgspec

from kvorum.backup.errors import DamagedArchive
from kvorum.guests.nbd import Extent

FILE = "manifest.json"
VERSION = 1
PIECE_BYTES = 4 << 20
PIECES_PER_FOLDER = 1000
EMPTY = 0
"""The generation of a piece that has only zeros, and therefore no file."""
SCRUB_CYCLE = 32
"""The number of consecutive backups over which every unchanged piece is read back and checked once."""
_Name = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9_.-]*\Z")]


class Piece(NamedTuple):
    """A part of a disk, at most ``PIECE_BYTES`` long, that restic sees as one file."""

    device: str
    number: int
    size: int
    generation: int

    @property
    def offset(self) -> int:
        """The piece's offset on the disk, in bytes."""
        return self.number * PIECE_BYTES

    @property
    def path(self) -> str:
        """The path of the piece's file in the snapshot."""
        return f"{self.device}/{self.number // PIECES_PER_FOLDER}/{self.number}"


class Disk(msgspec.Struct, frozen=True, kw_only=True):
    """One disk of a backup."""

    size: Annotated[int, msgspec.Meta(ge=0)]
    generations: list[int]
    """For each piece, the generation of the last backup that read it from the disk, or ``EMPTY``."""


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The description of a backup that is stored as manifest.json: its configuration files and its disks."""

    version: int = VERSION
    generation: int
    """The backup's sequence number: one more than that of the backup it builds on, or 1 if there is none.

    Pieces that this backup reads from the disks get this number as their files' modification time.
    """
    created: int
    configs: dict[_Name, str]
    disks: dict[_Name, Disk]

    @property
    def size(self) -> int:
        """The size of all disks in bytes."""
        return sum(disk.size for disk in self.disks.values())

    @property
    def empty_bytes(self) -> int:
        """The size of all empty pieces."""
        return self.size - sum(piece.size for piece in self.pieces())

    def piece(self, device: str, number: int) -> Piece:
        """Returns one piece, which may be empty."""
        disk = self.disks[device]
        size = min(PIECE_BYTES, disk.size - number * PIECE_BYTES)
        return Piece(device, number, size, disk.generations[number])

    def pieces(self) -> Iterator[Piece]:
        """Yields the non-empty pieces of all disks. Only these are stored as files."""
        for device, disk in self.disks.items():
            yield from (self.piece(device, at) for at, each in enumerate(disk.generations) if each != EMPTY)

    def to_read_back(self) -> Iterator[Piece]:
        """Returns the pieces to verify: all new ones, and a rotating share of the unchanged ones.

        Unchanged pieces may have been damaged since they were written.
        """
        for piece in self.pieces():
            if piece.generation == self.generation or (piece.number - self.generation) % SCRUB_CYCLE == 0:
                yield piece


class DiskState(NamedTuple):
    """Holds a disk's size, and its allocated and changed extents."""

    size: int
    allocated: Iterable[Extent]
    changed: Iterable[Extent] | None
    """The extents that the guest has written since the base backup, or ``None`` without a dirty bitmap."""


class _Versioned(msgspec.Struct):
    version: int


def following(
    base: Manifest | None, disks: Mapping[str, DiskState], configs: Mapping[str, str], created: int
) -> Manifest:
    """Returns the manifest of a new backup that builds on ``base``.

    A piece keeps its old generation only if the dirty bitmap shows that it is unchanged. A piece that is
    changed or has no bitmap gets the new generation, or ``EMPTY`` if it has no data.
    """
    generation = base.generation + 1 if base is not None else 1
    found = {}
    for device, state in disks.items():
        generations = [generation if data else EMPTY for data in _touched(state.allocated, state.size)]
        before = base.disks.get(device) if base is not None else None
        if before is not None and before.size == state.size and state.changed is not None:
            pieces = zip(_touched(state.changed, state.size), generations, before.generations, strict=True)
            generations = [new if changed else old for changed, new, old in pieces]
        found[device] = Disk(size=state.size, generations=generations)
    return Manifest(generation=generation, created=created, configs=dict(configs), disks=found)


def parse(text: bytes | str, name: str) -> Manifest:
    """Parses a manifest.json. ``name`` identifies the backup in errors. Raises ``DamagedArchive``."""
    try:
        if (version := msgspec.json.decode(text, type=_Versioned).version) != VERSION:
            raise DamagedArchive(f"'{name}' has format {version}; restore it with a newer version of Kvorum")
        manifest = msgspec.json.decode(text, type=Manifest)
    except msgspec.MsgspecError as error:
        raise DamagedArchive(f"'{name}' has an invalid {FILE}: {error}; use another backup") from None
    for device, disk in manifest.disks.items():
        if len(disk.generations) != _count(disk.size):
            raise DamagedArchive(f"'{name}' describes only a part of '{device}'; use another backup")
    return manifest


def _touched(extents: Iterable[Extent], size: int) -> bytearray:
    """Returns for each piece whether an extent with data overlaps it."""
    found = bytearray(_count(size))
    for extent in extents:
        if extent.data:
            first, end = extent.offset // PIECE_BYTES, _count(extent.offset + extent.length)
            found[first:end] = b"\1" * (end - first)
    return found


def _count(size: int) -> int:
    return -(-size // PIECE_BYTES)
