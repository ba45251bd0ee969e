"""Adds the requests for an OCI image's layers to ``jail_main``. They run with the volumes as their root.

A layer is a tar file in which .wh.NAME deletes NAME, and .wh..wh..opq deletes all else that its folder has
from the layers below. Any other entry replaces what is there, but a folder merges with a folder (OCI Image
Format Specification, "Image Layer Filesystem Changeset").
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import shutil
import tarfile

_WHITEOUT, _OPAQUE = ".wh.", ".wh..wh..opq"
_ATTRIBUTE = "SCHILY.xattr."


def _unpack_layer(descriptor: int) -> None:
    with open(descriptor, "rb") as stream:
        try:
            with tarfile.open(fileobj=stream, mode="r|", bufsize=1 << 16, encoding="utf-8") as layer:
                _apply(layer)
        except (tarfile.TarError, ValueError, OverflowError, MemoryError, RecursionError) as error:
            raise OSError(errno.EINVAL, f"it is damaged ({str(error)[:100] or 'too large'})") from None
        while stream.read(1 << 20):  # the decompressor compares its checksum at the end
            pass


def _apply(layer: tarfile.TarFile) -> None:
    own = {"/"}  # what this layer has written, with the folders above it
    folders: dict[str, float] = {}
    while (entry := layer.next()) is not None:
        layer.members.clear()  # type: ignore[attr-defined]  # it would keep every entry
        folder, name = os.path.split(os.path.normpath("/" + entry.name.lstrip("/")))
        path = os.path.join(folder := os.path.realpath(folder), name)
        try:
            if name == _OPAQUE:
                _remove_below(folder, own)
            elif name.startswith(_WHITEOUT):
                if (name := name.removeprefix(_WHITEOUT)) not in ("", ".", ".."):
                    _remove(os.path.join(folder, name), own)
            elif name and not (entry.ischr() or entry.isblk()):  # a container gets its devices at its start
                os.makedirs(folder, exist_ok=True)
                _write(layer, entry, path)
                folders.update({path: entry.mtime} if entry.isdir() else {})
                while path not in own:
                    own.add(path)
                    path = os.path.dirname(path)
        except OSError as error:
            hint = "; give the container a larger volume" if error.errno == errno.ENOSPC else ""
            raise OSError(error.errno, f"{entry.name[:200]!r}: {error.strerror}{hint}") from None
    for path, time in folders.items():
        with contextlib.suppress(OSError):  # a later entry has replaced it
            os.utime(path, (time, time), follow_symlinks=False)


def _is_folder(path: str) -> bool:
    return os.path.isdir(path) and not os.path.islink(path)


def _remove(path: str, kept: frozenset[str] | set[str] = frozenset()) -> None:
    if path in kept:
        _remove_below(path, kept)
    elif _is_folder(path):
        shutil.rmtree(path)
    elif os.path.lexists(path):
        os.unlink(path)


def _remove_below(path: str, kept: frozenset[str] | set[str]) -> None:
    for name in os.listdir(path) if _is_folder(path) else ():
        _remove(os.path.join(path, name), kept)


def _write(layer: tarfile.TarFile, entry: tarfile.TarInfo, path: str) -> None:
    if not (entry.isdir() and _is_folder(path)):
        _remove(path)
    if entry.islnk():
        try:
            os.link(os.path.join("/", entry.linkname), path, follow_symlinks=False)
        except OSError as error:
            if error.errno != errno.EXDEV:  # the two names are on different volumes
                raise
            shutil.copyfile(os.path.join("/", entry.linkname), path)
        else:
            return
    elif entry.isdir():
        os.makedirs(path, exist_ok=True)
    elif entry.issym():
        os.symlink(entry.linkname, path)
    elif entry.isfifo():
        os.mkfifo(path)
    elif (content := layer.extractfile(entry)) is not None:
        with open(path, "xb") as file:
            shutil.copyfileobj(content, file, 1 << 20)
    os.lchown(path, entry.uid, entry.gid)
    if not entry.issym():
        os.chmod(path, entry.mode & 0o7777)
        for key, value in entry.pax_headers.items():
            if key.startswith(f"{_ATTRIBUTE}user.") or key == f"{_ATTRIBUTE}security.capability":
                os.setxattr(path, key.removeprefix(_ATTRIBUTE), value.encode("utf-8", "surrogateescape"))
    os.utime(path, (entry.mtime, entry.mtime), follow_symlinks=False)


def _make_folders(paths: list[str]) -> None:
    for path in paths:
        os.makedirs(os.path.realpath(path), exist_ok=True)


def _real(paths: list[str]) -> dict[str, str]:
    """Returns the real path of each folder, also of a missing one. Files are left out."""
    return {path: os.path.realpath(path) for path in paths if os.path.isdir(path) or not os.path.exists(path)}


def _filled(request: dict[str, list[str]]) -> list[str]:
    """Returns the real paths of the ``folders`` that have files outside the ``hidden`` folders."""
    hidden = tuple(f"{os.path.realpath(path)}/" for path in request["hidden"])
    return [
        path
        for path in {*map(os.path.realpath, request["folders"])}
        if any(files and not f"{folder}/".startswith(hidden) for folder, _, files in os.walk(path))
    ]


def _fingerprints(folders: list[str]) -> dict[str, str]:
    """Returns a hash of the files' names, sizes and times, by the real path of each folder that has files."""
    sums: dict[str, int] = {}
    for path in {*map(os.path.realpath, folders)} - {"/", "/run", "/tmp"}:  # noqa: S108
        for folder, _, files in os.walk(path):
            for name in files:
                found = os.lstat(os.path.join(folder, name))
                facts = ascii((folder, name, found.st_size, found.st_mtime_ns)).encode()
                sums[path] = sums.get(path, 0) ^ int.from_bytes(
                    hashlib.blake2b(facts, digest_size=8).digest()
                )
    return {path: f"{number:x}" for path, number in sums.items()}


REQUESTS = {
    "fingerprints": _fingerprints,
    "filled": _filled,
    "real": _real,
    "layer": _unpack_layer,
    "folders": _make_folders,
}
