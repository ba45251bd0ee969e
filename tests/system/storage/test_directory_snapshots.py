"""Tests snapshots, base images and linked clones on a directory storage."""

from __future__ import annotations

import subprocess
from pathlib import Path
from unittest import mock

import pytest
from permits import ANYTHING
from skips import needs_qemu

from kvorum.core.ids import VolumeId
from kvorum.storage import StorageError
from kvorum.storage.errors import NotADiskImage
from kvorum.storage.images import operations, qemu_img
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.registry import entry_of

pytestmark = needs_qemu

SIZE = 4 << 20


@pytest.fixture
def storage(tmp_path: Path) -> DirectoryStorage:
    path = tmp_path / "with, a comma"  # the comma must not break qemu-img's options
    return DirectoryStorage(entry_of("dir", "local", {"path": str(path), "content": "images"}))


def write(storage: DirectoryStorage, volume: VolumeId, byte: int) -> None:
    """Fill the first 64 KiB of a disk."""
    command = f"write -P {byte} 0 64k"
    subprocess.run(
        ["qemu-io", "-f", storage.format(volume), "-c", command, storage.path(volume)],
        check=True,
        capture_output=True,
    )


def holds(storage: DirectoryStorage, volume: VolumeId, byte: int) -> bool:
    command = f"read -P {byte} 0 64k"
    done = subprocess.run(
        ["qemu-io", "-r", "-f", storage.format(volume), "-c", command, storage.path(volume)],
        check=False,
        capture_output=True,
        text=True,
    )
    assert "ops" in done.stdout, done.stderr
    return done.returncode == 0


async def base_of(storage: DirectoryStorage, format: str = "qcow2", vmid: int = 100) -> VolumeId:
    volume = await storage.allocate(vmid, SIZE, format)
    write(storage, volume, 7)
    return await storage.make_base(volume)


# Snapshots


async def test_a_rollback_restores_a_disks_content(storage: DirectoryStorage) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    write(storage, volume, 1)
    await storage.snapshot(volume, "one")
    write(storage, volume, 2)
    await storage.snapshot(volume, "two")
    write(storage, volume, 3)
    assert await storage.snapshots(volume) == {"one", "two"}
    for name, byte in (("one", 1), ("two", 2), ("one", 1)):
        await storage.rollback(volume, name, ANYTHING)
        assert holds(storage, volume, byte)


async def test_a_rollback_and_a_deletion_each_start_one_program(storage: DirectoryStorage) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    await storage.snapshot(volume, "one")
    with mock.patch.object(qemu_img, "running", wraps=qemu_img.running) as running:
        await storage.rollback(volume, "one", ANYTHING)
        assert await storage.delete_snapshot(volume, "one", ANYTHING)
    assert [call.args[0][0] for call in running.call_args_list] == ["snapshot", "snapshot"]
    assert not await storage.snapshots(volume)


@pytest.mark.parametrize("change", ["rollback", "delete_snapshot"])
async def test_damage_is_named_although_the_image_lists_its_snapshot(
    storage: DirectoryStorage, change: str
) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    await storage.snapshot(volume, "one")
    with storage.path(volume).open("r+b") as image:
        image.seek(40)  # the offset of the L1 table, which must be that of a cluster
        image.write((1).to_bytes(8))
    with pytest.raises(NotADiskImage):
        await getattr(storage, change)(volume, "one", ANYTHING)


async def test_a_disk_that_has_grown_gets_its_size_back(storage: DirectoryStorage) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    await storage.snapshot(volume, "small")
    await storage.grow(volume, 2 * SIZE)
    await storage.rollback(volume, "small", ANYTHING)
    assert await storage.size(volume) == SIZE


async def test_deleting_a_snapshot_in_the_middle_keeps_the_others(storage: DirectoryStorage) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    for byte, name in enumerate(("one", "two", "three"), 1):
        write(storage, volume, byte)
        await storage.snapshot(volume, name)
    assert await storage.delete_snapshot(volume, "two", ANYTHING)
    assert not await storage.delete_snapshot(volume, "two", ANYTHING)
    assert await storage.snapshots(volume) == {"one", "three"}
    for name, byte in (("three", 3), ("one", 1)):
        await storage.rollback(volume, name, ANYTHING)
        assert holds(storage, volume, byte)
    subprocess.run(["qemu-img", "check", "-q", storage.path(volume)], check=True)


async def test_a_second_snapshot_of_a_name_and_a_missing_one_are_refused(storage: DirectoryStorage) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    await storage.snapshot(volume, "one")
    with pytest.raises(StorageError, match="already has a snapshot 'one'"):
        await storage.snapshot(volume, "one")
    with pytest.raises(StorageError, match="has no snapshot 'two'"):
        await storage.rollback(volume, "two", ANYTHING)
    with pytest.raises(StorageError, match="has no snapshot 'two'"):
        await storage.check_rollback(volume, "two")


@pytest.mark.parametrize("name", ["1", "-d", "a", "a b", "x" * 41, "../x", "1one"])
async def test_an_invalid_snapshot_name_is_refused(storage: DirectoryStorage, name: str) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    with pytest.raises(ValueError, match="is not a snapshot name"):
        await storage.snapshot(volume, name)


# Bases and clones


@pytest.mark.parametrize("format", ["qcow2", "raw"])
async def test_a_clone_has_its_bases_content_and_does_not_change_it(
    storage: DirectoryStorage, format: str
) -> None:
    base = await base_of(storage, format)
    assert base.name == f"100/base-100-disk-0.{format}"
    assert storage.path(base).stat().st_mode & 0o777 == 0o444
    clone = await storage.clone(base, None, 101)
    assert clone.name == f"{base.name}/101/vm-101-disk-0.qcow2"
    assert storage.parent(clone) == base
    assert holds(storage, clone, 7)
    write(storage, clone, 8)
    assert holds(storage, clone, 8) and not holds(storage, clone, 7)
    assert holds(storage, base, 7)
    assert await storage.size(clone) == SIZE


async def test_a_storage_that_is_moved_takes_its_clones_along(
    storage: DirectoryStorage, tmp_path: Path
) -> None:
    clone = await storage.clone(await base_of(storage), None, 101)
    storage.root.rename(tmp_path / "elsewhere")
    moved = DirectoryStorage(
        entry_of("dir", "local", {"path": str(tmp_path / "elsewhere"), "content": "images"})
    )
    assert holds(moved, clone, 7)


async def test_the_list_shows_each_clones_base(storage: DirectoryStorage) -> None:
    base = await base_of(storage)
    clone = await storage.clone(base, None, 101)
    listed = {volume.volid: (volume.vmid, volume.parent) for volume in storage.list_blocking()}
    assert listed == {str(base): (100, None), str(clone): (101, str(base))}


async def test_a_base_is_removed_only_after_its_clones(storage: DirectoryStorage) -> None:
    base = await base_of(storage)
    clones = [await storage.clone(base, None, vmid) for vmid in (101, 101, 102)]
    assert set(await storage.clones(base)) == set(clones)
    with pytest.raises(
        StorageError, match=r"these volumes need it.*vm-101-disk-0.*vm-101-disk-1.*vm-102-disk-0"
    ):
        await storage.free(base, ANYTHING)
    for clone in clones:
        assert await storage.free(clone, ANYTHING)
    assert await storage.free(base, ANYTHING)
    assert not list((storage.root / "images").iterdir())


async def test_a_base_is_made_once_and_an_interrupted_conversion_is_repeated(
    storage: DirectoryStorage,
) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    base = await storage.make_base(volume)
    storage.path(base).chmod(0o600)  # interrupted between its two steps
    assert await storage.make_base(volume) == base
    assert await storage.make_base(base) == base
    assert storage.path(base).stat().st_mode & 0o777 == 0o444


async def test_only_a_standalone_disk_becomes_a_base_and_only_a_base_has_clones(
    storage: DirectoryStorage,
) -> None:
    clone = await storage.clone(await base_of(storage), None, 101)
    with pytest.raises(StorageError, match="is a linked clone"):
        await storage.make_base(clone)
    with pytest.raises(StorageError, match="can only make linked clones of templates"):
        await storage.clone(clone, None, 102)
    with pytest.raises(StorageError, match="can only make linked clones of templates"):
        await storage.clone(await base_of(storage, vmid=103), "one", 102)


async def test_a_clone_that_fails_leaves_nothing(
    storage: DirectoryStorage, monkeypatch: pytest.MonkeyPatch
) -> None:
    base = await base_of(storage)
    reserved: list[VolumeId | None] = []

    async def full(*_: object) -> None:
        raise StorageError("no room")

    monkeypatch.setattr(operations, "overlay", full)
    with pytest.raises(StorageError, match="no room"):
        await storage.clone(base, None, 101, reserved.append)
    assert [str(volume) for volume in reserved] == [f"{base}/101/vm-101-disk-0.qcow2"]
    assert not (storage.root / "images" / "101").exists()


async def test_a_clone_is_given_to_another_guest_with_its_base(storage: DirectoryStorage) -> None:
    base = await base_of(storage)
    reassigned = await storage.hand_over(await storage.clone(base, None, 101), 105)
    assert reassigned.name == f"{base.name}/105/vm-105-disk-0.qcow2"
    assert holds(storage, reassigned, 7)
    with pytest.raises(StorageError, match="can't be renamed"):
        storage.reassigned_name(base, 105)


# Copies


async def copied(storage: DirectoryStorage, volume: VolumeId, snapshot: str | None = None) -> VolumeId:
    target = await storage.allocate(109, SIZE, "qcow2")
    async with storage.reading(volume, snapshot) as source:
        await operations.convert(
            source.path,
            source.format,
            ("-O", "qcow2", str(storage.path(target))),
            snapshot=source.snapshot,
        )
    return target


async def test_a_copy_has_the_content_at_a_snapshot_or_the_present_one(storage: DirectoryStorage) -> None:
    volume = await storage.allocate(100, SIZE, "qcow2")
    write(storage, volume, 1)
    await storage.snapshot(volume, "one")
    write(storage, volume, 2)
    assert holds(storage, await copied(storage, volume, "one"), 1)
    assert holds(storage, await copied(storage, volume), 2)
    with pytest.raises(StorageError, match="no snapshot 'two'"):
        await copied(storage, volume, "two")


async def test_a_copy_of_a_clone_is_independent(storage: DirectoryStorage) -> None:
    base = await base_of(storage)
    clone = await storage.clone(base, None, 101)
    full_copy = await copied(storage, clone)
    await storage.free(clone, ANYTHING)
    await storage.free(base, ANYTHING)
    assert holds(storage, full_copy, 7)


async def test_an_image_that_refers_to_an_unexpected_file_is_not_copied(
    storage: DirectoryStorage, tmp_path: Path
) -> None:
    secret = tmp_path / "secret"
    secret.write_bytes(b"x" * SIZE)
    plain = await storage.allocate(100, SIZE, "qcow2")
    clone = await storage.clone(await base_of(storage, vmid=103), None, 101)
    for volume in (plain, clone):
        subprocess.run(
            ["qemu-img", "rebase", "-u", "-b", secret, "-F", "raw", storage.path(volume)], check=True
        )
        with pytest.raises(NotADiskImage, match=r"has the backing file '.*secret'"):
            await copied(storage, volume)
