"""Inspects disk images, and refuses those that refer to other files.

Image formats can refer to other files (backing files, data files, VMDK extents), and a guest must not be able
to read the host's files through its disk. So a file is not trusted before it was checked here.
"""

from __future__ import annotations

import asyncio
import errno
import os
from pathlib import Path

import msgspec

from kvorum.storage import qemu_img
from kvorum.storage.errors import NotADiskImage, StorageError, UnreadableImage
from kvorum.storage.ova import Part

INFO_TIMEOUT_S = 15.0

FORMATS = ("raw", "qcow2", "vmdk", "vdi", "vhdx", "vpc")

_READ_ERRORS = tuple(
    map(os.strerror, (errno.EIO, errno.EACCES, errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.ESTALE))
)
"""The endings of qemu-img's message if a read has failed. Its exit status is the same for a bad image."""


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


async def inspect(path: Path, format: str | None = None, *, timeout: float = INFO_TIMEOUT_S) -> ImageInfo:
    """Inspect an image file, without opening other files that it refers to.

    Raises ``NotADiskImage`` if the content is invalid, ``UnreadableImage`` if a read fails, and
    ``StorageError`` if qemu-img takes longer than ``timeout`` seconds.
    """
    if not path.is_absolute():
        raise NotADiskImage(f"'{path}' is not an absolute path; give the image's full path")
    arguments = ["info", "--output=json", "-U", *(["-f", format] if format else []), "--", str(path)]
    try:
        output = await qemu_img.run(arguments, timeout)
        return msgspec.json.decode(output, type=ImageInfo)
    except msgspec.MsgspecError as error:
        raise StorageError(f"'{path}': qemu-img returned an invalid answer: {error}") from error
    except qemu_img.Failed as error:
        kind = UnreadableImage if str(error).endswith(_READ_ERRORS) else NotADiskImage
        raise kind(f"'{path}' can't be read as a disk image: {error}") from None


async def check_importable(path: Path | Part, *, raw: bool = False) -> ImageInfo:
    """Check that a file of unknown origin is a disk image that refers to no other file. Only reads.

    With ``raw``, the caller declares that the file is a raw image, so it needs no partition table or file
    system. Raises ``NotADiskImage`` with the reason: not a regular file, an unknown format, a reference to
    another file, or raw data without a partition table or file system.
    """
    if isinstance(path, Part):
        info = await _inspect_part(path)
    elif not await asyncio.to_thread(_is_readable_image_file, path):
        raise NotADiskImage(f"'{path}' is not a readable file or block device; enter the path of an image")
    else:
        # Treat a LUKS image as raw, so that it is copied unchanged. Otherwise QEMU would try to decrypt it.
        encrypted = await asyncio.to_thread(_head, path, len(_LUKS)) == _LUKS
        info = await inspect(path, "raw" if encrypted else None)
    if info.format not in FORMATS:
        raise NotADiskImage(f"'{path}' has the format '{info.format}'; allowed: {', '.join(FORMATS)}")
    if info.backing_filename is not None:
        raise NotADiskImage(
            f"'{path}' needs another file as its base ('{info.backing_filename}'); convert it to a "
            "complete image first: qemu-img convert -O qcow2 OLD NEW"
        )
    foreign = _foreign_file(path, info)
    if foreign:
        raise NotADiskImage(
            f"'{path}' stores its data in another file ('{foreign}'); convert it to a single file"
        )
    if info.virtual_size <= 0:
        raise NotADiskImage(f"'{path}' is empty (0 bytes)")
    if info.format == "raw" and not raw and not await asyncio.to_thread(_looks_like_a_disk, path):
        raise NotADiskImage(
            f"'{path}' is not a disk image: its format is unknown, and as raw data it has neither a "
            "partition table nor a file system; if it is a raw disk, set the format to raw"
        )
    return info


async def _inspect_part(part: Part) -> ImageInfo:
    """Inspect an image inside an OVA. Refuses VMDK descriptor files and unknown data without opening them.

    Only formats that keep their data in the image itself are passed to qemu-img.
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
        output = await qemu_img.run(["info", "--output=json", "-U", "--image-opts", options], INFO_TIMEOUT_S)
        return msgspec.json.decode(output, type=ImageInfo)
    except msgspec.MsgspecError as error:
        raise StorageError(f"'{part}': qemu-img returned an invalid answer: {error}") from error
    except qemu_img.Failed as error:
        raise NotADiskImage(f"'{part}' can't be read as a disk image: {error}") from None


async def check_own(path: Path, format: str, backing_file: str) -> None:
    """Check that one of our own images refers to no other file than the expected backing file.

    Raises ``NotADiskImage`` with the name of the other file.
    """
    info = await inspect(path, format)
    named = info.backing_filename or ""
    if named != backing_file:
        has = f"the backing file '{named}'" if named else "no backing file"
        expected = f"'{backing_file}'" if backing_file else "none"
        raise NotADiskImage(
            f"'{path}' has {has}, but by its name it should have {expected}; convert it to a complete image "
            "first: qemu-img convert -O qcow2 OLD NEW"
        )
    if foreign := _foreign_file(path, info):
        raise NotADiskImage(
            f"'{path}' stores its data in another file ('{foreign}'); convert it to a single file"
        )


def _is_readable_image_file(path: Path) -> bool:
    try:
        if not (path.is_file() or path.is_block_device()):
            return False
        with path.open("rb"):
            return True
    except OSError:
        return False


def _foreign_file(path: Path | Part, info: ImageInfo) -> str | None:
    """Returns the external file in which an image keeps data (qcow2 data file, VMDK extent), or ``None``."""
    data = info.format_specific.get("data")
    if not isinstance(data, dict):
        return None
    if data.get("data-file"):
        return str(data["data-file"])
    for extent in data.get("extents", ()):
        if isinstance(extent, dict) and not _is_itself(path, str(extent.get("filename", path))):
            return str(extent["filename"])
    return None


def _is_itself(source: Path | Part, named: str) -> bool:
    """Returns whether the extent file ``named`` is the image itself. For a ``Part``, ``named`` is JSON."""
    if not isinstance(source, Part):
        return Path(named) == source
    try:
        told = msgspec.json.decode(named.removeprefix("json:"), type=_PartTold, strict=False)
    except msgspec.MsgspecError:
        return False
    return (told.offset, told.size, told.file.filename) == (
        source.offset,
        qemu_img.sectors(source),
        str(source.path),
    )


class _FileTold(msgspec.Struct):
    filename: str


class _PartTold(msgspec.Struct):
    """The JSON file name with which QEMU refers to a byte range of a file."""

    offset: int
    size: int
    file: _FileTold


_LUKS = b"LUKS\xba\xbe"

_SIGNATURES: tuple[tuple[int, bytes], ...] = (
    (510, b"\x55\xaa"),  # MBR, protective MBR of GPT, FAT and NTFS boot sectors
    (512, b"EFI PART"),  # GPT
    (0x438, b"\x53\xef"),  # ext2, ext3, ext4
    (0, b"XFSB"),
    (0x10040, b"_BHRfS_M"),  # btrfs
    (0x8001, b"CD001"),  # ISO 9660
    (512, b"LABELONE"),  # LVM physical volume
    (0, _LUKS),
    (4086, b"SWAPSPACE2"),
)


def _head(source: Path | Part, length: int) -> bytes:
    """Returns the first bytes of a file, or of a part of one."""
    at, size = (source.offset, source.size) if isinstance(source, Part) else (0, length)
    try:
        with (source.path if isinstance(source, Part) else source).open("rb") as file:
            file.seek(at)
            return file.read(min(length, size))
    except OSError as error:
        raise NotADiskImage(f"'{source}' can't be read: {error.strerror}") from error


def _looks_like_a_disk(path: Path | Part) -> bool:
    """Returns whether raw data begins like a disk, or has only zeros in its first MiB (an empty disk)."""
    head = _head(path, 1 << 20)
    if isinstance(path, Part):
        size = path.size
    else:
        with path.open("rb") as file:
            size = file.seek(0, 2)
    if not head or size % 512:
        return False
    return not any(head) or any(head[at : at + len(mark)] == mark for at, mark in _SIGNATURES)
