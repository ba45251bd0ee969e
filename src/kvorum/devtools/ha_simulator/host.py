"""Simulates one node that may fail at any moment: its daemons, clock, watchdog and guests."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING

from kvorum.devtools.ha_simulator.disks import UNUSABLE_EVERY, Disks
from kvorum.devtools.ha_simulator.pause import Pause
from kvorum.devtools.ha_simulator.store import Answer, View
from kvorum.devtools.ha_simulator.watchdog import MIXED, Equipment
from kvorum.ha import agent as lrm
from kvorum.ha.agent import Action, Agent, Job, Leaving, Policy
from kvorum.ha.fencing import departure, watchdogs
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.detour import Detour
from kvorum.ha.fencing.heartbeat import Beat, Going, Incarnation
from kvorum.ha.fencing.liveness import Liveness, Question
from kvorum.ha.fencing.pause import Grace, begins_at
from kvorum.ha.fencing.timing import FAST, announced_timing
from kvorum.ha.manager.crm import EMPTY, StoredState, Transaction, observe_node, write
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.power import Power
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import ManagerStatus, Mode, Node, NodeState, Resource, Result

if TYPE_CHECKING:
    from kvorum.devtools.ha_simulator.walk import World


START_SECONDS = (0.0, 0.0, 15.0)
"""The possible limits, in seconds, for the delay between a node's boot and the start of its HA daemons.

Each boot picks one limit at random, and then a random delay up to that limit. Corosync and the store start
without a delay.
"""
STALLS = 0.15
"""The probability that a guest's start stalls for up to a minute before its cgroup exists."""


@dataclass(slots=True)
class Exit:
    """The progress of an LRM that ends in an orderly way. All times are simulation times."""

    reason: Leaving
    stops_at: float
    """The time until which the node's guests take to shut down."""
    down_s: float
    """How long the node, or only its HA daemons, stay off afterwards."""
    waits_since: float | None = None
    """Since when the LRM has waited for the CRM to freeze the guests."""
    lingers_since: float | None = None
    is_ending: bool = False
    """Whether the LRM has stopped waiting for the CRM."""


@dataclass(slots=True, eq=False)
class Host:
    """A simulated node."""

    name: str
    world: World
    rate: float = 1.0
    """The speed of the node's clock, relative to the simulation's time."""
    power: bool = True
    frozen: bool = False
    booted: float = 0.0
    incarnation: Incarnation = field(default_factory=lambda: Incarnation(1, 1))
    liveness: Liveness | None = None
    """The heartbeat and lease state of the HA daemons, or ``None`` while they are stopped or paused."""
    agent: Agent | None = None
    power_of_others: Power = field(default_factory=Power)
    """Tracks the nodes that this node's CRM is switching off, or has switched off, with fence agents."""
    running: set[str] = field(default_factory=set)
    starting: set[str] = field(default_factory=set)
    """The guests whose start has passed the check of the grant, and then stalls."""
    can_pause: bool = False
    pause: Pause = field(init=False)
    grace: Grace = field(init=False)
    fed_at: float = 0.0
    """When the running LRM last fed the watchdog, by the node's clock."""
    has_given_up: bool = False
    """Whether the LRM has killed the paused guests for the node's shutdown."""
    ballots: tuple[Ballot, ...] = ()
    """The ballots (distributions of votes) that the node has saved to disk."""
    inbox: list[Beat] = field(default_factory=list)
    """The heartbeats that arrived while the node was frozen."""
    published: dict[str, Beat] = field(default_factory=dict)
    """The heartbeats that came only through the store. The LRM reads them after it has sent its own."""
    detour: Detour = field(init=False)
    extension_s: float = 0.0
    """The extension of the lease that the store has acknowledged."""
    _stored_extension_s: float = 0.0
    """The extension's share of this node's reset time in the store."""
    equipment: Equipment = field(default_factory=Equipment)
    plan: watchdogs.Plan = field(default_factory=lambda: Equipment().plan())
    """What the LRM believes about the equipment."""
    armed: bool = False
    wants_fast: bool = False
    """Whether the node uses the short timeouts (``timing.FAST``) if its watchdog allows them."""
    timeout: float = 0.0
    """The time from a feeding to the reset that the LRM counts with, in seconds."""
    real_timeout: float = 0.0
    """The real time from a feeding to the reset, in seconds."""
    is_open: bool = False
    """Whether the running LRM has the watchdog open."""
    stored_s: float = 0.0
    """The longer reset time that the store has acknowledged for this node, or 0."""
    resets_at: float = 0.0
    """The simulation time at which the armed watchdog resets the node."""
    reports: tuple[Mode, Mapping[str, Result]] = (Mode.ACTIVE, {})
    """The LRM's last report: its mode, and the results of the CRM's orders."""
    exit: Exit | None = None
    is_stopped: bool = False
    """Whether the HA daemons have ended in an orderly way, while the node is still on."""
    has_shutdown_record: bool = False
    """Whether the store says that the node shuts down. The record outlasts a boot."""
    _waived: bool = False
    """Whether the store has acknowledged this node's waiver to the running LRM."""
    _waiving: bool = False
    _lease: tuple[float, float] = (0.0, 0.0)
    """The pair (end of the lease, watchdog timeout). A real LRM saves both values in /run."""
    _confirmed_status: object = None
    """The latest manager status that the store has confirmed to this node as committed."""
    _status: object = None
    """The manager status from which the LRM last took its mode."""
    _applied_records: object = None
    _lrm_inputs: object = None
    """The inputs of the LRM's last plan. The simulation skips the LRM's work until they change."""
    _crm_inputs: object = None
    """The inputs of the CRM's last round.

    The simulation skips a round if both these inputs and the nodes' states (``_nodes``) are unchanged.
    """
    _nodes: object = None
    _asking: bool = False
    _storing: bool = False
    _confirming: bool = False
    _deciding: bool = False

    def __post_init__(self) -> None:
        self.pause = Pause(self)

    def clock(self) -> float:
        """Returns the node's monotonic time."""
        return (self.world.now - self.booted) * self.rate + 1000.0

    def files(self) -> StoredState:
        """Returns HA's state as this node's store shows it."""
        return self.world.store.states[self.name]

    def sees_cluster(self) -> bool:
        """Returns whether the node receives changes of corosync.conf."""
        view = self.world.store.views[self.name]
        return view is not None and view.quorate and self.name not in self.world.store.broken

    @property
    def fast(self) -> bool:
        """Whether the node uses the short timeouts."""
        return self.wants_fast and not watchdogs.short_times_obstacle(self.plan.short_reset_s)

    @property
    def has_short_times(self) -> bool:
        """Whether the node uses a short lease or a short watchdog timeout."""
        return self.fast or self.timeout <= FAST.watchdog

    def guests_with_process(self) -> set[str]:
        """Returns the guests that have a process on this node, including guests paused for a migration."""
        if not (self.world.moving or self.starting):
            return self.running
        moving = {sid for sid, source in self.world.moving.items() if source == self.name}
        return self.running | self.starting | moving

    def boot(self) -> None:
        """Switch the node on."""
        self.power, self.frozen, self.armed = True, False, False
        self.booted, self.incarnation = self.world.now, Incarnation(self.incarnation.boot + 1, 0)
        self.running.clear()
        self.inbox.clear()
        self._lease = (0.0, 0.0)
        if self.world.shape.watchdogs:
            self.equipment = self.world.rng.choice(MIXED)
            self.plan = self.equipment.plan()
        boot = self.incarnation

        def start() -> None:
            if self.power and self.incarnation == boot:
                self.world.changed_at = self.world.now
                self.start_daemons()

        self.world.at(self.world.rng.uniform(0, self.world.rng.choice(START_SECONDS)), start)

    def cut_power(self) -> None:
        """Switch the node off without a warning."""
        self.power = self.armed = self.is_stopped = False
        self.running.clear()
        self.starting.clear()
        self.pause = Pause(self)
        self.stop_daemons()

    def begin_reboot(self) -> None:
        """Begin an orderly reboot. The node shuts down when its LRM has nothing left to do."""
        self.begin_exit(Exit(Leaving.REBOOT, 0.0, self.world.rng.uniform(5, 40)), Policy.CONDITIONAL)

    def begin_exit(self, exit: Exit, policy: Policy) -> None:
        """Tell the LRM to end, alone or together with its node."""
        if self.agent is not None and self.agent.leaving is None:
            self.agent, self.exit = lrm.leave(self.agent, exit.reason, policy), exit
            self._status, self.world.changed_at = None, self.world.now

    def thaw(self) -> None:
        """Unfreeze the node."""
        self.frozen = False
        beats, self.inbox = self.inbox, []
        for beat in beats:
            self.receive_beat(beat, direct=True)

    def receive_beat(self, beat: Beat, *, direct: bool) -> None:
        """Pass a heartbeat to the LRM, if that runs."""
        if self.liveness is not None:
            self.detour.receive_beat(beat, now := self.clock(), direct=direct)
            self.liveness.receive_beat(beat, now)

    def start_daemons(self) -> None:
        """Start the HA daemons. They know only what is in the store and in /run."""
        self.incarnation = Incarnation(self.incarnation.boot, self.incarnation.start + 1)
        self.liveness = Liveness(
            self.name,
            self.incarnation,
            self.ballots or [self.world.ballot],
            self.world.timing,
            self._records(),
            self.clock(),
            until=self._lease[0],
            watchdog=self._lease[1],
        )
        self.agent, self.power_of_others = Agent(self.name), Power()
        self._confirmed_status = self._status = self._applied_records = self._lrm_inputs = (
            self._crm_inputs
        ) = None
        self._asking = self._confirming = self._deciding = self._storing = False
        self._waived = self._waiving = self.is_stopped = self.has_given_up = False
        self.grace = Grace(self.clock())
        self.fed_at = 0.0
        reset_s, self.extension_s = self.files().late_resets.get(self.name, 0.0), 0.0
        self.stored_s = min(self._lease[1], max(0.0, reset_s - self._stored_extension_s))
        self.detour = Detour(
            self.world.timing, self.clock(), self._stored_extension_s, reset_s, self._lease[0]
        )
        self.published.clear()

    def stop_daemons(self) -> None:
        """Stop the HA daemons. The watchdog stays armed, and closing its device feeds it."""
        if self.armed and self.is_open and not self.equipment.held:
            self.resets_at = self.world.now + self.real_timeout
        self.is_open = False
        if self.liveness is not None:
            until = self.liveness.lease_to_save(self.clock(), armed=self.armed)
            self._lease = (until, self.liveness.lease.watchdog)
        self.liveness = self.agent = self.exit = None

    def _records(self) -> dict[str, int]:
        return {node: record.version for node, record in self.files().records.items()}

    def tick(self) -> None:
        """Do the daemons' work for one second."""
        liveness, agent = self.liveness, self.agent
        if liveness is None or agent is None:
            return
        if self.files().records is not self._applied_records:
            self._applied_records = self.files().records
            liveness.apply_records(self._records())
        if self.sees_cluster() and liveness.ballots.newest != self.world.ballot:
            liveness.apply_ballot(self.world.ballot, self.clock())
        self.ballots = liveness.ballots.active
        if self.fast and self.armed and self.timeout > FAST.watchdog and liveness.lease.holds(self.clock()):
            self._set_timeout(short=True)
            self.resets_at = self.world.now + self.real_timeout
        self._store_reset_time()
        armed = self.timeout if self.armed else None
        timing = announced_timing(self.world.timing, fast=self.fast, armed=armed, stored_s=self.stored_s)
        view = self.world.store.views[self.name]
        idle = not self.guests_with_process() or self.pause.is_whole
        if view is not None:
            self.grace.apply_membership(view.members, self.clock(), is_quorate=view.quorate)
        self._note_shutdowns(liveness, view.members if view is not None else frozenset())
        timing = self.detour.lengthened(timing, self.extension_s, self.clock())
        beat = liveness.beat(self.clock(), idle=idle, timing=timing, armed=self.armed)
        beat = beat._replace(misses_datagrams=self.detour.misses_datagrams(self.clock()))
        self.world.broadcast_beat(self, beat)
        while self.published:
            self.receive_beat(self.published.popitem()[1], direct=False)
        self._guard(liveness, agent)
        if self.liveness is None:
            return
        self._manage(liveness)
        if self.files().marks:
            self.pause.tidy_marks()
        self._act(liveness, agent)
        question = liveness.question
        if question is not None and not self._asking:
            self._asking = True
            expected = {self.name: None} if question.beat else {}
            change = Transaction(record_versions=expected)
            self._send(change, lambda committed: self._on_answer(liveness, question, committed))
            if self.power:
                self._act(liveness, agent)

    def _note_shutdowns(self, liveness: Liveness, members: frozenset[str]) -> None:
        """Keep this node's shutdown record true, and tell the LRM about the members and their records."""
        if self.sees_cluster():
            self.has_shutdown_record = self.exit is not None and self.exit.reason is not Leaving.RESTART
        liveness.departures.apply_members(members, self.clock())
        if liveness.ballots.newest.device_votes:
            going_off = [name for name in members if self.world.hosts[name].has_shutdown_record]
            liveness.departures.apply_shutdowns(going_off, self.clock())

    def _on_answer(self, liveness: Liveness, question: Question, committed: bool) -> None:
        self._asking = False
        if committed:
            liveness.answer(question, self.world.store.files.version)
            if self.power and not self.frozen and self.liveness is liveness and self.agent is not None:
                self._guard(liveness, self.agent)

    def _send(self, change: Transaction, on_answer: Answer) -> None:
        self.world.send(self, change, on_answer)

    # The lease and the watchdog

    def _guard(self, liveness: Liveness, agent: Agent) -> None:
        """Feed the watchdog while the lease or the pause lasts, or disarm it if the node does not need it."""
        present, status = self.guests_with_process(), self.files().status
        ends = agent.leaving is not None and lrm.may_end(agent, status, present)
        needed = not ends and lrm.needs_lease(agent, status, present)
        exit, stored = self.exit, self.name in self.files().waivers
        is_guarded = self.armed or stored or self._waived  # a waiver stands in for the watchdog
        if not needed and is_guarded and not lrm.may_disarm(present, final=status is self._confirmed_status):
            needed = True
            self._confirm(status)
        must_disarm = bool(liveness.endangered_by(self.clock())) or (exit is not None and exit.is_ending)
        needed = needed and not self.has_given_up
        is_waived = departure.may_waive(must_disarm=must_disarm, stored=stored, acknowledged=self._waived)
        holds = liveness.lease.holds(self.clock())
        if (is_waived or not needed) and (self.has_given_up or not self.pause.is_active):
            self.armed = False
        elif holds and (self.armed or (needed and not must_disarm)):
            self.feed()
        elif self.armed and not holds:
            self._pause_or_wait(liveness)
        if self.power and self.pause.is_active and not self.has_given_up:
            self.pause.settle(liveness, is_unprotected=is_waived or not needed)
        if not self.power:
            return
        if exit is not None and exit.reason is not Leaving.RESTART:
            self.has_given_up |= self.pause.give_up()
        step = departure.waiver_step(
            stored=stored,
            acknowledged=self._waived,
            armed=self.armed,
            must_disarm=must_disarm,
            is_idle=not needed,
        )
        if step is not None and not self._waiving:
            self._change_waiver(step)
        if exit is not None:
            self._go_on_leaving(exit, liveness, is_free=not needed or not (self.armed or self._waived))

    def _pause_or_wait(self, liveness: Liveness) -> None:
        """Pause the guests when that is due, and feed the watchdog without a lease if they are paused."""
        if self.can_pause and not self.pause.is_whole:
            timeout = min(self.timeout, self.world.timing.watchdog)
            left_s = begins_at(liveness.lease, self.fed_at, timeout) - self.clock()
            if left_s <= 0:
                self.pause.begin(liveness)
            elif left_s < 1:
                self.world.at(left_s + 0.01, partial(self._guard_again, liveness))
        if self.pause.proves():
            self._restart_timer()

    def _guard_again(self, liveness: Liveness) -> None:
        self.world.check_watchdog(self)
        if self.power and not self.frozen and self.liveness is liveness and self.agent is not None:
            self._guard(liveness, self.agent)

    def _change_waiver(self, step: departure.Step) -> None:
        writes, incarnation = step is departure.Step.WRITE, self.incarnation
        version = None if writes else self.files().waivers.get(self.name, 0)
        self._waiving, self._waived = True, self._waived and writes

        def answered(committed: bool) -> None:
            if self.incarnation == incarnation:
                self._waiving, self._waived = False, self._waived or (committed and writes)
                self.world.counts["waiver"] += committed and writes

        self._send(Transaction(waivers={self.name: version}, record_versions={self.name: None}), answered)

    def _go_on_leaving(self, exit: Exit, liveness: Liveness, *, is_free: bool) -> None:
        """Take the next step of ``Lrm.leave``. ``is_free`` is whether the guests need no more care."""
        now = self.world.now
        if exit.waits_since is None and (is_free or exit.reason is Leaving.RESTART or not self.running):
            exit.waits_since = now
        if exit.waits_since is not None and (is_free or now > exit.waits_since + departure.FREEZE_WAIT_S):
            exit.is_ending = True
        if exit.lingers_since is None:
            if exit.is_ending and not self.armed:
                exit.lingers_since = now
                liveness.departures.going = Going.DAEMON if exit.reason is Leaving.RESTART else Going.NODE
        elif not liveness.departures.waits_for(self.clock()) or now > exit.lingers_since + departure.LINGER_S:
            self.world.end_daemons(self, exit)

    def _store_reset_time(self) -> None:
        """Write the watchdog's reset time into the store if it is longer than usual, or else remove it."""
        wanted = self.plan.reset_s if self.plan.reset_s > self.world.timing.watchdog else 0.0
        self.detour.pause_s = self.world.corosync.pause_s
        extension = self.detour.wanted_s(self.clock())
        total = max(wanted, self.world.timing.watchdog) + extension if extension else wanted
        known = self.stored_s, self.extension_s, self.files().late_resets.get(self.name, 0.0)
        if self._storing or known == (wanted, extension, total):
            return
        self.extension_s, self._stored_extension_s = min(self.extension_s, extension), extension
        self._storing, incarnation = True, self.incarnation

        def answered(committed: bool) -> None:
            if self.incarnation == incarnation:
                self._storing = False
                self.stored_s, self.extension_s = (wanted, extension) if committed else (0.0, 0.0)

        self._send(Transaction(late_resets={self.name: total}, record_versions={self.name: None}), answered)

    def _set_timeout(self, *, short: bool) -> None:
        self.timeout = self.plan.short_reset_s if short else self.plan.reset_s
        self.real_timeout = self.equipment.real_reset_s(short=short)

    def _confirm(self, status: ManagerStatus) -> None:
        """Ask the store to confirm that ``status``, which the CRM wrote, is committed.

        If the store confirms it, ``status`` is saved in ``_confirmed_status``.
        """
        if self._confirming:
            return
        self._confirming, incarnation = True, self.incarnation

        def answered(committed: bool) -> None:
            if self.incarnation == incarnation:
                self._confirming = False
                self._confirmed_status = status if committed else None

        self._send(Transaction(status_version=self.files().status_version), answered)

    def feed(self) -> None:
        """Feed the watchdog. Then reset the node if its lease has ended."""
        if not self.armed and self.liveness is not None:
            limit_s = watchdogs.allowed_reset_s(
                self.liveness.lease.watchdog, self.world.timing, self.stored_s
            )
            timeouts = watchdogs.arming(self.plan, limit_s)
            if timeouts is None:
                return
            self._set_timeout(short=timeouts is watchdogs.Timeouts.SHORT)
        self._restart_timer()
        # Check the lease again, because the LRM may have been paused since its last check.
        if self.liveness is not None and not self.liveness.lease.holds(self.clock()):
            self.world.reset(self, "its lease ended while the LRM was paused")

    def _restart_timer(self) -> None:
        self.armed = self.is_open = True
        self.fed_at = self.clock()
        self.resets_at = self.world.now + self.real_timeout

    # The LRM

    def _act(self, liveness: Liveness, agent: Agent) -> None:
        files = self.files()
        if files.status is not self._status:  # the LRM's mode is updated even without a lease
            self._status = files.status
            agent = replace(agent, mode=lrm.plan(agent, files.status, {}, ())[0].mode)
            self.agent, self.reports = agent, (agent.mode, self.reports[1])
        if agent.has_waiver != (has_waiver := self._waived and not self.armed):
            self.agent = agent = replace(agent, has_waiver=has_waiver)
        inputs = (files.version, frozenset(self.running), agent)
        if inputs == self._lrm_inputs or (self.exit is not None and self.world.now < self.exit.stops_at):
            return
        is_protected = self.armed and not self.pause.is_whole
        if not (has_waiver or (is_protected and liveness.may_act(self.clock(), files.version))):
            return
        failed = self.world.disks.failed_on(self) if self.world.disks is not None else ()
        resources = self._resources(files)
        agent, jobs = lrm.plan(agent, files.status, resources, self.guests_with_process(), (), failed)
        held = [job for job in jobs if self.pause.holds(job.sid) or job.sid in self.starting]
        for job in jobs:
            if job not in held:
                agent = self._carry_out(job, agent, resources)
        self.agent = agent
        self.reports = (agent.mode, agent.results)
        waits = any(job.sid in self.running for job in jobs if job.target) or bool(agent.failures)
        waits |= any(job.gives_up for job in jobs)  # the next plan confirms the end
        waits |= bool(held or self.starting)
        self._lrm_inputs = None if waits else (files.version, frozenset(self.running), agent)

    def _carry_out(self, job: Job, agent: Agent, resources: Mapping[str, Resource]) -> Agent:
        disks = self.world.disks
        if job.action is Action.START and disks is not None and job.sid in disks.waiting:
            self._use_replica(disks, job.sid)
            return agent
        if job.action is not Action.STOP and disks is not None and disks.is_damaged(job.sid):
            return lrm.finish(agent, job, False, resources, damaged=job.action is Action.START)
        if job.action is Action.START and self.world.shape.pauses and self.world.rng.random() < STALLS:
            self.stall(job.sid, self.world.rng.uniform(0, 60))
        elif job.action is Action.START:
            self.world.start(self, job.sid)
        elif job.action is Action.STOP:
            self.world.counts["given_up"] += job.gives_up
            self.running.discard(job.sid)
        elif disks is not None and job.sid in disks.waiting:
            return lrm.finish(agent, job, False, resources)  # the guest is locked until it has its new disks
        elif job.target in self.world.obstacles.nodes(job.sid, self.name) or (
            job.sid in self.world.obstacles.pinned and job.sid in self.running
        ):
            return lrm.finish(agent, job, False, resources)  # the migration is refused
        elif job.sid in self.running and not self._sees(job.target):
            return lrm.finish(agent, job, False, resources)  # the target is offline
        else:
            self._migrate(job)
            return agent
        return lrm.finish(agent, job, True, resources)

    def stall(self, sid: str, seconds: float) -> None:
        """Let a start go on only after some time, whatever has happened meanwhile."""
        boot = self.incarnation.boot
        self.starting.add(sid)

        def go_on() -> None:
            self.world.check_watchdog(self)
            if self.incarnation.boot != boot or sid not in self.starting:
                return
            if self.frozen:
                self.world.at(1.0, go_on)
                return
            self.starting.remove(sid)
            self.world.changed_at = self.world.now
            if not self.pause.refuses_start(sid):
                self.world.start(self, sid)

        self.world.at(seconds, go_on)

    def _sees(self, node: str) -> bool:
        view = self.world.store.views[self.name]
        return view is not None and node in view.members

    def _use_replica(self, disks: Disks, sid: str) -> None:
        """Switch a guest to its replica's disks on this node.

        First, the store must confirm that the guest's configuration has not changed. Some replicas turn out
        to be unusable. The node then hands the guest back to the node with its disks.
        """
        incarnation, version = self.incarnation, self.files().owners[sid].version
        if version % UNUSABLE_EVERY == 0:
            undo = Transaction(move={sid: disks.refuse(self, sid)}, owner_versions={sid: version})
            self._send(undo, lambda committed: None)
            return

        def written(committed: bool) -> None:
            if committed and self.incarnation == incarnation:
                disks.switch_to_replica(self, sid)

        self._send(Transaction(owner_versions={sid: version}), written)

    def _migrate(self, job: Job) -> None:
        """Migrate a guest. The guest is paused while the store moves its configuration to the target."""
        runs = job.sid in self.running
        if job.sid in self.world.moving or (runs and not self.world.ready(job.target)):
            return
        self.world.moving[job.sid] = self.name
        self.running.discard(job.sid)

        def answered(committed: bool) -> None:
            if not self.power:
                return
            if self.world.moving.get(job.sid) != self.name:  # a pause has frozen the guest meanwhile
                if committed or not runs:
                    self.running.discard(job.sid)
            elif self.world.moving.pop(job.sid) and runs and committed:
                self.world.arrive(self, job.target, job.sid)
            elif runs:
                self.world.start(self, job.sid)
            if self.agent is not None:
                self.agent = lrm.finish(self.agent, job, committed, {})

        version = self.files().owners[job.sid].version
        change = Transaction(move={job.sid: job.target}, owner_versions={job.sid: version})
        self._send(change, answered)

    def _resources(self, files: StoredState) -> dict[str, Resource]:
        return self.world.resources_with_nodes(files.owners)

    # The CRM

    def _manage(self, liveness: Liveness) -> None:
        """Let the CRM decide what to do with the resources.

        The CRM acts only if this node has quorum and its name sorts first among the members whose HA
        daemons have not been stopped.
        """
        view, files = self.world.store.views[self.name], self.files()
        if view is None or not view.quorate or self._deciding:
            return
        if min(name for name in view.members if not self.world.hosts[name].is_stopped) != self.name:
            return
        if self.world.shape.agents:
            self._switch_off_lost(files)
        reports = [self.world.hosts[name].reports for name in view.members]
        disks = self.world.disks
        coverage = (
            (disks.coverage(), [*map(disks.failed_on, self.world.hosts.values())])
            if disks is not None
            else None
        )
        exits = [host.exit is None for host in self.world.hosts.values()]
        orders = len(self.world.orders)
        inputs = (view, files.version, reports, orders, coverage, self.world.obstacles.pairs, exits)
        if inputs == self._crm_inputs and len(view.members) == len(self.world.hosts) and not files.records:
            return
        nodes = {name: self._observe_node(liveness, name, view, files) for name in self.world.hosts}
        if (inputs, nodes) == (self._crm_inputs, self._nodes):
            return
        facts = Facts(
            nodes,
            self._resources(files),
            self.world.constraints,
            orders=tuple(self.world.orders),
            now=self.world.now,
        )
        decisions = decide(files.status, facts)
        if disks is not None and files is self.world.store.files:  # only current decisions can commit
            states = decisions.status.nodes
            in_maintenance = {name for name, node in nodes.items() if node.mode is Mode.MAINTENANCE}
            in_maintenance |= {name for name in states if states[name] is NodeState.MAINTENANCE}
            disks.check_choices(decisions, view.members, in_maintenance)
        if self.world.obstacles.pairs:
            self.world.obstacles.check_choices(files.status, facts, decisions)
        self.world.orders.clear()
        self._crm_inputs, self._nodes = inputs, nodes
        change = write(decisions, nodes, files, liveness.judge)
        if change != EMPTY:
            self._deciding = True
            self._send(change, self._decision_written)

    def _observe_node(self, liveness: Liveness, name: str, view: View, files: StoredState) -> Node:
        now, (mode, results) = self.clock(), self.world.hosts[name].reports
        since = now - (self.world.now - view.since) * self.rate if view.by_device else None
        node = observe_node(
            name,
            files,
            liveness.judge,
            view.members,
            now,
            vote_since=since,
            mode=mode,
            results=results,
            powered_off=self.power_of_others.off.get(name, 0),
            has_grace=self.grace.covers(name, now),
        )
        if node.has_grace:
            self.world.changed_at = self.world.now  # the time for the recovery begins at the grace's end
        return replace(node, is_leaving=True) if self.world.hosts[name].exit is not None else node

    def _switch_off_lost(self, files: StoredState) -> None:
        """Power off lost nodes with fence agents. Power them on after their guests have been recovered."""
        power, world = self.power_of_others, self.world
        lost = {name for name, state in files.status.nodes.items() if state is NodeState.FENCE}
        for name, version in power.due(files.records, lost).items():
            self._switch_off(power, name, version)
        for name in power.to_switch_on(lost):
            world.at(1.0, partial(world.power_on, world.hosts[name]))

    def _switch_off(self, power: Power, name: str, version: int) -> None:
        def ended(switched_off: bool) -> None:
            power.ended(name, version, switched_off=switched_off)

        def proven(committed: bool) -> None:
            if committed:
                power.attempt(name)
                self.world.run_fence_agent(self, name, version, ended)
            else:
                ended(False)

        self._send(Transaction(record_versions={name: version}), proven)

    def _decision_written(self, committed: bool) -> None:
        self._deciding = False
