"""Sets up the cluster's services, applies corosync.conf, and finishes interrupted changes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import asdict
from functools import partial

from kvorum.api.access import Authentication
from kvorum.api.wiring import Base
from kvorum.cluster.borrowed_votes import BorrowedVotes
from kvorum.cluster.config.followed import wait_until_applied
from kvorum.cluster.config.local_corosync import running_version
from kvorum.cluster.config.sync import CorosyncConfiguration
from kvorum.cluster.join.create_join import Cluster, cluster_on, recover
from kvorum.cluster.join.withdrawal import Withdrawal
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.cluster.leave.returned import watch_for_removal
from kvorum.cluster.leave.steps import recover_leave
from kvorum.cluster.links.changer import Relinker
from kvorum.cluster.qdevice.changer import Changer
from kvorum.cluster.qdevice.corosync import CorosyncVote
from kvorum.cluster.qdevice.follower import DeviceFollower
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.cluster.qdevice.vote import VoteWatch
from kvorum.cluster.rename.local import LocalName
from kvorum.cluster.rename.restart_daemon import restart_daemon
from kvorum.cluster.rename.steps import Renaming, recover_rename
from kvorum.cluster.saga import Journal, SequenceFailed
from kvorum.cluster.votes import set_aside_files
from kvorum.cluster.votes.forced_quorum import forget_returned_nodes
from kvorum.cluster.watch.watcher import Watcher
from kvorum.core import clock, reconciler
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Reconciler
from kvorum.core.recovery import DaemonLog, Finisher, Pending
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.storage.claims import Claimants, Holder
from kvorum.store import Store
from kvorum.store.cluster_files import ClusterFiles

RENEW_EVERY_S = 43_200.0
RETRY_S = 10.0
"""Seconds until the next attempt to finish an interrupted change."""
_logger = logging.getLogger(__name__)


def set_up(base: Base) -> None:
    """Create the services that change this node's membership, its links and its votes."""
    store, paths, peers = base.store, base.paths, base.peers
    base.get(Claimants).add(Holder.FORMER, set_aside_files.SetAsideClaims(store, paths.database))
    find = partial(set_aside_files.find_problems, store, paths.database)
    base.checks.add("set-aside", find, on=[store.watch_membership])
    second_runs = set_aside_files.second_runs(base.get(GuestManager), base.tasks, paths.database)
    base.run("second runs", reconciler.running(second_runs))

    device = base.add(LocalDevice, LocalDevice(paths))
    cluster = cluster_on(store, paths, base.get(ClusterFiles), base.get(Authentication).keep_root_logout)
    base.add(Cluster, cluster)
    follower = CorosyncConfiguration.of(cluster, peers, lambda reason: base.warn(f"corosync.conf: {reason}"))
    work = running(
        cluster,
        base.add(CorosyncConfiguration, follower),
        base.add(DeviceFollower, DeviceFollower(store, device, running_version)),
        Watcher(store, base.warn),
        base.add(BorrowedVotes, BorrowedVotes(store.node, paths, device)),
    )
    base.run("cluster", work)

    applied = partial(wait_until_applied, store)
    changer = Changer(store, peers, Journal(paths.state / "qdevice-change.json"), CorosyncVote(applied))
    relinker = base.add(Relinker, Relinker(store, peers, applied))
    renaming = base.add(Renaming, Renaming(cluster, LocalName(paths, cluster.host), peers))
    base.recovery.add(
        device_finisher(base.add(Changer, changer)), relinker.finisher(DaemonLog().warn), finisher(renaming)
    )


@asynccontextmanager
async def running(
    cluster: Cluster,
    follower: CorosyncConfiguration,
    qdevice: DeviceFollower,
    watcher: Watcher,
    votes: BorrowedVotes,
) -> AsyncIterator[None]:
    """Run the background work of ``kvorum.cluster`` while the context is open."""
    work = (
        follower.follow(),
        watch_for_removal(cluster),
        renew(cluster.store, cluster.paths),
        qdevice.follow(),
        VoteWatch(cluster.store).reconciler.run(),
        watcher.watch(),
        votes.reconciler.run(),
        forget_returned_nodes(cluster.store),
    )
    async with cancelled_on_exit(*map(asyncio.create_task, work)):
        yield


def finisher(renaming: Renaming) -> Finisher:
    """Returns the finisher for a create, join, leave or rename."""
    cluster = renaming.cluster

    async def finish_changes(task_log: object) -> None:
        if await finish(cluster, renaming):
            cluster.change_ended.set()

    async def pending_changes() -> list[Pending]:
        pending = await _unfinished(cluster.journal, cluster.change_lock, "the cluster change '{}'")
        return pending + [
            Pending(f"{withdrawal.host} has not been told yet that this node's join failed")
            for withdrawal in await asyncio.to_thread(cluster.withdrawals.read)
        ]

    return Finisher(
        "changes of the cluster", finish_changes, pending_changes, cluster.change_ended,
        needs_quorum=False, retry_s=RETRY_S,
    )  # fmt: skip


def device_finisher(changer: Changer) -> Finisher:
    """Returns the finisher for the setup and the removal of the QDevice."""
    return Finisher(
        "change of the QDevice",
        lambda task_log: finish_device(changer),
        lambda: _unfinished(changer.journal, changer.change_lock, "the {} of the QDevice"),
        changer.change_ended,
    )


async def _unfinished(journal: Journal, change_lock: asyncio.Lock, subject: str) -> list[Pending]:
    """Describe the plan in ``journal``, unless it is running. ``{}`` in ``subject`` stands for its kind."""
    plan = await asyncio.to_thread(journal.load)
    if plan is None or change_lock.locked():
        return []
    return [Pending(f"{subject.format(plan[0])} was not completed")]


def _warn(line: str) -> None:
    _logger.warning("%s", line)


async def finish(cluster: Cluster, renaming: Renaming) -> bool:
    """Finish or undo an interrupted create, join, leave or rename. Returns whether another attempt is needed.

    Also withdraws failed joins, because the cluster may still list this node.
    """
    async with cluster.change_lock:
        try:
            await recover_leave(cluster, _warn)
            await recover(cluster, _warn)
            if await recover_rename(renaming, _warn):
                restart_daemon(0.0, cluster.change_lock)
        except (KvorumError, OSError) as error:
            _logger.error("%s", error)
    withdrawals_pending = await _send_pending_withdrawals(cluster, _warn)
    try:
        return cluster.journal.load() is not None or withdrawals_pending
    except KvorumError:
        return withdrawals_pending  # an admin has to look at the unreadable journal


async def _send_pending_withdrawals(cluster: Cluster, log: Callable[[str], None]) -> bool:
    """Ask each cluster that this node failed to join to remove this node again.

    Returns whether such a request (a withdrawal) is still pending. Sending stops when this node begins a
    cluster change, such as a new join. Otherwise, an old withdrawal could cancel that join.
    """
    cluster.change_started.clear()
    sending = asyncio.ensure_future(cluster.withdrawals.send_pending(_send_withdrawal, log))
    change_begun = asyncio.ensure_future(cluster.change_started.wait())
    try:
        await asyncio.wait([sending, change_begun], return_when=asyncio.FIRST_COMPLETED)
        return sending.result() if sending.done() else True
    finally:
        sending.cancel()
        change_begun.cancel()


async def _send_withdrawal(withdrawal: Withdrawal) -> None:
    from kvorum.cluster.join.peer import JournaledPeer  # loads aiohttp, which is rarely needed

    await JournaledPeer(withdrawal.node, asdict(withdrawal)).withdraw()


async def renew(store: Store, paths: Paths) -> None:
    """Renew this node's certificate 30 days before it expires, or at once when the node's address changes."""

    def cluster_and_address() -> tuple[str, str]:
        return store.membership.cluster or "", store.membership.address_of(store.node)

    previous, due = cluster_and_address(), clock.now() + RENEW_EVERY_S

    async def step() -> float | None:
        nonlocal previous, due
        if all(current := cluster_and_address()):
            # Only a new address within the same cluster counts. A create or join makes its own certificate.
            if all(previous) and previous[0] == current[0] and previous[1] != current[1]:
                due = clock.now()
            previous = current
        if clock.now() >= due:
            if not store.membership.quorate:
                return None
            await ensure_node_files(store, paths)
            due = clock.now() + RENEW_EVERY_S
        return due - clock.now()

    await Reconciler(
        "renewal of this node's certificate", step, on=[store.watch_membership], retry_s=RENEW_EVERY_S
    ).run()


async def finish_device(changer: Changer) -> None:
    """Finish or undo an interrupted change of the QDevice. Raises ``KvorumError`` if it must be retried."""
    from kvorum.cluster.qdevice.recovery import recover as recover_device

    try:
        await recover_device(changer, _warn)
    except SequenceFailed as error:  # the change was undone, so nothing is left to do
        _logger.error("%s", error)
