"""Passes the file system's changes to the store, and turns each refusal into an errno."""

from __future__ import annotations

import contextlib
import errno
import logging
import os
from collections.abc import Sequence

from pyfuse3 import FUSEError, RequestContext

from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.store.api import Expect, Operation, Rename, Touch, Write
from kvorum.store.fuse.corosync_conf import CorosyncConfValidator, Refused
from kvorum.store.fuse.kernel_cache import KernelCache
from kvorum.store.group.membership import MembershipSource
from kvorum.store.replica_driver import ReplicaDriver
from kvorum.store.tree import TreeConflict

log = logging.getLogger(__name__)

_WAIT_SECONDS = 20.0
_COMM_BYTES = 64


class Transactions:
    """Commits the changes that programs make through the file system."""

    def __init__(
        self,
        driver: ReplicaDriver,
        membership: MembershipSource,
        corosync_conf: CorosyncConfValidator,
        cache: KernelCache,
    ) -> None:
        self._driver = driver
        self._membership = membership
        self._corosync_conf = corosync_conf
        self._cache = cache
        self.stopping = False
        """Whether the store is stopping. While it stops, only files that are already open can be changed."""

    def need_quorum(self, *, already_open: bool = False) -> None:
        """Raise EROFS if there is no quorum, or if the store is stopping.

        Pass ``already_open=True`` for a change to a file that is already open. Such a change is still
        accepted while the store is stopping.
        """
        if not self._membership.current.quorate or (self.stopping and not already_open):
            raise FUSEError(errno.EROFS)

    async def commit(self, who: str, *operations: Operation, expect: Sequence[Expect] = ()) -> None:
        """Commit the operations as one transaction, and wait until all members have it.

        Raises ``FUSEError`` if the transaction was refused or its outcome is unknown. A failed precondition
        in ``expect`` gives EEXIST.
        """
        paths = [path for operation in operations for path in _paths(operation)]
        directories = [
            path.rpartition("/")[0]
            for operation in operations
            if not isinstance(operation, Write | Touch)
            for path in _paths(operation)
        ]
        try:
            with self._cache.changing(paths, directories):
                await self._corosync_conf.check(operations)
                await self._driver.transact(operations, expect, who, _WAIT_SECONDS)
        except NoQuorum as error:
            raise FUSEError(errno.EROFS) from error
        except Refused as error:
            raise FUSEError(errno.EINVAL) from error
        except TreeConflict as error:
            log.info("refused a change in /etc/pve: %s", error)
            raise FUSEError(error.errno) from error
        except KvorumError as error:
            log.warning("%s", error)
            raise FUSEError(errno.EIO) from error


def requester(ctx: RequestContext) -> str:
    """Returns a description of the process that sent a request, such as ``uid 0 pid 123 vi``.

    The store's history shows this description as the author of the change. The program's name is missing if
    the process has already ended.
    """
    name = ""
    with contextlib.suppress(OSError):  # the process has ended
        descriptor = os.open(f"/proc/{ctx.pid}/comm", os.O_RDONLY | os.O_CLOEXEC)
        try:
            name = os.read(descriptor, _COMM_BYTES).decode(errors="replace").strip()
        finally:
            os.close(descriptor)
    return f"uid {ctx.uid} pid {ctx.pid} {name}".rstrip()


def _paths(operation: Operation) -> tuple[str, ...]:
    return (operation.source, operation.target) if isinstance(operation, Rename) else (operation.path,)
