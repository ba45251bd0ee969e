"""Reads the kernel's mount table, which is readable even while a file server is down."""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

TABLE = Path("/proc/self/mountinfo")
_OCTAL = re.compile(r"\\([0-7]{3})")


@dataclass(frozen=True, slots=True)
class Mounted:
    """One entry of the kernel's mount table."""

    path: str
    type: str
    device: int
    options: frozenset[str] = frozenset()
    """The options that the file system really uses, such as ``vers=4.2``."""
    is_writable: bool = True
    """Whether it was mounted for writing. After an error, the file system may refuse that all the same."""
    source: str = ""
    """The device, the dataset or the export that was mounted."""
    root: str = "/"
    """The folder of the file system that the mount shows."""


def read(table: Path = TABLE) -> tuple[Mounted, ...]:
    """Returns the entries of the mount table. For the format, see proc_pid_mountinfo(5)."""
    return _parsed(table.read_bytes())


@functools.lru_cache(maxsize=1)  # HA asks at each step, for each guest on a file server
def _parsed(table: bytes) -> tuple[Mounted, ...]:
    return tuple(_entries(table))


def _entries(table: bytes) -> Iterator[Mounted]:
    # The kernel escapes only blanks, tabs and line feeds, so a path may have any other space or line break.
    for line in filter(None, os.fsdecode(table).split("\n")):
        mount_fields, _, rest = line.partition(" - ")
        fields, system_fields = mount_fields.split(" "), rest.split(" ")
        major, _, minor = fields[2].partition(":")
        path = unescaped(fields[4])
        device, options = os.makedev(int(major), int(minor)), frozenset(system_fields[-1].split(","))
        kind, source, is_writable = system_fields[0], system_fields[1], fields[5].startswith("rw")
        yield Mounted(path, kind, device, options, is_writable, source, unescaped(fields[3]))


def with_pnfs(table: Path = TABLE) -> set[str]:
    """Returns the mount points whose NFS server may send the client elsewhere for data (RFC 8881, 12)."""
    found, path = set(), ""
    for line in os.fsdecode(table.with_name("mountstats").read_bytes()).split("\n"):
        if line.startswith("device "):
            path = unescaped(line.split(" ")[4])
        elif ",pnfs=" in line and ",pnfs=not configured" not in line:
            found.add(path)
    return found


def unescaped(field: str) -> str:
    """Returns a path that the mount table or fstab(5) has written with octal escapes."""
    return _OCTAL.sub(lambda match: chr(int(match[1], 8)), field)


def of_file(path: Path) -> Mounted | None:
    """Returns the mount that holds a file, or ``None`` if the file is missing or its device is not listed.

    This call blocks, and hangs while the file's server is down.
    """
    try:
        device = path.stat().st_dev
    except OSError:
        return None
    return next((mounted for mounted in read() if mounted.device == device), None)
