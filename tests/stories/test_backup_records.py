"""Tests that a backup's record decides who prunes it, and when."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock
from urllib.parse import quote

import pytest
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.backup.errors import BackupError
from kvorum.backup.jobs import overdue
from kvorum.backup.restore_test.runner import RestoreTests
from kvorum.backup.vzdump import targets
from kvorum.core.errors import KvorumError
from kvorum.monitoring.verdict import backup_lists, unpruned
from kvorum.storage import Storages, backup_news, pins
from kvorum.store import edit_files, rescue_marker
from kvorum.workflows.config_backup import record, saving, shelves
from kvorum.workflows.upgrade import backup_heirs

DAY = 86_400


class Backups:
    """The backups of VM 100 on the nodes' storage ``local``. Each run is a day after the last one."""

    def __init__(self, nodes: ThreeNodes) -> None:
        self.nodes = nodes
        self.now = time.time() - 30 * DAY
        clock = SimpleNamespace(**{**vars(time), "time": lambda: self.now})
        nodes.patch.setattr(targets, "time", clock)

    async def add_job(self, id: str, rules: str) -> None:
        job = {"id": id, "vmid": 100, "storage": "local", "schedule": "2099-01-01", "prune-backups": rules}
        await self.nodes.call("POST", "/cluster/backup", job | {"second-copy": 0, "settings": 0})

    async def run(self, notes: str, job: str = "", keep: int = 1, **more: object) -> None:
        self.now += DAY
        request = {"vmid": 100, "storage": "local", "notes-template": notes, **more}
        request |= {"prune-backups": f"keep-last={keep}"} | ({"job-id": job} if job else {})
        task = await self.nodes.run("POST", f"/nodes/{self.nodes.node_of(100)}/vzdump", request)
        assert task.status == "OK", task.log

    async def rows(self, node: str = "n1") -> dict[str, Any]:
        rows = await self.nodes.call("GET", f"/nodes/{node}/storage/local/content", {"content": "backup"})
        return {row.get("notes", "unmarked"): row for row in rows}

    async def pin(self, notes: str, node: str, value: int) -> None:
        volume = quote((await self.rows(node))[notes]["volid"], safe="")
        await self.nodes.call("PUT", f"/nodes/{node}/storage/local/content/{volume}", {"protected": value})

    async def problems(self) -> dict[str, int]:
        """Returns how many backups each of n1's problems names."""
        listed = {"local": await self.nodes["n1"].service(Storages).content("local", None, ("backup",))}
        found = unpruned.find_problems(self.nodes["n1"].store, listed, time.time())
        return {each.code: each.message.count("local:backup/") for each in found}

    def folder(self, node: str = "n1") -> Path:
        return self.nodes[node].paths.state / "vz/dump"


def published(nodes: ThreeNodes) -> tuple[backup_lists.Entry, ...]:
    """Returns what n1 has last published about its storage."""
    found = backup_lists.decode(backup_lists.published(nodes["n1"].store)).get("n1", {}).get("local")
    return (found and found.entries) or ()


@pytest.fixture
async def backups(three_nodes: ThreeNodes) -> Backups:
    await three_nodes.create(100, scsi0="shared:0.001,format=raw")
    return Backups(three_nodes)


@pytest.fixture
def zone() -> Iterator[Any]:
    def change(name: str) -> None:
        patch.setenv("TZ", name)
        time.tzset()

    with pytest.MonkeyPatch.context() as patch:
        yield change
    time.tzset()


async def test_a_job_prunes_neither_anothers_backups_nor_those_of_a_removed_job(backups: Backups) -> None:
    for job in ("daily", "monthly"):
        await backups.add_job(job, "keep-last=1")
    await backups.run("by hand")
    await backups.run("monthly", "monthly")
    for number in (1, 2):
        await backups.run(f"daily {number}", "daily")
    rows = await backups.rows()
    assert {*rows} == {"by hand", "monthly", "daily 2"}
    assert (rows["monthly"]["made"]["job"], rows["by hand"]["made"]["user"]) == ("monthly", "root@pam")

    await backups.nodes.call("DELETE", "/cluster/backup/daily")
    await backups.add_job("daily", "keep-last=1")
    await backups.run("another daily", "daily")
    await backups.run("by hand again")
    assert {*await backups.rows()} == {"by hand again", "monthly", "daily 2", "another daily"}
    assert await backups.problems() == {"backups-without-job": 1}


async def test_the_order_outlasts_a_wrong_clock_another_zone_and_a_name_that_is_taken(
    backups: Backups, zone: Any
) -> None:
    zone("UTC0")
    backups.now += 365 * DAY
    await backups.run("ahead", keep=2, **{"second-node": "n2"})
    assert await backups.problems() == {"backup-from-future": 1}
    backups.now -= 365 * DAY
    await backups.run("first", keep=2, **{"second-node": "n2"})
    first = int(backups.now)

    async def tick(second: float) -> None:
        backups.now = second

    backups.nodes.patch.setattr(targets, "_until_second", tick)
    targets._recent.clear()  # as after a restart
    zone("EST5")
    backups.now += 5 * 3600 - DAY
    await backups.run("second", keep=2, **{"second-node": "n2"})
    for node in ("n1", "n2"):
        rows = await backups.rows(node)
        assert {notes: row["ctime"] for notes, row in rows.items()} == {
            "first": first,
            "second": first + 5 * 3600 + 1,
        }


async def test_backups_without_a_record_pass_only_to_a_job_that_has_pruned_them(backups: Backups) -> None:
    store = backups.nodes.store
    backups.folder().mkdir(parents=True, exist_ok=True)
    await backups.run("unmarked")
    next(backups.folder().glob("*.record.notes")).unlink()
    job = "vzdump: old\n\tvmid 100\n\tstorage local\n\tschedule 2099-01-01\n\tprune-backups keep-last=1\n"
    await store.write("jobs.cfg", job)
    await backups.add_job("new", "keep-last=1")
    await backups.run("old 1", "old")
    assert not list(backup_heirs.changes(store)), "that job has only run with this release"

    assert await backups.problems() == {"backups-without-job": 1}

    run = {"good": 5.0, "storage": "local"}
    await store.write(overdue.FILE, json.dumps({"100": {**run, "jobs": {"old": run, "new": run}}}))
    for change in backup_heirs.changes(store):
        await edit_files(store, change, who="root@pam")
    assert not list(backup_heirs.changes(store))
    assert await backups.problems() == {}
    await backups.run("new", "new")
    await backups.run("by hand")
    assert {*await backups.rows()} == {"unmarked", "old 1", "new", "by hand"}
    await backups.run("old 2", "old")
    assert {*await backups.rows()} == {"old 2", "new", "by hand"}


async def test_a_leap_that_looks_like_a_gap_of_the_rules_expires_nothing_early(backups: Backups) -> None:
    nodes, rules = backups.nodes, "keep-monthly=2"
    nodes.patch.setattr("kvorum.backup.vzdump.job.time", targets.time)
    nodes.patch.setattr("kvorum.backup.service.start_job", AsyncMock())  # the test starts the runs
    await backups.add_job("job", rules)
    request = {"vmid": 100, "storage": "local", "job-id": "job", "prune-backups": rules}
    for month, day, schedule in ((3, 28, "*-*-28"), (4, 28, "*-*-28"), (5, 28, "21:00"), (5, 29, "21:00")):
        backups.now = datetime(2024, month, day, 22).timestamp()
        await nodes.call("PUT", "/cluster/backup/job", {"schedule": schedule})
        await nodes.run("POST", "/nodes/n1/vzdump", request | {"notes-template": f"{month}-{day}"})
    assert {*await backups.rows()} == {"3-28", "4-28", "5-29"}


async def test_a_leap_of_a_few_days_expires_nothing_early(backups: Backups) -> None:
    nodes, rules = backups.nodes, "keep-monthly=2"
    nodes.patch.setattr("kvorum.backup.vzdump.job.time", targets.time)
    nodes.patch.setattr("kvorum.backup.service.start_job", AsyncMock())  # the test starts the runs
    await backups.add_job("job", rules)

    async def run(month: int, day: int, schedule: str) -> set[str]:
        backups.now = datetime(2024, month, day, 22).timestamp()
        await nodes.call("PUT", "/cluster/backup/job", {"schedule": schedule})
        request = {"vmid": 100, "storage": "local", "job-id": "job", "prune-backups": rules}
        await nodes.run("POST", "/nodes/n1/vzdump", request | {"notes-template": f"{month}-{day}"})
        return {*await backups.rows()}

    for month in (3, 4):
        await run(month, 28, "*-*-28")
    for day in range(2, 11):
        assert await run(5, day, "21:00") == {"3-28", "4-28", f"5-{day}"}
    assert await run(5, 11, "21:00") == {"4-28", "5-11"}


async def test_a_guest_that_a_job_has_never_backed_up_keeps_its_backups_without_a_record(
    backups: Backups,
) -> None:
    store, run = backups.nodes.store, {"good": 5.0, "storage": "local"}
    await backups.run("by hand")
    next(backups.folder().glob("*.record.notes")).unlink()
    job = "vzdump: old\n\tvmid 100,101\n\tstorage local\n\tschedule 2099-01-01\n\tprune-backups keep-last=1\n"
    await backups.nodes.create(101)
    await store.write("jobs.cfg", job)
    states = {"100": {"jobs": {"old": {"since": 6.0}}}, "101": {**run, "jobs": {"old": run}}}
    await store.write(overdue.FILE, json.dumps(states))
    (change,) = backup_heirs.changes(store)
    await edit_files(store, change, who="root@pam")
    await backups.run("first run", "old")
    assert {*await backups.rows()} == {"by hand", "first run"}


async def test_a_backup_whose_record_has_a_flipped_bit_stays(backups: Backups) -> None:
    await backups.run("damaged")
    (record,) = backups.folder().glob("*.record.notes")
    record.write_text(record.read_text().replace('"order":1', '"order":0'))
    await backups.run("new")
    await backups.nodes.run(
        "DELETE", "/nodes/n1/storage/local/prunebackups", {"prune-backups": "keep-last=1"}
    )
    rows = await backups.rows()
    assert (rows["damaged"]["unreadable"], len(rows)) == ("record", 2)

    async with asyncio.timeout(60):
        while "backup-unreadable" not in str(await backups.nodes.call("GET", "/cluster/problems")):
            await asyncio.sleep(0.1)


async def test_a_place_with_an_entry_that_it_cannot_list_loses_nothing(backups: Backups) -> None:
    await backups.run("old")
    loop = backups.folder() / "vzdump-qemu-100-2020_01_01-00_00_00.vma"
    loop.symlink_to(loop.name)
    await backups.run("new")
    assert {*await backups.rows()} == {"old", "new", "unmarked"}
    assert await backups.problems() == {"backup-unreadable": 1}

    nodes, key = backups.nodes, pins.key_of(f"local:backup/{loop.name}")
    owed = {"local/n1": {"qemu-100-20190101-000000": {"is_pinned": True}}}
    await nodes.store.write(pins.FILE, json.dumps({"local/n1": [key]}))
    await nodes.store.write(backup_news.FILE, json.dumps(owed))
    await backups.pin("old", "n1", 1)
    await backups.run("newest")
    await until(lambda: any(entry.time == int(backups.now) for entry in published(nodes)))
    assert key in nodes.store.read(pins.FILE).text, "an entry that can't be read has not lost its pin"
    assert "local/n1" in backup_news.decode(nodes.store.read(backup_news.FILE))


async def test_pins_and_failed_tests_reach_a_place_that_was_off(backups: Backups) -> None:
    nodes, second = backups.nodes, {"second-node": "n2"}
    for notes in ("pinned", "sound", "failed"):
        await backups.run(notes, keep=3, **second)
    await nodes["n2"].kill()
    await backups.pin("pinned", "n1", 1)
    nodes.patch.setattr(RestoreTests, "_check_memory", lambda *_: None)
    nodes.patch.setattr(RestoreTests, "_boot", AsyncMock(side_effect=BackupError("it does not boot")))
    with pytest.raises(TaskFailed, match="does not boot"):
        volume = (await backups.rows())["failed"]["volid"]
        await nodes.run("POST", "/kvorum/nodes/n1/restore-test", {"volume": volume})
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n3"})
    await nodes["n2"].boot()
    await until(lambda: "local/n2" not in backup_news.decode(nodes.store.read(backup_news.FILE)))
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2"})
    await nodes["n1"].kill()
    await nodes.store.write(pins.FILE, "{}")  # only what lies on n2 counts now

    await backups.run("new", keep=2)
    rows = await backups.rows("n2")
    assert {*rows} == {"pinned", "sound", "failed", "new"}
    assert rows["failed"]["verification"]["text"] == "tested in another place: it does not boot"

    await backups.pin("pinned", "n2", 0)
    await nodes["n1"].boot()
    await until(lambda: not list(backups.folder("n1").glob("*.protected")))


async def test_a_pin_that_only_a_removed_node_had_passes_to_the_other_place(backups: Backups) -> None:
    nodes = backups.nodes
    await backups.run("pinned", **{"second-node": "n2"})
    key = pins.key_of((await backups.rows())["pinned"]["volid"])
    await nodes.store.write(pins.FILE, pins.without_node(json.dumps({"local/n9": [key]}), "n9"))
    await backups.run("new", **{"second-node": "n2"})
    await until(lambda: all(list(backups.folder(node).glob("*.protected")) for node in ("n1", "n2")))
    assert {*await backups.rows("n2")} == {"pinned", "new"}


async def test_backups_from_before_a_rescue_stay_until_the_absent_node_is_back(backups: Backups) -> None:
    nodes = backups.nodes
    await backups.run("before")
    await nodes["n2"].kill()
    await edit_files(nodes.store, lambda edit: rescue_marker.note(edit, ["n2"], time.time()), who="root@pam")
    for notes in ("after", "newest"):
        await backups.run(notes)
    assert {*await backups.rows()} == {"before", "newest"}
    await nodes["n2"].boot()
    await backups.run("back")
    assert {*await backups.rows()} == {"back"}


async def settings_left_by_two_jobs(backups: Backups, monthly_rules: str) -> list[bool]:
    """Runs a monthly job, and a month later a daily one. Returns whether each of their archives is left."""
    nodes, made = backups.nodes, list[Path]()
    nodes.patch.setattr(saving, "time", targets.time)
    jobs = {"monthly": monthly_rules, "daily": "keep-last=1"}
    for id, rules in jobs.items():
        await backups.add_job(id, rules)
        await nodes.call("PUT", f"/cluster/backup/{id}", {"settings": 1})
    backups.now -= 40 * DAY
    for id, days in (("monthly", 35), ("daily", 0), ("daily", 0)):
        request = {"vmid": 100, "storage": "local", "settings": 1, "job-id": id, "prune-backups": jobs[id]}
        await nodes.run("POST", "/nodes/n1/vzdump", request)
        made.append(max(backups.folder().parent.rglob("settings-*-n1-*")))
        backups.now += days * DAY + 1
    return [each.exists() for each in made]


async def test_a_daily_job_leaves_the_settings_that_a_monthly_rule_keeps(backups: Backups) -> None:
    assert await settings_left_by_two_jobs(backups, "keep-monthly=2") == [True, False, True]


async def test_a_daily_job_leaves_the_last_settings_of_a_monthly_job(backups: Backups) -> None:
    assert await settings_left_by_two_jobs(backups, "keep-last=2") == [True, False, True]


async def test_a_backup_stays_while_the_node_of_its_live_restore_is_off(backups: Backups) -> None:
    nodes = backups.nodes
    await nodes.call("PUT", "/storage/shared", {"content": "images,backup"})
    await backups.run("needed", storage="shared")
    path, query = "/nodes/n1/storage/shared/content", {"content": "backup"}
    (needed,) = await nodes.call("GET", path, query)
    await nodes["n2"].service(Storages).volumes.backup_readers.keep_for(101, needed["volid"])
    await nodes["n2"].kill()
    for notes in ("middle", "new"):
        await backups.run(notes, storage="shared")
    with pytest.raises(KvorumError, match="live restore"):
        await nodes.run("DELETE", f"{path}/{quote(needed['volid'], safe='')}")
    assert {row["notes"] for row in await nodes.call("GET", path, query)} == {"needed", "new"}


async def test_new_notes_for_a_copy_without_a_pin_leave_the_pin_of_the_other_place(backups: Backups) -> None:
    nodes = backups.nodes
    await backups.run("pinned", **{"second-node": "n2"})
    volid = (await backups.rows())["pinned"]["volid"]
    (pin := backups.folder() / f"{volid.rpartition('/')[2]}.protected").touch()  # 0.6 pins only one place
    await nodes.store.write(pins.FILE, json.dumps({"local/n1": [pins.key_of(volid)]}))
    as_read = {"notes": "edited", "protected": 0}
    await nodes.call("PUT", f"/nodes/n2/storage/local/content/{quote(volid, safe='')}", as_read)
    await backups.run("new", **{"second-node": "n2"})
    assert pin.exists() and {*await backups.rows("n2")} == {"edited", "new"}


async def test_a_notice_names_a_removed_jobs_archives_of_the_settings_until_they_are_deleted(
    backups: Backups,
) -> None:
    nodes, path = backups.nodes, "/kvorum/cluster/settings"

    async def named() -> list[str]:
        rows = await nodes.call("POST", "/cluster/problems")
        text = " ".join(row["message"] for row in rows if row["code"] == "settings-without-job")
        return [each for each in names if each in text]

    for job in ("daily", "monthly"):
        await backups.add_job(job, "keep-last=2")
    for job in ("daily", "daily", "daily", "monthly", ""):
        await backups.run("notes", job, keep=2, settings=1)
    names = sorted(each.name for each in backups.folder().rglob("settings-*-n1-*"))
    assert len(names) == 4 and not await named()
    await nodes["n1"].restart_daemon()
    await nodes.call("DELETE", "/cluster/backup/daily")
    await backups.add_job("daily", "keep-last=2")
    assert await named() == names[:2]
    with pytest.raises(KvorumError, match="has no backup of the settings named 'other'"):
        await nodes.call("DELETE", path, {"archive": f"{names[0]},other", "storage": "local"}, on="n1")
    assert await named() == names[:2]
    await nodes.call("DELETE", path, {"archive": ",".join(names[:2]), "storage": "local"}, on="n1")
    assert not await named()
    assert sorted(row["archive"] for row in await nodes.call("GET", path, on="n1")) == names[2:]


async def test_a_deletion_of_the_settings_fails_where_they_stay(backups: Backups) -> None:
    nodes, path = backups.nodes, "/kvorum/cluster/settings"
    await backups.run("notes", settings=1)
    (row,) = await nodes.call("GET", path, on="n1")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(KvorumError, match="has kept"):
        patch.setattr(shelves._Folder, "_remove", AsyncMock())  # like an append-only repository
        await nodes.call("DELETE", path, row, on="n1")
    await edit_files(
        nodes.store,
        lambda edit: record.write(edit, record.Record(row["archive"], 0, "", "", {}, {})),
        who="root@pam",
    )
    with pytest.raises(KvorumError, match="restore is not finished"):
        await nodes.call("DELETE", path, row, on="n1")
    assert await nodes.call("GET", path, on="n1") == [row]
