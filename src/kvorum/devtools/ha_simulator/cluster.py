"""Runs a scenario on simulated nodes. They use the real HA modules ``manager`` and ``agent``.

Time passes in rounds. In each round, the nodes take turns, and each node's daemons act once. Every five
rounds, the scenario's next batch of commands is executed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from kvorum.devtools.ha_simulator.machine import Failures, Machine
from kvorum.devtools.ha_simulator.scenario import GUEST_SIZE, GUEST_USAGE, Scenario, resource
from kvorum.guests.placement.affinity import compile_rules, group_rules, obey_group
from kvorum.guests.placement.model import Usage
from kvorum.ha import agent as lrm
from kvorum.ha.agent import Action, Job, Leaving
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.orders import Order, parse_order
from kvorum.ha.manager.round import Facts, Lock
from kvorum.ha.model import Node, NodeState, Request

ROUND_SECONDS = 20
ROUNDS_IN_BATCH = 5
REST_SECONDS = 500
"""Seconds for which the cluster is observed after the last command."""
END_SECONDS = 10_000
SILENCE, RESET, FENCED = 3, 10, 12
"""A node without contact counts as lost after 3 seconds, resets itself after 10, and is fenced after 12."""

_MEBIBYTE = 1 << 20
Event = dict[str, Any]


class Cluster:
    """A simulated cluster."""

    def __init__(self, scenario: Scenario) -> None:
        self._scenario = scenario
        self._machines = {
            name: Machine(name, name in scenario.powered, name in scenario.connected)
            for name in sorted(scenario.nodes)
        }
        self._resources = dict(scenario.resources)
        self._status = scenario.status
        self._orders: list[Order] = []
        self._failures = Failures()
        self._now = 0.0
        self._blocked_until = 0.0
        self._skip: dict[str, int] = {}
        self._events: list[Event] = []

    def run(self) -> Iterator[Event]:
        """Run the scenario and yield its events. The last one has the final states."""
        batches, last_batch_at, rounds = list(self._scenario.batches), 0.0, ROUNDS_IN_BATCH - 1
        length = max(ROUND_SECONDS, 2 * len(self._machines))
        start = 0.0
        while start < END_SECONDS:
            start += length
            self._now = start
            if start >= self._blocked_until:
                rounds += 1
            if rounds == ROUNDS_IN_BATCH:
                rounds = 0
                if batches:
                    batch = batches.pop(0)
                    last_batch_at = start if batch else last_batch_at
                    for command in batch:
                        self._command(command)
                elif start - last_batch_at > REST_SECONDS:
                    break
            self._round(start)
            yield from self._take_events()
        final = {
            sid: {"state": str(status.state), "node": status.node}
            for sid, status in self._status.resources.items()
        }
        yield {"t": int(self._now), "kind": "final", "services": final}

    def _take_events(self) -> list[Event]:
        events, self._events = self._events, []
        return events

    def _log_event(self, source: str, kind: str, facts: Mapping[str, object]) -> None:
        self._events.append({"t": int(self._now), "by": source, "kind": kind, **facts})

    def _round(self, start: float) -> None:
        skipped = {daemon for daemon, rounds in self._skip.items() if rounds > 0}
        for daemon in skipped:
            self._skip[daemon] -= 1
        for index, machine in enumerate(self._machines.values()):
            self._now = start + 2 * index
            self._watchdogs()
            if "crm" not in skipped and machine.name == self._manager():
                self._manage(machine)
            self._now += 1
            if "lrm" not in skipped and machine.agent is not None:
                self._act(machine, machine.agent)

    # Membership, leases and watchdogs

    def _members(self) -> list[str]:
        """Returns the nodes that are on and connected, or an empty list if they are not a majority."""
        reachable = [machine.name for machine in self._machines.values() if machine.power and machine.network]
        members = reachable if 2 * len(reachable) > len(self._machines) else []
        for name in members:
            self._machines[name].member_until = self._now
        return members

    def _watchdogs(self) -> None:
        """Reset the nodes that run resources and have lost their lease."""
        members = self._members()
        for machine in self._machines.values():
            if not machine.power or machine.name in members or machine.agent is None:
                continue
            silent = self._now - machine.member_until
            if silent >= RESET and lrm.needs_lease(machine.agent, self._status, machine.running):
                self._log_event(machine.name, "watchdog_poweroff", {"node": machine.name})
                machine.switch_off()

    def _node(self, machine: Machine, members: list[str]) -> Node:
        silent = 0.0 if machine.name in members else self._now - machine.member_until
        is_being_fenced = self._status.nodes.get(machine.name) is NodeState.FENCE
        return Node(
            machine.name,
            member=machine.name in members,
            silent=silent >= SILENCE,
            fenced=machine.lrm_exited or silent > FENCED,
            off=is_being_fenced and machine.restarted,
            mode=machine.mode,
            results=machine.results,
            capacity=self._scenario.nodes[machine.name],
        )

    # The daemons

    def _manager(self) -> str:
        """Returns the node that makes the HA decisions, or an empty string if there is none.

        This is the first member that runs a cluster resource manager (CRM).
        """
        return next((name for name in self._members() if self._machines[name].crm), "")

    def _manage(self, machine: Machine) -> None:
        if not (machine.readable and machine.consistent):
            return
        members = self._members()
        groups = {group.id: group for group in self._scenario.groups}
        resources = {sid: obey_group(guest, groups) for sid, guest in self._resources.items()}
        rules = [*self._scenario.rules, *group_rules(groups.values(), resources.values())]
        facts = Facts(
            {other.name: self._node(other, members) for other in self._machines.values()},
            resources,
            compile_rules(rules, self._scenario.nodes),
            self._scenario.scheduler,
            self._orders,
            self._now,
            ROUND_SECONDS,
        )
        decisions = decide(self._status, facts)
        self._orders = []
        self._status = decisions.status
        for takeover in decisions.takeovers:
            guest = self._resources[takeover.sid]
            lock = guest.lock if takeover.lock is Lock.KEEP else ""
            self._resources[takeover.sid] = replace(guest, node=takeover.target, lock=lock)
        for sid, request in decisions.requests.items():
            self._resources[sid] = replace(self._resources[sid], request=request)
        for name in decisions.fence:
            self._machines[name].restarted = False
        for event in decisions.events:
            self._log_event(machine.name, event.kind, event.facts)

    def _act(self, machine: Machine, agent: lrm.Agent) -> None:
        if machine.name not in self._members() or not (machine.readable and machine.consistent):
            return
        if self._status.nodes.get(machine.name) is NodeState.FENCE:
            return
        agent, jobs = lrm.plan(agent, self._status, self._resources, machine.running)
        for job in jobs:
            agent = lrm.finish(agent, job, self._carry_out(machine, job), self._resources)
        agent, _ = lrm.plan(agent, self._status, self._resources, machine.running)
        machine.agent, machine.mode, machine.results = agent, agent.mode, agent.results
        ends = agent.leaving is not None and lrm.may_end(agent, self._status, machine.running)
        if agent.leaving is not None and (ends or self._gives_up(machine, jobs)):
            self._leave(machine, agent.leaving)

    def _gives_up(self, machine: Machine, jobs: list[Job]) -> bool:
        """Returns whether a node should continue its shutdown although a guest has failed to stop."""
        failed = any(job.action is Action.STOP and not job.uid and job.sid in machine.running for job in jobs)
        return failed and machine.agent is not None and lrm.may_end(machine.agent, self._status, ())

    def _leave(self, machine: Machine, reason: Leaving) -> None:
        self._log_event(machine.name, "daemon_exit", {"node": machine.name})
        if reason is Leaving.RESTART:
            machine.agent = lrm.Agent(machine.name)
            return
        machine.lrm_exited = not machine.running
        machine.switch_off()
        if reason is Leaving.REBOOT:
            machine.switch_on()

    def _carry_out(self, machine: Machine, job: Job) -> bool:
        """Carry out an action of the LRM. Return whether it succeeded."""
        guest = self._resources[job.sid]
        stops = job.action is Action.RELOCATE and job.sid in machine.running
        if stops and not self._carry_out(machine, replace(job, action=Action.STOP)):
            return False
        kind = "move" if job.action in (Action.MIGRATE, Action.RELOCATE) else str(job.action)
        if guest.lock or self._failures.happens(guest, kind, machine.name):
            self._log_event(machine.name, f"{kind}_failed", {"service": job.sid, "node": machine.name})
            return False
        if job.action is Action.START:
            running_on = [other.name for other in self._machines.values() if job.sid in other.running]
            assert not running_on, f"{job.sid} starts on {machine.name} and runs on {running_on}"
            machine.running.add(job.sid)
            self._log_event(machine.name, "service_started", {"service": job.sid, "node": machine.name})
        elif job.action is Action.STOP:
            machine.running.discard(job.sid)
            self._log_event(machine.name, "service_stopped", {"service": job.sid, "node": machine.name})
        else:
            self._move(job.sid, job.target, live=job.action is Action.MIGRATE)
            self._log_event(machine.name, "move_end", {"service": job.sid, "target": job.target})
        return True

    def _move(self, sid: str, target: str, *, live: bool) -> None:
        runs = any(sid in machine.running for machine in self._machines.values())
        for machine in self._machines.values():
            machine.running.discard(sid)
        if runs and live and not sid.startswith("fa:"):  # test resources restart, so a start can fail
            self._machines[target].running.add(sid)
        self._resources[sid] = replace(self._resources[sid], node=target)

    # Commands of a scenario

    def _command(self, command: Mapping[str, Any]) -> None:
        self._log_event("cmdlist", "command", command)
        arguments = {key: value for key, value in command.items() if key != "op"}
        _COMMANDS[command["op"]](self, **arguments)

    def _power(self, node: str, value: str) -> None:
        machine = self._machines[node]
        if value == "on":
            machine.switch_on()
        else:
            machine.switch_off()

    def _network(self, node: str, value: str) -> None:
        self._members()
        self._machines[node].network = value == "on"

    def _shutdown(self, node: str, reason: Leaving) -> None:
        machine = self._machines[node]
        if machine.agent is not None:
            machine.agent = lrm.leave(machine.agent, reason, self._scenario.policy)
            machine.mode = machine.agent.mode

    def _crm(self, node: str, runs: bool) -> None:
        self._machines[node].crm = runs

    def _cfs(self, node: str, what: str, value: str) -> None:
        machine = self._machines[node]
        if what == "rw":
            machine.readable = value == "work"
        else:
            machine.consistent = value == "work"

    def _order(self, line: str) -> None:
        self._orders.append(parse_order(line))

    def _request(self, service: str, state: str) -> None:
        request = Request.STARTED if state == "enabled" else Request(state)
        self._resources[service] = replace(self._resources[service], request=request)

    def _add(self, service: str, node: str, state: str = "started", running: int = 0) -> None:
        size = self._scenario.sizes.get(service, GUEST_SIZE)
        usage = self._scenario.usages.get(service, GUEST_USAGE)
        guest = resource(service, {"node": node, "state": state})
        self._resources[service] = replace(guest, size=size, usage=usage)
        if running:
            self._machines[node].running.add(service)

    def _delete(self, service: str) -> None:
        self._resources.pop(service, None)

    def _lock(self, service: str, lock: str = "backup") -> None:
        self._resources[service] = replace(self._resources[service], lock=lock)

    def _sizes(self, service: str, stats: list[tuple[str, str]]) -> None:
        values, old = dict(stats), self._resources[service].size
        size = Usage(float(values.get("maxcpu", old.cpus)), _memory(values.get("maxmem"), old.memory))
        self._resources[service] = replace(self._resources[service], size=size)

    def _usages(self, service: str, stats: list[tuple[str, str]]) -> None:
        values, old = dict(stats), self._resources[service].usage or GUEST_USAGE
        usage = Usage(float(values.get("cpu", old.cpus)), _memory(values.get("mem"), old.memory))
        self._resources[service] = replace(self._resources[service], usage=usage)

    def _delay(self, seconds: int) -> None:
        self._blocked_until = max(self._blocked_until, self._now) + seconds

    def _skip_round(self, daemon: str, rounds: int = 1) -> None:
        self._skip[daemon] = self._skip.get(daemon, 0) + rounds


def _memory(mebibytes: str | None, default: float) -> float:
    return default if mebibytes is None else float(mebibytes) * _MEBIBYTE


_COMMANDS: Mapping[str, Callable[..., None]] = {
    "power": Cluster._power,
    "network": Cluster._network,
    "shutdown": lambda c, node: c._shutdown(node, Leaving.POWER_OFF),
    "reboot": lambda c, node: c._shutdown(node, Leaving.REBOOT),
    "restart_lrm": lambda c, node: c._shutdown(node, Leaving.RESTART),
    "crm_stop": lambda c, node: c._crm(node, False),
    "crm_start": lambda c, node: c._crm(node, True),
    "crm_enable_node_maintenance": lambda c, node: c._order(f"enable-node-maintenance {node}"),
    "crm_disable_node_maintenance": lambda c, node: c._order(f"disable-node-maintenance {node}"),
    "crm_disarm_ha": lambda c, node, mode: c._order(f"disarm-ha {mode}"),
    "crm_arm_ha": lambda c, node: c._order("arm-ha"),
    "cfs": Cluster._cfs,
    "service_state": Cluster._request,
    "service_migrate": lambda c, service, target: c._order(f"migrate {service} {target}"),
    "service_relocate": lambda c, service, target: c._order(f"relocate {service} {target}"),
    "service_stop": lambda c, service, timeout: c._order(f"stop {service} {timeout}"),
    "service_add": Cluster._add,
    "service_delete": Cluster._delete,
    "service_lock": Cluster._lock,
    "service_unlock": lambda c, service: c._lock(service, ""),
    "service_manual_migrate": lambda c, service, target: c._move(service, target, live=True),
    "service_set_static_stats": Cluster._sizes,
    "service_set_dynamic_stats": Cluster._usages,
    "delay": Cluster._delay,
    "skip_round": Cluster._skip_round,
    "set_version": lambda c, node, version: None,
}
