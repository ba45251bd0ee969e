"""Tests which changes of a configuration leave a key with another disk than its backups have."""

import pytest
from memory_store import MemoryStore

from kvorum.guests.model import replaced_disks
from kvorum.guests.model.registry import Registry, config_path

A, B = (f"local:100/vm-100-disk-{number}.raw" for number in range(2))


async def backed_up() -> Registry:
    store = MemoryStore("n1")
    await store.write("backup-state.json", "{}")
    await store.write(config_path("n1", 100), f"scsi0: {A}\n")
    return Registry(store)


@pytest.mark.parametrize(
    ("steps", "is_replaced"),
    [
        ([{"scsi0": f"{A},size=9G"}], False),
        ([{"scsi0": B, "unused0": A}], True),
        ([{}, {"scsi0": A}], True),
        ([{"unused0": A}, {}, {"unused0": A}, {"scsi0": A}], True),
        ([{"unused0": A}, {"scsi0": A}], False),
        ([{"scsi0": B}, {"unused0": B}, {"scsi0": B}], True),
    ],
    ids=["grown", "swapped", "name reused", "imported", "attached again", "new one attached again"],
)
async def test_only_another_disk_counts(steps: list[dict[str, str]], is_replaced: bool) -> None:
    registry = await backed_up()
    for settings in steps:
        await registry.edit(
            100, settings, frozenset(registry.config(100).settings.keys() - settings), who="root@pam"
        )
    assert list(replaced_disks.times(registry.store, 100)) == ["scsi0"] * is_replaced


async def test_a_moved_disk_is_the_same() -> None:
    registry = await backed_up()
    before = registry.config(100)
    await registry.replace(before, before.edit({"scsi0": B}), who="root@pam", moved={A: B})
    assert not replaced_disks.times(registry.store, 100)


async def test_a_restore_brings_the_disks_back() -> None:
    registry = await backed_up()
    before = await registry.edit(100, {"scsi0": B}, who="root@pam")
    await registry.replace(before, before.edit({"scsi0": A}), who="root@pam", is_restored=True)
    assert not replaced_disks.times(registry.store, 100)
