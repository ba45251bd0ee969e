"""Runs three nodes of Kvorum 0.1 or 0.2 in one process, as ``three_nodes.py`` does for later releases."""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import psutil
from guests_world import NodeView
from kvorum.access import GeneratedPassword
from kvorum.corosync import ConfiguredNode, new_cluster
from kvorum.interface import Identity, Page, Peers, plain, to_json
from kvorum.store.memory import MemoryStore

import kvorum
from kvorum.core.errors import NoQuorum, Unreachable
from kvorum.core.paths import Paths
from kvorum.server import peers, pvedaemon
from kvorum.store import Expect, MakeDirectory, Member, Membership, Write

NAMES = ("n1", "n2", "n3")
HAS_HA = kvorum.__version__ != "0.1.0"
replace = msgspec.structs.replace


class _View(NodeView):
    """A node's view of the store during one boot. In storage.cfg, the folder ``NODE`` is the node's own."""

    alive = True

    def read(self, path: str) -> Any:
        file = super().read(path)
        if file is None or path != "storage.cfg":
            return file
        return replace(file, data=file.data.replace(b"/NODE/", f"/{self.node}/".encode()))

    async def transact(self, operations: Any, expect: Any = (), **options: Any) -> int:
        await asyncio.sleep(0)
        if not self.alive:
            raise NoQuorum(f"node '{self.node}' is off")
        operations = [
            replace(step, data=step.data.replace(f"/{self.node}/".encode(), b"/NODE/"))
            if isinstance(step, Write) and step.path == "storage.cfg"
            else step
            for step in operations
        ]
        expect = [Expect(one.path, one.version) if one.path == "storage.cfg" else one for one in expect]
        return await super().transact(operations, expect, **options)

    async def publish(self, key: str, value: bytes, ttl: float = 30.0) -> None:
        if self.alive:
            await super().publish(key, value, ttl)


class Node:
    def __init__(self, cluster: EarlyNodes, name: str) -> None:
        self._cluster = cluster
        self.name = name
        self.paths = Paths.under(cluster.root / name)
        self._daemon = contextlib.AsyncExitStack()
        self._ha = contextlib.AsyncExitStack()

    def service(self, kind: type) -> Any:
        return self._services.get(kind)

    async def boot(self) -> None:
        for folder in (self.paths.run, self.paths.state):
            folder.mkdir(parents=True, exist_ok=True)
        self.store = _View(self.name, self._cluster.store)
        self._cluster.set_online(self.name, True)
        await self.restart_daemon()
        if HAS_HA:
            await self._start_ha()

    async def restart_daemon(self) -> None:
        await self._daemon.aclose()
        running = pvedaemon.running(self.store, self.paths, [GeneratedPassword("root's password")])
        self._services = await self._daemon.enter_async_context(running)

    async def _start_ha(self) -> None:
        from kvorum.ha.daemons.crm import Crm
        from kvorum.ha.daemons.link import SOCKET
        from kvorum.ha.daemons.lrm import Lrm, listening

        watchdog = self.paths.run / "watchdog"
        server = await asyncio.start_unix_server(lambda reader, _: reader.read(), watchdog)
        self._ha.callback(server.close)
        lrm = Lrm(self.store, self.paths, watchdog=str(watchdog))
        self._ha.callback(lambda: [link.close() for link in lrm._links])
        await self._ha.enter_async_context(listening(lrm, self.paths.run))
        for work in (lrm, Crm(self.store, self.paths.run / SOCKET)):
            self._ha.callback(asyncio.create_task(work.run()).cancel)

    async def kill(self) -> None:
        """Cut the node's power, while it has no task."""
        self.store.alive = False
        for by_node in self.store._published.values():
            by_node.pop(self.name, None)
        self._cluster.set_online(self.name, False)
        await self._ha.aclose()
        await self._daemon.aclose()
        for path in self.paths.guests_run.glob("*.pid"):
            psutil.Process(int(path.read_text())).kill()
        shutil.rmtree(self.paths.run)

    async def answer(self, identity: Identity, verb: str, path: str, pairs: Any) -> Any:
        if not self.store.alive:
            raise Unreachable(f"can't reach node '{self.name}'")
        own = self.service(Peers)
        match = own._router.match(verb, path)
        own._caller.authorise(match, identity, pairs)
        result = await own._caller.call(match, identity, pairs)
        return json.loads(to_json(plain(result.rows if isinstance(result, Page) else result)))


class EarlyNodes:
    def __init__(self, root: Path) -> None:
        self.root = root
        members = tuple(Member(name, id, f"127.1.1.{id}", True) for id, name in enumerate(NAMES, 1))
        self.store = MemoryStore("n1", Membership("test", members, True, 1))
        self.nodes = {name: Node(self, name) for name in NAMES}

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    def set_online(self, name: str, online: bool) -> None:
        before = self.store.membership
        members = tuple(replace(m, online=online) if m.name == name else m for m in before.members)
        settled = {"settled": True} if hasattr(before, "settled") else {}
        self.store.set_membership(replace(before, members=members, version=before.version + 1, **settled))

    async def call(self, verb: str, path: str, parameters: Any = None, *, user: str = "root@pam") -> Any:
        name = next((name for name in NAMES if f"/nodes/{name}/" in path), "n1")
        return await self[name].answer(Identity(user), verb, path, peers._pairs(parameters or {}))

    async def run(self, verb: str, path: str, parameters: Any = None) -> None:
        upid = await self.call(verb, path, parameters)
        task = f"/nodes/{upid.split(':')[1]}/tasks/{upid}"
        while (status := await self.call("GET", f"{task}/status"))["status"] == "running":
            await asyncio.sleep(0.05)
        assert status["exitstatus"].startswith(("OK", "WARNINGS")), await self.call("GET", f"{task}/log")


@contextlib.asynccontextmanager
async def running_cluster(root: Path) -> AsyncIterator[EarlyNodes]:
    """Yields a cluster that lasts as long as the process."""
    cluster = EarlyNodes(root)

    async def call(own: Any, node: str, verb: str, path: str, pairs: Any, timeout: float) -> Any:
        caller = own._store.node
        return await cluster[node].answer(Identity(f"{caller}@node", node=caller), verb, path, pairs)

    peers.NodePeers._remote = call
    members = cluster.store.membership.members
    first, *others = (ConfiguredNode(each.name, each.nodeid, 1, {0: each.address}) for each in members)
    configuration = new_cluster("test", first)
    for other in others:
        configuration = configuration.with_node(other)
    await cluster.store.write("corosync.conf", configuration.text)
    content = "\tcontent images,backup,iso,snippets\n"
    local = f"dir: local\n\tpath {root}/NODE/state/vz\n{content}"
    await cluster.store.write(
        "storage.cfg", f"{local}\ndir: shared\n\tpath {root}/shared\n{content}\tshared 1\n"
    )
    folders = [f"nodes/{name}/{part}" for name in NAMES for part in ("qemu-server", "priv")]
    await cluster.store.transact([MakeDirectory(folder) for folder in ("priv/lock", *folders)])
    if HAS_HA:
        from kvorum.core.features import own_advertised, render_version_file, version_file_path

        for name in NAMES:
            await cluster.store.write(version_file_path(name), render_version_file(own_advertised("0.2.0")))
    for node in cluster.nodes.values():
        await node.boot()
    yield cluster
