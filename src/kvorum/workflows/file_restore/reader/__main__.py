"""Runs a reader in a sandbox, for a VM's disks or a container's archive."""

from __future__ import annotations

import os
import select
import threading

from kvorum.workflows.file_restore.reader.protocol import OpenContainer, OpenDisks
from kvorum.workflows.file_restore.reader.server import Server
from kvorum.workflows.file_restore.reader.tree import Tree


def _open(request: OpenDisks | OpenContainer) -> Tree:
    if isinstance(request, OpenContainer):
        from kvorum.workflows.file_restore.reader.archive import ArchiveTree

        return ArchiveTree(request)
    from kvorum.workflows.file_restore.reader.disks import DiskTree
    from kvorum.workflows.file_restore.reader.guestfs import Guestfs

    return DiskTree(Guestfs(request), request.keys, request.others)


def _end_with_daemon() -> None:
    closed = select.poll()
    closed.register(0, select.POLLHUP)
    closed.poll()
    os._exit(0)  # the sandbox's other processes end with this one


if __name__ == "__main__":
    threading.Thread(target=_end_with_daemon, daemon=True).start()
    Server(_open).run()
