"""Makes, checks and enlarges the file system of a volume. All functions raise ``KvorumError``."""

from __future__ import annotations

import asyncio
import fcntl
import os
import struct
import tempfile
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.volumes import programs
from kvorum.guests.model.running import LogLine
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.images.operations import convert
from kvorum.storage.images.protocol import has_file
from kvorum.storage.opened import OpenVolume

MIN_BYTES = 16 << 20
"""The size of the smallest volume. In a much smaller one, ext4 has no room for its journal."""
_MAGIC, _CLEAN = 0xEF53, 1
_NEEDS_RECOVERY, _MMP = 0x4, 0x100
_REPAIRED = (0, 1, 2)
"""The exit statuses with which e2fsck says that no error is left."""
_CAP_SYS_RESOURCE = 24
_LABEL, _GET_LABEL = "kvorum-ct", 0x81009431
"""The label of the volumes that Kvorum has made since 0.5, and ``FS_IOC_GETFSLABEL``."""


@dataclass(frozen=True, slots=True)
class Superblock:
    """What a file system says about itself (Documentation/filesystems/ext4/super.rst in Linux)."""

    needs_check: bool
    """Whether it was not unmounted, or has recorded an error."""
    has_mmp: bool

    @classmethod
    def parse(cls, start: bytes) -> Superblock | None:
        """Parses the first 2 KiB of a volume. Returns ``None`` if they are not of ext2, ext3 or ext4."""
        if len(start) < 2048:
            return None
        magic, state = struct.unpack_from("<HH", start, 1024 + 0x38)
        (features,) = struct.unpack_from("<I", start, 1024 + 0x60)
        (errors,) = struct.unpack_from("<I", start, 1024 + 0x194)
        if magic != _MAGIC:
            return None
        return cls(state != _CLEAN or bool(errors or features & _NEEDS_RECOVERY), bool(features & _MMP))


async def make(volume: OpenVolume, size_bytes: int) -> None:
    """Put an empty file system on a new volume. Only its few blocks that are not zero are written."""
    if volume.format == "raw" and has_file(volume.path):
        await _mke2fs(volume.path)
        return
    # A tmpfs takes a sparse file of any size. qemu-img's sandbox can't show a memfd.
    with tempfile.NamedTemporaryFile(prefix="kvorum-ext4-", dir="/dev/shm") as image:
        image.truncate(size_bytes)
        await _mke2fs(path := Path(image.name))
        await convert(path, "raw", volume.as_target(is_zero=True))


async def _mke2fs(path: Path) -> None:
    # With mmp, every mount of a copy or a replica would wait for most of a minute.
    extended = "assume_storage_prezeroed=1,nodiscard,root_owner=0:0"
    options = ("-b", "4096", "-L", _LABEL, "-O", "^mmp", "-E", extended)
    await programs.run("mke2fs", "-qF", "-t", "ext4", *options, str(path))


def has_own_label(mounted: Path) -> bool:
    """Returns false for a volume of Kvorum 0.4 or of another program. This blocks, and raises ``OSError``."""
    descriptor = os.open(mounted, os.O_RDONLY | os.O_DIRECTORY)
    try:
        return fcntl.ioctl(descriptor, _GET_LABEL, bytes(256)).rstrip(b"\0") == _LABEL.encode()
    except OSError:
        return False
    finally:
        os.close(descriptor)


async def superblock(device: str) -> Superblock:
    """Returns the superblock on a device."""

    def read() -> bytes:
        with Path(device).open("rb", buffering=0) as file:
            return file.read(2048)

    if (found := Superblock.parse(await in_own_thread(read))) is None:
        raise GuestError("it has no ext4 file system; attach a container's volume, and no disk of a VM")
    return found


async def prepare(device: str, fsck_command: str, log_line: LogLine) -> None:
    """Make a file system ready to be mounted. ``fsck_command`` is named if it needs more repairs."""
    found = await superblock(device)
    if found.needs_check:
        log_line("checking the file system, which was not unmounted or has had errors")
        try:
            await _e2fsck("-p", device)
        except programs.Failed as error:
            raise GuestError(f"its file system is damaged ({error}); run '{fsck_command}'") from None
    if found.has_mmp:  # without -f, tune2fs refuses while another node has the volume mounted
        log_line("removing the file system's multi-mount protection, which would delay every failover")
        await programs.run("tune2fs", "-O", "^mmp", device)


async def check(device: str, *, force: bool) -> str:
    """Repair a file system that is not mounted, and return the report.

    With ``force``, a file system that seems clean is checked too, and all questions are answered with yes.
    """
    await superblock(device)
    return await _e2fsck("-fy" if force else "-p", device)


async def _e2fsck(options: str, device: str) -> str:
    try:
        return await programs.run("e2fsck", options, device, ok=_REPAIRED)
    except programs.Failed as error:
        if "MMP: device currently active" in error.output:  # e2fsck goes on to call the superblock corrupt
            raise GuestError("another server has it mounted; stop the container there") from None
        raise


def can_grow_mounted() -> bool:
    """Returns whether this process may enlarge a mounted file system. A node in a container may not."""
    capabilities = Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0]
    return bool(int(capabilities, 16) >> _CAP_SYS_RESOURCE & 1)


async def grow(device: str, *, is_mounted: bool) -> None:
    """Let a file system fill its device. Only the growth of a mounted one survives an interruption."""
    if not is_mounted:
        await _e2fsck("-fp", device)
    growing = asyncio.ensure_future(programs.run("resize2fs", device))
    try:
        await asyncio.shield(growing)
    finally:
        await asyncio.wait([growing])
