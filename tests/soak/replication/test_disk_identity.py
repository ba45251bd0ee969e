"""Tests that replicas count only for their own disks, and that disks keep their names."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.core.recovery import DaemonLog
from kvorum.guests.operations.migration.source import Migration
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.recovery import Recoveries
from kvorum.replication.records import announcement, contents
from kvorum.replication.records.config import jobs
from kvorum.storage import Storages

LOCAL = "local:0.01,format=qcow2"


def holders(cluster: ThreeNodes, vmid: int = 100) -> set[str]:
    """Returns the other nodes that announce a replica of the VM's present disks."""
    needs = contents.read_needs(cluster.store, cluster.config(vmid))
    assert needs is not None
    copies = announcement.decode_value(cluster["n3"].store.published(announcement.KEY))
    return {node for node in copies if contents.complete(needs, vmid, copies[node])} - {cluster.node_of(vmid)}


async def test_a_replica_counts_only_for_the_disks_that_it_was_made_from(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0=LOCAL, scsi1=LOCAL)
    await three_nodes.replicate(100, "n2")
    await until(lambda: holders(three_nodes) == {"n2"})
    vm, name = three_nodes.vm(100), three_nodes.config(100).disks["scsi1"].file

    next(three_nodes["n2"].paths.state.glob("vz/images/100/*scsi1*")).unlink()
    await until(lambda: not holders(three_nodes))
    await three_nodes.run_replication(100)
    await until(lambda: holders(three_nodes) == {"n2"})
    assert len(three_nodes["n2"].images()) == 2

    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": True})
    await three_nodes.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "storage": "local", "format": "raw"})
    assert holders(three_nodes) == {"n2"}
    await three_nodes.call("PUT", f"{vm}/unlink", {"idlist": "scsi1", "force": True})
    await three_nodes.run("POST", f"{vm}/config", {"scsi1": "local:0.02,format=qcow2"})
    assert three_nodes.config(100).disks["scsi1"].file == name and not holders(three_nodes)

    await three_nodes["n1"].kill()
    task = await three_nodes.take_over("n2")
    assert "scsi1: the replica has an earlier disk" in task.log
    config = three_nodes.config(100)
    assert list(config.disks) == ["scsi0"] and len(config.unused) == 1
    assert len(three_nodes["n2"].images()) == 2


async def test_replication_leaves_borrowed_and_read_only_disks_alone(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(200, scsi0=LOCAL)
    borrowed = f"{three_nodes.config(200).disks['scsi0'].file},ro=1"
    await three_nodes.create(101, scsi0=borrowed)
    with pytest.raises(KvorumError, match="belong to another VM"):
        await three_nodes.replicate(101, "n2")
    await three_nodes.create(100, scsi0=LOCAL, scsi1=borrowed, scsi2=f"{LOCAL},ro=1")
    await three_nodes.replicate(100, "n2")
    assert "which belongs to another VM (200)" in (await three_nodes.run_replication(100)).log
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"points": 5})
    point, *_ = await three_nodes.replicas()
    assert point["disks"] == "scsi0 scsi2"
    path = "/kvorum/nodes/n1/replication/100-0/rollback"
    task = await three_nodes.run("POST", path, {"point": point["copy"]})
    assert "scsi2 is omitted, because it is read-only" in task.log


def names_of(cluster: ThreeNodes, vmid: int = 100) -> dict[str, str]:
    return {key: disk.file for key, disk in cluster.config(vmid).disks.items()}


async def migrate(cluster: ThreeNodes, node: str) -> str:
    """Migrates VM 100 with its local disks, and returns the task's log."""
    options = {"target": node, "online": True, "with-local-disks": True}
    return (await cluster.run("POST", f"{cluster.vm(100)}/migrate", options)).log


async def test_disks_keep_their_names_in_migrations(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100, scsi0=LOCAL, scsi1="local:0.01")
    await three_nodes.run("POST", f"{three_nodes.vm(100)}/status/start")
    await three_nodes.replicate(100, "n2")
    await three_nodes.write(100, 7)
    names, n2, n3 = names_of(three_nodes), three_nodes["n2"], three_nodes["n3"]

    with monkeypatch.context() as patch:
        patch.setattr(Migration, "_commit", AsyncMock(side_effect=KvorumError("no commit")))
        with pytest.raises(TaskFailed, match="no commit"):
            await migrate(three_nodes, "n2")
    await three_nodes.run_replication(100)
    assert all("replica" in name for name in n2.images())
    await until(lambda: holders(three_nodes) == {"n2"})

    await n3.service(Storages).get("local").allocate(100, 1 << 20, "qcow2")
    assert "WARN" not in await migrate(three_nodes, "n3")
    assert names_of(three_nodes) == names and three_nodes.read(100) == 7
    assert [name for name in n3.images() if name.startswith("vm-100-old-disk-0-")]
    assert holders(three_nodes) == {"n2"}, "the history of the disks goes on"

    await until(lambda: jobs(three_nodes.store)["100-0"].source == "n3")
    await three_nodes.write(100, 8)
    log = await migrate(three_nodes, "n2")
    assert "only changes are sent" in log and "WARN" not in log
    names["scsi1"] = names["scsi1"].replace(".raw", ".qcow2")
    assert names_of(three_nodes) == names and three_nodes.read(100) == 8
    await until(lambda: jobs(three_nodes.store)["100-0"].target == "n3")
    assert "only changes are sent" in await migrate(three_nodes, "n3")
    assert names_of(three_nodes) == names and three_nodes.read(100) == 8
    assert len(n2.images()) == 2 and all("replica" in name for name in n2.images())


async def test_a_failover_keeps_the_names_but_ends_the_other_replicas(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0=LOCAL, scsi1="local:0.01", tpmstate0="local:1")
    await three_nodes.replicate(100, "n2")
    await three_nodes.replicate(100, "n3", 1)
    await three_nodes.call("PUT", "/cluster/replication/100-1", {"disable": True})
    await until(lambda: holders(three_nodes) == {"n2", "n3"})
    names = names_of(three_nodes)
    names["scsi1"] = names["scsi1"].replace(".raw", ".qcow2")

    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")  # only a loss leaves a last state
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
    assert names_of(three_nodes) == names and not holders(three_nodes)
    await three_nodes["n1"].boot()
    await three_nodes.run_replication(100)
    await until(lambda: holders(three_nodes) == {"n1"})

    # On the way back, the TPM's last state has the name that its copy wants.
    assert "WARN" not in await migrate(three_nodes, "n1")
    assert names_of(three_nodes) == names and "n3" not in holders(three_nodes)
    leftovers = await three_nodes.call("GET", "/kvorum/nodes/n1/leftovers")
    kept = [item["volume"].rpartition("/")[2] for item in leftovers if item["kind"] == "last-state"]
    assert len(kept) == 3 and {*kept} <= {*three_nodes["n1"].images()}
    assert sum(name.startswith("vm-100-old-") for name in kept) == 1


async def test_a_last_state_that_made_room_stays_protected_and_gives_its_disks_their_names(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100, scsi0=LOCAL, scsi1=LOCAL, scsi2=LOCAL)
    await three_nodes.call("PUT", f"{three_nodes.vm(100)}/unlink", {"idlist": "scsi0", "force": True})
    await three_nodes.replicate(100, "n2")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": True})
    names, n1 = names_of(three_nodes), three_nodes["n1"]
    await n1.kill()
    await three_nodes.take_over("n2")
    await n1.boot()
    await until(lambda: n1.service(LastStates)._indexes.of(100).records.last_states)

    # A migration fails after it has moved one of the old disks aside.
    with monkeypatch.context() as patch:
        storage = type(n1.service(Storages).get("local"))
        patch.setattr(storage, "allocate", AsyncMock(side_effect=KvorumError("no disk")))
        with pytest.raises(TaskFailed, match="no disk"):
            await migrate(three_nodes, "n1")
    (aside,) = (name for name in n1.images() if name.startswith("vm-100-old-"))
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"delete": "disable"})
    await three_nodes.run_replication(100)
    (state,) = await n1.service(LastStates).of(100)
    assert state.unchanged_volumes == {"scsi1": f"local:100/{aside}"} and list(state.volumes) == ["scsi2"]

    await three_nodes["n2"].kill()
    copy = await n1.service(Recoveries).find(100, state.snapshot)
    await n1.service(Recoveries).use(100, copy, confirmed=True, who="root@pam", log=DaemonLog())
    assert names_of(three_nodes)["scsi2"] == names["scsi2"]
