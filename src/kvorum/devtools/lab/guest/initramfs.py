"""Creates the test guest's root file system, a cpio archive in the kernel's "newc" format.

This needs no root privileges. The format is described in the kernel's
Documentation/driver-api/early-userspace/buffer-format.rst.
"""

from __future__ import annotations

import lzma
import re
import stat
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Entry:
    """A file, directory, symbolic link or character device in the archive.

    ``mode`` includes the type, such as S_IFDIR. For a link, ``content`` is the target.
    """

    mode: int
    content: bytes = b""
    device: tuple[int, int] = (0, 0)


def file(content: bytes, *, executable: bool = False) -> Entry:
    """Returns a regular file that belongs to root."""
    return Entry(stat.S_IFREG | (0o755 if executable else 0o644), content)


def link(target: str) -> Entry:
    """Returns a symbolic link."""
    return Entry(stat.S_IFLNK | 0o777, target.encode())


def archive(entries: Mapping[str, Entry]) -> bytes:
    """Returns a cpio archive of the entries. Missing parent directories are added.

    The same entries always give the same bytes.
    """
    all_entries = {p: Entry(stat.S_IFDIR | 0o755) for p in _parents(entries)} | dict(entries)
    out = bytearray()
    for number, (path, entry) in enumerate(sorted(all_entries.items()), start=1):
        out += _record(number, path, entry)
    out += _record(0, "TRAILER!!!", Entry(0))
    return bytes(out)


def _parents(paths: Iterable[str]) -> set[str]:
    return {str(parent) for path in paths for parent in Path(path).parents if str(parent) != "."}


def _record(number: int, path: str, entry: Entry) -> bytes:
    name = path.encode() + b"\0"
    links = 2 if stat.S_ISDIR(entry.mode) else 1
    fields = (number, entry.mode, 0, 0, links, 0, len(entry.content), 0, 0, *entry.device, len(name), 0)
    head = b"070701" + b"".join(b"%08X" % field for field in fields) + name
    return _padded(head) + _padded(entry.content)


def _padded(data: bytes) -> bytes:
    return data + b"\0" * (-len(data) % 4)


def modules(tree: Path, names: Iterable[str]) -> dict[str, bytes]:
    """Returns kernel modules and their dependencies, decompressed, in the order in which they must be loaded.

    ``tree`` is ``lib/modules/VERSION``. Modules that are built in or missing are left out. The dependencies
    come from ``depends=`` in the modules (modinfo), so depmod is not needed.
    """
    files = {p.name.partition(".ko")[0].replace("-", "_"): p for p in tree.rglob("*.ko*")}
    ordered: dict[str, bytes] = {}

    def add(name: str) -> None:
        if name in ordered or name not in files:
            return
        data = files[name].read_bytes()
        if files[name].suffix == ".xz":
            data = lzma.decompress(data)
        for dependency in _dependencies(data):
            add(dependency)
        ordered[name] = data

    for name in names:
        add(name.replace("-", "_"))
    return {f"{name}.ko": data for name, data in ordered.items()}


def _dependencies(module: bytes) -> list[str]:
    match = re.search(rb"\0depends=([^\0]*)\0", module)
    return [name.replace("-", "_") for name in match[1].decode().split(",") if name] if match else []
