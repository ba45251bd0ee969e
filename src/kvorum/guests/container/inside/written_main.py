"""Adds the requests of ``written`` to ``jail_main``. They run with one root volume as their root.

The file ``_LIST`` has hashes of each path that the image has brought. Whatever it lacks was written later.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
from collections.abc import Callable, Iterable, Iterator
from typing import Any

_LIST, _RECORD = "/.kvorum-files", "/.kvorum-image"
_HASH_BYTES, _MAX_LIST_BYTES, _MAX_NAMED = 8, 128 << 20, 5
_MAX_LINKS = 16
"""Each link that leads written files elsewhere costs a run of tar."""
_SMALL_BYTES = 1 << 20
"""A fingerprint covers the content of no larger file, because the container is off meanwhile."""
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


def _content(path: str, found: os.stat_result) -> str:
    """Returns a link's target, or the hash of a file. That is "" if the file can't be read."""
    if stat.S_ISLNK(found.st_mode):
        return os.readlink(path)
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
    return ""


def _hashes_of(path: str, found: os.stat_result) -> Iterator[bytes]:
    """Takes only what a backup and a clone keep. A new owner alone makes no file the program's.

    The content comes last, so that a comparison reads no file whose size or time has changed.
    """
    if stat.S_ISDIR(found.st_mode):
        yield _hash(path, found.st_uid, found.st_gid, found.st_mode)
    else:
        yield _hash(path, found.st_size, int(found.st_mtime))
        yield _hash(path, _content(path, found))


def _note(_: None) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(_LIST)
    hashes = b"".join(hash for each in _walk(_PASSING) for hash in _hashes_of(*each))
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
    is_written = _by_time() if known is None else lambda *each: any(h not in known for h in _hashes_of(*each))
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
                content = _content(path, found) if found.st_size <= _SMALL_BYTES else ""
                fingerprint ^= int.from_bytes(_hash(path, found.st_size, found.st_mtime_ns, content))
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


def _lineage(path: str) -> Iterator[str]:
    """Yields a path and the folders above it, except the root."""
    while path != "/":
        yield path
        path = os.path.dirname(path)


class _Choice:
    """Finds a place in the new root volume for each written path. It follows the new image's links."""

    def __init__(self, entries: list[tuple[str, str]], skipped: Iterable[str]) -> None:
        self._closed = {*_PASSING, *map(os.path.realpath, skipped)}
        """The paths at and below which no link may put anything: it would be hidden, or replace a file."""
        self._closed.update(path for kind, path in entries if kind == _FILE)
        self._folders = {path for kind, path in entries if kind != _FILE}
        self._places = {"/": ("/", "/")}
        """For each folder that has a place: its top in ``copies``, and its path in the new root volume."""
        self.copies: dict[str, tuple[str, list[str]]] = {"/": ("/", [])}
        """For the root and each folder that has become a link: where it leads, and the paths to copy."""
        self.left, self.replaced = list[str](), list[str]()
        for kind, path in entries:
            if os.path.dirname(path) not in self._places:
                self.left += [path] if kind == _FILE else []
                continue
            top, folder = self._places[os.path.dirname(path)]
            place = os.path.join(folder, os.path.basename(path))
            if kind == _FILE:
                self._add_file(path, top, place)
            else:
                self._add_folder(path, top, place, is_written=kind == _FOLDER)

    def _add_file(self, path: str, top: str, place: str) -> None:
        if _image_wins(place) or (top != "/" and (place in self._closed or place in self._folders)):
            self.left.append(path)
            return
        self._closed.add(place)
        self.copies[top][1].append(path)
        self.replaced += [path] if os.path.lexists(place) else []

    def _add_folder(self, path: str, top: str, place: str, *, is_written: bool) -> None:
        if os.path.islink(place):
            top, place = path, os.path.realpath(place)
            if place == "/" or len(self.copies) > _MAX_LINKS:
                return
        needed = [place] if top == "/" else [*_lineage(place)]
        if any(os.path.lexists(each) and not os.path.isdir(each) for each in needed):
            return
        if top != "/" and not self._closed.isdisjoint(needed):
            return
        self._folders.update(needed)
        self._places[path] = top, place
        _, paths = self.copies.setdefault(top, (place, []))
        paths += [path] if is_written or not os.path.lexists(place) else []


def _choose(request: dict[str, Any]) -> dict[str, Any]:
    """Read the result of ``_find`` in the new root volume, and write the lists for tar one after another."""
    with open(request["found"], "rb", closefd=False) as file:
        entries = [(each[0], each[1:]) for each in map(os.fsdecode, file.read().split(b"\0")[:-1])]
    choice, copies = _Choice(entries, request["skipped"]), []
    with open(request["chosen"], "wb", closefd=False) as output:
        for top, (place, paths) in choice.copies.items():
            if paths:
                os.makedirs(place, exist_ok=True)
                names = (os.fsencode(path.removeprefix(top.rstrip("/"))) for path in paths)
                copies.append((top, place, output.write(b"".join(b".%s\0" % each for each in names))))
    return {"copies": copies, "left": choice.left[:_MAX_NAMED], "replaced": choice.replaced[:_MAX_NAMED]}


REQUESTS = {"note": _note, "find": _find, "choose": _choose}
