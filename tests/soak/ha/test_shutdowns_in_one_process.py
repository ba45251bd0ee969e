"""Tests that orderly shutdowns lose no write and leave no watchdog armed without a lease."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from unittest.mock import AsyncMock

import pytest
from plain_containers import create, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import NAMES, Node, Task, ThreeNodes, until

from kvorum.api.tasks import TaskRunner
from kvorum.core.errors import KvorumError, NoQuorum, PermissionDenied
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.migration.target import Incoming
from kvorum.ha import closing
from kvorum.ha.agent import Leaving
from kvorum.ha.daemons import lrm, node_shutdown, waivers
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.ha.status import reports
from kvorum.node.services import ServiceControl

DISK = "local:0.01,format=qcow2"
SHUTDOWN = "/kvorum/cluster/shutdown"


@pytest.fixture(autouse=True)
def exits(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    """Stands in for systemd's answer to why a service is stopped."""
    reason = AsyncMock(return_value=Leaving.POWER_OFF)
    for module in (lrm, node_shutdown):
        monkeypatch.setattr(module, "detect_exit_reason", reason)
    monkeypatch.setattr(node_shutdown, "GRACE_S", 0.0)
    return reason


async def power_off(cluster: ThreeNodes, name: str) -> Task:
    """Stop a node's services in systemd's order. Returns the task of pve-guests."""
    await cluster[name].stop_ha()
    task = await cluster.wait(await cluster.call("POST", f"/kvorum/nodes/{name}/host/down"))
    await cluster[name].kill()
    return task


def is_armed(node: Node) -> bool:
    return bool(node.lrm._guard.armed)


def waits_for(cluster: ThreeNodes, vmid: int) -> list[str]:
    crms = reports.crm_reports(next(node.store for node in cluster.nodes.values() if node.is_up))
    return [report.waiting[f"vm:{vmid}"].cause for report in crms.values() if f"vm:{vmid}" in report.waiting]


async def status(cluster: ThreeNodes) -> str:
    return str(await cluster.call("GET", "/cluster/ha/status/current"))


async def replicated(cluster: ThreeNodes, vmid: int, *, under_ha: bool = True, **settings: object) -> None:
    """Run a guest on n1 that has written 7, while its replica on n2 still has 0."""
    await cluster.create(vmid, **{"scsi0": DISK, "startup": "down=1", **settings})
    await cluster.replicate(vmid, "n2")
    await (cluster.manage(vmid) if under_ha else cluster.run("POST", f"{cluster.vm(vmid)}/status/start"))
    await cluster.write(vmid, 7)


async def test_services_that_stop_node_by_node_leave_the_guest_unprotected_until_they_return(
    three_nodes: ThreeNodes, exits: AsyncMock
) -> None:
    exits.return_value = Leaving.RESTART
    n1, n2, n3 = three_nodes.nodes.values()
    await three_nodes.create(100, scsi0="shared:0.01")
    await three_nodes.manage(100)
    await n3.stop_ha()
    await n2.stop_ha()
    assert not is_armed(n1) and "n2" in waivers.read(n1.store, NAMES)["n1"].leavers
    assert "n1 disarmed its watchdog" in await status(three_nodes)
    await n2.start_ha()
    await until(lambda: is_armed(n1) and not waivers.read(n1.store, NAMES))

    await n2.stop_ha()
    await n1.kill()
    for node in (n2, n3):
        await node.start_ha()
    await until(lambda: waits_for(three_nodes, 100) == ["unprotected"])
    await three_nodes.call("POST", "/kvorum/cluster/ha/fence-confirm", {"node": "n1"})
    await until(lambda: three_nodes.runs_on(100))
    assert not waivers.read(n2.store, NAMES)

    for node in (n2, n3):
        await node.stop_ha()
    assert three_nodes.runs_on(100) and "neither starts nor stops vm:100" in await status(three_nodes)


async def test_a_guest_fails_over_only_to_a_replica_that_has_everything(three_nodes: ThreeNodes) -> None:
    for vmid in (100, 101):
        await replicated(three_nodes, vmid)
    await replicated(three_nodes, 102, under_ha=False)
    for vmid in (100, 101):
        await three_nodes.call("PUT", f"/cluster/replication/{vmid}-0", {"disable": 1})
    await three_nodes.run("POST", f"{three_nodes.vm(100)}/status/stop")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    backup = await three_nodes.call(
        "POST", "/nodes/n1/vzdump", {"vmid": "101", "mode": "stop", "storage": "shared"}
    )
    await until(lambda: three_nodes["n1"].service(GuestManager).gate.busy(101))
    tasks = three_nodes["n1"].service(TaskRunner)

    down = await power_off(three_nodes, "n1")
    assert "the node's shutdown" in tasks.find(backup).status
    assert "VM 101 on node 'n2' is not up to date: job 101-0 is disabled" in down.log
    await until(lambda: three_nodes.node_of(100) == "n2" and waits_for(three_nodes, 101) == ["intact"])
    assert "has newer data" in await status(three_nodes) and three_nodes.node_of(101) == "n1"
    await three_nodes.run("POST", "/nodes/n2/qemu/100/status/start")
    await three_nodes.take_over("n2", "102-0")
    assert (three_nodes.read(100), three_nodes.read(102)) == (7, 7)

    await three_nodes["n1"].boot()
    await until(lambda: three_nodes.runs_on(101) == "n1")
    assert three_nodes.read(101) == 7
    await until(lambda: three_nodes.store.read(shutdown_record_path("n1")) is None)

    await power_off(three_nodes, "n1")
    await until(lambda: waits_for(three_nodes, 101) == ["intact"])
    await three_nodes.call("POST", "/kvorum/cluster/ha/fence-confirm", {"node": "n1"})
    await until(lambda: three_nodes.runs_on(101) == "n2")
    assert three_nodes.read(101) == 0


async def test_a_target_stays_until_its_source_is_done(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes, 100, startup="down=3")
    source = asyncio.create_task(power_off(three_nodes, "n1"))
    await until(lambda: three_nodes["n2"].store.published(closing.NODE_KEY).get("n1"))
    await asyncio.gather(power_off(three_nodes, "n2"), power_off(three_nodes, "n3"))
    assert (await source).status == "OK"
    for name in ("n3", "n2"):
        await three_nodes[name].boot()
    await until(lambda: three_nodes.runs_on(100) == "n2")
    assert three_nodes.read(100) == 7


def record_power_offs(cluster: ThreeNodes, on_call: Callable[[str], None]) -> None:
    for name, node in cluster.nodes.items():
        node.service(ServiceControl).power = AsyncMock(side_effect=lambda _, name=name: on_call(name))


async def test_the_cluster_shuts_down_in_order_and_comes_back_without_one_node(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes, 100, startup="order=1,down=1")
    await three_nodes.create(101, "n3", startup="order=2")
    await three_nodes.run("POST", "/nodes/n3/qemu/101/status/start")
    await three_nodes.call("POST", "/access/users", {"userid": "ups@pve"})
    acl = {"path": "/nodes/n1", "users": "ups@pve", "roles": "Administrator"}
    await three_nodes.call("PUT", "/access/acl", acl)
    with pytest.raises(PermissionDenied, match="/nodes/n2"):
        await three_nodes.call("POST", SHUTDOWN, user="ups@pve")
    offs: dict[str, asyncio.Task[Task]] = {}

    def switch_off(name: str) -> None:
        offs[name] = asyncio.create_task(power_off(three_nodes, name))

    record_power_offs(three_nodes, switch_off)
    tasks = three_nodes["n1"].service(TaskRunner)
    first = await three_nodes.call("POST", SHUTDOWN, {"timeout": 1}, on="n1")
    await until(lambda: closing.cluster_closers(three_nodes["n2"].store))
    with pytest.raises(KvorumError, match="is shutting down"):
        await three_nodes.call("POST", "/nodes/n3/qemu/101/status/start")
    second = await three_nodes.call("POST", SHUTDOWN, on="n2")
    record = await tasks.wait(first, 90)
    log = "\n".join(await tasks.lines(first))
    assert record.status == "OK", log
    assert "WARN: If" not in log, "nodes that are meant to go off are no gap in the protection"
    assert log.index("VM 101") < log.index("VM 100") and list(offs)[-1] == "n1"
    await asyncio.gather(*offs.values())

    for name in ("n3", "n2"):
        await three_nodes[name].boot()
    await until(lambda: three_nodes.runs_on(100) == "n2")
    assert three_nodes.read(100) == 7 and is_armed(three_nodes["n2"])
    assert "already shutting the cluster down" in (await three_nodes.wait(second)).log


async def test_ha_goes_on_after_the_clusters_shutdown_was_cancelled(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="shared:0.01", startup="order=2,down=1")
    await three_nodes.manage(100)
    await three_nodes.create(101, "n2", startup="order=1,down=600")
    await three_nodes.run("POST", "/nodes/n2/qemu/101/status/start")
    await three_nodes["n3"].kill()
    record_power_offs(three_nodes, lambda name: pytest.fail(f"{name} is switched off"))
    upid = await three_nodes.call("POST", SHUTDOWN)
    await until(lambda: three_nodes["n2"].service(GuestManager).gate.busy(101))
    assert not three_nodes.runs_on(100) and "n1 is shutting the cluster down" in await status(three_nodes)
    await three_nodes.call("DELETE", f"/nodes/n1/tasks/{upid}")
    assert "Node 'n3' is offline" in (await three_nodes.wait(upid)).log
    await until(lambda: three_nodes.runs_on(100) == "n1" and is_armed(three_nodes["n1"]))
    await until(lambda: not any(three_nodes.store.read(shutdown_record_path(name)) for name in NAMES))
    await three_nodes["n2"].kill()
    with pytest.raises(NoQuorum, match="shutdown -h now"):
        await three_nodes.call("POST", SHUTDOWN)


async def test_a_node_that_has_disarmed_refuses_a_migration_that_was_about_to_begin(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100, scsi0="shared:0.01")
    await three_nodes.manage(100)
    target = three_nodes["n2"]
    incoming = target.service(Incoming)
    prepare = incoming.prepare

    async def prepare_late(request):
        await target.stop_ha()
        return await prepare(request)

    monkeypatch.setattr(incoming, "prepare", prepare_late)
    order = await three_nodes.call("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1})
    assert "its watchdog would not protect VM 100" in (await three_nodes.wait(order)).status
    assert three_nodes.runs_on(100) == "n1" and target.service(GuestManager).running(100) is None


@needs_mounts
@pytest.mark.usefixtures("plain_runner")
async def test_a_container_has_its_last_write_if_its_node_stays_off_after_the_clusters_shutdown(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.call("PUT", "/storage/local", {"content": "rootdir"})
    await create(three_nodes)
    await three_nodes.replicate(200, "n2")
    await three_nodes.manage(200)
    (root_of(three_nodes, "n1") / "note").write_text("last")
    offs: list[asyncio.Task[Task]] = []
    record_power_offs(
        three_nodes, lambda name: offs.append(asyncio.create_task(power_off(three_nodes, name)))
    )
    await three_nodes.call("POST", SHUTDOWN, on="n1")
    await until(lambda: len(offs) == len(NAMES))
    await asyncio.gather(*offs)
    for name in ("n2", "n3"):
        await three_nodes[name].boot()
    await until(lambda: three_nodes.runs_on(200) == "n2")
    assert (root_of(three_nodes, "n2") / "note").read_text() == "last"


async def test_the_last_node_warns_only_of_the_replicas_that_lack_something(three_nodes: ThreeNodes) -> None:
    for vmid in (100, 101):
        await three_nodes.create(vmid, scsi0=DISK, startup="down=1")
        await three_nodes.replicate(vmid, "n2")
    await three_nodes.run("POST", f"{three_nodes.vm(101)}/status/start")
    await power_off(three_nodes, "n2")
    log = (await power_off(three_nodes, "n1")).log
    assert "replica of VM 101" in log and "replica of VM 100" not in log
