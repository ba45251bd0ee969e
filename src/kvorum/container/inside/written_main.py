"""Adds the requests of ``written`` to ``jail_main``. They run with one root volume as their root.

The file ``_LIST`` has a hash for each path that the image has brought. Whatever it lacks was written later.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
from collections.abc import Callable, Iterator
from typing import Any

_LIST, _RECORD = "/.kvorum-files", "/.kvorum-image"
_HASH_BYTES, _MAX_LIST_BYTES, _MAX_NAMED = 8, 64 << 20, 5
_PASSING = frozenset({
    _LIST, _RECORD, "/dev", "/lost+found", "/proc", "/run", "/sys", "/tmp", "/var/lib/apt/lists",  # noqa: S108
    "/etc/hostname", "/etc/hosts", "/etc/ld.so.cache", "/etc/resolv.conf",
})  # fmt: skip
"""What has no data, or is made anew at each start."""
_DESCRIBE_THE_IMAGE = ("/lib/apk/", "/usr/lib/apk/", "/var/lib/dpkg/", "/var/lib/rpm/")
_SOFTWARE = (
    "/bin/", "/sbin/", "/lib/", "/lib32/", "/lib64/", "/usr/bin/", "/usr/sbin/", "/usr/lib",
    "/usr/local/lib/",
)  # fmt: skip
_ACCOUNTS = frozenset({"/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow"})
_FILE, _FOLDER, _PARENT = "f", "d", "p"
"""The kinds of entries in a list. A parent is a folder of the image that has something written below it."""


def _walk(skipped: frozenset[str]) -> Iterator[tuple[str, os.stat_result]]:
    """Yields the files, links and folders. A folder comes before its content."""
    folders = ["/"]
    while folders:
        for name in sorted(os.listdir(folder := folders.pop())):
            if (path := os.path.join(folder, name)) in skipped or name == "__pycache__":
                continue
            found = os.lstat(path)
            if stat.S_ISDIR(found.st_mode):
                folders.append(path)
            if stat.S_IFMT(found.st_mode) in (stat.S_IFREG, stat.S_IFLNK, stat.S_IFDIR):
                yield path, found


def _hash(*facts: object) -> bytes:
    return hashlib.blake2b(ascii(facts).encode(), digest_size=_HASH_BYTES).digest()


def _hash_of(path: str, found: os.stat_result) -> bytes:
    """Takes only what a backup and a clone keep. A new owner alone makes no file the program's."""
    if stat.S_ISDIR(found.st_mode):
        return _hash(path, found.st_uid, found.st_gid, found.st_mode)
    return _hash(path, found.st_size, int(found.st_mtime))


def _note(_: None) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(_LIST)
    hashes = b"".join(_hash_of(*each) for each in _walk(_PASSING))
    try:
        with open(_LIST, "xb") as file:
            file.write(hashes + _hash(len(hashes)))
    except OSError:  # the volume is full, so its files are told apart by their times
        with contextlib.suppress(OSError):
            os.unlink(_LIST)


def _read_list() -> frozenset[bytes] | None:
    if not os.path.isfile(_LIST):
        return None
    with open(_LIST, "rb") as file:
        data = file.read(_MAX_LIST_BYTES)
    if data[-_HASH_BYTES:] != _hash(len(data) - _HASH_BYTES):
        return None
    return frozenset(data[at : at + _HASH_BYTES] for at in range(0, len(data), _HASH_BYTES))


def _by_time() -> Callable[[str, os.stat_result], bool]:
    """An image's files keep the times of its build, which was before the volume was made."""
    times = [os.lstat(path).st_mtime for path in ("/lost+found", _RECORD) if os.path.lexists(path)]
    made_at = min(times, default=float("inf"))
    return lambda _, found: found.st_mtime >= made_at


def _find(request: dict[str, Any]) -> dict[str, Any]:
    """Write the list of what was written outside the ``skipped`` folders to a descriptor."""
    known = _read_list()
    is_written = _by_time() if known is None else lambda *each: _hash_of(*each) not in known
    listed, fingerprint, size_bytes = {"/"}, 0, 0
    with open(request["descriptor"], "wb", closefd=False) as output:
        for path, found in _walk(_PASSING | {*map(os.path.realpath, request["skipped"])}):
            if not is_written(path, found):
                continue
            parents, parent = list[str](), path
            while (parent := os.path.dirname(parent)) not in listed:
                parents.insert(0, parent)
            entries = [_PARENT + each for each in parents]
            listed.update(parents)
            if stat.S_ISDIR(found.st_mode):
                entries.append(_FOLDER + path)
                listed.add(path)
            else:
                entries.append(_FILE + path)
                fingerprint ^= int.from_bytes(_hash(path, found.st_size, found.st_mtime_ns))
                size_bytes += found.st_blocks * 512
            output.writelines(os.fsencode(each) + b"\0" for each in entries)
    text = f"{fingerprint:x}" if fingerprint else ""
    return {"fingerprint": text, "size_bytes": size_bytes, "is_complete": known is not None}


def _is_program(path: str) -> bool:
    if not os.path.isfile(path):
        return False
    with open(path, "rb") as file:
        return file.read(4).startswith((b"\x7fELF", b"#!"))


def _image_wins(path: str) -> bool:
    """Returns whether the new image's version of a path must stay. Otherwise it would not be updated."""
    if path.startswith(_DESCRIBE_THE_IMAGE):
        return True
    is_software = path.startswith(_SOFTWARE) or path in _ACCOUNTS or _is_program(path)
    return os.path.lexists(path) and (is_software or os.path.isdir(path))


def _choose(request: dict[str, int]) -> dict[str, list[str]]:
    """Read the result of ``_find`` in the new root volume, and write the list for tar."""
    with open(request["found"], "rb", closefd=False) as file:
        entries = map(os.fsdecode, file.read().split(b"\0")[:-1])
    blocked, left, replaced = set[str](), list[str](), list[str]()
    with open(request["chosen"], "wb", closefd=False) as output:
        for kind, path in ((each[0], each[1:]) for each in entries):
            exists, is_blocked = os.path.lexists(path), os.path.dirname(path) in blocked
            if kind == _FILE and (is_blocked or _image_wins(path)):
                left.append(path)
            elif kind != _FILE and (is_blocked or (exists and not stat.S_ISDIR(os.lstat(path).st_mode))):
                blocked.add(path)
            elif not (kind == _PARENT and exists):
                output.write(b"." + os.fsencode(path) + b"\0")
                replaced += [path] if kind == _FILE and exists else []
    return {"left": left[:_MAX_NAMED], "replaced": replaced[:_MAX_NAMED]}


REQUESTS = {"note": _note, "find": _find, "choose": _choose}
