"""Tests the task "Protect" on real daemons, with copies that take long enough for the features to meet."""

from __future__ import annotations

import asyncio
import os
import re
from typing import Any

import plain_containers
import pytest
from plain_containers import cluster, needs_mounts, plain_runner  # noqa: F401
from small_storage import Target
from three_nodes import DEADLINE_S, NAMES, TaskFailed, ThreeNodes, until

from kvorum.api.tasks import TaskRunner
from kvorum.cli.arguments import Presentation
from kvorum.cli.output import protect as printer
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.model.status.statistics import read_records
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import RESOURCES
from kvorum.monitoring.verdict.wording import brief
from kvorum.node.services import ServiceControl
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.storage import statistics

PATH = "/kvorum/cluster/protect"
MIB = 1 << 20


async def create_filled(nodes: ThreeNodes, vmid: int, node: str, data_mib: int = 3, **settings: str) -> None:
    """Create a VM whose disk has data that neither a replica nor a backup can skip."""
    await nodes.create(vmid, node, scsi0="local:0.02,format=raw", **settings)
    with nodes.image(node, nodes.config(vmid).disks["scsi0"].volume).open("r+b") as image:
        image.write(os.urandom(data_mib * MIB))


async def backups(nodes: ThreeNodes, storage: str = "shared", node: str = "n1") -> list[dict[str, Any]]:
    return await nodes.call("GET", f"/nodes/{node}/storage/{storage}/content", {"content": "backup"})


def has_replica(nodes: ThreeNodes, vmid: int) -> bool:
    return any(replica.usable for replica in FreshnessReader(nodes["n1"].store).of(vmid))


def managed(nodes: ThreeNodes) -> dict[str, str]:
    return {each.id: each.options["state"] for each in read_file(nodes.store, RESOURCES).file.sections}


def running(nodes: ThreeNodes, node: str, type: str) -> list[Any]:
    return [task for task in nodes[node].service(TaskRunner).running() if task.upid.type == type]


async def steps(nodes: ThreeNodes, vmid: int, **choices: object) -> list[str]:
    (guest,) = (await nodes.call("GET", PATH, {"vms": vmid, **choices}))["guests"]
    parts = (guest[name] for name in ("replica", "ha", "backup"))
    return [step["kind"] for part in parts if part["state"] == "chosen" for step in part["steps"]]


async def test_ha_and_the_backup_wait_for_the_first_replica(three_nodes: ThreeNodes) -> None:
    nodes, iso = three_nodes, three_nodes["n3"].paths.state / "vz/template/iso/setup.iso"
    iso.parent.mkdir(parents=True, exist_ok=True)
    iso.write_bytes(bytes(1 << 16))
    await create_filled(nodes, 100, "n3", 7, ide2="local:iso/setup.iso,media=cdrom")
    await nodes.run("POST", f"{nodes.vm(100)}/status/start")
    plan = await nodes.call("GET", PATH, {"vms": 100})
    (space,) = plan["space"]
    assert (space["storage"], space["backups"], space["fits"]) == ("shared", 14, 1)
    assert 15 * 7 * MIB <= space["need"] < 15 * 8 * MIB < space["free"]
    assert "14 backups of each guest need about 105" in printer.plan(plan, Presentation())

    # The copy outlasts the 5 s after which a backup would cancel it.
    upid = await nodes.call("POST", PATH, {"vms": 100, "rate": 1.1, "target": "n2", "test": 0})
    await until(lambda: (nodes["n1"].service(TaskRunner).find(upid).progress or 0) > 0.1)
    assert not has_replica(nodes, 100) and not managed(nodes) and not running(nodes, "n3", "vzdump")
    await until(lambda: managed(nodes))
    assert has_replica(nodes, 100)
    task = await nodes.wait(upid)
    assert task.status == "OK", task.log
    (run,) = await nodes.tasks("n3", "replicate")
    assert run.succeeded and "error" not in run.log
    (job,) = await nodes.call("GET", "/cluster/backup")
    assert (job["vmid"], job["storage"], job["schedule"]) == ("100", "shared", "02:00")
    assert (
        job["prune-backups"] == {"keep-last": 3, "keep-daily": 7, "keep-weekly": 4}
        and "restore-test" not in job
    )
    assert len(await backups(nodes)) == 1 and managed(nodes) == {"100": "started"}
    assert await steps(nodes, 100) == []

    await nodes.call("DELETE", f"/nodes/n1/storage/shared/content/{_quoted((await backups(nodes))[0])}")
    await nodes.tasks("n1", "imgdel")
    assert await steps(nodes, 100) == ["back-up", "test"]


async def test_new_jobs_keep_the_history_of_their_plan(three_nodes: ThreeNodes) -> None:
    nodes, only_replicas = three_nodes, {"ha": 0, "backup": 0, "target": "n2"}
    await nodes.create(100, scsi0="local:0.01")
    await nodes.create(101, scsi0="local:500,format=qcow2")
    await nodes.create(102, scsi0="local:0.01")
    plan = await nodes.call("GET", PATH, {"vms": "100,101", **only_replicas})
    assert "add a replication job to n2, with keep-hourly=24;" in printer.plan(plan, Presentation())
    task = await nodes.run("POST", PATH, {"vms": "100,101", **only_replicas})
    assert "VM 101: the job keeps 3 hourly replicas instead of 24" in task.log
    with pytest.raises(ParameterError, match="prune-points"):
        await nodes.call("POST", PATH, {"vms": 102, "prune-points": "keep-all=1"})
    await nodes.run("POST", PATH, {"vms": "100,102", "prune-points": "keep-last=1", **only_replicas})
    jobs = await nodes.call("GET", "/cluster/replication")
    assert [job.get("prune-points") for job in jobs] == ["keep-hourly=24", "keep-hourly=3", None]


@pytest.mark.parametrize("data_mib", [1, 7])
async def test_a_linked_clone_counts_with_its_data_and_not_with_its_size(
    three_nodes: ThreeNodes, data_mib: int
) -> None:
    nodes = three_nodes
    await create_filled(nodes, 100, "n1", data_mib)
    await nodes.run("POST", f"{nodes.vm(100)}/template")
    await nodes.run("POST", f"{nodes.vm(100)}/clone", {"newid": 101})
    await nodes.run("PUT", f"{nodes.vm(101)}/resize", {"disk": "scsi0", "size": "1T"})
    await nodes.run("POST", f"{nodes.vm(101)}/status/start")
    (space,) = (await nodes.call("GET", PATH, {"vms": 101}))["space"]
    assert (space["need"] // 15 // MIB, space["fits"]) == (data_mib, 1)
    assert ("test" in await steps(nodes, 101)) == (data_mib > 4)


async def test_a_guest_whose_target_is_off_gets_another_replica_and_its_ha_is_not_called_done(
    three_nodes: ThreeNodes,
) -> None:
    nodes = three_nodes
    await create_filled(nodes, 100, "n3", 1)
    await nodes.run("POST", f"{nodes.vm(100)}/status/start")
    await nodes.run("POST", PATH, {"vms": 100, "target": "n2", "storage": "local"})
    await nodes["n2"].kill()
    await until(lambda: not has_replica(nodes, 100))
    plan = await nodes.call("GET", PATH, {"vms": 100})
    assert plan["guests"][0]["ha"]["state"] == "broken"
    printed = printer.plan(plan, Presentation())
    assert "add a replication job to n1" in printed and "HA is set up, but does not protect" in printed
    await nodes.run("POST", PATH, {"vms": 100, "backup": 0})
    assert [job["target"] for job in await nodes.call("GET", "/cluster/replication")] == ["n2", "n1"]
    assert has_replica(nodes, 100)


def _quoted(backup: dict[str, Any]) -> str:
    return backup["volid"].replace("/", "%2F")


async def test_another_run_goes_on_after_a_failure_a_stop_and_a_restart(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes, refusals = three_nodes, ["systemd does not answer"]

    async def enable(control: ServiceControl, units: object) -> None:
        if refusals:
            raise KvorumError(refusals.pop())
        await nodes["n3"].start_ha()

    monkeypatch.setattr(ServiceControl, "enable", enable)
    await create_filled(nodes, 100, "n2")
    await nodes["n3"].stop_ha()
    with pytest.raises(TaskFailed, match="VM 100: can't enable HA on n3: systemd does not answer"):
        await nodes.run("POST", PATH, {"vms": 100})
    assert await steps(nodes, 100) == ["enable-ha", "manage", "schedule", "back-up"]

    slowly = {"vms": 100, "bwlimit": 100}
    upid = await nodes.call("POST", PATH, slowly)
    await until(lambda: running(nodes, "n2", "vzdump") and nodes.config(100).text("lock"))
    await nodes.call("DELETE", f"/nodes/n1/tasks/{upid}")
    assert (await nodes.wait(upid)).status == "interrupted: stopped by root@pam"
    assert not running(nodes, "n2", "vzdump") and not nodes.config(100).text("lock")
    assert await steps(nodes, 100) == ["back-up"]

    await nodes.call("POST", PATH, slowly)
    await until(lambda: running(nodes, "n2", "vzdump"))
    await nodes["n1"].restart_daemon()
    await nodes.tasks("n2", "vzdump")
    (job,) = await nodes.call("GET", "/cluster/backup")
    await nodes.call("PUT", f"/cluster/backup/{job['id']}", {"delete": "bwlimit"})
    await nodes.run("POST", PATH, {"vms": 100})
    assert len(await backups(nodes)) == 1 and len(await nodes.call("GET", "/cluster/replication")) == 1
    assert managed(nodes) == {"100": "stopped"} and not nodes.runs_on(100)


@needs_mounts
async def test_many_guests_share_one_job_and_a_failure_spares_the_others(cluster: ThreeNodes) -> None:  # noqa: F811
    await create_filled(cluster, 100, "n1", 1)
    await create_filled(cluster, 101, "n1", 1)
    await plain_containers.create(cluster, 200, node="n2")
    await cluster.create(102, "n3", scsi0="shared:0.01")
    cluster.image("n1", cluster.config(100).disks["scsi0"].volume).unlink()
    task = await cluster.wait(await cluster.call("POST", PATH, {"vms": "100,101,102,200"}))
    assert task.status.startswith("VM 100: can't copy the disks to n2"), task.log
    assert "note: the backups lie beside the disks on 'shared'" in task.log
    assert managed(cluster).keys() == {"101", "102", "200"}
    (job,) = await cluster.call("GET", "/cluster/backup")
    assert sorted(job["vmid"].split(",")) == ["101", "102", "200"]
    assert sorted(backup["vmid"] for backup in await backups(cluster)) == [101, 102, 200]
    jobs = await cluster.call("GET", "/cluster/replication")
    assert {job["guest"]: job["target"] for job in jobs} == {100: "n2", 101: "n3", 200: "n1"}


async def test_the_first_backup_belongs_to_the_job_and_other_backups_and_jobs_stay(
    three_nodes: ThreeNodes,
) -> None:
    nodes, only_backups = three_nodes, {"replica": 0, "ha": 0, "storage": "local", "incremental": 0}
    for vmid in (100, 101, 102):
        await nodes.create(vmid, "n3" if vmid == 100 else "n1", scsi0="shared:0.01")
    await nodes.run("POST", "/nodes/n3/vzdump", {"vmid": 100, "storage": "local"})
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n1"})
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 101, "storage": "local"})
    await nodes.call(
        "POST", "/cluster/backup", {"id": "old", "vmid": 102, "storage": "local", "schedule": "02:00"}
    )
    (old,) = await nodes.call("GET", "/cluster/backup")

    await nodes.run("POST", PATH, {"vms": "100,102", **only_backups})
    await nodes.run("POST", PATH, {"vms": 101, **only_backups})
    unchanged, new = await nodes.call("GET", "/cluster/backup")
    assert unchanged == old and new["vmid"] == "100,101"
    rows = [*await backups(nodes, "local"), *await backups(nodes, "local", "n3")]
    made = {(row["vmid"], row["made"].get("job", "")) for row in rows}
    assert made == {(100, ""), (100, new["id"]), (101, ""), (101, new["id"]), (102, "old")}
    assert not any(row.get("protected") for row in rows)


@needs_mounts
async def test_local_backups_are_kept_on_two_nodes_and_tested(cluster: ThreeNodes) -> None:  # noqa: F811
    cluster.patch.setattr("kvorum.backup.restore_test.boot.SETTLE_S", 0.1)
    cluster.patch.setattr("kvorum.backup.restore_test.isolation.RESERVE_BYTES", 0)
    cluster.patch.setattr("kvorum.workflows.protect.plan.LEAST_READ_BYTES", 0)
    cluster.patch.setattr("kvorum.workflows.protect.task.VERDICT_S", 600.0)
    await plain_containers.create(cluster, memory=16)
    task = await cluster.run("POST", PATH, {"vms": 200, "storage": "local"})
    assert task.status == "OK" and "1 of 1 protected." in task.log, task.log
    assert "tested backup from" in task.log and "on n1 and n2, replica on" in task.log


async def test_the_task_keeps_the_targets_and_the_retention_that_fit(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await create_filled(nodes, 100, "n1", 4)
    Target(nodes, 6, "n2"), Target(nodes, 50, "n3")
    task = await nodes.run(
        "POST", PATH, {"vms": 100, "storage": "local", "ha": 0, "test": 0, "incremental": 0}
    )
    assert "VM 100: the job has keep-last=3,keep-weekly=2, because" in task.log, task.log
    (replication,), (job,) = [
        await nodes.call("GET", f"/cluster/{each}") for each in ("replication", "backup")
    ]
    assert (replication["target"], job["second-node"]) == ("n3", "n3")
    assert job["prune-backups"] == {"keep-last": 3, "keep-weekly": 2}


async def test_no_guest_waits_for_the_test_of_another_guests_backup(three_nodes: ThreeNodes) -> None:
    counts = []

    async def test(*arguments: object) -> None:
        counts.append(len(await backups(three_nodes)))
        raise KvorumError("no memory")

    three_nodes.patch.setattr("kvorum.workflows.protect.steps.Steps._test", test)
    three_nodes.patch.setattr("kvorum.workflows.protect.task.VERDICT_S", 0.1)
    for vmid in (100, 101):
        await create_filled(three_nodes, vmid, "n1", 5)
    task = await three_nodes.run("POST", PATH, {"vms": "100,101", "replica": 0, "ha": 0})
    assert counts == [2, 2] and task.log.count("has not passed a test: no memory") == 2, task.log


async def test_the_plan_follows_a_strict_rule(three_nodes: ThreeNodes) -> None:
    await create_filled(three_nodes, 100, "n1")
    rule = "node-affinity: rack\n\tresources vm:100\n\tnodes n1,n3\n\tstrict 1\n"
    await three_nodes.store.write("ha/rules.cfg", rule)
    (guest,) = (await three_nodes.call("GET", PATH, {"vms": 100}))["guests"]
    assert guest["targets"] == ["n3"]


async def test_a_job_that_cant_reach_its_storage_does_not_count_as_done(three_nodes: ThreeNodes) -> None:
    nodes, request = three_nodes, {"vms": 100, "replica": 0, "ha": 0}
    await nodes.create(100, "n1", scsi0="local:0.01")
    await nodes.call("POST", "/cluster/backup", {"vmid": 100, "storage": "shared", "schedule": "02:00"})
    await nodes.call("PUT", "/storage/shared", {"nodes": "n2,n3"})
    task = await nodes.wait(await nodes.call("POST", PATH, request))
    assert "no backup: its job writes to storage 'shared', which takes no backups on node 'n1'" in task.status
    await nodes.call("POST", "/cluster/backup", {"vmid": 100, "storage": "local", "schedule": "02:00"})
    assert await steps(nodes, 100, replica=0, ha=0) == ["back-up"]


async def test_each_step_needs_the_callers_own_rights(three_nodes: ThreeNodes) -> None:
    nodes, user = three_nodes, "anna@pve"
    await create_filled(nodes, 100, "n2", 3)
    await nodes.call("POST", "/access/users", {"userid": user})
    roles = {"Look": "Sys.Audit", "Copy": "VM.Audit,VM.Replicate", "Console": "Sys.Console"}
    for role, privileges in roles.items():
        await nodes.call("POST", "/access/roles", {"roleid": role, "privs": privileges})

    async def grant(path: str, role: str, delete: int = 0) -> None:
        await nodes.call("PUT", "/access/acl", {"path": path, "users": user, "roles": role, "delete": delete})

    await grant("/", "Look")
    with pytest.raises(PermissionDenied, match=r"VM\.Audit"):
        await nodes.call("GET", PATH, {"vms": 100}, user=user)
    await grant("/vms/100", "Look,Copy")
    plan = await nodes.call("GET", PATH, {"vms": 100}, user=user)
    assert plan["guests"][0]["ha"]["obstacle"]["value"] == "Sys.Console" and not plan["guests"][0]["storages"]
    with pytest.raises(PermissionDenied, match=r"Sys\.Console"):
        await nodes.call("POST", PATH, {"vms": 100, "ha": 1}, user=user)

    await grant("/", "Console")
    upid = await nodes.call("POST", PATH, {"vms": 100, "rate": 2}, user=user)
    await until(lambda: running(nodes, "n2", "replicate"))
    assert running(nodes, "n2", "replicate")[0].upid.user == user
    await grant("/", "Console", delete=1)
    task = await nodes.wait(upid)
    assert "(/, Sys.Console)" in task.status and "WARN: VM 100: no backup" in task.log
    assert has_replica(nodes, 100) and not managed(nodes)
    step = {"vmid": 100, "user": user, "step": '{"kind": "manage", "text": "", "nodes": []}'}
    with pytest.raises(PermissionDenied, match=r"Sys\.Console"):
        await nodes["n1"].call("n2", "POST", "/kvorum/nodes/n2/protect", step)


async def test_a_node_that_is_off_is_named(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(101, "n3", scsi0="local:0.01")
    await nodes["n3"].kill()
    task = await nodes.wait(await nodes.call("POST", PATH, {"vms": "101"}))
    assert not task.succeeded and await nodes.call("GET", "/cluster/replication") == []
    assert "VM 101: no backup: node 'n3' does not answer" in task.log


async def test_a_part_that_was_asked_for_and_is_not_possible_fails_the_task_after_the_others(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, scsi0="local:0.001,replicate=0")
    with pytest.raises(TaskFailed, match="VM 100: no replica: replication leaves out"):
        await three_nodes.run("POST", PATH, {"vms": 100, "replica": 1})
    assert len(await backups(three_nodes)) == 1
    assert (await three_nodes.run("POST", PATH, {"vms": 100})).status.startswith("WARNINGS")


async def findings(nodes: ThreeNodes, vmid: int, code: str) -> dict[str, Any]:
    """Waits until a guest's backup has a finding, and returns the guest's verdict."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            (row,) = await nodes.call("GET", "/kvorum/cluster/protection", {"vmid": vmid})
            if any(each["code"] == code for each in row["backup"]):
                return row
            await asyncio.sleep(0.05)


async def test_a_job_that_names_no_storage_gets_its_first_backup(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0="local:0.001")
    await nodes.call("POST", "/cluster/backup", {"id": "night", "vmid": 100, "schedule": "02:00"})
    assert "  Run 'pvecm backup-job run night'" in brief([await findings(nodes, 100, "backup-pending")])
    task = await nodes.run("POST", PATH, {"vms": 100, "replica": 0, "ha": 0})
    assert "back up on n1 and n2" in task.log and "Backup " not in task.log, task.log
    (backup,) = await nodes.tasks("n1", "vzdump")
    assert "--job-id night" in backup.log


async def test_a_missing_copy_and_a_missing_disk_are_backed_up(three_nodes: ThreeNodes) -> None:
    nodes, only_backups = (
        three_nodes,
        {"vms": 100, "replica": 0, "ha": 0, "storage": "local", "incremental": 0},
    )
    await nodes.create(100, scsi0="local:0.001")
    await nodes.run("POST", PATH, only_backups)
    for file in nodes["n2"].paths.state.glob("vz/dump/vzdump-*"):  # as on a node that was replaced
        file.unlink()
    await nodes["n2"].restart_daemon()
    assert "  Run 'pvecm backup-job run backup-" in brief([await findings(nodes, 100, "backup-copy-missing")])
    assert "1 of 1" not in (task := await nodes.run("POST", PATH, only_backups)).log, "it lacks HA"
    assert "no recent backup" not in task.log and await backups(nodes, "local", "n2")

    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"scsi1": "local:0.001,backup=0"})
    (command,) = re.findall(
        "Run 'qm set 100 --scsi1 (.*)'", brief([await findings(nodes, 100, "backup-leaves-out")])
    )
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"scsi1": command})
    await findings(nodes, 100, "backup-lacks")
    task = await nodes.run("POST", PATH, only_backups)
    assert "back up on n1 and n2" in task.log and "Backup " not in task.log, task.log


@needs_mounts
async def test_a_container_is_restarted_once_if_its_replication_needs_that(cluster: ThreeNodes) -> None:  # noqa: F811
    await cluster.add_lvm()
    await cluster.call("PUT", "/storage/thin", {"content": "images,rootdir"})
    await plain_containers.create(cluster, storage="thin")
    with plain_containers.started_by_0_6():
        await cluster.run("POST", "/nodes/n1/lxc/200/status/start")
    await until(
        lambda: any(each.status == "running" for each in read_records(cluster["n1"].store).get("n1", ()))
    )
    only_replicas = {"ha": 0, "backup": 0}
    assert await steps(cluster, 200, restart=0, **only_replicas) == ["add-job", "replicate"]
    assert await steps(cluster, 200, **only_replicas) == ["add-job", "restart", "replicate"]
    task = await cluster.run("POST", PATH, {"vms": 200, **only_replicas})
    assert task.status == "OK" and plain_containers.mounted(cluster, "n1")["rootfs"].served, task.log
    assert has_replica(cluster, 200) and await steps(cluster, 200, **only_replicas) == []


async def test_a_folder_that_is_only_called_shared_is_named_and_not_chosen(three_nodes: ThreeNodes) -> None:
    nodes, only_backups = three_nodes, {"vms": 100, "replica": 0, "ha": 0}
    await nodes.create(100, scsi0="local:0.001")
    entry = f"\ndir: apart\n\tpath {nodes.root}/NODE/apart\n\tcontent backup\n\tshared 1\n"
    await nodes.store.write("storage.cfg", nodes.store.read("storage.cfg").text + entry)
    await until(lambda: statistics.unshared(statistics.read_records(nodes["n1"].store)) == {"apart": NAMES})
    (guest,) = (await nodes.call("GET", PATH, only_backups))["guests"]
    assert {*guest["storages"]} == {"local", "shared"}
    with pytest.raises(TaskFailed, match="called shared, but n1, n2, n3 see different files"):
        await nodes.run("POST", PATH, {"storage": "apart", **only_backups})
    await nodes.call("POST", "/cluster/backup", {"vmid": 100, "storage": "apart", "schedule": "02:00"})
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "apart"})
    assert "n1, n2, n3 see different files" in brief([await findings(nodes, 100, "backup-unknown")])
    problems = await nodes.call("GET", "/cluster/problems")
    assert [each["code"] for each in problems].count("storage-not-shared") == 1
