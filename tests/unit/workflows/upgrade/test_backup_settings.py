"""Migrates the backup jobs, storages and containers of an earlier release."""

from __future__ import annotations

import pytest
from memory_store import MemoryStore

from kvorum.api.tasks.scheduler import GUARDS
from kvorum.backup.jobs import overdue
from kvorum.backup.jobs.overdue import BackupState
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.monitoring.problems import openings
from kvorum.storage import StorageConfig
from kvorum.store import Edit, Store, edit_files, restore_marker
from kvorum.workflows.upgrade import backup_settings, joined_volumes

JOBS = (
    "vzdump: ran\n\tall 1\n\texclude 100,101\n\tmaxfiles 2\n\tschedule daily\n\n"
    "vzdump: new\n\texclude 101\n\n"
    "snapshot: hourly\n\tall 1\n\texclude 101\n"
)
CONTAINER = (
    "rootfs: a1:vm-100-disk-0,size=1G\nmp0: a1:vm-100-disk-1,mp=/data,size=32G\nmp1: /srv,mp=/bound\n"
    "mp2: a1:vm-100-disk-2,mp=/in,backup=1,size=1G\nmp3: a1:vm-100-disk-3,mp=/out,backup=0,size=1G\n"
)


async def backed_up(store: Store, order: int) -> None:
    run = BackupState(last_success=1, node="n1", order=order)
    state = BackupState(last_success=1, order=order, jobs={"ran": run})
    await store.write(overdue.FILE, overdue.encode({100: state}).decode())


@pytest.fixture
async def store(monkeypatch: pytest.MonkeyPatch) -> Store:
    monkeypatch.setattr(DefaultsFile, "read", lambda _: {})
    store = MemoryStore("n1")
    await store.write("nodes/n1/lxc/100.conf", CONTAINER)
    await store.write("jobs.cfg", JOBS)
    await store.write("storage.cfg", "dir: a1\n\tmaxfiles 3\n\tpath /x\n")
    await backed_up(store, order=0)
    return store


async def migrated(store: Store) -> list[dict[str, str]]:
    for change in backup_settings.changes(store):
        await edit_files(store, change, who="root@pam")
    assert not list(backup_settings.changes(store))
    return [dict(job.options) for job in GUARDS.parse(store.read("jobs.cfg").text).sections]


async def test_jobs_keep_their_format_and_their_backups_and_exclude_no_free_id(store: Store) -> None:
    ran = {"all": "1", "exclude": "100", "compress": "0", "schedule": "daily"}
    assert await migrated(store) == [ran, {"all": "1"}, {"all": "1"}]
    entry = StorageConfig.parse(store.read("storage.cfg").text).get("a1")
    assert entry.options == {"path": "/x"} and not entry.notice


async def test_a_job_without_checksums_is_listed_as_open_until_it_is_closed(store: Store) -> None:
    await store.write("jobs.cfg", f"{JOBS}\nvzdump: chosen\n\tall 1\n\tcompress 0\n")
    await migrated(store)
    assert openings.listed(Edit(store)) == {"job:ran": "job ran (compress 0)"}
    await edit_files(store, lambda edit: openings.close(edit, "job:ran"), who="root@pam")
    ran, *_, chosen = await migrated(store)  # as at the daemon's next start
    assert (ran["compress"], chosen["compress"]) == ("zstd", "0") and not openings.listed(Edit(store))


async def test_a_job_that_writes_no_files_is_not_listed(store: Store) -> None:
    await store.write("storage.cfg", "restic: r1\n\trepository /r\n\tcontent backup\n")
    await store.write("jobs.cfg", "vzdump: ran\n\tall 1\n\tstorage r1\n")
    await migrated(store)
    assert not openings.listed(Edit(store))


async def test_a_job_keeps_its_nodes_compression_and_the_guests_that_may_return(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(DefaultsFile, "read", lambda _: {"compress": "gzip"})
    await store.write(restore_marker.RECORD, "{}")
    assert (await migrated(store))[0] == {"all": "1", "exclude": "100,101", "schedule": "daily"}


async def test_a_notice_lists_the_volumes_that_join_until_their_first_backup(store: Store) -> None:
    (notice,) = await joined_volumes.problems(store)
    assert notice.message.endswith("containers: CT 100 /data (32G).")
    await backed_up(store, order=5)
    assert await joined_volumes.problems(store) == [] and "compress" not in (await migrated(store))[0]
