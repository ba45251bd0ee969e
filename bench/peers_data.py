"""Provides the guests' data for ``peers.py``, and keeps what they should hold in the lab's shared folder."""

from __future__ import annotations

import contextlib
import math
import random
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Self

MIB = 1 << 20
EXPECTED, PIECES = "expected", "pieces"
_NOISE = random.Random(0).randbytes(MIB)


def new_data(chance: random.Random, size: int) -> bytes:
    """Returns up to a MiB that zstd compresses to half, and that never repeats.

    No byte is zero, because Incus 6.0 needs further system calls for each zero that it puts on a volume.
    """
    return _NOISE[:size].translate(bytes(chance.sample(range(1, 256), 16)) * 16)


class _Data:
    """A guest's data, which exists within a ``with`` block."""

    def __init__(self, shared: Path, mib: int) -> None:
        self.mib, self._path, self._random = mib, shared / EXPECTED, random.Random(1)

    def __enter__(self) -> Self:
        self._path.mkdir()
        for number in range(self.mib):
            self._store(number * MIB, new_data(self._random, MIB))
        return self

    def __exit__(self, *error: object) -> None:
        shutil.rmtree(self._path)

    def _store(self, offset: int, piece: bytes) -> None:
        raise NotImplementedError

    @contextlib.contextmanager
    def changes(self, size: int, *, keep: bool) -> Iterator[None]:
        """Put new pieces of ``size`` bytes for 1 % of the data into a folder, named by their offsets."""
        (folder := self._path.with_name(PIECES)).mkdir()
        count = self.mib * MIB // size
        for number in self._random.sample(range(count), math.ceil(count / 100)):
            (folder / str(number * size)).write_bytes(piece := new_data(self._random, size))
            if keep:
                self._store(number * size, piece)
        yield
        shutil.rmtree(folder)


class Blocks(_Data):
    """A raw disk."""

    def _store(self, offset: int, piece: bytes) -> None:
        (file := self._path / "disk.raw").touch()
        with file.open("r+b") as disk:
            disk.seek(offset)
            disk.write(piece)


class Files(_Data):
    """A file for each MiB, whose name is its offset."""

    def _store(self, offset: int, piece: bytes) -> None:
        (self._path / str(offset)).write_bytes(piece)
