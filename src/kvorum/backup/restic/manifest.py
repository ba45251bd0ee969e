"""Defines the manifest, which describes the files in a backup's restic snapshot. Does no I/O.

Each disk is split into *pieces* of 4 MiB, which restic sees as files. This module also decides which pieces a
new backup must read from the disk.

**The manifest and the file paths are a stored format.** Any change to them needs a new ``VERSION``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Annotated, NamedTuple

import msgspec

from kvorum.backup.errors import DamagedArchive
from kvorum.backup.pieces import PIECE_BYTES, due_pieces, overlapped_pieces, piece_count, piece_size
from kvorum.storage.blocks.nbd import Extent

FILE = "manifest.json"
VERSION = 1
PIECES_PER_FOLDER = 1000
EMPTY = 0
"""The value in ``Disk.generations`` for an all-zero piece. Such a piece is not stored as a file."""
_Name = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9_.-]*\Z")]


class Piece(NamedTuple):
    """A part of a disk that restic sees as one file. It is at most ``PIECE_BYTES`` long."""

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
    """The generation of each piece, or ``EMPTY`` for a piece without data.

    For example, generation 3 means that the piece was last read from the disk by the backup whose
    ``Manifest.generation`` is 3.
    """

    def has_data(self, number: int) -> bool:
        """Returns false if a piece contains only zeros."""
        return number < len(self.generations) and self.generations[number] != EMPTY


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a backup's configuration files and disks. It is stored in the snapshot as manifest.json."""

    version: int = VERSION
    generation: int
    """The backup's sequence number. It is greater than that of the snapshot on which it builds.

    When this backup reads a piece from a disk, the piece's file gets this number as its modification time.
    """
    created: int
    configs: dict[_Name, str]
    disks: dict[_Name, Disk]

    @property
    def size(self) -> int:
        """The size of all disks in bytes."""
        return sum(disk.size for disk in self.disks.values())

    @property
    def sizes(self) -> dict[str, int]:
        """The size of each disk."""
        return {device: disk.size for device, disk in self.disks.items()}

    @property
    def empty_bytes(self) -> int:
        """The size of all empty pieces."""
        return self.size - sum(piece.size for piece in self.pieces())

    def piece(self, device: str, number: int) -> Piece:
        """Returns one piece, which may be empty."""
        disk = self.disks[device]
        size = piece_size(disk.size, number)
        return Piece(device, number, size, disk.generations[number])

    def piece_at(self, path: str) -> Piece | None:
        """Returns the non-empty piece whose file has this path, if any."""
        device, digits = path.partition("/")[0], path.rpartition("/")[2]
        if device in self.disks and digits.isdecimal() and self.disks[device].has_data(int(digits)):
            piece = self.piece(device, int(digits))
            return piece if piece.path == path else None
        return None

    def pieces(self) -> Iterator[Piece]:
        """Yields the non-empty pieces of all disks. Only these are stored as files."""
        for device, disk in self.disks.items():
            yield from (
                self.piece(device, number)
                for number, generation in enumerate(disk.generations)
                if generation != EMPTY
            )

    def pieces_to_verify(self) -> Iterator[Piece]:
        """Yields the pieces that this backup takes from the disks."""
        return (piece for piece in self.pieces() if piece.generation == self.generation)


class DiskState(NamedTuple):
    """A disk's size, its allocated extents, and its changed extents."""

    size: int
    allocated: Iterable[Extent]
    changed: Iterable[Extent] | None
    """The ranges that the guest has written since the previous backup.

    It is ``None`` if the disk has no dirty bitmap.
    """


class _Versioned(msgspec.Struct):
    version: int


def next_manifest(
    base: Manifest | None, disks: Mapping[str, DiskState], configs: Mapping[str, str], created: int
) -> Manifest:
    """Returns the manifest of a new backup. ``base`` is the manifest of the previous backup, if it is usable.

    Each piece of a disk has a generation, which identifies the backup that last read the piece. A piece keeps
    its old generation unless it is one of the ``due_pieces``. All other pieces get the new backup's
    generation, or ``EMPTY`` if they have no data.
    """
    generation = base.generation + 1 if base is not None else 1
    new_disks = {}
    for device, state in disks.items():
        generations = [
            generation if has_data else EMPTY for has_data in overlapped_pieces(state.allocated, state.size)
        ]
        before = base.disks.get(device) if base is not None else None
        if before is not None and before.size == state.size and state.changed is not None:
            due = due_pieces(overlapped_pieces(state.changed, state.size), generation)
            pieces = zip(due, generations, before.generations, strict=True)
            generations = [new if is_due else old for is_due, new, old in pieces]
        new_disks[device] = Disk(size=state.size, generations=generations)
    return Manifest(generation=generation, created=created, configs=dict(configs), disks=new_disks)


def next_part(
    base: Manifest | None,
    whole: Manifest,
    is_same: Callable[[Piece], bool],
    limit_bytes: float,
) -> Manifest:
    """Returns the manifest of the next snapshot of a copy, whose original has the pieces of ``whole``.

    The snapshot takes over each piece that ``base`` has and that ``is_same``. It reads ``limit_bytes`` of the
    others, and lacks the rest.
    """
    generation = base.generation + 1 if base is not None else 1
    generations = {device: [EMPTY] * len(disk.generations) for device, disk in whole.disks.items()}
    for piece in whole.pieces():
        before = base.disks.get(piece.device) if base is not None else None
        if before is not None and before.has_data(piece.number) and is_same(piece):
            generations[piece.device][piece.number] = before.generations[piece.number]
        elif limit_bytes > 0:
            generations[piece.device][piece.number] = generation
            limit_bytes -= piece.size
    disks = {
        device: Disk(size=disk.size, generations=generations[device]) for device, disk in whole.disks.items()
    }
    return msgspec.structs.replace(whole, generation=generation, disks=disks)


def parse(text: bytes | str, name: str) -> Manifest:
    """Parses a manifest.json. ``name`` identifies the backup in errors. Raises ``DamagedArchive``."""
    try:
        if (version := msgspec.json.decode(text, type=_Versioned).version) != VERSION:
            raise DamagedArchive(f"'{name}' has format {version}; restore it with a newer version of Kvorum")
        manifest = msgspec.json.decode(text, type=Manifest)
    except msgspec.MsgspecError as error:
        raise DamagedArchive(f"'{name}' has an invalid {FILE}: {error}; use another backup") from None
    for device, disk in manifest.disks.items():
        if len(disk.generations) != piece_count(disk.size):
            raise DamagedArchive(f"'{name}' describes only a part of '{device}'; use another backup")
    return manifest
