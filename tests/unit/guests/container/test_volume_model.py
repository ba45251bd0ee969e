"""Tests the decisions about containers' volumes."""

from __future__ import annotations

import os
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from kvorum.cli.output import Presentation
from kvorum.cli.output.storages import container_space
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.container.start_checks import check_is_disk
from kvorum.guests.container.volumes import ext4, model
from kvorum.guests.container.volumes.model import Entry, Purpose, Way
from kvorum.guests.container.volumes.problems import full_percent
from kvorum.guests.model.container_config import DEFAULT_ID_MAP, IdMap, IdRange, Mount
from kvorum.storage.kinds.registry import KINDS

DEVICE, FILE, IMAGE = Path("/dev/pve/vm-1"), Path("/srv/vm-1"), Path("rbd:p/vm-1:id=admin:conf=/run/c")


@pytest.mark.parametrize(
    ("kind", "path", "format", "stopped"),
    [
        ("lvmthin", DEVICE, "raw", Way.DEVICE),
        ("zfspool", DEVICE, "raw", Way.DEVICE),
        ("btrfs", FILE, "raw", Way.LOOP),
        ("btrfs", FILE, "qcow2", Way.NBD),
        ("lvm", DEVICE, "raw", Way.DEVICE),
        ("dir", FILE, "raw", Way.LOOP),
        ("dir", FILE, "qcow2", Way.NBD),
        ("nfs", FILE, "raw", Way.NBD),
        ("rbd", IMAGE, "raw", Way.NBD),
    ],
)
def test_a_write_can_wait_on_every_storage_that_can_run_out_of_room(
    kind: str, path: Path, format: str, stopped: Way
) -> None:
    def way(purpose: Purpose, *, has_nbd: bool = True) -> Way:
        return model.way_for(KINDS[kind].typical_capabilities(), path, format, purpose, has_nbd=has_nbd)

    assert (way(Purpose.RUN), way(Purpose.RUN, has_nbd=False)) == (Way.NBD, Way.FUSE)
    assert (way(Purpose.TASK), way(Purpose.ADMIN)) == (stopped, stopped)


def test_only_a_server_that_has_lost_nothing_is_replaced() -> None:
    def entry(format: str, way: Way = Way.NBD, *, is_file: bool = True) -> Entry:
        return Entry(key="rootfs", volume="a:b", target="/", way=way, format=format, is_file=is_file)

    for status in (0, -9, None):
        assert model.can_reconnect((entry("raw"), entry("raw", Way.DEVICE)), status)
        assert model.can_reconnect((entry("raw"), entry("qcow2")), status) is (status == 0)
        assert model.can_reconnect((entry("raw", is_file=False),), status) is (status == 0)
        assert not model.can_reconnect((entry("raw", Way.FUSE),), status)


def test_the_owner_of_the_root_folder_tells_whether_owners_are_shifted() -> None:
    own = IdMap((IdRange("u", 0, 300_000, 1000), IdRange("u", 1000, 1000, 1)))
    for id_map, first in ((DEFAULT_ID_MAP, 100_000), (IdMap(), 100_000), (own, 300_000)):
        shifted = [model.is_shifted(owner, id_map) for owner in (0, 1000, 65_534, first, first + 33)]
        assert shifted == [False, False, False, True, True]


def test_a_stopped_containers_volume_is_writable_and_grants_nothing() -> None:
    mount = Mount.parse("mp0", "local:1/vm-1-disk-0.raw,mp=/a,ro=1,mountoptions=noatime;discard")
    assert model.mount_options(mount, Purpose.RUN) == "errors=remount-ro,data_err=abort,noatime,discard,ro"
    assert model.mount_options(mount, Purpose.TASK) == "errors=remount-ro,data_err=abort,nodev,nosuid"


@pytest.mark.parametrize("name", ["tank:subvol-100-disk-0", "local:100/subvol-100-disk-0.subvol"])
def test_a_folder_is_refused_with_a_remedy(name: str) -> None:
    with pytest.raises(GuestError, match=r"CT 100: rootfs: .* is a folder.*pct convert"):
        check_is_disk(100, "rootfs", VolumeId.parse(name))


def test_a_volume_is_as_full_as_its_blocks_or_its_inodes() -> None:
    def percent(free: int, avail: int, free_inodes: int) -> int:
        return full_percent(os.statvfs_result((4096, 4096, 100, free, avail, 50, free_inodes, 0, 0, 255)))

    assert (percent(100, 95, 50), percent(5, 0, 50), percent(100, 95, 1)) == (0, 100, 98)


async def test_a_volume_that_another_server_has_mounted_is_not_called_damaged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    output = "e2fsck: MMP: device currently active while trying to open i\n" + "e2fsck -b 8193 <device>\n" * 4
    (program := tmp_path / "e2fsck").write_text(f"#!/bin/sh\necho '{output}'\nexit 8\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(ext4, "superblock", AsyncMock(return_value=ext4.Superblock(True, True)))
    for work in (lambda: ext4.prepare("i", "pct fsck", print), lambda: ext4.check("i", force=True)):
        with pytest.raises(GuestError, match=r"^another server has it mounted; stop the container there$"):
            await work()


def test_df_shows_a_volume_without_available_space_as_full() -> None:
    row = {"key": "rootfs", "volume": "local:a", "path": "/", "size": 100, "used": 93, "avail": 0}
    assert container_space([row], Presentation()).split()[-2] == "100.0"
