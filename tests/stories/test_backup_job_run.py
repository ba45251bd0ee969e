"""Runs a backup job by hand on a cluster, and follows its backups to their places."""

from __future__ import annotations

import shutil
from typing import Any

import pytest
from three_nodes import TaskFailed, ThreeNodes

from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.monitoring.verdict.problems import find_problems
from kvorum.monitoring.verdict.verdict_reader import Verdicts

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


async def test_a_users_backup_reaches_the_jobs_places_and_counts_once_after_the_guest_is_deleted(
    three_nodes: ThreeNodes,
) -> None:
    nodes, ann = three_nodes, {"user": "ann@pve"}
    await nodes.create(100, "n2", scsi0="shared:0.001")
    await nodes.call("POST", "/cluster/backup", {"id": "night", "vmid": 100, "schedule": "2099-1-1"})
    with pytest.raises(ParameterError, match="lies on the cluster's own nodes"):
        await nodes.call("POST", "/kvorum/cluster/offsite", {"storage": "local"})
    await nodes.call("POST", "/kvorum/cluster/offsite", {"storage": "shared"})
    await nodes.call("POST", "/access/users", {"userid": "ann@pve"})

    async def allow(path: str, role: str) -> None:
        await nodes.call("PUT", "/access/acl", {"path": path, "users": "ann@pve", "roles": role})

    async def planned() -> dict[str, Any]:
        plan = await nodes.call("GET", "/kvorum/cluster/backup-plan", {"vms": 100}, **ann)
        return {"storage": plan["storage"], **plan["runs"][0]}

    with pytest.raises(PermissionDenied):
        await planned()
    await allow("/vms/100", "PVEVMUser")
    await allow("/storage/local", "PVEDatastoreUser")
    assert (await planned())["barred"] == ["offsite"] and "shared" not in str(await planned())
    await allow("/storage/shared", "PVEDatastoreUser")
    run = await planned()
    request = {"vmid": 100, "storage": run["storage"], **run["copies"]}
    assert (await nodes.run("POST", f"/nodes/{run['node']}/vzdump", request, **ann)).status == "OK"
    await nodes.run("POST", RUN)

    await nodes.run("DELETE", nodes.vm(100))
    entries = (await nodes.call("GET", "/kvorum/guests/100/timeline"))["entries"]
    assert [len(entry["places"]) for entry in entries] == [3, 3]
    deleted = await nodes.call("GET", "/kvorum/cluster/deleted-guests")
    (guest,) = deleted["guests"]
    assert (guest["vmid"], guest["backups"], guest["newest"], deleted["unseen"]) == (100, 2, entries[0], [])
    assert (await nodes.call("GET", "/kvorum/cluster/deleted-guests", **ann))["guests"] == []


async def test_a_failed_run_belongs_to_its_job_and_its_problem_has_the_cause_and_the_log(
    three_nodes: ThreeNodes,
) -> None:
    nodes = three_nodes
    await nodes.create(100, "n2", scsi0="shared:0.001")
    job = {"vmid": 100, "schedule": "2099-1-1"}
    await nodes.call("POST", "/cluster/backup", {"id": "night", "storage": "shared", **job})
    await nodes.call("POST", "/cluster/backup", {"id": "other", "storage": "local", **job})
    shutil.rmtree(folder := nodes.root / "shared/dump", ignore_errors=True)
    folder.touch()  # neither the guest nor the cluster's settings can be saved
    with pytest.raises(TaskFailed) as failure:
        await nodes.run("POST", RUN)
    assert "settings" not in str(failure.value)
    await nodes.run("POST", "/kvorum/backup-jobs/other/run")

    results = {
        each["id"]: each["faults"] for each in await nodes.call("GET", "/kvorum/cluster/backup-results")
    }
    assert [each["finding"]["code"] for each in results["night"]] == ["backup-failed"]
    (problem,) = await find_problems(nodes["n2"].store, nodes["n2"].service(Verdicts))
    assert (problem.code, problem.values["job"]) == ("backup-failed", "night")
    assert "dump" in problem.message
    log = (await nodes.wait(str(problem.values["upid"]))).log
    assert f"failed - {problem.values['reason']}" in log and "settings are not backed up" in log


async def test_a_guest_that_is_protected_later_joins_the_job_with_its_place_off_site(
    three_nodes: ThreeNodes,
) -> None:
    nodes, only_backups = three_nodes, {"replica": 0, "ha": 0, "incremental": 0, "storage": "local"}
    for vmid in (100, 101):
        await nodes.create(vmid, scsi0="local:0.001")
    await nodes.run("POST", "/kvorum/cluster/protect", {"vms": 100, **only_backups})
    await nodes.call("POST", "/kvorum/cluster/offsite", {"storage": "shared"})
    await nodes.run("POST", "/kvorum/cluster/protect", {"vms": 101, "replica": 0, "ha": 0, "incremental": 0})
    (job,) = await nodes.call("GET", "/cluster/backup")
    assert (job["vmid"], job["offsite-storage"]) == ("100,101", "shared")
    copies = await nodes.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
    assert [each["vmid"] for each in copies] == [101]


async def test_the_proposals_are_what_a_new_job_and_a_new_place_off_site_get(three_nodes: ThreeNodes) -> None:
    nodes, job = three_nodes, {"all": 1, "schedule": "2099-1-1"}
    await nodes.call("POST", "/cluster/backup", {"id": "a", "storage": "local", **job})
    await nodes.call("POST", "/cluster/backup", {"id": "b", "offsite-storage": "shared", **job})
    await nodes.call("POST", "/cluster/backup", {"id": "c", "storage": "shared", **job})
    proposals = await nodes.call("GET", "/kvorum/cluster/backup-proposals")
    assert proposals["lack_offsite"] == ["a", "c"]
    for row in await nodes.call("GET", "/cluster/backup"):
        assert row.get("second-node") == proposals["second_nodes"].get(row["storage"])
    assert proposals["second_nodes"]["local"] == "auto"
