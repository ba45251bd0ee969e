"""Reads the archive that ``before_move`` has made. It is read into memory, and never unpacked on a disk."""

from __future__ import annotations

import gzip
import io
import os
import posixpath
import re
import stat
import tarfile
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from kvorum.core import plain_text
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.store.names import check_path
from kvorum.store.tree import MAX_TOTAL_BYTES
from kvorum.workflows.pve_import.before_move import FORMAT, MANIFEST, MAX_FILE_BYTES, MAX_OTHER_BYTES, Saved

MAX_BYTES = MAX_TOTAL_BYTES + MAX_OTHER_BYTES
MAX_MEMBERS = 100_000
_STORE = "etc/pve/"
_ANEW = "copy it again, or run before_move.py again on the old server"


class _Manifest(msgspec.Struct, frozen=True):
    format: int
    node: str = ""
    time: int = 0


@dataclass(frozen=True, slots=True)
class Archive:
    """The files of an old server."""

    node: str
    """The node on which the script ran."""
    time: int
    store: Mapping[str, bytes] = field(repr=False)
    """The files of /etc/pve, by their paths in that folder."""
    others: Mapping[str, Saved] = field(repr=False)
    """The other files, by their absolute paths."""
    is_private: bool = True
    """Whether only root can read the archive's file."""

    def text(self, path: str) -> str:
        """Returns the text of a file in /etc/pve without its byte-order mark, or "" if it is missing."""
        return plain_text.with_newlines(plain_text.split_bom(plain_text.decode(self.store.get(path, b"")))[1])

    @property
    def nodes(self) -> list[str]:
        """The names of the old cluster's nodes."""
        folders = (path.split("/") for path in self.store)
        return sorted({self.node} | {parts[1] for parts in folders if parts[0] == "nodes" and parts[2:]})


def read(path: Path) -> Archive:
    """Returns an archive's content. This call blocks. Raises ``KvorumError`` unless the archive is whole."""
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode):
                raise KvorumError(f"'{path}' is not a file; name the archive that before_move.py has made")
            is_packed = file.peek(2)[:2] == b"\x1f\x8b"  # some browsers unpack a download
            # gzip checks its sum only at the end of the data, which tarfile would not reach.
            data = (gzip.GzipFile(fileobj=file) if is_packed else file).read(MAX_BYTES + 1)
        if len(data) > MAX_BYTES:
            raise _too_large(path)
        files = _members(path, data)
    except (gzip.BadGzipFile, EOFError, zlib.error, tarfile.TarError, ValueError) as error:
        raise KvorumError(f"'{path}' is damaged, or is no archive of before_move.py; {_ANEW}") from error
    except OSError as error:
        raise KvorumError(f"can't read '{path}': {error.strerror}; copy the archive to this node") from error
    return _archive(path, files, not status.st_mode & 0o077)


def unpacked(name: str, packed: bytes) -> Archive:
    """Like ``read``, for an archive in memory."""
    try:
        data = gzip.GzipFile(fileobj=io.BytesIO(packed)).read(MAX_BYTES + 1)
        return _archive(Path(name), _members(Path(name), data), True)
    except (gzip.BadGzipFile, EOFError, zlib.error, tarfile.TarError, ValueError) as error:
        raise KvorumError(f"'{name}' is damaged, or has more than {MAX_BYTES >> 20} MiB") from error


def _archive(path: Path, files: Mapping[str, Saved], is_private: bool) -> Archive:
    manifest = _manifest(path, files)
    store = {name.removeprefix(_STORE): each.data for name, each in files.items() if name.startswith(_STORE)}
    others = {f"/{name}": each for name, each in files.items() if not name.startswith(_STORE)}
    return Archive(manifest.node, manifest.time, store, others, is_private)


def _members(path: Path, data: bytes) -> dict[str, Saved]:
    files, total = dict[str, Saved](), 0
    with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
        for count, member in enumerate(archive):
            name = posixpath.normpath(member.name)
            total += member.size
            if count > MAX_MEMBERS or total > MAX_BYTES:
                raise _too_large(path)
            if not member.isreg() or posixpath.basename(name).startswith("._"):  # macOS adds such files
                continue
            if name.startswith(_STORE) and member.size > MAX_FILE_BYTES:
                raise KvorumError(
                    f"'{path}': /{name} has {member.size} bytes, too many for /etc/pve; {_ANEW}"
                )
            try:
                check_path(name)
            except ParameterError:
                continue  # no file of Kvorum can have this name
            content = archive.extractfile(member)
            assert content is not None
            files[name] = Saved(content.read(), member.mode & 0o777)
        if data[archive.offset :].strip(b"\0") or len(data) == archive.offset:
            raise tarfile.ReadError("tarfile takes a cut or a damaged header for the end")
    return files


def _manifest(path: Path, files: Mapping[str, Saved]) -> _Manifest:
    if MANIFEST not in files:
        raise KvorumError(
            f"'{path}' lacks {MANIFEST}; make the archive with before_move.py. With --root, that script also "
            "takes a folder that has a copy of etc/pve"
        )
    try:
        manifest = msgspec.json.decode(files[MANIFEST].data, type=_Manifest)
    except msgspec.MsgspecError:
        raise KvorumError(f"'{path}' has a damaged {MANIFEST}; {_ANEW}") from None
    if manifest.format == FORMAT and not re.fullmatch(r"[\w.-]+", manifest.node):
        raise KvorumError(f"'{path}' has a damaged {MANIFEST}; {_ANEW}")
    if manifest.format != FORMAT:
        raise KvorumError(
            f"'{path}' has the format {manifest.format}; use the script of this version of Kvorum"
        )
    return manifest


def _too_large(path: Path) -> KvorumError:
    return KvorumError(
        f"'{path}' holds more than {MAX_BYTES >> 20} MiB or {MAX_MEMBERS} files, which is too much; name "
        "the archive that before_move.py has made"
    )
