"""Tests local repositories on two nodes and an append-only server on the bad days, with real restic."""

from __future__ import annotations

import asyncio
import contextlib
import re
import shutil
from pathlib import Path
from urllib.parse import quote

import pytest
from backed_up_guests import MIB, STORAGE, KnownGuest, add_repositories, damage_a_pack, repository
from plain_containers import cluster, create, needs_mounts, plain_runner, root_of  # noqa: F401
from restic_repository import lock, needs_restic
from restic_servers import needs_servers, serving
from three_nodes import DEADLINE_S, TaskFailed, ThreeNodes, until

from kvorum.backup.jobs import backup_jobs
from kvorum.backup.places import writer
from kvorum.backup.places.debts import Twins
from kvorum.backup.service import start_job
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.storage import Storages
from kvorum.storage.kinds.restic.catalog import Record, data_tags

pytestmark = needs_restic
RUN = {"vmid": 100, "storage": STORAGE}


async def with_job(nodes: ThreeNodes, data_mib: int = 16, **options: object) -> KnownGuest:
    nodes.patch.setattr("kvorum.monitoring.verdict.backup_lister.REST", 0)
    await add_repositories(nodes)
    await nodes.call(
        "POST",
        "/cluster/backup",
        {"id": "nightly", "schedule": "02:00", "settings": 0, "second-copy": 0, **RUN, **options},
    )
    return await KnownGuest(nodes, 100, data_mib + 4).create(data_mib)


async def run_job(nodes: ThreeNodes) -> str:
    """Returns the task's log."""
    node, before = (
        nodes[nodes.node_of(100)],
        {task.upid for task in await nodes.tasks(nodes.node_of(100), "vzdump")},
    )
    await start_job(node.daemon.services, node.store, backup_jobs(node.store)["nightly"])
    (task,) = (each for each in await nodes.tasks(node.name, "vzdump") if each.upid not in before)
    return task.log


async def test_after_known_damage_each_backup_fails_until_the_repair(three_nodes: ThreeNodes) -> None:
    nodes, guest = three_nodes, await with_job(three_nodes, **{"second-node": "n2"})
    assert "TASK OK" in await run_job(nodes)
    await guest.until_faults()
    damage_a_pack(repository(nodes, "n1"))
    restore = {"archive": (await guest.entries())[0]["places"][0]["volid"]}
    with pytest.raises(TaskFailed, match=f"pvesm repair {STORAGE}"):
        await nodes.run("POST", "/kvorum/nodes/n1/qemu/101/restore", restore)
    await guest.until_faults("backup-test-failed")

    task = await nodes.run("POST", "/kvorum/nodes/n1/qemu/101/restore", {**restore, "skip-damaged": 1})
    listed = [int(mib) // 4 for mib in re.search(r"these MiB: (.*)", task.log)[1].split(", ")]
    assert await guest.differing_in(101, guest.pieces) == listed and len(listed) == 1
    await nodes.run("POST", "/kvorum/nodes/n1/qemu/102/restore", {**restore, "archive-node": "n2"})
    assert await guest.differing_in(102, guest.pieces) == []

    assert "pvesm repair" in await run_job(nodes)
    await guest.until_faults("backup-failed")
    assert "1 damaged files" in (await nodes.run("POST", f"/kvorum/nodes/n1/storage/{STORAGE}/repair")).log
    assert "finished successfully" in await run_job(nodes)  # restic before 0.17 warns that it frees no space
    await guest.until_faults()
    for place in (await guest.entries())[0]["places"]:
        await guest.assert_restores(place, guest.pieces)


async def test_a_repair_waits_for_another_restic(three_nodes: ThreeNodes) -> None:
    await add_repositories(three_nodes)
    held = lock(repository(three_nodes, "n1"), exclusive=False)
    upid = await three_nodes.call("POST", f"/kvorum/nodes/n1/storage/{STORAGE}/repair")

    async def log() -> str:
        return str(await three_nodes.call("GET", f"/nodes/n1/tasks/{quote(upid, safe='')}/log"))

    async with asyncio.timeout(DEADLINE_S):
        while "waiting while another restic" not in await log():
            await asyncio.sleep(0.2)
    held.unlink()
    (task,) = await three_nodes.tasks("n1", "repair")
    assert "has no damage" in task.log


async def test_a_repository_that_has_lost_old_data_for_good_frees_space_again_or_says_how(
    three_nodes: ThreeNodes,
) -> None:
    nodes, guest = three_nodes, await with_job(three_nodes, **{"prune-backups": "keep-last=3"})
    await run_job(nodes)
    damage_a_pack(repository(nodes, "n1"))
    await guest.write(0, 1, 2, 3)
    await nodes.run("POST", f"/kvorum/nodes/n1/storage/{STORAGE}/repair")
    for _ in range(2):
        assert "TASK OK" in await run_job(nodes)
    _, middle, oldest = (entry["places"][0] for entry in await guest.entries())
    try:
        await nodes.run("DELETE", f"/nodes/n1/storage/{STORAGE}/content/{quote(middle['volid'], safe='')}")
    except TaskFailed as failure:  # restic before 0.17
        assert "frees no space while it has backups whose data is lost" in str(failure)
        return
    newest, lost = (entry["places"][0] for entry in await guest.entries())
    assert lost["volid"] == oldest["volid"] and lost["verification"]["state"] == "failed"
    await guest.assert_restores(newest, guest.pieces)


@pytest.mark.parametrize("has_lost_index", [True, False])
async def test_neither_pruning_nor_a_repair_loses_data_that_is_intact(
    three_nodes: ThreeNodes, has_lost_index: bool
) -> None:
    """The index lacks the data, or lists it twice."""
    nodes, guest = three_nodes, await with_job(three_nodes, **{"prune-backups": "keep-last=2"})
    index = repository(nodes, "n1") / "index"
    await run_job(nodes)
    await guest.write(0)
    old = {*index.iterdir()}
    await run_job(nodes)
    saved = {file: file.read_bytes() for file in index.iterdir()}
    if has_lost_index:
        max(old, key=lambda file: file.stat().st_size).unlink()
        _, oldest = (entry["places"][0]["volid"] for entry in await guest.entries())
        with contextlib.suppress(TaskFailed):
            await nodes.run("DELETE", f"/nodes/n1/storage/{STORAGE}/content/{quote(oldest, safe='')}")
    else:
        await nodes.run("POST", f"/kvorum/nodes/n1/storage/{STORAGE}/repair")
        for file in saved.keys() - index.iterdir():
            file.write_bytes(saved[file])
    assert "has no damage" in (await nodes.run("POST", f"/kvorum/nodes/n1/storage/{STORAGE}/repair")).log
    await guest.assert_restores((await guest.entries())[0]["places"][0], guest.pieces)


async def test_damage_stays_known_after_the_removal_of_the_backup_that_has_shown_it(
    three_nodes: ThreeNodes,
) -> None:
    nodes, guest = three_nodes, await with_job(three_nodes)
    for _ in range(2):
        await run_job(nodes)
    damage_a_pack(repository(nodes, "n1"))
    newest = (await guest.entries())[0]["places"][0]["volid"]
    with pytest.raises(TaskFailed):
        await nodes.run("POST", "/kvorum/nodes/n1/qemu/101/restore", {"archive": newest})
    with contextlib.suppress(TaskFailed):  # pruning may meet the damage
        await nodes.run("DELETE", f"/nodes/n1/storage/{STORAGE}/content/{quote(newest, safe='')}")
    assert len(await guest.entries()) == 1 and "pvesm repair" in await run_job(nodes)


async def test_a_damaged_original_is_not_copied_and_a_damaged_copy_is_not_green(
    three_nodes: ThreeNodes,
) -> None:
    nodes, guest = three_nodes, await with_job(three_nodes, **{"second-node": "n2"})
    await run_job(nodes)
    damage_a_pack(repository(nodes, "n2"))
    restore = {"archive": (await guest.entries())[0]["places"][0]["volid"], "archive-node": "n2"}
    with pytest.raises(TaskFailed, match="can't read piece"):
        await nodes.run("POST", "/kvorum/nodes/n1/qemu/101/restore", restore)
    await guest.until_faults("backup-test-failed")
    assert "the second place lacks the backup" in await run_job(nodes)
    await guest.until_faults("backup-copy-missing")

    await nodes.call("PUT", "/cluster/backup/nightly", {"second-node": "n3"})
    await until(lambda: not nodes["n1"].service(Twins)._open)
    shutil.rmtree(repository(nodes, "n3"))
    damage_a_pack(repository(nodes, "n1"))
    assert "does not get the backup" in await run_job(nodes)
    await guest.until_faults("backup-failed")
    assert [place["node"] for place in (await guest.entries())[0]["places"]] == ["n1"]


async def test_the_copy_of_a_failed_backup_counts_as_failed_too(three_nodes: ThreeNodes) -> None:
    nodes, guest = three_nodes, await with_job(three_nodes, 4, **{"second-node": "n2"})
    await nodes["n2"].kill()
    await run_job(nodes)
    volume = VolumeId.parse((await guest.entries())[0]["places"][0]["volid"])
    await nodes["n1"].service(Storages).volumes.save_verification(volume, "its disk is damaged", failed=True)
    await nodes["n2"].boot()
    await until(lambda: not nodes["n1"].service(Twins)._open)
    (row,) = await nodes.call("GET", f"/nodes/n2/storage/{STORAGE}/content")
    assert row["verification"]["state"] == "failed"


async def test_a_copy_resumes_after_a_power_cut_of_its_target(three_nodes: ThreeNodes) -> None:
    nodes, guest = three_nodes, await with_job(three_nodes, 48, **{"second-node": "n2"})
    nodes.patch.setattr(writer, "PART_BYTES", 8 * MIB)
    job = asyncio.create_task(run_job(nodes))
    await until(lambda: len([*repository(nodes, "n2").glob("snapshots/" + "?" * 64)]) >= 3)
    await nodes["n2"].kill()
    await job
    await nodes["n2"].boot()
    await until(lambda: not nodes["n1"].service(Twins)._open)
    logs = [task.log for task in await nodes.tasks("n2", "backupcopy") if task.succeeded]
    assert [int(re.search(r"read (\d+) bytes", log)[1]) <= 24 * MIB for log in logs] == [True]
    (entry,) = await guest.entries()
    await guest.assert_restores(entry["places"][1], guest.pieces)
    await until(lambda: len([*repository(nodes, "n2").glob("snapshots/*")]) == 2)


@needs_mounts
async def test_a_container_is_restored_from_the_other_nodes_repository(cluster: ThreeNodes) -> None:  # noqa: F811
    await add_repositories(cluster)
    await create(cluster)
    for _ in range(2):
        task = await cluster.run("POST", "/nodes/n1/vzdump", {**RUN, "vmid": 200, "second-node": "n2"})
        assert task.status == "OK", task.log
    rows = await cluster.call("GET", f"/nodes/n2/storage/{STORAGE}/content")
    restore = {"vmid": 201, "ostemplate": rows[-1]["volid"], "restore": 1, "archive-node": "n2", "start": 1}
    await cluster.run("POST", "/nodes/n3/lxc", restore)
    assert len(rows) == 2 and (root_of(cluster, "n3", 201) / "etc/first").exists()


async def test_a_removal_that_meets_another_nodes_lock_is_completed_later(three_nodes: ThreeNodes) -> None:
    nodes, guest = three_nodes, await with_job(three_nodes, 4, **{"prune-backups": "keep-last=1"})
    await run_job(nodes)
    held = lock(repository(nodes, "n1"), exclusive=False)
    assert "is in use" in await run_job(nodes)
    assert len(await guest.entries()) == 1 and len([*repository(nodes, "n1").glob("snapshots/*")]) == 4
    held.unlink()
    await run_job(nodes)
    assert len([*repository(nodes, "n1").glob("snapshots/*")]) == 2


@needs_servers
async def test_whatever_an_intruder_adds_on_an_append_only_server_the_backups_are_listed_and_restored(
    three_nodes: ThreeNodes, tmp_path: Path
) -> None:
    nodes, guest = (
        three_nodes,
        await with_job(three_nodes, 8, **{"prune-backups": "keep-last=1", "settings": 1}),
    )
    async with serving("append-only", tmp_path / "server") as server:
        request = {"storage": "away", "append-only": 1, **server.settings}
        assert await nodes.call("POST", "/kvorum/cluster/offsite", request) == ["nightly"]
        await run_job(nodes)
        before = [*guest.pieces]
        await guest.write(0)
        assert "TASK OK" in await run_job(nodes), "the retention leaves this place alone"
        await guest.until_faults()
        (place,) = (await guest.entries())[1]["places"]
        path = f"/nodes/n1/storage/away/content/{quote(place['volid'], safe='')}"
        with pytest.raises(KvorumError, match="append-only"):
            await nodes.run("DELETE", path)

        backup = (await nodes["n1"].service(Storages).get("away").catalog()).backups[0]
        forged = (
            [Record(key=backup.state.key, number=9, removed=True).tag],
            data_tags("forged", backup.name), [Record(key="forged").tag],
        )  # fmt: skip
        for tags in forged:
            added = await asyncio.to_thread(
                server.restic, "backup", "--stdin", "--tag", ",".join(tags), stdin="x"
            )
            assert added.returncode == 0, added.stderr
        await nodes.call("POST", "/storage", {"storage": "fresh", "type": "restic", **server.settings})
        rows = await nodes.call("GET", "/nodes/n3/storage/fresh/content")
        (real,) = (row["volid"] for row in rows if row["volid"].endswith(backup.snapshot.id[:8]))
        await nodes.run("POST", "/nodes/n3/qemu", {"vmid": 101, "archive": real})
        assert len(rows) == 3 and await guest.differing_in(101, before) == []

        with pytest.raises(TaskFailed):  # this storage does not know that its server refuses
            await nodes.run("DELETE", f"/nodes/n3/storage/fresh/content/{quote(real, safe='')}")
        assert await nodes.call("GET", "/nodes/n3/storage/fresh/content") == rows
