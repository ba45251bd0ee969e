"""Tests which storages lie on the same device."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from kvorum.storage.host import backing, guest_devices, mount_table


def test_storages_share_the_disk_below_partitions_and_lvm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    devices, names = tmp_path / "sys/devices", tmp_path / "sys/class/block"
    names.mkdir(parents=True)
    for path in ("sda/sda1", "sda/sda2", "sda/sda3", "sdb/sdb1"):
        (devices / path).mkdir(parents=True)
        (devices / path / "partition").touch()
        (names / Path(path).name).symlink_to(devices / path)
    for device, name, lower in (("dm-0", "pve-data", "sda3"), ("dm-1", "pve--usb-data", "sdb1")):
        for folder in ("dm", "slaves"):
            (names / device / folder).mkdir(parents=True)
        (names / device / "dm/name").write_text(f"{name}\n")
        (names / device / "slaves" / lower).symlink_to(names / lower)
    sources = {"/": "/dev/sda1", "/second": "/dev/sda2", "/usb": "/dev/dm-1", "/tank": "tank/dumps"}
    mounts = [
        mount_table.Mounted(path, "zfs" if path == "/tank" else "btrfs", os.makedev(0, number), source=source)
        for number, (path, source) in enumerate(sources.items())
    ]
    monkeypatch.setattr(guest_devices, "ROOT", tmp_path)
    monkeypatch.setattr(mount_table, "read", lambda: mounts)
    (link := tmp_path / "link").symlink_to("/usb")

    def beside(found: set[str]) -> list[str]:
        return [path for path in sources if found & backing.of_folder(Path(path, "dump"))]

    assert (
        beside(backing.of_volume_group("pve")) == beside(backing.of_folder(Path("/usb2"))) == ["/", "/second"]
    )
    assert beside(backing.of_volume_group("pve-usb")) == beside(backing.of_folder(link)) == ["/usb"]
    assert beside(backing.of_dataset("tank/disks")) == ["/tank"]
    (members := tmp_path / "sys/fs/btrfs/uuid/devices").mkdir(parents=True)
    for name in ("sda2", "sdb1"):  # the table of mounts names only one device
        (members / name).symlink_to(names / name)
    assert beside(backing.of_volume_group("pve-usb")) == ["/second", "/usb"]
