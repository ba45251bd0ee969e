"""Makes a new volume look like the folder that it covers, so that the folder's user can write to it."""

from __future__ import annotations

import contextlib
import itertools
import os
import stat
from pathlib import Path

LOST = "lost+found"


def settle(volume: Path, covered: int | None, root_uid: int) -> bool:
    """Prepare a mount point's volume for a start. Returns whether it is new and hides files. This blocks.

    ``covered`` is a descriptor of the folder below the volume, if there is one. Both show the node's ids.
    A volume is new while it is as mke2fs has left it.
    """
    top, hides_files = volume.stat(), False
    is_new = (top.st_uid, stat.S_IMODE(top.st_mode), first_names(volume)) == (root_uid, 0o755, [LOST])
    if is_new and covered is not None:
        folder = os.fstat(covered)
        with contextlib.suppress(OSError):  # in a bind mount, the owner may be none of the container's users
            hides_files = bool(first_names(Path(f"/proc/self/fd/{covered}")))
            os.chown(volume, folder.st_uid, folder.st_gid)
            volume.chmod(stat.S_IMODE(folder.st_mode))
    # Databases refuse a folder with lost+found. e2fsck makes it again, and it stays if it has files.
    with contextlib.suppress(OSError):
        (volume / LOST).rmdir()
    return hides_files


def remember_owner(volume: Path, covered: int, root_uid: int) -> None:
    """Give a bare mount point the owner and mode of its volume. This blocks.

    A volume that takes its place gets them back, such as the empty one after a restore that lacks its files.
    """
    top, folder = volume.stat(), Path(f"/proc/self/fd/{covered}")
    with contextlib.suppress(OSError):  # it is read-only
        if top.st_uid != root_uid == folder.stat().st_uid and not first_names(folder):
            os.chown(folder, top.st_uid, top.st_gid)
            folder.chmod(stat.S_IMODE(top.st_mode))


def first_names(folder: Path) -> list[str]:
    """Returns up to two of the names in a folder. This blocks."""
    with os.scandir(folder) as entries:
        return [entry.name for entry in itertools.islice(entries, 2)]
