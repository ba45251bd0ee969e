"""Cuts the nodes of ``three_nodes`` off the network, and freezes a guest as HA's pause does.

    network.at("blockdev-mirror", lambda: network.cut("n1", "n2", "n3"))
    ...
    network.heal()

A node that is cut off has no quorum, sees no changes of the store, and reaches no other node's API. Its
daemons go on. QEMU's own connections stay open.
"""

from __future__ import annotations

import asyncio
import copy
import shutil
import signal
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import Any

import node_qemu
import pytest
import three_nodes
from guests_world import qemu_facts
from memory_store import MemoryStore
from msgspec.structs import replace
from three_nodes import Node, ThreeNodes, running_cluster, until

from kvorum.core.errors import Unreachable
from kvorum.core.guest_errors import AgentAbsent
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Gate
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.qmp import DEADLINE_S, Monitor
from kvorum.guests.vm.machine.agent import AgentChannel
from kvorum.store import Change, Expect, Membership, Operation

PAUSE = "paused by HA since 10:15:07, because n1 has no majority"


class _View(three_nodes._View):
    def __init__(self, node: str, shared: MemoryStore, root: Path) -> None:
        super().__init__(node, shared, root)
        self._live = shared
        self.connected = asyncio.Event()
        self.connected.set()

    def cut(self) -> None:
        self._shared = stale = copy.copy(self._live)
        stale._tree = copy.deepcopy(self._live._tree)
        members = tuple(replace(each, online=each.name == self.node) for each in stale.membership.members)
        stale._membership = replace(stale.membership, members=members, quorate=False, settled=False)
        self.connected.clear()

    def heal(self) -> None:
        self._shared = self._live
        self.connected.set()

    async def watch(self, prefix: str | tuple[str, ...] = "") -> AsyncIterator[Change]:
        async for change in self._live.watch(prefix):
            await self.connected.wait()
            yield change

    async def watch_membership(self) -> AsyncIterator[Membership]:
        async for _ in self._live.watch_membership():
            yield self.membership


class Network:
    """The network of a cluster, and the pause of VM 100. The VM's agent is a stand-in."""

    def __init__(self, cluster: ThreeNodes) -> None:
        self.cluster = cluster
        self.frozen: RunningGuest | None = None
        self.has_frozen_files = False
        """Whether the agent has frozen the VM's file systems."""
        self.moments: list[str] = []
        """The commands to QEMU and to its agent so far, and the calls and writes of n1."""
        self._node = "n1"
        self._trap: tuple[str, int, Callable[[], None]] | None = None
        self._intercept(cluster.patch)

    def at(self, moment: str, action: Callable[[], None]) -> None:
        """Call ``action`` right before a moment, such as ``stop``, or ``write 2`` for the second write."""
        name, _, number = moment.partition(" ")
        self.moments, self._trap = [], (name, int(number or 1), action)

    @property
    def has_struck(self) -> bool:
        """Whether the moment of ``at`` has come."""
        return self._trap is None

    def cut(self, *names: str) -> None:
        """Cut each of these nodes off."""
        for name in names:
            self._view(name).cut()
        for name in names:
            self.cluster.set_online(name, False)

    def heal(self) -> None:
        """Connect all nodes again."""
        for name in self.cluster.nodes:
            self._view(name).heal()
            self.cluster.set_online(name, True)

    def freeze(self, node: str = "n1") -> None:
        """Pause the VM. Its QEMU carries out the commands that it gets meanwhile after ``thaw``."""
        self._node = node
        self.frozen = self._manager.qemu(100)
        assert self.frozen is not None
        self.frozen.process.signal(signal.SIGSTOP)
        self._manager.notify_change()

    def thaw(self) -> None:
        """End the pause, if there is one."""
        if (guest := self.frozen) is not None:
            guest.process.signal(signal.SIGCONT)
            self.frozen = None
            self._manager.notify_change()

    async def kill(self) -> None:
        """End the pause as after a takeover."""
        assert self.frozen is not None
        self.frozen.process.signal(signal.SIGKILL)
        await until(lambda: self._manager.running(100) is None and not self._manager.gate.busy(100))
        self.frozen = None
        self._manager.notify_change()

    @property
    def _manager(self) -> GuestManager:
        return self.cluster[self._node].service(GuestManager)

    def _view(self, name: str) -> _View:
        view = self.cluster[name].store
        assert isinstance(view, _View)
        return view

    def _pass(self, moment: str) -> None:
        self.moments.append(moment)
        if self._trap is not None and self._trap[:2] == (moment, self.moments.count(moment)):
            action, self._trap = self._trap[2], None
            action()

    def _intercept(self, patch: pytest.MonkeyPatch) -> None:
        execute, call, transact = Monitor.execute, Node.call, _View.transact

        async def to_qemu(monitor: Monitor, command: str, arguments: Any = None, **options: Any) -> Any:
            self._pass(command)
            is_frozen = self.frozen is not None and self.frozen.monitor is monitor
            if is_frozen and options.get("deadline_s", DEADLINE_S) < 3600:  # the heartbeat has no deadline
                options["deadline_s"] = 0.02  # so that a short pause is like one of minutes
            return await execute(monitor, command, arguments, **options)

        async def to_agent(agent: AgentChannel, command: str, *_: object, **__: object) -> None:
            self._pass(command)
            if self.frozen is not None:
                raise AgentAbsent("QEMU guest agent is not running")
            if command == "guest-shutdown":
                await self._manager.require_qemu(100).stop("shut down")
            if command.startswith("guest-fsfreeze-"):
                self.has_frozen_files = command.endswith("-freeze")

        async def to_node(node: Node, other: str, verb: str, path: str, *rest: Any, **options: Any) -> object:
            if node.name == "n1":
                self._pass(path.rpartition("/")[2])
            if other != node.name and not all(self._view(n).connected.is_set() for n in (node.name, other)):
                raise Unreachable(f"can't reach node '{other}'")
            return await call(node, other, verb, path, *rest, **options)

        async def to_store(
            view: _View, operations: Sequence[Operation], expect: Sequence[Expect] = (), **options: Any
        ) -> int:
            if view.node == "n1" and any(getattr(each, "path", "").endswith(".conf") for each in operations):
                self._pass("write")
            return await transact(view, operations, expect, **options)

        def pause_of(gate: Gate, vmid: int) -> str:
            return PAUSE if self.frozen and (gate._registry.store.node, vmid) == (self._node, 100) else ""

        patch.setattr(Monitor, "execute", to_qemu)
        patch.setattr(AgentChannel, "execute", to_agent)
        patch.setattr(AgentChannel, "execute_without_reply", to_agent)
        patch.setattr(Node, "call", to_node)
        patch.setattr(_View, "transact", to_store)
        patch.setattr(Gate, "pause_of", pause_of)


@pytest.fixture(name="network")
async def network_fixture(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Network]:
    """A running cluster with the nodes' QEMU, for each test module that imports this fixture."""
    root = tmp_path_factory.mktemp("c")
    node_qemu.use(monkeypatch, root)
    monkeypatch.setattr(three_nodes, "_View", _View)
    async with running_cluster(root, await qemu_facts()) as cluster:
        yield Network(cluster)
    shutil.rmtree(root)
