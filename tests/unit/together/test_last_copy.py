"""Tests that no command removes the last copy of a guest, and that a guest can start from any copy."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from typing import Any

import pytest
from three_nodes import DEADLINE_S, Task, ThreeNodes, until

from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests import GuestManager, config_path, disk_ids
from kvorum.guests.migration.source import Migration
from kvorum.ha import reports
from kvorum.replication import clone, failover, off_nodes
from kvorum.replication.copies import ReplicaCopies
from kvorum.replication.freshness_reader import ERRORS_KEY
from kvorum.replication.inventory import Inventory
from kvorum.replication.jobs import FILE, jobs
from kvorum.replication.last_state import LastStates
from kvorum.replication.runner import Runner
from kvorum.replication.survey import Survey
from kvorum.replication.switch import Switch
from kvorum.replication.target import Receiver
from kvorum.storage import Storages
from kvorum.store import Delete, Rename
from kvorum.store.memory import MemoryStore

LOCAL = "local:0.01,format=qcow2"
OFF = {"source-is-off": 1}


async def power(cluster: ThreeNodes, action: str) -> Task:
    return await cluster.run("POST", f"{cluster.vm(100)}/status/{action}")


async def replicated(cluster: ThreeNodes, **disks: str) -> None:
    """VM 100 runs on n1, and has written 8. Its replica on n2 has 7."""
    await cluster.create(100, scsi0=LOCAL, **disks)
    await power(cluster, "start")
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)


async def mv(cluster: ThreeNodes, node: str) -> None:
    """Move the configuration by hand, and let each node's runner react."""
    await cluster.store.transact([Rename(config_path(cluster.node_of(100), 100), config_path(node, 100))])
    await reconcile(cluster)


async def reconcile(cluster: ThreeNodes) -> None:
    for node in cluster.nodes.values():
        if node.is_up:
            await node.service(Runner)._reconcile()


async def copies(cluster: ThreeNodes, *expected: tuple[str, str]) -> list[Any]:
    """Wait until VM 100 has copies of these kinds on these nodes, the newest first. Returns their rows."""
    found = None
    try:
        async with asyncio.timeout(DEADLINE_S):
            while True:
                rows = [row for row in await cluster.call("GET", "/kvorum/copies/100") if "copy" in row]
                if (found := tuple((row["kind"], row["node"]) for row in rows)) == expected:
                    return rows
                await asyncio.sleep(0.1)
    except TimeoutError:
        pytest.fail(f"the copies are {found}")


async def recover(cluster: ThreeNodes, row: Any, **options: object) -> Task:
    path = f"/kvorum/nodes/{row['node']}/copies/100/recover"
    return await cluster.run("POST", path, {"copy": row["copy"], **options})


async def advice(cluster: ThreeNodes, node: str) -> str:
    return "\n".join(row["why"] for row in await cluster.call("GET", f"/kvorum/nodes/{node}/leftovers"))


async def until_advised(cluster: ThreeNodes, node: str, text: str) -> None:
    """Wait for ``text`` in a node's leftovers. They leave out a guest while an operation works on it."""
    async with asyncio.timeout(DEADLINE_S):
        while text not in await advice(cluster, node):
            await asyncio.sleep(0.1)


async def test_a_moved_configuration_keeps_every_copy_and_starts_once_its_old_node_is_off(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    for node in ("n3", "n2"):
        await mv(three_nodes, node)
        with pytest.raises(
            KvorumError, match=r"(?s)running on node 'n1'.*replica on node 'n2', which is \d+"
        ):
            await power(three_nodes, "start")
        with pytest.raises(KvorumError, match="may be its last copy"):
            await three_nodes.call("DELETE", "/cluster/replication/100-0")
        assert len(three_nodes["n2"].images()) == 1 and jobs(three_nodes.store)["100-0"].source == "n1"
    (row,) = await copies(three_nodes, ("replica", "n2"))
    with pytest.raises(KvorumError, match="would then run twice"):
        await recover(three_nodes, row)
    await three_nodes.call("POST", "/kvorum/cluster/ha/fence-confirm", {"node": "n1"})
    assert "uses the replica on node 'n2', which is" in (await power(three_nodes, "start")).log
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n2", 7)
    await three_nodes["n1"].boot()
    await until(lambda: not three_nodes.store.names(off_nodes.FOLDER))


async def test_a_guest_that_was_moved_from_an_online_node_gets_its_newer_disks_back(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})  # or the stop starts a run
    await power(three_nodes, "stop")
    take_over = "/kvorum/nodes/n2/replicas/100-0/take-over"
    with pytest.raises(KvorumError, match="qm migrate 100 n2"):
        await three_nodes.run("POST", take_over, OFF)
    await three_nodes.call("POST", "/access/users", {"userid": "ann@pve"})
    await three_nodes.call("POST", "/access/roles", {"roleid": "Mover", "privs": "VM.Replicate,VM.Migrate"})
    await three_nodes.call("PUT", "/access/acl", {"path": "/vms/100", "users": "ann@pve", "roles": "Mover"})
    with pytest.raises(PermissionDenied, match=r"VM\.Snapshot\.Rollback"):
        await three_nodes.run("POST", take_over, OFF, user="ann@pve")
    await mv(three_nodes, "n2")
    disks, replica = await copies(three_nodes, ("disks", "n1"), ("replica", "n2"))
    both = (
        rf"(?s)on node 'n1': pvesr recover 100 disks\n.*on node 'n2': pvesr recover 100 {replica['copy']}\n"
    )
    with pytest.raises(KvorumError, match=both):
        await power(three_nodes, "start")
    await until_advised(three_nodes, "n1", "pvesr recover 100 disks")
    await recover(three_nodes, disks)
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n1", 8)
    await copies(three_nodes, ("replica", "n2"))


async def test_a_guest_starts_from_the_last_state_of_its_returned_node_when_its_new_node_is_lost_too(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    await three_nodes.manage(100)
    await three_nodes.write(100, 8)
    await three_nodes["n1"].kill()
    await until(lambda: three_nodes.runs_on(100) == "n2")
    await three_nodes.write(100, 9)
    await three_nodes["n2"].kill()
    await three_nodes["n1"].boot()
    (state,) = await copies(three_nodes, ("last-state", "n1"))

    def waits() -> str:
        return str([report.waiting for report in reports.crm_reports(three_nodes["n1"].store).values()])

    await until(lambda: "pvesr recover" in waits())
    with pytest.raises(KvorumError, match="pvesr copies 100"):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    why = await advice(three_nodes, "n1")
    assert f"pvesr recover 100 {state['copy']}" in why and "cleanup" not in why
    with pytest.raises(KvorumError, match="may be its last copy"):
        await three_nodes.run("POST", "/kvorum/nodes/n1/leftovers", {"last-state": 100})
    await three_nodes.run(
        "POST", "/kvorum/nodes/n1/replicas/100-0/clone", {"newid": 900, "point": state["copy"]}
    )
    assert three_nodes.read(900) == 8
    await recover(three_nodes, state)  # HA has fenced n2, so nobody needs to confirm that
    await until(lambda: three_nodes.runs_on(100) == "n1")
    assert three_nodes.read(100) == 8
    await three_nodes["n2"].boot()
    await three_nodes.run_replication(100)
    state = next(row for row in await three_nodes.call("GET", "/kvorum/copies/100") if "last" in row["kind"])
    await three_nodes.run(
        "POST", "/kvorum/nodes/n2/replicas/100-0/clone", {"newid": 901, "point": state["copy"]}
    )
    assert three_nodes.read(901) == 9


async def test_an_older_restore_point_leaves_the_newer_copies_and_the_unreplicated_disk(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes, scsi1=f"{LOCAL},replicate=0")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"points": 2})
    await three_nodes.run_replication(100)
    await three_nodes.replicate(100, "n3", 1)
    excluded = three_nodes.config(100).disks["scsi1"].file
    await three_nodes["n1"].kill()
    *_, oldest = await copies(three_nodes, ("replica", "n3"), ("replica", "n2"), ("restore-point", "n2"))
    assert oldest["lacks"] == "scsi1"
    task = await recover(three_nodes, oldest, **OFF)
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n2", 7)
    assert "job 100-1 is disabled" in task.log and jobs(three_nodes.store)["100-1"].disabled
    record = failover.read(three_nodes.store, 100)
    assert record is not None and record.lost_s > 0
    await reconcile(three_nodes)
    _, newer, _ = await copies(three_nodes, ("replica", "n3"), ("replica", "n2"), ("restore-point", "n2"))
    await until_advised(three_nodes, "n2", f"pvesr remove-replica {newer['job']}")

    # A guest that has its disks keeps them as unused disks.
    await power(three_nodes, "stop")
    await recover(three_nodes, newer)
    assert three_nodes.read(100) == 8 and len(three_nodes.config(100).unused) == 1

    await three_nodes["n1"].boot()
    await three_nodes.run_replication(100)
    await until(lambda: failover.read(three_nodes.store, 100) is None)
    for options in ({"last-state": 100}, {"orphans": 1}):
        await three_nodes.run("POST", "/kvorum/nodes/n1/leftovers", options)
    await until_advised(three_nodes, "n1", excluded)
    why = await advice(three_nodes, "n1")
    assert f"'{excluded}' belongs to VM 100" in why and "migrate the VM to this node" in why
    await three_nodes.run(
        "POST", "/nodes/n2/qemu/100/migrate", {"target": "n1", "online": 1, "with-local-disks": 1}
    )
    await until(lambda: three_nodes.runs_on(100) == "n1")
    await until_advised(three_nodes, "n1", f"'{excluded}' belongs to VM 100, which does not name it")


async def test_a_replica_outlives_its_job_its_guest_and_a_new_guest_with_that_id(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.store.write(FILE, "local: 100-0\n\ttarget n2\n\tsource n1\n\tremove_job full\n")
    await reconcile(three_nodes)
    await three_nodes.store.transact([Delete(FILE), Delete(config_path("n1", 100))])  # as delnode does
    await until_advised(three_nodes, "n2", "pvesr clone 100-0 NEWID")
    with pytest.raises(KvorumError, match="--force 1"):
        await three_nodes.call("DELETE", "/kvorum/nodes/n2/replicas/100-0")
    replicas = three_nodes["n2"].service(Receiver).replicas
    await until(lambda: replicas.all()[0].abandoned)
    await three_nodes.create(100, "n3", scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    _, earlier = await copies(three_nodes, ("replica", "n2"), ("replica", "n2"))
    with pytest.raises(KvorumError, match="another VM that had the id 100"):
        await recover(three_nodes, earlier, **OFF)
    await three_nodes.run("POST", f"/kvorum/nodes/n2/replicas/{earlier['job']}/clone", {"newid": 900})
    assert three_nodes.read(900) == 7
    await three_nodes.call("DELETE", f"/kvorum/nodes/n2/replicas/{earlier['job']}", {"force": 1})
    assert len(three_nodes["n2"].images()) == 2, "the new replica and the clone"


async def test_ha_starts_a_guest_whose_configuration_was_moved_only_after_it_has_fenced_the_old_node(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.manage(100)
    await three_nodes["n1"].kill()
    await mv(three_nodes, "n2")
    await until(lambda: three_nodes.runs_on(100) == "n2")
    assert off_nodes.read(three_nodes.store, "n1") == off_nodes.Off(guests=frozenset({100}))
    assert three_nodes.read(100) == 7
    assert off_nodes.may_run(three_nodes.store, 101) == ["n1"], "HA knows nothing of other guests"
    await three_nodes.call("POST", "/kvorum/cluster/ha/fence-confirm", {"node": "n1"})
    await until(lambda: not off_nodes.may_run(three_nodes.store, 101))


async def test_a_configuration_that_is_moved_back_does_not_start_from_the_last_state_unasked(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", OFF)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await three_nodes["n1"].boot()
    await copies(three_nodes, ("last-state", "n1"))
    await mv(three_nodes, "n1")  # the last state has the name that the configuration gives the disk
    path, text = config_path("n1", 100), three_nodes.config(100).document.render()
    await three_nodes.store.write(path, text.replace("scsi0", "virtio0"))
    with pytest.raises(KvorumError, match=r"without its present disks \(virtio0\)"):
        await power(three_nodes, "start")
    await three_nodes.store.write(path, text)
    with pytest.raises(KvorumError, match=r"(?s)Node 'n2' has the VM's disks.*the last state on node 'n1'"):
        await power(three_nodes, "start")
    _, state = await copies(three_nodes, ("disks", "n2"), ("last-state", "n1"))
    assert "on node 'n2' has newer data, and stays" in (await recover(three_nodes, state)).log
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n1", 8)
    await copies(three_nodes, ("last-state", "n2"))


async def test_a_recovery_that_fails_leaves_no_volume_that_passes_for_the_guests_disk(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*arguments: object, **options: object) -> None:
        raise KvorumError("no space left")

    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"points": 2})
    await three_nodes.run_replication(100)
    disk, images = three_nodes.config(100).disks["scsi0"].file, three_nodes["n2"].images()
    await three_nodes["n1"].kill()
    await mv(three_nodes, "n2")
    _, older = await copies(three_nodes, ("replica", "n2"), ("restore-point", "n2"))
    with monkeypatch.context() as patch, pytest.raises(KvorumError, match="no space left"):
        patch.setattr(clone, "convert", fail)
        await recover(three_nodes, older, **OFF)
    await reconcile(three_nodes)
    assert three_nodes["n2"].images() == images
    await recover(three_nodes, older, **OFF)
    assert (three_nodes.read(100), three_nodes.config(100).disks["scsi0"].file) == (7, disk)


async def test_a_stray_volume_with_the_name_of_a_disk_does_not_cost_the_replica_of_a_lost_node(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    stray = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "10M"}  # as a migration may leave
    await three_nodes.call("POST", "/nodes/n2/storage/local/content", stray)
    await mv(three_nodes, "n2")
    (replica,) = await copies(three_nodes, ("replica", "n2"))
    await recover(three_nodes, replica, **OFF)
    assert three_nodes.read(100) == 7


async def test_the_removal_of_a_new_guests_job_leaves_the_replica_of_an_earlier_guest(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.store.transact([Delete(FILE), Delete(config_path("n1", 100))])  # as delnode does
    await until(lambda: three_nodes["n2"].service(Receiver).replicas.all()[0].abandoned)
    await three_nodes.create(100, "n3", scsi0=LOCAL)
    job = {"id": "100-0", "type": "local", "target": "n2", "disable": 1}
    await three_nodes.call("POST", "/cluster/replication", job)
    await three_nodes.call("DELETE", "/cluster/replication/100-0")
    await until(lambda: not jobs(three_nodes.store))
    assert len(three_nodes["n2"].images()) == 1 and "pvesr clone" in await advice(three_nodes, "n2")


async def test_a_take_over_gives_up_if_the_guests_node_returns_before_the_commit(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    replicas = three_nodes["n2"].service(Receiver).replicas
    roll_back = replicas.roll_back_volume

    async def slowly(*arguments: Any) -> None:
        await roll_back(*arguments)
        await three_nodes["n1"].boot()
        await power(three_nodes, "start")

    monkeypatch.setattr(replicas, "roll_back_volume", slowly)
    with pytest.raises(KvorumError, match="node 'n1' has come back"):
        await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", OFF)
    assert (three_nodes.node_of(100), three_nodes.runs_on(100), three_nodes.read(100)) == ("n1", "n1", 8)


async def test_the_clean_up_of_an_arrived_replica_leaves_the_snapshots_that_a_switch_has_kept(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def crash(*arguments: object) -> bool:
        raise KvorumError("interrupted")

    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"points": 2})
    await three_nodes.run_replication(100)
    await three_nodes["n1"].kill()
    job, (replica, _) = (
        jobs(three_nodes.store)["100-0"],
        await copies(three_nodes, ("replica", "n2"), ("restore-point", "n2")),
    )
    with monkeypatch.context() as patch:
        patch.setattr(Switch, "release_replica", crash)
        with pytest.raises(KvorumError, match="interrupted"):
            await recover(three_nodes, replica, **OFF)
        await three_nodes["n2"].service(Runner)._on_arrived(job)  # it has read the job before the commit
    earlier = three_nodes.config(100).text("parent")
    await three_nodes.run("POST", f"/nodes/n2/qemu/100/snapshot/{earlier}/rollback")
    assert three_nodes.read(100) == 7


async def test_a_start_does_not_fail_because_another_node_deletes_the_same_record(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store = MemoryStore("n1")
    await store.write(off_nodes.path("n1"), "{}")
    transact = store.transact

    async def after_another_node(*arguments: Any, **options: Any) -> int:
        monkeypatch.undo()
        await transact([Delete(off_nodes.path("n1"))])
        return await transact(*arguments, **options)

    monkeypatch.setattr(store, "transact", after_another_node)
    await off_nodes.forget(store, ["n1"])
    assert not store.names(off_nodes.FOLDER)


async def test_a_last_state_stays_usable_when_its_node_fails_a_second_time(three_nodes: ThreeNodes) -> None:
    """The guest returns to the volume that has the first last state, and that volume is renamed again."""
    await replicated(three_nodes)
    for byte, lost, target in ((9, "n1", "n2"), (10, "n2", "n1"), (11, "n1", "n2")):
        await three_nodes.write(100, byte)
        await three_nodes[lost].kill()
        await three_nodes.run("POST", f"/kvorum/nodes/{target}/replicas/100-0/take-over", OFF)
        await power(three_nodes, "start")
        await three_nodes[lost].boot()
        await three_nodes[target].service(Runner).run("100-0", print, announced=True)
        await until(lambda: failover.read(three_nodes.store, 100) is None)
    rows = await three_nodes.call("GET", "/kvorum/copies/100")
    states = [row["copy"] for row in rows if (row["kind"], row["node"]) == ("last-state", "n1")]
    for newid, state, byte in zip((900, 901), states, (11, 9), strict=True):
        await three_nodes.run(
            "POST", "/kvorum/nodes/n1/replicas/100-0/clone", {"newid": newid, "point": state}
        )
        assert three_nodes.read(newid) == byte


async def test_a_last_state_is_removed_while_another_job_replicates_into_its_volume(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", OFF)
    await three_nodes["n1"].boot()
    await three_nodes["n2"].service(Runner).run("100-0", print, announced=True)
    await until(lambda: failover.read(three_nodes.store, 100) is None)
    await three_nodes.replicate(100, "n3", 1)
    for target in ("n1", "n3"):
        await three_nodes.run("POST", f"{three_nodes.vm(100)}/migrate", {"target": target})
        await reconcile(three_nodes)
    assert jobs(three_nodes.store)["100-1"].target == "n1"
    await power(three_nodes, "start")
    await three_nodes.write(100, 9)
    await three_nodes.run_replication(100, 1)  # its volumes stay open for the next run
    await three_nodes.run("POST", "/kvorum/nodes/n1/leftovers", {"last-state": 100})
    assert "last state" not in await advice(three_nodes, "n1")
    await three_nodes.run_replication(100, 1)


async def migrate(cluster: ThreeNodes, target: str) -> None:
    await cluster.run(
        "POST", f"{cluster.vm(100)}/migrate", {"target": target, "online": 1, "with-local-disks": 1}
    )


async def lost_after_arrival(cluster: ThreeNodes, node: str, *, with_memory: bool = False) -> None:
    """VM 100 migrates from n1 with 8, and writes 9. Its new node fails before it has updated the job."""

    async def too_late(job: object) -> None:
        raise KvorumError("the power fails before the clean-up")

    await replicated(cluster)
    if with_memory:
        await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "awake"})
        memory = {"vmid": 100, "filename": "vm-100-state-awake.raw", "size": "1M"}
        volume = await cluster.call("POST", "/nodes/n1/storage/local/content", memory)
        text = cluster.config(100).document.render()  # Debian 12's QEMU can't save memory
        await cluster.store.write(
            config_path("n1", 100), text.replace("[awake]\n", f"[awake]\nvmstate: {volume}\n")
        )
    cluster[node].service(Runner)._on_arrived = too_late
    await migrate(cluster, node)
    await cluster.write(100, 9)
    await cluster[node].kill()


async def last_state_on_n2(cluster: ThreeNodes) -> int:
    (state,) = [row for row in await cluster.call("GET", "/kvorum/copies/100") if "last" in row["kind"]]
    await cluster.run("POST", "/kvorum/nodes/n2/replicas/100-0/clone", {"newid": 900, "point": state["copy"]})
    return cluster.read(900)


@pytest.mark.parametrize("first", ["run", "watch", "hand-over"])
async def test_a_node_that_fails_just_after_a_guest_has_arrived_keeps_its_last_state(
    three_nodes: ThreeNodes, first: str
) -> None:
    """The node still lists the guest's disk as its replica. ``first`` is what notices that."""
    await lost_after_arrival(three_nodes, "n2")
    await three_nodes.run("POST", "/kvorum/nodes/n1/replicas/100-0/take-over", OFF)
    await power(three_nodes, "start")
    if first == "watch":
        await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    elif first == "hand-over":
        await three_nodes.call("DELETE", "/cluster/replication/100-0", {"force": 1})
    await three_nodes["n2"].boot()
    if first == "hand-over":
        await until(lambda: failover.read(three_nodes.store, 100) is None)
        await three_nodes.replicate(100, "n2")
    elif first == "watch":
        replicas = three_nodes["n2"].service(Receiver).replicas
        await until(lambda: not any(replica.lent for replica in replicas.all()))
        await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    await three_nodes.run_replication(100)

    await migrate(three_nodes, "n2")
    await until(lambda: jobs(three_nodes.store)["100-0"].source == "n2")
    await three_nodes.run_replication(100)
    assert (three_nodes.read(100), await last_state_on_n2(three_nodes)) == (8, 9)


async def test_a_configuration_that_is_moved_back_just_after_an_arrival_starts_from_the_old_disks(
    three_nodes: ThreeNodes,
) -> None:
    await lost_after_arrival(three_nodes, "n2")
    await mv(three_nodes, "n1")
    with pytest.raises(KvorumError, match="without its present disks"):
        await three_nodes.run_replication(100)
    with pytest.raises(KvorumError, match=r"(?s)running on node 'n2'.*replica on node 'n1'"):
        await power(three_nodes, "start")
    await three_nodes.call("POST", "/kvorum/cluster/ha/fence-confirm", {"node": "n2"})
    assert "of its writes on node 'n2'" in (await power(three_nodes, "start")).log
    await three_nodes["n2"].boot()
    await three_nodes.run_replication(100)
    assert (three_nodes.read(100), await last_state_on_n2(three_nodes)) == (8, 9)


@pytest.mark.parametrize(("lost", "node"), [("n2", "n1"), ("n2", "n3"), ("n3", "n1")])
async def test_a_configuration_that_is_moved_just_after_an_arrival_gets_its_newest_disks_back(
    three_nodes: ThreeNodes, lost: str, node: str
) -> None:
    three_nodes.patch.setattr("kvorum.replication.target.WATCH_S", 0.2)
    await lost_after_arrival(three_nodes, lost, with_memory=lost == "n2")
    await mv(three_nodes, node)
    await three_nodes[lost].boot()
    await until(lambda: not any(each.lent for each in three_nodes[lost].service(Receiver).replicas.all()))
    with pytest.raises(KvorumError, match="without its present disks"):
        await three_nodes.run_replication(100)
    with pytest.raises(KvorumError, match=f"on node '{lost}': pvesr recover 100 disks"):
        await power(three_nodes, "start")
    await recover(three_nodes, {"node": lost, "copy": "disks"})
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == (lost, 9)
    await until(lambda: jobs(three_nodes.store)["100-0"].source == lost)
    assert "WARN" not in (await three_nodes.run_replication(100)).log, "the saved memory is still there"
    disk = three_nodes.config(100).disks["scsi0"].volume
    assert await three_nodes[lost].service(Storages).of(disk).snapshots(disk) <= {"awake"}


async def test_a_returned_node_does_not_roll_back_the_disks_that_it_still_lists_as_a_replica(
    three_nodes: ThreeNodes,
) -> None:
    """The old node is off too, so only the disks' ids tell where the newest data is."""
    three_nodes.patch.setattr(Receiver, "watch_volumes", lambda self: asyncio.Event().wait())
    await lost_after_arrival(three_nodes, "n2")
    await mv(three_nodes, "n3")
    await three_nodes["n2"].boot()
    await three_nodes["n1"].kill()
    with pytest.raises(KvorumError, match="Node 'n2' has the VM's disks, and so its newest data"):
        await power(three_nodes, "start")
    with pytest.raises(KvorumError, match="node 'n2' has no copy"):
        await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", OFF)
    await recover(three_nodes, {"node": "n2", "copy": "disks"}, **OFF)
    assert three_nodes.read(100) == 9


async def start_when_lost(cluster: ThreeNodes, node: str) -> None:
    """Let HA start VM 100 after ``node``, which has the configuration, has failed."""
    await cluster[node].kill()
    await cluster.call("PUT", "/cluster/ha/resources/vm:100", {"state": "started"})


async def moved_from_its_disks(cluster: ThreeNodes, way: str) -> tuple[str, str, int]:
    """The node with the disks of VM 100 fails and returns, and n3 gets the configuration.

    Returns that node, the node with the replica, and what the guest wrote last.
    """
    cluster.patch.setattr(Receiver, "watch_volumes", lambda self: asyncio.Event().wait())
    if way == "migrated":
        await lost_after_arrival(cluster, "n2")
        home, other, newest = "n2", "n1", 9
    else:
        await replicated(cluster)
        await cluster["n1"].kill()
        home, other, newest = "n1", "n2", 8
    await mv(cluster, "n3")
    await cluster[home].boot()
    return home, other, newest


@pytest.mark.parametrize("way", ["migrated", "created"])
async def test_ha_returns_a_guest_to_its_disks_if_the_node_with_its_configuration_fails(
    three_nodes: ThreeNodes, way: str
) -> None:
    home, other, newest = await moved_from_its_disks(three_nodes, way)
    await three_nodes.manage(100, "stopped")
    (outlook,) = [
        row for row in await three_nodes.call("GET", "/kvorum/cluster/ha/outlook") if row["node"] == "n3"
    ]
    assert [fate["target"] for fate in outlook["stopped"]] == [home]
    await start_when_lost(three_nodes, "n3")
    await until(lambda: three_nodes.runs_on(100))
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == (home, newest)
    await until(lambda: jobs(three_nodes.store)["100-0"].target == other)


@pytest.mark.parametrize("way", ["migrated", "created"])
async def test_a_failover_from_a_node_without_the_disks_keeps_them_as_a_last_state(
    three_nodes: ThreeNodes, way: str
) -> None:
    home, other, newest = await moved_from_its_disks(three_nodes, way)
    survey = await three_nodes[other].service(Inventory).survey(100)
    unanswered = replace(survey, offline={home, "n3"}, holdings={other: survey.holdings[other]})
    assert unanswered.old_node(unanswered.copies[0]) == home, "for a switch by hand"
    await three_nodes.manage(100, "stopped")
    rule = {
        "rule": "away",
        "type": "node-affinity",
        "resources": "vm:100",
        "nodes": f"n3,{other}",
        "strict": 1,
    }
    await three_nodes.call("POST", "/cluster/ha/rules", rule)
    await start_when_lost(three_nodes, "n3")
    await until(lambda: three_nodes.runs_on(100) == other)
    await three_nodes.run_replication(100)
    (state,) = [row for row in await three_nodes.call("GET", "/kvorum/copies/100") if "last" in row["kind"]]
    options = {"newid": 900, "point": state["copy"]}
    await three_nodes.run("POST", f"/kvorum/nodes/{home}/replicas/100-0/clone", options)
    assert (three_nodes.read(100), three_nodes.read(900)) == (newest - 1, newest)


async def test_a_failover_keeps_the_disks_of_a_node_that_still_runs_the_guest_until_it_has_stopped(
    three_nodes: ThreeNodes,
) -> None:
    """The guest has never migrated. Its configuration is moved from its live node to one that fails."""

    async def overlooked(*arguments: object) -> None:
        """The node's QEMU is not found, as if its daemon had not answered in time."""

    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await mv(three_nodes, "n3")
    await three_nodes["n3"].kill()
    survey = await three_nodes["n2"].service(Inventory).survey(100)
    assert survey.home == "n1"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Survey, "refusal", lambda *arguments, confirmed: "")
        patch.setattr(GuestManager, "check_not_elsewhere", overlooked)
        await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", OFF)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    with pytest.raises(KvorumError, match="VM 100 still runs on node 'n1'"):
        await three_nodes.run_replication(100)
    assert three_nodes["n1"].images() == ["vm-100-disk-0.qcow2"]


async def test_a_guest_keeps_the_disks_of_its_failover_if_its_node_fails_before_it_has_released_the_replica(
    three_nodes: ThreeNodes,
) -> None:
    async def too_late(*arguments: object) -> None:
        raise KvorumError("the power fails before the clean-up")

    three_nodes.patch.setattr("kvorum.replication.target.WATCH_S", 0.2)
    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await three_nodes["n1"].kill()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Switch, "release_replica", too_late)
        with pytest.raises(KvorumError, match="the power fails"):
            await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", OFF)
        await three_nodes["n1"].boot()
        await three_nodes["n2"].kill()
    await mv(three_nodes, "n3")
    await three_nodes["n2"].boot()
    await until(lambda: not any(each.lent for each in three_nodes["n2"].service(Receiver).replicas.all()))
    await mv(three_nodes, "n2")
    await until(lambda: not any(record.untidy for record in failover.read_all(three_nodes.store)))
    assert three_nodes["n2"].images() == ["vm-100-disk-0.qcow2"]
    await power(three_nodes, "start")
    assert three_nodes.read(100) == 7


async def test_no_operation_takes_the_old_disks_of_a_failover_for_the_present_ones(
    three_nodes: ThreeNodes,
) -> None:
    """The second job still has the old node as its source."""

    async def too_late(*arguments: object) -> None:
        """The node fails before it has updated the job."""

    await replicated(three_nodes)
    await three_nodes.replicate(100, "n3", 1)
    (point,) = await three_nodes.call("GET", "/kvorum/replication/100-1/points")
    for number in (0, 1):
        await three_nodes.call("PUT", f"/cluster/replication/100-{number}", {"disable": 1})
    three_nodes["n2"].service(Runner)._reconcile = too_late
    await three_nodes["n1"].kill()
    await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", OFF)
    await three_nodes["n1"].boot()
    await three_nodes["n2"].kill()
    await mv(three_nodes, "n1")
    for path, options in (
        ("/kvorum/nodes/n1/replication/100-1/rollback", {"point": point["point"]}),
        ("/nodes/n1/qemu/100/status/start", {}),
        ("/nodes/n1/qemu/100/migrate", {"target": "n3"}),
        ("/nodes/n1/qemu/100/move_disk", {"disk": "scsi0", "storage": "shared"}),
        ("/nodes/n1/qemu/100/clone", {"newid": 900}),
        ("/nodes/n1/qemu/100/snapshot", {"snapname": "old"}),
        ("/nodes/n1/vzdump", {"vmid": 100, "storage": "local"}),
    ):
        with pytest.raises(KvorumError, match="without its present disks"):
            await three_nodes.run("POST", path, options)
    assert not three_nodes.config(100).lock
    assert set(disk_ids.last_nodes(three_nodes.store, 100).values()) == {"n2"}


@pytest.mark.parametrize("way", ["delete", "remove-replica"])
async def test_the_removal_of_a_replica_spares_the_disks_that_it_still_lists(
    three_nodes: ThreeNodes, way: str
) -> None:
    three_nodes.patch.setattr(Receiver, "watch_volumes", lambda self: asyncio.Event().wait())
    await lost_after_arrival(three_nodes, "n2")
    await mv(three_nodes, "n1")
    removal = "local: 100-0\n\ttarget n2\n\tsource n1\n\tremove_job full\n"
    await three_nodes.store.write(FILE, removal if way == "delete" else "")
    await three_nodes["n2"].boot()
    if way == "remove-replica":
        await three_nodes.call("DELETE", "/kvorum/nodes/n2/replicas/100-0", {"force": 1})
    await until(lambda: not jobs(three_nodes.store))
    await mv(three_nodes, "n2")
    assert three_nodes["n2"].images() == ["vm-100-disk-0.qcow2"] and three_nodes.read(100) == 9


@pytest.mark.parametrize("way", ["delete", "remove-replica"])
@pytest.mark.parametrize("runs", [False, True])
async def test_a_replica_is_not_removed_while_its_guest_migrates_to_it(
    three_nodes: ThreeNodes, runs: bool, way: str
) -> None:
    async def remove_first(migration: Migration) -> None:
        await three_nodes.call("DELETE", "/cluster/replication/100-0", {"keep": int(way != "delete")})
        await reconcile(three_nodes)
        if way == "remove-replica":
            with contextlib.suppress(KvorumError):
                await three_nodes.call("DELETE", "/kvorum/nodes/n2/replicas/100-0")
        await commit(migration)

    commit = Migration._commit
    await replicated(three_nodes)
    if not runs:
        await power(three_nodes, "stop")
    three_nodes.patch.setattr(Migration, "_commit", remove_first)
    await migrate(three_nodes, "n2")
    await until(lambda: not jobs(three_nodes.store))
    assert three_nodes["n2"].images() == ["vm-100-disk-0.qcow2"] and three_nodes.read(100) == 8


async def test_a_guest_does_not_switch_to_a_restore_point_inside_its_own_disks(
    three_nodes: ThreeNodes,
) -> None:
    await lost_after_arrival(three_nodes, "n2")
    await three_nodes.call("DELETE", "/cluster/replication/100-0", {"keep": 1})
    await three_nodes["n2"].boot()
    (replica,) = three_nodes["n2"].service(Receiver).replicas.all()
    with pytest.raises(KvorumError, match="pvesr clone 100-0 NEWID"):
        await recover(three_nodes, {"node": "n2", "copy": replica.newest.id})
    assert three_nodes.read(100) == 9


@pytest.mark.parametrize(("method", "options"), [("PUT", {"source": "n3"}), ("DELETE", {"keep": 1})])
async def test_an_earlier_migration_does_not_count_where_disks_that_were_copied_by_hand_may_start(
    three_nodes: ThreeNodes, method: str, options: dict[str, object]
) -> None:
    await replicated(three_nodes)
    await migrate(three_nodes, "n2")
    await until(lambda: jobs(three_nodes.store)["100-0"].source == "n2")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await mv(three_nodes, "n3")
    volumes = [three_nodes.config(100).disks["scsi0"].file]
    assert failover.home(three_nodes.store, 100, volumes) == "n2"
    await three_nodes.call(method, "/cluster/replication/100-0", options)
    assert failover.home(three_nodes.store, 100, volumes) == ""


async def test_disks_keep_their_names_if_their_configuration_returns_while_their_node_looks_at_them(
    three_nodes: ThreeNodes,
) -> None:
    async def never(*arguments: object) -> None:
        await asyncio.Event().wait()

    three_nodes.patch.setattr(Receiver, "watch_volumes", never)
    three_nodes.patch.setattr(Runner, "_reconcile", never)
    await lost_after_arrival(three_nodes, "n2")
    store, away, back = three_nodes.store, config_path("n3", 100), config_path("n2", 100)
    await store.transact([Rename(back, away)])
    await three_nodes["n2"].boot()
    receiver = three_nodes["n2"].service(Receiver)
    (replica,) = receiver.replicas.all()
    async with receiver.exclusive("100-0"):
        looking = asyncio.create_task(receiver._give_up_if_left(replica))
        await asyncio.sleep(0)
        await store.transact([Rename(away, back)])
    await looking
    assert three_nodes["n2"].images() == ["vm-100-disk-0.qcow2"]


async def test_the_disks_that_a_migration_has_left_behind_are_used_only_on_request(
    three_nodes: ThreeNodes,
) -> None:
    await lost_after_arrival(three_nodes, "n2")
    await mv(three_nodes, "n1")
    old_disk = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "10M"}
    await three_nodes.call("POST", "/nodes/n1/storage/local/content", old_disk)  # as if it had stayed
    with pytest.raises(KvorumError, match="without its present disks"):
        await three_nodes.run_replication(100)
    with pytest.raises(KvorumError, match="without its present disks"):
        await migrate(three_nodes, "n3")
    with pytest.raises(KvorumError, match="pvesr update 100-0 --source n1"):
        await power(three_nodes, "start")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"source": "n1"})
    await power(three_nodes, "start")
    assert three_nodes.runs_on(100) == "n1"


@pytest.mark.parametrize("way", ["failover", "migration"])
async def test_two_jobs_keep_two_targets_if_a_guest_leaves_just_after_its_arrival(
    three_nodes: ThreeNodes, way: str
) -> None:
    async def too_late() -> None:
        """Only a run on n2 would update the jobs."""

    await replicated(three_nodes)
    await three_nodes.replicate(100, "n3", 1)
    three_nodes["n2"].service(Runner)._reconcile = too_late
    await three_nodes.call("PUT", "/cluster/replication/100-1", {"disable": int(way == "failover")})
    await migrate(three_nodes, "n2")
    if way == "failover":
        await three_nodes["n2"].kill()
        await three_nodes.run("POST", "/kvorum/nodes/n3/replicas/100-1/take-over", OFF)
        await three_nodes["n2"].boot()
    else:
        await migrate(three_nodes, "n3")
    await until(lambda: {job.source for job in jobs(three_nodes.store).values()} == {"n3"})
    assert {id: job.target for id, job in jobs(three_nodes.store).items()} == {"100-0": "n1", "100-1": "n2"}
    for number in (0, 1):
        await three_nodes.call("PUT", f"/cluster/replication/100-{number}", {"disable": 0})
        await three_nodes.run_replication(100, number)
    rows = await three_nodes.call("GET", "/kvorum/copies/100")
    assert sorted((row["node"], row["job"]) for row in rows if row["kind"] == "replica") == [
        ("n1", "100-0"), ("n2", "100-1"),
    ]  # fmt: skip


async def test_a_guest_that_migrates_back_at_once_uses_the_replica_of_its_old_disks(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    runner, has_begun = three_nodes["n2"].service(Runner), asyncio.Event()
    reconcile, renew = runner._reconcile, ReplicaCopies.renew

    async def late() -> None:
        if has_begun.is_set():
            await reconcile()

    async def noted(*arguments: Any) -> object:
        has_begun.set()
        return await renew(*arguments)

    runner._reconcile = late
    await migrate(three_nodes, "n2")
    three_nodes.patch.setattr(ReplicaCopies, "renew", noted)
    await migrate(three_nodes, "n1")
    assert three_nodes["n1"].images() == ["vm-100-disk-0.qcow2"]
    await copies(three_nodes, ("replica", "n2"))


async def test_the_saving_of_a_last_state_ends_with_its_daemon_and_is_done_again(
    three_nodes: ThreeNodes,
) -> None:
    saving: list[asyncio.Task[Any] | None] = []

    async def slow(*arguments: object) -> None:
        saving.append(asyncio.current_task())
        await asyncio.Event().wait()

    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", OFF)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LastStates, "_snapshot_and_rename", slow)
        await three_nodes["n1"].boot()
        await three_nodes.call("POST", "/nodes/n2/replication/100-0/schedule_now")
        await until(lambda: saving)
    await three_nodes["n1"].restart_daemon()
    assert saving[0].done()
    await three_nodes.run_replication(100)
    (state,) = [row for row in await three_nodes.call("GET", "/kvorum/copies/100") if "last" in row["kind"]]
    await three_nodes.run(
        "POST", "/kvorum/nodes/n1/replicas/100-0/clone", {"newid": 900, "point": state["copy"]}
    )
    assert three_nodes.read(900) == 8


async def test_a_replica_that_can_not_be_removed_is_reported_with_the_reason(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(volume: str, job: str) -> None:
        raise KvorumError("the file system is read-only")

    async def problems() -> list[str]:
        rows = await three_nodes.call("POST", "/cluster/problems", on="n2")
        return [row["message"] for row in rows if row["code"] == "replica-not-removed"]

    await replicated(three_nodes)
    with monkeypatch.context() as patch:
        patch.setattr(three_nodes["n2"].service(Receiver).replicas._volumes, "free", refuse)
        await three_nodes.call("DELETE", "/cluster/replication/100-0")
        await until(lambda: three_nodes["n1"].store.published(ERRORS_KEY))
        [row] = await three_nodes.call("GET", "/nodes/n1/replication")
        reason = "node n2 can't remove the replica of job 100-0: the file system is read-only"
        assert row["error"] == row["kvorum-trouble"] == reason
        assert await problems() == [f"N{reason[1:]}."]
    await until(lambda: not jobs(three_nodes.store))
    assert not three_nodes["n2"].images()
