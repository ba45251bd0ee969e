"""Tests which backups and disks belong to the VM that has their id now."""

from __future__ import annotations

import datetime

import pytest
from memory_store import MemoryStore
from retention_marks import kept

from kvorum.cluster.join.guest_import import GuestImport, brought_identities, read_import
from kvorum.core.ids import VolumeId
from kvorum.storage import identities
from kvorum.storage.kinds.restic.catalog import Record, SnapshotRow, catalog_of, data_tags
from kvorum.storage.model import Volume

MINE, OTHER = f"1000-{'a' * 16}", f"500-{'b' * 16}"
CONFIG = "nodes/n1/qemu-server/100.conf"


@pytest.mark.parametrize(
    ("file", "token", "at", "is_earlier"),
    [
        (None, None, 0, False),  # neither the VM nor the replica has an identity
        (None, "0", 1, False),
        (None, OTHER, 2000, True),
        (MINE, MINE, 1, False),  # a wrong clock does not matter
        (MINE, OTHER, 2000, True),
        (MINE, "0", 2000, True),
        (MINE, None, 1000, True),
        (MINE, None, 1001, False),  # a new VM's replica lacks the identity
        ("", None, 2000, True),
        ("\0\xff nonsense", None, 2000, True),
    ],
)
async def test_the_identity_decides_and_otherwise_the_time(
    file: str | None, token: str | None, at: int, is_earlier: bool
) -> None:
    store = MemoryStore("n1")
    await store.write(CONFIG, "memory: 16\n")
    if file is not None:
        await store.write(identities.path(100), file)
    assert identities.is_earlier(store, 100, token, at) is is_earlier


@pytest.mark.parametrize(
    ("path", "text", "shared", "belongs"),
    [
        (CONFIG, "scsi0: {},size=1G", False, True),
        (CONFIG, "[one]\nide0: size=1G,file={}", False, True),
        (CONFIG, "#scsi0: {0}\nciuser: {0}\nscsi0: none,serial={0}", False, False),
        (CONFIG.replace("n1", "n2"), "scsi0: {}", False, False),
        (CONFIG.replace("n1", "n2"), "unused0: {}", True, True),
    ],
)
async def test_a_disk_belongs_to_a_vm_that_has_it_as_a_drive(
    path: str, text: str, shared: bool, belongs: bool
) -> None:
    store, volume = MemoryStore("n1"), VolumeId("local", "100/vm-100-disk-0.raw")
    await store.write(path, text.format(volume) + "\n")
    assert identities.has_disk(store, volume, shared=shared), "this VM has no identity"
    await store.write(identities.path(100), MINE)
    assert identities.has_disk(store, volume, shared=shared) is belongs


def test_the_backups_of_one_vm_never_displace_those_of_another() -> None:
    volumes = [
        Volume(
            volid=f"a:backup/vzdump-qemu-100-2026_01_0{day}-00_00_00.vma", content="backup", format="vma",
            size=1, vmid=100, identity=token,
        )
        for day, token in enumerate((None, "0", OTHER, MINE, MINE), 1)
    ]  # fmt: skip
    assert kept(volumes, {"keep-last": 1}) == [volumes[index].volid for index in (4, 2, 1)]


def test_a_restic_backup_keeps_its_identity_if_a_later_record_lacks_it() -> None:
    tags = [
        data_tags("k", "backup/vzdump-qemu-100-2026_01_01-00_00_00.restic"),
        [Record(key="k", identity=MINE).tag],
        [Record(key="k", number=1, notes="new").tag],
    ]
    rows = [SnapshotRow(str(n), datetime.datetime(2026, 1, 1), tuple(each)) for n, each in enumerate(tags)]
    assert [backup.state.identity for backup in catalog_of(rows).backups] == [MINE]


async def test_a_joining_node_brings_identities_and_a_renumbered_guest_gets_a_new_one() -> None:
    store = MemoryStore("n1")
    for vmid in (100, 101):
        await store.write(identities.path(vmid), f"{MINE}\n")
    brought = brought_identities(store, ["100", "101", "102"], {"101": "500"})
    sent = read_import(GuestImport(dict.fromkeys(("100", "500", "102"), ""), "", brought).text()).identities
    assert sent.keys() == {"100", "500"} and sent["100"] == f"{MINE}\n" != sent["500"]
    assert read_import('{"guests": {}, "storages": ""}').identities == {}
