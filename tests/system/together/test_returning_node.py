"""Tests that a node which returns after a rescue says itself which disks it has, and whose they are."""

import pytest
from guest_copies import LOCAL, cloned, copies
from three_nodes import until

from kvorum.guests.model import disk_ids
from kvorum.guests.model.registry import config_path
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import FILE
from kvorum.storage import identities
from kvorum.store import Write


async def fall_asleep(cluster):
    """Switch n2 off, and return what it knows of VM 100."""
    await cluster["n2"].kill()
    paths = (config_path("n1", 100), primary.path(100), disk_ids.path(100), identities.path(100), FILE)
    return [Write(path, cluster.store.read(path).data) for path in paths]


async def rescue(cluster, known):
    """Lose n1, start VM 100 on n2 with what that node knows, and let n1 return."""
    await cluster["n1"].service(CopyKeeper).tenures.refresh()
    await cluster["n1"].kill()
    cluster.set_online("n2", True)
    await cluster.store.transact(known)
    await cluster["n2"].boot()
    await cluster.take_over("n2")
    await cluster["n1"].boot()
    await cluster.run_replication(100)
    await until(lambda: not failover.of(cluster.store, 100))


@pytest.mark.parametrize("delete", [0, 1])
async def test_after_a_rescue_a_node_keeps_the_disks_that_the_guest_has_really_used(three_nodes, delete):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, scsi1="local:0.01,format=raw", start=1)
    await cluster.write(100, 7, "scsi1")
    await cluster.replicate(100, "n2")
    known = await fall_asleep(cluster)
    move = {"disk": "scsi1", "storage": "local", "format": "qcow2", "delete": delete}
    await cluster.run("POST", f"{cluster.vm(100)}/move_disk", move)
    await cluster.write(100, 8)
    await cluster.write(100, 9, "scsi1")
    await rescue(cluster, known)
    (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
    assert (await cloned(cluster, state, 200), cluster.read(200, "scsi1")) == (8, 9)
    assert cluster.read(100, "scsi1") == 7


async def test_after_a_rescue_the_kept_replica_has_a_disk_that_the_rescuer_has_never_seen(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await cluster.replicate(100, "n2")
    known = await fall_asleep(cluster)
    await cluster.run("POST", f"{cluster.vm(100)}/config", {"scsi1": LOCAL})
    await rescue(cluster, known)
    (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
    await cloned(cluster, state, 200)
    assert "vm-100-disk-1.qcow2" in cluster["n1"].images()
    assert "scsi1" in cluster.config(200).disks


async def test_after_a_rescue_the_disk_of_another_guest_with_the_same_id_stays_as_it_is(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL)
    await cluster.replicate(100, "n2")
    known = await fall_asleep(cluster)
    await cluster.call("DELETE", "/cluster/replication/100-0", {"force": 1})
    await cluster.run("DELETE", cluster.vm(100))
    await cluster.create(100, scsi0=LOCAL, start=1)
    await cluster.write(100, 9)
    await rescue(cluster, known)
    assert "vm-100-disk-0.qcow2" in cluster["n1"].images()
    rows = [row for row in await cluster.call("GET", "/kvorum/copies/100") if row["node"] == "n1"]
    assert [(row["kind"], row.get("remark")) for row in rows] == [
        ("replica", None),
        ("last-state", "foreign"),
    ]
    assert await cloned(cluster, rows[1], 200) == 9
