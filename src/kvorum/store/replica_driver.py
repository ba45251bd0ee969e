"""Runs this node's replica of the store in an event loop, and does the replica's I/O.

The replica is a pure state machine (``protocol.replica``). It takes an event and returns *effects*, such as a
record to write or a message to send. This driver writes the records to disk (``disk``), and sends the
messages to the other nodes (``group``).
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

import kvorum
from kvorum.core.errors import NoQuorum, OutcomeUnknown
from kvorum.store.api import Expect, Operation, check_value
from kvorum.store.disk.database import load
from kvorum.store.disk.disk import Disk
from kvorum.store.group.group import Group, LocalGroup
from kvorum.store.names import check_operations
from kvorum.store.protocol.events import (
    Adopt,
    Answer,
    BallotChanged,
    Cancel,
    Changed,
    Claim,
    Clock,
    DiskFailed,
    DiskRefused,
    DiskSynced,
    Effect,
    Event,
    LeaseTaken,
    Leave,
    Left,
    Moved,
    Multicast,
    Note,
    Outcome,
    Persist,
    Published,
    PublishLocal,
    Rejoin,
    Request,
    RequestOverdue,
    SendDatagram,
    SetPeers,
    StartTimer,
    Status,
    StatusChanged,
    TimerExpired,
    Withdraw,
)
from kvorum.store.protocol.messages import Ballot, Lease
from kvorum.store.protocol.replica import Replica
from kvorum.store.protocol.wire import Wire
from kvorum.store.published_values import PublishedValues
from kvorum.store.tree import Tree, TreeConflict

log = logging.getLogger(__name__)


CLOCK_SECONDS = 0.5
"""Seconds between two ``Clock`` events."""

OVERDUE_SECONDS = 0.05
"""How long a request may stay unanswered before it counts as overdue, in seconds.

The replica then resends the messages for that request, because a datagram may have been lost.
"""

ListenerEvent = Changed | StatusChanged | Published | LeaseTaken | DiskSynced
"""The events that listeners receive. ``DiskSynced`` means that all changes reported so far are on this node's
disk.
"""


class ReplicaDriver:
    """Runs this node's replica of the store.

    The method ``run`` keeps the replica connected to the other nodes. Call all methods from the event loop's
    thread.
    """

    def __init__(self, database: Path, group: Group, *, node: str, nodeid: int, ballot: Ballot) -> None:
        stored = load(database)
        if set(stored.view.members) == {0} and nodeid:
            # A standalone node has become the first node of a new cluster. It keeps its history.
            stored.view = replace(stored.view, members={nodeid: node})
        elif not nodeid and list(stored.view.members.values()) == [node]:
            # The only node of a cluster has become a standalone node.
            stored.view = replace(stored.view, members={0: node})
        self.node = node
        self.database = database
        self.nodeid = nodeid
        self.started = time.time()
        origin = f"{node}/{secrets.token_hex(8)}"
        self._replica = Replica(nodeid, node, origin, stored, ballot, wire=Wire(kvorum.__version__))
        self._group = group
        self._disk = Disk(database, self._on_disk_synced, self._on_disk_failed, self._on_disk_refused)
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[int, asyncio.Future[int]] = {}
        self._last_request_id = 0
        self._watching_overdue = False
        self._listeners: list[Callable[[ListenerEvent], None]] = []
        self._stopping = False
        self.values = PublishedValues()
        self._own_values = PublishedValues()
        """The newest values that this node has published, kept so that they can be sent to new members.

        ``values`` can lag behind, because a value appears there only after its multicast has come back to
        this node.
        """
        self._disk_error = ""
        self._clock_sent_at = 0.0
        self._next_tick: asyncio.TimerHandle | None = None
        self._is_resting = False
        self._sync_barrier: Callable[[Callable[[], None]], None] | None = None

    @property
    def tree(self) -> Tree:
        """The configuration. Do not change it."""
        return self._replica.tree

    @property
    def version(self) -> int:
        """The version of the last change."""
        return self._replica.version

    @property
    def root(self) -> bytes:
        """The checksum of the whole tree. Equal checksums mean equal trees."""
        return self._replica.root

    @property
    def status(self) -> Status:
        """Whether this node may write, and the reason if not."""
        return self._replica.status

    def listen(self, listener: Callable[[ListenerEvent], None]) -> Callable[[], None]:
        """Call ``listener`` whenever a ``ListenerEvent`` occurs, such as a change or a new status.

        Returns a function that removes the listener.
        """
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    def set_sync_barrier(self, barrier: Callable[[Callable[[], None]], None] | None) -> None:
        """Make this node acknowledge a change only after the change is visible in its /etc/pve.

        After each disk sync, this driver calls ``barrier(done)``. ``barrier`` must call ``done()`` once the
        synced changes are visible, or after a short timeout. The module ``fuse.kernel_cache`` provides such a
        function.
        """
        self._sync_barrier = barrier

    def set_ballot(self, ballot: Ballot) -> None:
        """Set the votes that this node knows of."""
        self.feed(BallotChanged(ballot))

    def adopt(self, *, without_quorum: bool) -> None:
        """Let this partition continue with its own data, without the missing nodes.

        An administrator requests this with ``pvecm adopt``, which declares the missing nodes lost.
        """
        log.warning(
            "an administrator allowed this partition to continue without the missing nodes (pvecm adopt)"
        )
        self.feed(Adopt(without_quorum))

    def listen_at(self, address: str) -> None:
        """Receive datagrams at ``address``, the address of this node's first link in corosync.conf.

        A new address makes the node rejoin the group, so that the other nodes learn the address.
        """
        if self._group.listen_at(address):
            reason = f"the address of this node is now {address}, so it is joining its group again"
            self._loop.call_soon(self.feed, Moved(reason))

    async def run(self) -> None:
        """Keep this node in the store's process group until the task is cancelled.

        On cancellation, the node leaves the group, writes the queued records and closes the database.
        """
        self._tick()
        try:
            await self._group.run(self.feed)
        finally:
            # Don't tell the clients that this node leaves the group. They keep their last status, so their
            # writes don't fail but wait until the store has restarted.
            self._stopping = True
            self.feed(Left("the store is stopping"))
            if self._next_tick is not None:
                self._next_tick.cancel()
            for future in self._waiting.values():
                if not future.done():
                    future.set_exception(
                        OutcomeUnknown(
                            "the store stopped; check whether the change took effect before you try again"
                        )
                    )
            await asyncio.shield(self._disk.close())

    async def transact(
        self, operations: Sequence[Operation], expect: Sequence[Expect], who: str, timeout: float
    ) -> int:
        """Apply the operations as one atomic change. ``Store.transact`` describes the result and errors."""
        check_operations(operations)
        if self._disk_error:
            raise NoQuorum(self._disk_error)
        self._last_request_id += 1
        request_id = self._last_request_id
        future: asyncio.Future[int] = self._loop.create_future()
        self._waiting[request_id] = future
        deadline = self._loop.call_later(timeout, self.feed, Cancel(request_id))
        if not self._watching_overdue:
            self._watching_overdue = True
            self._loop.call_later(OVERDUE_SECONDS, self._watch_oldest, request_id, OVERDUE_SECONDS)
        try:
            self.feed(Request(request_id, tuple(operations), tuple(expect), who, time.time()))
            return await future
        finally:
            deadline.cancel()
            del self._waiting[request_id]

    def _watch_oldest(self, oldest: int, seconds: float) -> None:
        """Check for an overdue request, tell the replica if there is one, and schedule the next check.

        ``oldest`` is the id of the request that was first in line ``seconds`` ago.
        """
        waiting = next(iter(self._waiting), None)
        if waiting is None:
            self._watching_overdue = False
            return
        if waiting == oldest:
            self.feed(RequestOverdue())
            seconds *= 2  # back off while the same request stays unanswered
        else:
            seconds = OVERDUE_SECONDS
        self._loop.call_later(seconds, self._watch_oldest, waiting, seconds)

    async def settle(self) -> None:
        """Wait until the database has every change that this node has seen.

        Call this before reading the history of files from the database.
        """
        await self._disk.settle()

    async def claim(self, name: str, owner: str, seconds: float) -> float:
        """Acquire or renew a lease (see ``Store.hold``). If ``seconds`` is 0, release the lease."""
        asked_at = time.clock_gettime(time.CLOCK_BOOTTIME)
        self._last_request_id += 1
        request_id = self._last_request_id
        future: asyncio.Future[int] = self._loop.create_future()
        self._waiting[request_id] = future
        try:
            self.feed(Claim(request_id, name, owner, seconds))
            await future
            return asked_at + seconds
        finally:
            del self._waiting[request_id]

    def leases(self) -> tuple[Lease, ...]:
        """Returns all leases that this node knows."""
        return self._replica.leases.leases

    def publish(self, key: str, value: bytes, ttl: float) -> None:
        """Publish a value to all nodes. Raises ``KvorumError`` if it is larger than 32 KiB."""
        check_value(key, value)
        self._own_values.add(self.node, key, value, ttl)
        self.feed(PublishLocal(key, value, ttl))

    def feed(self, event: Event) -> None:
        """Pass an event to the replica.

        If the replica has had no ``Clock`` event for ``CLOCK_SECONDS``, it gets a ``Clock`` event first.
        """
        if self._is_resting:
            self._tick()
        elif time.clock_gettime(time.CLOCK_BOOTTIME) - self._clock_sent_at >= CLOCK_SECONDS:
            self._send_clock()
        self._step(event)

    def _tick(self) -> None:
        """Let the replica notice a freeze or a slow disk. An idle store without a cluster needs neither."""
        may_rest = isinstance(self._group, LocalGroup) and not self._is_resting
        self._send_clock()
        self._is_resting = may_rest and self._replica.is_synced
        self._next_tick = None if self._is_resting else self._loop.call_later(CLOCK_SECONDS, self._tick)

    def _send_clock(self) -> None:
        has_rested, self._is_resting = self._is_resting, False
        self._clock_sent_at = time.clock_gettime(time.CLOCK_BOOTTIME)
        self._step(Clock(self._clock_sent_at, time.time(), has_rested))

    def _step(self, event: Event) -> None:
        """Pass an event to the replica, and carry out the effects that the replica returns.

        Datagrams and disk writes start first. The other effects follow in order. ``Replica`` permits this
        reordering.
        """
        old_members = self._replica.status.members
        effects = self._replica.step(event)
        for effect in effects:
            if isinstance(effect, SendDatagram):
                self._group.send_datagram(effect.to, effect.frame)
            elif isinstance(effect, Persist):
                self._disk.write(effect.record)
        self._disk.flush()
        self._carry_out(effects, old_members)

    def _carry_out(self, effects: Sequence[Effect], old_members: frozenset[int]) -> None:
        """Carry out the effects that the replica has returned for an event, except datagrams and disk writes.

        ``old_members`` contains the ids of the nodes that were in the store's group before that event.
        """
        for effect in effects:
            match effect:  # as in the replica's ``step``, the frequent cases come first
                case Persist() | SendDatagram():
                    pass
                case Changed():
                    self._notify_listeners(effect)
                case Answer():
                    self._answer(effect)
                case Multicast():
                    self._group.multicast(effect.frames)
                case StartTimer(number, seconds):
                    self._loop.call_later(seconds, self.feed, TimerExpired(number))
                case SetPeers() | Leave() | Withdraw() | Rejoin():
                    self._apply_group_effect(effect)
                case Note(text):
                    log.warning("%s", text)
                case Published(node, key, value, ttl):
                    self.values.add(node, key, value, ttl)
                    self._notify_listeners(effect)
                case StatusChanged(status):
                    self._on_status(status, old_members)
                    self._notify_listeners(effect)
                case LeaseTaken():
                    self._notify_listeners(effect)

    def _on_status(self, status: Status, old_members: frozenset[int]) -> None:
        refusing = not (status.writable or status.changing)
        log.log(logging.WARNING if refusing else logging.INFO, "store: %s", status.reason or "writable")
        if status.members - old_members:
            self._loop.call_soon(self._publish_again)

    def _apply_group_effect(self, effect: SetPeers | Leave | Withdraw | Rejoin) -> None:
        match effect:
            case SetPeers(endpoints):
                self._group.set_peers(endpoints)
            case Leave(reason):
                log.error("%s", reason)
                self._loop.call_soon(self._group.leave, reason)
            case Withdraw():  # the reason is logged with the new status
                self._group.withdraw()
            case Rejoin():
                log.info("the store is joining its group again")
                self._group.rejoin()

    def _notify_listeners(self, event: ListenerEvent) -> None:
        if self._stopping:
            return
        for listener in list(self._listeners):
            listener(event)

    def _answer(self, answer: Answer) -> None:
        future = self._waiting.get(answer.id)
        if future is None or future.done():
            return
        match answer.outcome:
            case Outcome.DONE:
                future.set_result(answer.version)
            case Outcome.CONFLICT:
                future.set_exception(TreeConflict(answer.errno, answer.text))
            case Outcome.NO_QUORUM:
                future.set_exception(NoQuorum(answer.text))
            case Outcome.UNKNOWN:
                future.set_exception(OutcomeUnknown(answer.text))

    def _publish_again(self) -> None:
        """Publish this node's values again for new members, which do not have them."""
        for (_, key), (value, ttl) in self._own_values.current().items():
            self.feed(PublishLocal(key, value, ttl))

    def _on_disk_synced(self, serial: int) -> None:
        if self._sync_barrier is None:
            self._report_synced(serial)
        else:
            self._sync_barrier(lambda: self._report_synced(serial))

    def _report_synced(self, serial: int) -> None:
        synced = DiskSynced(serial)
        self.feed(synced)
        self._notify_listeners(synced)

    def _on_disk_refused(self, reason: str) -> None:
        self.feed(DiskRefused(reason))

    def _on_disk_failed(self, reason: str) -> None:
        log.error("%s; this node is now read-only. Repair the disk, then restart pve-cluster", reason)
        self._disk_error = reason
        self.feed(DiskFailed(reason))
        self._group.leave(reason)
