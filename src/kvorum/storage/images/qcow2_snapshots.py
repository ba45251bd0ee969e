"""Reads the snapshots inside a qcow2 image, also while a guest uses the image. All functions block.

QEMU's tools open a snapshot with the disk's present size, and can't tell where two snapshots differ. So this
module reads the image's tables itself. The data is still read by QEMU. The format is from QEMU's
docs/interop/qcow2.
"""

from __future__ import annotations

import contextlib
import os
import struct
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from kvorum.storage.errors import StorageError
from kvorum.storage.images.delegations import open_to_read

_MAGIC = b"QFI\xfb"
_HEADER = struct.Struct(">4sIQIIQIIQQIIQ")
"""The fields that versions 2 and 3 share."""
_ENTRY = struct.Struct(">QIHH20xI")
_INCOMPATIBLE, _AUTOCLEAR = 72, 88
_CORRUPT, _DATA_FILE, _EXTENDED_L2 = 1 << 1, 1 << 2, 1 << 4
_OFFSET = 0x00FF_FFFF_FFFF_FE00
_NOT_COPIED = (1 << 63) - 1
_MAX_SNAPSHOTS, _MAX_L1_ENTRIES, _MAX_NAME_BYTES = 65536, 4 << 20, 255
MEASURING_S = 3.0
"""How long ``held_bytes_of_all`` may read tables."""
_BITS = 16
_CLUSTER = 1 << _BITS
"""The cluster size of the overlay that ``write_view`` writes."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot in the image ``path``. ``size`` is the size that the disk had, in bytes."""

    path: Path
    size: int
    cluster_bytes: int
    l2_entry_bytes: int
    l1_offset: int
    l1_entries: int
    is_resized: bool
    """Whether the disk has another size now."""
    backing: Path | None
    """The base of a linked clone, as the image names it."""


def find(path: Path, name: str) -> Snapshot:
    """Returns a snapshot. Raises ``StorageError`` and ``OSError``."""
    for found, snapshot in _snapshots(path):
        if found == name.encode():
            return snapshot
    raise StorageError(f"'{path}' has no readable snapshot '{name}'; run 'qemu-img check' on it")


def table(path: Path) -> list[tuple[bytes, Snapshot]] | None:
    """Returns the snapshots with their names, or ``None`` if the file can't be read or is no qcow2 image."""
    try:
        with open_to_read(path) as file:
            return list(_snapshots(path)) if file.read(len(_MAGIC)) == _MAGIC else None
    except (OSError, OverflowError, ValueError):
        return None


def _snapshots(path: Path) -> Iterator[tuple[bytes, Snapshot]]:
    with open_to_read(path) as file:
        head = file.read(_AUTOCLEAR).ljust(_AUTOCLEAR, b"\0")
        magic, version, base_at, base_bytes, bits, present, *_, count, position = _HEADER.unpack_from(head)
        features = int.from_bytes(head[_INCOMPATIBLE : _INCOMPATIBLE + 8]) if version > 2 else 0
        if magic != _MAGIC or not 9 <= bits <= 21 or count > _MAX_SNAPSHOTS or features & _DATA_FILE:
            return
        base = os.fsdecode(os.pread(file.fileno(), min(base_bytes, 1023), base_at)) if base_at else ""
        backing, entry_bytes = path.parent / base if base else None, 16 if features & _EXTENDED_L2 else 8
        for _ in range(count):
            file.seek(position)
            entry = file.read(_ENTRY.size).ljust(_ENTRY.size, b"\0")
            l1_offset, l1_entries, id_bytes, name_bytes, extra_bytes = _ENTRY.unpack(entry)
            extra = file.read(min(extra_bytes, 16))
            name_at = file.seek(position + _ENTRY.size + extra_bytes + id_bytes)
            if l1_entries <= _MAX_L1_ENTRIES and name_bytes <= _MAX_NAME_BYTES:
                size = int.from_bytes(extra[8:]) if len(extra) == 16 else present
                tables = (1 << bits, entry_bytes, l1_offset, l1_entries)
                yield file.read(name_bytes), Snapshot(path, size, *tables, size != present, backing)
            position = -(-(name_at + name_bytes) // 8) * 8


def table_bytes(path: Path) -> int:
    """Returns the size of an image's L2 tables, which each work on a snapshot visits. Raises ``OSError``."""
    with path.open("rb") as file:
        cluster_bytes, entries = _present_l1(file.fileno())
    return cluster_bytes * sum(map(bool, entries))


def held_bytes_of_all(paths: Mapping[str, Path]) -> dict[str, int]:
    """Returns for each image the size of the data that only its snapshots have, under the image's key.

    Leaves out the images that can't be read, and those with snapshots for which the time is too short.
    """
    found, deadline = {}, time.monotonic() + MEASURING_S
    for key, path in paths.items():
        with contextlib.suppress(OSError, OverflowError, ValueError):  # TimeoutError is an OSError
            found[key] = _held_bytes(path, deadline)
    return found


def _held_bytes(path: Path, deadline: float) -> int:
    """A cluster has the same place in all tables that share it, so the tables are compared one by one."""
    snapshots = [snapshot for _, snapshot in _snapshots(path)]
    if not snapshots:
        return 0
    cluster, words = snapshots[0].cluster_bytes, snapshots[0].l2_entry_bytes // 8
    with open_to_read(path) as file:

        def check_time() -> None:
            if time.monotonic() > deadline:
                raise TimeoutError

        def clusters(table: int) -> set[int]:
            check_time()
            data = bytearray(os.pread(file.fileno(), cluster, table).ljust(cluster, b"\0") if table else b"")
            data[::8] = data[7::8] = bytes(len(data) // 8)  # an entry's first and last byte have its flags
            return set(memoryview(data).cast("Q")[::words])

        present = {n: entry & _OFFSET for n, entry in enumerate(_present_l1(file.fileno())[1]) if entry}
        earlier: dict[int, set[int]] = {}
        for snapshot in snapshots:
            check_time()
            for number, entry in enumerate(_l1(file.fileno(), snapshot.l1_offset, snapshot.l1_entries)):
                if entry & _OFFSET not in (0, present.get(number)):
                    earlier.setdefault(number, set()).add(entry & _OFFSET)
        count = 0
        for number, tables in earlier.items():
            held: set[int] = set()
            for each in tables:
                held |= clusters(each)
            count += len(tables) + len(held - clusters(present.get(number, 0)) - {0})
    return count * cluster


def is_present_state(path: Path, name: str) -> bool:
    """Returns whether a closed image is unchanged since a snapshot. Raises ``StorageError`` and ``OSError``.

    QEMU copies a shared L2 table before any write, so equal L1 tables mean equal data. An entry with the flag
    "copied" counts as different, because an interrupted rollback can leave one.
    """
    snapshot = find(path, name)
    with path.open("rb") as file:
        _, present = _present_l1(file.fileno())
        then = [entry & _OFFSET for entry in _l1(file.fileno(), snapshot.l1_offset, snapshot.l1_entries)]
    return bool(present) and present == then and not snapshot.is_resized


def _present_l1(descriptor: int) -> tuple[int, list[int]]:
    """Returns an image's cluster size and L1 table. The table of a damaged image is empty."""
    head = os.pread(descriptor, _AUTOCLEAR, 0).ljust(_AUTOCLEAR, b"\0")
    magic, version, _, _, bits, _, _, entries, offset, *_ = _HEADER.unpack_from(head)
    if magic != _MAGIC or not 9 <= bits <= 21 or (version > 2 and head[_INCOMPATIBLE + 7] & _CORRUPT):
        return 0, []
    return 1 << bits, _l1(descriptor, offset, entries)


def _l1(descriptor: int, offset: int, entries: int) -> list[int]:
    data = os.pread(descriptor, 8 * min(entries, _MAX_L1_ENTRIES), offset & _OFFSET)
    return list(struct.unpack(f">{entries}Q", data)) if len(data) == 8 * entries else []


def changed_ranges(first: Snapshot, second: Snapshot) -> Iterator[tuple[int, int]]:
    """Yields the offset and length of each cluster that two snapshots of one image don't share, in order."""
    cluster, words = first.cluster_bytes, first.l2_entry_bytes // 8
    per_table = cluster // first.l2_entry_bytes
    with first.path.open("rb") as file:

        def read_table(offset: int, entries: int, length: int) -> tuple[int, ...]:
            data = os.pread(file.fileno(), entries * 8, offset) if offset else b""
            return struct.unpack(f">{length}Q", data.ljust(length * 8, b"\0"))

        length = max(first.l1_entries, second.l1_entries)
        l1_tables = (read_table(each.l1_offset, each.l1_entries, length) for each in (first, second))
        for number, pair in enumerate(zip(*l1_tables, strict=True)):
            if pair[0] & _OFFSET == pair[1] & _OFFSET:
                continue
            old, new = (read_table(entry & _OFFSET, cluster // 8, cluster // 8) for entry in pair)
            for index in range(per_table):
                at = index * words
                if (old[at] ^ new[at]) & _NOT_COPIED or old[at + 1 : at + words] != new[at + 1 : at + words]:
                    yield (number * per_table + index) * cluster, cluster


def write_view(snapshot: Snapshot, overlay: Path) -> dict[str, object]:
    """Returns the options of a read-only block node that has the snapshot's content and size.

    The node opens the image through ``overlay``, a new qcow2 file that replaces only the image's header. The
    caller adds the option ``backing``.
    """
    with snapshot.path.open("rb") as file:
        head, file_bytes = bytearray(file.read(_CLUSTER).ljust(_CLUSTER, b"\0")), file.seek(0, os.SEEK_END)
    magic, version, _, _, bits, _, encryption, _, _, *refcounts, _, _ = _HEADER.unpack_from(head)
    own = (snapshot.size, encryption, snapshot.l1_entries, snapshot.l1_offset)
    _HEADER.pack_into(head, 0, magic, version, 0, 0, bits, *own, *refcounts, 0, 0)
    if version > 2:
        head[_INCOMPATIBLE + 7] &= ~_DATA_FILE
        head[_AUTOCLEAR : _AUTOCLEAR + 8] = bytes(8)  # bitmaps describe the present state

    # The overlay's clusters: its header, an empty refcount table, one L2 table, ``head``, and the L1 table.
    size = -(-file_bytes // _CLUSTER) * _CLUSTER
    l1_entries = -(-size // (_CLUSTER * _CLUSTER // 8))
    clusters = (
        _HEADER.pack(magic, 2, 0, 0, _BITS, size, 0, l1_entries, 4 * _CLUSTER, _CLUSTER, 1, 0, 0),
        b"",
        (3 * _CLUSTER).to_bytes(8),
        bytes(head),
        (2 * _CLUSTER).to_bytes(8).ljust(l1_entries * 8, b"\0"),
    )
    overlay.write_bytes(b"".join(each.ljust(_CLUSTER, b"\0") for each in clusters))

    def file_node(path: Path) -> dict[str, object]:
        return {"driver": "file", "filename": str(path), "read-only": True, "locking": "off"}

    below = {"driver": "qcow2", "file": file_node(overlay), "backing": file_node(snapshot.path)}
    return {"driver": "qcow2", "read-only": True, "file": {**below, "read-only": True}}
