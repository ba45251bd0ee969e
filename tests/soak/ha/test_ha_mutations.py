"""Breaks HA's protocol on purpose, and tests that the random walks notice each mutation."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import pytest
from ha_shapes import (
    AGENTS,
    CALM,
    CALM_PAIR,
    DEVICE,
    FAST,
    MANY_REPLICAS,
    OBSTACLES,
    REPLICAS,
    SHUTDOWNS,
    THREE,
    VIRTUAL,
    WATCHDOGS,
)

from kvorum.devtools.ha_simulator import host
from kvorum.devtools.ha_simulator.faults import walk
from kvorum.devtools.ha_simulator.walk import Shape, Violation, World
from kvorum.guests.placement.board import Board
from kvorum.guests.placement.model import Fit
from kvorum.ha import agent
from kvorum.ha.fencing import departure, watchdogs
from kvorum.ha.fencing.heartbeat import Beat, Echoes
from kvorum.ha.fencing.lease import Lease
from kvorum.ha.fencing.liveness import Liveness
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager import crm
from kvorum.ha.manager.power import Power
from kvorum.ha.manager.round import Round
from kvorum.ha.model import NodeState, Status
from kvorum.replication.records import contents

Patch = pytest.MonkeyPatch


def wait_too_short(patch: Patch) -> None:
    patch.setattr(Timing, "fenced", property(lambda self: self.lease + self.watchdog + self.margin - 6))


def confirm_a_fenced_node(patch: Patch) -> None:
    patch.setattr(Echoes, "apply_records", lambda self, records: self._stored_records.update(records))


def act_on_unconfirmed_state(patch: Patch) -> None:
    patch.setattr(Liveness, "may_act", lambda self, now, version: self.lease.holds(now))


def count_a_lease_from_the_echo(patch: Patch) -> None:
    receive_beat = Lease.receive_beat

    def mutated(self: Lease, beat: Beat) -> None:
        before = self.until
        receive_beat(self, beat)
        if self.until > before:
            self.until += self._timing.lease

    patch.setattr(Lease, "receive_beat", mutated)


def renew_a_lease_without_a_majority(patch: Patch) -> None:
    send = Lease.send

    def mutated(self: Lease, now: float, timing: Timing | None = None) -> int:
        self.until = now + self._timing.lease
        return send(self, now, timing)

    patch.setattr(Lease, "send", mutated)


def rely_on_the_device_without_asking(patch: Patch) -> None:
    patch.setattr(
        Lease, "_confirmed", lambda self, n: self._ballots.majority(self._confirming(n), device=True)
    )


def trust_a_failed_fence_agent(patch: Patch) -> None:
    ended = Power.ended
    patch.setattr(
        Power,
        "ended",
        lambda self, node, version, *, switched_off: ended(self, node, version, switched_off=True),
    )


def switch_off_a_node_that_is_back(patch: Patch) -> None:
    patch.setattr(World, "cancels_agent", lambda self, source, name, version: False)


def stop_feeding_after_a_while(patch: Patch) -> None:
    feed = host.Host.feed
    patch.setattr(host.Host, "feed", lambda self: None if self.armed and self.world.now > 100 else feed(self))


def never_end_a_pause(patch: Patch) -> None:
    patch.setattr(Liveness, "may_end_pause", lambda self, now, version, *, is_unprotected: False)


def trust_a_power_off_forever(patch: Patch) -> None:
    observe_node = crm.observe_node

    def mutated(name: str, stored: crm.StoredState, *facts: Any, powered_off: int = 0, **more: Any) -> Any:
        last = stored.records[name].version if powered_off and name in stored.records else 0
        return observe_node(name, stored, *facts, powered_off=last, **more)

    patch.setattr(host, "observe_node", mutated)
    patch.setattr(Power, "due", _due_without_a_version)
    patch.setattr(Power, "to_switch_on", lambda self, lost: [node for node in self.off if node not in lost])


def _due_without_a_version(self: Power, records: Any, lost: Any) -> dict[str, int]:
    return {node: records[node].version for node in lost if node in records and node not in self.off}


def trust_in_guests_without_a_watchdog(patch: Patch) -> None:
    amend = Round.amend

    def mutated(self: Round, sid: str, **values: object) -> Status:
        return amend(self, sid, **{key: value for key, value in values.items() if value is not False})

    patch.setattr(Round, "amend", mutated)
    patch.setattr(agent, "_relies_on_watchdog", lambda status: status.state in agent.IN_TRANSITION)


def disarm_on_unconfirmed_state(patch: Patch) -> None:
    patch.setattr(agent, "may_disarm", lambda running, *, final: True)


def use_a_replica_of_earlier_disks(patch: Patch) -> None:
    patch.setattr(contents, "complete", lambda needs, vmid, copies: [c for c in copies if c.vmid == vmid])


def use_the_oldest_replica(patch: Patch) -> None:
    def oldest(self: Board, sid: str, status: Status) -> str | None:
        copies = self._resources[sid].copies or {}
        return min(copies.keys() & self.nodes.keys(), key=copies.__getitem__, default=None)

    patch.setattr(Board, "recover", oldest)


def leave_guests_on_a_node_in_maintenance(patch: Patch) -> None:
    usable = (NodeState.ONLINE, NodeState.MAINTENANCE)
    patch.setattr(Round, "online", lambda self, node: self.nodes.get(node) in usable)


def believe_the_timeout_of_itco(patch: Patch) -> None:
    patch.setattr(watchdogs, "PUNCTUAL", watchdogs.PUNCTUAL | {"iTCO_wdt"})


def forget_that_closing_feeds(patch: Patch) -> None:
    reset_s = watchdogs.Driver.reset_s
    patch.setattr(watchdogs.Driver, "reset_s", lambda self, timeout, held: reset_s(self, timeout, held=True))


def _hide_from_the_manager(patch: Patch, **fields: Any) -> None:
    def mutated(name: str, stored: crm.StoredState, *facts: Any, **more: Any) -> Any:
        return crm.observe_node(name, replace(stored, **fields), *facts, **more)

    patch.setattr(host, "observe_node", mutated)


def rely_on_announced_times_alone(patch: Patch) -> None:
    _hide_from_the_manager(patch, late_resets={})


def arm_before_the_longer_time_is_known(patch: Patch) -> None:
    patch.setattr(watchdogs, "allowed_reset_s", lambda announced_s, usual, stored_s: 99.0)
    patch.setattr(host.Host, "_store_reset_time", lambda self: None)


def rely_on_the_watchdog_of_a_paused_vm(patch: Patch) -> None:
    _hide_from_the_manager(patch, needs_agent=frozenset())


def ignore_what_a_node_lacks(patch: Patch) -> None:
    patch.setattr(Board, "fit", lambda self, sid: Fit())


def disarm_before_the_waiver_is_acknowledged(patch: Patch) -> None:
    patch.setattr(departure, "may_waive", lambda *, must_disarm, stored, acknowledged: must_disarm)


def rely_on_a_watchdog_despite_a_waiver(patch: Patch) -> None:
    _hide_from_the_manager(patch, waivers={})


def leave_without_waiting_for_the_others(patch: Patch) -> None:
    patch.setattr(departure.Departures, "waits_for", lambda self, now: [])


def arm_again_on_the_last_echoes_of_a_node_that_left(patch: Patch) -> None:
    patch.setattr(Liveness, "lease_to_save", lambda self, now, *, armed: self.lease.until)


def delete_the_waiver_before_arming(patch: Patch) -> None:
    waiver_step = departure.waiver_step

    def mutated(*, is_idle: bool, must_disarm: bool, **facts: bool) -> departure.Step | None:
        return waiver_step(is_idle=is_idle or not must_disarm, must_disarm=must_disarm, **facts)

    patch.setattr(departure, "waiver_step", mutated)


@dataclass(frozen=True)
class Mutation:
    mutate: Callable[[Patch], None]
    shape: Shape = THREE
    first: int = 0
    """The first seed to try. If few seeds detect the mutation, this is set close to one of them."""


MUTATIONS = [
    Mutation(wait_too_short),
    Mutation(confirm_a_fenced_node),
    Mutation(act_on_unconfirmed_state),
    Mutation(count_a_lease_from_the_echo),
    Mutation(renew_a_lease_without_a_majority),
    Mutation(rely_on_the_device_without_asking, DEVICE),
    Mutation(trust_a_failed_fence_agent, AGENTS),
    Mutation(trust_a_power_off_forever, AGENTS),
    Mutation(switch_off_a_node_that_is_back, AGENTS),
    Mutation(stop_feeding_after_a_while, VIRTUAL),
    Mutation(wait_too_short, FAST),
    Mutation(never_end_a_pause, replace(FAST, pauses=True)),
    Mutation(trust_in_guests_without_a_watchdog, first=280),
    Mutation(disarm_on_unconfirmed_state, DEVICE),
    Mutation(use_a_replica_of_earlier_disks, REPLICAS, first=300),
    Mutation(use_the_oldest_replica, MANY_REPLICAS),
    Mutation(leave_guests_on_a_node_in_maintenance),
    Mutation(believe_the_timeout_of_itco, WATCHDOGS),
    Mutation(forget_that_closing_feeds, WATCHDOGS),
    Mutation(rely_on_announced_times_alone, WATCHDOGS),
    Mutation(arm_before_the_longer_time_is_known, WATCHDOGS),
    Mutation(rely_on_the_watchdog_of_a_paused_vm, VIRTUAL),
    Mutation(ignore_what_a_node_lacks, OBSTACLES),
    Mutation(disarm_before_the_waiver_is_acknowledged, SHUTDOWNS),
    Mutation(rely_on_a_watchdog_despite_a_waiver, SHUTDOWNS),
    Mutation(delete_the_waiver_before_arming, SHUTDOWNS, first=100),
    Mutation(leave_without_waiting_for_the_others, CALM),
    Mutation(arm_again_on_the_last_echoes_of_a_node_that_left, CALM_PAIR),
]


@pytest.mark.parametrize("mutation", MUTATIONS, ids=lambda m: m.mutate.__name__)
def test_the_simulation_catches(mutation: Mutation, monkeypatch: Patch) -> None:
    mutation.mutate(monkeypatch)
    for seed in range(mutation.first, mutation.first + 300):
        try:
            walk(seed, 300, mutation.shape)
        except Violation as error:
            print(f"caught by seed {seed}: {error}")
            return
    raise AssertionError("300 seeds did not detect the mutation")
