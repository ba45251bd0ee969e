"""Tries each way in which a guest's user could delete backups from a storage with ``restrict-deletion``."""

from __future__ import annotations

from urllib.parse import quote

import pytest
from system.together.test_second_place import create, files, owed
from three_nodes import Task, ThreeNodes, until

from kvorum.backup.jobs import backup_jobs
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.places.copier import TASK
from kvorum.core.errors import PermissionDenied
from kvorum.storage.kinds.registry import KINDS

USER, STORAGE = "ann@pve", "/nodes/n1/storage/local"


async def grant(nodes: ThreeNodes, path: str, role: str) -> None:
    await nodes.call("PUT", "/access/acl", {"path": path, "roles": role, "users": USER})


async def restrict(nodes: ThreeNodes, is_on: int = 1) -> None:
    await nodes.call("PUT", "/storage/local", {"restrict-deletion": is_on, "prune-backups": "keep-last=1"})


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
    await restrict(three_nodes)
    return three_nodes


def test_each_kind_for_backups_has_the_setting() -> None:
    for kind in KINDS.values():
        has_setting = any(each.key == "restrict-deletion" for each in kind.settings)
        assert has_setting == ("backup" in kind.supported_content), kind.type


@pytest.mark.parametrize("release", ["setting", "right"])
async def test_a_user_deletes_unpins_and_prunes_nothing(nodes: ThreeNodes, release: str) -> None:
    for _ in range(3):
        task = await back_up(nodes)
    assert task.status == "OK" and "prunes nothing on storage 'local'" in task.log
    pinned, other, _ = (f"{STORAGE}/content/{quote(f'backup/{name}', '')}" for name in files(nodes, "n1"))
    await nodes.call("PUT", pinned, {"protected": 1}, user=USER)
    await nodes.call("PUT", other, {"protected": 0, "notes": "mine"}, user=USER)
    ways = (
        ("PUT", pinned, {"protected": 0}),
        ("DELETE", other, {}),
        ("DELETE", f"{STORAGE}/prunebackups", {"vmid": 100}),
    )

    async def deletable() -> int:
        entries = (await nodes.call("GET", "/kvorum/guests/100/timeline", user=USER))["entries"]
        return sum("delete" in each["actions"] for each in entries)

    for way in ways:
        with pytest.raises(PermissionDenied, match="restrict-deletion"):
            await nodes.call(*way, user=USER)
    assert not await deletable() and len(files(nodes, "n1")) == 3

    await (
        restrict(nodes, 0) if release == "setting" else grant(nodes, "/storage/local", "PVEDatastoreAdmin")
    )
    assert await deletable() == 2
    await nodes.call(*ways[0], user=USER)
    for way in ways[1:]:
        await nodes.run(*way, user=USER)
    assert len(files(nodes, "n1")) == 1
    assert "prunes nothing" not in (await back_up(nodes)).log and len(files(nodes, "n1")) == 1


async def test_a_users_late_copy_prunes_nothing_but_a_job_does(nodes: ThreeNodes) -> None:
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
    assert len(files(nodes, "n1")) == len(files(nodes, "n2")) == 3, "the user's two, and the job's newest"


async def test_a_users_run_prunes_only_its_unrestricted_place(nodes: ThreeNodes) -> None:
    await nodes.call("PUT", "/storage/shared", {"prune-backups": "keep-last=1"})
    for _ in range(2):
        await back_up(nodes, storage="shared", **{"second-storage": "local"})
    assert len(files(nodes, "n1")) == 2 and len(list(nodes.root.glob("shared/dump/*.vma"))) == 1
