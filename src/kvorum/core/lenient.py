"""Decodes data that may be damaged, or in a later version's format. Such data gives ``None``::

    states = lenient.from_json(file.data, dict[str, State]) or {}

Call msgspec itself where the user must learn what is wrong.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec

_INVALID = (msgspec.MsgspecError, ValueError, RecursionError)


def from_json[T](data: bytes | str, kind: type[T]) -> T | None:
    """Decodes JSON."""
    try:
        return msgspec.json.decode(data, type=kind)
    except _INVALID:
        return None


def from_json_file[T](path: Path, kind: type[T]) -> T | None:
    """Decodes a local file, which may also be missing or unreadable. This call blocks."""
    try:
        return from_json(path.read_bytes(), kind)
    except OSError:
        return None


def from_msgpack[T](data: bytes, kind: type[T]) -> T | None:
    """Decodes MessagePack."""
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except _INVALID:
        return None


def from_compressed[T](data: bytes, kind: type[T]) -> T | None:
    """Decodes MessagePack that zlib has compressed."""
    try:
        return from_msgpack(zlib.decompress(data), kind)
    except zlib.error:
        return None


def by_node[T](
    published: Mapping[str, bytes], decode: Callable[[bytes, type[T]], T | None], kind: type[T]
) -> dict[str, T]:
    """Decodes the nodes' published values, and leaves out the unreadable ones."""
    return {node: value for node, data in published.items() if (value := decode(data, kind)) is not None}
