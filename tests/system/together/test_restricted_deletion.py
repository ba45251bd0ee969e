"""Tries each way in which a guest's user could delete the backups of others, and a run's other limits."""

from __future__ import annotations

from urllib.parse import quote

import pytest
from system.together.test_second_place import create, files, owed
from three_nodes import Task, ThreeNodes, until

from kvorum.backup.jobs import backup_jobs
from kvorum.backup.jobs.overdue import BackupState
from kvorum.backup.jobs.watch import last_backups
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.places.copier import TASK
from kvorum.core.errors import KvorumError, PermissionDenied

USER, STORAGE = "ann@pve", "/nodes/n1/storage/local"


async def grant(nodes: ThreeNodes, path: str, role: str) -> None:
    await nodes.call("PUT", "/access/acl", {"path": path, "roles": role, "users": USER})


async def back_up(nodes: ThreeNodes, **options: object) -> Task:
    return await nodes.run(
        "POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", **options}, user=USER
    )


@pytest.fixture
async def nodes(three_nodes: ThreeNodes) -> ThreeNodes:
    await create(three_nodes)
    await three_nodes.call("POST", "/access/users", {"userid": USER})
    await grant(three_nodes, "/vms/100", "PVEVMUser")
    await grant(three_nodes, "/storage", "PVEDatastoreUser")
    await three_nodes.call("PUT", "/storage/local", {"prune-backups": "keep-last=1"})
    return three_nodes


def contents(nodes: ThreeNodes) -> list[str]:
    return [f"{STORAGE}/content/{quote(f'backup/{name}', '')}" for name in files(nodes, "n1")]


async def test_a_user_deletes_unpins_and_prunes_only_the_own_backups(nodes: ThreeNodes) -> None:
    for protected in (1, 0):
        await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "protected": protected})
    pinned, other = contents(nodes)
    await back_up(nodes)
    await back_up(nodes, remove=0)
    await nodes.run("DELETE", f"{STORAGE}/prunebackups", {"vmid": 100}, user=USER)
    await back_up(nodes)
    *roots, own = contents(nodes)
    assert roots == [pinned, other]
    await nodes.call("PUT", other, {"protected": 0, "notes": "mine"}, user=USER)
    ways = (("PUT", pinned, {"protected": 0}), ("DELETE", other, {}))
    for way in ways:
        with pytest.raises(PermissionDenied, match="not a backup that you have made"):
            await nodes.call(*way, user=USER)
    entries = (await nodes.call("GET", "/kvorum/guests/100/timeline", user=USER))["entries"]
    assert sum("delete" in each["actions"] for each in entries) == 1
    for protected in (1, 0):
        await nodes.call("PUT", own, {"protected": protected}, user=USER)
    await nodes.run("DELETE", own, user=USER)

    await grant(nodes, "/storage/local", "PVEDatastoreAdmin")
    await nodes.call(*ways[0], user=USER)
    await nodes.run(*ways[1], user=USER)
    assert contents(nodes) == [pinned]


async def test_a_storage_limits_a_guests_pins(nodes: ThreeNodes) -> None:
    await nodes.call("PUT", "/storage/local", {"max-protected-backups": 1})
    await back_up(nodes, protected=1)
    request = {"vmid": 100, "storage": "local", "protected": 1}
    task = await nodes.wait(await nodes.call("POST", "/nodes/n1/vzdump", request))
    assert task.status == "WARNINGS: 1" and "the new backup is not protected" in task.log
    first, second = contents(nodes)
    await nodes.call("PUT", first, {"protected": 1})
    with pytest.raises(KvorumError, match="max-protected-backups 1"):
        await nodes.call("PUT", second, {"protected": 1})


async def test_a_further_place_limits_the_pins_that_would_reach_it(nodes: ThreeNodes) -> None:
    await nodes.call("PUT", "/storage/shared", {"max-protected-backups": 1})
    await back_up(nodes, protected=1, **{"second-storage": "shared"})
    task = await back_up(nodes, protected=1, **{"second-storage": "shared"})
    assert "the new backup is not protected: storage 'shared'" in task.log
    with pytest.raises(KvorumError, match="storage 'shared' has 'max-protected-backups 1'"):
        await nodes.call("PUT", contents(nodes)[-1], {"protected": 1})
    await back_up(nodes, remove=0)
    await nodes.call("PUT", contents(nodes)[-1], {"protected": 1})  # that storage has no copy of it


async def test_no_storage_lets_its_users_delete_the_backups_of_others(three_nodes: ThreeNodes) -> None:
    await three_nodes.call("PUT", "/storage/local", {"restrict-deletion": 1})
    with pytest.raises(KvorumError, match=r"Datastore\.Allocate"):
        await three_nodes.call("PUT", "/storage/local", {"restrict-deletion": 0})


async def test_a_guest_of_another_node_fails_the_run_but_not_its_verdict(nodes: ThreeNodes) -> None:
    await nodes.create(101, "n2")
    task = await nodes.wait(
        await nodes.call("POST", "/nodes/n1/vzdump", {"vmid": "101,100", "storage": "local"})
    )
    assert task.status == "job errors" and "node 'n2'" in task.log and len(files(nodes, "n1")) == 1
    assert not last_backups(nodes["n1"].store).get(101, BackupState()).last_failure


async def test_a_users_late_copy_prunes_only_the_own_backups(nodes: ThreeNodes) -> None:
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "second-node": "n2"})
    await back_up(nodes, **{"second-node": "n2"})
    await nodes["n2"].kill()
    await back_up(nodes, **{"second-node": "n2"})
    await nodes["n1"].restart_daemon()
    await nodes["n2"].boot()
    await until(lambda: not owed(nodes))
    await nodes.tasks("n1", TASK)
    assert len(files(nodes, "n1")) == len(files(nodes, "n2")) == 2

    job = {"id": "nightly", "schedule": "2099-1-1", "vmid": "100", "storage": "local", "second-node": "n2"}
    await nodes.call("POST", "/cluster/backup", job | {"settings": 0})
    store = nodes["n1"].store
    for _ in range(2):
        await start_job(nodes["n1"].daemon.services, store, backup_jobs(store)["nightly"])
        await nodes.tasks("n1", "vzdump")
    assert len(files(nodes, "n1")) == len(files(nodes, "n2")) == 3, "the newest of root, the user and the job"
