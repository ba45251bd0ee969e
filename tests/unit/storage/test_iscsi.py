"""Tests ``iscsi`` storages against a fake target. tests/soak/storage/test_iscsi.py uses a real one."""

from __future__ import annotations

from pathlib import Path

import pytest
from fake_iscsi import LUN, MIB, TARGET, WWID, FakeTarget
from permits import ANYTHING

from kvorum.core.ids import VolumeId
from kvorum.storage import StorageConfig, StorageError
from kvorum.storage.kinds.iscsi import initiator
from kvorum.storage.kinds.iscsi.storage import IscsiStorage
from kvorum.storage.kinds.registry import entry_of
from kvorum.storage.roles.allocation import Allocation

VOLUME = VolumeId.parse(LUN)


@pytest.fixture
def target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeTarget:
    monkeypatch.setattr(initiator, "DEADLINE_S", 0.0)
    return FakeTarget(tmp_path, monkeypatch)


def storage(**settings: str) -> IscsiStorage:
    entry = entry_of("iscsi", "san", {"portal": "192.0.2.10", "target": TARGET, **settings})
    StorageConfig(()).add(entry)
    return IscsiStorage(entry)


@pytest.mark.parametrize(
    "portal", ["san.example.org", "192.0.2.10:3260", "[2001:db8::1]:3260", "2001:db8::1"]
)
def test_a_portal_is_a_host_with_an_optional_port(portal: str) -> None:
    assert storage(portal=portal).entry.shared


@pytest.mark.parametrize(
    ("key", "value"),
    [("portal", ""), ("portal", "--help"), ("portal", "san:70000"), ("target", 'iqn"'), ("target", "a/b")],
)
def test_an_invalid_setting_is_refused(key: str, value: str) -> None:
    with pytest.raises(StorageError, match=f"is not a {key}"):
        storage(**{key: value})


async def test_the_rules_of_udev_come_before_the_login_and_records_are_never_rewritten(
    target: FakeTarget,
) -> None:
    (listed,) = storage(content="none").list_blocking()
    assert (listed.volid, listed.size, listed.vmid) == (LUN, 4 * MIB, None)
    await storage().activate()
    discovery, _, reload, login, *_ = target.commands
    assert discovery.endswith("--op new") and "--reload" in reload and "--login" in login


async def test_only_the_world_wide_id_selects_a_lun(target: FakeTarget) -> None:
    assert await storage().exists(VolumeId("san", f"0.0.7.scsi-{WWID}"))
    assert not await storage().exists(VolumeId("san", "0.0.1.scsi-3600"))
    with pytest.raises(StorageError, match="is not the name of a LUN"):
        storage().path(VolumeId("san", "vm-100-disk-0"))


async def test_a_local_disk_cannot_be_opened_as_a_lun(target: FakeTarget) -> None:
    target.put("dev/disk/by-id/scsi-35000", "")
    await storage().activate()
    with pytest.raises(StorageError, match="has no such LUN"):
        await storage().activate_volume(VolumeId("san", "0.0.0.scsi-35000"))


async def test_a_replaced_lun_is_not_opened(target: FakeTarget) -> None:
    target.answer = "3600"
    with pytest.raises(StorageError, match="another LUN has taken the place"):
        await storage().size(VOLUME)


async def test_a_path_of_a_multipath_device_is_never_opened(target: FakeTarget) -> None:
    await storage().activate()
    target.put_scsi("block/sda/holders/dm-3/dm/uuid", f"mpath-{WWID}")
    target.put("sys/class/block/dm-3/size", str(4 * MIB // 512))
    with pytest.raises(StorageError, match="leads to no usable device"):
        await storage().activate_volume(VOLUME)
    target.link_to("dm-3")
    assert await storage().size(VOLUME) == 4 * MIB


async def test_a_lost_target_is_reported_without_a_second_login(target: FakeTarget) -> None:
    await storage().activate()
    target.put_session("state", "FAILED")
    target.commands.clear()
    with pytest.raises(StorageError, match=f"target '{TARGET}' does not answer"):
        await storage().activate()
    assert target.commands == []


async def test_a_wrong_target_names_the_offered_ones(target: FakeTarget) -> None:
    with pytest.raises(StorageError, match=f"offers no target 'iqn.wrong' to this node, only: {TARGET};"):
        await storage(target="iqn.wrong").activate()


async def test_a_missing_package_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(StorageError, match="apt install open-iscsi"):
        await storage().activate()


async def test_luns_are_neither_made_nor_grown_nor_freed(target: FakeTarget) -> None:
    with pytest.raises(StorageError, match="iSCSI server"):
        Allocation.of(storage())
    for work in (storage().grow(VOLUME, 8 * MIB), storage().free(VOLUME, ANYTHING)):
        with pytest.raises(StorageError, match="iSCSI server"):
            await work
