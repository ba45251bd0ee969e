"""Tests HA, replication, migration and backup together, on three nodes in one process."""

from __future__ import annotations

import pytest
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError, PermissionDenied, Unreachable
from kvorum.guests.placement import offers
from kvorum.ha.settings.changes import read_status

LOCAL = "local:0.01,format=qcow2"


async def test_a_migration_by_ha_uses_the_replica_and_leaves_one_behind(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    await three_nodes.manage(100)
    await three_nodes.write(100, 7)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": True}, on="n3")
    await until(lambda: three_nodes.runs_on(100) == "n2")
    (migration,) = await three_nodes.tasks("n1", "qmigrate")
    assert migration.succeeded and "only changes are sent" in migration.log, migration.log
    assert three_nodes.read(100) == 7
    (replica,) = three_nodes["n1"].images()
    assert "replica" in replica


async def test_a_migration_by_ha_obeys_its_options(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="shared:0.01,format=qcow2")
    await three_nodes.manage(100)
    await three_nodes.write(100, 7)
    options = {"target": "n2", "online": True, "targetstorage": "shared:local"}
    with pytest.raises(TaskFailed, match=r"198\.51\.100\.0/24"):
        await three_nodes.run(
            "POST", "/nodes/n1/qemu/100/migrate", options | {"migration_network": "198.51.100.0/24"}
        )
    await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", options)
    config = await three_nodes.call("GET", "/nodes/n2/qemu/100/config")
    assert config["scsi0"].startswith("local:") and three_nodes.read(100) == 7


async def test_a_start_fails_while_ha_is_disarmed_and_an_ignored_guest_takes_no_order(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100)
    await three_nodes.manage(100)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/stop")
    await three_nodes.call("POST", "/cluster/ha/status/disarm-ha", {"resource-mode": "freeze"})
    await until(lambda: read_status(three_nodes["n1"].store).disarm is not None)
    with pytest.raises(TaskFailed, match="starts only when HA is armed"):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    await three_nodes.call("PUT", "/cluster/ha/resources/vm:100", {"state": "ignored"})
    with pytest.raises(KvorumError, match="HA ignores vm:100"):
        await three_nodes.call("POST", "/cluster/ha/resources/vm:100/migrate", {"node": "n2"})


async def test_a_guest_fails_over_to_its_replica_and_the_returned_node_keeps_its_last_state(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.replicate(100, "n3")
    await three_nodes.manage(100)
    await three_nodes.write(100, 7)
    await three_nodes.run_replication(100)
    await three_nodes.write(100, 8)
    await three_nodes["n1"].kill()
    with pytest.raises(Unreachable):
        await three_nodes.call("GET", "/nodes/n1/qemu")
    await until(lambda: three_nodes.runs_on(100) == "n3")
    assert three_nodes.read(100) == 7
    await three_nodes["n1"].boot()
    leftovers = await three_nodes.call("GET", "/kvorum/nodes/n1/leftovers")
    assert ["qm timeline 100" in item["why"] for item in leftovers] == [True]
    await three_nodes.run_replication(100)
    leftovers = await three_nodes.call("GET", "/kvorum/nodes/n1/leftovers")
    assert [(item["kind"], item["vmid"]) for item in leftovers] == [("last-state", 100)]
    elsewhere = await three_nodes.run("POST", "/kvorum/nodes/n3/leftovers", {"last-state": 100})
    assert "WARN: node 'n3' has no kept replica of VM 100" in elsewhere.log
    assert (await three_nodes.run("POST", "/kvorum/nodes/n1/leftovers", {"last-state": 100})).status == "OK"


async def test_a_guest_outlives_its_daemon_and_its_backup_restores_on_another_node(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    await three_nodes.write(100, 7)
    await three_nodes["n1"].restart_daemon()
    await three_nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    (backup,) = await three_nodes.call("GET", "/nodes/n2/storage/shared/content", {"content": "backup"})
    await three_nodes.run("POST", "/nodes/n2/qemu", {"vmid": 101, "archive": backup["volid"]})
    assert (three_nodes.runs_on(100), three_nodes.node_of(101), three_nodes.read(101)) == ("n1", "n2", 7)


async def test_a_user_has_the_same_rights_on_every_node(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, "n2")
    await three_nodes.call("POST", "/access/users", {"userid": "ann@pve"})
    start = "/nodes/n2/qemu/100/status/start"
    with pytest.raises(PermissionDenied):
        await three_nodes.run("POST", start, on="n3", user="ann@pve")
    await three_nodes.call(
        "PUT", "/access/acl", {"path": "/vms/100", "users": "ann@pve", "roles": "PVEVMUser"}
    )
    await three_nodes.run("POST", start, on="n3", user="ann@pve")
    assert three_nodes.runs_on(100) == "n2"


async def test_every_daemon_publishes_what_its_node_offers(three_nodes: ThreeNodes) -> None:
    await until(lambda: offers.read(three_nodes["n1"].store).keys() == {"n1", "n2", "n3"})


async def test_two_replication_jobs_of_one_guest_both_succeed_when_they_are_requested_together(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    await three_nodes.replicate(100, "n3", 1)
    upids = [await three_nodes.call("POST", f"/kvorum/nodes/n1/replication/100-{n}/run") for n in (0, 1)]
    assert [(await three_nodes.wait(upid)).status for upid in upids] == ["OK", "OK"]
