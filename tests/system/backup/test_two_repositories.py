"""Tests incremental backups on two nodes, with real restic."""

from __future__ import annotations

import re
import shutil

from backed_up_guests import MIB, STORAGE, KnownGuest, add_repositories, repository
from restic_repository import needs_restic
from three_nodes import ThreeNodes, until

from kvorum.storage import Storages, pins

pytestmark = needs_restic
JOB = {"vmid": 100, "storage": STORAGE, "second-node": "n2", "prune-backups": "keep-last=2"}


async def test_the_second_node_reads_only_new_pieces_and_its_disk_alone_restores(
    three_nodes: ThreeNodes,
) -> None:
    cluster, guest = three_nodes, await KnownGuest(three_nodes, 100, 16).create(12)
    await add_repositories(cluster)
    for _ in range(2):
        await guest.write(1)
        assert (await cluster.run("POST", "/nodes/n1/vzdump", JOB)).status == "OK"
    newest, _ = await guest.entries()
    assert [place["node"] for place in newest["places"]] == ["n1", "n2"]
    logs = [task.log for task in await cluster.tasks("n2", "backupcopy")]
    assert sorted(int(re.search(r"read (\d+) bytes", log)[1]) // MIB for log in logs) == [4, 12]
    assert not cluster.store.names("priv/storage"), "the cluster has no password"

    shutil.copytree(repository(cluster, "n2"), disk := cluster.root / "rescued")
    found = {"storage": "found", "type": "restic", "repository": str(disk), "own-password": 1, "nodes": "n3"}
    await cluster.call("POST", "/storage", found, on="n3")
    archive = newest["places"][0]["volid"].replace(STORAGE, "found")
    await cluster.run("POST", "/nodes/n3/qemu", {"vmid": 101, "archive": archive})
    assert await guest.differing_in(101, guest.pieces) == []


async def test_no_pruning_takes_the_copy_of_a_backup_that_is_pinned_on_a_node_that_is_off(
    three_nodes: ThreeNodes,
) -> None:
    cluster, guest = three_nodes, await KnownGuest(three_nodes, 100, 4).create(0)
    for _ in range(3):
        await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "second-node": "n2"})
    newest, _, oldest = (entry["places"][0]["volid"] for entry in await guest.entries())
    await cluster.call(
        "PUT", f"/nodes/n1/storage/local/content/{oldest.replace('/', '%2F')}", {"protected": 1}
    )
    await until(lambda: cluster.store.read(pins.FILE))
    # The disk is unplugged, and then the node is off.
    await pins.note_all(cluster["n1"].store, cluster["n1"].service(Storages).config().get("local"), {})
    await cluster["n1"].kill()
    await cluster.run("DELETE", "/nodes/n2/storage/local/prunebackups", {"prune-backups": "keep-last=1"})
    rows = await cluster.call("GET", "/nodes/n2/storage/local/content", {"content": "backup"})
    assert {row["volid"] for row in rows} == {newest, oldest}
