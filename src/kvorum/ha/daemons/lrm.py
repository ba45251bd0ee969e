"""pve-ha-lrm: sends this node's heartbeats, and maintains its lease and its watchdog.

The lease is the node's time-limited right to run HA guests. Each heartbeat that a majority confirms renews
the lease. Heartbeats normally go out once a second. They use every network link, and also the store.

The lease protects a node that runs HA guests, or is about to:

- This daemon feeds the watchdog only while the lease is valid (see ``guard``), or while it has paused the HA
  guests (see ``pausing``). Otherwise the node is reset before its guests start elsewhere.
- pvedaemon needs a time-limited ``link.Grant`` from this daemon to start or stop HA guests.

If other nodes leave in an orderly way, this node may disarm its watchdog instead (see
``ha.fencing.departure``).

If the cluster has no HA guests, this daemon sends no heartbeats, and only looks at the watchdog devices
now and then.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import socket
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from kvorum.cluster.keys.heartbeat_key import CONFIRMATION, KEY, NEXT_KEY, key_digest, stored_key
from kvorum.core.errors import KvorumError
from kvorum.core.memo import Memo
from kvorum.core.paths import Paths
from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.ha.agent import Leaving
from kvorum.ha.daemons import late_resets, records, run_state, waivers, wire
from kvorum.ha.daemons.cluster import Cluster, chosen_timing, ensure_key, read_cluster
from kvorum.ha.daemons.datagrams import Datagrams
from kvorum.ha.daemons.freezer import Freezer
from kvorum.ha.daemons.guard import SURVEY_S, Guard
from kvorum.ha.daemons.lease_losses import LeaseLoss, LeaseLosses
from kvorum.ha.daemons.leaving import LEAVE_S, OUTLAST_PAUSE_S, detect_exit_reason, is_back_at_once
from kvorum.ha.daemons.link import (
    MAX_LINE,
    SOCKET,
    Counting,
    Grant,
    Link,
    LogText,
    Need,
    SeenHeartbeat,
    Subscribe,
)
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.muting import Muting
from kvorum.ha.daemons.pausing import Pausing
from kvorum.ha.daemons.watchdog_devices import Devices
from kvorum.ha.fencing import departure
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.detour import Detour
from kvorum.ha.fencing.heartbeat import Beat, Going
from kvorum.ha.fencing.jitter import Jitter
from kvorum.ha.fencing.lease import Lease
from kvorum.ha.fencing.liveness import Liveness
from kvorum.ha.fencing.timing import FAST, Timing, announced_timing
from kvorum.ha.manager.status_file import FILE as MANAGER_STATUS
from kvorum.ha.settings.changes import parse_record
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status.reports import LISTENING, LateReset, WatchdogReport
from kvorum.store import Expect, Store

log = logging.getLogger(__name__)

BEAT = "ha-beat"
"""The key under which heartbeats are published in the store."""
BEAT_TTL_S = 10.0


class Lrm:
    """The daemon pve-ha-lrm, which sends this node's heartbeats and maintains its lease and watchdog."""

    def __init__(
        self,
        store: Store,
        paths: Paths,
        descriptors: DescriptorStore,
        *,
        timing: Timing | None = None,
        watchdog: str = "",
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``watchdog`` is the path of the hardware watchdog to use, or "" to choose one."""
        self._store, self._paths, self._clock = store, paths, clock
        self._timing = timing or Timing()
        self._jitter = Jitter()
        self._fast = False
        """Whether this node uses the short timeouts of ``timing=fast``."""
        self._slow_reason = ""
        self._run = run_state.begin(paths.state, paths.run)
        devices = Devices(watchdog, Measurements(paths.state), round(self._timing.watchdog))
        self._guard = Guard(
            devices, descriptors, self._timing, paths.state, clock, resuming=self._run.needs_lease
        )
        self._pausing = Pausing(store, paths, Freezer(paths, Muting(descriptors)), self._timing, clock)
        self._pause_timer: asyncio.TimerHandle | None = None
        self._has_given_up = False
        """Whether the paused guests have been killed for the node's shutdown, and nothing of them remains."""
        self._late_reset = late_resets.OwnRecord(store, self._run.watchdog)
        stored = self._late_reset.stored() or LateReset(0.0)
        self._detour = Detour(
            self._timing, clock(), stored.extension_s, stored.reset_s, self._run.lease_until
        )
        self._losses = LeaseLosses(paths.state, self._run.boot)
        # An inherited watchdog stays armed until pvedaemon says otherwise. The saved state may be old.
        self._needs_lease = self._runs_guests = self._run.needs_lease or bool(self._guard.armed)
        self._may_exit, self._may_disarm, self._version = False, True, 0
        self._cluster: Cluster | None = None
        self._connected = False
        """Whether the heartbeat sockets and routes of all links in ``_cluster`` are set up."""
        self._saved_ballots: tuple[Ballot, ...] = ()
        self._liveness: Liveness | None = None
        self._datagrams = Datagrams(self._receive)
        self._addresses: dict[str, str] = {}
        """Maps each host name in ``_cluster`` to its IP address, or to "" until a lookup succeeds."""
        self._routes: list[tuple[str, str]] = []
        self._links: set[Link] = set()
        self._crm_links: set[Link] = set()
        self._changed = asyncio.Event()
        self._progressed = asyncio.Event()
        """Set by each call of ``_protect``. An exiting daemon then checks what it waits for."""
        self._background: dict[str, asyncio.Task[None]] = {}
        self._record = Memo(parse_record)
        self._received = deque[bytes](maxlen=128)
        """The most recently received heartbeats. Used to skip duplicates that arrive on a second path."""
        self._leaving: Leaving | None = None
        self._is_ending = self._ended = False
        self._going = Going.STAYS
        self._waiver = waivers.OwnWaiver(store)
        self._has_need = False
        """Whether pvedaemon has told this run of the daemon what the node needs."""

    async def run(self) -> None:
        """Work until cancelled."""
        watching = [asyncio.create_task(self._watch(prefix)) for prefix in ("ha", NEXT_KEY)]
        try:
            while True:  # own loop: the lease depends on nothing else
                self._changed.clear()
                if self._needs_heartbeats():
                    await self._tick()
                    await asyncio.sleep(FAST.interval if self._fast else self._timing.interval)  # noqa: TID251
                else:
                    self._go_idle()
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(2 * SURVEY_S):  # no event signals who uses a watchdog
                            await self._changed.wait()
        finally:
            self._ended = True
            for task in (*watching, *self._background.values()):
                task.cancel()
            self._cancel_pause_timer()
            self._datagrams.close()
            self._guard.leave_armed()
            await self._guard.disk.close()

    async def leave(self) -> None:
        """Disarm the watchdog before this daemon exits, and let the other nodes disarm theirs if they must.

        First waits until each HA guest has stopped, has moved away, or has reached the state ``freeze``.
        HA leaves frozen guests alone. If that does not happen, the node writes a waiver.

        If the store does not acknowledge the waiver either, HA may start the remaining guests on another
        node. So the watchdog stays armed, and resets this node unless pve-ha-lrm restarts in time.
        """
        if await self._hands_pause_over():
            return
        self._leaving = leaving = await detect_exit_reason()
        self._changed.set()
        self._send_grants()

        def is_free() -> bool:
            return self._released or not (self._guard.armed or self._waiver.acknowledged)

        if leaving is not Leaving.RESTART:
            await self._wait_until(lambda: is_free() or not self._runs_guests, LEAVE_S[leaving])
        await self._wait_until(lambda: is_free() or not self._can_be_frozen(), departure.FREEZE_WAIT_S)
        self._is_ending = True
        await self._wait_until(self._is_waiver_settled, LEAVE_S[Leaving.RESTART])
        await self._linger(Going.DAEMON if leaving is Leaving.RESTART else Going.NODE)
        self._drop_held_writes()
        if not self._guard.armed:
            return
        if self._guard.is_resetting or not self._released:
            log.error("the watchdog stays armed, because the HA resources of this node are not frozen")
            self._guard.leave_armed()
        else:
            self._guard.disarm()

    async def _hands_pause_over(self) -> bool:
        """Returns whether the daemon's next run continues a pause, as it does after a crash.

        A longer absence would reset the node, so such an exit waits for the pause's end.
        """
        deadline, is_first = self._clock() + OUTLAST_PAUSE_S, True
        while self._pausing.is_whole and self._clock() < deadline:
            if await detect_exit_reason() is not Leaving.RESTART:
                break
            if await is_back_at_once():
                return self._pausing.is_whole
            if is_first:
                log.warning("this daemon ends after the pause, because the watchdog would reset the node now")
            is_first = False
            await self._wait_until(lambda: not self._pausing.is_whole, 2 * self._timing.interval)
        return False

    def _can_be_frozen(self) -> bool:
        """Returns whether a leaving node has reason to wait for the HA manager."""
        return self._store.membership.quorate or bool(self._guard.armed)

    def _is_waiver_settled(self) -> bool:
        """Returns whether the watchdog is disarmed, and no needless waiver could still be deleted."""
        can_delete = self._released and self._waiver.stored and self._store.membership.quorate
        return self._guard.is_resetting or not (self._guard.armed or can_delete)

    async def _linger(self, going: Going) -> None:
        """Announce that this node leaves, and keep sending heartbeats until no other node needs them."""

        def waits_for() -> list[str]:
            return self._liveness.departures.waits_for(self._clock()) if self._liveness is not None else []

        self._going = going
        if self._liveness is not None:
            self._liveness.departures.going = going
            self._save_run(self._liveness)
        await self._wait_until(lambda: not waits_for(), departure.LINGER_S)
        if nodes := ", ".join(waits_for()):
            log.error("this node leaves, although the watchdog may then reset these nodes: %s", nodes)

    async def _wait_until(self, condition: Callable[[], bool], timeout_s: float) -> None:
        """Wait until ``condition`` holds, but no longer than ``timeout_s``."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    self._progressed.clear()
                    await self._progressed.wait()

    def invite_clients(self) -> None:
        """Tell pvedaemon and pve-ha-crm that the socket is open."""
        self._store.keep_published(LISTENING, secrets.token_hex(8).encode())

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client until it disconnects. The client is pvedaemon or pve-ha-crm.

        pvedaemon's last ``Need`` message stays in effect after the connection ends.
        """
        link = Link(reader, writer)
        self._links.add(link)
        try:
            async for message in link.messages():
                if isinstance(message, Need):
                    self._needs_lease, self._runs_guests = message.lease, message.runs_resources
                    self._may_exit, self._may_disarm = message.frozen, message.may_disarm
                    self._version, self._has_need = message.version, True
                    self._pausing.apply(message.pausables)
                    self._protect()
                    self._send_grants()
                    self._changed.set()
                elif isinstance(message, Subscribe):
                    self._crm_links.add(link)
                    link.send(Counting(self._saved_ballots))
                elif isinstance(message, LogText):
                    for other in self._links - self._crm_links:
                        other.send(message)
        finally:
            self._links.discard(link)
            self._crm_links.discard(link)
            link.close()

    # Every second

    def _needs_heartbeats(self) -> bool:
        """Returns whether heartbeats are needed: the cluster has HA resources, or this node needs a lease."""
        resources = self._store.read(RESOURCES)
        if (
            not self._released
            or self._pausing.is_active
            or (resources is not None and resources.data.strip())
        ):
            return True
        try:
            return bool(self._record.of(self._store.read(MANAGER_STATUS)).resources)
        except KvorumError:
            return True

    async def _tick(self) -> None:
        liveness = await self._ensure_liveness()
        self._load_keys()
        liveness.apply_records(records.versions(self._store))
        interval = FAST.interval if self._fast else self._timing.interval
        self._jitter.record_delay(self._clock(), liveness.lease.confirmed_beat_age(self._clock()) - interval)
        self._guard.survey()
        self._store_reset_time()
        self._choose_times(liveness)
        armed = self._guard.reset_s if self._guard.armed else None
        timing = announced_timing(
            self._timing, fast=self._fast, armed=armed, stored_s=self._late_reset.acknowledged_s
        )
        timing = self._detour.lengthened(timing, self._late_reset.usable_extension_s(), self._clock())
        liveness.departures.going = self._going
        members = self._store.membership.online
        liveness.departures.apply_members(members, self._clock())
        if liveness.ballots.newest.device_votes:
            going_off = [node for node in members if self._store.read(departure.shutdown_record_path(node))]
            liveness.departures.apply_shutdowns(going_off, self._clock())
        # Otherwise heartbeats without Corosync would keep the guests paused, and nobody would take them over.
        is_idle = not self._runs_guests or self._pausing.is_whole
        beat = liveness.beat(self._clock(), idle=is_idle, timing=timing, armed=bool(self._guard.armed))
        data = wire.encode(beat._replace(misses_datagrams=self._detour.misses_datagrams(self._clock())))
        self._datagrams.send(data, self._routes)
        self._run_in_background("publish", lambda: self._store.publish(BEAT, data, BEAT_TTL_S))
        self._forward(beat)
        for node, published in self._store.published(BEAT).items():
            if node != self._store.node:
                self._receive(published, direct=False)
        self._protect()
        self._send_grants()
        self._save_run(liveness)
        is_alone = any(report.silent_s >= 3 * interval for report in beat.reports.values())
        self._note_loss(is_cut_off=is_alone and not liveness.lease.holds(self._clock()))

    def _note_loss(self, *, is_cut_off: bool) -> None:
        """Leave a note for the next boot while the watchdog is about to reset a node that is cut off."""
        is_lost = is_cut_off and bool(self._guard.armed) and not self._pausing.is_whole
        if is_lost != self._losses.is_noted:
            links = len(read_cluster(self._store).links.get(self._store.node, ()))
            loss = LeaseLoss(self._run.boot, int(time.time()), links, chosen_timing(self._store))
            self._run_in_background("loss", lambda: self._losses.note(loss if is_lost else None))

    def _save_run(self, liveness: Liveness) -> None:
        with contextlib.suppress(OSError):  # if /run is full, a restarted daemon just needs a new lease
            run_state.save_run(
                self._paths.run,
                run_state.Run(
                    self._run.boot,
                    self._run.start,
                    liveness.lease_to_save(self._clock(), armed=bool(self._guard.armed)),
                    self._needs_lease or not self._may_disarm,
                    liveness.lease.watchdog,
                ),
            )

    def _go_idle(self) -> None:
        """Stop the heartbeats and disarm the watchdog, because no guest of the cluster is under HA."""
        if self._liveness is not None:
            self._liveness, self._cluster = None, None
            self._stop_connecting()
            self._datagrams.close()
            # Heartbeat numbers restart at 1, so the CRMs need a new start number to accept them as new.
            self._run = run_state.begin(self._paths.state, self._paths.run)
        self._load_keys()
        self._guard.survey()
        if (stored := self._late_reset.stored()) is not None and stored.extension_s:
            self._store_reset_time()
        self._note_loss(is_cut_off=False)
        self._protect()
        self._send_grants()

    def _load_keys(self) -> None:
        """Use the store's heartbeat keys. During a renewal, confirm that this node uses the next key too."""
        key, next_key = stored_key(self._store, KEY), stored_key(self._store, NEXT_KEY)
        if key is None:
            return  # the other nodes also keep their last key
        if next_key is None:
            self._datagrams.use_keys([key])
        else:
            self._datagrams.use_keys([key, next_key])
            self._run_in_background("key", lambda: self._store.publish(CONFIRMATION, key_digest(next_key)))

    async def _ensure_liveness(self) -> Liveness:
        """Returns the ``Liveness`` object, which holds this node's heartbeat and lease state.

        The object is created if it is missing. If corosync.conf has changed, this method first tells the
        object how many votes each node has now, and updates the heartbeat sockets.
        """
        cluster, now = read_cluster(self._store), self._clock()
        if self._liveness is None:
            self._received.clear()
            self._liveness = Liveness(
                self._store.node,
                self._run.incarnation,
                [cluster.ballot, *run_state.ballots(self._paths.state, cluster.ballot)],
                self._timing,
                records.versions(self._store),
                now,
                until=self._run.lease_until,
                watchdog=self._run.watchdog,
            )
        elif cluster.ballot != self._liveness.ballots.newest:
            self._liveness.apply_ballot(cluster.ballot, now)
        if (active := self._liveness.ballots.active) != self._saved_ballots:
            run_state.save_ballots(self._paths.state, active)
            self._saved_ballots = active
            for link in self._crm_links:
                link.send(Counting(active))
        if cluster != self._cluster:
            self._stop_connecting()
            self._cluster, self._connected, self._addresses = cluster, False, {}
            self._detour.pause_s = cluster.pause_s
            await self._connect(cluster)
        elif not self._connected:  # in the background, because a slow name server would delay the heartbeats
            self._run_in_background("connect", lambda: self._connect(cluster))
        return self._liveness

    async def _connect(self, cluster: Cluster) -> None:
        """Resolve the nodes' host names and open the heartbeat sockets. Resolved names are cached."""
        named_routes = cluster.routes(self._store.node)
        for host in {host for route in named_routes for host in route}:
            self._addresses[host] = self._addresses.get(host) or await _resolve(host)
        routes = [(self._addresses[local], self._addresses[remote]) for local, remote in named_routes]
        self._routes = [(local, remote) for local, remote in routes if local and remote]
        try:
            await ensure_key(self._store)
        except KvorumError as error:
            log.warning("heartbeats are only sent through the store: %s", error)
            return
        listens = self._datagrams.open({local for local, _ in self._routes})
        self._connected = listens and self._routes == routes

    def _stop_connecting(self) -> None:
        if (task := self._background.pop("connect", None)) is not None:
            task.cancel()

    def _receive(self, data: bytes, *, direct: bool = True) -> None:
        is_new = data not in self._received
        if self._liveness is None or not (is_new or direct) or (beat := wire.decode(data)) is None:
            return
        self._detour.receive_beat(beat, self._clock(), direct=direct)
        if is_new:
            self._received.append(data)
            until = self._liveness.lease.until
            self._liveness.receive_beat(beat, self._clock())
            self._forward(beat)
            self._use_lease(self._liveness, until)

    def _use_lease(self, liveness: Liveness, previous_end: float) -> None:
        """Save a renewed lease for the next run. If the old one had ended, feed the watchdog at once."""
        if liveness.lease.until > previous_end and not self._ended:
            self._save_run(liveness)
            if previous_end <= self._clock():
                self._protect()

    def _forward(self, beat: Beat) -> None:
        for link in self._crm_links:
            link.send(SeenHeartbeat(wire.packed(beat)))

    # The watchdog

    @property
    def _released(self) -> bool:
        """Whether the watchdog may be disarmed, according to pvedaemon's last ``Need`` message."""
        return self._has_given_up or (self._may_disarm and (self._may_exit or not self._needs_lease))

    def _protect(self) -> None:
        """Feed the watchdog while the lease or the pause lasts, or disarm it if no guest needs it."""
        self._progressed.set()
        if self._guard.is_resetting:
            return
        leavers, waiver = self._leavers(), self._waiver
        is_waived = departure.may_waive(
            must_disarm=bool(leavers), stored=waiver.stored, acknowledged=waiver.acknowledged
        )
        lease = self._liveness.lease if self._liveness is not None and not self._ended else None
        is_paused = self._pausing.is_active and not self._has_given_up
        if self._released and not is_paused:
            self._guard.release()
        elif is_waived and not is_paused:
            self._guard.release(f"HA ends on {', '.join(leavers)}; this node's guests are unprotected")
        elif lease is not None and self._proves_pause(lease):
            self._guard.feed_paused()
        else:
            needed = self._needs_lease and not leavers
            self._guard.protect(lease, needed=needed, stored_s=self._late_reset.acknowledged_s)
        if self._liveness is not None and not (self._ended or self._guard.is_resetting or self._has_given_up):
            self._settle_pause(self._liveness, is_unprotected=self._released or is_waived)
        self._needs_lease |= self._guard.is_resetting
        if self._waiver_step() is not None and not self._ended:
            self._run_in_background("waiver", self._update_waiver)

    def _proves_pause(self, lease: Lease) -> bool:
        """Returns whether the guests are paused for lack of a lease. Pauses them when that is due."""
        self._cancel_pause_timer()
        if not self._guard.armed:
            return False
        due_at = self._guard.pause_at(lease)
        if 0 < (left_s := due_at - self._clock()) < self._timing.interval:  # before the next heartbeat
            self._pause_timer = asyncio.get_running_loop().call_later(left_s, self._on_pause_timer)
        return not lease.holds(self._clock()) and self._pausing.proves(lease, due_at)

    def _on_pause_timer(self) -> None:
        self._protect()
        self._send_grants()

    def _cancel_pause_timer(self) -> None:
        if self._pause_timer is not None:
            self._pause_timer.cancel()

    def _settle_pause(self, liveness: Liveness, *, is_unprotected: bool) -> None:
        """End the pause as far as the store allows. ``is_unprotected`` says that no takeover can come."""

        def is_final(version: int) -> bool:
            version = max(version, self._version)
            return liveness.may_end_pause(self._clock(), version, is_unprotected=is_unprotected)

        if reason := self._pausing.settle(is_final):
            self._guard.reset_node(reason)
        elif self._leaving in (Leaving.REBOOT, Leaving.POWER_OFF):
            self._has_given_up |= self._pausing.give_up()  # frozen guests can't shut down
            self._drop_held_writes()

    def _drop_held_writes(self) -> None:
        """Reset the node if it has paused a guest on a shared storage. A shutdown would send its writes."""
        if self._pausing.holds_writes and not self._guard.is_resetting:
            self._guard.reset_node(
                "HA ends here, and its paused guests' writes to a shared storage still wait."
            )

    def _leavers(self) -> list[str]:
        """Returns the nodes whose leaving forces this node to disarm its watchdog. It may be one of them."""
        if self._is_ending:
            return [self._store.node]
        return self._liveness.endangered_by(self._clock()) if self._liveness is not None else []

    def _waiver_step(self) -> departure.Step | None:
        is_armed = bool(self._guard.armed)
        if self._guard.is_resetting or not (self._has_need or is_armed):
            return None  # guests of an earlier run may still rely on the waiver
        return departure.waiver_step(
            stored=self._waiver.stored,
            acknowledged=self._waiver.acknowledged,
            armed=is_armed,
            must_disarm=bool(self._leavers()),
            is_idle=self._released,
        )

    async def _update_waiver(self) -> None:
        match self._waiver_step():  # decided anew, because the watchdog may have been disarmed meanwhile
            case departure.Step.WRITE:
                await self._waiver.write(self._leavers())
            case departure.Step.DELETE:
                await self._waiver.delete()
        if not self._ended:
            self._protect()
            self._send_grants()

    def _store_reset_time(self) -> None:
        """Tell the HA managers through the store whether this node is reset later than usual."""
        guard = self._guard
        wanted = LateReset(guard.reset_s, reason) if (reason := guard.late_reason) else None
        if extension_s := self._detour.wanted_s(self._clock()):
            reset_s = max(guard.reset_s, self._timing.watchdog) + extension_s
            # A lease of the daemon's previous run may be longer for a reason that this run does not know.
            cause = late_resets.DETOUR if self._detour.was_closed else late_resets.INHERITED
            wanted = LateReset(reset_s, f"{reason} {cause}".lstrip(), extension_s)
        if self._late_reset.needs_update(wanted, may_shorten=bool(guard.armed) or self._released):
            self._run_in_background("reset time", lambda: self._late_reset.update(wanted))

    def _choose_times(self, liveness: Liveness) -> None:
        """Choose between the usual and the short timeouts for the lease and the watchdog.

        The timeouts are short only if all of these conditions hold:

        - datacenter.cfg has ``ha: timing=fast``.
        - The watchdog accepts the short timeout.
        - No quorum device has a vote.
        - Recent heartbeats were confirmed quickly (see ``Jitter``).
        """
        reason = "datacenter.cfg no longer has 'ha: timing=fast'."
        if wants_fast := chosen_timing(self._store) == "fast":
            reason = self._guard.slow_reason or self._qdevice_obstacle() or self._jitter.obstacle()
        if not reason:
            self._guard.shorten(liveness.lease)  # before any heartbeat announces the short timeout
            reason = self._guard.slow_reason
        if self._fast is bool(reason):
            self._fast = not reason
            log.info("the lease and the watchdog are %s", "short" if self._fast else f"as usual: {reason}")
        self._slow_reason = reason if wants_fast else ""

    def _qdevice_obstacle(self) -> str:
        by_device = self._cluster is not None and self._cluster.ballot.device_votes
        return "The watchdog would reset it before the quorum device's vote counts." if by_device else ""

    # Messages to the other processes

    def _send_grants(self) -> None:
        liveness, version = self._liveness, self._version
        may_act = liveness is not None and liveness.may_act(self._clock(), version)
        is_protected = (
            liveness is not None
            and liveness.lease.holds(self._clock())
            and bool(self._guard.armed)
            and not self._guard.is_resetting
            and self._guard.disk.has_succeeded
            and not self._pausing.is_whole
        )
        ready = may_act and is_protected
        until = liveness.lease.until if ready and liveness is not None else 0.0
        watchdog = self._guard.report()
        reason = "" if ready else self._refusal(watchdog)
        has_waiver = self._waiver.acknowledged and not self._guard.armed
        grant = Grant(
            until, version if ready else 0, self._leaving, reason, self._slow_reason, watchdog, has_waiver,
            is_protected, self._pausing.report(),
        )  # fmt: skip
        for link in self._links - self._crm_links:
            link.send(grant)
        if liveness is not None and liveness.question is not None:
            self._run_in_background("question", self._confirm_with_store)

    def _refusal(self, watchdog: WatchdogReport) -> str:
        """Returns why pvedaemon gets no grant."""
        if self._guard.is_resetting:
            return "This node is being reset."
        if watchdog.problem:
            return f"This node can't arm a watchdog. {watchdog.problem}"
        if self._waiver.acknowledged:
            return "HA runs on too few other nodes."
        if not self._guard.disk.has_succeeded:
            return "The system disk does not complete writes."
        return "This node has no lease yet."

    async def _confirm_with_store(self) -> None:
        """Send an empty transaction to the store if ``Liveness.question`` requests one.

        The store's acknowledgement proves that this node's copy is up to date and won't be rolled back. The
        acknowledged version is passed to ``Liveness.answer``.
        """
        liveness = self._liveness
        question = liveness.question if liveness is not None else None
        if liveness is not None and question is not None:
            expected = [Expect(records.path(self._store.node), None)] if question.beat else []
            version = await self._store.transact((), expected, who="root@pam")
            until = liveness.lease.until
            liveness.answer(question, version)
            self._use_lease(liveness, until)
            self._background.pop("question", None)  # so that the next transaction can start at once
            self._protect()
            self._send_grants()

    def _run_in_background(self, name: str, work: Callable[[], Awaitable[object]]) -> None:
        """Run ``work`` in a background task, unless the previous task with this name is still running."""
        if name in self._background and not self._background[name].done():
            return

        async def run() -> None:
            with contextlib.suppress(KvorumError):
                await work()

        self._background[name] = asyncio.create_task(run(), name=name)

    async def _watch(self, prefix: str) -> None:
        async for _ in self._store.watch(prefix):
            self._changed.set()


async def _resolve(host: str) -> str:
    """Resolve a host name to an IP address. Returns an empty string if that fails."""
    try:
        addresses = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_DGRAM)
    except OSError:
        return ""
    return str(addresses[0][4][0])


@asynccontextmanager
async def listening(lrm: Lrm, run_dir: Path) -> AsyncIterator[None]:
    """Accept connections from root's processes on this node while the context is open."""
    path = run_dir / SOCKET
    path.unlink(missing_ok=True)
    server = await asyncio.start_unix_server(lrm.serve, str(path), limit=MAX_LINE)
    path.chmod(0o600)
    lrm.invite_clients()
    try:
        yield
    finally:
        server.close()
        path.unlink(missing_ok=True)
