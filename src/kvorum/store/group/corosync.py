"""Connects this node's store to a Corosync process group (CPG), and reads the votes from votequorum.

While Corosync forms a new ring (a new membership), votequorum still reports the QDevice's vote from the
previous ring. So the store counts that vote only after this node's partition has held it for a while. The
module ``qdevice_settling`` calculates this *settling time*.

With the algorithm ffsplit, the settling time is shorter if Corosync has confirmed quorum for the new ring.
When only the process group's members change, Corosync sends no confirmation, so the full time applies.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from kvorum.core import clock
from kvorum.store.corosync import CorosyncBusy, CorosyncError, CorosyncGone, Flag, Quorum, RingId, Votequorum
from kvorum.store.corosync.cpg import Address, Cpg, Departure
from kvorum.store.corosync.handle import open_with_retry
from kvorum.store.group.datagrams import PORT, DatagramTransport
from kvorum.store.protocol.events import DatagramReceived, Deliver, Event, Left, MembersChanged
from kvorum.store.protocol.messages import Ballot

log = logging.getLogger(__name__)

GROUP = "kvorum_store_v1"
_OPEN_SECONDS = 60.0
_SEND_SECONDS = 10.0
_RETRY_SECONDS = 1.0
_COUNT_SECONDS = 1.0
"""The maximum age of the vote count, in seconds. If the count is older when a message arrives, the votes are
recounted.

Recounts are needed because votequorum reports only when quorum is gained or lost. If the nodes have a
majority without the QDevice, its vote does not affect quorum. That vote can then come or go unreported.

Recounts are triggered by messages and not by a timer, because querying the votes blocks if Corosync hangs.
"""


class CorosyncGroup:
    """A member of Corosync's group ``kvorum_store_v1``. It reconnects when corosync restarts."""

    def __init__(
        self,
        on_ballot: Callable[[Ballot], None],
        *,
        nodeid: int,
        address: str,
        settle_seconds: Callable[[bool], float],
        settled_file: Path | None = None,
        in_namespace: Callable[[], AbstractContextManager[None]] = contextlib.nullcontext,
    ) -> None:
        """Prepare the connection to Corosync. ``run`` opens it.

        - This node receives datagrams at ``address``, which is its address on the first Corosync link.
          ``listen_at`` can change the address.
        - ``settle_seconds(confirmed)`` returns the settling time: how long this node must have the QDevice's
          vote before counting it. ``confirmed`` is true if Corosync has confirmed the vote for the current
          ring.
        - ``settled_file`` is a file in /run. It records that the settling time has passed, so that a
          restarted store need not wait again.
        - ``in_namespace`` returns a context manager in which all connections are opened. Tests use it to
          enter a network namespace.
        """
        self._on_ballot = on_ballot
        self._settle_seconds = settle_seconds
        self._in_namespace = in_namespace
        self._address = address
        self._datagrams = DatagramTransport(nodeid, self._on_datagram)
        self._queue: deque[bytes] = deque()
        self._queue_filled = asyncio.Event()
        self._cpg: Cpg | None = None
        self._votes: Votequorum | None = None
        self._handler: Callable[[Event], None] | None = None
        self._ring: tuple[int, int] | None = None
        self._quorate_ring: tuple[int, int] | None = None
        """The id of the ring (Corosync's membership) that has a confirmed quorum, or ``None``.

        Corosync confirms quorum only after it knows the ring's members and votes.
        """
        self._members: tuple[Address, ...] = ()
        self._session_ended: asyncio.Future[None] | None = None
        self._settling_timer: asyncio.TimerHandle | None = None
        self._settled_file = settled_file
        self._settled_before = ""
        """The membership in which the QDevice's vote already counted before the store's restart.

        The value comes from ``_membership_key``. The store normally waits for a while before it counts the
        QDevice's vote. It skips this wait if the membership is still the same and Corosync has confirmed its
        quorum.
        """
        if settled_file is not None and settled_file.exists():
            self._settled_before = settled_file.read_text()
        self._ballot = Ballot(votes=0, expected=1)
        self._counted_at = 0.0
        self._leave_reason = ""
        self._withdrawn = False
        """Whether this node has left the group with ``withdraw``. If so, it drops the group's events."""
        self._may_join = asyncio.Event()
        self._may_join.set()

    async def run(self, handler: Callable[[Event], None]) -> None:
        self._handler = handler
        self._listen()
        try:
            while not self._leave_reason:
                try:
                    await self._session()
                except CorosyncError as error:
                    handler(Left(f"no quorum: {error}"))
                    await _after_failure(error)
            handler(Left(self._leave_reason))
            await asyncio.get_running_loop().create_future()
        finally:
            self._datagrams.close()

    def multicast(self, frames: tuple[bytes, ...]) -> None:
        if self._cpg is None or self._withdrawn:
            return
        self._queue.extend(frames)
        if len(self._queue) == len(frames):
            self._send_now()
        if self._queue:
            self._queue_filled.set()

    def send_datagram(self, receivers: tuple[int, ...], frame: bytes) -> None:
        if not self._withdrawn:
            self._datagrams.send(receivers, frame)

    def set_peers(self, peers: Mapping[int, bytes]) -> None:
        self._datagrams.set_peers(peers)

    def listen_at(self, address: str) -> bool:
        if not address or address == self._address:
            return False
        self._address = address
        self._datagrams.close()
        self._listen()
        return True

    def withdraw(self) -> None:
        self._withdrawn = True
        self._may_join.clear()
        self._queue.clear()
        if self._session_ended is not None and not self._session_ended.done():
            self._session_ended.set_result(None)

    def rejoin(self) -> None:
        self._may_join.set()

    def leave(self, reason: str) -> None:
        self._leave_reason = reason
        self._may_join.set()
        if self._session_ended is not None and not self._session_ended.done():
            self._session_ended.set_result(None)

    def _listen(self) -> None:
        try:
            with self._in_namespace():
                self._datagrams.open(self._address)
        except OSError as error:
            log.warning(
                "other nodes can't send datagrams to this node at '%s' (UDP %d), so its changes take "
                "longer: %s",
                self._address,
                PORT,
                error,
            )

    async def _session(self) -> None:
        """Connect to Corosync and join the group. Stay until the connection is lost or this node leaves."""
        await self._may_join.wait()
        if self._leave_reason:  # the wait was ended by ``leave``, not by ``rejoin``
            return
        self._withdrawn = False
        loop = asyncio.get_running_loop()
        self._session_ended = loop.create_future()
        ended = self._session_ended
        self._ring, self._quorate_ring, self._members = None, None, ()
        self._queue.clear()

        def on_lost(error: CorosyncError) -> None:
            if not ended.done():
                ended.set_exception(error)

        with ExitStack() as stack:
            votes = stack.enter_context(await open_with_retry(self._open_votes, timeout=_OPEN_SECONDS))
            quorum = stack.enter_context(await open_with_retry(self._open_quorum, timeout=_OPEN_SECONDS))
            cpg = stack.enter_context(await open_with_retry(self._open_cpg, timeout=_OPEN_SECONDS))
            stack.callback(self._clear_session)
            self._votes, self._cpg = votes, cpg
            votes.attach(on_lost)
            quorum.attach(on_lost)
            cpg.attach(on_lost)
            votes.track()
            quorum.track()
            self._count_votes()
            sender = loop.create_task(self._sender(cpg, on_lost))
            stack.callback(sender.cancel)
            await cpg.join(GROUP)
            try:
                await ended
            finally:
                if not cpg.closed:
                    with contextlib.suppress(CorosyncError):
                        await asyncio.shield(cpg.leave(GROUP, timeout=1.0))

    def _open_votes(self) -> Votequorum:
        with self._in_namespace():
            return Votequorum(self._count_votes)

    def _open_quorum(self) -> Quorum:
        with self._in_namespace():
            return Quorum(on_quorum_change=self._on_quorum_change)

    def _open_cpg(self) -> Cpg:
        with self._in_namespace():
            return Cpg(
                on_message=self._on_deliver,
                on_group_change=self._on_group_change,
                on_totem_change=self._on_ring_change,
            )

    def _clear_session(self) -> None:
        self._votes, self._cpg = None, None
        self._queue.clear()
        if self._settling_timer is not None:
            self._settling_timer.cancel()

    # Sending

    def _send_now(self) -> None:
        """Send as many queued frames as Corosync accepts without blocking. ``_sender`` sends the rest."""
        try:
            while self._queue and self._cpg is not None:
                self._cpg.send_now(self._queue[0])
                self._queue.popleft()
        except CorosyncError as error:
            if not isinstance(error, CorosyncBusy):
                log.debug("can't send a message through Corosync now; it stays in the queue: %s", error)

    async def _sender(self, cpg: Cpg, on_lost: Callable[[CorosyncError], None]) -> None:
        try:
            while True:  # own loop: sends a queue
                await self._queue_filled.wait()
                self._queue_filled.clear()
                while self._queue:
                    await cpg.send(self._queue[0], timeout=_SEND_SECONDS)
                    self._queue.popleft()
        except CorosyncError as error:
            on_lost(error)

    # Callbacks from the event loop

    def _on_deliver(self, nodeid: int, _pid: int, data: bytes) -> None:
        self._recount_if_stale()
        if self._handler is not None and not self._withdrawn:
            self._handler(Deliver(nodeid, data))

    def _on_datagram(self, nodeid: int, frame: bytes) -> None:
        self._recount_if_stale()
        if self._handler is not None and not self._withdrawn:
            self._handler(DatagramReceived(nodeid, frame))

    def _on_group_change(
        self, members: tuple[Address, ...], _left: tuple[Departure, ...], _joined: tuple[Departure, ...]
    ) -> None:
        self._members = members
        if self._quorate_ring == self._ring:
            self._quorate_ring = None
        self._report_members()

    def _on_ring_change(self, ring: RingId, _nodes: tuple[int, ...]) -> None:
        self._ring = (ring.nodeid, ring.seq)
        self._report_members()

    def _report_members(self) -> None:
        """Send the group's members and the id of the ring (Corosync's membership) to the event handler.

        When a new ring forms, Corosync first announces the group's new members, and then the ring. This
        method runs after each announcement, so the handler gets the same members twice.
        """
        if self._handler is not None and not self._withdrawn and self._ring is not None and self._members:
            self._restart_settling()
            members = frozenset((address.nodeid, address.pid) for address in self._members)
            self._handler(MembersChanged(self._ring, members, time.time(), self._datagrams.rotate_key()))

    # Votes

    def _on_quorum_change(self, quorate: bool, ring: RingId, _nodes: tuple[int, ...]) -> None:
        """Handle a notification from Corosync's quorum service, even if it is about an earlier membership."""
        self._quorate_ring = (ring.nodeid, ring.seq) if quorate else None
        if not quorate and self._ballot.qdevice:
            self._report_ballot(Ballot(self._ballot.votes, self._ballot.expected))
        self._count_votes()
        if quorate and not self._ballot.settled:
            self._restart_settling()

    def _recount_if_stale(self) -> None:
        """Recount the votes if the last count is older than ``_COUNT_SECONDS``.

        This is needed because Corosync does not report every change of the QDevice's vote.
        """
        if asyncio.get_running_loop().time() - self._counted_at > _COUNT_SECONDS:
            self._count_votes()

    def _count_votes(self) -> None:
        if self._votes is None or self._votes.closed:
            return
        self._counted_at = asyncio.get_running_loop().time()
        try:
            info = self._votes.info()
        except CorosyncError as error:
            log.debug("can't read the votes from Corosync now: %s", error)
            return
        qdevice = info.qdevice_votes if Flag.QDEVICE_CAST_VOTE in info.flags else 0
        settled = self._ballot.settled and qdevice == self._ballot.qdevice
        ballot = Ballot(info.votes, max(info.expected, info.highest_expected), qdevice, settled)
        if ballot != self._ballot:
            self._report_ballot(ballot)
            if qdevice and not settled:
                self._restart_settling()

    def _report_ballot(self, ballot: Ballot) -> None:
        if bool(ballot.qdevice) != bool(self._ballot.qdevice):
            log.info("store: the QDevice's vote is %s", "here" if ballot.qdevice else "not here")
        self._ballot = ballot
        if not ballot.qdevice:
            self._forget_settled()
            if self._settling_timer is not None:
                self._settling_timer.cancel()
        self._on_ballot(ballot)

    def _restart_settling(self) -> None:
        """Restart the timer that must expire before the store counts the QDevice's vote."""
        if self._settling_timer is not None:
            self._settling_timer.cancel()
        if not self._ballot.qdevice:
            return
        ballot = self._ballot
        self._ballot = Ballot(ballot.votes, ballot.expected, ballot.qdevice, False)
        confirmed = self._quorate_ring is not None and self._quorate_ring == self._ring
        already_settled = confirmed and self._settled_before == self._membership_key()
        seconds = 0.0 if already_settled else self._settle_seconds(confirmed)
        self._settling_timer = asyncio.get_running_loop().call_later(seconds, self._on_settled)

    def _membership_key(self) -> str:
        """Returns the ring and the group's members as text."""
        return f"{self._ring} {sorted(address.nodeid for address in self._members)}"

    def _forget_settled(self) -> None:
        self._settled_before = ""
        if self._settled_file is not None:
            self._settled_file.unlink(missing_ok=True)

    def _on_settled(self) -> None:
        self._settled_before = ""  # if the vote is lost and returns, it must settle again
        if self._settled_file is not None:
            with contextlib.suppress(OSError):  # without the file, a restarted store just waits again
                self._settled_file.write_text(self._membership_key())
        ballot = self._ballot
        self._ballot = Ballot(ballot.votes, ballot.expected, ballot.qdevice, True)
        self._on_ballot(self._ballot)


async def _after_failure(error: CorosyncError) -> None:
    if not isinstance(error, CorosyncBusy):
        log.warning("the store lost the connection to its group: %s", error)
    if not isinstance(error, CorosyncGone | CorosyncBusy):  # after these, ``open_with_retry`` waits
        await clock.sleep(_RETRY_SECONDS)
