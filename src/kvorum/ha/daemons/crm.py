"""pve-ha-crm: decides for the whole cluster what happens to its resources.

The daemon runs on every node, but only the instance on the online node with the lowest id makes decisions.
While the cluster has HA resources, that instance runs a round of decisions once a second. Each round is
written in one transaction, which fails if the store's HA state has changed since the round read it. So it
does no harm if two managers decide at the same time.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.memo import Memo
from kvorum.ha import changes, reports
from kvorum.ha.ballots import Ballots
from kvorum.ha.changes import COMMANDS, parse_record
from kvorum.ha.config import RESOURCES
from kvorum.ha.crm import Owner, Shown, Transaction, observe_node, write
from kvorum.ha.daemons import records, takeover, wire
from kvorum.ha.daemons.cluster import DeviceVote, read_cluster
from kvorum.ha.daemons.facts import GuestFacts
from kvorum.ha.daemons.link import Counting, Link, LogText, SeenHeartbeat, Subscribe, connected
from kvorum.ha.daemons.power_switch import PowerSwitch
from kvorum.ha.daemons.replicas import replica_used
from kvorum.ha.fencing import Judge
from kvorum.ha.manager import decide
from kvorum.ha.model import Event, Mode, Node, NodeState, vmid_of
from kvorum.ha.orders import Order, parse_order
from kvorum.ha.reports import CrmReport, Lost, LrmReport
from kvorum.ha.round import Decisions, Facts
from kvorum.ha.sentences import LOGGED, sentence
from kvorum.ha.status_file import FILE, render_status
from kvorum.ha.timing import Timing
from kvorum.ha.waits import Wait
from kvorum.replication import failover
from kvorum.store import Delete, Expect, File, Operation, Store, Write

log = logging.getLogger(__name__)

REPORT_S = 10.0
RETRY_S = 1.0
FENCING_INTERVAL_S = 0.25
LOAD_INTERVAL_S = 10.0
"""Seconds between two checks of the nodes' measured load, for automatic rebalancing."""


class Crm:
    """The HA manager daemon of this node. It makes decisions only while it is the cluster's leader."""

    def __init__(
        self,
        store: Store,
        socket: Path,
        *,
        timing: Timing | None = None,
        say: Callable[[Event], None] = lambda event: None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Create the manager. After a round's decisions are stored, ``say`` is called with each event."""
        self._store, self._socket, self._say, self._clock = store, socket, say, clock
        self._timing = timing or Timing()
        self._facts = GuestFacts(store)
        self._status = Memo(parse_record)
        self._ballots = Ballots([read_cluster(store).ballot])
        self._judge = Judge(self._ballots, self._timing)
        self._link: Link | None = None
        self._power = PowerSwitch(store, self._log_event, self._wake)
        self._changed = asyncio.Event()
        self._reported = 0.0
        self._last_report = CrmReport(0)
        self._waiting: Mapping[str, Wait] = {}
        """Maps the id of each waiting resource to the reason for its wait, as of the latest round."""
        self._basis: object = None
        self._again_at: float | None = None
        self._device = DeviceVote()

    async def run(self) -> None:
        """Work until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._listen())
            for prefix in ("ha", "nodes"):
                group.create_task(self._watch(prefix))
            group.create_task(self._watch_membership())
            while True:
                self._changed.clear()
                await self._report()
                leads = self._leads()
                if not leads:
                    self._power.cancel_all()
                busy = leads and await self._round()
                if not busy:
                    self._waiting = {}
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self._next_round_delay() if busy else REPORT_S):
                        await self._changed.wait()

    def _next_round_delay(self) -> float:
        """Returns the seconds until the next round. The pause is shorter while a node is being fenced."""
        lost = records.versions(self._store)
        return min(FENCING_INTERVAL_S, self._timing.interval) if lost else self._timing.interval

    async def _listen(self) -> None:
        """Receive the heartbeats that this node's LRM forwards. Without them, this CRM can't fence nodes."""
        while True:
            with contextlib.suppress(OSError):
                async with connected(self._socket) as link:
                    link.send(Subscribe())
                    self._link = link
                    async for message in link.messages():
                        if isinstance(message, SeenHeartbeat):
                            self._judge.receive_beat(wire.unpacked(message.beat), self._clock())
                        elif isinstance(message, Counting) and message.ballots:
                            self._ballots.kept = message.ballots
            self._link = None
            await asyncio.sleep(RETRY_S)  # poll, because no event signals that the LRM is back

    async def _watch(self, prefix: str) -> None:
        async for _ in self._store.watch(prefix):
            self._changed.set()

    async def _watch_membership(self) -> None:
        async for membership in self._store.watch_membership():
            self._device.update_membership(membership, read_cluster(self._store).ballot, self._clock())
            self._changed.set()

    async def _report(self) -> None:
        report, last = CrmReport(int(time.time()), self._lost_nodes(), self._waiting), self._last_report
        is_new = (
            _reset_time_known(report.lost) != _reset_time_known(last.lost) or report.waiting != last.waiting
        )
        if self._reported and not is_new and self._clock() - self._reported < REPORT_S:
            return
        with contextlib.suppress(KvorumError):
            await self._store.publish(reports.CRM, reports.encode(report), reports.TTL_S)
            self._reported, self._last_report = self._clock(), report

    def _lost_nodes(self) -> dict[str, Lost]:
        """Returns the last heartbeat time and the reset deadline of each node that has a fencing record.

        The deadline is the time by which the node is certain to be reset, or ``None`` if that is not known
        yet. Both times are in Unix seconds.
        """
        members, now, wall = self._members(), self._clock(), time.time()
        lost = {}
        for node, version in records.versions(self._store).items():
            left = self._judge.seconds_left(node, version, members, now, vote_since=self._device.since)
            certain = None if left is None else math.ceil(wall + left)
            lost[node] = Lost(int(wall - self._judge.age(node, now)), certain)
        return lost

    def _members(self) -> frozenset[str]:
        return frozenset(member.name for member in self._store.membership.members if member.online)

    def _leads(self) -> bool:
        """Returns whether this CRM is the leader, which makes the decisions for the cluster.

        Among the online nodes that run a CRM, the node with the lowest id leads. Without quorum, there is no
        leader.
        """
        membership = self._store.membership
        if not membership.quorate:
            return False
        with_manager = reports.crm_reports(self._store).keys() | {self._store.node}
        leading = [m for m in membership.members if m.online and m.name in with_manager]
        first = min(leading, key=lambda member: member.nodeid, default=None)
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
            shown = self._read_state(status_file)
        except KvorumError as error:
            log.error("%s Remove the file, and HA creates a new one.", error)
            return False
        lost = {name for name, state in shown.status.nodes.items() if state is NodeState.FENCE}
        self._power.reconcile(shown.records, lost)
        nodes = self._nodes(shown)
        basis, now = (store.version, nodes, self._facts.replicas.coverage()), time.time()
        if basis == self._basis and (self._again_at is None or now < self._again_at):
            return bool(shown.status.resources or shown.records)
        orders = [order for order in map(_order, _lines(orders_file)) if order is not None]
        constraints = changes.read(store).constraints(tuple(self._ballots.newest.votes))
        scheduler = self._facts.scheduler()
        resources = self._facts.resources(measured=scheduler.measured)
        decisions = decide(shown.status, Facts(nodes, resources, constraints, scheduler, orders, now))
        self._again_at, self._waiting = decisions.again_at, reports.truncate_waiting(decisions.waiting)
        if scheduler.measured and scheduler.auto_rebalance:
            self._again_at = min(self._again_at or math.inf, now + LOAD_INTERVAL_S)
        transaction = write(decisions, nodes, shown, self._judge)
        operations, expect, events = self._operations(transaction, decisions, orders_file)
        if not operations:
            self._basis = basis
            return True
        try:
            await store.transact(operations, expect, who="root@pam")
        except Conflict:
            self._changed.set()  # something has changed in the meantime, so decide again
            return True
        except KvorumError as error:
            log.warning("can't write a decision: %s", error)
            return True
        for event in (*decisions.events, *events):
            self._log_event(event)
        self._changed.set()
        return True

    def _wake(self) -> None:
        self._changed.set()

    def _log_event(self, event: Event) -> None:
        """Write an event to the journal. An important event is also sent to the cluster's log."""
        self._say(event)
        if self._link is not None and event.kind in LOGGED:
            self._link.send(LogText(f"HA: {sentence(event)}", LOGGED[event.kind]))

    def _read_state(self, file: File | None) -> Shown:
        """Returns HA's state in the store. Raises ``KvorumError`` if the status ``file`` is invalid."""
        status = self._status.of(file)
        homes = self._facts.homes(status.resources)
        return Shown(
            self._store.version,
            status,
            file.version if file is not None else 0,
            records.records(self._store),
            {sid: Owner(node, found.version) for sid, (node, found) in homes.items()},
        )

    def _nodes(self, shown: Shown) -> dict[str, Node]:
        """Returns what is known about every node."""
        self._ballots.add(read_cluster(self._store).ballot)
        members = self._members()
        said, now = reports.lrm_reports(self._store), self._clock()
        nodes = {}
        for name in self._ballots.newest.votes:
            known = name in said  # a node without an LRM gets no guests
            report = said.get(name) or LrmReport("idle", Mode.ACTIVE, 0)
            node = observe_node(
                name,
                shown,
                self._judge,
                members,
                now,
                vote_since=self._device.since,
                mode=report.mode,
                results=report.results,
                powered_off=self._power.off.get(name, 0),
            )
            nodes[name] = replace(
                node, member=node.member and known, capacity=report.capacity, others=report.others
            )
        return nodes

    def _operations(
        self, what: Transaction, decisions: Decisions, orders: File | None
    ) -> tuple[list[Operation], list[Expect], list[Event]]:
        """Translate a round's decisions into a transaction of the store.

        Returns the operations, the expected file versions, and additional events to report after the commit.
        The list of operations is empty if there is nothing to write.
        """
        store, operations, events = self._store, list[Operation](), list[Event]()
        expected = {FILE, *(records.path(node) for node in {*what.fence, *what.record_versions})}
        if what.status is not None:
            operations.append(Write.of(FILE, render_status(what.status, store.node, int(time.time()))))
        operations += [Write(records.path(node), records.encode(boot)) for node, boot in what.fence.items()]
        operations += [Delete(records.path(node)) for node in what.release]
        if orders is not None and orders.data:
            operations.append(Write(COMMANDS, b""))
            expected.add(COMMANDS)
        if decisions.requests:
            file = changes.read_file(store, RESOURCES)
            for sid, request in decisions.requests.items():
                file = file.changed(sid, {"state": str(request)})
            operations.append(Write.of(RESOURCES, file.render()))
            expected.add(RESOURCES)
        homes = self._facts.homes(what.home_versions)
        for each in decisions.takeovers:
            if each.sid in homes and each.point is None:
                operations += takeover.operations(homes[each.sid][1], each)
            elif each.sid in homes:
                found, record = self._facts.replicas.takeover(
                    homes[each.sid][1], each, time.time() - self._judge.age(each.source, self._clock())
                )
                operations += found
                expected.add(failover.path(vmid_of(each.sid)))
                events += [replica_used(record)] if record is not None else []
        expected |= {file.path for _, file in homes.values()}
        return operations, [Expect.as_read(path, store.read(path)) for path in sorted(expected)], events


def _reset_time_known(lost: Mapping[str, Lost]) -> dict[str, bool]:
    """Returns, for each lost node, whether the CRM knows when the watchdog will have reset the node.

    When the result changes, the CRM publishes its report at once.
    """
    return {node: each.certain is not None for node, each in lost.items()}


def _lines(file: File | None) -> list[str]:
    return [line for line in (file.text if file is not None else "").splitlines() if line.strip()]


def _order(line: str) -> Order | None:
    try:
        return parse_order(line)
    except ValueError as error:
        log.warning("%s", error)
        return None
