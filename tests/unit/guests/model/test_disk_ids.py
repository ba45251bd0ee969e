"""Tests which changes of a guest keep the id of a disk, and which end it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import msgspec
import pytest
from memory_store import MemoryStore

from kvorum.core.background import cancelled_on_exit
from kvorum.guests.model import disk_ids
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.vm_config import VmConfig
from kvorum.replication.records import contents
from kvorum.replication.records.contents import Announced
from kvorum.store import Delete, Member, Membership, edit_files

DISK, OTHER = "local:100/vm-100-disk-0.raw", "fast:vm-100-disk-0"
TEXT = f"scsi0: {DISK}\n"


class Guest:
    """VM 100 on n1, in a cluster that replicates."""

    def __init__(self) -> None:
        members = tuple(Member(f"n{id}", id, "127.0.0.1", True) for id in (1, 2))
        self.store = MemoryStore("n1", Membership("test", members, True, 1))
        self.registry = Registry(self.store)

    async def copy(self) -> Announced:
        """Returns the restore point that a run would make now."""
        config = self.registry.config(100)
        volume = config.disks["scsi0"].file
        ids = await disk_ids.assign(self.store, self.registry.file(100), [volume])
        return Announced(
            job="100-0", vmid=100, guest=contents.identity(config), at=1.0, disks={"scsi0": volume},
            ids={"scsi0": ids[volume].id} if ids is not None else {},
        )  # fmt: skip

    def counts(self, copy: Announced) -> bool:
        needs = contents.read_needs(self.store, self.registry.config(100))
        assert needs is not None
        return bool(contents.complete(needs, 100, [copy]))

    async def become(
        self, text: str, moved: Mapping[str, str] | None = None, rewritten: tuple[str, ...] = ()
    ) -> None:
        before, after = self.registry.config(100), VmConfig.parse(100, text)
        await self.registry.replace(before, after, who="root@pam", moved=moved, rewritten=rewritten)


@pytest.fixture(params=["a copy with ids", "a copy from 0.2.0", "a copy from 0.2.0 and a newer one"])
async def copied(request: pytest.FixtureRequest) -> tuple[Guest, Announced]:
    guest = Guest()
    await guest.registry.create(VmConfig.parse(100, TEXT), "root@pam")
    await guest.store.write("replication.cfg", "")
    copy = await guest.copy()
    if "0.2.0" in request.param:  # that version has neither the file nor ids in its restore points
        await guest.store.transact([Delete(disk_ids.path(100))])
        copy = msgspec.structs.replace(copy, ids={})
    if "newer" in request.param:
        assert (await guest.copy()).ids
    assert guest.counts(copy) and guest.registry.file(100).text == TEXT
    return guest, copy


async def test_a_copy_counts_as_long_as_the_disks_history_goes_on(copied: tuple[Guest, Announced]) -> None:
    guest, copy = copied
    await guest.become(f"unused0: {DISK}\n")
    await guest.become(f"scsi0: {DISK},size=2G\nunused0: local:100/vm-100-disk-1.raw\n")
    assert guest.counts(copy)
    await guest.become(f"scsi0: {OTHER}\nunused0: {DISK}\n", moved={DISK: OTHER})
    assert guest.counts(copy)
    await guest.become(TEXT)
    assert not guest.counts(copy), "the volume that the move has left behind is outdated"


async def test_a_copy_follows_its_disk_to_another_key(copied: tuple[Guest, Announced]) -> None:
    guest, copy = copied
    await guest.become(f"virtio0: {DISK}\n")
    assert guest.counts(copy) == bool(copy.ids), "a name alone is too weak for that"
    await guest.become(f"scsi0: {OTHER}\nvirtio0: {DISK}\n")
    assert not guest.counts(copy), "a new disk has taken the former key"


@pytest.mark.parametrize("way", ["destroyed disk", "rewritten", "failover", "destroyed VM", "damaged file"])
async def test_a_copy_does_not_count_for_other_content_under_the_same_name(
    copied: tuple[Guest, Announced], way: str
) -> None:
    guest, copy = copied
    if way == "destroyed disk":
        await guest.become("memory: 32\n")
        await guest.become(TEXT)
    elif way == "rewritten":
        await guest.become(TEXT, rewritten=(DISK,))
    elif way == "failover":
        await edit_files(guest.store, lambda edit: disk_ids.write(edit, 100, {}), who="root@pam")
    elif way == "destroyed VM":
        await guest.registry.remove(100, "root@pam")
        await guest.registry.create(VmConfig.parse(100, TEXT), "root@pam")
    else:
        await guest.store.write(disk_ids.path(100), "{")
    assert not guest.counts(copy)
    assert guest.counts(await guest.copy()) and not guest.counts(copy)


async def test_a_disk_that_is_removed_and_added_by_hand_is_a_new_disk(
    copied: tuple[Guest, Announced],
) -> None:
    guest, copy = copied
    newer = await guest.copy()
    changed = asyncio.ensure_future(anext(guest.store.watch(disk_ids.FOLDER)))
    async with cancelled_on_exit(asyncio.create_task(disk_ids.follow_hand_edits(guest.store))):
        await asyncio.sleep(0)
        for text in ("memory: 32\n", TEXT):
            await guest.store.write(guest.registry.path(100), text)
        await asyncio.wait_for(changed, 60)
    assert not guest.counts(copy) and not guest.counts(newer)
