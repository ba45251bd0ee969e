"""Tests that a write which QEMU has reported as durable survives a power cut, however the disk was opened.

The write follows a flush, as the end of a journal's transaction does. The storage has no direct I/O.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import struct
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from unittest.mock import Mock

import crossing_disks
import guests_world
import node_qemu
import pytest
from guests_world import QEMU, World

from kvorum.guests.container.volumes import kernel_nbd
from kvorum.guests.container.volumes.server import Server, disk_of
from kvorum.guests.model.config import Disk
from kvorum.guests.operations.disk_move import mirror
from kvorum.guests.operations.disk_move.move import DiskMoveOptions, Mover, with_node_name
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.qemu import block_nodes, fua
from kvorum.guests.qemu.disks import Drive, blockdev
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.qemu.sync_nodes import export_name
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.storage import Source
from kvorum.storage.blocks.nbd_handshake import REQUEST_MAGIC, open_export, receive_exactly
from kvorum.storage.images import direct_io

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount the disk")

WRITE, FLUSH, FUA = 1, 3, 1
BLOCK = 4096
MIB = 1 << 20


class Storage:
    """A file system that can lose power."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "shared"
        self.disk = crossing_disks.Disk(folder / "ext4", self.path)

    def image(self, format: str) -> Path:
        image = self.path / "image"
        subprocess.run(["qemu-img", "create", "-q", "-f", format, image, "1M"], check=True)
        with image.open() as file:
            os.fsync(file.fileno())
        return image

    def has_last_write(self, image: Path, format: str) -> bool:
        """Boots after a power cut, when QEMU has ended."""
        subprocess.run(["umount", self.path], check=True)
        self.disk.mount()
        reading = ["qemu-io", "-r", "-f", format, "-c", f"read -P 2 0 {BLOCK}", image]
        return subprocess.run(reading, check=False).returncode == 0


@pytest.fixture
def qemu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node_qemu.use(monkeypatch, tmp_path)


@pytest.fixture
def storage(qemu: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Storage]:
    monkeypatch.setattr(direct_io, "_is_on_zfs", lambda path: True)
    storage = Storage(tmp_path)
    storage.disk.mount()
    yield storage
    subprocess.run(["umount", storage.path], check=True)


@pytest.fixture
async def world(storage: Storage, tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield world
    await world.close()


async def open_disk(world: World, way: str, format: str, options: str) -> str:
    """Gives a running VM the disk virtio0 on ``shared``. Returns the VM's node."""
    node = world.nodes["n1"]
    volume = await node.storages.get("local" if way == "move" else "shared").allocate(100, MIB, format)
    disk = f"{volume},size=1M,{options}"
    settings = "memory: 32\nvga: none\n" + ("" if way == "hotplug" else f"virtio0: {disk}\n")
    await world.shared.write("nodes/n1/qemu-server/100.conf", settings)
    await node.manager.start(100)
    if way == "hotplug":
        changes = Changes(node.manager, node.storages, node.unfinished)
        await changes.make(100, ConfigChange({"virtio0": disk}, frozenset()), who="root@pam")
    elif way == "move":
        mover = Mover(node.manager, node.storages, node.unfinished)
        await mover.move(DiskMoveOptions(100, "virtio0", "shared"), world.log)
    elif way == "migration":
        await world.migration().run()
        return "n2"
    return "n1"


async def as_guest(guest: RunningGuest, *commands: str) -> None:
    for command in commands:
        line = f'qemu-io -d /machine/peripheral/virtio0/virtio-backend "{command}"'
        assert not await guest.monitor.execute("human-monitor-command", {"command-line": line})


@pytest.mark.parametrize("way", ["start", "hotplug", "move", "migration"])
async def test_a_raw_disk_lies_directly_on_its_file_and_still_makes_holes(world: World, way: str) -> None:
    node = world.nodes[await open_disk(world, way, "raw", "discard=on")]
    guest = node.manager.require_running(100)
    nodes = await block_nodes.query_nodes(guest.monitor)
    assert sorted(each["drv"] for each in nodes.values()) == ["file", "raw"]
    (image,) = world.root.glob("shared/images/100/*.raw")
    for command in ("write -P 0 0 1M", "write -z -u -n 0 1M", "discard 0 1M"):
        await as_guest(guest, "write -P 1 0 1M", "flush")
        assert image.stat().st_blocks > 0
        await as_guest(guest, command)
        assert image.stat().st_blocks == 0, command


@pytest.mark.parametrize(
    ("way", "format", "options", "flag"),
    [
        ("start", "raw", "cache=writethrough", ""),
        ("start", "raw", "cache=directsync,iothread=1", ""),
        ("start", "raw", "cache=none", "-f"),
        ("start", "qcow2", "cache=writethrough", ""),
        ("hotplug", "raw", "cache=writethrough", ""),
        ("move", "raw", "cache=writethrough,iothread=1", ""),
        ("migration", "raw", "cache=writethrough,iothread=1", ""),
    ],
)
async def test_a_vms_write(
    world: World, storage: Storage, way: str, format: str, options: str, flag: str
) -> None:
    """A device without a write cache gives each write FUA. With ``-f``, the guest does."""
    node = world.nodes[await open_disk(world, way, format, options)]
    guest, volume = (
        node.manager.require_running(100),
        node.manager.registry.config(100).disks["virtio0"].volume,
    )
    await as_guest(guest, f"write -P 1 0 {BLOCK}", "flush", f"write {flag} -P 2 0 {BLOCK}")
    image = node.storages.of(volume).path(volume)
    storage.disk.lose_power()
    guest.process.signal(signal.SIGKILL)
    await guest.process.ended.wait()
    assert storage.has_last_write(image, format)


@pytest.mark.parametrize("commands", range(1, 6))
async def test_a_move_recovers_from_a_daemon_that_dies_while_it_opens_the_copy(
    world: World, storage: Storage, commands: int
) -> None:
    monitor = (
        world.nodes[await open_disk(world, "start", "raw", "cache=none")].manager.require_running(100).monitor
    )
    before, sent = (await block_nodes.query_nodes(monitor)).keys(), []
    drive = Drive(str(storage.image("raw")), "raw", direct_io=False)
    copy = with_node_name(blockdev("virtio0", Disk("shared:100/image", {}), drive), "drive-virtio0-moved", "")

    async def until_death(command: str, arguments: dict[str, object]) -> None:
        if len(sent) < commands:
            await monitor.execute(command, arguments)
            sent.append(command)

    await fua.add_node(Mock(execute=until_death), copy)
    await mirror.close_others(monitor, "virtio0")
    assert (await block_nodes.query_nodes(monitor)).keys() == before
    await fua.add_node(monitor, copy)


def write_after_flush(connection: socket.socket, flags: int) -> None:
    with connection:
        for command, data, flag in (
            (WRITE, b"\1" * BLOCK, 0),
            (FLUSH, b"", 0),
            (WRITE, b"\2" * BLOCK, flags),
        ):
            connection.sendall(struct.pack(">IHHQQI", REQUEST_MAGIC, flag, command, 0, 0, len(data)) + data)
            assert receive_exactly(connection, 16)[4:8] == bytes(4)


@pytest.mark.parametrize("format", ["raw", "qcow2"])
async def test_a_containers_commit(storage: Storage, tmp_path: Path, format: str) -> None:
    image = storage.image(format)
    server = Server.spawn(100, QEMU, None, RunFiles(tmp_path), dict)
    try:
        await server.listen()
        await server.add("rootfs", disk_of("local:100/image"), Drive(str(image), format, direct_io=False))
        async with server.entrance() as address:
            connection, _, _ = await asyncio.to_thread(kernel_nbd._open_export, address, "rootfs")
            await asyncio.to_thread(write_after_flush, connection, FUA)
        storage.disk.lose_power()
    finally:
        server.process.signal(signal.SIGKILL)
        await server.end(30)
    assert storage.has_last_write(image, format)


async def test_a_block_that_a_join_copies_to_a_replica(storage: Storage, tmp_path: Path) -> None:
    image = storage.image("raw")
    folder, images = tmp_path / "server", {"scsi0": Source(image, "raw")}
    server = await ReplicaServer.start(folder, "127.0.0.1", images, PlainHostResources(), secure=False)
    try:
        connection = socket.create_connection(("127.0.0.1", server.endpoint.port))
        open_export(connection, export_name(server.endpoint.session, "scsi0", seed=True))
        write_after_flush(connection, 0)
        storage.disk.lose_power()
    finally:
        await server.stop()
    assert storage.has_last_write(image, "raw")
