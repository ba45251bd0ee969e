"""Tests the contract that every kind of storage must fulfil.

Directories stand in for btrfs, ZFS, LVM and file servers here. tests/soak/storage/test_storage_kinds.py,
tests/soak/lvm/test_lvm.py and tests/soak/storage/test_file_servers.py test the real ones. Ceph is real.
"""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import fake_subvolumes
import fake_zfs
import pytest
from ceph_cluster import Ceph, running_ceph
from fake_lvm import FakeLvm
from file_server import FileServer
from memory_store import MemoryStore
from permits import ANYTHING
from skips import needs_qemu

from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.storage import StorageConfig, StorageError, StorageKind, Storages
from kvorum.storage.activation import Activation
from kvorum.storage.disks import DiskStorage
from kvorum.storage.errors import NameInUse
from kvorum.storage.images import inspection, operations
from kvorum.storage.images.formats import Holds
from kvorum.storage.images.protocol import has_file
from kvorum.storage.kinds.lvm.base import LogicalStorage
from kvorum.storage.kinds.network import client, worker
from kvorum.storage.kinds.nfs.storage import NfsStorage
from kvorum.storage.kinds.registry import KINDS, entry_of
from kvorum.storage.kinds.zfspool import storage as zfspool
from kvorum.storage.mounts import Mounts

pytestmark = [
    needs_qemu,
    pytest.mark.timeout(1200),  # the first test with Ceph builds a Debian root for its daemons
]

MIB = 1 << 20
Open = Callable[..., StorageKind]


def mounted_here(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Mounts:
    """Returns mounts of a fake file server, whose files this process accesses directly."""

    async def call(request: worker.Call, **callbacks: Callable[[Any], None]) -> object:
        return await worker.execute_call(request, **callbacks)

    monkeypatch.setattr(client, "call", call)
    server = FileServer(folder)
    return Mounts(folder / "notes", lambda storage: "", table=server.table, run=server.run)


@pytest.fixture(scope="module")
def ceph_pool() -> Iterator[tuple[Ceph, str]]:
    with running_ceph() as ceph:
        yield ceph, ceph.new_pool()


@pytest.fixture(
    params=sorted(
        name
        for name, kind in KINDS.items()
        if issubclass(kind, DiskStorage) and "images" in kind.supported_content
    )
)
def open_kind(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Open:
    """Returns a function that opens a storage of the kind under test.

    Every call opens the same storage, and may add settings.
    """
    is_logical = issubclass(KINDS[request.param], LogicalStorage)
    store = MemoryStore()
    if request.param == "rbd":
        ceph, pool = request.getfixturevalue("ceph_pool")
        ceph.empty(pool)
        with ThreadPoolExecutor() as thread:  # the test's own event loop stays as it is
            thread.submit(asyncio.run, store.write("priv/ceph/s1.keyring", ceph.keyring)).result()
        location = {"monhost": ceph.address, "pool": pool}
    elif request.param == "zfspool":
        fake_zfs.install(tmp_path / "zfs", monkeypatch, "tank")
        monkeypatch.setattr(zfspool, "CONTROL_DEVICE", tmp_path / "none")
        location = {"pool": "tank", "mountpoint": str(tmp_path / "zfs/tank")}
    elif is_logical:
        FakeLvm(tmp_path / "lvm", monkeypatch).add_group("pve", pool="data", extent=MIB)
        location = {"vgname": "pve"} | ({"thinpool": "data"} if request.param == "lvmthin" else {})
    else:
        fake_subvolumes.install(monkeypatch)
        location = {"path": str(tmp_path / "place")}

    server = {"nfs": {"server": "nas", "export": "/x"}, "cifs": {"server": "nas", "share": "x"}}
    location |= server.get(request.param, {})
    mounts = (mounted_here(tmp_path, monkeypatch),) if request.param in server else ()

    def opened(**settings: str) -> StorageKind:
        entry = entry_of(request.param, "s1", {**location, "content": "images", **settings})
        StorageConfig(()).add(entry)
        if is_logical or request.param == "rbd":
            return Storages(store, Paths.under(tmp_path), ()).open(entry)
        return KINDS[request.param](entry, *mounts)

    return opened


@pytest.fixture
def kind(open_kind: Open) -> StorageKind:
    return open_kind()


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "source.raw"
    path.write_bytes(b"boot".ljust(510, b"\0") + b"\x55\xaa" + b"\0" * (3 * MIB - 512))
    return path


def names(kind: StorageKind) -> list[str]:
    return [volume.volid.partition(":")[2] for volume in kind.list_blocking()]


async def test_a_disk_is_made_found_grown_and_freed(kind: StorageKind) -> None:
    await kind.activate()
    assert kind.list_blocking() == []
    reserved: list[VolumeId | None] = []
    volume = await kind.allocate(100, 2 * MIB, on_reserve=reserved.append)
    assert reserved == [volume]
    path = kind.path(volume)
    assert await kind.exists(volume) and (not has_file(path) or (path.exists() and path.is_absolute()))
    assert kind.format(volume) == kind.capabilities.formats[0]
    (listed,) = kind.list_blocking(100, ("images",))
    assert (listed.volid, listed.size, listed.vmid, listed.content) == (str(volume), 2 * MIB, 100, "images")
    assert await kind.size(volume) == 2 * MIB
    await kind.before_growing(volume, 3 * MIB)
    await kind.grow(volume, 4 * MIB)
    assert await kind.size(volume) == 4 * MIB
    with pytest.raises(StorageError, match="can't be shrunk"):
        await kind.grow(volume, MIB)
    assert kind.list_blocking(101) == [] and kind.list_blocking(100, ("iso",)) == []
    assert await kind.free(volume, ANYTHING)
    assert not await kind.exists(volume) and not path.exists() and kind.list_blocking() == []
    assert not await kind.free(volume, ANYTHING)
    with pytest.raises(StorageError, match="does not exist"):
        await kind.size(volume)


async def test_every_new_disk_has_a_mark_that_lasts(kind: StorageKind, source: Path) -> None:
    imported, new = await kind.import_disk(100, source), await kind.allocate(100, MIB)
    if kind.capabilities.snapshots_of(kind.format(new), small=True):
        await kind.snapshot(new, "one")
        await kind.rollback(new, "one", ANYTHING)
    volumes = [await kind.make_base(imported), await kind.hand_over(new, 101)]
    if kind.capabilities.clones:
        volumes.append(await kind.clone(volumes[0], None, 102))
    assert [await kind.is_marked(volume) for volume in volumes] == [True] * len(volumes)
    assert kind.owners_blocking() == {100 + index for index in range(len(volumes))}


async def test_another_programs_disk_has_no_mark_and_is_no_tpm_state(
    kind: StorageKind, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("kvorum.storage.images.marks._ATTRIBUTE", "user.other")
        patch.setattr("kvorum.storage.kinds.lvm.base.MARK", "other")
        patch.setattr(zfspool, "_MARK", "other:made")
        volume = await kind.import_disk(100, source)
    if kind.type == "rbd":
        await kind.free(volume, ANYTHING)
        await operations.convert(source, "raw", ("-O", "raw", str(kind.path(volume))))
    if kind.capabilities.snapshots_of(kind.format(volume), small=True):
        await kind.snapshot(volume, "one")
        await kind.rollback(volume, "one", ANYTHING)
    if isinstance(kind, Activation):
        await kind.activate_volume(volume)
    assert not await kind.is_marked(volume)
    with pytest.raises(StorageError, match="no state of a TPM"):
        await kind.check_format(volume, Holds.TPM_STATE)
    await kind.check_format(await kind.allocate(100, MIB), Holds.TPM_STATE)


async def test_numbering_starts_at_zero_fills_gaps_and_ignores_other_guests(
    kind: StorageKind,
) -> None:
    await kind.allocate(1000, MIB)
    volumes = [await kind.allocate(100, MIB) for _ in range(3)]
    assert ["disk-0" in volumes[0].name, "disk-1" in volumes[1].name, "disk-2" in volumes[2].name] == [
        True
    ] * 3
    await kind.free(volumes[1], ANYTHING)
    assert await kind.allocate(100, MIB) == volumes[1]


@pytest.mark.parametrize("format", ["raw", "qcow2"])
async def test_every_advertised_format_is_created_and_every_other_refused(
    kind: StorageKind, format: str
) -> None:
    if format in kind.capabilities.formats:
        volume = await kind.allocate(100, MIB, format)
        assert (await inspection.inspect(kind.path(volume))).format == format == kind.format(volume)
    else:
        with pytest.raises(StorageError, match=f"'{format}'; allowed: raw"):
            await kind.allocate(100, MIB, format)


async def test_a_name_that_is_taken_is_refused_and_stays_another_s(kind: StorageKind) -> None:
    first = await kind.allocate(100, MIB)
    reserved: list[VolumeId | None] = []
    with pytest.raises(StorageError, match="already exists"):
        await kind.allocate(100, MIB, name=first.name.rpartition("/")[2], on_reserve=reserved.append)
    assert reserved in ([], [first, None])
    assert names(kind) == [first.name]


async def test_concurrent_allocations_get_different_names(kind: StorageKind) -> None:
    volumes = await asyncio.gather(*(kind.allocate(100, MIB) for _ in range(3)))
    assert len(set(volumes)) == 3 and sorted(names(kind)) == sorted(v.name for v in volumes)


async def test_an_image_is_imported_with_its_content(kind: StorageKind, source: Path) -> None:
    volume = await kind.import_disk(100, source)
    assert await kind.size(volume) == 3 * MIB
    compared = subprocess.run(
        ["qemu-img", "compare", "-F", kind.format(volume), source, kind.path(volume)], capture_output=True
    )
    assert compared.returncode == 0, compared.stdout


async def test_an_imported_disk_outlives_a_power_cut(
    kind: StorageKind, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    last: list[Path] = []
    monkeypatch.setattr(operations, "make_durable", last.append)
    volume = await kind.import_disk(100, source)
    assert last == [kind.path(volume)]


async def test_a_failed_or_stopped_operation_leaves_nothing(
    kind: StorageKind, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(*_: object, **__: object) -> None:
        raise StorageError("no room")

    for name in ("create", "convert"):
        monkeypatch.setattr(operations, name, fails)
    with pytest.raises(StorageError, match="no room"):
        await kind.import_disk(100, source)
    monkeypatch.setattr(operations, "make_durable", Mock(side_effect=StorageError("no room")))
    if kind.type != "rbd":  # where a single request creates the disk
        with pytest.raises(StorageError, match="no room"):
            await kind.allocate(100, MIB)
    assert kind.list_blocking() == []
    reached = asyncio.Event()

    async def endless(*_: object, **__: object) -> None:
        reached.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(operations, "convert", endless)
    task = asyncio.create_task(kind.import_disk(100, source))
    await asyncio.wait_for(reached.wait(), 10)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert kind.list_blocking() == []


async def test_a_cancellation_while_the_name_is_reserved_leaves_nothing(kind: StorageKind) -> None:
    loop, reached = asyncio.get_running_loop(), asyncio.Event()
    task: asyncio.Task[VolumeId] | None = None

    def on_reserve(volume: VolumeId | None) -> None:
        assert task is not None
        loop.call_soon_threadsafe(task.cancel)
        loop.call_soon_threadsafe(reached.set)

    task = asyncio.create_task(kind.allocate(100, MIB, on_reserve=on_reserve))
    with pytest.raises(asyncio.CancelledError):
        await task
    assert reached.is_set() and kind.list_blocking() == []


async def test_handing_a_disk_to_another_guest_can_be_repeated(kind: StorageKind, source: Path) -> None:
    volume = await kind.import_disk(100, source)
    other = await kind.allocate(101, MIB)
    free = await kind.allocate(102, MIB)
    await kind.free(free, ANYTHING)
    with pytest.raises(StorageError, match="already exists"):
        await kind.hand_over(volume, 101)
    assert kind.reassigned_name(volume, 102) == free
    for _ in range(2):
        assert await kind.hand_over(volume, 102) == free
    assert sorted(names(kind)) == sorted([other.name, free.name])
    compare = ["qemu-img", "compare", "-F", kind.format(free), source, kind.path(free)]
    assert subprocess.run(compare, capture_output=True).returncode == 0
    with pytest.raises(StorageError, match="no longer exists"):
        await kind.hand_over(volume, 103)


@pytest.mark.parametrize(
    "name",
    ["100/../../etc/passwd", "../tank2/vm-100-disk-0", "vm-100-disk-0@snap", "nonsense", "-r", "a/b/c/d"],
)
def test_no_name_leaves_the_storage(kind: StorageKind, name: str) -> None:
    with pytest.raises((StorageError, ValueError)):
        kind.path(VolumeId("s1", name))


async def test_unsupported_content_is_refused(open_kind: Open, source: Path) -> None:
    other = open_kind(content="rootdir")
    for attempt in (other.allocate(100, MIB), other.import_disk(100, source)):
        with pytest.raises(StorageError, match="does not allow content 'images'"):
            await attempt
    assert other.list_blocking() == []


async def test_a_containers_volume_needs_the_content_rootdir(open_kind: Open) -> None:
    kind = open_kind(content="rootdir")
    volume = await kind.allocate(100, MIB, content="rootdir")
    assert [listed.volid for listed in kind.list_blocking()] == [str(volume)]


async def test_a_storage_reports_its_space(kind: StorageKind) -> None:
    await kind.activate()
    status = kind.status_blocking()
    assert status.total >= status.avail > 0 and status.used >= 0


def test_a_storage_describes_itself(kind: StorageKind) -> None:
    capabilities = kind.capabilities
    assert KINDS[kind.type] is type(kind)
    assert (
        capabilities.formats
        and capabilities.snapshots <= set(capabilities.formats)
        and capabilities.clones <= set(capabilities.formats)
    )
    assert "images" in kind.supported_content and not {each.key for each in kind.settings} & {
        "content",
        "nodes",
        "disable",
    }


# Snapshots and clones, of kinds that have them


def write(kind: StorageKind, volume: VolumeId, byte: int) -> None:
    """Fill the first 64 KiB of a disk."""
    command = ["qemu-io", "-f", kind.format(volume), "-c", f"write -P {byte} 0 64k", str(kind.path(volume))]
    if has_file(kind.path(volume)):
        kind.path(volume).chmod(0o600)
    subprocess.run(command, check=True, capture_output=True)


def reads(path: Path, format: str, byte: int, snapshot: str = "") -> bool:
    image_options = ["-f", format, str(path)]
    if snapshot:
        copy = path.with_name("copied.raw")
        argv = ["qemu-img", "convert", "-U", "-f", format, "-l", f"snapshot.name={snapshot}", "-O", "raw"]
        subprocess.run([*argv, path, copy], check=True)
        image_options = ["-f", "raw", str(copy)]
    done = subprocess.run(
        ["qemu-io", "-r", *image_options, "-c", f"read -P {byte} 0 64k"],
        check=True,
        capture_output=True,
        text=True,
    )
    if snapshot:
        copy.unlink()
    return "verification failed" not in done.stdout


def holds(kind: StorageKind, volume: VolumeId, byte: int) -> bool:
    return reads(kind.path(volume), kind.format(volume), byte)


@pytest.fixture(params=["snapshots", "copied_snapshots"])
def with_snapshots(request: pytest.FixtureRequest, kind: StorageKind) -> str:
    """Returns an image format of which this kind of storage can take snapshots.

    Each test runs twice: with normal snapshots, and with snapshots that copy the file of a small volume.
    """
    formats: frozenset[str] = getattr(kind.capabilities, request.param)
    if not formats:
        pytest.skip("this kind of storage does not take this sort of snapshot")
    return sorted(formats)[0]


async def test_a_disk_can_be_rolled_back_to_a_snapshot_repeatedly(
    kind: StorageKind, with_snapshots: str
) -> None:
    volume = await kind.allocate(100, MIB, with_snapshots)
    write(kind, volume, 1)
    await kind.snapshot(volume, "one")
    await kind.grow(volume, 2 * MIB)
    for byte in (2, 3):
        write(kind, volume, byte)
        await kind.rollback(volume, "one", ANYTHING)
        assert holds(kind, volume, 1) and await kind.size(volume) == MIB
    assert await kind.snapshots(volume) == {"one"}
    assert names(kind) == [volume.name]
    with pytest.raises(StorageError, match="already has a snapshot 'one'"):
        await kind.snapshot(volume, "one")
    with pytest.raises(StorageError, match="has no snapshot 'two'"):
        await kind.rollback(volume, "two", ANYTHING)
    with pytest.raises(ValueError, match="is not a snapshot name"):
        await kind.snapshot(volume, "a/../b")


async def test_a_rollback_to_an_older_snapshot_works_or_names_the_later_ones(
    kind: StorageKind, with_snapshots: str
) -> None:
    volume = await kind.allocate(100, MIB, with_snapshots)
    for byte, name in enumerate(("one", "two", "three"), 1):
        write(kind, volume, byte)
        await kind.snapshot(volume, name)
    try:
        await kind.check_rollback(volume, "one")
    except StorageError as error:
        assert "delete these first: two, three" in str(error)
        with pytest.raises(StorageError, match="two, three"):
            await kind.rollback(volume, "one", ANYTHING)
        for name in ("two", "three"):
            assert await kind.delete_snapshot(volume, name, ANYTHING)
    await kind.rollback(volume, "one", ANYTHING)
    assert holds(kind, volume, 1)


async def test_deleting_a_snapshot_keeps_the_disk_and_freeing_the_disk_deletes_all_snapshots(
    kind: StorageKind, with_snapshots: str
) -> None:
    volume = await kind.allocate(100, MIB, with_snapshots)
    write(kind, volume, 5)
    for name in ("one", "two"):
        await kind.snapshot(volume, name)
    assert await kind.delete_snapshot(volume, "one", ANYTHING)
    assert not await kind.delete_snapshot(volume, "one", ANYTHING)
    assert await kind.snapshots(volume) == {"two"} and holds(kind, volume, 5)
    await kind.free(volume, ANYTHING)
    again = await kind.allocate(100, MIB, with_snapshots)
    assert again == volume and await kind.snapshots(again) == frozenset()
    with pytest.raises(StorageError, match="does not exist"):
        await kind.snapshots(VolumeId(volume.storage, volume.name.replace("disk-0", "disk-9")))


async def test_a_disk_keeps_its_snapshots_when_it_is_handed_to_another_guest(
    kind: StorageKind, with_snapshots: str
) -> None:
    volume = await kind.allocate(100, MIB, with_snapshots)
    write(kind, volume, 1)
    await kind.snapshot(volume, "one")
    write(kind, volume, 2)
    moved = await kind.hand_over(volume, 101)
    assert await kind.snapshots(moved) == {"one"}
    await kind.rollback(moved, "one", ANYTHING)
    assert holds(kind, moved, 1)


async def test_a_snapshot_is_readable_while_the_disk_changes(kind: StorageKind, with_snapshots: str) -> None:
    volume = await kind.allocate(100, MIB, with_snapshots)
    write(kind, volume, 1)
    await kind.snapshot(volume, "one")
    write(kind, volume, 2)
    for snapshot, byte in (("one", 1), (None, 2)):
        async with kind.reading(volume, snapshot) as source:
            assert reads(source.path, source.format, byte, source.snapshot)
            assert names(kind) == [volume.name]
    assert await kind.delete_snapshot(volume, "one", ANYTHING)
    with pytest.raises(StorageError, match="no snapshot 'one'"):
        async with kind.reading(volume, "one"):
            pass


@pytest.fixture(params=["raw", "qcow2"])
def clonable(request: pytest.FixtureRequest, kind: StorageKind) -> str:
    """Each format for which the kind supports linked clones."""
    if request.param not in kind.capabilities.clones:
        pytest.skip("this kind of storage has no linked clones in this format")
    return str(request.param)


async def test_a_clone_has_its_bases_content_and_both_stay_independent(
    kind: StorageKind, clonable: str
) -> None:
    volume = await kind.allocate(100, MIB, clonable)
    write(kind, volume, 7)
    base = await kind.make_base(volume)
    assert base == kind.name_as_base(volume) == await kind.make_base(volume) and "base-100-" in base.name
    reserved: list[VolumeId | None] = []
    clone = await kind.clone(base, None, 101, reserved.append)
    second = await kind.clone(base, None, 101)
    assert reserved == [clone] and clone != second
    assert holds(kind, clone, 7)
    write(kind, clone, 8)
    assert holds(kind, clone, 8) and holds(kind, base, 7) and holds(kind, second, 7)
    assert sorted(names(kind)) == sorted(v.name for v in (base, clone, second))
    assert await kind.size(clone) == MIB
    linked = await kind.clones(base)
    assert set(linked) in (set(), {clone, second})
    assert kind.parent(clone) == (base if linked else None)
    if linked:
        with pytest.raises(StorageError, match="these volumes need it"):
            await kind.free(base, ANYTHING)
    with pytest.raises(StorageError, match="can't be renamed"):
        await kind.hand_over(base, 102)
    moved = await kind.hand_over(clone, 102)
    assert holds(kind, moved, 8)
    for volume_id in (moved, second, base):
        assert await kind.free(volume_id, ANYTHING)
    assert names(kind) == []


async def test_a_clone_is_linked_to_a_snapshot_if_the_kind_supports_it(
    kind: StorageKind, clonable: str
) -> None:
    volume = await kind.allocate(100, MIB, clonable)
    with pytest.raises(StorageError, match="can only make linked clones of templates"):
        await kind.clone(volume, None, 101)
    if kind.capabilities.snapshot_clones and clonable in kind.capabilities.snapshots:
        write(kind, volume, 1)
        await kind.snapshot(volume, "one")
        write(kind, volume, 2)
        clone = await kind.clone(volume, "one", 101)
        assert holds(kind, clone, 1)
        with pytest.raises(StorageError, match="no snapshot 'two'"):
            await kind.clone(volume, "two", 101)


async def test_two_exports_of_one_file_system_both_get_their_folders(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two NFS exports of one file system have the same device number when they are mounted."""
    mounts = mounted_here(tmp_path, monkeypatch)
    for name in ("s1", "s2"):
        options = {"server": "nas", "export": f"/{name}", "path": str(tmp_path / name), "content": "iso"}
        await NfsStorage(entry_of("nfs", name, options), mounts).activate()
        assert (tmp_path / name / "template/iso").is_dir()


async def test_a_name_in_use_is_skipped(kind: StorageKind) -> None:
    def on_reserve(volume: VolumeId | None) -> None:
        if "disk-0" in str(volume):
            raise NameInUse("in use")

    assert "vm-100-disk-1" in str(await kind.allocate(100, MIB, on_reserve=on_reserve))
