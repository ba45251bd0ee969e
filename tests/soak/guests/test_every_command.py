"""Tests each command that an operation sends to QEMU, under three faults.

QEMU refuses the command, answers it late, or dies. The caller may get a ``KvorumError``, but no other
exception. If QEMU is still alive, the guest must keep running and soon match its configuration exactly.

Each operation runs once to record its commands, and then again for each command. So new commands are covered
automatically.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec
import pytest
from driven_clock import hurry
from guests_world import Lines, MemoryStore, Node
from qmp_server import LATE_S, QmpServer

from kvorum.api.declaration import Peers
from kvorum.core.errors import KvorumError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.clone.running import copy_running
from kvorum.guests.operations.disk_move.move import Mover
from kvorum.guests.operations.disk_move.options import DiskMoveOptions
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.options import MigrationOptions
from kvorum.guests.operations.migration.request import Answer
from kvorum.guests.operations.migration.source import Migration, Services
from kvorum.guests.operations.snapshots.quiesce import Quiesce
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.operations.vm.late_removals import LateRemovals
from kvorum.guests.qemu.block_nodes import names
from kvorum.guests.qemu.disks import fd_set
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.runtime import RunRecord
from kvorum.guests.vm.machine import iothreads
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.store import Member, Membership

FACTS = NodeFacts("qemu", "10.0.2", "tcg", {"pc": "pc-i440fx-10.0"})
CONF = "nodes/n1/qemu-server/100.conf"
SETTINGS = (
    "memory: 32\nscsihw: virtio-scsi-pci\nballoon: 16\nide2: none,media=cdrom\n"
    "net0: virtio=BC:24:11:00:00:01\nscsi0: local:100/vm-100-disk-0.raw,size=1M\n"
    "virtio0: local:100/vm-100-disk-1.raw,iothread=1,size=1M\n"
)
THREAD = "iothread-virtio0"
DEADLINE_S = LATE_S / 2


class Target(Peers):
    """The other node of a migration."""

    async def call(self, node: str, verb: str, path: str, parameters: object = None, **_: object) -> object:
        answer = Answer(address="127.0.0.1", memory_port=1, disk_port=2)
        return {"prepare": msgspec.to_builtins(answer), "space": {}}.get(path.rpartition("/")[2])


class World:
    """A running guest, its daemon, and the operations that a user may request."""

    def __init__(self, root: Path) -> None:
        members = tuple(Member(name=f"n{i}", nodeid=i, address="127.0.0.1", online=True) for i in (1, 2))
        store = MemoryStore("n1", Membership(cluster="c", members=members, quorate=True, version=1))
        self.root = root
        self.node = Node("n1", root, store, FACTS)
        self.manager = self.node.manager
        self.qemu = QmpServer()
        self.log = Lines()
        self.changes = Changes(self.manager, self.node.storages, self.node.unfinished)
        self.late_removals = self.node.services.get(LateRemovals)
        self.late_removals.start()

    async def begin(self) -> None:
        images = self.root / "vz/images/100"
        images.mkdir(parents=True)
        for number in range(3):
            (images / f"vm-100-disk-{number}.raw").write_bytes(bytes(1 << 20))
        (self.root / "vz/template/iso").mkdir(parents=True)
        (self.root / "vz/template/iso/a.iso").write_bytes(bytes(2048))
        storage = f"dir: local\n\tpath {self.root}/vz\n\tcontent images,iso\n"
        await self.node.store.write("storage.cfg", storage)
        await self.node.store.write(CONF, SETTINGS)
        files = self.manager.starter.files
        files.prepare()
        await self.qemu.listen(files.path(100, "qmp"))
        record = RunRecord(
            vmid=100, pid=1, started=1, running_since=1.0, machine="pc", accelerator="tcg", version="10.0.2"
        )
        monitor = await Monitor.connect("VM 100", str(files.path(100, "qmp")))
        self.guest = RunningGuest(self.config, record, self.qemu.process, monitor)  # type: ignore[arg-type]
        await self._boot(monitor)
        await self.guest.refresh()
        self.manager.adopt(self.guest)
        await asyncio.sleep(0)
        self.qemu.commands.clear()

    async def _boot(self, monitor: Monitor) -> None:
        """Creates the devices that the command line would create."""
        for key in ("scsi0", "virtio0"):
            path = self.root / f"vz/images/100/{self.config.disks[key].file.rpartition('/')[2]}"
            node = {"node-name": f"drive-{key}", "file": {"filename": str(path)}}
            await monitor.execute("blockdev-add", node)
        await monitor.execute("object-add", {"id": THREAD})
        await monitor.execute("netdev_add", {"id": "net0"})
        for device in (
            {"id": "virtioscsi0", "driver": "virtio-scsi-pci"},
            {"id": "scsi0", "driver": "scsi-hd", "bus": "virtioscsi0.0", "drive": "drive-scsi0"},
            {"id": "virtio0", "driver": "virtio-blk-pci", "drive": "drive-virtio0", "iothread": THREAD},
            {"id": "ide2", "driver": "ide-cd"},
            {"id": "net0", "driver": "virtio-net-pci", "netdev": "net0"},
        ):  # fmt: skip
            await monitor.execute("device_add", device)

    @property
    def config(self) -> VmConfig:
        current: VmConfig = self.manager.registry.config(100)
        return current

    async def close(self) -> None:
        await self.late_removals.close()
        self.guest.end_reason = "the test is over"
        await self.qemu.close()
        await self.manager.detach()

    def inconsistency(self) -> str:
        """Returns the first inconsistency, or an empty text if there is none."""
        qemu = self.qemu
        if qemu.process.ended.is_set():
            return ""
        if self.manager.registry.owner(100) != "n1":
            return "it runs here though it has left"
        config = self.config
        disks = {key for key, disk in config.bus_disks.items() if disk.file != "none"}
        checks = {
            "the guest is": (qemu.status, "running"),
            "its record": (self.guest.record.needs_resume, False),
            "locked by": (config.lock, None),
            "devices": (
                qemu.devices.keys() - {"virtioscsi0"},
                config.nics.keys() | config.bus_disks.keys(),
            ),
            "cards' back ends": (qemu.netdevs, set(config.nics)),
            "block nodes": (
                sorted(name for name in qemu.nodes),
                sorted(name for key in disks for name in names(key) if name in qemu.nodes),
            ),
            "disks": (len(qemu.nodes), len(disks)),
            "files handed over": (
                qemu.fd_sets,
                {fd_set(key) for key in disks if config.disks[key].file.startswith("local:iso/")},
            ),
            "threads": (qemu.objects, set(iothreads.threads(config))),
            "jobs": (qemu.jobs, {}),
        }
        return "; ".join(
            f"{label} {actual}, not {expected}"
            for label, (actual, expected) in checks.items()
            if actual != expected
        )

    # Operations

    async def change(self, changes: dict[str, str], *delete: str) -> None:
        await self.changes.make(100, ConfigChange(changes, frozenset(delete)), who="root@pam")

    async def copy(self) -> None:
        targets = {"scsi0": (str(self.root / "copy.raw"), "raw", 1 << 20)}
        async with self.node.storages.space.reserve([]) as room:
            await copy_running(self.manager, self.guest, targets, (), room, 0, self.log)

    async def move(self) -> None:
        mover = Mover(self.manager, self.node.storages, self.node.unfinished)
        await mover.move(DiskMoveOptions(100, "scsi0", "local", "qcow2"), self.log)

    async def migrate(self) -> None:
        copies = self.node.services.get(Copies)
        services = Services(self.manager, self.node.storages, Target(), self.node.unfinished, copies)
        options = MigrationOptions(vmid=100, target="n2", online=True, with_local_disks=True)
        await Migration(services, options, self.log).run()

    async def quiesce(self) -> None:
        async with Quiesce(self.manager, self.guest, self.log) as quiesce:
            await quiesce.pause()


OPERATIONS: dict[str, Callable[[World], Awaitable[None]]] = {
    "a card is plugged": lambda w: w.change({"net1": "virtio=BC:24:11:00:00:02"}),
    "a card goes": lambda w: w.change({}, "net0"),
    "a card is another": lambda w: w.change({"net0": "e1000=BC:24:11:00:00:01"}),
    "a cable is pulled": lambda w: w.change({"net0": "virtio=BC:24:11:00:00:01,link_down=1"}),
    "a disk is plugged": lambda w: w.change({"virtio1": "local:100/vm-100-disk-2.raw,iothread=1"}),
    "a disk goes": lambda w: w.change({}, "virtio0"),
    "the last disk of a controller goes": lambda w: w.change({}, "scsi0"),
    "a disk is another": lambda w: w.change({"virtio0": "local:100/vm-100-disk-2.raw"}),
    "a disk is limited": lambda w: w.change({"scsi0": "local:100/vm-100-disk-0.raw,size=1M,mbps=1"}),
    "a CD is put in": lambda w: w.change({"ide2": "local:iso/a.iso,media=cdrom"}),
    "the balloon is another": lambda w: w.change({"balloon": "8"}),
    "a disk grows": lambda w: w.changes.grow(100, "scsi0", "+1M", who="root@pam"),
    "a disk moves": World.move,
    "disks are copied": World.copy,
    "the guest migrates": World.migrate,
    "the guest stands still": World.quiesce,
    "the guest is reset": lambda w: w.manager.reset(100),
}


@contextlib.asynccontextmanager
async def world(root: Path) -> AsyncIterator[World]:
    new_world = World(root)
    await new_world.begin()
    try:
        yield new_world
    finally:
        await new_world.close()


@pytest.mark.parametrize("fate", ["refused", "late", "gone"])
@pytest.mark.parametrize("operation", list(OPERATIONS))
async def test_the_guest_matches_its_configuration_whatever_happens_to_a_command(
    tmp_path: Path, operation: str, fate: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    hurry(600)
    async with world(tmp_path / "rehearsal") as rehearsal:
        await OPERATIONS[operation](rehearsal)
        commands = list(rehearsal.qemu.commands)
        assert commands
        assert not rehearsal.inconsistency()
    for number, command in enumerate(commands):
        async with world(tmp_path / str(number)) as trial:
            if fate == "late":
                monkeypatch.setattr("kvorum.guests.qemu.qmp.DEADLINE_S", DEADLINE_S)
                monkeypatch.setitem(Monitor.execute.__kwdefaults__, "deadline_s", DEADLINE_S)
            trial.qemu.fate = lambda n, _, number=number: fate if n == number else ""  # type: ignore[misc]
            with contextlib.suppress(KvorumError):
                async with asyncio.timeout(20):
                    await OPERATIONS[operation](trial)
            monkeypatch.setitem(Monitor.execute.__kwdefaults__, "deadline_s", 10.0)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(3):
                    while trial.inconsistency():
                        await asyncio.sleep(0.01)
            assert not trial.inconsistency(), f"'{command}' (number {number} of {commands}) was {fate}"
