"""Runs the store as the daemon pve-cluster (``python -m kvorum.store.daemon``), or inside ``kvorum serve``.

Without corosync.conf, the store works alone and always has quorum. With corosync.conf, it connects to the
stores of the other nodes through Corosync. The daemon opens its socket, mounts /etc/pve, and then reports
READY to systemd. ``--no-fuse`` skips the mount.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import fcntl
import logging
import os
import signal
import socket
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, AsyncExitStack
from pathlib import Path

from msgspec.structs import replace

from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.journal import log_to_stderr
from kvorum.core.paths import Paths
from kvorum.core.systemd import feed_systemd_watchdog, notify
from kvorum.store.api import MakeDirectory, Member
from kvorum.store.disk.folder import TEMPORARY_ERRORS
from kvorum.store.group.group import Group, LocalGroup
from kvorum.store.group.membership import MembershipSource, read_nodes
from kvorum.store.ipc.server import Server
from kvorum.store.protocol.messages import Ballot
from kvorum.store.rename_marker import RENAMING, listed_name
from kvorum.store.replica_driver import ReplicaDriver
from kvorum.store.tuning.without_trio import without_trio

log = logging.getLogger(__name__)


@contextlib.asynccontextmanager
async def running_store(
    paths: Paths,
    *,
    node: str,
    fuse: bool,
    corosync: bool,
    in_namespace: Callable[[], AbstractContextManager[None]] = contextlib.nullcontext,
) -> AsyncIterator[ReplicaDriver]:
    """Run the store's replica and socket during the ``with`` block. ``fuse`` also mounts the file system.

    With ``corosync``, the store joins the cluster, using the node id from corosync.conf. The store connects
    to Corosync inside ``with in_namespace()``, so that tests can choose the network namespace.

    Raises ``KvorumError`` if another store uses the database, or if corosync.conf does not list this node.
    """
    config = paths.corosync / "corosync.conf" if corosync else None
    async with AsyncExitStack() as stack:
        stack.callback(os.close, _lock(paths.database))
        nodeid, ballot = 0, Ballot()
        group: Group = LocalGroup()
        if config is not None:
            from kvorum.store.group.corosync import CorosyncGroup
            from kvorum.store.group.qdevice_settling import settle_seconds

            member, ballot = _find_member(config, node), Ballot(votes=0, expected=1)
            nodeid = member.nodeid
            group = CorosyncGroup(
                lambda ballot: on_ballot(ballot),
                nodeid=nodeid,
                address=member.address,
                settle_seconds=lambda confirmed: settle_seconds(config, confirmed),
                settled_file=paths.run / "qdevice-settled",
                in_namespace=in_namespace,
            )
        driver = ReplicaDriver(paths.database, group, node=node, nodeid=nodeid, ballot=ballot)
        membership = MembershipSource(config, node, paths.removal_marker)
        server = Server(driver, membership, paths.store_socket)

        def on_ballot(ballot: Ballot) -> None:
            votes = membership.configured_votes()
            borrowed = max(0, ballot.votes - votes.get(nodeid, ballot.votes))
            driver.set_ballot(replace(ballot, configured=sum(votes.values()), borrowed=borrowed))
            server.refresh()

        await stack.enter_async_context(server.running())
        replica_task = asyncio.get_running_loop().create_task(driver.run())
        stack.push_async_callback(_cancel_and_wait, replica_task)
        # If the replica fails, the whole store must stop, or it would keep reporting an outdated status.
        # ``_cancel_and_wait`` then raises the replica's error.
        stack.enter_context(_interrupted_by_end_of(replica_task))
        mkdir_task = asyncio.get_running_loop().create_task(_create_node_directories(driver))
        stack.push_async_callback(_cancel_and_wait, mkdir_task)
        if fuse:
            with without_trio():
                from kvorum.store.fuse.mount import mounted

            guarded = paths == Paths.system()  # an immutable folder would break the clean-up after a test
            await stack.enter_async_context(mounted(driver, membership, paths.etc_pve, guarded=guarded))
        yield driver


async def run_store(paths: Paths, *, node: str, fuse: bool, corosync: bool) -> None:
    """Run the store until cancelled. Then unmount it, leave Corosync's group, and close the database."""
    async with running_store(paths, node=node, fuse=fuse, corosync=corosync):
        await asyncio.get_running_loop().create_future()


async def _create_node_directories(driver: ReplicaDriver) -> None:
    """Create this node's directories as soon as the store is writable."""
    directories = ("priv/lock", *(f"nodes/{driver.node}/{part}" for part in ("qemu-server", "lxc", "priv")))
    while True:
        await _wait_writable(driver)
        missing = [MakeDirectory(path) for path in directories if not driver.tree.is_directory(path)]
        if not missing:
            return
        try:
            await driver.transact(missing, (), "pve-cluster", 20.0)
        except (Conflict, NoQuorum, OutcomeUnknown) as error:
            log.info("can't create the directories of this node yet: %s", error)


@contextlib.contextmanager
def _interrupted_by_end_of(task: asyncio.Task[None]) -> Iterator[None]:
    """Interrupt the ``with`` block by cancellation if ``task`` ends."""
    owner = asyncio.current_task()
    assert owner is not None

    def interrupt(_: object) -> None:
        owner.cancel()

    task.add_done_callback(interrupt)
    try:
        yield
    finally:
        task.remove_done_callback(interrupt)


async def _cancel_and_wait(task: asyncio.Task[None]) -> None:
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


def _lock(database: Path) -> int:
    """Lock the database and return the lock's file descriptor.

    The lock prevents a second store on this node. Both stores would use the same node name.
    """
    database.parent.mkdir(parents=True, exist_ok=True)
    path = database.with_name(database.name + ".lock")
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        if error.errno not in TEMPORARY_ERRORS:
            raise KvorumError(f"can't open '{path}': {error.strerror}") from error
        # The disk is full or read-only. If the lock file does not exist yet, lock its folder instead.
        descriptor = os.open(path if path.exists() else path.parent, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(descriptor)
        raise KvorumError(
            f"another process already uses the database '{database}'; check whether pve-cluster is running"
        ) from None
    return descriptor


def _find_member(config: Path, node: str) -> Member:
    try:
        _, _, members = read_nodes(config.read_text())
    except (OSError, ValueError) as error:
        raise KvorumError(f"can't read '{config}': {error}") from error
    for member in members:
        if member.name == node:
            return member
    names = ", ".join(member.name for member in members)
    raise KvorumError(f"'{config}' does not list this node '{node}'; it lists only these nodes: {names}")


async def _main(paths: Paths, node: str, fuse: bool) -> None:
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    corosync = (paths.corosync / "corosync.conf").exists()
    if corosync:
        node = _corosync_name(paths, node)
    async with running_store(paths, node=node, fuse=fuse, corosync=corosync) as driver:
        if not corosync:
            await _wait_status_known(driver)
        notify("READY=1")
        watchdog_task = loop.create_task(feed_systemd_watchdog())
        log.info("the store is running: node %s, %s", node, "in a cluster" if corosync else "standalone")
        await stop.wait()
        notify("STOPPING=1")
        watchdog_task.cancel()


def _corosync_name(paths: Paths, node: str) -> str:
    """Returns the name under which corosync.conf lists this node.

    While the node is being renamed, this name can differ from the host name ``node``.
    """
    try:
        _, _, members = read_nodes((paths.corosync / "corosync.conf").read_text())
    except (OSError, ValueError):
        return node  # opening the store reports the error
    return listed_name(node, [member.name for member in members], paths.database.with_name(RENAMING))


async def _wait_writable(driver: ReplicaDriver) -> None:
    await _wait_until(driver, lambda: driver.status.writable)


async def _wait_status_known(driver: ReplicaDriver) -> None:
    """Wait until the store is either writable or known to be read-only."""
    await _wait_until(driver, lambda: driver.status.writable or not driver.status.changing)


async def _wait_until(driver: ReplicaDriver, condition: Callable[[], bool]) -> None:
    changed = asyncio.Event()
    unsubscribe = driver.listen(lambda _: changed.set())
    try:
        while not condition():
            await changed.wait()
            changed.clear()
    finally:
        unsubscribe()


def main() -> None:
    """Parse the command line, and run until SIGTERM."""
    parser = argparse.ArgumentParser(prog="pve-cluster", description="The replicated configuration store.")
    parser.add_argument("--root", type=Path, help="keep everything under this directory (tests)")
    parser.add_argument("--node", default=socket.gethostname().split(".")[0])
    parser.add_argument("--no-fuse", action="store_true", help="don't mount /etc/pve")
    options = parser.parse_args()
    log_to_stderr()
    # Switch threads more often than the default of 5 ms. Otherwise the event loop and the database thread
    # keep each other waiting for the GIL.
    sys.setswitchinterval(0.0005)
    paths = Paths.under(options.root) if options.root else Paths.system()
    try:
        asyncio.run(_main(paths, options.node, not options.no_fuse))
    except KvorumError as error:
        log.error("%s", error)
        raise SystemExit(1) from error


if __name__ == "__main__":
    main()
