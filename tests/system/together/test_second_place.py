"""Tests backups with a second place on real daemons, while guests move and nodes fail."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from backup_server import backup_server
from three_nodes import Task, TaskFailed, ThreeNodes, until

from kvorum.backup.errors import DamagedSource
from kvorum.backup.places.copier import Copier
from kvorum.backup.places.debts import Twins
from kvorum.backup.places.writer import Writer
from kvorum.core.errors import KvorumError
from kvorum.notifications import outages
from kvorum.notifications.notifier import Notifier
from kvorum.storage import Storages
from kvorum.storage.model import StorageStatus


async def create(nodes: ThreeNodes) -> None:
    await nodes.create(100, scsi0="shared:0.01,format=raw")
    with nodes.image("n1", nodes.config(100).disks["scsi0"].volume).open("r+b") as image:
        image.write(b"\7" * (1 << 20))


async def back_up(nodes: ThreeNodes, keep: int = 2, **options: object) -> Task:
    request = {"vmid": 100, "storage": "local", "second-node": "n2", "prune-backups": f"keep-last={keep}"}
    return await nodes.run("POST", f"/nodes/{nodes.node_of(100)}/vzdump", request | options)


def folder(nodes: ThreeNodes, node: str) -> Path:
    return nodes[node].paths.state / "vz/dump"


def files(nodes: ThreeNodes, node: str, pattern: str = "*.vma.zst") -> list[str]:
    return sorted(path.name for path in folder(nodes, node).glob(pattern))


def owed(nodes: ThreeNodes) -> int:
    return len(list((nodes["n1"].paths.state / "owed-copies").glob("*.json")))


async def test_twins_follow_a_guest_share_a_retention_and_outlive_their_node(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await create(nodes)
    task = await back_up(nodes, **{"notes-template": "of {{vmid}}"})
    assert task.status == "OK" and not owed(nodes), task.log
    first, second = [(await nodes.call("GET", f"/nodes/{n}/storage/local/content"))[0] for n in ("n1", "n2")]
    assert {**first, "used": 0} == {**second, "used": 0} and second["notes"] == "of 100"

    await nodes.run("DELETE", f"/nodes/n2/storage/local/content/{second['volid'].replace('/', '%2F')}")
    assert files(nodes, "n2", "*") == []
    await back_up(nodes)
    _, middle = files(nodes, "n1")
    assert files(nodes, "n2") == [middle]

    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2"})
    await back_up(nodes)
    (newest,) = files(nodes, "n3")
    assert (files(nodes, "n1"), files(nodes, "n2")) == ([middle], [middle, newest])
    await nodes["n2"].kill()
    restore = {"vmid": 101, "archive": f"local:backup/{newest}", "archive-node": "n3"}
    await nodes.run("POST", "/nodes/n1/qemu", restore)
    assert nodes.read(101) == 7


async def test_a_node_that_was_off_catches_up_but_takes_no_damaged_backup(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await create(nodes)
    await nodes["n2"].kill()
    for _ in range(2):
        task = await back_up(nodes)
    assert task.status == "OK" and task.log.count("gets the backup when n2 is back") == 1, task.log
    good, damaged = files(nodes, "n1")
    os.truncate(folder(nodes, "n1") / damaged, 500_000)
    await nodes["n1"].restart_daemon()
    copy, shown = Copier.copy, set[tuple[str, object]]()

    async def watched(*arguments: Any, **options: Any) -> Any:
        shown.update(
            (each.code, each.values["awaits"]) for each in await nodes["n1"].service(Twins).problems()
        )
        return await copy(*arguments, **options)

    nodes.patch.setattr(Copier, "copy", watched)
    await until(lambda: nodes["n1"].store.published(outages.KEY))
    await nodes["n2"].boot()
    await until(lambda: not owed(nodes))
    assert ("backup-catching-up", "n2") in shown
    assert files(nodes, "n2") == [good] and not files(nodes, "n2", "*.part")
    rows = await nodes.call("GET", "/nodes/n1/storage/local/content")
    assert [row.get("verification", {}).get("state") for row in rows] == [None, "failed"]


async def test_a_full_second_place_gets_one_sentence_and_loses_nothing(three_nodes: ThreeNodes) -> None:
    nodes, job = three_nodes, {"id": "night", "vmid": 100, "schedule": "2099-01-01", "second-node": "n2"}
    await create(nodes)
    await nodes.call("POST", "/cluster/backup", job)
    await back_up(nodes, **{"job-id": "night"})
    before = files(nodes, "n2", "*")

    async def full(storage: str) -> StorageStatus:
        return StorageStatus(total=1 << 30, used=1 << 30, avail=0)

    nodes.patch.setattr(nodes["n2"].service(Storages).space, "_status", full)
    task = await back_up(nodes, 1, **{"job-id": "night"})
    assert task.status == "WARNINGS: 1" and "storage 'local' on node 'n2' has 0.0 MiB free" in task.log
    assert files(nodes, "n2", "*") == before
    assert [each.code for each in await nodes["n1"].service(Twins).problems()] == ["backup-copy-failed"]
    await nodes.call("PUT", "/cluster/backup/night", {"second-node": "n3"})
    await until(lambda: not owed(nodes))
    assert files(nodes, "n2", "*") == before, "each place keeps its own newest"
    assert files(nodes, "n3") == files(nodes, "n1") and not await nodes["n1"].service(Twins).problems()


async def test_a_copy_outlasts_a_lost_answer(three_nodes: ThreeNodes) -> None:
    nodes, call, errors = three_nodes, Copier._call, [KvorumError("pveproxy restarts")]

    async def lossy(*arguments: Any) -> object:
        if arguments[-1] == "/task" and errors:
            raise errors.pop()
        return await call(*arguments)

    nodes.patch.setattr(Copier, "_call", lossy)
    await create(nodes)
    task = await back_up(nodes)
    assert task.status == "OK" and not errors and files(nodes, "n2"), task.log


async def test_damage_in_the_second_place_is_not_the_originals(
    three_nodes: ThreeNodes, tmp_path: Path
) -> None:
    async def read_back(*arguments: object) -> None:
        raise DamagedSource("it differs from what was written")

    nodes = three_nodes
    nodes.patch.setattr(Writer, "_run", read_back)
    await create(nodes)
    with backup_server(tmp_path / "server") as server:
        await nodes.call("POST", "/storage", server.settings())
        task = await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "second-storage": "pbs"})
        (row,) = await nodes.call("GET", "/nodes/n1/storage/local/content")
        assert "tried again: it differs" in task.log and owed(nodes) and "verification" not in row, task.log


async def test_a_job_fails_if_the_copy_finds_its_new_backup_damaged(three_nodes: ThreeNodes) -> None:
    await create(nodes := three_nodes)
    nodes.patch.setattr(Copier, "copy", AsyncMock(side_effect=DamagedSource("it is cut off")))
    nodes.patch.setattr(Notifier, "notify", notify := AsyncMock())
    with pytest.raises(TaskFailed, match="job errors"):
        await back_up(nodes)
    (event,) = (call.args[0] for call in notify.call_args_list if call.args[0].type == "vzdump")
    assert event.data["status"] == "backup failed" and "it is cut off" in event.data["logs"]
