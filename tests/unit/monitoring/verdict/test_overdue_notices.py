"""Tests that the notification about overdue backups follows the verdicts."""

from __future__ import annotations

import time

from memory_store import MemoryStore

from kvorum.backup.jobs import overdue
from kvorum.backup.jobs.overdue import BackupState
from kvorum.ha.outlook.prospects import Prospects
from kvorum.monitoring.verdict import backup_lists, overdue_notices
from kvorum.monitoring.verdict.backup_lists import BackupList, Entry
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.storage import statistics
from kvorum.storage.statistics import StorageRecord

NOW = int(time.time())
OLD = NOW - 9 * 86400
OLD_TEXT = time.strftime("%Y-%m-%d %H:%M", time.localtime(OLD))


class Cluster:
    """Has VM 100 with a nightly job."""

    def __init__(self) -> None:
        self.store, self.events = MemoryStore("n1"), list[Event]()
        self.conditions = Conditions(self.store, self.notify)
        overdue_notices.register(self.conditions, self.store, Verdicts(self.store, Prospects(self.store)))

    async def notify(self, event: Event) -> None:
        self.events.append(event)

    async def reports(self, recorded: int, listed: list[int] | None, failed: int = 0) -> object:
        """Returns the guests of the new notification. ``listed`` is ``None`` if the storage is silent."""
        store, owner = self.store, backup_lists.owner_of(None)
        await store.write("nodes/n1/qemu-server/100.conf", "name: web\n")
        await store.write("jobs.cfg", "vzdump: nightly\n\tschedule 21:00\n\tvmid 100\n\tstorage local\n")
        local = StorageRecord(storage="local", plugintype="dir", available=listed is not None)
        await store.publish(statistics.KEY, statistics.encode([local]))
        found = BackupList("local", NOW, tuple(Entry(100, owner, at) for at in listed or ()))
        await store.publish(backup_lists.KEYS[0], *backup_lists.encode([found]))
        record = BackupState(1, recorded, failed, recorded, "local", "n1")
        await store.write(overdue.FILE, overdue.encode({100: record}))
        await self.conditions.check("backup-overdue")
        return self.events.pop().data["guests"] if self.events else []


WEB = [{"vmid": 100, "name": "web", "node": "n1", "last": OLD_TEXT, "guest": "VM 100"}]


async def test_a_guest_whose_recent_backups_are_deleted_is_reported_once() -> None:
    cluster = Cluster()
    assert await cluster.reports(NOW, [NOW]) == []
    assert await cluster.reports(NOW, [OLD]) == WEB
    assert await cluster.reports(NOW, None) == []
    assert await cluster.reports(NOW, [OLD]) == [], "a silent storage has not ended it"
    assert await cluster.reports(NOW, [NOW]) == []
    assert await cluster.reports(NOW, [OLD]) == WEB


async def test_a_job_that_keeps_failing_is_reported() -> None:
    assert await Cluster().reports(OLD, [OLD], failed=NOW) == WEB


async def test_the_last_run_counts_while_the_storage_sleeps() -> None:
    cluster = Cluster()
    assert await cluster.reports(NOW, None) == []
    assert await cluster.reports(OLD, None) == WEB
    assert await cluster.reports(NOW, None) == []
    assert await cluster.reports(OLD + 1, None) != []


async def test_a_guest_without_any_backup_left_is_left_to_the_list_of_problems() -> None:
    assert await Cluster().reports(NOW, []) == []
