"""Tests that only the record says which copy of a guest is the real one, wherever its configuration lies."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock

import pytest
from guest_copies import LOCAL, OFF, copies, mv, power, reconcile, recover, replicated
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests.model import disk_ids
from kvorum.replication.copies import promotion
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import jobs
from kvorum.replication.records.record import Role
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.target import Receiver
from kvorum.store import Delete, Write


def roles(cluster: ThreeNodes) -> dict[str, object]:
    """Returns the stored record. The names of last states lose their times."""
    if (record := primary.stored(cluster.store, 100)) is None:
        return {}
    others = {f"{copy.node} {copy.name[:10]}": copy.role for copy in record.copies}
    return {"primary": record.primary, **others}


async def content(cluster: ThreeNodes, row: Any, newid: int = 900) -> int:
    await cluster.clone_copy(row, newid)
    return cluster.read(newid)


async def test_a_new_disk_is_refused_away_from_the_primary_and_the_last_copy_stays(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await mv(three_nodes, "n3")
    with pytest.raises(KvorumError, match="which are on node 'n1'"):
        await three_nodes.call("PUT", "/nodes/n3/qemu/100/config", {"scsi1": LOCAL})
    await three_nodes.call("PUT", "/nodes/n3/qemu/100/config", {"cores": 2, "ide2": "none,media=cdrom"})
    with pytest.raises(KvorumError, match="without its present disks"):
        await three_nodes.run_replication(100)
    (replica,) = await copies(three_nodes, ("replica", "n2"))
    assert (await content(three_nodes, replica), three_nodes["n3"].images()) == (7, [])


async def test_old_disks_do_not_start_after_the_job_is_gone(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
    await power(three_nodes, "start")
    await three_nodes.write(100, 9)
    await power(three_nodes, "stop")
    await three_nodes.call("DELETE", "/cluster/replication/100-0", {"force": 1})
    await three_nodes["n1"].boot()
    await until(lambda: failover.read(three_nodes.store, 100) is None)
    await mv(three_nodes, "n1")
    with pytest.raises(KvorumError, match="Node 'n2' has the VM's disks"):
        await power(three_nodes, "start")
    disks, _ = await copies(three_nodes, ("disks", "n2"), ("last-state", "n1"))
    await recover(three_nodes, disks)
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n2", 9)

    await three_nodes.run("POST", "/kvorum/nodes/n1/leftovers", {"last-state": 100})
    await until(lambda: not roles(three_nodes))


async def test_the_primary_is_claimed_wherever_its_configuration_lies(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    await power(three_nodes, "stop")
    disk = three_nodes.config(100).disks["scsi0"].file
    await mv(three_nodes, "n2")
    with pytest.raises(KvorumError, match="newest data of VM 100"):
        await three_nodes.run("DELETE", f"/nodes/n1/storage/local/content/{disk}")
    await mv(three_nodes, "n1")
    assert three_nodes.read(100) == 8


@pytest.mark.parametrize("way", ["HA", "by hand"])
async def test_a_failover_to_an_older_replica_keeps_the_newer_one(three_nodes: ThreeNodes, way: str) -> None:
    await replicated(three_nodes)
    await three_nodes.replicate(100, "n3", 1)
    if way == "HA":
        await three_nodes.manage(100)
        rule = {"rule": "two", "type": "node-affinity", "resources": "vm:100", "nodes": "n1,n2", "strict": 1}
        await three_nodes.call("POST", "/cluster/ha/rules", rule)
    await three_nodes["n1"].kill()
    if way == "by hand":
        await three_nodes.take_over("n2")
        await power(three_nodes, "start")
    await until(lambda: three_nodes.runs_on(100) == "n2")
    await three_nodes.write(100, 9)
    await three_nodes.run_replication(100, 1)
    replica, state = await copies(three_nodes, ("replica", "n3"), ("last-state", "n3"))
    assert (await content(three_nodes, replica), await content(three_nodes, state, 901)) == (9, 8)
    listed = {
        "primary": "n2",
        "n1 last-state": Role.KEPT,
        "n3 100-1": Role.REPLICA,
        "n3 last-state": Role.KEPT,
    }
    await until(lambda: roles(three_nodes) == listed)


async def test_a_failover_to_the_newest_replica_makes_no_last_state_of_an_older_one(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.replicate(100, "n3", 1)
    await three_nodes.run_replication(100)
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
    await three_nodes.run_replication(100, 1)
    await copies(three_nodes, ("replica", "n3"))


async def test_one_commit_moves_the_primary_the_configuration_and_all_jobs(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    await three_nodes.replicate(100, "n3", 1)
    store, version = three_nodes.store, three_nodes.store.version
    await three_nodes.write(100, 9)
    await three_nodes.run_replication(100)
    assert not [r for r in await store.history(primary.path(100)) if r.version > version], "a routine run"
    await three_nodes.run(
        "POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1, "with-local-disks": 1}
    )
    assert store.read("replication.cfg").version == store.read("nodes/n2/qemu-server/100.conf").version
    assert {id: (job.source, job.target) for id, job in jobs(store).items()} == {
        "100-0": ("n2", "n1"), "100-1": ("n2", "n3"),
    }  # fmt: skip
    assert roles(three_nodes) == {"primary": "n2", "n1 100-0": Role.REPLICA, "n3 100-1": Role.REPLICA}


@pytest.mark.parametrize("late", ["begin", "open", "complete"])
async def test_a_late_call_of_an_earlier_epoch_is_refused(three_nodes: ThreeNodes, late: str) -> None:
    async def delayed(sender: Sender, job: Any, method: str, **parameters: object) -> object:
        if method == late:
            await primary.begin(three_nodes.store, 100, primary.Promotion("n3", "", by="n3"))
        return await call(sender, job, method, **parameters)

    await replicated(three_nodes)
    call = Sender.call
    with pytest.MonkeyPatch.context() as patch, pytest.raises(KvorumError, match="has begun to move"):
        patch.setattr(Sender, "call", delayed)
        await three_nodes.run_replication(100)
    await three_nodes.run_replication(100)


async def test_a_guest_that_is_off_on_an_online_node_starts_from_its_replica_and_keeps_its_disks(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    (replica,) = await copies(three_nodes, ("replica", "n2"))
    with pytest.raises(KvorumError, match="is running on node 'n1'"):
        await recover(three_nodes, replica, **OFF)
    await power(three_nodes, "stop")
    await recover(three_nodes, replica)
    (state,) = await copies(three_nodes, ("last-state", "n1"))
    assert (three_nodes.runs_on(100), three_nodes.read(100), await content(three_nodes, state)) == (
        "n2",
        7,
        8,
    )


async def test_a_start_on_the_primary_cancels_a_promotion_whose_commit_is_on_its_way(
    three_nodes: ThreeNodes,
) -> None:
    async def after_a_start(*arguments: Any) -> None:
        await power(three_nodes, "start")
        await commit(*arguments)

    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await power(three_nodes, "stop")
    (replica,), commit = await copies(three_nodes, ("replica", "n2")), promotion.commit
    three_nodes.patch.setattr(promotion, "commit", after_a_start)
    with pytest.raises(KvorumError, match="another operation has used VM 100's disks"):
        await recover(three_nodes, replica)
    assert (three_nodes.node_of(100), three_nodes.runs_on(100), three_nodes.read(100)) == ("n1", "n1", 8)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    await three_nodes.run_replication(100)
    (replica,) = await copies(three_nodes, ("replica", "n2"))
    assert await content(three_nodes, replica) == 8


async def test_disks_that_the_store_has_forgotten_are_a_copy_that_can_be_cloned_and_started(
    three_nodes: ThreeNodes,
) -> None:
    """The store returns to its state before a failover, as it does when the other node is adopted."""
    await replicated(three_nodes)
    store = three_nodes.store
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    paths = ("replication.cfg", "nodes/n1/qemu-server/100.conf", primary.path(100), disk_ids.path(100))
    earlier = [Write(path, store.read(path).data) for path in paths]
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
    await power(three_nodes, "start")
    await three_nodes.write(100, 9)
    await three_nodes["n2"].kill()
    three_nodes.set_online("n1", True)
    await store.transact([Delete("nodes/n2/qemu-server/100.conf"), *earlier])
    await asyncio.gather(three_nodes["n1"].boot(), three_nodes["n2"].boot())
    (disks,) = await copies(three_nodes, ("last-state", "n2"))
    assert await content(three_nodes, disks) == 9
    await recover(three_nodes, disks)
    (state,) = await copies(three_nodes, ("last-state", "n1"))
    assert (three_nodes.read(100), await content(three_nodes, state, 901)) == (9, 8)


async def test_a_restore_away_from_the_primary_makes_a_new_one_and_keeps_the_other_copies(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    await three_nodes.write(100, 9)
    (backup,) = await three_nodes.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
    await three_nodes["n1"].kill()
    await mv(three_nodes, "n3")
    await three_nodes.run("POST", "/nodes/n3/qemu", {"vmid": 100, "force": 1, "archive": backup["volid"]})
    files = [three_nodes.store.read(path) for path in ("nodes/n3/qemu-server/100.conf", primary.path(100))]
    assert len({file.version for file in files}) == 1, "a crash must not part the new disks from their role"
    await power(three_nodes, "start")
    await three_nodes.run_replication(100)
    await three_nodes["n1"].boot()
    rows = await copies(three_nodes, ("last-state", "n1"), ("last-state", "n2"), kind="last-state")
    found = [await content(three_nodes, row, 900 + number) for number, row in enumerate(rows)]
    assert (three_nodes.read(100), found) == (8, [9, 7])


async def test_a_guest_without_local_disks_takes_its_primary_along(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    await power(three_nodes, "stop")
    await three_nodes.run(
        "POST", "/nodes/n1/qemu/100/move_disk", {"disk": "scsi0", "storage": "shared", "delete": 1}
    )
    await mv(three_nodes, "n3")
    await three_nodes.call("PUT", "/nodes/n3/qemu/100/config", {"scsi1": LOCAL})
    await power(three_nodes, "start")
    assert (roles(three_nodes)["primary"], three_nodes.read(100)) == ("n3", 8)


async def test_a_start_does_not_go_back_in_time_while_the_node_of_the_primary_is_online(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await power(three_nodes, "stop")
    image = three_nodes.image("n1", three_nodes.config(100).disks["scsi0"].volume)
    image.rename(three_nodes.root / "unmounted")
    await mv(three_nodes, "n2")
    with pytest.raises(KvorumError, match="without its present disks"):
        await power(three_nodes, "start")
    (three_nodes.root / "unmounted").rename(image)
    await mv(three_nodes, "n1")
    assert three_nodes.read(100) == 8


async def test_volumes_with_the_names_of_the_disks_do_not_start_before_the_first_run_either(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    job = {"id": "100-0", "type": "local", "target": "n2", "disable": 1}
    await three_nodes.call("POST", "/cluster/replication", job)
    stray = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "10M"}
    await three_nodes.call("POST", "/nodes/n2/storage/local/content", stray)
    await mv(three_nodes, "n2")
    with pytest.raises(KvorumError, match="Node 'n1' has the VM's disks"):
        await power(three_nodes, "start")


async def test_a_replica_whose_removal_has_failed_still_saves_its_guest(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    with three_nodes["n2"].service(Receiver).replicas.holding("100-0", "a clone"):
        await three_nodes.call("DELETE", "/cluster/replication/100-0")
        await until(lambda: roles(three_nodes)["n2 100-0"] is Role.DOOMED)
        await three_nodes["n1"].kill()
        await reconcile(three_nodes)
    await three_nodes.take_over("n2")
    await until(lambda: not jobs(three_nodes.store))
    assert three_nodes.read(100) == 7


async def test_a_replica_may_be_the_last_copy_while_the_node_of_the_primary_does_not_answer(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.call("DELETE", "/cluster/replication/100-0", {"keep": 1})
    three_nodes["n1"].service(Inventory).holding = AsyncMock(side_effect=KvorumError("it hangs"))
    with pytest.raises(KvorumError, match="node 'n1', which does not answer"):
        await three_nodes.run("DELETE", "/kvorum/copies/100", {"copy": "100-0", "node": "n2"})


async def test_a_doubt_outlasts_a_store_that_goes_back_and_the_deletion_of_the_job(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    store, earlier = three_nodes.store, three_nodes.store.read(primary.path(100))
    await primary.doubt(store, 100)
    await three_nodes["n1"].service(CopyKeeper).tenures.note(100)
    await store.write(earlier.path, earlier.data)
    await until(lambda: primary.stored(store, 100).find("n2", "100-0").is_doubted)
    await three_nodes.call("DELETE", "/cluster/replication/100-0")
    (state,) = await copies(three_nodes, ("last-state", "n2"))
    assert await content(three_nodes, state) == 7
