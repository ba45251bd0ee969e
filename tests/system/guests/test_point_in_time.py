"""Tests point-in-time reads of disks, with real QEMUs whose guests keep writing (by ``qemu-io``)."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import random
import shutil
import signal
import socket
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import Mock

import guests_world
import pytest
from driven_clock import hurry
from guests_world import Lines, Node, World
from sealed_file import sealed_file
from skips import needs_qemu
from typical_hardware import disk_options

from kvorum.core.guest_errors import GuestError, GuestLocked
from kvorum.guests.model.gate import Kind, Operation, Origin, gate
from kvorum.guests.operations.point_in_time import NbdError, PointDisk, PointInTime, PointsInTime, running
from kvorum.guests.qemu import block_nodes
from kvorum.guests.vm.machine import firmware
from kvorum.storage.blocks import nbd
from kvorum.storage.model import StorageStatus

MIB = 1 << 20
KEYS = ("scsi0", "virtio1")
pytestmark = needs_qemu


class PointGuest:
    """A guest on node n1 with a qcow2 disk on SCSI, and a raw disk on virtio with an iothread if possible."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.node: Node = world.nodes["n1"]
        self.log = Lines()
        self.points = self.node.points

    def new_points(self) -> PointsInTime:
        return PointsInTime(self.node.manager, self.node.storages, self.node.paths.state / "scratch")

    async def setup(self, options: str = "") -> None:
        kind = self.node.storages.get("local")
        lines = ["memory: 32", "scsihw: virtio-scsi-pci", "serial0: socket", "vga: none"]
        has_threads = "iothread" in disk_options(self.node.manager.starter.facts)
        for key, format in zip(KEYS, ("qcow2", "raw"), strict=True):
            volume = await kind.allocate(100, 8 * MIB, format)
            subprocess.run(
                ["qemu-io", "-f", format, "-c", "write -P 1 0 4M", str(kind.path(volume))],
                check=True, capture_output=True,
            )  # fmt: skip
            thread = ",iothread=1" if key.startswith("virtio") and has_threads else ""
            lines.append(f"{key}: {volume},cache=writeback,size=8M{thread}{options}")
        await self.world.shared.write("nodes/n1/qemu-server/100.conf", "\n".join(lines) + "\n")

    async def write(self, byte: int, at_mib: int = 0, length_mib: int = 1) -> None:
        """Have the guest write to both disks."""
        for key in KEYS:
            await self.request(f"write -P {byte} {at_mib}M {length_mib}M", key)

    async def request(self, command: str, key: str = "scsi0") -> None:
        """Have the guest send one request, in the syntax of ``qemu-io``, and wait until it has succeeded."""
        monitor = self.node.manager.require_running(100).monitor
        device = f"/machine/peripheral/{key}/virtio-backend" if key.startswith("virtio") else key
        line = {"command-line": f'qemu-io -d {device} "{command}"'}
        output = await monitor.execute("human-monitor-command", line, deadline_s=60)
        assert not output.strip(), output

    async def put_below_scsi0(self, node: dict[str, object]) -> None:
        """Put a block node between the device ``scsi0`` and its disk."""
        monitor = self.node.manager.require_running(100).monitor
        await monitor.execute("blockdev-add", {**node, "node-name": "drive-scsi0-moved", "discard": "unmap"})
        await monitor.execute("qom-set", block_nodes.set_drive_arguments("scsi0", "drive-scsi0-moved"))

    async def slow_down_scsi0(self, read_bytes_s: int) -> None:
        group = {"qom-type": "throttle-group", "id": "slow", "limits": {"bps-read": read_bytes_s}}
        await self.node.manager.require_running(100).monitor.execute("object-add", group)
        await self.put_below_scsi0({"driver": "throttle", "throttle-group": "slow", "file": "drive-scsi0"})

    async def read(self, disk: PointDisk, at_mib: int = 0) -> int:
        """Returns the byte that fills one MiB of a disk."""

        def read() -> int:
            with disk.open() as source:
                data = source.read(at_mib * MIB, MIB)
            assert len(set(data)) == 1
            return data[0]

        return await asyncio.to_thread(read)

    async def assert_nothing_left(self) -> None:
        monitor = self.node.manager.require_running(100).monitor
        nodes = await block_nodes.query_nodes(monitor)
        assert not [name for name in nodes if name.startswith("point-")]
        assert await monitor.execute("query-fdsets") == []
        for key in KEYS:
            assert await block_nodes.current(monitor, key) == f"drive-{key}"
        assert not list((self.node.paths.state / "scratch").glob("*"))
        assert not self.node.manager.starter.files.path(100, "nbd").exists()
        assert await self.node.manager.require_running(100).refresh() == "running"


@pytest.fixture
async def point_guest(tmp_path: Path) -> AsyncIterator[PointGuest]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    guest = PointGuest(world)
    await guest.setup()
    yield guest
    await world.close()


def extents(disk: PointDisk) -> list[tuple[int, int]]:
    """Returns the extents that have data or changes, in MiB."""
    with disk.open() as source:
        return [(e.offset // MIB, e.length // MIB) for e in source.extents() if e.data]


async def test_the_reader_sees_the_point_in_time_and_no_later_writes(point_guest: PointGuest) -> None:
    await point_guest.node.manager.start(100)
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        await point_guest.write(2)
        await point_guest.write(3, at_mib=6)
        assert set(point.disks) == set(KEYS)
        for disk in point.disks.values():
            assert [await point_guest.read(disk, at) for at in (0, 1, 6)] == [1, 1, 0]
            assert (0, 4) in await asyncio.to_thread(extents, disk)
    await point_guest.assert_nothing_left()
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        assert [await point_guest.read(disk) for disk in point.disks.values()] == [2, 2]
    await point_guest.assert_nothing_left()


async def test_a_running_guest_without_disks_can_be_backed_up_again_and_again(
    point_guest: PointGuest,
) -> None:
    await point_guest.world.shared.write("nodes/n1/qemu-server/100.conf", "memory: 32\nvga: none\n")
    await point_guest.node.manager.start(100)
    for _ in range(2):
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            assert point.disks == {}


async def test_blocks_that_the_reader_has_released_are_overwritten_without_a_copy(
    point_guest: PointGuest,
) -> None:
    def forget(disk: PointDisk, offset: int, length: int) -> None:
        with disk.open() as source:
            source.forget(offset, length)

    def copied() -> list[int]:
        """Returns how many MiB of old content are kept for each disk."""
        files = point_guest.points._active[100, running.REPLICATION].scratch
        return [os.fstat(file.fileno()).st_blocks * 512 // MIB for file in files]

    await point_guest.node.manager.start(100)
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        await point_guest.write(2)
        assert copied() == [1, 1]
        nodes = await block_nodes.query_nodes(point_guest.node.manager.require_running(100).monitor)
        assert all(nodes[f"point-scratch-{key}"]["cache"]["no-flush"] for key in KEYS)
        for disk in point.disks.values():
            await asyncio.to_thread(forget, disk, 0, 2 * MIB)
            await asyncio.to_thread(forget, disk, 5 * MIB + 512, MIB)  # not aligned to blocks
        assert copied() == [0, 0]
        await point_guest.write(3, length_mib=2)
        assert copied() == [0, 0]
        await point_guest.write(3, at_mib=2)
        assert copied() == [1, 1]
        assert [await point_guest.read(disk, 2) for disk in point.disks.values()] == [1, 1]
    await point_guest.assert_nothing_left()


async def test_a_stopped_guests_disks_are_read_in_the_same_way(point_guest: PointGuest) -> None:
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        for disk in point.disks.values():
            assert await point_guest.read(disk, 3) == 1
            assert await asyncio.to_thread(extents, disk) == [(0, 4)]
            assert not disk.incremental
    assert not point_guest.node.manager.starter.files.path(100, "nbd0").exists()


async def test_the_changes_since_a_point_are_reported(point_guest: PointGuest) -> None:
    await point_guest.node.manager.start(100)
    ids = [""]

    async def take() -> tuple[PointInTime, set[tuple[int, ...]]]:
        async with point_guest.points.take(100, "copy", point_guest.log, tracker="t", base=ids[-1]) as point:
            await point_guest.write(9, at_mib=7)
            changed = {sum(await asyncio.to_thread(extents, disk), ()) for disk in point.disks.values()}
            return point, changed

    first, changed = await take()
    assert changed == {(0, 4)} and not any(disk.incremental for disk in first.disks.values())
    ids.append(first.id)
    await point_guest.write(2, at_mib=2)
    second, changed = await take()
    assert changed == {(2, 1, 7, 1)} and all(disk.incremental for disk in second.disks.values())
    # The second copy's reader failed, so the dirty bitmap still has all changes since the first copy.
    _, changed = await take()
    assert changed == {(2, 1, 7, 1)}
    records = await running.dirty_bitmaps(point_guest.node.manager.require_running(100).monitor, KEYS)
    assert all(len(names) == 3 for names in records.values())  # the tracker has one too
    ids.append("unknown")
    _, changed = await take()
    assert changed == {(0, 4, 7, 1)}
    await point_guest.points.forget(100, "t")
    assert await running.dirty_bitmaps(point_guest.node.manager.require_running(100).monitor, KEYS) == {
        key: {} for key in KEYS
    }


async def test_a_full_scratch_file_loses_the_point_and_not_the_guests_write(
    point_guest: PointGuest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await point_guest.node.manager.start(100)

    monkeypatch.setattr(running, "_scratch_file", sealed_file)
    with pytest.raises(GuestError, match=r"images' can't be written \(Operation not permitted\); free some"):
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            await point_guest.write(2)
            await point_guest.read(point.disks["scsi0"])
    await point_guest.assert_nothing_left()
    async with contextlib.AsyncExitStack() as stack:
        monkeypatch.undo()
        point = await stack.enter_async_context(point_guest.points.take(100, "backup", point_guest.log))
        assert await point_guest.read(point.disks["scsi0"]) == 2


@pytest.mark.parametrize("discard", ["ignore", "on"])
async def test_a_trim_copies_nothing_and_frees_space_again_after_the_point(
    point_guest: PointGuest, discard: str
) -> None:
    await point_guest.setup(f",discard={discard}")
    await point_guest.node.manager.start(100)
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        for key in KEYS:
            await point_guest.request("discard 0 8M", key)
        assert [
            os.fstat(file.fileno()).st_blocks
            for file in point_guest.points._active[100, running.REPLICATION].scratch
        ] == [
            0,
            0,
        ]
        assert [await point_guest.read(disk) for disk in point.disks.values()] == [1, 1]
    for key in KEYS:
        await point_guest.request("discard 0 8M", key)
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        assert {await point_guest.read(disk) for disk in point.disks.values()} == {int(discard != "on")}


async def test_zeroes_that_the_guest_writes_during_a_point_reach_its_disk(point_guest: PointGuest) -> None:
    await point_guest.setup(",discard=on")
    await point_guest.node.manager.start(100)
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        for key in KEYS:
            await point_guest.request("write -z -u 0 8M", key)
        assert [await point_guest.read(disk) for disk in point.disks.values()] == [1, 1]
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        assert [await point_guest.read(disk) for disk in point.disks.values()] == [0, 0]


async def test_a_request_that_takes_six_seconds_on_a_slow_disk_keeps_the_point(
    point_guest: PointGuest,
) -> None:
    await point_guest.node.manager.start(100)
    await point_guest.slow_down_scsi0(MIB // 2)
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        await point_guest.request("write -z 0 4M")
        assert await point_guest.read(point.disks["scsi0"]) == 1


async def test_a_request_that_would_wait_too_long_goes_ahead_and_the_error_says_so(
    point_guest: PointGuest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(running, "COPY_DEADLINE_S", 1)
    await point_guest.node.manager.start(100)
    await point_guest.slow_down_scsi0(MIB)
    with pytest.raises(GuestError, match=r"more than 1 s .* its storage is slow") as raised:
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            await point_guest.request("write -z 0 4M")
            await point_guest.read(point.disks["scsi0"])
    assert "space" not in str(raised.value)


@pytest.mark.parametrize("guest_writes", [False, True])
async def test_a_disk_that_fails_is_named_as_the_cause(point_guest: PointGuest, guest_writes: bool) -> None:
    await point_guest.node.manager.start(100)
    broken = {"event": "none", "iotype": "read", "errno": errno.EIO, "sector": 8}
    await point_guest.put_below_scsi0(
        {"driver": "blkdebug", "image": "drive-scsi0", "inject-error": [broken]}
    )
    with pytest.raises(GuestError, match=r"check the VM's storage") as raised:
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            if guest_writes:
                await point_guest.request("write 0 1M")
            await point_guest.read(point.disks["scsi0"])
    assert "space" not in str(raised.value)


async def test_a_pause_by_ha_is_named_as_the_cause(
    point_guest: PointGuest, monkeypatch: pytest.MonkeyPatch
) -> None:
    manager = point_guest.node.manager
    await manager.start(100)
    with pytest.raises(GuestError, match=r"no answer in time; the VM was paused by HA$"):
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            monkeypatch.setattr(manager.gate, "pause_of", lambda vmid: "paused by HA")
            with point.disks["scsi0"].open() as source:
                monkeypatch.setattr(nbd._Connection, "_answer", Mock(side_effect=TimeoutError))
                source.read(0, MIB)


def leave_free(monkeypatch: pytest.MonkeyPatch, gib: int) -> None:
    """Let each file system seem to have 100 GiB, and so a reserve of 4 GiB."""
    status = StorageStatus(total=100 << 30, used=(100 - gib) << 30, avail=gib << 30)
    monkeypatch.setattr(StorageStatus, "of", lambda place: status)


async def test_a_scratch_file_that_takes_the_guests_reserve_is_given_up(
    point_guest: PointGuest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await point_guest.node.manager.start(100)
    hurry(100)
    with pytest.raises(GuestError, match=r"images', and only 3072 MiB are left; free some space"):
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            await point_guest.request("write 0 1M", KEYS[-1])
            leave_free(monkeypatch, 3)
            await point.ended.wait()
    await point_guest.assert_nothing_left()


async def test_scratch_files_have_no_name_and_lie_where_asked_or_beside_the_disk_or_on_the_system_disk(
    point_guest: PointGuest, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, store = point_guest.node, point_guest.world.shared
    section = f"\ndir: fast\n\tpath {point_guest.world.root}/fast\n\tcontent images\n"
    await store.write("storage.cfg", store.read("storage.cfg").text + section)
    await node.manager.start(100)

    async def folders(asked: str) -> set[Path]:
        async with point_guest.points.take(100, "backup", point_guest.log, scratch_storage=asked):
            files = point_guest.points._active[100, running.REPLICATION].scratch_descriptors()
            assert [os.fstat(file).st_nlink for file in files] == [0, 0]
            return {Path(f"/proc/self/fd/{file}").readlink().parent for file in files}

    leave_free(monkeypatch, 50)
    assert await folders("fast") == {node.storages.get("fast").root}
    for asked in ("", "shared", "unknown"):
        assert await folders(asked) == {node.storages.get("local").images}
    leave_free(monkeypatch, 5)
    assert await folders("fast") == {node.paths.state / "scratch"}


async def test_a_reader_that_stops_reading_holds_up_nobody(point_guest: PointGuest) -> None:
    await point_guest.node.manager.start(100)
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        with await asyncio.to_thread(point.disks["scsi0"].open) as source:
            source._connections[0]._socket.sendall(  # the largest request; its answer is never read
                bytes.fromhex("25609513 0000 0000 0000000000000001 0000000000000000 00020000")
            )
            await point_guest.node.manager.suspend(100)
            await point_guest.node.manager.resume(100)
            await point_guest.write(5)
    await point_guest.assert_nothing_left()


async def test_a_killed_daemon_leaves_nothing_in_qemu(point_guest: PointGuest) -> None:
    await point_guest.node.manager.start(100)
    context = point_guest.points.take(100, "backup", point_guest.log)
    await context.__aenter__()
    restarted = point_guest.new_points()
    await restarted.remove_stale_nodes(point_guest.node.manager.require_running(100))
    point_guest.node.manager.starter.files.path(100, "nbd").unlink(missing_ok=True)
    await point_guest.assert_nothing_left()
    with contextlib.suppress(GuestError):
        await context.__aexit__(None, None, None)


@pytest.mark.parametrize("daemon_was_killed", [False, True])
async def test_a_point_ends_while_a_reader_is_still_connecting(
    point_guest: PointGuest, daemon_was_killed: bool
) -> None:
    await point_guest.node.manager.start(100)
    with socket.socket(socket.AF_UNIX) as client_socket:
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            connected = await asyncio.to_thread(point.disks["scsi0"].open)
            client_socket.connect(str(point.disks["scsi0"].socket))
            assert await asyncio.to_thread(client_socket.recv, 8) == b"NBDMAGIC"
            asyncio.get_running_loop().call_later(0.2, client_socket.close)
            if daemon_was_killed:
                await point_guest.new_points().remove_stale_nodes(
                    point_guest.node.manager.require_running(100)
                )
    connected.close()
    await point_guest.assert_nothing_left()


async def test_readers_learn_at_once_that_qemu_was_killed(point_guest: PointGuest) -> None:
    await point_guest.node.manager.start(100)
    guest = point_guest.node.manager.require_running(100)
    with pytest.raises(GuestError):
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            os.kill(guest.record.pid, signal.SIGKILL)
            assert await guest.process.wait(60)
            with pytest.raises(NbdError, match=r"No such file|has ended|reset by peer"):  # not a timeout
                await asyncio.to_thread(point.disks["scsi0"].open)
            raise NbdError("the reader gives up", point.disks["scsi0"].socket)


async def test_an_operation_that_needs_the_disks_ends_the_point(
    point_guest: PointGuest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gate, "READER_GRACE_S", 0.05)
    await point_guest.node.manager.start(100)
    with pytest.raises(GuestError, match=r"needs them \(snapshot"):
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            with pytest.raises(GuestLocked, match=r"already reading its disks \(backup\)"):
                async with point_guest.points.take(100, "replication", point_guest.log):
                    pass
            async with point_guest.node.manager.gate.hold(Operation(Kind.SNAPSHOT, 100, Origin.USER)):
                await point_guest.assert_nothing_left()
                assert point.ended.is_set()


async def test_a_backup_and_a_replication_each_read_their_own_point(point_guest: PointGuest) -> None:
    """The two readers begin and end in every order, and the guest writes after each step."""
    await point_guest.node.manager.start(100)
    backup, replication, byte = Origin.BACKUP, Origin.REPLICATION, 1
    readers: dict[Origin, tuple[contextlib.AsyncExitStack, PointInTime, int]] = {}
    for origin in (
        backup,
        *[replication] * 3,
        backup,
        backup,
        replication,
        replication,
        *[backup] * 3,
        replication,
    ):
        if origin in readers:
            await readers.pop(origin)[0].aclose()
        else:
            stack = contextlib.AsyncExitStack()
            taking = point_guest.points.take(
                100, "a test", point_guest.log, origin=origin, tracker=origin.name
            )
            readers[origin] = stack, await stack.enter_async_context(taking), byte
        await point_guest.write(byte := byte + 1)
        for _, point, then in readers.values():
            for disk in point.disks.values():
                assert [await point_guest.read(disk, at) for at in (0, 1)] == [then, 1]
    assert not readers
    await point_guest.assert_nothing_left()
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        assert [await point_guest.read(disk) for disk in point.disks.values()] == [byte, byte]


@pytest.mark.parametrize("state", ["stopped", "read-only"])
async def test_two_readers_share_disks_that_nobody_writes(point_guest: PointGuest, state: str) -> None:
    if state == "read-only":
        await point_guest.setup(",ro=1")
        await point_guest.node.manager.start(100)
    async with contextlib.AsyncExitStack() as stack:
        async with point_guest.points.take(100, "backup", point_guest.log, origin=Origin.BACKUP) as first:
            second = await stack.enter_async_context(point_guest.points.take(100, "copy", point_guest.log))
            assert await point_guest.read(first.disks["scsi0"]) == 1
        assert await point_guest.read(second.disks["scsi0"]) == 1
    if state == "read-only":
        await point_guest.assert_nothing_left()


@pytest.mark.parametrize(
    "origins", [(Origin.BACKUP, Origin.REPLICATION), (Origin.REPLICATION, Origin.BACKUP)]
)
async def test_a_killed_daemon_leaves_nothing_of_two_points(
    point_guest: PointGuest, origins: tuple[Origin, ...]
) -> None:
    await point_guest.node.manager.start(100)
    async with contextlib.AsyncExitStack() as stack:
        for origin in origins:
            await stack.enter_async_context(
                point_guest.points.take(100, "copy", point_guest.log, origin=origin)
            )
        await point_guest.new_points().remove_stale_nodes(point_guest.node.manager.require_running(100))
        await point_guest.assert_nothing_left()


async def test_a_replication_does_not_count_a_stop_as_a_failure(point_guest: PointGuest) -> None:
    await point_guest.node.manager.start(100)
    with pytest.raises(GuestLocked, match=r"the VM stopped while its disks were being read"):
        async with point_guest.points.take(100, "run", point_guest.log, origin=Origin.REPLICATION) as point:
            await point_guest.node.manager.stop(100)
            await point_guest.read(point.disks["scsi0"])


async def test_a_guest_that_ends_or_starts_ends_the_point(point_guest: PointGuest) -> None:
    await point_guest.node.manager.start(100)
    with pytest.raises(GuestError, match=r"the VM stopped while its disks were being read"):
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            await point_guest.node.manager.stop(100)
            await point_guest.read(point.disks["scsi0"])
    with pytest.raises(GuestError, match=r"needs them \(start"):
        async with point_guest.points.take(100, "backup", point_guest.log) as point:
            await point_guest.node.manager.start(100)
            await point_guest.read(point.disks["scsi0"])
    await point_guest.assert_nothing_left()


async def test_firmware_tpm_and_disks_on_every_bus_are_read(point_guest: PointGuest) -> None:
    keys = {"sata0": MIB, "ide2": MIB}
    lines = ["memory: 64", "machine: q35", "vga: none"]
    if shutil.which("swtpm"):
        keys["tpmstate0"] = 4 * MIB
    if firmware.OVMF.exists():
        keys["efidisk0"] = 540672
        lines.append("bios: ovmf")
    kind = point_guest.node.storages.get("local")
    for key, size in keys.items():
        volume = await kind.allocate(100, size, "raw" if key == "tpmstate0" else "qcow2")
        lines.append(f"{key}: {volume}" + (",version=v2.0" if key == "tpmstate0" else ""))
    await point_guest.world.shared.write("nodes/n1/qemu-server/100.conf", "\n".join(lines) + "\n")
    await point_guest.node.manager.start(100)
    guest = point_guest.node.manager.require_running(100)
    for _ in range(2):
        async with contextlib.AsyncExitStack() as stack:
            async with point_guest.points.take(100, "backup", point_guest.log, origin=Origin.BACKUP):
                taking = point_guest.points.take(100, "replication", point_guest.log, tracker="t")
                point = await stack.enter_async_context(taking)
            assert set(point.disks) == set(keys)
            for disk in point.disks.values():
                with await asyncio.to_thread(disk.open) as source:
                    await asyncio.to_thread(source.read, 0, source.size)
        assert not [
            name for name in await block_nodes.query_nodes(guest.monitor) if name.startswith("point-")
        ]
        assert await guest.refresh() == "running"


@pytest.mark.parametrize("seed", range(3))
async def test_scattered_writes_and_new_holes_do_not_show_in_the_point(
    point_guest: PointGuest, seed: int
) -> None:
    rng = random.Random(seed)
    await point_guest.node.manager.start(100)
    monitor = point_guest.node.manager.require_running(100).monitor
    async with point_guest.points.take(100, "backup", point_guest.log) as point:
        for flags in ("-z", "-P 9") * 8:
            command = (
                f'qemu-io -d scsi0 "write {flags} {rng.randrange(120) * 64}k {rng.choice([4, 64, 192])}k"'
            )
            assert not (await monitor.execute("human-monitor-command", {"command-line": command})).strip()
        expected, copy = b"\1" * 4 * MIB + bytes(4 * MIB), bytearray(8 * MIB)

        def read() -> bytes:
            with point.disks["scsi0"].open() as source:
                for at, data in source.read_ahead([extent for extent in source.extents() if extent.data]):
                    copy[at : at + len(data)] = data
                return source.read(512, 8 * MIB - 512)

        assert (await asyncio.to_thread(read) == expected[512:], copy == expected) == (True, True)
