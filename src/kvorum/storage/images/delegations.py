"""Keeps NFS 4 delegations away from disk images. All functions block.

A server may *delegate* a file to a client that opens it (RFC 8881, section 10.2). Before another client can
open the file, the server must recall the delegation. A dead node never answers the recall, so its guest could
start elsewhere only when its lease has ended, usually after 90 s.

Linux has no mount option against delegations. But it asks for none if a file is opened with O_DIRECT (from
NFS 4.1 on), and another node can have the server recall them while their holder is alive.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO

from kvorum.storage.host import mount_table


def open_to_read(path: Path) -> BinaryIO:
    """Open an image for ordinary reads, without asking for a delegation. Raises ``OSError``."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECT | os.O_CLOEXEC)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return path.open("rb")  # the file system has no O_DIRECT
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, 0)  # reads with O_DIRECT would have to be aligned
        return os.fdopen(descriptor, "rb")
    except BaseException:
        os.close(descriptor)
        raise


def are_possible() -> bool:
    """Returns whether this node has mounted anything with NFS 4. This call never waits for a server."""
    return any(mounted.type == "nfs4" for mounted in mount_table.read())


def recall(paths: Iterable[Path]) -> None:
    """Have the server recall other nodes' delegations on these files. Their users notice nothing.

    Skips the files that are missing or not on NFS 4.
    """
    devices = {mounted.device for mounted in mount_table.read() if mounted.type == "nfs4"}
    for path in paths:
        with contextlib.suppress(OSError):
            if path.stat().st_dev in devices:
                # Only a writer conflicts with both kinds of delegation, for reading and for writing.
                os.close(os.open(path, os.O_WRONLY | os.O_DIRECT | os.O_CLOEXEC))
