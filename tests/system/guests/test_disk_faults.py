"""Tests which failed starts count as a missing or damaged local disk."""

from __future__ import annotations

import errno
import os
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from guests_world import World
from skips import needs_qemu

from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import DiskDamaged, GuestError, StartFailed
from kvorum.guests.lifecycle.disk_faults import explaining
from kvorum.storage import StorageError
from kvorum.storage.errors import NotADiskImage
from kvorum.storage.images.inspection import check_importable
from kvorum.storage.model import Part

pytestmark = needs_qemu


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield world
    await world.close()


async def guest_with_disk(world: World, storage_id: str = "local") -> Path:
    storage = world.nodes["n1"].storages.get(storage_id)
    volume = await storage.allocate(100, 1 << 20, "qcow2")
    await world.shared.write("nodes/n1/qemu-server/100.conf", f"memory: 32\nvga: none\nscsi0: {volume}\n")
    return storage.path(volume)


@pytest.mark.parametrize(
    ("offset", "data", "reason"), [(0, bytes(512), "not in qcow2 format"), (79, b"\2", "as corrupt")]
)
async def test_an_image_that_qemu_refuses_is_damaged(world: World, offset: int, data: bytes, reason: str):
    with (await guest_with_disk(world)).open("r+b") as file:
        os.pwrite(file.fileno(), data, offset)
    with pytest.raises(DiskDamaged, match=f"VM 100: scsi0: volume 'local:.*' is damaged .*{reason}"):
        await world.nodes["n1"].manager.start(100)


@pytest.mark.parametrize("storage", ["local", "shared"])
async def test_only_a_local_disk_counts_as_missing(world: World, storage: str) -> None:
    (await guest_with_disk(world, storage)).unlink()
    with pytest.raises(GuestError, match="does not exist") as raised:
        await world.nodes["n1"].manager.start(100)
    assert isinstance(raised.value, DiskDamaged) == (storage == "local")
    assert raised.value.cause["code"] == "drive-volume-missing"


async def test_a_deleted_disk_is_no_damage_while_an_unknown_qemu_runs_with_it(world: World) -> None:
    path, manager = await guest_with_disk(world), world.nodes["n1"].manager
    guest = await manager.starter.start(manager.registry.config(100))
    try:
        path.unlink()
        with pytest.raises(GuestError, match="already running") as raised:
            await manager.start(100)
        assert not isinstance(raised.value, DiskDamaged)
    finally:
        manager.adopt(guest)


async def test_a_full_storage_is_no_damage_but_its_error_names_the_replica(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await guest_with_disk(world)
    manager, full = world.nodes["n1"].manager, os.strerror(errno.ENOSPC)
    monkeypatch.setattr(manager.gate, "other_copies", lambda vmid: ["there is a replica"])
    for cause, message in ((full, f"{full}; there is a replica"), ("no bridge", "no bridge")):
        with pytest.raises(GuestError) as raised:
            async with explaining(manager.gate, manager.starter, manager.registry.config(100)):
                raise StartFailed(cause).because(ErrorCode.START_FAILED, vmid=100)
        assert str(raised.value) == message and not isinstance(raised.value, DiskDamaged)


@pytest.mark.parametrize(
    "script",
    [
        "kill -KILL $$",
        "echo 'qemu-img: error while loading shared libraries: libaio.so.1' >&2; exit 127",
        "echo 'GLib: failed to allocate 4096 bytes' >&2; exit 134",
        "echo \"qemu-img: Could not open 'a': Could not allocate L1 table\" >&2; exit 1",
        "echo \"qemu-img: Could not open 'a': Resource temporarily unavailable\" >&2; exit 1",
        "exit 1",
    ],
)
async def test_a_failure_of_qemu_img_itself_is_no_damage_and_allows_no_import(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str
) -> None:
    path, manager = await guest_with_disk(world), world.nodes["n1"].manager
    (program := tmp_path / "qemu-img").write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    with pytest.raises(GuestError, match="no memory") as raised:
        async with explaining(manager.gate, manager.starter, manager.registry.config(100)):
            raise StartFailed("no memory")
    assert not isinstance(raised.value, DiskDamaged)
    for source in (path, Part(path=path, name="disk", offset=0, size=path.stat().st_size)):
        with pytest.raises(StorageError, match="qemu-img") as refused:
            await check_importable(source)
        assert not isinstance(refused.value, NotADiskImage)
