"""Stores the attributes of a backup in files beside it.

``FILE.notes`` contains the notes, and ``FILE.verified`` the result of the last restore test. If the empty
file ``FILE.protected`` exists, the backup is protected against removal. A further file has the identity of
the backup's VM (see ``identity_path``), another one the backup's size, and another one its record.
"""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, TypedDict

import msgspec

from kvorum.core import durable
from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.storage import identities
from kvorum.storage.errors import StorageError
from kvorum.storage.images import disk_files
from kvorum.storage.model import Made, Verification

SUFFIXES = frozenset((".notes", ".protected", ".verified", ".log", ".part"))
"""The suffixes of the auxiliary files in a backup folder. These files are not listed as backups."""
_LOG_TAIL_BYTES = 64 << 10


class Attributes(TypedDict, total=False):
    """The fields of ``Volume`` that only backups have."""

    notes: str
    protected: bool
    verification: Verification
    identity: str | None
    made: Made
    unreadable: Literal["record"]


def read(path: Path, content: str, stat: os.stat_result) -> Attributes:
    """Returns the attributes of a backup, or an empty dict for any other type of content."""
    if content != "backup":
        return {}
    attributes = Attributes(protected=False)
    with contextlib.suppress(OSError):
        attributes["notes"] = _start_of(_notes_path(path))
    with _if_present(attributes):
        _protection_path(path).stat()
        attributes["protected"] = True
    with _if_present(attributes):
        attributes["verification"] = msgspec.json.decode(
            _start_of(_verification_path(path)), type=Verification
        )
    with _if_present(attributes):
        attributes["made"] = _record_in(_start_of(record_path(path)))
    with contextlib.suppress(OSError):
        attributes["identity"] = identities.token_in(_start_of(identity_path(path)))
    if fault := _cut_off(path, stat.st_size):
        at = max(int(stat.st_ctime), attributes["verification"].time if "verification" in attributes else 0)
        attributes["verification"] = Verification(state="failed", time=at, text=fault, damaged="")
    return attributes


@contextlib.contextmanager
def _if_present(attributes: Attributes) -> Iterator[None]:
    """A file that exists, but can't be read, may say that the backup must stay."""
    try:
        yield
    except (OSError, ValueError, msgspec.MsgspecError) as error:
        if not (isinstance(error, OSError) and error.errno in (errno.ENOENT, errno.ENAMETOOLONG)):
            attributes["unreadable"] = "record"


def record_path(path: Path) -> Path:
    """Returns the file that has a backup's record. It is named and hidden like the file with its size."""
    return path.with_name(f"{path.name.partition('.')[0]}.record.notes")


def record_text(made: Made) -> str:
    """**A stored format:** a checksum, and the record as JSON."""
    data = msgspec.json.encode(made)
    return f"{zlib.crc32(data):08x} {data.decode()}\n"


def _record_in(text: str) -> Made:
    checksum, _, data = text.strip().partition(" ")
    if int(checksum, 16) != zlib.crc32(data.encode()):
        raise ValueError("the record does not match its checksum")
    return msgspec.json.decode(data, type=Made)


def _cut_off(path: Path, size: int) -> str:
    """Returns a sentence if a backup's file is empty, or shorter than when it was written."""
    with contextlib.suppress(OSError, ValueError):
        written, _, name = _start_of(size_path(path)).strip().partition(" ")
        if name == path.name and size < int(written):  # a backup that was compressed by hand has another name
            return f"the file is cut off: it has {size} of {written} bytes"
    return "" if size else "the file is empty"


def _start_of(path: Path) -> str:
    """Anybody who writes to the storage can put a file of any size beside a backup."""
    with path.open(encoding="utf-8", errors="replace") as file:
        return file.read(1 << 16)


def write(path: Path, volume: VolumeId, notes: str | None, protected: bool | None) -> None:
    """Set the notes and the protection of a backup. Raises ``StorageError``.

    ``None`` leaves an attribute unchanged. An empty string removes the notes.
    """
    if not path.is_file():
        raise StorageError(f"volume '{volume}' does not exist ('{path}')").because(
            ErrorCode.VOLUME_MISSING, volume=str(volume)
        )
    try:
        if notes:
            _replace(_notes_path(path), notes.encode())
        elif notes is not None:
            durable.remove(_notes_path(path))
        if protected:
            _replace(_protection_path(path), b"")
        elif protected is not None:
            durable.remove(_protection_path(path))
    except (OSError, UnicodeEncodeError) as error:
        raise StorageError(f"can't write next to '{path}': {error}") from error


def write_verification(path: Path, volume: VolumeId, verification: Verification) -> None:
    """Store the result of a restore test. Raises ``StorageError``."""
    if not path.is_file():
        raise StorageError(f"volume '{volume}' does not exist ('{path}')").because(
            ErrorCode.VOLUME_MISSING, volume=str(volume)
        )
    try:
        _replace(_verification_path(path), msgspec.json.encode(verification))
    except OSError as error:
        raise StorageError(f"can't write next to '{path}': {error}") from error


def _replace(file: Path, data: bytes) -> None:
    """No release lists the temporary file, and nodes that share the storage don't meet in it."""
    durable.write(file, data, 0o666, f".{secrets.token_hex(2)}.part")


def check_unprotected(path: Path, volume: VolumeId) -> None:
    """Raise ``StorageError`` if a backup is protected."""
    if _protection_path(path).exists():
        raise StorageError(f"'{volume}' is protected; remove its protection first").because(
            ErrorCode.VOLUME_PROTECTED, volume=str(volume)
        )


def remove_backup(path: Path, volume: VolumeId) -> bool:
    """Remove a backup with its notes, test result, records and log. Returns whether it existed.

    Raises ``StorageError`` if the backup is protected.
    """
    check_unprotected(path, volume)
    # Without its other files, a backup that stays would pass for an untested one of an earlier guest.
    existed = disk_files.remove(path, False)
    _notes_path(path).unlink(missing_ok=True)
    _verification_path(path).unlink(missing_ok=True)
    origin_path(path).unlink(missing_ok=True)
    size_path(path).unlink(missing_ok=True)
    if format := next((each for each in (".vma", ".tar") if each in path.name), ""):
        identity_path(path).unlink(missing_ok=True)
        record_path(path).unlink(missing_ok=True)
        path.with_name(f"{path.name.partition(format)[0]}.log").unlink(missing_ok=True)
    return existed


def remove_failure_logs(folder: Path, prefix: str, failure: str, keep: int) -> None:
    """Remove the logs of failed backups whose names begin with ``prefix``, except for the newest ``keep``.

    Such a log has the text ``failure`` near its end, and its backup has no other file. Raises ``OSError``.
    """
    files = sorted(folder.glob(f"{prefix}*"))
    stems = {path.name.partition(".")[0] for path in files if path.suffix != ".log"}
    lone = [path for path in files if path.name.partition(".")[0] not in stems and path.is_file()]
    for path in [path for path in lone if failure.encode() in _tail(path)][:-keep]:
        path.unlink(missing_ok=True)


def _tail(path: Path) -> bytes:
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - _LOG_TAIL_BYTES))
        return file.read(_LOG_TAIL_BYTES)


def _notes_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.notes")


def identity_path(path: Path) -> Path:
    """Returns the file that has the identity of a backup's VM. It is named like the backup's log.

    Its name ends with ``.notes``, so that no program lists the file as a backup.
    """
    return path.with_name(f"{path.name.partition('.vma')[0]}.identity.notes")


def origin_path(path: Path) -> Path:
    """Returns the file that marks a backup as the second copy of another one. Its ending hides it too."""
    return path.with_name(f"{path.name}.origin.notes")


def size_path(path: Path) -> Path:
    """Returns the file that has a backup's first size and name. A pattern such as ``*.vma*`` misses it."""
    return path.with_name(f"{path.name.partition('.')[0]}.size.notes")


def note_size(path: Path) -> None:
    """Record the size of a new backup. Without that record, only an empty file is known to be cut off."""
    with contextlib.suppress(OSError):
        size_path(path).write_text(f"{path.stat().st_size} {path.name}\n")


def origins(paths: dict[str, Path]) -> dict[str, str]:
    """Returns the marks of those backups that have one, with the keys of ``paths``."""
    found = {}
    for key, path in paths.items():
        with contextlib.suppress(OSError):
            found[key] = _start_of(origin_path(path))
    return found


def _verification_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.verified")


def _protection_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.protected")
