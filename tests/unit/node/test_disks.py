"""Tests listing a node's disks, with a fake sysfs and udev database."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.node.disks.inventory import disks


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
