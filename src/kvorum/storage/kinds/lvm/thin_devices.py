"""Asks the kernel what an active thin volume has allocated. All functions block, and raise ``StorageError``.

Linux describes the tables and status lines in Documentation/admin-guide/device-mapper/thin-provisioning.rst.

The metadata of a pool in use can only be read from a *metadata snapshot*. A pool has at most one. It survives
a reboot, and keeps the pool from freeing blocks. So a file, the ``record``, exists while Kvorum may hold it.
"""

from __future__ import annotations

import re
import threading
from pathlib import Path

from kvorum.core import durable
from kvorum.storage.errors import StorageError
from kvorum.storage.host import device_stamps, programs

_DEADLINE_S = 30.0
_READ_S = 120.0
_SECTOR = 512
_HELD_ROOT = 3
"""The field of a pool's status that names its metadata snapshot, or is "-"."""
_RUN = re.compile(r'<same begin="(\d+)" length="(\d+)"')
_turns: dict[Path, threading.Lock] = {}


def stamp(device: Path) -> str:
    """Returns a thin volume's stamp (see ``device_stamps``)."""
    name, uuid, size = (device_stamps.attribute(device, each) for each in ("dm/name", "dm/uuid", "size"))
    # Merging a snapshot keeps the UUID, but changes the volume's number in its pool.
    number, allocated = _fields("table", name, "thin")[1], _fields("status", name, "thin")
    return device_stamps.take(device, ":".join(("thin", uuid, number, size, *allocated)))


def allocated_ranges(device: Path, record: Path) -> list[tuple[int, int]]:
    """Returns the sorted ``(offset, length)`` of a thin volume's allocated parts, in bytes."""
    pool_device, number, *origin = _fields("table", device_stamps.attribute(device, "dm/name"), "thin")
    if origin:
        raise StorageError(f"the holes of '{device}' show the data of an external origin")
    pool = _name_of(pool_device)
    metadata, _, block_sectors, *_ = _fields("table", pool, "thin-pool")
    # The difference between a volume and itself joins adjacent blocks. thin_dump would list each fragment.
    command = ("thin_delta", "--metadata-snap", "--snap1", number, "--snap2", number)
    with _turns.setdefault(record, threading.Lock()):
        _release(record)
        if _has_metadata_snapshot(pool):
            raise StorageError(f"another program holds the metadata snapshot of '{pool}'")
        try:
            _reserve(pool, record)
            output = programs.run((*command, f"/dev/mapper/{_name_of(metadata)}"), _READ_S)
        finally:
            _release(record)
    size = int(device_stamps.attribute(device, "size")) * _SECTOR
    return parse_ranges(output, int(block_sectors) * _SECTOR, size)


def parse_ranges(output: str, block_bytes: int, size_bytes: int) -> list[tuple[int, int]]:
    """Returns the ranges in thin_delta's output. Anything unexpected raises, since it could hide data."""
    body = re.match(r"(?>.*?<diff )[^>]*>(.*)</diff>", output, re.DOTALL)
    runs = _RUN.findall(output)
    if body is None or body[1].count("<") != len(runs):
        raise StorageError(f"the output of thin_delta can't be read: {output[:100]!r}")
    ranges = sorted((int(begin) * block_bytes, int(length) * block_bytes) for begin, length in runs)
    return [(offset, min(length, size_bytes - offset)) for offset, length in ranges if offset < size_bytes]


def release_leftover(record: Path) -> None:
    """Release the metadata snapshot that a crash has left in an active pool."""
    turn = _turns.setdefault(record, threading.Lock())
    if turn.acquire(blocking=False):
        try:
            _release(record)
        finally:
            turn.release()


def _reserve(pool: str, record: Path) -> None:
    try:
        durable.write(record, pool.encode())
    except OSError as error:
        raise StorageError(f"could not write '{record}': {error.strerror}") from error
    _dmsetup("message", pool, "0", "reserve_metadata_snap")


def _release(record: Path) -> None:
    try:
        if _has_metadata_snapshot(pool := record.read_text()):
            _dmsetup("message", pool, "0", "release_metadata_snap")
        durable.remove(record)
    except FileNotFoundError:
        return
    except OSError as error:
        raise StorageError(f"could not remove '{record}': {error.strerror}") from error


def _has_metadata_snapshot(pool: str) -> bool:
    return _fields("status", pool, "thin-pool")[_HELD_ROOT] != "-"


def _name_of(number: str) -> str:
    major, _, minor = number.partition(":")
    return _dmsetup("info", "--columns", "--noheadings", "-o", "name", "-j", major, "-m", minor).strip()


def _fields(command: str, name: str, target: str) -> list[str]:
    """Returns what follows the target's type in a device's ``table`` or ``status``."""
    words = _dmsetup(command, "--noflush", name).split()
    if len(words) < 5 or words[2] != target:  # a broken pool says only "Fail"
        raise StorageError(f"'{name}' is no working {target} device: {' '.join(words)}")
    return words[3:]


def _dmsetup(*arguments: str) -> str:
    return programs.run(("dmsetup", *arguments), _DEADLINE_S)
