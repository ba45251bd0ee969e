"""Keeps a storage with a local path off the system's disk while its own file system is not mounted.

    OwnMounts(state_dir).check(entry, Path("/mnt/usb/backup"))    # raises without /mnt/usb

A node remembers the mount point on which it has seen the path, and not the device. So a disk can be replaced.
A node that remembers nothing goes by what its configuration declares, and by the other nodes' mounts.
The setting ``is_mountpoint`` overrides all that. The functions block, and run no program.
"""

from __future__ import annotations

import contextlib
import os
import re
import threading
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

import msgspec

from kvorum.core import durable, lenient
from kvorum.core.error_codes import ErrorCode
from kvorum.core.small_files import text_in
from kvorum.storage.entry import StorageEntry, flag
from kvorum.storage.errors import StorageError
from kvorum.storage.host import mount_table
from kvorum.storage.images import disk_files
from kvorum.storage.model import InvalidSetting, Setting
from kvorum.store import Store

KEY = "storage-mounts"
"""The key under which a node publishes its ``OwnMount`` for each storage."""
ETC = Path("/etc")
SETTING = Setting(
    "is_mountpoint", label="Required mount", advanced=True, example="yes",
    description="The mount that the storage needs: yes for its own path, another path, or no. By default, "
    "each node needs the mount on which it has seen the storage.",
)  # fmt: skip
_ROOT = Path("/")


class OwnMount(msgspec.Struct, frozen=True):
    """The mount point that holds a storage's path on a node. It is stored, so fields may only be added."""

    path: str
    mount: str


def invalid_setting(entry: StorageEntry) -> InvalidSetting | None:
    """Returns the error of an ``is_mountpoint`` that is neither a boolean nor a path."""
    try:
        _named(entry, _ROOT)
    except ValueError as error:
        return InvalidSetting(SETTING.key, str(error), "yes, no, or the path of the mount point")
    return None


def check_setting(entry: StorageEntry, path: Path) -> None:
    """Raise ``StorageError`` if the mount that ``is_mountpoint`` names is missing."""
    if (named := _named(entry, path)) is None or _holder(real := _reached(named)) == real:
        return
    # A subvolume of btrfs counts too, although it is in no mount table.
    if not named.is_mount() or any(each.path == str(real) for each in mount_table.read()):
        raise _missing(entry, f"'{named}' is not mounted; mount it")


class OwnMounts:
    """The mounts that this node's storages need. Each has a file in the node's state folder."""

    def __init__(self, state_dir: Path) -> None:
        self._state_dir, self._folder = state_dir, state_dir / KEY
        self._elsewhere: Mapping[str, bytes] = {}
        self._writing = threading.Lock()
        self._known: dict[str, OwnMount | None] = {}

    def check(self, entry: StorageEntry, path: Path) -> None:
        """Raise ``StorageError`` if the mount of a storage's ``path`` is missing. Remembers a new mount."""
        if SETTING.key in entry.options:
            check_setting(entry, path)
            if _named(entry, path) is None:
                self._remember(entry.id, None)
            return
        holder = _holder(real := _reached(path))
        known = self._recall(entry.id)
        if known is not None and known.path == str(path):
            if holder == (mount := Path(known.mount)):
                return
            # A link that now leads elsewhere is the administrator's choice, unless it leads to nothing.
            if not holder.is_relative_to(mount) and (real.is_relative_to(mount) or not real.is_dir()):
                raise _missing(entry, f"'{mount}' is not mounted; mount it, {_opt_out(entry)}")
        elif not any(disk_files.in_folders(real / "images", "[!.]*")):  # guests here must still start
            self._check_unknown(entry, path, real, holder)
        is_system = Path(os.path.realpath(self._state_dir)).is_relative_to(holder)
        self._remember(entry.id, None if is_system else OwnMount(str(path), str(holder)))

    def _check_unknown(self, entry: StorageEntry, path: Path, real: Path, holder: Path) -> None:
        """Look for signs of a disk that has been absent ever since this node got the storage."""
        for mount, file in _declared():
            if real.is_relative_to(mount) and not holder.is_relative_to(mount):
                reason = f"'{mount}' is not mounted, although {file} has it"
                raise _missing(entry, f"{reason}; mount it, {_opt_out(entry)}")
        for node, value in sorted(self._elsewhere.items()):
            other = (lenient.from_msgpack(value, dict[str, OwnMount]) or {}).get(entry.id)
            if other is None or other.path != str(path):
                continue
            mount = Path(other.mount)
            if holder.is_relative_to(mount) or not real.is_relative_to(mount):
                continue
            if not any(mount.glob("*")) and (entry.shared or not real.exists()):
                remedy = _opt_out(entry) if entry.shared else f"or create '{path}' to use the system's disk"
                reason = f"'{mount}' is not mounted, although it is on node '{node}'"
                raise _missing(entry, f"{reason}; mount it, limit the storage's nodes, {remedy}")

    def hear_others(self, store: Store) -> None:
        """Take note of the other nodes' mounts. Call this in the event loop."""
        self._elsewhere = {node: value for node, value in store.published(KEY).items() if node != store.node}

    def published(self) -> bytes | None:
        """Returns the value for ``KEY``. Does no I/O."""
        known = {storage: each for storage, each in sorted(self._known.copy().items()) if each is not None}
        return msgspec.msgpack.encode(known) if known else None

    def keep_only(self, storages: Collection[str]) -> None:
        """Forget the mounts of removed storages."""
        for storage in {*self._known, *(file.stem for file in self._folder.glob("*.json"))} - {*storages}:
            self._remember(storage, None)

    def _recall(self, storage: str) -> OwnMount | None:
        if storage not in self._known:
            found = lenient.from_json_file(self._folder / f"{storage}.json", OwnMount)
            self._known.setdefault(storage, found)
        return self._known[storage]

    def _remember(self, storage: str, mount: OwnMount | None) -> None:
        """A full system's disk must not stop the storage, so a failed write is only repeated later."""
        file = self._folder / f"{storage}.json"
        with self._writing, contextlib.suppress(OSError):
            if self._recall(storage) == mount:
                return
            if mount is None:
                file.unlink(missing_ok=True)
            else:
                durable.write(file, msgspec.json.encode(mount))
            self._known[storage] = mount


def _named(entry: StorageEntry, path: Path) -> Path | None:
    text = entry.options.get(SETTING.key)
    if text is not None and text.startswith("/"):
        return Path(text)
    return path if flag(text) else None


def _reached(path: Path) -> Path:
    """Returns a path without links. Looking into the folder makes an automounter mount it."""
    with contextlib.suppress(OSError):
        os.stat(f"{path}/.")  # noqa: PTH116
    return Path(os.path.realpath(path))


def _holder(real: Path) -> Path:
    """Returns the mount point that holds a path.

    An automounter's own mount holds nothing. Nor does a folder that is bound onto itself, as by systemd.
    """
    inside, holder, shown = f"{real}/", _ROOT, (0, _ROOT)
    above = (each for each in mount_table.read() if inside.startswith(f"{each.path.rstrip('/')}/"))
    for each in sorted(above, key=lambda each: len(each.path)):
        place = (each.device, each.root / real.relative_to(each.path))
        if each.type != "autofs" and place != shown:
            holder, shown = Path(each.path), place
    return holder


def _declared() -> Iterator[tuple[Path, Path]]:
    """Yields the mount points in fstab(5) and in the administrator's mount units, each with its file."""
    for line in text_in(file := ETC / "fstab").splitlines():
        fields = line.split()
        if len(fields) > 2 and not fields[0].startswith("#") and fields[1].startswith("/"):
            yield Path(mount_table.unescaped(fields[1])), file
    for file in ETC.glob("systemd/system/*.mount"):
        if found := re.search(r"^Where *= *(/.*)", text_in(file), re.MULTILINE):
            yield Path(found[1].rstrip()), file


def _opt_out(entry: StorageEntry) -> str:
    return f"or run 'pvesm set {entry.id} --is_mountpoint 0' to use the system's disk"


def _missing(entry: StorageEntry, text: str) -> StorageError:
    error = StorageError(f"unable to activate storage '{entry.id}': {text}")
    return error.because(ErrorCode.STORAGE_UNAVAILABLE, storage=entry.id)
