"""Gives QEMU access to files that the guest does not own: CD images, other guests' volumes, and host paths.

These files must keep their owner and mode, so QEMU might be unable to open them under the guest's uid. The
daemon therefore opens each file, and passes the descriptor to QEMU (``-add-fd``). Each drive's fd set has a
fixed number.

For the guest's own volumes, see ``HostResources.chown_volume_to_guest``.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from pathlib import Path

from kvorum.core.guest_errors import GuestError, QmpError
from kvorum.guests.model.config import Disk
from kvorum.guests.qemu import fua, locks
from kvorum.guests.qemu.disks import Drive, blockdev, bypasses_host_cache, fd_set, is_read_only, lock_fd_set
from kvorum.guests.qemu.process import Identity
from kvorum.guests.qemu.qmp import Monitor

_DENIED = re.compile(r"'(/[^']+)': Permission denied")


def open_one(vmid: int, key: str, disk: Disk, drive: Drive) -> int:
    """Open the file of a drive that QEMU gets as a descriptor. This call blocks. The caller closes the file.

    Raises ``GuestError`` with the file's name if it can't be opened. If permission was denied, the error
    also says which file mode denies access, and how to fix it.
    """
    access = os.O_RDONLY if is_read_only(disk) else os.O_RDWR
    if key != "efidisk0" and bypasses_host_cache(disk, drive):  # EFI variables always use the host's cache
        access |= os.O_DIRECT  # QEMU requires the descriptor's flags to match the block node's cache mode
    try:
        return os.open(drive.path, access | os.O_CLOEXEC)
    except OSError as error:
        hint = permission_hint(Path(drive.path), os.geteuid()) if isinstance(error, PermissionError) else ""
        raise GuestError(
            f"VM {vmid}: {key}: '{drive.path}' can't be opened: {error.strerror}{hint and f'; {hint}'}"
        ) from error


async def add_node(monitor: Monitor, vmid: int, key: str, disk: Disk, drive: Drive) -> None:
    """Add a drive's block node to a running QEMU, together with the drive's lock on a file server.

    If ``drive.pass_fd`` is set, this function first opens the drive's file and passes the descriptor to QEMU.
    On failure, it raises ``GuestError``, and QEMU keeps neither the block node nor a descriptor.
    """
    try:
        await hand_over(monitor, vmid, key, disk, drive)
        await fua.add_node(monitor, blockdev(key, disk, drive))
    except BaseException:
        if drive.pass_fd or drive.lock is not None:
            await remove_fd_set(monitor, key)
        raise


async def hand_over(
    monitor: Monitor, vmid: int, key: str, disk: Disk, drive: Drive, *, moved: bool = False
) -> None:
    """Give a running QEMU the descriptors that a drive needs: its lock, and its file.

    Raises ``GuestError``. The caller must then call ``remove_fd_set``. For ``moved``, see ``disks.fd_set``.
    """
    if drive.pass_fd or drive.lock is not None:
        await remove_fd_set(monitor, key, moved=moved)  # a killed daemon may have left a descriptor there
    async with locks.taken(vmid, {key: disk}, {key: drive}) as lock_fds:
        await locks.hand_to_qemu(monitor, lock_fds, moved=moved)
    if drive.pass_fd:
        descriptor = await asyncio.to_thread(open_one, vmid, key, disk, drive)
        try:
            await monitor.send_fd(descriptor, "add-fd", {"fdset-id": fd_set(key, moved=moved), "opaque": key})
        finally:
            os.close(descriptor)


async def remove_fd_set(monitor: Monitor, key: str, *, moved: bool = False) -> None:
    """Have QEMU close the descriptors of a removed drive and of its lock, if QEMU has any."""
    for number in (fd_set(key, moved=moved), lock_fd_set(key, moved=moved)):
        with contextlib.suppress(QmpError):
            await monitor.execute("remove-fd", {"fdset-id": number})


async def fd_sets(monitor: Monitor) -> dict[int, int]:
    """Returns QEMU's own number for the descriptor in each fd set, by the id of the set."""
    sets = await monitor.execute("query-fdsets")
    return {each["fdset-id"]: each["fds"][0]["fd"] for each in sets if each["fds"]}


def with_permission_hint(message: str, identity: Identity | None) -> str:
    """Returns QEMU's error message. If the error is "Permission denied", appends ``permission_hint``."""
    match = _DENIED.search(message)
    hint = permission_hint(Path(match[1]), identity.uid) if match and identity else ""
    return f"{message}; {hint}" if hint else message


def permission_hint(path: Path, uid: int) -> str:
    """Returns a message that explains why ``uid`` can't read ``path``, with the ``chmod`` that fixes it.

    Each component of the path is checked, starting at the root, and the message names the first one that
    denies access. If all components allow access, the message is empty. Groups and access control lists are
    ignored.
    """
    for component in (*reversed(path.parents), path):
        try:
            stat = component.stat()
        except OSError:
            return ""
        is_dir = component != path
        bits = 0o1 if is_dir else 0o4
        required = bits << 6 if stat.st_uid == uid else bits
        if not stat.st_mode & required:
            mode, verb = f"{stat.st_mode & 0o7777:04o}", "enter" if is_dir else "read"
            remedy = "run: chmod o+x" if is_dir else "if it is no disk and has no secrets, run: chmod o+r"
            return (
                f"uid {uid} may not {verb} '{component}' (mode {mode}, owner {stat.st_uid}); "
                f"{remedy} '{component}'"
            )
    return ""
