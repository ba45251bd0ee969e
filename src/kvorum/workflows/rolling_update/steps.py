"""Decides the next step of an update. Does no I/O.

    outcome = step(record, cluster, now, waited_s)
    ...        # write ``outcome.record`` and ``outcome.maintenance``, unless the stored record has changed

A step depends only on the record and on the cluster as it is now, and has no effect but that one write. So a
driver may die at any moment, and an outdated driver can do nothing. Each node goes through these phases:

    waiting ─► empty ─► install ─► reboot ─► verify ─► return ─► done

Invariant: a node gets the order to install or to reboot only while all other nodes work, quorum holds without
it, and it runs no guest except those that may stay. The node checks this again (``control.refusal``).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from kvorum.cluster.quorum.shape import holds_without
from kvorum.core.findings import Finding
from kvorum.workflows.rolling_update import plan
from kvorum.workflows.rolling_update.control import without_fresh_order
from kvorum.workflows.rolling_update.facts import Cluster, GuestReport, NodeReport, Packages
from kvorum.workflows.rolling_update.record import (
    Action,
    Immovable,
    Move,
    Order,
    Phase,
    Record,
    Result,
    State,
    Turn,
)

ATTEMPTS = 3
"""How often an order is given that may have failed only because somebody else was working on the guest."""
QUIET_S = 5
"""A wait that is shorter than this leaves no line in the log."""
GRACE_S = 90
"""How long the update waits for something that passes soon or never."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a step."""

    record: Record
    maintenance: tuple[str, bool] | None = None
    """An order for the HA manager: a node, and whether its maintenance begins or ends."""
    is_stalled: bool = False
    """Whether nothing has progressed. The caller counts ``waited_s`` from the last step that did progress."""


def needs_driver(record: Record) -> bool:
    """Returns whether there are steps to take. A paused update still follows the order that it has given."""
    return record.state is State.RUNNING or (record.state is State.PAUSED and record.order is not None)


def step(record: Record, cluster: Cluster, now: float, waited_s: float) -> Outcome:
    """Returns the record after the next step.

    While the record has an order, ``cluster`` needs only the report of the order's node. Otherwise it needs
    all reports, and a full one of the node whose turn it is.
    """
    if not needs_driver(record):
        return Outcome(record)
    record = _noting_reboots(record, cluster, now)
    if (turn := record.turn) is None:
        record = _with_losses(record, cluster)
        return Outcome(replace(record, state=State.DONE).noting(_summary(record), now))
    return _Step(record, turn, cluster, now, waited_s).take()


def without_facts(record: Record, error: str, now: float, waited_s: float) -> Outcome:
    """Returns the step for when the facts can't be collected, for example because a file is damaged."""
    if waited_s < min(GRACE_S, record.options.timeout):
        return Outcome(record, is_stalled=True)
    return _stopped(record, f"Can't read the state of the cluster: {error.rstrip('.')}.", now)


def _stopped(record: Record, text: str, now: float) -> Outcome:
    """Stop the update. An order that its node has not taken yet is withdrawn."""
    stopped = replace(without_fresh_order(record), state=State.STOPPED, stops=record.stops + 1)
    if (turn := record.turn) is not None and turn.ends_maintenance:
        text += (
            f" {turn.node} is still in maintenance, so HA uses it only as a last resort. To end the "
            "maintenance before you continue the update, run: "
            f"ha-manager crm-command node-maintenance disable {turn.node}"
        )
    return Outcome(stopped.noting(text, now))


def _noting_reboots(record: Record, cluster: Cluster, now: float) -> Record:
    """Returns the record with the nodes' boot ids, and with a remark for each unplanned reboot."""
    turns = []
    for turn in record.turns:
        report, outage = cluster.reports.get(turn.node), turn.outage
        boot = report.boot if report is not None else turn.seen_boot
        is_ordered = turn.phase is Phase.REBOOT and turn.boot == turn.seen_boot
        if turn.seen_boot not in ("", boot) and not is_ordered:
            outage = f"{turn.node} had an unplanned reboot; check that its guests run."
            record = record.noting(outage, now)
        turns.append(replace(turn, seen_boot=boot, outage=outage))
    return replace(record, turns=tuple(turns))


def _with_losses(record: Record, cluster: Cluster) -> Record:
    """Returns the record with a remark for each node that was online at the start, and is offline now."""
    lost = (set(record.nodes) & set(cluster.nodes)) - cluster.shape.present_nodes
    turns = (
        replace(turn, outage=f"{turn.node} was lost during the update; check that its guests run.")
        if turn.node in lost
        else turn
        for turn in record.turns
    )
    return replace(record, turns=tuple(turns))


def _summary(record: Record) -> str:
    done = ", ".join(turn.node for turn in record.turns if turn.phase is Phase.DONE)
    idle = ", ".join(turn.node for turn in record.turns if turn.phase is Phase.SKIPPED and not turn.note)
    notes = [f"No updates were listed for {idle}."] if idle else []
    notes += [turn.remarks for turn in record.turns if turn.remarks]
    return " ".join([f"The update has ended on {done}." if done else "No node was updated.", *notes])


@dataclass(frozen=True, slots=True)
class _Step:
    """One decision. A method that returns ``None`` has found nothing to do or to wait for."""

    record: Record
    turn: Turn
    cluster: Cluster
    now: float
    waited_s: float

    @property
    def node(self) -> str:
        return self.turn.node

    @property
    def report(self) -> NodeReport:
        return self.cluster.reports[self.node]

    def take(self) -> Outcome:
        if self.node not in self.cluster.nodes:
            text = f"{self.node} is no longer in the cluster."
            return self._go(replace(self.record, order=None), text, phase=Phase.SKIPPED, note=text)
        if self.record.order is not None:
            return self._follow(self.record.order)
        return self._await_node(self.node) or _PHASES[self.turn.phase](self)

    # Outcomes

    def _go(self, record: Record, text: str, **changes: object) -> Outcome:
        return Outcome(record.with_turn(**changes).noting(text, self.now))

    def _saying(self, text: str) -> Record:
        return self.record if text == self.record.message else self.record.noting(text, self.now)

    def _bide(self, subject: str) -> Outcome:
        """Wait without a limit for something that is being worked on."""
        return Outcome(self._saying(f"Waiting: {subject}."))

    def _wait(self, fault: str, remedy: str, limit_s: float | None = None) -> Outcome:
        """Wait for a fault to pass, and stop the update if it does not."""
        limit_s = min(self.record.options.timeout, limit_s or self.record.options.timeout)
        fault = fault.rstrip(".")
        if self.waited_s >= limit_s:
            return _stopped(
                self.record, f"After {limit_s:g} s, {fault}; {remedy}, and continue the update.", self.now
            )
        record = self._saying(f"Waiting: {fault}.") if self.waited_s >= QUIET_S else self.record
        return Outcome(record, is_stalled=True)

    def _is_grace_over(self) -> bool:
        return self.waited_s >= min(GRACE_S, self.record.options.timeout)

    def _order(
        self, record: Record, text: str, node: str, action: Action, move: Move | None = None
    ) -> Outcome:
        order = Order(record.orders + 1, node, action, *((move.vmid, move.target) if move else ()))
        return Outcome(replace(record, order=order, orders=order.number).noting(text, self.now))

    def _set_maintenance(self, on: bool) -> Outcome | None:
        ha = self.cluster.ha
        if (self.node in ha.maintenance, self.node in ha.drained) == (on, on):
            return None
        fault = f"HA has not {'begun' if on else 'ended'} the maintenance of {self.node}"
        waiting = self._wait(fault, "see 'ha-manager status'")
        must_ask = (self.node in ha.maintenance) != on and not ha.has_orders and waiting.is_stalled
        if not must_ask:
            return waiting
        return Outcome(waiting.record.with_turn(ends_maintenance=True), (self.node, on), is_stalled=True)

    # Orders

    def _follow(self, order: Order) -> Outcome:
        record, report = replace(self.record, order=None), self.cluster.reports.get(order.node)
        if order.action is Action.REBOOT and report is not None and report.boot != self.turn.boot:
            return self._go(record, f"{self.node} has rebooted.", phase=Phase.VERIFY)
        if order.result is not None:
            return self._conclude(record, order)
        if order.node not in self.cluster.nodes:
            return Outcome(record)
        if order.action is Action.REBOOT and order.taken:
            return self._wait(f"{self.node} is not back from its reboot", "look at its console")
        if waiting := self._await_node(order.node):
            return waiting
        if not order.taken:
            return self._wait(f"{order.node} has not begun its step", "see 'journalctl -u pvedaemon' there")
        return Outcome(self.record)

    def _conclude(self, record: Record, order: Order) -> Outcome:
        key, error = f"{order.action} {order.vmid}", order.error.rstrip(".")
        failures = {name: count for name, count in record.failures.items() if name != key}
        if order.result is Result.OK:
            record = replace(record, failures=failures)
            if order.action is Action.INSTALL:
                return self._go(record, f"{self.node} has installed its updates.", phase=Phase.REBOOT)
            if order.action is Action.START:  # not again, even if the guest switches itself off
                record = record.with_turn(stopped=tuple(v for v in self.turn.stopped if v != order.vmid))
            return Outcome(record)
        # A reboot that has reported a failure may happen all the same, so its boot id stays.
        if order.action is Action.REBOOT and order.result is Result.REFUSED:
            record = record.with_turn(boot="", stopped=(), off=())
        count = record.failures.get(key, 0) + 1
        record = replace(record, failures={**failures, key: count})
        label = self._named(order.vmid)
        text = {
            Action.MIGRATE: f"{label} could not migrate from {order.node} to {order.target}",
            Action.INSTALL: f"{order.node} could not install its updates",
            Action.REBOOT: f"{order.node} could not reboot",
            Action.START: f"{label} could not start on {order.node}",
        }[order.action]
        if count < ATTEMPTS and (order.vmid or order.result is Result.REFUSED):
            return Outcome(record.noting(f"{text} yet: {error}.", self.now))
        return _stopped(replace(record, failed_task=order.upid), f"{text}: {error}.", self.now)

    # Conditions

    def _await_node(self, name: str) -> Outcome | None:
        if name not in self.cluster.shape.present_nodes:
            return self._wait(f"{name} is offline", "bring it back")
        if name not in self.cluster.reports:
            return self._wait(f"{name} does not answer", "see 'systemctl status pvedaemon pveproxy' there")
        return None

    def _await_change(self, name: str) -> Outcome:
        return self._wait(f"{name} is installing packages or shutting down", "let it finish")

    def _await_ha(self) -> Outcome | None:
        """Wait until HA works on the node. A silent HA seems to have no maintenance and no guests."""
        if self.turn.had_ha and self.node not in self.cluster.ha.nodes:
            return self._wait(f"HA does not work on {self.node}", "see 'ha-manager status'")
        return None

    def _stop_for_failed_guest(self) -> Outcome | None:
        for vmid in self.turn.ha_guests:
            if (guest := self.cluster.ha.guests.get(vmid)) is not None and guest.failed:
                fault = f"HA has given up on {self._named(vmid)}" + f" ({guest.error})" * bool(guest.error)
                text = f"{fault}; see 'ha-manager status', and continue the update."
                return _stopped(self.record, text, self.now)
        return None

    def _await_cluster(self) -> Outcome | None:
        """Wait until the cluster can spare the node."""
        cluster = self.cluster
        for name in cluster.nodes:
            if name in self.record.nodes or name in cluster.shape.present_nodes:
                if waiting := self._await_node(name):
                    return waiting
                if cluster.reports[name].changing:
                    return self._await_change(name)
        if not holds_without(cluster.voters, self.node):
            return self._wait(f"the cluster has no quorum without {self.node}", "see 'pvecm status'")
        if cluster.ha.trouble:
            return self._wait(Finding.in_plain(cluster.ha.trouble).message, "see 'ha-manager status'")
        if self.report.storage_trouble:
            return self._wait(self.report.storage_trouble, "let the storage recover")
        return None

    def _named(self, *vmids: int) -> str:
        return plan.named_vms(vmids, self.cluster.containers)

    def _await_guest(self, guest: GuestReport) -> Outcome | None:
        if guest.busy:
            return self._bide(f"{self._named(guest.vmid)} is busy" + f" ({guest.lock})" * bool(guest.lock))
        if guest.lock and guest.running:
            return self._wait(f"{self._named(guest.vmid)} has the lock '{guest.lock}'", "see its tasks")
        return None

    def _await_work(self) -> Outcome | None:
        """Wait until the node does nothing that an installation or a reboot would interrupt."""
        if self.report.work:
            return self._bide(f"{self.node} runs the task {self.report.work}")
        return next(filter(None, map(self._await_guest, self.report.guests)), None)

    def _placements(self) -> tuple[plan.Placement, ...]:
        pending = {turn.node for turn in self.record.turns if turn.phase is not Phase.DONE}
        planned = {move.vmid: move.target for move in self.turn.planned}
        return plan.place(self.cluster, self.node, set(self.cluster.nodes) - pending, planned)

    def _await_blocker(self, guest: plan.Placement) -> Outcome:
        remedy = f"mend that or shut the {'container' if guest.is_container else 'VM'} down"
        return self._wait(plan.cannot_leave(self.node, guest), remedy, GRACE_S)

    def _clear(self) -> Outcome | None:
        """Get the node ready for an interruption. Guests may arrive at any time, so each phase calls this."""
        waiting = self._await_cluster() or (self._set_maintenance(True) if self.turn.had_ha else None)
        if waiting := waiting or self._stop_for_failed_guest() or self._await_ha_departures():
            return waiting
        guests = [guest for guest in self._placements() if not guest.overloads]
        reports = {guest.vmid: guest for guest in self.report.guests}
        for guest in guests:
            if guest.target and not guest.by_ha and not self._await_guest(reports[guest.vmid]):
                move = Move(guest.vmid, guest.target)
                others = (other for other in self.turn.moved if other.vmid != move.vmid)
                record = self.record.with_turn(moved=(*others, move))
                text = f"Migrating {self._named(move.vmid)} from {self.node} to {move.target}."
                return self._order(record, text, self.node, Action.MIGRATE, move)
        blocking = plan.blockers(guests, self.record.options, self.turn.may_stop)
        return self._await_work() or (self._await_blocker(blocking[0]) if blocking else None)

    def _await_ha_moves(self) -> Outcome | None:
        moving = sorted(vmid for vmid, guest in self.cluster.ha.guests.items() if guest.moving)
        return self._bide(f"HA is migrating {self._named(*moving)}") if moving else None

    def _await_ha_departures(self) -> Outcome | None:
        guests = self.cluster.ha.guests
        if waiting := self._await_ha_moves():
            return waiting
        for vmid, guest in sorted(guests.items()):
            here = self.report.guest(vmid)
            if guest.target and ((guest.node == self.node and guest.started) or (here and here.running)):
                fault = f"HA has not moved {self._named(vmid)} off {self.node}" + f" ({guest.error})" * bool(
                    guest.error
                )
                return (here and self._await_guest(here)) or self._wait(fault, "see 'ha-manager status'")
        return None

    # Phases

    def _waiting(self) -> Outcome:
        record, ha = self.record, self.cluster.ha
        if waiting := self._await_cluster():
            return waiting
        if not plan.has_work(self.report.packages or Packages(), record.options):
            return self._go(record, f"{self.node} has no updates any more.", phase=Phase.SKIPPED)
        if ha.has_orders and ha.nodes:
            return self._wait("HA has not read its orders", "see 'ha-manager status'")
        if waiting := self._await_ha_moves() or self._await_work():
            return waiting
        if blocking := plan.blockers(self._placements(), record.options, self.turn.may_stop):
            if record.options.immovable is not Immovable.SKIP or not self._is_grace_over():
                return self._await_blocker(blocking[0])
            text = f"{self.node} was skipped. {plan.cannot_leave(self.node, blocking[0])}"
            return self._go(record, text, phase=Phase.SKIPPED, note=text)
        return self._go(
            record,
            f"Emptying {self.node}.",
            phase=Phase.EMPTY,
            had_ha=self.node in ha.nodes,
            services=self.report.services,
            storages=tuple(sorted(self.report.storages)),
            ha_guests=tuple(
                sorted(v for v, one in ha.guests.items() if one.node == self.node and one.started)
            ),
        )

    def _empty(self) -> Outcome:
        packages = self.report.packages or Packages()
        phase = Phase.INSTALL if packages.are_due else Phase.REBOOT
        return self._clear() or Outcome(self.record.with_turn(phase=phase))

    def _install(self) -> Outcome:
        text = f"Installing the updates of {self.node}."
        record = self.record.with_turn(
            doubt=plan.doubt_about_lists(self.node, self.report.packages or Packages())
        )
        return self._clear() or self._order(record, text, self.node, Action.INSTALL)

    def _reboot(self) -> Outcome:
        if self.turn.boot not in ("", self.report.boot):
            return self._go(self.record, f"{self.node} has rebooted.", phase=Phase.VERIFY)
        packages = self.report.packages or Packages()
        if not plan.must_reboot(packages, self.record.options):
            note = f"{self.node} still needs a reboot." if packages.reboot_needed else ""
            return self._go(
                self.record, note or f"{self.node} needs no reboot.", phase=Phase.VERIFY, note=note
            )
        stopped = tuple(guest.vmid for guest in self.report.guests if guest.running)
        text = f"Rebooting {self.node}" + f", which shuts down {self._named(*stopped)}" * bool(stopped) + "."
        off = tuple(guest.vmid for guest in self.report.guests if not guest.running)
        record = self.record.with_turn(boot=self.report.boot, stopped=stopped, off=off)
        return self._clear() or self._order(record, text, self.node, Action.REBOOT)

    def _verify(self) -> Outcome:
        node, report = self.node, self.report
        for service in self.turn.services:
            if service not in report.services:
                return self._wait(
                    f"{service} does not run on {node}", f"see 'systemctl status {service}' there"
                )
        for storage in self.turn.storages:
            if storage not in report.storages and storage in self.cluster.storages.get(node, ()):
                return self._wait(f"storage '{storage}' does not work on {node}", "see 'pvesm status' there")
        if waiting := self._await_ha():
            return waiting
        if self.turn.boot and report.work:  # such as the start of the guests with ``onboot``
            return self._bide(f"{node} runs the task {report.work}")
        note = self.turn.note
        if self.turn.boot and (report.packages or Packages()).reboot_needed:
            note = f"{node} still needs a reboot, although it has rebooted; see which kernel it boots."
        return self._go(
            self.record, f"{node} works, and gets its guests back.", phase=Phase.RETURN, note=note
        )

    def _return(self) -> Outcome:
        if self.report.changing:
            return self._await_change(self.node)
        # HA may be unable to start its guests until the maintenance has ended.
        waiting = self._await_ha() or self._restart_guests(by_ha=False)
        if waiting is None and self.turn.ends_maintenance:
            waiting = self._set_maintenance(False) or Outcome(self.record.with_turn(ends_maintenance=False))
        waiting = waiting or self._restart_guests(by_ha=True) or self._bring_back()
        return waiting or self._await_ha_returns() or self._stop_for_failed_guest() or self._finish()

    def _restart_guests(self, *, by_ha: bool) -> Outcome | None:
        vmid = next((v for v in self.turn.stopped if (v in self.cluster.ha.guests) == by_ha), None)
        if vmid is None:
            return None
        guest, managed = self.report.guest(vmid), self.cluster.ha.guests.get(vmid)
        if guest is None or guest.running or (managed is not None and not managed.started):
            return Outcome(self.record.with_turn(stopped=tuple(v for v in self.turn.stopped if v != vmid)))
        if managed is not None:
            return self._wait(f"HA has not started {self._named(vmid)} again", "see 'ha-manager status'")
        text = f"Starting {self._named(vmid)} on {self.node}."
        return self._await_guest(guest) or self._order(
            self.record, text, self.node, Action.START, Move(vmid, "")
        )

    def _bring_back(self) -> Outcome | None:
        waiting = None
        for move in self.turn.moved:
            record = self.record.with_turn(moved=tuple(other for other in self.turn.moved if other != move))
            if move.target in self.cluster.nodes and (absent := self._await_node(move.target)):
                waiting = waiting or absent
                continue
            host, label = self.cluster.reports.get(move.target), self._named(move.vmid)
            guest = host.guest(move.vmid) if host is not None else None
            if guest is None and self.report.guest(move.vmid) is not None:
                return Outcome(record)
            is_asleep = guest is not None and guest.lock and not (guest.running or guest.busy)
            if guest is None or is_asleep or move.vmid in self.cluster.ha.guests:
                text = f"{label} is not brought back, because somebody has changed it meanwhile."
                return Outcome(record.noting(text, self.now))
            if busy := self._await_guest(guest):
                waiting = waiting or busy
                continue
            text = f"Migrating {label} from {move.target} back to {self.node}."
            record, off = self.record, f"{label} was off when it came back to {self.node}."
            if not guest.running and off not in self.turn.note:
                record = record.with_turn(note=f"{self.turn.note} {off}".strip())
            return self._order(record, text, move.target, Action.MIGRATE, Move(move.vmid, self.node))
        return waiting

    def _away(self) -> list[int]:
        guests = self.cluster.ha.guests
        return [vmid for vmid in self.turn.ha_guests if vmid in guests and guests[vmid].node != self.node]

    def _await_ha_returns(self) -> Outcome | None:
        guests = self.cluster.ha.guests
        if waiting := self._await_ha_moves():
            return waiting
        # HA may have good reasons to keep a guest elsewhere, so this wait ends without a failure.
        due = [
            v for v in self._away() if guests[v].started and (guests[v].home == self.node or guests[v].error)
        ]
        if due and self.node not in self.cluster.ha.maintenance and not self._is_grace_over():
            return self._wait(f"HA has not brought {self._named(*due)} back", "")
        return None

    def _finish(self) -> Outcome:
        away = self._away()
        kept = f" HA has not brought {self._named(*away)} back to {self.node}." * bool(away)
        note = (self.turn.note + kept).strip()
        return self._go(self.record, f"{self.node} is updated.{kept}", phase=Phase.DONE, note=note)


_PHASES: dict[Phase, Callable[[_Step], Outcome]] = {
    Phase.WAITING: _Step._waiting,
    Phase.EMPTY: _Step._empty,
    Phase.INSTALL: _Step._install,
    Phase.REBOOT: _Step._reboot,
    Phase.VERIFY: _Step._verify,
    Phase.RETURN: _Step._return,
}
