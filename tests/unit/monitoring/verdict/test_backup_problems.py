"""Tests the entries about backups in the list of problems."""

from __future__ import annotations

import time

from memory_store import MemoryStore

from kvorum.backup.jobs import overdue
from kvorum.backup.jobs.overdue import BackupState
from kvorum.ha.outlook.prospects import Prospects
from kvorum.monitoring.verdict import backup_lists
from kvorum.monitoring.verdict.backup_lists import BackupList, Entry
from kvorum.monitoring.verdict.problems import find_problems
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.storage import statistics
from kvorum.storage.statistics import StorageRecord


async def test_a_guest_with_a_job_is_a_problem_until_it_has_a_recent_backup() -> None:
    store, now, owner = MemoryStore("n1"), int(time.time()), backup_lists.owner_of(None)
    verdicts = Verdicts(store, Prospects(store))
    for node, vmid in (("n1", 103), ("n1", 104), ("n1", 105), ("n1", 106), ("n2", 107)):
        await store.write(f"nodes/{node}/qemu-server/{vmid}.conf", "")
    await store.write("jobs.cfg", "vzdump: nightly\n\tschedule 21:00\n\tvmid 103,104,105,107\n")
    local = StorageRecord(storage="local", plugintype="dir", available=True)
    await store.publish(statistics.KEY, statistics.encode([local]))

    async def listed(states: dict[int, BackupState], backups: dict[int, int]) -> list[tuple[str, str]]:
        entries = tuple(Entry(vmid, owner, at) for vmid, at in backups.items())
        await store.publish(backup_lists.KEYS[0], *backup_lists.encode([BackupList("local", now, entries)]))
        await store.write(overdue.FILE, overdue.encode(states))
        return [(problem.code, problem.object.id) for problem in await find_problems(store, verdicts)]

    assert await listed({}, {}) == []
    good, failed = BackupState(1, now, 0, now, "local", "n1"), BackupState(last_failure=now)
    states = {103: good, 104: failed, 105: good, 106: failed, 107: failed}  # 106 has no job; n2 reports 107
    expected = [("backup-missing", "103"), ("backup-failed", "104"), ("backup-overdue", "105")]
    assert await listed(states, {105: now - 9 * 86400}) == expected
    assert overdue.updated_states(states, {104: ()}, [104], 1.0)[104].last_failure == now
    assert await listed(states | {104: good}, dict.fromkeys((103, 104, 105), now)) == []

    damaged = tuple(Entry(vmid, owner, now, now, False, now) for vmid in (103, 106))
    await store.publish(backup_lists.KEYS[0], *backup_lists.encode([BackupList("local", now, damaged)]))
    found = {int(each.object.id): each.code for each in await find_problems(store, verdicts)}
    assert found[103] == found[106] == "backup-test-failed", "with a job or without"
    judged = verdicts.of_backups(range(103, 107))
    assert set(found) == {vmid for vmid, each in judged.items() if each.level == "broken"}
