"""Inspects disk images, and refuses those that refer to other files.

An image can name other files: a backing file, a data file or a VMDK extent. A crafted image could use this to
let a guest read the host's files through its disk. So no image is trusted until this module has checked it.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
from functools import partial
from pathlib import Path

import msgspec

from kvorum.storage.errors import NotADiskImage, StorageError, UnreadableImage
from kvorum.storage.images import formats, qemu_img
from kvorum.storage.images.changing import LastLooks, despite_new_snapshots
from kvorum.storage.images.protocol import has_file
from kvorum.storage.model import Part

INFO_TIMEOUT_S = 15.0

FORMATS = ("raw", "qcow2", "vmdk", "vdi", "vhdx", "vpc")

_MISSING = re.compile(rf"(?:Could not open|set up:) '([^']*)': {os.strerror(errno.ENOENT)}$")
"""The error of qemu-img for a missing file, or that of its sandbox for one that has just vanished."""

_DATA_EXTENT = re.compile(rb'"length": (?P<length>\d+),.*"data": true,.*"offset": (?P<offset>\d+)')
"""A line of ``qemu-img map`` for data that lies uncompressed at an offset of the file."""

_READ_ERRORS = tuple(
    os.strerror(getattr(errno, name))
    for name in ("EIO", "EACCES", "EAGAIN", "ENOMEM", "EMFILE", "ENFILE", "ESTALE")
)
"""The error texts that mean that a file can't be read, such as "Input/output error".

qemu-img has the same exit status for a read error and for an invalid image. Only the end of its error message
tells them apart.
"""


class ImageSnapshot(msgspec.Struct, frozen=True):
    """A snapshot inside an image."""

    name: str


class ImageInfo(msgspec.Struct, frozen=True, kw_only=True, rename="kebab"):
    """The output of ``qemu-img info`` for one file."""

    format: str
    virtual_size: int
    actual_size: int = 0
    backing_filename: str | None = None
    snapshots: list[ImageSnapshot] = []
    format_specific: dict[str, object] = {}

    @property
    def is_corrupt(self) -> bool:
        """Whether QEMU has marked a qcow2 image as corrupt. Such an image can only be read."""
        details = self.format_specific.get("data")
        return isinstance(details, dict) and bool(details.get("corrupt"))


_LAST_LOOKS = LastLooks[ImageInfo]()


async def inspect(path: Path, format: str | None = None, *, timeout: float = INFO_TIMEOUT_S) -> ImageInfo:
    """Inspect an image file, without opening other files that it refers to.

    Raises ``NotADiskImage`` if the content is invalid, ``UnreadableImage`` if a read fails, and
    ``StorageError`` if qemu-img crashes or takes longer than ``timeout`` seconds.
    """
    if not path.is_absolute() and has_file(path):
        raise _not_absolute(path)
    if format != "qcow2" or not has_file(path):
        return await _inspect(path, format, timeout)
    read = partial(despite_new_snapshots, path, partial(_inspect, path, format, timeout), _may_be_torn)
    return await _LAST_LOOKS.of(path, read)


def _not_absolute(path: Path) -> NotADiskImage:
    return NotADiskImage(f"'{path}' is not an absolute path; give the image's full path")


def _needs_file(source: Path | Part, file: str) -> NotADiskImage:
    other = ", or import a VMDK descriptor by its own path, which must end in .vmdk and be no link"
    return NotADiskImage(
        f"'{source}' stores its data in another file ('{file[:200]}'); convert it to a single file"
        f"{other if isinstance(source, Path) else ''}"
    )


def _may_be_torn(outcome: ImageInfo | StorageError) -> bool:
    if isinstance(outcome, StorageError):
        return isinstance(outcome, NotADiskImage)
    return not all(snapshot.name and snapshot.name.isprintable() for snapshot in outcome.snapshots)


async def _inspect(path: Path, format: str | None, timeout: float) -> ImageInfo:
    box = None if format == "raw" else qemu_img.sandbox([path])  # of a raw image, only the size is read
    arguments = ["info", "--output=json", "-U", *(["-f", format] if format else []), "--", str(path)]
    try:
        output = await qemu_img.run(arguments, timeout, box)
        return msgspec.json.decode(output, type=ImageInfo)
    except msgspec.MsgspecError as error:
        raise StorageError(f"'{path}': qemu-img returned an invalid answer: {error}") from error
    except qemu_img.Failed as error:
        raise _storage_error(path, error) from None


def _storage_error(source: Path | Part, error: qemu_img.Failed) -> StorageError:
    """Returns ``NotADiskImage`` only if qemu-img has read the image and rejected its content."""
    if str(error).endswith(_READ_ERRORS):
        return UnreadableImage(f"'{source}' can't be read as a disk image: {error}")
    missing = _MISSING.search(str(error))
    if missing and missing[1] == str(source):
        return NotADiskImage(f"'{source}' does not exist")
    is_out_of_memory = str(error).rpartition(": ")[2].startswith(("Could not allocate", "Failed to allocate"))
    if isinstance(error, qemu_img.Crashed) or is_out_of_memory:
        return StorageError(
            f"qemu-img could not examine '{source}': {error}; check the node's free memory and the package "
            "qemu-utils"
        )
    if missing:
        return _needs_file(source, missing[1])
    return NotADiskImage(f"'{source}' can't be read as a disk image: {error}")


async def check_importable(path: Path | Part, *, raw: bool = False) -> ImageInfo:
    """Check that a file of unknown origin is a self-contained disk image, and return its ``ImageInfo``.

    The file is only read. Raises ``NotADiskImage`` in these cases:

    - The path is neither a readable file nor a block device.
    - The image is empty, or its format is not in ``FORMATS``.
    - The image refers to another file.
    - The image is raw, and shows no partition table or file system. With ``raw``, the caller vouches for a
      raw image, and this check is skipped.
    """
    if isinstance(path, Part):
        info = await _inspect_part(path)
    elif not has_file(path):
        return await inspect(path, "raw")  # a guest's disk
    elif not path.is_absolute():
        raise _not_absolute(path)
    elif not await asyncio.to_thread(_is_readable_image_file, path):
        raise NotADiskImage(f"'{path}' is not a readable file or block device; enter the path of an image")
    else:
        # Treat a LUKS image as raw, so that it is copied unchanged. Otherwise QEMU would try to decrypt it.
        encrypted = await asyncio.to_thread(_head, path, len(formats.LUKS)) == formats.LUKS
        info = await _inspect(path, "raw" if encrypted else None, INFO_TIMEOUT_S)
    if info.format not in FORMATS:
        raise NotADiskImage(f"'{path}' has the format '{info.format}'; allowed: {', '.join(FORMATS)}")
    if info.backing_filename is not None:
        raise NotADiskImage(
            f"'{path}' needs another file as its base ('{info.backing_filename}'); convert it to a "
            "complete image first: qemu-img convert -O qcow2 OLD NEW"
        )
    if external_file := _external_data_file(path, info):
        raise _needs_file(path, external_file)
    if info.virtual_size <= 0:
        raise NotADiskImage(f"'{path}' is empty (0 bytes)")
    if info.format == "raw" and not raw and not await asyncio.to_thread(_looks_like_a_disk, path):
        raise NotADiskImage(
            f"'{path}' is not a disk image: its format is unknown, and as raw data it has neither a "
            "partition table nor a file system; if it is a raw disk, set the format to raw"
        )
    return info


async def check_complete(path: Path | Part, format: str) -> None:
    """Raise ``NotADiskImage`` if an importable image lacks its end, as after an interrupted download.

    QEMU would read zeroes in place of the missing data. This reads all the image's tables, so it has no
    deadline. Compressed data is not checked, because its copy fails. An OVA's reader checks its parts' sizes.
    """
    if format == "raw" or isinstance(path, Part):
        return
    arguments, end = ["map", "--output=json", "-U", "-f", format, "--", str(path)], 0
    try:
        async with qemu_img.output_of(arguments, qemu_img.sandbox([path])) as output:
            async for line in output:
                if extent := _DATA_EXTENT.search(line):
                    end = max(end, int(extent["offset"]) + int(extent["length"]))
    except qemu_img.Failed as error:
        raise _storage_error(path, error) from None
    if end > (size := await asyncio.to_thread(_size, path)):
        raise NotADiskImage(f"'{path}' has only {size} of at least {end} bytes; copy or download it again")


async def _inspect_part(part: Part) -> ImageInfo:
    """Inspect an image inside an OVA.

    The first bytes are checked before qemu-img runs, so that qemu-img only opens formats that keep their data
    in the image itself. VMDK descriptor files and unrecognized data raise ``NotADiskImage``.
    """
    head = await asyncio.to_thread(_head, part, 128)
    if not head.startswith((b"KDMV", b"QFI\xfb", b"vhdxfile")) and head[0x40:0x44] != b"\x7f\x10\xda\xbe":
        if head.startswith(b"# Disk DescriptorFile"):
            raise NotADiskImage(
                f"'{part}' stores its data in another file; only complete images can be imported"
            )
        if not await asyncio.to_thread(_looks_like_a_disk, part):
            raise NotADiskImage(
                f"'{part}' is not a disk image: its format is unknown, and it is not a raw disk"
            )
    try:
        options = ",".join(qemu_img.part_options(part))
        arguments = ["info", "--output=json", "-U", "--image-opts", options]
        output = await qemu_img.run(arguments, INFO_TIMEOUT_S, qemu_img.sandbox([part.path]))
        return msgspec.json.decode(output, type=ImageInfo)
    except msgspec.MsgspecError as error:
        raise StorageError(f"'{part}': qemu-img returned an invalid answer: {error}") from error
    except qemu_img.Failed as error:
        raise _storage_error(part, error) from None


async def check_file_references(path: Path, format: str, backing_file: str) -> None:
    """Check that an image on a storage refers to no unexpected file.

    ``backing_file`` is the expected backing file, or "" for none. Raises ``NotADiskImage`` if the image has a
    different backing file, or keeps its data in another file.
    """
    info = await inspect(path, format)
    data_file = _external_data_file(path, info)
    if fault := formats.reference_fault(info.backing_filename or "", backing_file, data_file):
        raise NotADiskImage(f"'{path}' {fault}")


def _is_readable_image_file(path: Path) -> bool:
    try:
        if not (path.is_file() or path.is_block_device()):
            return False
        with path.open("rb"):
            return True
    except OSError:
        return False


def _external_data_file(path: Path | Part, info: ImageInfo) -> str | None:
    """Returns the external file in which an image keeps data (qcow2 data file, VMDK extent), or ``None``."""
    data = info.format_specific.get("data")
    if not isinstance(data, dict):
        return None
    if data.get("data-file"):
        return str(data["data-file"])
    for extent in data.get("extents", ()):
        if isinstance(extent, dict) and not _is_same_file(path, str(extent.get("filename", path))):
            return str(extent["filename"])
    return None


def _is_same_file(source: Path | Part, extent_file: str) -> bool:
    """Returns whether ``extent_file``, the file name of a VMDK extent, refers to the image itself.

    For an image inside an OVA, QEMU reports this file name as JSON (see ``_JsonFileRange``).
    """
    if not isinstance(source, Part):
        return Path(extent_file) == source
    try:
        file_range = msgspec.json.decode(extent_file.removeprefix("json:"), type=_JsonFileRange, strict=False)
    except msgspec.MsgspecError:
        return False
    return (file_range.offset, file_range.size, file_range.file.filename) == (
        source.offset,
        qemu_img.padded_size_bytes(source),
        str(source.path),
    )


class _JsonFile(msgspec.Struct):
    filename: str


class _JsonFileRange(msgspec.Struct):
    """A byte range of a file, as QEMU describes it in a ``json:`` file name."""

    offset: int
    size: int
    file: _JsonFile


def _head(source: Path | Part, length: int) -> bytes:
    """Returns the first ``length`` bytes of a file, which may be inside an OVA."""
    offset, size = (source.offset, source.size) if isinstance(source, Part) else (0, length)
    try:
        with (source.path if isinstance(source, Part) else source).open("rb") as file:
            file.seek(offset)
            return file.read(min(length, size))
    except OSError as error:
        raise NotADiskImage(f"'{source}' can't be read: {error.strerror}") from error


def _size(source: Path | Part) -> int:
    """Returns the size in bytes of a file, a block device or a file inside an OVA."""
    if isinstance(source, Part):
        return source.size
    with source.open("rb") as file:
        return file.seek(0, os.SEEK_END)


def _looks_like_a_disk(path: Path | Part) -> bool:
    """Returns whether raw data looks like a disk.

    The size must be a multiple of 512 bytes. The first MiB must either be all zeros (an empty disk) or
    contain a known signature, such as that of a partition table or a file system.
    """
    head = _head(path, 1 << 20)
    if not head or _size(path) % 512:
        return False
    return not any(head) or formats.has_signature(head)
