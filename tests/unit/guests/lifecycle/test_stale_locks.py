"""Tests who may pass a dead node's lock. A local directory, with real locks, stands in for an NFS server."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from command_lines import FACTS
from guests_world import World
from skips import needs_qemu

from kvorum.core.errors import Conflict
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.recalls import wards
from kvorum.guests.model.registry import fenced_record
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.cloudinit import drive
from kvorum.storage.host import mount_table
from kvorum.storage.images import disk_files, image_locks, lock_generations
from kvorum.store import Write

CONFIG = "memory: 32\nscsi0: shared:100/vm-100-disk-0.raw\n"
HERE, THERE = "nodes/n1/qemu-server/100.conf", "nodes/n2/qemu-server/100.conf"
RECORD = fenced_record(100, "n2", "n1")


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A disk that a dead node's QEMU has locked."""
    path = tmp_path / "shared/images/100/vm-100-disk-0.raw"
    path.parent.mkdir(parents=True)
    path.write_bytes(bytes(4096))
    monkeypatch.setattr(mount_table, "of_file", lambda path: mount_table.Mounted("/", "nfs4", 0))
    monkeypatch.setattr(image_locks, "is_locked_here", lambda path: False)
    image = image_locks.Image(path, path)
    descriptor = image_locks.take(image_locks.Lock(image, 0, False, True, (101, 201)), shared=True)
    yield path
    os.close(descriptor)


@pytest.fixture
async def world(tmp_path: Path) -> World:
    world = World(tmp_path, FACTS)
    await world.setup()
    await world.shared.write(HERE, CONFIG)
    return world


async def test_a_start_without_fencing_is_refused_and_names_the_confirmation(
    world: World, disk: Path
) -> None:
    with pytest.raises(GuestError, match=r"is locked, probably by .* 'qm start 100 --break-locks 1'"):
        await world.nodes["n1"].manager.start(100)
    await world.nodes["n1"].manager.break_disk_locks(100, world.log.line)
    assert image_locks.has_passed_lock(disk)


async def test_one_fencing_passes_one_lock(world: World, disk: Path) -> None:
    await world.shared.transact([RECORD])
    await world.nodes["n1"].manager.stale_locks.settle()
    lock = image_locks.inspect(image_locks.Image(disk, disk))
    assert lock is not None and not lock.is_held and world.shared.read(RECORD.path) is None
    descriptor = image_locks.take(lock, shared=False)
    try:
        assert not image_locks.has_passed_lock(disk)
        with pytest.raises(GuestError, match="is locked"):
            await world.nodes["n1"].manager.start(100)
    finally:
        os.close(descriptor)


async def test_fencing_does_not_pass_the_lock_of_a_disk_with_two_guests(world: World, disk: Path) -> None:
    await world.shared.transact([RECORD, Write.of("nodes/n2/qemu-server/200.conf", CONFIG)])
    await world.nodes["n1"].manager.stale_locks.settle()
    assert lock_generations.current(disk) == 0


async def test_two_guests_with_one_disk_never_start_at_the_same_time(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.shared.write("nodes/n2/qemu-server/200.conf", CONFIG)
    events: list[str] = []
    has_begun, may_end, hold = asyncio.Event(), asyncio.Event(), world.shared.hold

    async def start(config: VmConfig) -> None:
        events.append(f"begin {config.vmid}")
        has_begun.set()
        if config.vmid == 100:
            await may_end.wait()
        may_end.set()
        events.append(f"end {config.vmid}")
        raise GuestError("no QEMU in this test")

    async def hold_and_tell(name: str, owner: str, seconds: float) -> float:
        try:
            return await hold(name, owner, seconds)
        except Conflict:
            may_end.set()
            raise

    monkeypatch.setattr(world.shared, "hold", hold_and_tell)
    for node in world.nodes.values():
        monkeypatch.setattr(node.manager.starter, "start", start)
    async with asyncio.timeout(50):
        first = asyncio.create_task(world.nodes["n1"].manager.start(100))
        await has_begun.wait()
        await asyncio.gather(first, world.nodes["n2"].manager.start(200), return_exceptions=True)
    assert events == ["begin 100", "end 100", "begin 200", "end 200"]


def test_a_generation_follows_its_disk_and_ends_with_it(disk: Path) -> None:
    lock_generations.advance(disk)
    new = disk.parent.with_name("101") / "vm-101-disk-0.raw"
    disk_files.rename(disk, new)
    assert image_locks.has_passed_lock(new) and not disk.parent.exists()
    disk_files.remove(new, True)
    assert not new.parent.exists()


@needs_qemu
@pytest.mark.parametrize(("format", "begin"), [("raw", b"new"), ("qcow2", b"QFI")])
async def test_a_cloudinit_drive_on_smb_is_not_replaced_under_a_dead_nodes_qemu(
    tmp_path: Path, format: str, begin: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mount_table, "of_file", lambda path: mount_table.Mounted("/", "cifs", 0))
    path = tmp_path / f"vm-100-cloudinit.{format}"
    path.write_bytes(b"old" * (1 << 20))
    with path.open("rb") as opened:
        await drive._replace(path, format, b"new".ljust(4096, b"\0"))
        content = opened.read()
    assert content == path.read_bytes() and content.startswith(begin) and b"oldold" not in content


def test_each_node_has_one_other_node_that_recalls_its_delegations() -> None:
    online, able = ("a", "b", "c"), ("a", "c")
    assert [wards(node, online, able) for node in online] == [{"c"}, set(), {"a", "b"}]
    assert wards("a", ("a",), ("a",)) == set()
