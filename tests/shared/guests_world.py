"""Provides nodes for tests. They run in one process, share one store, and call each other directly."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

import msgspec
import node_qemu
import pytest
import stand_ins
from built import Nobody, daemon_in
from command_lines import FACTS
from memory_store import MemoryStore, refuse_worker_threads
from skips import require_qemu

from kvorum.api.declaration import Peers
from kvorum.core.errors import Unreachable
from kvorum.core.paths import Paths
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.clone.clone import Clones
from kvorum.guests.operations.clone.template import Templates
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.options import MigrationOptions
from kvorum.guests.operations.migration.request import Request
from kvorum.guests.operations.migration.source import Migration, Services
from kvorum.guests.operations.migration.target import Incoming
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.operations.vm.hibernate.hibernation import Hibernator
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.guests.qemu import process
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.vm.machine.capabilities import query_features
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.storage import Storages
from kvorum.store import Change, Expect, File, Member, Membership, Operation, Revision, Store

QEMU = os.environ.get("KVORUM_TEST_QEMU", "qemu-system-x86_64")
"""The QEMU program for the tests. KVORUM_TEST_QEMU selects another one."""


_features: dict[str | None, tuple[str, dict[str, str], frozenset[str], bool]] = {}
"""Each QEMU is asked only once, so that a test which starts no guest starts no QEMU."""


async def qemu_facts() -> NodeFacts:
    """Returns the installed QEMU's capabilities. The accelerator is always TCG."""
    program = "the nodes' own" if node_qemu.is_in_use() else shutil.which(QEMU)
    if program not in _features:
        _features[program] = await query_features(QEMU)
    version, machines, types, has_spice = _features[program]
    return NodeFacts(QEMU, version, "tcg", machines, "a test", types, has_spice)


async def spice_facts() -> NodeFacts:
    """Like ``qemu_facts``, but skips the test unless QEMU is installed and supports SPICE."""
    require_qemu()
    facts = await qemu_facts()
    if not facts.has_spice:
        pytest.skip("this host's QEMU has no SPICE (qemu-system-modules-spice)")
    return facts


class NodeView(Store):
    """One node's view of the shared store."""

    def __init__(self, node: str, shared: MemoryStore) -> None:
        self._node = node
        self._shared = shared
        self._published: dict[str, dict[str, bytes]] = vars(shared).setdefault("published_by_nodes", {})
        """The published values, by key and node. All views of one store share this dict."""
        self.failures: list[BaseException | None] = []
        """The errors that the next transactions raise, in order. ``None`` lets a transaction succeed."""

    @property
    def node(self) -> str:
        return self._node

    @property
    def version(self) -> int:
        return self._shared.version

    @property
    def membership(self) -> Membership:
        return self._shared.membership

    def read(self, path: str) -> File | None:
        return self._shared.read(path)

    def names(self, path: str) -> tuple[str, ...]:
        return self._shared.names(path)

    def guests(self) -> Mapping[str, str]:
        return self._shared.guests()

    async def transact(
        self,
        operations: Sequence[Operation],
        expect: Sequence[Expect] = (),
        *,
        who: str = "",
        timeout: float = 20.0,
    ) -> int:
        if self.failures and (failure := self.failures.pop(0)) is not None:
            raise failure
        self._shared.writer = self._node
        try:
            return await self._shared.transact(operations, expect, who=who, timeout=timeout)
        finally:
            self._shared.writer = ""

    def watch(self, prefix: str | tuple[str, ...] = "") -> AsyncIterator[Change]:
        return self._shared.watch(prefix)

    def watch_membership(self) -> AsyncIterator[Membership]:
        return self._shared.watch_membership()

    async def hold(self, name: str, owner: str, seconds: float) -> float:
        return await self._shared.hold(name, owner, seconds)

    async def release_lease(self, name: str, owner: str) -> None:
        await self._shared.release_lease(name, owner)

    def holder(self, name: str) -> str | None:
        return self._shared.holder(name)

    async def publish(self, key: str, value: bytes, ttl: float = 30.0) -> None:
        self.keep_published(key, value)

    def keep_published(self, key: str, value: bytes | None, ttl: float = 30.0) -> None:
        by_node = self._published.setdefault(key, {})
        if by_node.get(self._node) != value:
            self._shared.value_changed[key].notify()
        if value is None:
            by_node.pop(self._node, None)
        else:
            by_node[self._node] = value

    def watch_published(self, key: str) -> AsyncIterator[None]:
        return self._shared.watch_published(key)

    def published(self, key: str) -> Mapping[str, bytes]:
        refuse_worker_threads()
        return dict(self._published.get(key, {}))  # a copy, as from a real store: caches compare it later

    async def history(self, path: str, limit: int = 100) -> tuple[Revision, ...]:
        return await self._shared.history(path, limit)

    async def revision(self, path: str, number: int) -> Revision:
        return await self._shared.revision(path, number)

    async def revisions(self, patterns: Sequence[str], below: int = 0) -> tuple[Revision, ...]:
        return await self._shared.revisions(patterns, below)

    async def adopt(self, *, without_quorum: bool = False) -> None:
        await self._shared.adopt(without_quorum=without_quorum)


class OwnUids(PlainHostResources):
    """Runs each guest under its own uid, which needs root."""

    def identity(self, vmid: int) -> process.Identity:
        return process.Identity(70_000 + vmid, 70_000 + vmid, ())


class Node(Peers):
    """The services of one node, without its background work. Its calls to other nodes go to ``peers``."""

    def __init__(
        self, name: str, root: Path, shared: MemoryStore, facts: NodeFacts | None,
        resources: type[PlainHostResources] = PlainHostResources,
    ) -> None:  # fmt: skip
        self._root, self.paths, self._resources = root, Paths.under(root), resources
        self.store = NodeView(name, shared)
        self.peers: Peers = Nobody()
        self._build(facts or FACTS)

    def rebuild(self) -> None:
        """Replace all services by those of a new daemon, which has not attached to the guests yet."""
        self._build(self.manager.starter.facts)

    def _build(self, facts: NodeFacts) -> None:
        self.services = daemon_in(self._root, self.store, facts, self, resources=self._resources).services
        get = self.services.get
        self.storages, self.manager, self.incoming = get(Storages), get(GuestManager), get(Incoming)
        self.unfinished, self.clones, self.templates = get(Unfinished), get(Clones), get(Templates)
        self.snapshots, self.hibernator, self.points = get(Snapshots), get(Hibernator), get(PointsInTime)

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None,
        *, timeout: float = 10.0,
    ) -> object:  # fmt: skip
        return await self.peers.call(node, verb, path, parameters, timeout=timeout)

    async def close(self) -> None:
        """Stops the node's guests and detaches its manager."""
        for guest in self.manager.all_running():
            await guest.stop("the test is over")
        await self.manager.detach()


class DirectPeers(Peers):
    """Calls another node's methods for incoming migrations directly, without a network.

    ``fail`` maps a method's name to an error that its calls raise.
    """

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self.fail: dict[str, Exception] = {}
        self.calls: list[str] = []

    async def call(
        self,
        node: str,
        verb: str,
        path: str,
        parameters: Mapping[str, object] | None = None,
        *,
        timeout: float = 10.0,
    ) -> object:
        method, vmid = path.rpartition("/")[2], int(path.split("/")[-2])
        if method == "space":  # is asked at intervals, so ``calls`` leaves it out
            return {}
        self.calls.append(method)
        if method in self.fail:
            raise self.fail[method]
        if node not in self._nodes or "/incoming/" not in path:
            raise Unreachable(f"node '{node}' can't be reached")
        incoming, values = self._nodes[node].incoming, parameters or {}
        if method in ("check", "prepare"):
            request = msgspec.json.decode(str(values["request"]), type=Request)
            answer = await (incoming.check(request) if method == "check" else incoming.prepare(request))
            return msgspec.to_builtins(answer)
        await (incoming.resume if method == "resume" else incoming.abort)(vmid, str(values["token"]))
        return None


class Lines(stand_ins.Lines):
    """Records a task's log. ``wanted`` maps a text to an event that is set when a line contains the text."""

    def __init__(self) -> None:
        super().__init__()
        self.wanted: dict[str, asyncio.Event] = {}

    def line(self, text: str) -> None:
        super().line(text)
        for part, event in self.wanted.items():
            if part in text:
                event.set()


class World:
    """Two nodes with local storages and one shared one."""

    def __init__(self, root: Path, facts: NodeFacts) -> None:
        members = tuple(Member(name=f"n{i}", nodeid=i, address="127.0.0.1", online=True) for i in (1, 2))
        self.shared = MemoryStore("n1", Membership(cluster="c", members=members, quorate=True, version=1))
        self.nodes = {name: Node(name, root / name, self.shared, facts) for name in ("n1", "n2")}
        self.peers = DirectPeers(self.nodes)
        for node in self.nodes.values():
            node.peers = self.peers
        self.log = Lines()
        self.root = root

    async def setup(self) -> None:
        local = f"dir: local\n\tpath {self.root}/local\n\tcontent images\n\n"
        shared_storage = f"dir: shared\n\tpath {self.root}/shared\n\tcontent images\n\tshared 1\n"
        await self.shared.write("storage.cfg", local + shared_storage)

    def migration(
        self, vmid: int = 100, source: str = "n1", target: str = "n2", **options: object
    ) -> Migration:
        node = self.nodes[source]
        services = Services(
            node.manager, node.storages, self.peers, node.unfinished, node.services.get(Copies)
        )
        settings = MigrationOptions(vmid=vmid, target=target, online=True, **options)
        return Migration(services, settings, self.log)

    async def close(self) -> None:
        for node in self.nodes.values():
            await node.incoming.close()
            for vmid in node.manager.starter.files.vmids():
                if guest := node.manager.running(vmid):
                    await guest.stop("the test is over")
            await node.manager.detach()
