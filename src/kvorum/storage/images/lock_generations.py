"""Records beside a disk image how often a dead node's lock on it was passed. All functions block.

The record is an empty directory, such as ``.vm-100-disk-0.qcow2.lock-2`` for generation 2. An image without
such a directory has generation 0. ``image_locks`` explains what a generation means.

A file would not do: a dead node could keep a delegation on it, which would block every reader.
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path

from kvorum.core import durable


def current(image: Path) -> int:
    """Returns an image's generation."""
    return max(_recorded(image), default=0)


def advance(image: Path) -> None:
    """Give an image its next generation."""
    old = _recorded(image)
    _record(image, max(old, default=0) + 1).mkdir(exist_ok=True)
    durable.sync_folder(image.parent)
    _remove(image, old)


def copy(old: Path, new: Path) -> None:
    """Give the name ``new`` the generation of ``old``. Call this before a rename, which keeps the locks."""
    if generation := current(old):
        _record(new, generation).mkdir(exist_ok=True)


def forget(image: Path) -> None:
    """Reset an image's generation to 0."""
    _remove(image, _recorded(image))


def _recorded(image: Path) -> list[int]:
    # Listing the directory always asks the server. The lookup of one name may be answered from the cache.
    try:
        names = os.listdir(image.parent)  # noqa: PTH208
    except FileNotFoundError:
        return []
    pattern = re.compile(rf"\.{re.escape(image.name)}\.lock-([1-9][0-9]{{0,8}})")
    return [int(match[1]) for match in map(pattern.fullmatch, names) if match]


def _record(image: Path, generation: int) -> Path:
    return image.with_name(f".{image.name}.lock-{generation}")


def _remove(image: Path, generations: list[int]) -> None:
    for generation in generations:
        with contextlib.suppress(FileNotFoundError):
            _record(image, generation).rmdir()
