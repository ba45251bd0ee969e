"""A simulated cluster for the pure core of the cluster's update. It checks the invariants as it acts."""

from __future__ import annotations

import random
from dataclasses import dataclass, field

from kvorum.cluster.quorum import Device, Shape, Voter
from kvorum.cluster.quorum.shape import holds_without
from kvorum.workflows.rolling_update import control
from kvorum.workflows.rolling_update.facts import Cluster, GuestReport, Ha, HaGuest, NodeReport, Packages
from kvorum.workflows.rolling_update.plan import Plan, make_plan
from kvorum.workflows.rolling_update.record import (
    Action,
    Options,
    Order,
    Reboot,
    Record,
    Result,
    State,
    decode,
    encode,
)
from kvorum.workflows.rolling_update.steps import Outcome, step

GIB = 1 << 30
TICK_S = 2


@dataclass
class Vm:
    node: str
    running: bool = True
    memory: int = GIB
    ha: bool = False
    onboot: bool = False
    pinned: str = ""
    local: int = 0
    replicas: frozenset[str] = frozenset()
    backup: int = 0
    """The ticks for which a backup still locks the guest."""
    home: str = ""
    moving: str = ""
    failed: bool = False
    """Whether HA has put it into the state ``error``."""
    recovers: bool = False
    """Whether HA recovers it after its node's reboot, which needs a node that is not in maintenance."""


@dataclass
class Host:
    updates: int = 3
    kernel: bool = True
    memory: int = 64 * GIB
    space: int = 100 * GIB
    reboot_needed: bool = False
    boots: int = 0
    installations: int = 0
    installing: int = 0
    """The ticks that the installation still takes."""
    failed: bool = False
    off: int = 0
    """The ticks until the node is back; negative if it stays off."""
    is_broken: bool = False
    """Whether its packages fail to install."""
    hangs: bool = False
    """Whether it stays off after a reboot."""
    services: tuple[str, ...] = ("pvedaemon", "pve-ha-lrm")
    ceph: str = ""
    task: str = ""
    has_device_vote: bool = True
    lists: str = ""
    working_on: int = 0
    """The number of the order that this run of pvedaemon has taken."""


@dataclass
class World:
    """Call ``start``, and then ``run`` or ``tick``. Every write goes through the record's file format."""

    hosts: dict[str, Host]
    vms: dict[int, Vm] = field(default_factory=dict)
    device: Device | None = None
    maintenance: set[str] = field(default_factory=set)
    queue: list[tuple[str, bool]] = field(default_factory=list)
    rng: random.Random = field(default_factory=lambda: random.Random(0))
    file: bytes = b""
    now: float = 1000.0
    stalled_since: float = 1000.0
    shut_down: set[int] = field(default_factory=set)
    """The guests that a reboot has ended."""

    @classmethod
    def of(cls, count: int, vms: dict[int, Vm] | None = None) -> World:
        return cls({f"n{number}": Host() for number in range(1, count + 1)}, vms or {})

    @property
    def record(self) -> Record:
        return decode(self.file)

    def write(self, record: Record | None) -> None:
        if record is not None:
            self.file = encode(record)

    # What the survey sees

    def shape(self) -> Shape:
        return Shape(tuple(Voter(name, 1, not host.off) for name, host in self.hosts.items()), self.device)

    def running_on(self, node: str) -> list[int]:
        return [vmid for vmid, vm in self.vms.items() if vm.node == node and vm.running]

    def _report(self, name: str, host: Host) -> NodeReport:
        guests = tuple(
            GuestReport(
                vmid,
                vm.running,
                vm.memory,
                "backup" * bool(vm.backup),
                bool(vm.backup or vm.moving),
                dict.fromkeys(self.hosts, vm.pinned) if vm.pinned else {},
                {"local": vm.local} if vm.local else {},
            )
            for vmid, vm in self.vms.items()
            if vm.node == name
        )
        used = sum(self.vms[vmid].memory for vmid in self.running_on(name))
        likely = host.kernel and bool(host.updates)
        packages = Packages(host.updates, host.failed, likely, host.reboot_needed, lists=host.lists)
        return NodeReport(
            str(host.boots), host.memory, host.memory - used, guests, host.task, bool(host.installing),
            host.services, {"local": host.space}, host.ceph, packages, host.has_device_vote,
        )  # fmt: skip

    def _ha_target(self, vmid: int) -> str:
        vm = self.vms[vmid]
        usable = [
            n for n, host in self.hosts.items() if not host.off and n not in {vm.node, *self.maintenance}
        ]
        return "" if vm.pinned or not usable else usable[vmid % len(usable)]

    def cluster(self) -> Cluster:
        up = {name: host for name, host in self.hosts.items() if not host.off}
        guests = {
            vmid: HaGuest(vm.node, True, self._ha_target(vmid), vm.pinned, bool(vm.moving), vm.home)
            if not vm.failed
            else HaGuest(vm.node, started=False, error="it did not start", failed=True)
            for vmid, vm in self.vms.items()
            if vm.ha
        }
        drained = frozenset(self.maintenance)
        return Cluster(
            self.shape(),
            {name: self._report(name, host) for name, host in up.items()},
            ha=Ha(frozenset(up), drained, drained, guests, bool(self.queue)),
            replicas={vmid: vm.replicas for vmid, vm in self.vms.items()},
            storages=dict.fromkeys(up, frozenset({"local"})),
        )

    def plan(self, options: Options | None = None) -> Plan:
        return make_plan(self.cluster(), options or Options(), last="n1")

    # The driver

    def start(self, options: Options | None = None) -> None:
        self.write(
            control.begin(self.record if self.file else None, self.plan(options), "root@pam", self.now)
        )

    def decide(self) -> tuple[bytes, Outcome]:
        return self.file, step(self.record, self.cluster(), self.now, self.now - self.stalled_since)

    def commit(self, read: bytes, outcome: Outcome) -> None:
        if read != self.file:
            return
        self.write(outcome.record)
        self.queue += [outcome.maintenance] if outcome.maintenance else []
        if not outcome.is_stalled:
            self.stalled_since = self.now

    def tick(self) -> None:
        self.commit(*self.decide())
        self.pass_time()

    def run(self, ticks: int = 3000) -> Record:
        for _ in range(ticks):
            if self.record.state is not State.RUNNING:
                return self.record
            self.tick()
        raise AssertionError(f"the update does not end: {self.record.message}")

    def resume(self) -> Record:
        self.write(control.resume(self.record, "root@pam", self.now))
        self.stalled_since = self.now
        return self.run()

    # The nodes and HA

    def pass_time(self) -> None:
        self.now += TICK_S
        for name, host in self.hosts.items():
            self._run_host(name, host)
        for vmid, vm in self.vms.items():
            vm.backup = max(0, vm.backup - 1)
            if vm.ha and not self.hosts[vm.node].off:
                self._run_ha(vmid, vm)
        for node, on in self.queue:
            (self.maintenance.add if on else self.maintenance.discard)(node)
        self.queue.clear()

    def _run_ha(self, vmid: int, vm: Vm) -> None:
        if vm.failed or (vm.recovers and not vm.running and vm.node in self.maintenance):
            return
        vm.running = True
        if vm.moving:
            vm.node, vm.moving = vm.moving, ""
        elif vm.node in self.maintenance and not vm.backup and (target := self._ha_target(vmid)):
            vm.home, vm.moving = vm.home or vm.node, target
        elif vm.home and vm.home not in self.maintenance and not vm.backup:
            vm.home, vm.moving = "", vm.home

    def _run_host(self, name: str, host: Host) -> None:
        if host.off:
            host.off -= host.off > 0
            for vmid, vm in self.vms.items():
                if not host.off and vm.node == name and vm.onboot:
                    vm.running = control.starts_at_boot(self.record, name, vmid)
            return
        if host.installing:
            host.installing -= 1
            if not host.installing:
                host.failed, host.working_on = host.is_broken, 0  # Kvorum's upgrade restarts pvedaemon
                if not host.failed:
                    host.updates, host.reboot_needed = 0, host.kernel
        if (order := control.due_order(self.record, name, str(host.boots))) is None:
            return
        if not order.taken:
            self._note(taken=True)
            host.working_on = order.number
        elif order.vmid:
            self._conclude(self._on_guest(order) if host.working_on == order.number else "interrupted")
        elif order.earlier not in (None, str(host.installations)):
            if not host.installing:
                self._conclude("package 'tool' failed" * host.failed)
        elif reason := control.refusal(self.record, self.shape(), self.running_on(name), ()):
            self._note(result=Result.REFUSED, error=reason)
        elif order.action is Action.INSTALL and order.earlier is None:
            self._note(earlier=str(host.installations))
        else:
            self._interrupt(name, host, order)

    def _note(self, **changes: object) -> None:
        self.write(control.with_order(self.record, self.record, **changes))

    def _conclude(self, error: str) -> None:
        self._note(result=Result.FAILED if error else Result.OK, error=error)

    def _on_guest(self, order: Order) -> str:
        vm = self.vms.get(order.vmid)
        if vm is None or vm.node != order.node or vm.backup:
            return "the VM is gone or locked"
        if order.action is Action.START:
            vm.running = True
        elif vm.pinned or self.hosts[order.target].off:
            return vm.pinned or "the target is offline"
        else:
            vm.node = order.target
        return ""

    def _interrupt(self, name: str, host: Host, order: Order) -> None:
        """Install or reboot, after checking everything that an update promises."""
        record, running = self.record, self.running_on(name)
        assert not any(other.off or other.installing for other in self.hosts.values())
        assert holds_without(self.shape(), name) and not host.ceph
        assert record.turn is not None
        assert record.options.reboot is Reboot.NEVER or set(running) <= set(record.turn.may_stop)
        if order.action is Action.INSTALL:
            host.installations, host.installing = host.installations + 1, self.rng.randint(1, 5)
            return
        self.shut_down.update(running)
        for vmid in running:
            self.vms[vmid].running = False
        host.boots, host.reboot_needed = host.boots + 1, False
        host.off = -1 if host.hangs else self.rng.randint(1, 8)

    def places(self) -> dict[int, tuple[str, bool]]:
        return {vmid: (vm.node, vm.running) for vmid, vm in self.vms.items()}
