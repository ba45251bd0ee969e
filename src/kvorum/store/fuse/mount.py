"""Keeps /etc/pve mounted for as long as the store runs."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pyfuse3
import pyfuse3.asyncio

from kvorum.core import programs
from kvorum.core.errors import KvorumError
from kvorum.core.programs import PIPE, BlockingProcess, Ending
from kvorum.store.fuse import abort, mount_point
from kvorum.store.fuse.filesystem import Filesystem
from kvorum.store.group.membership import MembershipSource
from kvorum.store.replica_driver import ReplicaDriver
from kvorum.store.tuning.fuse_workers import FuseWorkers

log = logging.getLogger(__name__)

_END_DEADLINE_S = 10.0


@contextlib.asynccontextmanager
async def mounted(
    driver: ReplicaDriver, membership: MembershipSource, path: Path, *, guarded: bool = False
) -> AsyncIterator[None]:
    """Mount the store at ``path`` while the context is open. A process can have only one mount.

    With ``guarded``, the mount point is protected against writes whenever the store is not mounted. Raises
    ``KvorumError`` if the store can't be mounted.

    If someone else unmounts the file system, this process sends itself SIGTERM. Leaving the context then
    raises ``KvorumError``, so that systemd restarts the daemon.
    """
    await _remove_stale_mounts(path)
    if guarded:
        await asyncio.to_thread(mount_point.guard, path, driver.database.parent)
    else:
        await asyncio.to_thread(path.mkdir, parents=True, exist_ok=True)
    pyfuse3.asyncio.enable()
    FuseWorkers().install()
    closing = lost = False

    def on_mount_lost() -> None:
        nonlocal lost
        if not closing and not lost:
            lost = True
            os.kill(os.getpid(), signal.SIGTERM)

    def abort_requests() -> None:
        abort.end_requests(str(path))
        on_mount_lost()  # don't wait for the task below: it never ends if a request's handler hangs

    filesystem = Filesystem(driver, membership, abort_requests)
    options = {*pyfuse3.default_options, "fsname=kvorum", "default_permissions", "allow_other"}
    if os.getuid() != 0:
        options.discard("allow_other")
    try:
        pyfuse3.init(filesystem, str(path), options)
    except RuntimeError as error:
        filesystem.close()
        raise KvorumError(
            f"can't mount '{path}': {error}; check that /dev/fuse exists and that pve-cluster runs as root"
        ) from error
    task = asyncio.get_running_loop().create_task(pyfuse3.main())
    task.add_done_callback(lambda _: on_mount_lost())
    with _abort_on_death(path):
        try:
            yield
        finally:
            closing = True
            await filesystem.finish()
            pyfuse3.terminate()  # let current requests finish: an answer after the close would crash
            done, _ = await asyncio.wait({task}, timeout=_END_DEADLINE_S)
            filesystem.close()
            if done:
                pyfuse3.close(unmount=True)
            else:
                log.error("requests on '%s' did not end within %g s; aborting them", path, _END_DEADLINE_S)
                await asyncio.to_thread(abort.end_requests, str(path))
                await _detach(path)
    if lost:
        await _remove_stale_mounts(path)  # libfuse does not remove a mount whose connection has ended
        raise KvorumError(f"'{path}' was unmounted while the store was running; restart pve-cluster")


def _abort_on_death(path: Path) -> BlockingProcess:
    """Run ``abort.py`` as a helper process while the context is open.

    If the store's daemon dies, the helper aborts all pending FUSE requests.
    """
    command = programs.script(abort.__file__, str(path))
    return BlockingProcess(command, stdin=PIPE, stdout=None, ending=Ending(None, _END_DEADLINE_S))


async def _remove_stale_mounts(path: Path) -> None:
    """Remove the stale mounts that killed daemons have left at ``path``. Accessing them gives ENOTCONN.

    The mounts are looked up in mountinfo, because the kernel may answer ``stat`` from its cache.
    """
    for _ in range(await asyncio.to_thread(_count_mounts, path)):
        await _detach(path)


def _count_mounts(path: Path) -> int:
    """Returns how many FUSE mounts are at ``path`` (proc_pid_mountinfo(5)). This call blocks."""
    count = 0
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        mount, _, kind = line.partition(" - ")
        count += mount.split()[4] == str(path) and kind.startswith("fuse")
    return count


async def _detach(path: Path) -> None:
    await programs.run(["umount", "-l", path], _END_DEADLINE_S, stderr=None)
