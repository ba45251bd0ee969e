"""Tests listing and guarding a node's disks, with a fake sysfs and udev database."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from memory_store import MemoryStore

from kvorum.node.disks import guard, inventory, mount_units
from kvorum.node.disks.inventory import disks
from kvorum.node.disks.tools import DiskError, Missing, Tools


class Host:
    def __init__(self, root: Path) -> None:
        self.sysfs, self.udev, self.mounts = root / "sys", root / "udev", root / "mountinfo"
        self.udev.mkdir()
        self.mounts.write_text("")

    def add(self, path: str, number: str, size: int, udev: str = "", **files: str) -> None:
        folder = self.sysfs / "block" / path
        for name, text in {"dev": number, "size": str(size), **files}.items():
            file = folder / name.replace("__", "/")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"{text}\n")
        (self.udev / f"b{number}").write_text("".join(f"E:{line}\n" for line in udev.split()))

    def rows(self, **options: bool) -> list[dict[str, object]]:
        return disks(sysfs=self.sysfs, udev=self.udev, mounts=self.mounts, **options)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    host = Host(tmp_path)
    gpt = "ID_PART_TABLE_TYPE=gpt ID_SERIAL_SHORT=S1 ID_WWN=0x5001"
    host.add("sda", "8:0", 2048, gpt, queue__rotational="1", device__model="WD Red", device__vendor="ATA")
    host.add("sda/sda1", "8:1", 1024, "ID_FS_TYPE=ext4", partition="1")
    host.add("nvme0n1", "259:0", 4096, queue__rotational="0", device__serial="N2")
    host.add("sdb", "8:16", 4096, "ID_FS_TYPE=LVM2_member", queue__rotational="0")
    host.add("loop0", "7:0", 10)
    host.mounts.write_text("27 1 8:1 / / rw - ext4 /dev/sda1 rw\n")
    return host


def test_disks_are_listed_with_their_kind_and_what_is_on_them(host: Host) -> None:
    nvme, sda, sdb = host.rows()
    assert (sda["devpath"], sda["size"], sda["type"], sda["gpt"]) == ("/dev/sda", 1 << 20, "hdd", 1)
    assert (sda["model"], sda["vendor"], sda["serial"], sda["wwn"]) == ("WD Red", "ATA", "S1", "0x5001")
    assert (sda["used"], sdb["used"], sdb["type"]) == ("partitions", "LVM", "ssd")
    assert (nvme["type"], nvme["serial"], "used" in nvme) == ("nvme", "N2", False)


def test_partitions_and_unused_disks_are_listed_when_asked_for(host: Host) -> None:
    part = next(row for row in host.rows(partitions=True) if row["devpath"] == "/dev/sda1")
    assert (part["parent"], part["mounted"], part["used"], part["size"]) == (
        "/dev/sda",
        1,
        "mounted",
        1 << 19,
    )
    assert [row["devpath"] for row in host.rows(unused=True)] == ["/dev/nvme0n1"]


@pytest.fixture
def idle(host: Host, monkeypatch: pytest.MonkeyPatch) -> Host:
    """The guard sees the fake disks, and the kernel has no objection to any of them."""
    (host.sysfs / "class").mkdir()
    (host.sysfs / "class/block").symlink_to(host.sysfs / "block")
    monkeypatch.setattr(inventory, "disks", host.rows)
    monkeypatch.setattr(inventory, "members", partial(inventory.members, sysfs=host.sysfs))
    monkeypatch.setattr(guard, "_open_exclusively", lambda path: None)
    return host


@pytest.mark.parametrize(
    ("udev", "used"),
    [
        ("21686148-6449-6e6f-744e-656564454649", "BIOS boot"),
        ("c12a7328-f81f-11d2-ba4b-00a0c93ec93b ID_FS_TYPE=vfat", "EFI"),
        ("0xef ID_FS_TYPE=vfat", "EFI"),
        ("9e1a2d38-c612-4316-aa26-8b49521e5a8b", "PReP boot"),
        ("e3c9e316-0b5c-4db8-817d-f92df00215ae", "Microsoft reserved"),
        ("6a945a3b-1dd2-11b2-99a6-080020736631", "ZFS reserved"),
        *((code, "extended") for code in ("0x5", "0xf", "0x85")),
    ],
)
async def test_a_partition_that_serves_its_disk_is_wiped_only_with_it(
    idle: Host, udev: str, used: str
) -> None:
    idle.add("sdb/sdb1", "8:17", 2, f"ID_PART_ENTRY_TYPE={udev}", partition="1")
    idle.add("sdb/sdb2", "8:18", 2048, "ID_PART_ENTRY_TYPE=0x83", partition="2")
    assert [row.get("used") for row in idle.rows(partitions=True)[-2:]] == [used, None]
    for check in (guard.require_idle, guard.require_empty):
        with pytest.raises(
            DiskError, match=f"'/dev/sdb1' is a system partition .{used}.*whole disk '/dev/sdb'"
        ):
            await check(Tools(), MemoryStore(), "/dev/sdb1", None)
    for device in ("/dev/sdb", "/dev/sdb2"):
        assert (await guard.require_idle(Tools(), MemoryStore(), device, None))["devpath"] == device


class Volumes(Tools):
    """Plays wipefs and LVM for one physical volume. With the group ``None``, LVM ignores the device."""

    def __init__(self, device: str, group: str | Missing | None) -> None:
        self.device, self.group = device, group

    async def run(self, *command: str, **options: Any) -> str:
        if command[0] == "wipefs":
            return "LVM2_member\n" if self.device in command else ""
        if isinstance(self.group, Missing):
            raise self.group
        assert self.device in command[command.index("--devices") + 1].split(",")
        return json.dumps({"report": [{"pv": [] if self.group is None else [{"vg_name": self.group}]}]})


@pytest.mark.parametrize("volume", ["/dev/sdb", "/dev/sdb1"])
@pytest.mark.parametrize(
    ("settings", "group", "refusal"),
    [
        ("lvm: vms|shared 1", "san", "storage 'vms'.*remove the storage first"),
        ("lvm: vms|shared 1|nodes n2|disable 1", "san", "storage 'vms'"),
        ("lvm: vms|nodes n1|disable 1", "san", "storage 'vms'"),
        ("lvmthin: vms|thinpool data", "san", "storage 'vms'"),
        ("lvm: vms|shared 1", None, "LVM ignores"),
        ("lvm: vms|shared 1", Missing("install lvm2"), "install lvm2"),
        ("lvm: vms|nodes n2", "san", ""),
        ("lvm: vms|shared 1", "other", ""),
        ("lvm: vms|shared 1", "", ""),
    ],
)
async def test_the_disk_of_a_storage_s_volume_group_is_not_idle(
    idle: Host, volume: str, settings: str, group: str | Missing | None, refusal: str
) -> None:
    idle.add("sdb/sdb1", "8:17", 2048, partition="1")
    store, tools = MemoryStore("n1"), Volumes(volume, group)
    await store.write("storage.cfg", f"{settings}|vgname san\n".replace("|", "\n\t"))
    for device in ("/dev/nvme0n1", "/dev/sdb", volume):
        if refusal and device != "/dev/nvme0n1":
            with pytest.raises(DiskError, match=refusal):
                await guard.require_idle(tools, store, device, None)
        else:
            assert (await guard.require_idle(tools, store, device, None))["devpath"] == device


def test_the_name_of_a_directory_is_free_again_when_its_disk_is_gone(tmp_path: Path) -> None:
    is_taken = partial(mount_units.is_taken, "my-data", tmp_path, tmp_path)
    unit = tmp_path / mount_units.unit_name("my-data")
    assert not is_taken()
    for source in ("/dev/null", "nas:/export", "UUID=1"):
        unit.write_text(f"[Mount]\nWhat={source}\n")
        assert is_taken()
    unit.write_text(mount_units.render("my-data", "dead", "ext4"))
    assert not is_taken()
    (tmp_path / "my-data/images").mkdir(parents=True)
    assert is_taken()
