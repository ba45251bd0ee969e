"""Tests that a backup's record decides who prunes it, and when."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from three_nodes import ThreeNodes

from kvorum.backup.jobs import overdue
from kvorum.backup.vzdump import targets
from kvorum.store import edit_files
from kvorum.upgrade import backup_heirs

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
        await self.nodes.call("POST", "/cluster/backup", job)

    async def run(self, notes: str, job: str = "", keep: int = 1, **more: object) -> None:
        self.now += DAY
        request = {"vmid": 100, "storage": "local", "notes-template": notes, **more}
        request |= {"prune-backups": f"keep-last={keep}"} | ({"job-id": job} if job else {})
        task = await self.nodes.run("POST", f"/nodes/{self.nodes.node_of(100)}/vzdump", request)
        assert task.status == "OK", task.log

    async def rows(self, node: str = "n1") -> dict[str, Any]:
        rows = await self.nodes.call("GET", f"/nodes/{node}/storage/local/content", {"content": "backup"})
        return {row.get("notes", "unmarked"): row for row in rows}

    def folder(self, node: str = "n1") -> Path:
        return self.nodes[node].paths.state / "vz/dump"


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


async def test_the_order_outlasts_a_wrong_clock_another_zone_and_a_name_that_is_taken(
    backups: Backups, zone: Any
) -> None:
    zone("UTC0")
    backups.now += 365 * DAY
    await backups.run("ahead", keep=2, **{"second-node": "n2"})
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

    run = {"good": 5.0, "storage": "local"}
    await store.write(overdue.FILE, json.dumps({"100": {**run, "jobs": {"old": run, "new": run}}}))
    for change in backup_heirs.changes(store):
        await edit_files(store, change, who="root@pam")
    assert not list(backup_heirs.changes(store))
    await backups.run("new", "new")
    await backups.run("by hand")
    assert {*await backups.rows()} == {"unmarked", "old 1", "new", "by hand"}
    await backups.run("old 2", "old")
    assert {*await backups.rows()} == {"old 2", "new", "by hand"}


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
