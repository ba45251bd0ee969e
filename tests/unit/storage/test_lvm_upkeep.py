"""Tests guests' groups with a storage's name, LVM's archive, and remedies. lvm_walk.py has real LVM."""

from __future__ import annotations

import asyncio
import os
import threading
from pathlib import Path

import pytest
from fake_lvm import MIB, FakeLvm
from memory_store import MemoryStore
from permits import ANYTHING

from kvorum.core.paths import Paths
from kvorum.storage import StorageError, StorageKind, Storages, service
from kvorum.storage.host import guest_devices
from kvorum.storage.kinds.lvm import archive, commands, health, remedies, reporter
from kvorum.storage.kinds.lvm.report import Logical, Report
from kvorum.storage.problems import find_problems

GIB = 1 << 30
ENTRIES = "lvmthin: thin\n\tvgname pve\n\tthinpool data\n\nlvm: thick\n\tvgname pve\n"


@pytest.fixture
def lvm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeLvm:
    fake = FakeLvm(tmp_path / "lvm", monkeypatch)
    fake.add_group("pve", pool="data")
    return fake


@pytest.fixture
async def store() -> MemoryStore:
    await (new := MemoryStore("n1")).write("storage.cfg", ENTRIES)
    return new


def after_a_restart(store: MemoryStore, folder: Path, name: str = "thin") -> StorageKind:
    return Storages(store, Paths.under(folder), ()).get(name)


def test_a_command_gets_one_configuration_and_no_hints() -> None:
    words = commands.completed(("vgs", *commands.REPORT, "--config", "a/b=1", "pve"))
    assert words.count("--config") == 1 and "--nohints" in words
    assert {"a/b=1", 'report/time_format="%s"', "backup/backup=0"} < set(words[-1].split())


@pytest.mark.parametrize("name", ["thin", "thick"])
async def test_a_guest_s_group_neither_blocks_nor_replaces_the_storage_s(
    lvm: FakeLvm, store: MemoryStore, tmp_path: Path, name: str
) -> None:
    lvm.add_twin("pve", "/dev/nbd0")
    kind = after_a_restart(store, tmp_path, name)
    disk = await kind.allocate(100, 1)
    with kind.path(disk).open("r+b") as file:
        file.write(b"mine")
    await kind.grow(disk, 8 * MIB)
    moved = await kind.hand_over(disk, 101)
    with lvm.unplugged("pve"), pytest.raises(StorageError, match=r"only volume group 'pve' .* guest's disk"):
        await kind.allocate(102, 1)
    assert kind.path(moved).read_bytes().rstrip(b"\0") == b"mine" and await kind.free(moved, ANYTHING)


async def test_a_group_that_appears_between_the_report_and_the_change_fails_nothing(
    lvm: FakeLvm, store: MemoryStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def execute(arguments: list[str], abort: threading.Event | None) -> tuple[int, str, str]:
        if arguments[0] == "lvcreate" and "lvcreate" not in lvm.commands:
            lvm.add_twin("pve", "/dev/nbd0")
        return lvm.execute(arguments, abort)

    monkeypatch.setattr(commands, "execute", execute)
    kind = after_a_restart(store, tmp_path)
    assert await kind.exists(await kind.allocate(100, 1))


async def test_a_node_remembers_its_group_and_never_guesses(
    lvm: FakeLvm, store: MemoryStore, tmp_path: Path
) -> None:
    disk = await after_a_restart(store, tmp_path).allocate(100, 1)
    lvm.add_twin("pve", "/dev/of-a-destroyed-vm")
    assert await after_a_restart(store, tmp_path).exists(disk)
    new_node = after_a_restart(store, tmp_path / "new")
    with pytest.raises(StorageError, match=r"several volume groups have the name 'pve'.*vgrename"):
        await new_node.exists(disk)
    await store.write("nodes/n1/qemu-server/101.conf", "scsi0: /dev/of-a-destroyed-vm\n")
    assert await new_node.exists(disk)


async def test_only_drives_make_a_device_a_guest_s(store: MemoryStore) -> None:
    tenants = "#scsi0: /dev/sda\nname: /dev/sda\nscsi3: local:1/a.raw,serial=/dev/sda\n"
    own = "scsi0: /dev/sdb,size=1G\r\nsata1: cache=none,file=/dev/sdc\n\n[old]\nunused0: /dev/sdd"
    far = "scsi0: /dev/sde\nscsi1: san:0.0.1.scsi-36001,size=1G\nscsi2: /dev/disk/by-id/wwn-0x5\n"
    await store.write("nodes/n1/qemu-server/100.conf", tenants + own)
    await store.write("nodes/n2/qemu-server/101.conf", far + "ide0: /dev/disk/by-path/pci-1\n")
    assert guest_devices.attached(store) == {
        "/dev/sdb", "/dev/sdc", "/dev/sdd", "/dev/disk/by-id/scsi-36001", "/dev/disk/by-id/wwn-0x5",
    }  # fmt: skip


def test_guests_volumes_and_all_that_is_built_on_them_are_recognized(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guest_devices, "ROOT", tmp_path)
    block = tmp_path / "sys/class/block"
    devices = {
        "zd0": {"dev": "230:0"}, "zd0/zd0p1": {"partition": "1"}, "zd16": {"dev": "230:16"},
        "zd16/zd16p1": {"partition": "1"}, "zd32": {"dev": "230:32"}, "nbd0": {}, "sda": {}, "sdb": {},
        "rbd0": {"device/name": "vm-100-disk-0"}, "rbd1": {"device/name": "san"},
        "loop0": {"loop/backing_file": "/a/vm-100-disk-0.raw"}, "loop1": {"loop/backing_file": "/a/own"},
        "dm-0": {"dm/uuid": "LVM-a", "dm/name": "my--vg-snap_vm--100--disk--0_a"},
        "dm-1": {"dm/uuid": "LVM-b", "dm/name": "vm--100--x-own"},
        "dm-2": {"dm/uuid": "part1-LVM-a"}, "dm-3": {"dm/uuid": "mpath-36001"},
    }  # fmt: skip
    files = {
        f"sys/devices/{path}/{name}": text for path, own in devices.items() for name, text in own.items()
    }
    files["run/udev/data/b230:0"] = "S:zvol/tank/vm-100-disk-0\nI:1"
    files["run/udev/data/b230:16"] = "S:zvol/tank/vm-100-files/own\nI:1"
    links = {block / Path(path).name: f"sys/devices/{path}" for path in devices}
    links[tmp_path / "sys/devices/dm-2/slaves/dm-0"] = "sys/devices/dm-0"
    links[tmp_path / "sys/devices/dm-3/slaves/sdb"] = "sys/devices/sdb"
    links[tmp_path / "dev/lun"] = "dev/sdb"
    for path, text in files.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text + "\n")
    for link, target in links.items():
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(tmp_path / target)
    names = [Path(path).name for path in devices]
    own = {name for name in names if not guest_devices.is_guests(f"/dev/{name}", ["/dev/lun"])}
    assert own == {"zd16", "zd16p1", "sda", "rbd1", "loop1", "dm-1"}


async def test_only_the_removal_of_a_disk_is_archived(
    lvm: FakeLvm, store: MemoryStore, tmp_path: Path
) -> None:
    kind = after_a_restart(store, tmp_path)
    disk = await kind.allocate(100, 1)
    for name in ("one", "two"):
        await kind.snapshot(disk, name)
    await kind.delete_snapshot(disk, "one", ANYTHING)
    await kind.free(disk, ANYTHING)
    assert lvm.archived == ["lvremove pve/vm-100-disk-0"]


def archived(folder: Path, *descriptions: str) -> list[Path]:
    """Writes a copy of 1,000 bytes for each command, the oldest first."""
    folder.mkdir(exist_ok=True)
    files = [folder / f"pve_{number:05}-1.vg" for number in range(len(descriptions))]
    for number, (file, text) in enumerate(zip(files, descriptions, strict=True)):
        file.write_text(f"version = 1\n\ndescription = \"Created *before* executing '{text}'\"\n".ljust(1000))
        os.utime(file, (number, number))
    return files


def test_trimming_keeps_the_newest_removals_and_all_of_other_programs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(archive, "LIMIT_BYTES", 2000)
    removal = " ".join(commands.completed(("lvremove", "--force", "pve/vm-100-disk-0"), archive=True))
    others = ("lvremove pve/root", "lvremove --force pve/vm-100-disk-0", "lvcreate --snapshot --name a pve/b")
    snapshots = (
        "lvcreate --snapshot --permission r --name snap_vm-100-disk-0_a pve/vm-100-disk-0",
        "lvremove --force pve/snap_vm-100-disk-0_a",
    )
    files = archived(tmp_path, *others, removal, removal, removal, *snapshots)
    (stop := threading.Event()).set()
    assert archive.trim(tmp_path, stop) == archive.trim(tmp_path / "none", threading.Event()) == 0
    assert archive.trim(tmp_path, threading.Event()) == 3
    assert sorted(tmp_path.iterdir()) == [*files[:3], *files[4:6]]


async def test_the_daemon_trims_the_archive_when_it_starts(
    lvm: FakeLvm, store: MemoryStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file,) = archived(tmp_path / "lvm/archive", "lvremove --force pve/snap_vm-100-disk-0_a")
    done = asyncio.Event()
    monkeypatch.setattr(archive.log, "info", lambda *words: done.set())
    async with asyncio.timeout(60), service.running(Storages(store, Paths.under(tmp_path), ()), store):
        await done.wait()
    assert not file.exists()


@pytest.mark.parametrize(("free", "severities"), [(0.21, []), (0.19, ["warning"] * 2), (0, ["error"] * 2)])
async def test_a_filling_metadata_area_is_a_problem_of_both_kinds(
    lvm: FakeLvm, store: MemoryStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free: float, severities
) -> None:
    monkeypatch.setattr(reporter, "RECENT_S", 1e6)
    lvm.area_free = int(free * MIB)
    problems = await find_problems("thin-pools", Storages(store, Paths.under(tmp_path), ()), "n1")
    assert [problem.severity for problem in problems] == severities


@pytest.mark.parametrize(
    ("free", "data", "metadata"),
    [
        (0, "vgextend", "vgextend"),
        (GIB, "vgextend", "lvextend --poolmetadatasize +512m pve/data"),
        (16 * GIB, "lvextend --size +13312m pve/data", "lvextend --poolmetadatasize +1024m pve/data"),
    ],
)
def test_a_remedy_asks_for_no_more_than_the_group_has(free: int, data: str, metadata: str) -> None:
    pool = Logical("data", "twi-aotz--", 97 * GIB, "", 90.0, 90.0, metadata_size=GIB)
    problems = health.pool_problems("n1", "s1", "pve", Report(100 * GIB, free, 4 * MIB, {}), pool)
    for problem, start in zip(problems, (data, metadata), strict=True):
        assert f"run on n1: {start}" in problem.remedy


def test_a_remedy_names_the_disks_of_a_group_whose_name_is_in_doubt() -> None:
    command = remedies.larger_area("pve", Report(1, 0, 1, {}, only_disks=("/dev/sdb",)))
    assert command.count("--devices /dev/sdb,/dev/EMPTY_DISK") == 2


@pytest.mark.parametrize(
    ("printed", "kept"),
    [
        ("", ""),
        ('global_filter="r|a b|"\n', ',"r|a b|"'),
        ('global_filter=["a|[x]|","r|.*|"]\n', ',"a|[x]|","r|.*|"'),
    ],
)
def test_commands_skip_containers_devices_and_keep_the_administrators_filter(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, printed: str, kept: str
) -> None:
    monkeypatch.setattr(guest_devices, "ROOT", tmp_path)
    monkeypatch.setattr(
        commands, "_lvm", lambda words, _: (0, printed if words[0] == "config" else words[-1], "")
    )
    plain = commands.run(["vgs"])
    for name, backend in {"nbd0": "kvorum:/a", "nbd1": "another", "nbd2": "kvorum-view:/b"}.items():
        (tmp_path / "sys/block" / name).mkdir(parents=True)
        (tmp_path / "sys/block" / name / "backend").write_text(backend)
        (tmp_path / "sys/block" / name / "dev").write_text(f"43:{name[-1]}\n")
    rejected = "nbd0|block/43:0|nbd2|block/43:2"  # LVM reads a device if it accepts any of its names
    assert commands.run(["vgs"]) == f'{plain} devices/global_filter=["r#^/dev/({rejected})$#"{kept}]'
