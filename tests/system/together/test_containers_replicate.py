"""Containers replicate and fail over through the same code as VMs."""

from __future__ import annotations

import os
import subprocess
from typing import Any

import pytest
from dummy_packages import Package
from plain_containers import cluster, create, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import ThreeNodes, until
from updating_nodes import PATH, ended, machines_of

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.guests.qemu.qmp import Monitor
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.settings.changes import read_status
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.transfer.rollback import Rollback
from kvorum.storage.images import operations

# ruff: noqa: F811
pytestmark = needs_mounts
JOB = {"id": "200-0", "type": "local", "target": "n2", "schedule": "2099-1-1"}


async def power(cluster: ThreeNodes, action: str, vmid: int = 200) -> None:
    await cluster.run("POST", f"/nodes/{cluster.node_of(vmid)}/lxc/{vmid}/status/{action}")


def write(cluster: ThreeNodes, name: str, *, sync: bool = True) -> None:
    with (root_of(cluster, cluster.node_of(200)) / name).open("w") as file:
        file.write(name * 1000)
        file.flush()
        if sync:
            os.fsync(file.fileno())


def files(cluster: ThreeNodes, vmid: int = 200) -> set[str]:
    """Returns the files from ``write`` that a running container has whole."""
    found = root_of(cluster, cluster.node_of(vmid), vmid).iterdir()
    return {path.name for path in found if path.is_file() and path.read_text() == path.name * 1000}


def config(cluster: ThreeNodes, vmid: int = 200) -> GuestConfig:
    file = cluster.store.read(cluster.store.guests()[str(vmid)])
    return parse_config(vmid, file.text, file.path)


def check_file_system(cluster: ThreeNodes) -> None:
    image, raw = (
        cluster.image(cluster.node_of(200), config(cluster).disks["rootfs"].volume),
        cluster.root / "raw",
    )
    subprocess.run(["qemu-img", "convert", "-U", "-O", "raw", image, raw], check=True)
    result = subprocess.run(["e2fsck", "-fn", raw], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout


async def copies(cluster: ThreeNodes) -> list[dict[str, Any]]:
    return await cluster.call("GET", "/kvorum/copies/200")


async def until_usable(cluster: ThreeNodes, node: str) -> None:
    await until(lambda: cluster["n3"].service(Prospects).replica_on(200, node))


async def test_changes_outlast_a_stop_and_a_power_cut(cluster: ThreeNodes) -> None:
    await create(cluster)
    await cluster.replicate(200, "n2")
    await cluster.call("PUT", "/cluster/replication/200-0", {"disable": 1})
    await power(cluster, "start")
    write(cluster, "stopped", sync=False)
    await power(cluster, "shutdown")
    await power(cluster, "start")
    write(cluster, "cut")
    await cluster["n1"].kill()
    await cluster["n1"].boot()
    record = await cluster["n1"].service(GuestManager).starter.tracker.settled(200)
    assert not record.disks["rootfs"].since
    await cluster.call("PUT", "/cluster/replication/200-0", {"disable": 0})
    await cluster.run("POST", "/nodes/n1/lxc/200/migrate", {"target": "n2"})
    await power(cluster, "start")
    assert files(cluster) == {"stopped", "cut"}


async def test_a_running_container_fails_over_to_its_replica_and_replicates_back(cluster: ThreeNodes) -> None:
    await create(cluster)
    await cluster.replicate(200, "n2")
    await cluster.manage(200)
    write(cluster, "first", sync=False)
    await cluster.run_replication(200)
    write(cluster, "second", sync=False)
    assert "(changes)" in (await cluster.run_replication(200)).log
    write(cluster, "late")
    (status,) = await cluster.call("GET", "/nodes/n1/replication")
    assert status["vmtype"] == "lxc"
    await until_usable(cluster, "n2")

    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(200) == "n2")
    assert files(cluster) == {"first", "second"}
    assert [task.succeeded for task in await cluster.tasks("n2", "vzstart")] == [True]

    await cluster["n1"].boot()
    await until(lambda: cluster["n1"].service(FreshnessReader).of(200))
    await cluster.run_replication(200)
    await until_usable(cluster, "n1")
    assert "last-state" in {row["kind"] for row in await copies(cluster)}
    await power(cluster, "shutdown")
    check_file_system(cluster)


async def test_a_migrating_container_waits_for_no_snapshot_of_a_large_image(cluster: ThreeNodes) -> None:
    async def noted(monitor: Monitor, *command: Any, **options: Any) -> Any:
        is_running.extend([cluster.runs_on(200)] if "internal-sync" in str(command) else [])
        return await execute(monitor, *command, **options)

    async def by_program(*arguments: Any) -> None:
        is_running.append(cluster.runs_on(200))
        await snapshot(*arguments)

    is_running, execute, snapshot = list[str](), Monitor.execute, operations._snapshot
    await create(cluster, start=1)
    await cluster.replicate(200, "n2")
    cluster.patch.setattr("kvorum.storage.snapshot_cost.QUICK_TABLE_BYTES", 0)
    cluster.patch.setattr(Monitor, "execute", noted)
    cluster.patch.setattr(operations, "_snapshot", by_program)
    for source, target in (("n1", "n2"), ("n2", "n1")):
        write(cluster, source, sync=False)
        await cluster.run("POST", f"/nodes/{source}/lxc/200/migrate", {"target": target, "restart": 1})
    assert files(cluster) == {"n1", "n2"} and is_running and all(is_running)


async def test_a_container_on_shared_storage_fails_over_with_all_that_it_has_synced(
    cluster: ThreeNodes,
) -> None:
    await create(cluster, storage="shared", mp0=f"{cluster.root},mp=/data,shared=1")
    added = await cluster.call("POST", "/cluster/ha/resources", {"sid": "200"})
    assert any("mp0" in warning for warning in added["warnings"])
    await until(lambda: cluster.runs_on(200) and read_status(cluster.store).resources["ct:200"].seen)
    write(cluster, "synced")
    outlook = await cluster.call("GET", "/kvorum/cluster/ha/outlook")
    (fate,) = next(row for row in outlook if row["node"] == "n1")["guests"]
    assert fate["target"] and any("mp0" in remark for remark in fate["remarks"])

    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(200))
    assert files(cluster) == {"synced"}
    await power(cluster, "shutdown")
    check_file_system(cluster)


async def test_a_container_whose_volume_is_gone_continues_from_its_replica(cluster: ThreeNodes) -> None:
    await create(cluster)
    await cluster.replicate(200, "n2")
    await until_usable(cluster, "n2")
    await cluster.manage(200, "stopped")
    cluster.image("n1", config(cluster).disks["rootfs"].volume).unlink()
    with pytest.raises(KvorumError, match=r"CT 200: rootfs: .* no replica was made"):
        await cluster.run("POST", "/kvorum/nodes/n1/replication/200-0/verify")
    await cluster.call("PUT", "/cluster/ha/resources/ct:200", {"state": "started", "max_restart": 0})
    await until(lambda: cluster.runs_on(200) or cluster.ha_state(200) == "error")
    (failed,) = await cluster.tasks("n1", "vzstart")
    assert "CT 200: rootfs" in failed.log and "pvesr recover 200" in failed.log
    assert (root_of(cluster, "n2") / "etc/first").exists()


async def test_a_maintenance_restarts_a_container_elsewhere_and_brings_it_back(cluster: ThreeNodes) -> None:
    await create(cluster)
    await cluster.replicate(200, "n2")
    await cluster.manage(200)
    await until_usable(cluster, "n2")
    for name, node, enable in (("away", "n2", 1), ("back", "n1", 0)):
        write(cluster, name, sync=False)
        await cluster.call("POST", "/kvorum/cluster/ha/maintenance", {"node": "n1", "enable": enable})
        await until(lambda node=node: cluster.runs_on(200) == node)
    assert files(cluster) == {"away", "back"}
    for node in ("n1", "n2"):
        assert [task.succeeded for task in await cluster.tasks(node, "vzmigrate")] == [True]
    assert not read_status(cluster.store).resources["ct:200"].failed_nodes


async def test_restore_points_are_verified_cloned_rolled_back_to_and_recovered(cluster: ThreeNodes) -> None:
    await create(cluster, net0="name=eth0,bridge=vmbr0", hostname="dns")
    await cluster.call("POST", "/cluster/replication", {**JOB, "points": 5})
    await power(cluster, "start")
    write(cluster, "old")
    await cluster.run_replication(200)
    old = (await copies(cluster))[0]["copy"]
    write(cluster, "new")
    await cluster.run("POST", "/kvorum/nodes/n1/replication/200-0/verify")
    await cluster.run_replication(200)
    new = (await copies(cluster))[0]["copy"]

    await cluster.run("POST", "/kvorum/copies/200/clone", {"copy": old, "newid": 201, "start": 1})
    assert files(cluster, 201) == {"old"} and "net0" not in config(cluster, 201).settings

    rollback = "/kvorum/nodes/n1/replication/200-0/rollback"
    with pytest.raises(KvorumError, match="CT 200 is running; shut it down first: 'pct shutdown 200'"):
        await cluster.run("POST", rollback, {"point": old})
    await power(cluster, "shutdown")
    await cluster.run("POST", rollback, {"point": old})
    await power(cluster, "start")
    assert files(cluster) == {"old"}

    await power(cluster, "shutdown")
    await cluster.run("POST", "/kvorum/copies/200/recover", {"copy": new})
    assert cluster.runs_on(200) == "n2" and files(cluster) == {"old", "new"}


async def test_a_destroyed_container_returns_from_its_replica_with_its_raw_lines(cluster: ThreeNodes) -> None:
    await create(cluster, net0="name=eth0,bridge=vmbr0")
    path = cluster.store.guests()["200"]
    await cluster.store.write(path, f"{cluster.store.read(path).text}lxc.prlimit.nofile: 4096\n")
    before = config(cluster)
    await cluster.replicate(200, "n2")
    await cluster.call("DELETE", "/cluster/replication/200-0", {"keep": 1})
    await cluster.run("DELETE", "/nodes/n1/lxc/200")
    copy = {"copy": (await copies(cluster))[0]["copy"]}

    await cluster.call("POST", "/access/users", {"userid": "ann@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "ann@pve", "roles": "Administrator"})
    with pytest.raises(KvorumError, match=r"lxc\."):
        await cluster.run("POST", "/kvorum/copies/200/recover", copy, user="ann@pve")
    await cluster.run("POST", "/kvorum/copies/200/recover", copy)
    after = config(cluster)
    assert after.settings["net0"] == before.settings["net0"] and after.name == before.name
    assert [line.key for line in after.raw] == ["lxc.prlimit.nofile"]
    assert (root_of(cluster, "n2") / "etc/first").exists()


async def test_a_new_container_never_gets_the_replica_of_an_earlier_one(cluster: ThreeNodes) -> None:
    await create(cluster)
    await cluster.replicate(200, "n2")
    await until_usable(cluster, "n2")
    await cluster.call("DELETE", "/cluster/replication/200-0", {"keep": 1})
    await cluster.run("DELETE", "/nodes/n1/lxc/200")
    await create(cluster)

    assert cluster["n3"].service(Prospects).replica_on(200, "n2") is None
    (earlier,) = await copies(cluster)
    assert earlier["note"] == "of an earlier CT with this id"
    with pytest.raises(KvorumError, match="of an earlier guest"):
        await cluster.run("POST", "/kvorum/copies/200/recover", {"copy": earlier["copy"]})
    await cluster.replicate(200, "n2")
    assert {row["origin"] for row in await copies(cluster)} == {"job", "set-aside"}


async def test_what_only_vms_can_have_is_refused_with_the_reason(cluster: ThreeNodes) -> None:
    await create(cluster)
    with pytest.raises(KvorumError, match="on two nodes at once"):
        await cluster.call("POST", "/cluster/replication", {**JOB, "mode": "sync"})
    with pytest.raises(KvorumError, match=r"Replicate the CT .*\(pct move-volume 200 rootfs STORAGE\)"):
        await cluster.manage(200)
    await cluster.replicate(200, "n2")
    with pytest.raises(KvorumError, match="on two nodes at once"):
        await cluster.call("PUT", "/cluster/replication/200-0", {"mode": "sync"})
    with pytest.raises(KvorumError, match="has no boot test"):
        await cluster.call("PUT", "/cluster/replication/200-0", {"boot-test": "daily"})
    await create(cluster, 201, "shared", mp0=f"{cluster.root},mp=/data")
    with pytest.raises(KvorumError, match=r"HA can't manage ct:201: .*mp0.*shared"):
        await cluster.manage(201)


async def test_ha_knows_a_container_only_by_its_own_prefix(cluster: ThreeNodes) -> None:
    await create(cluster, storage="shared")
    with pytest.raises(KvorumError, match="'vm:200' has the id of CT 200; write ct:200"):
        await cluster.call("POST", "/cluster/ha/resources", {"sid": "vm:200"})
    await cluster.store.write("ha/resources.cfg", "vm: 200\n\tstate stopped\n")
    await power(cluster, "start")
    assert (await cluster.call("GET", "/nodes/n1/lxc/200/status/current"))["ha"] == {"managed": 0}

    await cluster.manage(200)
    assert not await cluster.tasks("n1", "qmstop") and len(await cluster.tasks("n1", "vzstart")) == 1
    assert (await cluster.call("GET", "/nodes/n1/lxc/200/status/current"))["ha"]["managed"] == 1
    rule = {"rule": "home", "type": "node-affinity", "resources": "200", "nodes": "n1"}
    await cluster.call("POST", "/cluster/ha/rules", rule)
    assert (await cluster.call("GET", "/cluster/ha/rules", {"resource": "200"}))[0]["resources"] == "ct:200"
    await power(cluster, "stop")
    assert (await cluster.call("GET", "/cluster/ha/resources/200"))["state"] == "stopped"
    with pytest.raises(KvorumError, match=r"CT 200 is managed by HA.*ha-manager remove ct:200"):
        await cluster.run("DELETE", "/nodes/n1/lxc/200")
    await cluster.run("DELETE", "/nodes/n1/lxc/200", {"purge": 1})
    assert not await cluster.call("GET", "/cluster/ha/resources")
    assert not await cluster.call("GET", "/cluster/ha/rules")


async def test_the_clusters_update_names_its_containers_and_brings_them_back(cluster: ThreeNodes) -> None:
    system = machines_of(cluster).systems["n1"]
    system.install(Package("tool", "1"))
    system.repository.publish(Package("tool", "2"))
    for vmid in (200, 201):
        await create(cluster, vmid, "shared")
    await cluster.manage(200)
    await power(cluster, "start", 201)
    await cluster.run("POST", f"{PATH}/refresh")
    plan = await cluster.call("GET", f"{PATH}/plan")
    assert [each["message"] for each in plan["warnings"]] == [
        "The update restarts CT 200, 201 twice: to leave n1, and to return."
    ]
    await cluster.call("POST", PATH, {"digest": plan["digest"]})
    assert (await ended(cluster)).startswith("The update has ended")
    await until(lambda: (cluster.runs_on(200), cluster.runs_on(201)) == ("n1", "n1"))
    assert [task.succeeded for task in await cluster.tasks("n1", "vzmigrate")] == [True, True]


async def test_a_run_does_not_expire_the_point_of_a_rollback_that_is_about_to_begin(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create(cluster)
    await cluster.call("POST", "/cluster/replication", {**JOB, "points": 2})
    for name in ("old", "new"):
        await power(cluster, "start")
        write(cluster, name)
        await cluster.run_replication(200)
        await power(cluster, "shutdown")
    oldest, run = (await copies(cluster))[-1]["copy"], Rollback.run

    async def after_a_run(*arguments: Any, **options: Any) -> None:
        for _ in range(2):
            await cluster.run_replication(200)
        await run(*arguments, **options)

    monkeypatch.setattr(Rollback, "run", after_a_run)
    await cluster.run("POST", "/kvorum/nodes/n1/replication/200-0/rollback", {"point": oldest})
    await power(cluster, "start")
    assert "old" in files(cluster)
