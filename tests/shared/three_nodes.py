"""A cluster of three nodes in one process, for tests in which features meet. It needs no root.

    async def test_a_guest_fails_over(three_nodes: ThreeNodes) -> None:
        await three_nodes.create(100, "n1", scsi0="shared:0.01")
        await three_nodes.manage(100)
        await three_nodes["n1"].kill()
        await until(lambda: three_nodes.runs_on(100) in ("n2", "n3"))

Each node runs the daemon from ``build``, and HA's LRM and CRM. Guests are real QEMUs with real disk images.
The storage ``local`` is a directory of each node, and ``shared`` is one directory for all nodes.

The store is in memory, calls between nodes are direct, and the watchdogs never reset a node. The background
work of the package ``cluster`` does not run, because it drives Corosync. Methods that need Corosync or
systemd belong in the lab.
"""

from __future__ import annotations

import asyncio
import contextlib
import glob
import json
import logging
import random
import shutil
import subprocess
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import node_qemu
import psutil
import pytest
from built import daemon_in
from child_processes import children_with, programs_reaped
from fake_lvm import FakeLvm
from guests_world import NodeView, qemu_facts
from memory_store import MemoryStore
from skips import require_qemu
from stream_server import unix_server
from typical_hardware import disk_options, typical

import kvorum
from kvorum.api.declaration import Identity, Page, Peers, plain, to_json
from kvorum.api.declaration.router import Trait
from kvorum.api.tasks import TaskRunner
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import DeadlineExceeded, HandledBy, KvorumError, NoQuorum, Unreachable
from kvorum.core.features import (
    own_advertised,
    render_version_file,
    version_file_path,
)
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.guests.container.volumes import mounts
from kvorum.guests.container.volumes.model import Record
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import missing_folders, owners
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.process import start_time
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.ha.daemons import agent, watchdog_devices
from kvorum.ha.daemons.crm import Crm
from kvorum.ha.daemons.link import SOCKET
from kvorum.ha.daemons.lrm import Lrm, listening
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.sentences import sentence
from kvorum.ha.model import sid_in
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status import reports
from kvorum.server.peers import form_fields
from kvorum.store import Expect, File, Member, Membership, Operation, Write
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

log = logging.getLogger(__name__)
Parameters = Mapping[str, object] | None
NAMES = ("n1", "n2", "n3")
DEADLINE_S = 90.0
TIMING = Timing(interval=0.2, lease=2.0, watchdog=1.0, margin=0.5, silence=1.0, qdevice=0.5)
_STORAGES = "storage.cfg"


async def until[T](condition: Callable[[], T | None]) -> T:
    """Returns the first true value of ``condition``. Raises ``TimeoutError`` after ``DEADLINE_S``."""
    async with asyncio.timeout(DEADLINE_S):
        while not (value := condition()):
            await asyncio.sleep(0.02)
    return value


@dataclass(frozen=True, slots=True)
class Task:
    """A task that has ended."""

    upid: str
    succeeded: bool
    status: str
    log: str


class TaskFailed(KvorumError):
    """A task has failed. The message is the task's log."""


class _Clock:
    """HA's clock. It slows down with the event loop, so that a busy machine lets no lease expire."""

    def __init__(self) -> None:
        self._now = time.monotonic()

    def __call__(self) -> float:
        self._now += 1e-6
        return self._now

    async def run(self) -> None:
        while True:
            await asyncio.sleep(0.05)
            self._now += 0.05


class _View(NodeView):
    """A node's view of the store during one boot. In storage.cfg, the folder ``NODE`` is the node's own."""

    def __init__(self, node: str, shared: MemoryStore, root: Path) -> None:
        super().__init__(node, shared)
        self._any, self._own = f"{root}/NODE/".encode(), f"{root}/{node}/".encode()
        self.alive = True

    def read(self, path: str) -> File | None:
        file = super().read(path)
        if file is None or path != _STORAGES:
            return file
        return msgspec.structs.replace(file, data=file.data.replace(self._any, self._own))

    async def transact(
        self, operations: Sequence[Operation], expect: Sequence[Expect] = (), **options: Any
    ) -> int:
        await asyncio.sleep(0)  # a real write lets other tasks run
        if not self.alive:
            raise NoQuorum(f"node '{self.node}' is off")
        operations = [
            msgspec.structs.replace(step, data=step.data.replace(self._own, self._any))
            if isinstance(step, Write) and step.path == _STORAGES
            else step
            for step in operations
        ]
        expect = [Expect(one.path, one.version) if one.path == _STORAGES else one for one in expect]
        return await super().transact(operations, expect, **options)

    def keep_published(self, key: str, value: bytes | None, ttl: float = 30.0) -> None:
        if self.alive:
            super().keep_published(key, value, ttl)

    def die(self) -> None:
        """Refuse all writes from now on, and withdraw what the node has published."""
        for key in self._published:
            self.keep_published(key, None)
        self.alive = False


class _Descriptors(DescriptorStore):
    """Stands in for systemd's store of file descriptors."""

    def _send(self, text: str, descriptors: Sequence[int]) -> None:
        pass


class Node(Peers):
    """One node. As ``Peers``, it carries its daemon's calls to the other nodes."""

    def __init__(self, cluster: ThreeNodes, name: str) -> None:
        self._cluster, self.name = cluster, name
        self.root = cluster.root / name
        self.paths = Paths.under(self.root)
        self.is_up = False
        self._pvedaemon, self._ha = contextlib.AsyncExitStack(), contextlib.AsyncExitStack()
        self._requests: set[asyncio.Task[object]] = set()

    def service[S](self, kind: type[S]) -> S:
        """Returns a service of the node's current daemon."""
        return self.daemon.services.get(kind)

    def images(self) -> list[str]:
        """Returns the names of the disk images in the node's storage ``local``."""
        # Unlike ``Path.glob``, this passes over a folder that a daemon has just removed.
        found = glob.glob(f"{self.paths.state}/vz/images/*/*", include_hidden=True)  # noqa: PTH207
        return sorted(path.name for path in map(Path, found) if path.is_file())

    async def boot(self) -> None:
        """Switch the node on, and wait until its daemons run. Guests with ``onboot`` are not started."""
        cluster = self._cluster
        for folder in (self.paths.run, self.paths.state):
            folder.mkdir(parents=True, exist_ok=True)
        self.store = _View(self.name, cluster.store, cluster.root)
        if cluster.lvm is not None:
            cluster.lvm.switch_on(self.name)
        cluster.set_online(self.name, True)
        if cluster.store.membership.quorate and (folders := missing_folders(cluster.store, self.name)):
            await cluster.store.transact(folders)  # as pve-cluster does
        await self.start_ha()
        await self._start_daemon()
        await until(lambda: self.name in reports.lrm_reports(self.store))

    async def start_ha(self) -> None:
        """Start the node's LRM and CRM."""
        cluster, watchdog = self._cluster, self.paths.run / "watchdog"
        await self._ha.enter_async_context(unix_server(_read_all, watchdog))
        self.lrm = lrm = Lrm(
            self.store, self.paths, _Descriptors("unused", {}), timing=TIMING, watchdog=str(watchdog),
            clock=cluster.clock,
        )  # fmt: skip
        _report_as_on_a_server(lrm)
        crm = Crm(
            self.store, self.paths.run / SOCKET, timing=TIMING, clock=cluster.clock,
            on_event=lambda event: log.warning("HA on %s: %s", self.name, sentence(event)),
        )  # fmt: skip
        self._ha.callback(lambda: [link.close() for link in lrm._links])  # as when its process ends
        await self._ha.enter_async_context(listening(lrm, self.paths.run))
        work = asyncio.create_task(lrm.run()), asyncio.create_task(crm.run())
        await self._ha.enter_async_context(cancelled_on_exit(*work))

    async def stop_ha(self) -> None:
        """Stop the node's LRM and CRM in order, as systemd does. Their reports vanish at once."""
        await self.lrm.leave()
        await self._ha.aclose()
        (self.paths.run / "watchdog").unlink(missing_ok=True)
        for key in (reports.LRM, reports.CRM):
            await self.store.publish(key, b"", 0)

    async def restart_daemon(self) -> None:
        """Restart pvedaemon in order, as an upgrade does. Its tasks are cancelled, and the guests go on."""
        await self._stop_daemon()
        await self._start_daemon()

    def halt(self) -> None:
        """Take the node out of the cluster, and kill its guests. ``close`` must follow."""
        self.store.die()
        self._cluster.set_online(self.name, False)
        self._kill_processes()
        if self._cluster.lvm is not None:
            self._cluster.lvm.switch_off(self.name)

    async def kill(self) -> None:
        """Cut the node's power. Its guests die, and its files stay as they are at this moment."""
        self.halt()
        # A cancelled task cleans up, which a dead node can't. So put the files back afterwards.
        kept = self.root.with_suffix(".kept")
        shutil.rmtree(kept, ignore_errors=True)
        copy = ["cp", "--archive", "--one-file-system", self.root, kept]  # not into containers' volumes
        subprocess.run(copy, check=False)  # a temporary file may vanish
        await self.close()
        for image in kept.rglob("vm-*"):  # a disk keeps its inode, which its stamp names
            original = self.root / image.relative_to(kept)
            if original.is_file() and original.stat().st_mtime_ns == image.stat().st_mtime_ns:
                original.replace(image)
        shutil.rmtree(self.root)
        kept.rename(self.root)
        shutil.rmtree(self.paths.run)

    async def close(self) -> None:
        """End the node's daemons and guests."""
        try:
            self._kill_processes()
            await self._ha.aclose()
            await self._stop_daemon()
        finally:
            self._kill_processes()
            self._unmount()

    def _unmount(self) -> None:
        """End the mounts of the node's containers. A daemon leaves them for its successor."""
        for path in mounts.below(self.paths.run.resolve()):
            subprocess.run(["umount", "--lazy", path], check=False, capture_output=True)

    async def _start_daemon(self) -> None:
        daemon = daemon_in(self.root, self.store, self._cluster.facts, self)
        parts = {name: part for name, part in daemon.parts.items() if name != "cluster"}
        self.daemon = replace(daemon, parts=parts)
        await self._pvedaemon.enter_async_context(self.daemon.running())
        self.is_up = True

    async def _stop_daemon(self) -> None:
        self.is_up = False
        async with cancelled_on_exit(*self._requests):
            pass
        await self._pvedaemon.aclose()

    def _kill_processes(self) -> None:
        """Kill the node's guests, and this process's other descendants that use the node's files."""
        guests = self.service(GuestManager).all_qemus() if self.is_up else []
        pids = {guest.process.pid for guest in guests if not guest.process.ended.is_set()}
        for path in self.paths.run.glob("kvorum-volumes/*.json"):  # these processes are no descendants
            record = msgspec.json.decode(path.read_bytes(), type=Record)
            for pid, started in (record.server, *(entry.helper for entry in record.entries)):
                with contextlib.suppress(OSError):
                    pids |= {pid} if pid and start_time(pid) == started else set()
        pids |= {child.pid for child in children_with(f"{self.root}/")}
        for pid in pids:
            with contextlib.suppress(psutil.Error):
                psutil.Process(pid).kill()

    async def answer(
        self,
        identity: Identity,
        verb: str,
        path: str,
        parameters: Parameters,
        timeout: float,
        warnings: list[str] | None = None,
    ) -> Any:
        """Run an API method on this node, and return its answer as a client would decode it.

        The answer's warnings are appended to ``warnings``.
        """

        async def handle() -> object:
            match, pairs = self.daemon.router.match(verb, path), form_fields(parameters or {})
            await match.load()
            self.daemon.caller.authorise(match, identity, pairs)
            result, said = await self.daemon.caller.answer(match, identity, pairs)
            if warnings is not None:
                warnings.extend(said)
            return json.loads(to_json(plain(result.rows if isinstance(result, Page) else result)))

        if not (self.is_up and self.store.alive):
            raise Unreachable(f"can't reach node '{self.name}'")
        request = asyncio.create_task(handle())
        self._requests.add(request)
        request.add_done_callback(self._requests.discard)
        request.add_done_callback(_report_crash)
        await asyncio.wait([request], timeout=timeout)
        if not request.done():
            raise DeadlineExceeded(f"node '{self.name}' did not answer '{verb} {path}' within {timeout:g} s")
        if request.cancelled():
            raise Unreachable(f"node '{self.name}' did not complete its answer")
        return request.result()

    async def call(
        self, node: str, verb: str, path: str, parameters: Parameters = None, *, timeout: float = 10.0
    ) -> object:
        if not self.store.alive or node not in NAMES:
            raise Unreachable(f"can't reach node '{node}'")
        identity = Identity(f"{self.name}@node", node=self.name)
        return await self._cluster[node].answer(identity, verb, path, parameters, max(timeout, DEADLINE_S))


def _report_as_on_a_server(lrm: Lrm) -> None:
    """Keep the lack of cgroups out of the node's report. The node still can't pause, and does not try."""
    report = lrm._pausing.report

    def without_cgroups() -> reports.PauseReport:
        found = report()
        return msgspec.structs.replace(found, obstacle="") if "cgroups" in found.obstacle else found

    lrm._pausing.report = without_cgroups  # type: ignore[method-assign]


def _report_crash(request: asyncio.Task[object]) -> None:
    """Log a request's unexpected exception. An ordinary error is an answer, also if its caller has left."""
    error = None if request.cancelled() else request.exception()
    if error is not None and not isinstance(error, KvorumError):
        log.error("a request has crashed", exc_info=error)


async def _read_all(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while await reader.read(4096):
        pass


class ThreeNodes:
    """The nodes n1, n2 and n3."""

    def __init__(self, root: Path, facts: NodeFacts) -> None:
        self.root, self.facts, self.clock = root, facts, _Clock()
        # HA's heartbeats use a fixed port, so each cluster gets loopback addresses of its own.
        network = "127.{}.{}".format(*random.SystemRandom().sample(range(1, 255), 2))
        members = tuple(Member(name, id, f"{network}.{id}", False) for id, name in enumerate(NAMES, 1))
        self.store = MemoryStore("n1", Membership("test", members, True, 1, config_version=1))
        self.lvm: FakeLvm | None = None
        self.patch = pytest.MonkeyPatch()
        """Its changes last until the daemons have ended."""
        self.nodes = {name: Node(self, name) for name in NAMES}

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    async def start(self) -> None:
        """Write the cluster's files, and boot all nodes."""
        first, *others = (
            ConfiguredNode(member.name, member.nodeid, 1, {0: member.address})
            for member in self.store.membership.members
        )
        configuration = new_cluster("test", first)
        for other in others:
            configuration = configuration.with_node(other)
        await self.store.write("corosync.conf", configuration.text)
        content = "\tcontent images,backup,iso,snippets\n"
        local = f"dir: local\n\tpath {self.root}/NODE/state/vz\n{content}"
        shared = f"dir: shared\n\tpath {self.root}/shared\n{content}\tshared 1\n"
        await self.store.write(_STORAGES, f"{local}\n{shared}")
        version = render_version_file(own_advertised(kvorum.__version__))
        for name in NAMES:
            await self.store.write(version_file_path(name), version)
        for name in NAMES:
            self.set_online(name, True)
        await asyncio.gather(*(node.boot() for node in self.nodes.values()))

    async def add_lvm(self) -> FakeLvm:
        """Add the storages ``thin``, a thin pool on each node, and ``san``, a shared volume group."""
        self.lvm = lvm = FakeLvm(self.root / "lvm", self.patch)
        lvm.give_each_node_its_view()
        lvm.add_group("san")
        for name in NAMES:
            lvm.add_group(f"pve.{name}", pool="data")
        thin = {"type": "lvmthin", "storage": "thin", "vgname": "pve", "thinpool": "data"}
        for settings in (thin, {"type": "lvm", "storage": "san", "vgname": "san", "shared": 1}):
            await self.call("POST", "/storage", settings)
        return lvm

    def image(self, node: str, volume: VolumeId) -> Path:
        """Returns the file that holds a volume, without asking Kvorum."""
        if self.lvm is not None and volume.storage in ("thin", "san"):
            return self.lvm.files("san" if volume.storage == "san" else f"pve.{node}")[volume.name]
        local = self[node].paths.state / "vz"
        return (self.root / "shared" if volume.storage == "shared" else local) / "images" / volume.name

    def set_online(self, name: str, online: bool) -> None:
        """Tell the store that a node has come or gone. Two nodes have quorum."""
        before, changed = self.store.membership, msgspec.structs.replace
        members = tuple(changed(m, online=online) if m.name == name else m for m in before.members)
        quorate = sum(member.online for member in members) >= 2
        self.store.set_membership(
            changed(before, members=members, quorate=quorate, settled=quorate, version=before.version + 1)
        )

    # The API

    async def call(
        self, verb: str, path: str, parameters: Parameters = None, *, on: str = "", user: str = "root@pam"
    ) -> Any:
        """Call an API method as ``user``, and return its answer. Raises the method's error.

        The request goes to the node ``on``, or to the first node that is up. That node forwards it as usual.
        """
        return await self.answer(Identity(user), verb, path, parameters, on)

    async def answer(
        self,
        identity: Identity,
        verb: str,
        path: str,
        parameters: Parameters,
        on: str = "",
        warnings: list[str] | None = None,
    ) -> Any:
        """Like ``call``. The answer's warnings are appended to ``warnings``."""
        node = self.node_for(verb, path, on)
        is_forwarded = False
        while True:
            try:
                return await node.answer(identity, verb, path, parameters, DEADLINE_S, warnings)
            except HandledBy as other:
                if other.parameters is None or other.node != node.name:
                    if is_forwarded:
                        raise
                    is_forwarded = True
                node, path, parameters = self[other.node], other.path or path, other.parameters or parameters

    def node_for(self, verb: str, path: str, on: str = "") -> Node:
        """Returns the node that runs a request which arrives at ``on``, or at the first node that is up."""
        node = self[on] if on else next(node for node in self.nodes.values() if node.is_up)
        match = node.daemon.router.match(verb, path)
        if match.has(Trait.ON_NODE):
            node = self.nodes.get(match.values["node"], node)
        return node

    async def wait(self, upid: str) -> Task:
        """Wait until a task has ended, successfully or not."""
        tasks = self[upid.split(":")[1]].service(TaskRunner)
        record = await tasks.wait(upid, DEADLINE_S)
        return Task(upid, record.succeeded, record.status, "\n".join(await tasks.lines(upid)))

    async def run(self, verb: str, path: str, parameters: Parameters = None, **options: str) -> Task:
        """Call a method that starts a task, and wait for the task. Raises ``TaskFailed`` if it fails."""
        task = await self.wait(await self.call(verb, path, parameters, **options))
        if not task.succeeded:
            raise TaskFailed(task.log)
        return task

    async def tasks(self, node: str, type: str) -> list[Task]:
        """Wait for a node's tasks of one type, such as ``qmigrate``. Returns them, the oldest first."""
        records = [record for record in self[node].service(TaskRunner).latest() if record.upid.type == type]
        return [await self.wait(str(record.upid)) for record in reversed(records)]

    # Guests

    def node_of(self, vmid: int) -> str:
        """Returns the node that has a guest's configuration."""
        return owners(self.store.guests())[vmid]

    def runs_on(self, vmid: int) -> str:
        """Returns the node on which a guest runs, or "". Fails if the guest runs twice."""
        managers = {name: node.service(GuestManager) for name, node in self.nodes.items() if node.is_up}
        guests = {name: manager.running(vmid) for name, manager in managers.items()}
        nodes = [name for name, guest in guests.items() if guest is not None and guest.status == "running"]
        assert len(nodes) <= 1, f"VM {vmid} runs on {nodes}"
        return nodes[0] if nodes else ""

    def vm(self, vmid: int) -> str:
        """Returns a guest's path in the API, such as ``/nodes/n1/qemu/100``."""
        return f"/nodes/{self.node_of(vmid)}/qemu/{vmid}"

    def config(self, vmid: int) -> VmConfig:
        """Returns a guest's configuration."""
        file = self.store.read(GuestType.VM.config_path(self.node_of(vmid), vmid))
        assert file is not None
        return VmConfig.parse(vmid, file.text)

    async def create(self, vmid: int, node: str = "n1", **settings: object) -> None:
        """Create a tiny guest with no operating system. Pass disks like ``scsi0="local:0.01"``.

        It has the typical hardware. To unplug a disk while it runs, pass ``scsihw="virtio-scsi-pci"``.
        """
        tiny, settings = {"memory": 32, "vga": "none"}, typical(settings, disk_options(self.facts))
        await self.run("POST", f"/nodes/{node}/qemu", {"vmid": vmid, **tiny, **settings})

    async def write(self, vmid: int, byte: int, key: str = "scsi0") -> None:
        """Fill the second 64 KiB of a running guest's disk with ``byte``, as the guest would."""
        monitor = self[self.node_of(vmid)].service(GuestManager).require_running(vmid).monitor
        for command in (f"write -P {byte} 64k 64k", "flush"):
            line = {"command-line": f'qemu-io -d {key} "{command}"'}
            assert not (await monitor.execute("human-monitor-command", line)).strip()

    def read(self, vmid: int, key: str = "scsi0") -> int:
        """Returns the byte that ``write`` has left on a guest's disk."""
        volume = self.config(vmid).disks[key].volume
        assert volume is not None
        image = self.image(self.node_of(vmid), volume)
        command = ["qemu-io", "-r", "-U", "-f", image.suffix[1:] or "raw", "-c", "read -v 64k 1", str(image)]
        return int(subprocess.run(command, check=True, capture_output=True, text=True).stdout.split()[1], 16)

    async def replicate(self, vmid: int, target: str, number: int = 0) -> None:
        """Create a replication job that is never due, and run it once."""
        job = {"id": f"{vmid}-{number}", "type": "local", "target": target, "schedule": "2099-1-1"}
        await self.call("POST", "/cluster/replication", job)
        await self.run_replication(vmid, number)

    async def run_replication(self, vmid: int, number: int = 0) -> Task:
        """Run a replication job, like ``pvesr run``."""
        return await self.run("POST", f"/kvorum/nodes/{self.node_of(vmid)}/replication/{vmid}-{number}/run")

    async def replicas(self, job: str = "100-0", **options: str) -> list[dict[str, Any]]:
        """Returns the rows of ``pvesr copies`` that a job keeps on its target, the newest first."""
        rows = await self.call("GET", f"/kvorum/copies/{job.partition('-')[0]}", **options)
        return [row for row in rows if (row.get("job"), row.get("origin")) == (job, "job")]

    async def take_over(self, node: str, job: str = "100-0", **options: str) -> Task:
        """Switch a guest whose node is off to a job's newest replica on ``node``. It is not started."""
        path = f"/kvorum/nodes/{node}/copies/{job.partition('-')[0]}/recover"
        return await self.run("POST", path, {"copy": job, "source-is-off": 1, "start": 0}, **options)

    async def clone_copy(self, copy: Mapping[str, Any], newid: int = 900, vmid: int = 100) -> Task:
        """Make a new guest from a row of ``pvesr copies``."""
        parameters = {"copy": copy["copy"], "node": copy["node"], "newid": newid}
        return await self.run("POST", f"/kvorum/copies/{vmid}/clone", parameters)

    async def manage(self, vmid: int, state: str = "started") -> None:
        """Put a guest under HA, and wait until it is in the requested state and HA protects it."""
        await self.call("POST", "/cluster/ha/resources", {"sid": self.sid(vmid), "state": state})
        await until(lambda: self.ha_state(vmid) == state and bool(self.runs_on(vmid)) == (state == "started"))
        if state == "started":
            await until(lambda: read_status(self.store).resources[self.sid(vmid)].seen)

    def sid(self, vmid: int) -> str:
        """Returns a guest's HA resource id."""
        return sid_in(self.store.guests(), vmid)

    def ha_state(self, vmid: int) -> str:
        """Returns the state in which the HA manager sees a guest, or "" if it does not know the guest."""
        status = read_status(self.store).resources.get(self.sid(vmid))
        return str(status.state) if status is not None else ""


async def _end_leftovers(earlier: set[asyncio.Task[Any]]) -> None:
    """End the shielded work that has outlived the daemons.

    The loop's end would cancel asyncio's own tasks, too. A task that is starting a program then never ends.
    """
    source = str(Path(kvorum.__file__).parent)
    tasks = [task for task in asyncio.all_tasks() - earlier if task is not asyncio.current_task()]
    codes = {task: getattr(task.get_coro(), "cr_code", None) for task in tasks}
    async with cancelled_on_exit(*(t for t, code in codes.items() if code and source in code.co_filename)):
        pass


@contextlib.asynccontextmanager
async def running_cluster[C: "ThreeNodes"](
    root: Path, facts: NodeFacts | None = None, create: Callable[[Path, NodeFacts], C] = ThreeNodes
) -> AsyncIterator[C]:
    """Yields a cluster in the folder ``root``, whose path must be short enough for sockets.

    Without ``facts``, it uses the nodes' QEMU if the lab has that.
    """
    require_qemu()
    async with contextlib.AsyncExitStack() as stack:
        if facts is None:
            node_qemu.prefer(stack.enter_context(pytest.MonkeyPatch.context()), root)
        cluster = create(root, facts or await qemu_facts())
        patch = cluster.patch
        await stack.enter_async_context(programs_reaped())
        stack.callback(patch.undo)
        stack.push_async_callback(_end_leftovers, asyncio.all_tasks())
        patch.setattr(watchdog_devices, "SYS", root)  # so that the test machine's watchdogs are never used
        patch.setattr(agent, "time", SimpleNamespace(monotonic=cluster.clock, time=time.time))
        await stack.enter_async_context(cancelled_on_exit(asyncio.create_task(cluster.clock.run())))
        for node in cluster.nodes.values():
            stack.push_async_callback(node.close)
        await cluster.start()
        yield cluster
