"""pve-ha-crm: the HA manager, which decides what happens to the HA resources of the whole cluster.

The daemon runs on every node, but only the leader makes decisions. The leader is the online instance with the
lowest node id. While the cluster has HA resources, the leader runs a round of decisions once a second.
It rests while all nodes are members and nothing changes.

Even two leaders at once do no harm: each round writes its decisions in one transaction. That transaction
fails if the HA state has changed since the round began.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import msgspec

from kvorum.core import clock as background_clock
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.memo import Memo
from kvorum.core.reconciler import TICK_S, Reconciler, Signal, Source
from kvorum.guests.model.registry import missing_folders
from kvorum.guests.placement import offers
from kvorum.ha import closing
from kvorum.ha.daemons import late_resets, records, taken, takeover, waivers, wire
from kvorum.ha.daemons.cluster import DeviceVote, read_cluster
from kvorum.ha.daemons.facts import GuestFacts
from kvorum.ha.daemons.link import Counting, Link, LogText, SeenHeartbeat, Subscribe, client
from kvorum.ha.daemons.power_switch import PowerSwitch
from kvorum.ha.fencing.ballots import Ballots
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.ha.fencing.fencer import Judge
from kvorum.ha.fencing.pause import Grace
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.crm import Owner, StoredState, Transaction, observe_node, write
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.orders import Order, parse_order
from kvorum.ha.manager.round import Decisions, Facts, Takeover
from kvorum.ha.manager.sentences import LOGGED, cause, sentence
from kvorum.ha.manager.status_file import FILE, render_status
from kvorum.ha.manager.waits import Wait
from kvorum.ha.model import Event, Mode, Node, NodeState, State, vmid_of
from kvorum.ha.settings import changes
from kvorum.ha.settings.changes import COMMANDS, parse_record
from kvorum.ha.settings.config import FENCING, RESOURCES, nodes_requiring_agent
from kvorum.ha.status import reports
from kvorum.ha.status.reports import CrmReport, Lost, LrmReport
from kvorum.replication.copies import off_nodes
from kvorum.replication.records import announcement, primary
from kvorum.store import Delete, Expect, File, Operation, Store, Write

log = logging.getLogger(__name__)

FENCING_INTERVAL_S = 0.25
LOAD_INTERVAL_S = 10.0
"""Seconds between two checks of the nodes' measured load, for automatic rebalancing."""
_INPUT_KEYS = (*announcement.KEYS, offers.KEY, closing.CLUSTER_KEY)


@dataclass(slots=True)
class _Writes:
    """Collects the parts of one round's transaction."""

    operations: list[Operation] = field(default_factory=list)
    expected: set[str] = field(default_factory=set)
    """The paths of the files that must not have changed since the round has read them."""
    events: list[Event] = field(default_factory=list)
    """The events to report after the commit, besides those of the decisions."""


class Crm:
    """The HA manager daemon of this node. It makes decisions only while it is the cluster's leader."""

    def __init__(
        self,
        store: Store,
        socket: Path,
        *,
        timing: Timing | None = None,
        on_event: Callable[[Event], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Create the CRM. ``on_event`` receives each event.

        A decision's events arrive only after the decision is in the store.
        """
        self._store, self._socket, self._on_event, self._clock = store, socket, on_event, clock
        self._timing = timing or Timing()
        self._facts = GuestFacts(store)
        self._status = Memo(parse_record)
        self._ballots = Ballots([read_cluster(store).ballot])
        self._judge = Judge(self._ballots, self._timing)
        self._link: Link | None = None
        self._changed = Signal()
        self._power = PowerSwitch(store, self._log_event, self._changed.notify)
        self._rests_at: object = None
        """The result of ``_news`` when the leader began to rest, or ``None`` if it does not rest."""
        self._reported_tick = -1.0
        self._last_report = CrmReport(0)
        self._waiting: Mapping[str, Wait] = {}
        """The HA resources that had to wait in the latest round of decisions.

        Maps each resource's id to what it waits for.
        """
        self._last_inputs: object = None
        self._again_at: float | None = None
        self._conflict_version: int | None = None
        """The store's version in the latest round whose decisions the store refused."""
        self._device = DeviceVote()
        self._grace = Grace(clock())

    async def run(self) -> None:
        """Work until cancelled. An unexpected error ends the daemon, which then begins with a fresh state."""
        store, keys = self._store, (reports.LRM, reports.CRM, *_INPUT_KEYS)
        sources = [store.on_files("ha", "nodes"), self._changed.watch]
        sources += [partial(self._end_rest, each) for each in (store.watch, *map(store.on_published, keys))]
        async with asyncio.TaskGroup() as group:
            group.create_task(client(store, self._socket, self._listen).run())
            group.create_task(self._watch_membership())
            await Reconciler("HA", lambda: group.create_task(self._step()), on=sources, every_s=TICK_S).run()

    async def _step(self) -> float | None:
        """Returns the seconds until the next round of decisions. They are fewer while a node is fenced."""
        self._rests_at = None
        await self._report()
        leads = self._is_leader()
        if not leads:
            self._power.cancel_all()
        if not (leads and await self._round()):
            self._waiting = {}
            return None
        lost = records.versions(self._store)
        return min(FENCING_INTERVAL_S, self._timing.interval) if lost else self._timing.interval

    def _rest(self, nodes: Mapping[str, Node]) -> bool:
        """Begin to rest, unless the passing of time can lead to a decision. Returns whether the CRM rests."""
        if not self._waiting and self._again_at is None and nodes.keys() <= self._members():
            self._rests_at = self._news()
        return self._rests_at is not None

    def _news(self) -> object:
        """Returns what a round depends on while all nodes are members. Heartbeats then decide nothing."""
        store, reported = self._store, reports.lrm_reports(self._store)
        lrms = {node: msgspec.structs.replace(each, timestamp=0) for node, each in reported.items()}
        return (
            store.version,
            lrms,
            {*store.published(reports.CRM)},
            [{**store.published(key)} for key in _INPUT_KEYS],
        )

    async def _end_rest(self, source: Source) -> AsyncIterator[None]:
        async for _ in source():
            if self._rests_at is not None and self._rests_at != self._news():
                yield

    async def _listen(self, link: Link) -> None:
        """Receive the heartbeats that this node's LRM forwards. Without them, this CRM can't fence nodes."""
        link.send(Subscribe())
        self._link = link
        async for message in link.messages():
            if isinstance(message, SeenHeartbeat):
                self._judge.receive_beat(wire.unpacked(message.beat), self._clock())
            elif isinstance(message, Counting) and message.ballots:
                self._ballots.active = message.ballots
        self._link = None

    async def _watch_membership(self) -> None:
        async for membership in self._store.watch_membership():
            self._device.update_membership(membership, read_cluster(self._store).ballot, self._clock())
            self._grace.apply_membership(membership.online, self._clock(), is_quorate=membership.quorate)
            self._changed.notify()

    async def _report(self) -> None:
        report, last = CrmReport(int(time.time()), self._lost_nodes(), self._waiting), self._last_report
        # New information is published at once, without waiting for the next tick.
        is_new = (
            _reset_time_known(report.lost) != _reset_time_known(last.lost) or report.waiting != last.waiting
        )
        if (tick := background_clock.now() // TICK_S) == self._reported_tick and not is_new:
            return
        with contextlib.suppress(KvorumError):
            await self._store.publish(reports.CRM, reports.encode(report), reports.TTL_S)
            self._reported_tick, self._last_report = tick, report

    def _lost_nodes(self) -> dict[str, Lost]:
        """Returns a ``Lost`` record for each node that the store marks as lost."""
        members, now, unix_now = self._members(), self._clock(), time.time()
        lost, versions = {}, records.versions(self._store)
        late, needs_agent = self._late_resets(), self._needs_agent()
        for node, version in versions.items():
            seconds_left = self._judge.seconds_left(
                node, version, members, now, vote_since=self._device.since, reset_s=late.get(node, 0)
            )
            reset_at = (
                None if seconds_left is None or node in needs_agent else math.ceil(unix_now + seconds_left)
            )
            lost[node] = Lost(int(unix_now - self._judge.age(node, now)), reset_at)
        return lost

    def _late_resets(self) -> dict[str, float]:
        """Returns the reset time of each node that has a fencing record and a slow watchdog."""
        late = late_resets.read(self._store, records.versions(self._store))
        return {node: record.reset_s for node, record in late.items()}

    def _needs_agent(self) -> frozenset[str]:
        """Returns the nodes that have a fencing record and require their fence agent to succeed."""
        lost = records.versions(self._store)
        if not lost:
            return frozenset()
        return nodes_requiring_agent(changes.read_file(self._store, FENCING)).intersection(lost)

    def _silent_s(self, node: str) -> float:
        return self._judge.age(node, self._clock())

    def _members(self) -> frozenset[str]:
        return frozenset(member.name for member in self._store.membership.members if member.online)

    def _is_leader(self) -> bool:
        """Returns whether this CRM is the leader, which makes the decisions for the cluster.

        Among the online nodes that run a CRM, the node with the lowest id leads. Without quorum, there is no
        leader.
        """
        membership = self._store.membership
        if not membership.quorate:
            return False
        crm_nodes = reports.crm_reports(self._store).keys() | {self._store.node}
        candidates = [m for m in membership.members if m.online and m.name in crm_nodes]
        first = min(candidates, key=lambda member: member.nodeid, default=None)
        return first is None or first.name == self._store.node

    # One round

    async def _round(self) -> bool:
        """Decide once and write the decisions. Return whether another round must follow soon."""
        store = self._store
        status_file, orders_file = store.read(FILE), store.read(COMMANDS)
        resources_file = store.read(RESOURCES)
        if all(file is None or not file.data for file in (status_file, orders_file, resources_file)):
            return False
        try:
            stored = self._read_state(status_file)
        except KvorumError as error:
            log.error("%s Remove the file, and HA creates a new one.", error)
            return False
        for event in self._facts.replicas.outcomes():
            self._log_event(event)
        lost = {name for name, state in stored.status.nodes.items() if state is NodeState.FENCE}
        self._power.reconcile(stored.records, lost)
        nodes = self._nodes(stored)
        disks = self._facts.replicas.coverage(), reports.failed_disks(store)
        inputs = store.version, nodes, disks, self._facts.fits.cluster()
        now = time.time()
        if inputs == self._last_inputs and (self._again_at is None or now < self._again_at):
            return bool(stored.records or (stored.status.resources and not self._rest(nodes)))
        orders = [order for order in map(_order, _lines(orders_file)) if order is not None]
        constraints = changes.read(store).constraints(tuple(self._ballots.newest.votes))
        scheduler = self._facts.scheduler()
        with self._facts.replicas.holding():
            resources = self._facts.resources(
                measured=scheduler.measured, silent_s=self._silent_s, record=stored.status
            )
        for node, report in reports.lrm_reports(store).items():
            for sid in report.failed.keys() & resources.keys():
                if resources[sid].node == node:
                    resources[sid] = reports.with_useful_retries(resources[sid], report.failed[sid])
        decisions = decide(stored.status, Facts(nodes, resources, constraints, scheduler, orders, now))
        self._again_at, self._waiting = decisions.next_round_at, reports.truncate_waiting(decisions.waiting)
        if (scheduler.measured and scheduler.auto_rebalance) or disks[1]:  # a run may bring a newer point
            self._again_at = min(self._again_at or math.inf, now + LOAD_INTERVAL_S)
        transaction = write(decisions, nodes, stored, self._judge)
        operations, expect, events = self._operations(transaction, decisions, orders_file)
        if not operations:
            self._last_inputs = inputs
            return True
        try:
            await store.transact(operations, expect, who="root@pam")
        except Conflict as error:
            if self._conflict_version == stored.version:  # an immediate round would fail in the same way
                log.warning("can't write a decision: %s", error)
            else:
                self._changed.notify()  # something has changed in the meantime, so decide again
            self._conflict_version = stored.version
            return True
        except KvorumError as error:
            log.warning("can't write a decision: %s", error)
            return True
        for event in (*decisions.events, *events):
            self._log_event(event)
        self._changed.notify()
        return True

    def _log_event(self, event: Event) -> None:
        """Write an event to the journal. An important event is also sent to the cluster's log."""
        self._on_event(event)
        if self._link is not None and event.kind in LOGGED:
            self._link.send(LogText(f"HA: {sentence(event)}", LOGGED[event.kind], cause(event)))

    def _read_state(self, file: File | None) -> StoredState:
        """Read the HA state from the store.

        ``file`` is ha/manager_status. Raises ``KvorumError`` if that file is invalid.
        """
        status = self._status.of(file)
        configs = self._facts.configs(status.resources)
        return StoredState(
            self._store.version,
            status,
            file.version if file is not None else 0,
            records.records(self._store),
            {sid: Owner(node, config.version) for sid, (node, config) in configs.items()},
            self._late_resets(),
            self._needs_agent(),
            {
                node: waiver.version
                for node in self._store.membership.nodes
                if (waiver := self._store.read(waivers.path(node))) is not None
            },
        )

    def _nodes(self, stored: StoredState) -> dict[str, Node]:
        """Returns what is known about every node."""
        self._ballots.add(read_cluster(self._store).ballot)
        members = self._members()
        lrm_reports, now = reports.lrm_reports(self._store), self._clock()
        # A round may begin before ``_watch_membership`` has seen the quorum's return.
        self._grace.apply_membership(members, now, is_quorate=self._store.membership.quorate)
        nodes = {}
        for name in self._ballots.newest.votes:
            has_lrm = name in lrm_reports  # a node without an LRM gets no guests
            report = lrm_reports.get(name) or LrmReport("idle", Mode.ACTIVE, 0)
            node = observe_node(
                name,
                stored,
                self._judge,
                members,
                now,
                vote_since=self._device.since,
                mode=report.mode,
                results=report.results,
                powered_off=self._power.off.get(name, 0),
                has_grace=self._grace.covers(name, now),
            )
            nodes[name] = replace(
                node,
                member=node.member and has_lrm,
                lacks_lrm=node.member and not has_lrm,
                capacity=report.capacity,
                unmanaged_usage=report.unmanaged_usage,
                has_watchdog=self._facts.can_arm(name, report),
                is_leaving=self._facts.has_left_in_order(name),
            )
        return nodes

    def _operations(
        self, transaction: Transaction, decisions: Decisions, orders: File | None
    ) -> tuple[list[Operation], list[Expect], list[Event]]:
        """Translate a round's decisions into a transaction of the store.

        Returns the operations, the expected file versions, and additional events to report after the commit.
        The list of operations is empty if there is nothing to write.

        No lock protects a round. Instead, the transaction fails if one of its inputs has changed. This method
        reads their versions itself, so the caller must not await between its own reading and this call.
        Raises ``KvorumError`` if a file that it must change is invalid.
        """
        writes = _Writes()
        self._add_status(writes, transaction)
        self._add_confirmations(writes, decisions)
        self._add_requests(writes, decisions, orders)
        self._add_takeovers(writes, transaction, decisions)
        expect = [Expect.as_read(path, self._store.read(path)) for path in sorted(writes.expected)]
        return writes.operations, expect, writes.events

    def _add_status(self, writes: _Writes, transaction: Transaction) -> None:
        """Write the manager's record, and write and delete the nodes' fencing records."""
        # Every round expects the manager's record, so two managers can't both change it from one state.
        writes.expected.add(FILE)
        # A takeover expects its source's fencing record, which is deleted when that node returns. So the node
        # keeps its guests or loses them, but never both.
        writes.expected.update(map(records.path, {*transaction.fence, *transaction.record_versions}))

        if transaction.status is not None:
            text = render_status(transaction.status, self._store.node, int(time.time()))
            writes.operations.append(Write.of(FILE, text))
        for node, boot in transaction.fence.items():
            writes.operations.append(Write(records.path(node), records.encode(boot)))
        for node in transaction.release:
            writes.operations.append(Delete(records.path(node)))

    def _add_confirmations(self, writes: _Writes, decisions: Decisions) -> None:
        """Delete the waiver and the shutdown record of each node that an administrator has confirmed off.

        With either file, the node's guests would go on waiting for it, unless a replica has everything.
        """
        nodes = {str(event.facts["node"]) for event in decisions.events if event.kind == "fence_confirmed"}
        for node in nodes:
            paths = (waivers.path(node), shutdown_record_path(node))
            writes.operations += [Delete(path) for path in paths if self._store.read(path) is not None]
            writes.expected.update(paths)

    def _add_requests(self, writes: _Writes, decisions: Decisions, orders: File | None) -> None:
        """Empty the file of orders, and write the requested states that the round has changed.

        Both files are expected, so that an order or a setting that a user adds meanwhile is not overwritten.
        """
        if orders is not None and orders.data:
            writes.operations.append(Write(COMMANDS, b""))
            writes.expected.add(COMMANDS)
        if decisions.requests:
            file = changes.read_file(self._store, RESOURCES)
            for sid, request in decisions.requests.items():
                file = file.changed(sid, {"state": str(request)})
            writes.operations.append(Write.of(RESOURCES, file.render()))
            writes.expected.add(RESOURCES)

    def _add_takeovers(self, writes: _Writes, transaction: Transaction, decisions: Decisions) -> None:
        """Move the guests that are taken over, and record what their old and new nodes must know."""
        configs = self._facts.configs(transaction.owner_versions)

        # 1. Move the configurations. The store would refuse the whole round if a target had no folder.
        writes.operations += missing_folders(self._store, *(each.target for each in decisions.takeovers))
        for decision in decisions.takeovers:
            if decision.sid in configs:
                self._add_move(writes, decision, configs[decision.sid][1])

        # 2. Mark the guests on their old nodes. Such a node may only have paused a guest, and must kill it
        # without a thaw. The configuration alone would not tell it so, because it can leave and come back.
        for node, sid in sorted(transaction.marks):
            writes.operations.append(taken.mark(node, vmid_of(sid), transaction.move[sid]))

        # 3. Record which nodes and guests are known to be off, so that a promotion by hand need not ask.
        writes.operations += self._off_records(decisions)

        # 4. Let the new nodes pass the old nodes' locks on a file server. A node with a damaged disk is not
        # fenced, so its locks still count.
        fenced = [each for each in decisions.takeovers if each.sid in configs and not each.is_damaged]
        writes.operations += map(takeover.permit, fenced)

        # A guest whose configuration has changed meanwhile may have migrated, and may be running elsewhere.
        writes.expected.update(file.path for _, file in configs.values())

    def _add_move(self, writes: _Writes, decision: Takeover, file: File) -> None:
        """Move one guest's configuration ``file`` to the node that takes the guest over."""
        vmid = vmid_of(decision.sid)
        if decision.point is None:
            # The guest keeps its disks, so the move is all that it needs.
            verdict = self._facts.fits.failover(vmid, file, decision.target)
            writes.operations += takeover.operations(file, decision, verdict)
            writes.events += takeover.losses(decision, verdict)
        else:
            # The move only orders a failover, and the new node promotes its replica later. The order rests on
            # the record of copies, which says where the primary is, and whether the replica is in sync.
            ran_until = self._ran_until(decision.sid, decision.source)
            operations, _ = self._facts.replicas.takeover(file, decision, ran_until)
            writes.operations += operations
            writes.expected.add(primary.path(vmid))

    def _ran_until(self, sid: str, node: str) -> float:
        """Returns the time up to which a guest may have run on the node that it is taken from."""
        status = self._status.of(self._store.read(FILE)).resources.get(sid)
        damaged_at = status.damaged_at if status is not None else 0.0
        return damaged_at or self._facts.lost_at(node, self._silent_s(node))

    def _off_records(self, decisions: Decisions) -> list[Operation]:
        """Returns the operations that record which lost nodes are off, and which guests have ended there."""
        before = self._status.of(self._store.read(FILE)).resources
        versions = records.versions(self._store)
        off = {node for node, version in self._power.off.items() if versions.get(node) == version}
        off |= {str(event.facts["node"]) for event in decisions.events if event.kind == "fence_confirmed"}
        fenced = {
            str(event.facts["service"])
            for event in decisions.events
            if event.kind == "service_state" and event.facts["to"] == State.RECOVERY
        } - {each.sid for each in decisions.takeovers}
        guests: dict[str, list[int]] = {node: [] for node in off}
        for sid in fenced & before.keys():
            guests.setdefault(before[sid].node, []).append(vmid_of(sid))
        return [
            operation
            for node, vmids in sorted(guests.items())
            for operation in off_nodes.writes(self._store, node, whole=node in off, guests=vmids)
        ]


def _reset_time_known(lost: Mapping[str, Lost]) -> dict[str, bool]:
    """Maps each lost node to ``True`` if its ``stopped_by`` time is known, else to ``False``."""
    return {node: times.stopped_by is not None for node, times in lost.items()}


def _lines(file: File | None) -> list[str]:
    return [line for line in (file.text if file is not None else "").splitlines() if line.strip()]


def _order(line: str) -> Order | None:
    try:
        return parse_order(line)
    except ValueError as error:
        log.warning("%s", error)
        return None
