"""Runs a backup job by hand on a cluster."""

from __future__ import annotations

import pytest
from three_nodes import TaskFailed, ThreeNodes

from kvorum.core.errors import KvorumError, PermissionDenied

RUN = "/kvorum/backup-jobs/night/run"


async def held(nodes: ThreeNodes, node: str) -> list[tuple[int, str]]:
    rows = await nodes.call("GET", f"/nodes/{node}/storage/local/content", {"content": "backup"})
    return sorted((row["vmid"], row["notes"]) for row in rows if row.get("made", {}).get("job") == "night")


async def test_a_job_runs_on_all_its_nodes_and_fails_for_one_that_is_off(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    job = {"id": "night", "all": 1, "schedule": "2099-1-1", "enabled": 0}
    await nodes.call("POST", "/cluster/backup", job)
    with pytest.raises(KvorumError, match="selects no guest"):
        await nodes.call("POST", RUN)
    await nodes.call("POST", "/access/users", {"userid": "ann@pve"})
    await nodes.call("PUT", "/access/acl", {"path": "/", "users": "ann@pve", "roles": "PVEAuditor"})
    with pytest.raises(PermissionDenied):
        await nodes.call("POST", RUN, user="ann@pve")

    await nodes.create(100, "n2", name="web", scsi0="shared:0.001")
    task = await nodes.run("POST", RUN)
    assert task.status == "OK", task.log
    assert await held(nodes, "n2") == await held(nodes, "n3") == [(100, "web")]

    await nodes.create(101, "n3", scsi0="shared:0.001")
    await nodes["n3"].kill()
    with pytest.raises(TaskFailed, match="n3: the node is offline, so there is no new backup of VM 101"):
        await nodes.run("POST", RUN)
    assert await held(nodes, "n2") == [(100, "web")] * 2
