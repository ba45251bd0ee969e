"""Tests that no command removes the last copy of a guest, and that a guest can start from any copy."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from guest_copies import LOCAL, OFF, advice, copies, mv, power, reconcile, recover, replicated, until_advised
from memory_store import MemoryStore
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests.model.registry import config_path
from kvorum.ha.status import reports
from kvorum.replication.copies import clone, off_nodes
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records import failover
from kvorum.replication.records.config import FILE, jobs
from kvorum.replication.records.freshness_reader import ERRORS_KEY
from kvorum.replication.transfer.target import Receiver
from kvorum.store import Delete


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
        with pytest.raises(KvorumError, match="may be all that is left of it"):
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
    await three_nodes.call("POST", "/access/users", {"userid": "ann@pve"})
    await three_nodes.call("POST", "/access/roles", {"roleid": "Mover", "privs": "VM.Replicate,VM.Migrate"})
    await three_nodes.call("PUT", "/access/acl", {"path": "/vms/100", "users": "ann@pve", "roles": "Mover"})
    with pytest.raises(PermissionDenied, match=r"VM\.Snapshot\.Rollback"):
        await three_nodes.take_over("n2", user="ann@pve")
    await mv(three_nodes, "n2")
    disks, replica = await copies(three_nodes, ("disks", "n1"), ("replica", "n2"))
    both = rf"(?s)Node 'n1' has.*pvesr recover 100 disks\n.*node 'n2'.*pvesr recover 100 {replica['copy']}\n"
    with pytest.raises(KvorumError, match=both):
        await power(three_nodes, "start")
    await until_advised(three_nodes, "n1", "qm timeline 100")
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

    await until(lambda: "qm timeline 100" in waits())
    with pytest.raises(KvorumError, match="qm timeline 100"):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    why = await advice(three_nodes, "n1")
    assert "qm timeline 100" in why and "cleanup" not in why and state["last"]
    with pytest.raises(KvorumError, match="may be all that is left of it"):
        await three_nodes.run("POST", "/kvorum/nodes/n1/leftovers", {"last-state": 100})
    await three_nodes.clone_copy(state)
    assert three_nodes.read(900) == 8
    await recover(three_nodes, state)  # HA has fenced n2, so nobody needs to confirm that
    await until(lambda: three_nodes.runs_on(100) == "n1")
    assert three_nodes.read(100) == 8
    await three_nodes["n2"].boot()
    await three_nodes.run_replication(100)
    state = next(row for row in await three_nodes.call("GET", "/kvorum/copies/100") if "last" in row["kind"])
    await three_nodes.clone_copy(state, 901)
    assert three_nodes.read(901) == 9


async def test_an_older_restore_point_leaves_the_newer_copies_and_the_unreplicated_disk(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes, scsi1=f"{LOCAL},replicate=0")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"points": 2})
    await three_nodes.run_replication(100)
    await three_nodes.replicate(100, "n3", 1)
    await three_nodes.call("PUT", "/cluster/replication/100-1", {"disable": 1})
    excluded = three_nodes.config(100).disks["scsi1"].file
    await three_nodes["n1"].kill()
    *_, oldest = await copies(three_nodes, ("replica", "n3"), ("replica", "n2"), ("restore-point", "n2"))
    assert oldest["lacks"] == "scsi1"
    task = await recover(three_nodes, oldest, **OFF)
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n2", 7)
    assert "on node 'n3', which is" in task.log and "newer data stays" in task.log
    record = failover.read(three_nodes.store, 100)
    assert record is not None and record.lost_s > 0
    await reconcile(three_nodes)
    _, newer, _ = await copies(three_nodes, ("replica", "n3"), ("replica", "n2"), ("restore-point", "n2"))
    assert newer["origin"] == "set-aside"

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
    await until_advised(three_nodes, "n2", "qm timeline 100")
    with pytest.raises(KvorumError, match="--force 1"):
        await three_nodes.run("DELETE", "/kvorum/copies/100", {"copy": "100-0", "node": "n2"})
    replicas = three_nodes["n2"].service(Receiver).replicas
    await until(lambda: replicas.all()[0].abandoned)
    await three_nodes.create(100, "n3", scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    _, earlier = await copies(three_nodes, ("replica", "n2"), ("replica", "n2"))
    with pytest.raises(KvorumError, match="another VM that had the id 100"):
        await recover(three_nodes, earlier, **OFF)
    await three_nodes.clone_copy(earlier)
    assert three_nodes.read(900) == 7
    await three_nodes.run("DELETE", "/kvorum/copies/100", {"copy": earlier["job"], "force": 1})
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
    await three_nodes.take_over("n2")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await three_nodes["n1"].boot()
    await copies(three_nodes, ("last-state", "n1"))
    await mv(three_nodes, "n1")  # the last state has the name that the configuration gives the disk
    path, text = config_path("n1", 100), three_nodes.config(100).document.render()
    await three_nodes.store.write(path, text.replace("scsi0", "virtio0"))
    with pytest.raises(KvorumError, match=r"without its present disks \(virtio0\)"):
        await power(three_nodes, "start")
    await three_nodes.store.write(path, text)
    with pytest.raises(KvorumError, match=r"(?s)Node 'n2' has the VM's disks.*the kept replica on node 'n1'"):
        await power(three_nodes, "start")
    _, state = await copies(three_nodes, ("disks", "n2"), ("last-state", "n1"))
    assert "timeline: the set of disks on node 'n2'" in (await recover(three_nodes, state)).log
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
    replica, _ = await copies(three_nodes, ("replica", "n2"), ("disks", "n2"))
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
    assert len(three_nodes["n2"].images()) == 1 and "qm timeline" in await advice(three_nodes, "n2")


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
        await three_nodes.take_over("n2")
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
    replica, earlier = await copies(three_nodes, ("replica", "n2"), ("restore-point", "n2"))
    with monkeypatch.context() as patch:
        patch.setattr(Promoter, "release_replica", crash)
        with pytest.raises(KvorumError, match="interrupted"):
            await recover(three_nodes, replica, **OFF)
    await three_nodes["n2"].service(CopyKeeper).settle(100)
    await three_nodes.run("POST", f"/nodes/n2/qemu/100/snapshot/replica-{earlier['copy']}/rollback")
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
        await three_nodes.take_over(target)
        await power(three_nodes, "start")
        await three_nodes[lost].boot()
        await three_nodes[target].service(Runner).run("100-0", print, announced=True)
        await until(lambda: failover.read(three_nodes.store, 100) is None)
    rows = await three_nodes.call("GET", "/kvorum/copies/100")
    states = [row for row in rows if (row["kind"], row["node"]) == ("last-state", "n1")]
    for newid, state, byte in zip((900, 901), states, (11, 9), strict=True):
        await three_nodes.clone_copy(state, newid)
        assert three_nodes.read(newid) == byte


async def test_a_last_state_is_removed_while_another_job_replicates_into_its_volume(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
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
    assert "copies" not in await advice(three_nodes, "n1")
    await three_nodes.run_replication(100, 1)


async def test_the_saving_of_a_last_state_ends_with_its_daemon_and_is_done_again(
    three_nodes: ThreeNodes,
) -> None:
    saving: list[asyncio.Task[Any] | None] = []

    async def slow(*arguments: object) -> None:
        saving.append(asyncio.current_task())
        await asyncio.Event().wait()

    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LastStates, "_snapshot_and_rename", slow)
        await three_nodes["n1"].boot()
        await three_nodes.call("POST", "/nodes/n2/replication/100-0/schedule_now")
        await until(lambda: saving)
    await three_nodes["n1"].restart_daemon()
    assert saving[0].done()
    await three_nodes.run_replication(100)
    (state,) = [row for row in await three_nodes.call("GET", "/kvorum/copies/100") if "last" in row["kind"]]
    await three_nodes.clone_copy(state)
    assert three_nodes.read(900) == 8


async def test_a_replica_that_can_not_be_removed_is_reported_with_the_reason(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*arguments: object) -> None:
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
