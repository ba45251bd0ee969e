"""Calls libguestfs, which mounts a VM's disks in a small VM of its own, the *appliance*. See guestfs(3).

The library's own module for Python fails at names that are not UTF-8, so this one uses the C interface.
"""

from __future__ import annotations

import ctypes
import errno
import itertools
import os
import tempfile
from collections.abc import Iterable, Iterator
from ctypes import POINTER, c_char_p, c_int, c_int64, c_size_t, c_uint32, c_void_p
from typing import Any

from kvorum.workflows.file_restore.reader.disks import Appliance
from kvorum.workflows.file_restore.reader.protocol import PIECE_BYTES, Entry, OpenDisks, shown
from kvorum.workflows.file_restore.reader.tree import Parts, Tree, Unreadable, entry_of, joined

MEMORY_MIB = 512
_READONLY, _FORMAT, _PROTOCOL, _SERVER = 0, 1, 5, 6
"""The optional arguments of guestfs_add_drive_opts."""
_Stat = c_int64 * 22
_INODE, _MODE, _UID, _GID, _SIZE, _BLOCKS, _MTIME = 1, 2, 4, 5, 7, 9, 12
"""The places in struct guestfs_statns."""
_NAMES_AT_ONCE = 1000
_free = ctypes.CDLL(None).free


class _Stats(ctypes.Structure):
    _fields_ = (("count", c_uint32), ("items", POINTER(_Stat)))


def _array(texts: list[bytes]) -> Any:
    return (c_char_p * (len(texts) + 1))(*texts, None)


def _taken(address: int, size: int = -1) -> bytes:
    data = ctypes.string_at(address, size)
    _free(c_void_p(address))
    return data


class Guestfs(Appliance):
    """A running appliance. Its writes, such as the replay of a journal, go to overlays in /tmp."""

    def __init__(self, request: OpenDisks) -> None:
        # For /tmp itself, QEMU would take /var/tmp.
        os.environ.update(TMPDIR=tempfile.mkdtemp(), LIBGUESTFS_PATH=request.appliance)
        self.library = library = ctypes.CDLL("libguestfs.so.0")
        library.guestfs_create.restype, library.guestfs_last_error.restype = c_void_p, c_char_p
        self._handle = c_void_p(library.guestfs_create())
        self._mounts = itertools.count()
        library.guestfs_set_error_handler(self._handle, None, None)
        server = _array([os.fsencode(f"unix:{request.socket}")])
        options = (_READONLY, 1, _FORMAT, b"raw", _PROTOCOL, b"nbd", _SERVER, server, -1)
        try:
            self.call("set_backend", c_int, b"direct")
            self.call("set_memsize", c_int, MEMORY_MIB)
            self.call("set_recovery_proc", c_int, 0)
            for key in request.keys:
                self.call("add_drive_opts", c_int, f"drive-{key}".encode(), *options)
            self.call("launch", c_int)
        except OSError as error:
            raise Unreadable(
                f"libguestfs did not start ({error.strerror}); check the node's free memory and disk space"
            ) from None

    def call(self, name: str, result_type: Any, *arguments: object) -> Any:
        """Call a function of the library. Raises ``OSError``."""
        function = getattr(self.library, f"guestfs_{name}")
        function.restype = result_type
        result = function(self._handle, *arguments)
        if result == -1 if result_type is c_int else not result:
            number = self.library.guestfs_last_errno(self._handle)
            text = shown((self.library.guestfs_last_error(self._handle) or b"").partition(b"\n")[0][:300])
            if name != "launch" and self.library.guestfs_is_config(self._handle) and "drive" not in name:
                raise SystemExit(text)  # the appliance has died, so the next request needs a new reader
            raise OSError(number, os.strerror(number) if number else text)
        return result

    def strings(self, name: str, *arguments: object) -> list[bytes]:
        """Like ``call``, for a function that returns a list."""
        array = self.call(name, POINTER(c_void_p), *arguments)
        found = [_taken(each) for each in itertools.takewhile(bool, array)]
        _free(array)
        return found

    def disks(self) -> list[bytes]:
        return self.strings("list_devices")

    def volumes(self) -> list[bytes]:
        return [each for name in ("list_partitions", "list_md_devices", "lvs") for each in self.strings(name)]

    def probe(self, device: bytes) -> dict[bytes, bytes]:
        try:
            words = self.strings("blkid", device)
        except OSError:
            return {}
        return dict(zip(words[::2], words[1::2], strict=True))

    def mount(self, device: bytes, options: bytes) -> Tree:
        top = b"/%d" % next(self._mounts)
        self.call("mkmountpoint", c_int, top)
        self.call("mount_options", c_int, options, device, top)
        return _FileSystem(self, top)


class _FileSystem(Tree):
    def __init__(self, appliance: Guestfs, top: bytes) -> None:
        super().__init__()
        self._appliance, self._top = appliance, top

    def find(self, path: Parts) -> Entry | None:
        try:
            found = self._appliance.call("lstatns", POINTER(_Stat), self._top + joined(path))
        except FileNotFoundError:
            return None
        entry = _entry(path[-1], found[0])
        self._appliance.library.guestfs_free_statns(found)
        return entry

    def entries(self, folder: Parts) -> Iterable[Entry]:
        place = self._top + joined(folder)
        names = self._appliance.strings("ls", place)
        for start in range(0, len(names), _NAMES_AT_ONCE):
            some = names[start : start + _NAMES_AT_ONCE]
            found = self._appliance.call("lstatnslist", POINTER(_Stats), place, _array(some))
            stats = [list(each) for each in found[0].items[: found[0].count]]
            self._appliance.library.guestfs_free_statns_list(found)
            if len(stats) != len(some) or any(each[_INODE] == -1 for each in stats):
                raise OSError(errno.EIO, "the folder is damaged")
            yield from filter(None, map(_entry, some, stats))

    def link(self, path: Parts) -> bytes:
        target = _taken(self._appliance.call("readlink", c_void_p, self._top + joined(path)))
        return target.removeprefix(b"/sysroot" + self._top)  # NTFS-3G puts that before a junction's target

    def read(self, path: Parts, size: int, offset: int = 0) -> Iterator[bytes]:
        end, length = offset + size, c_size_t(1)
        while offset < end and length.value:
            wanted = (self._top + joined(path), min(PIECE_BYTES, end - offset), c_int64(offset))
            address = self._appliance.call("pread", c_void_p, *wanted, ctypes.byref(length))
            offset += length.value
            yield _taken(address, length.value)


def _entry(name: bytes, stat: Any) -> Entry | None:
    return entry_of(name, *(stat[place] for place in (_MODE, _SIZE, _MTIME, _UID, _GID, _BLOCKS)))
