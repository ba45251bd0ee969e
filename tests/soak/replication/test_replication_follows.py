"""Tests that replication follows the VM, and that every reader gets the same state of a replica."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
from typing import Any
from unittest.mock import AsyncMock

import pytest
from three_nodes import ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.ha.manager.waits import Cause
from kvorum.ha.status.reports import crm_reports
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records import failover
from kvorum.replication.records.freshness import Freshness, Neglect, Unusable, mark_path
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.target import Receiver

LOCAL = "local:0.01,format=qcow2"


def state(cluster: ThreeNodes, node: str = "n2", vmid: int = 100) -> Freshness:
    """Returns what n3 knows about the replica on ``node``."""
    found = FreshnessReader(cluster["n3"].store).on_node(f"{vmid}-0", node)
    assert found is not None
    return found


def point_ids(cluster: ThreeNodes) -> list[str]:
    replica = cluster["n2"].service(Receiver).replicas.read("100-0")
    return [point.id for point in replica.points] if replica else []


async def status(cluster: ThreeNodes) -> Any:
    return await cluster.call("GET", "/nodes/n1/replication/100-0/status")


async def test_a_stop_a_crash_and_a_change_of_disks_each_start_a_run(three_nodes: ThreeNodes) -> None:
    cluster, vm = three_nodes, "/nodes/n1/qemu/100"
    await cluster.create(100, scsi0=LOCAL)
    await cluster.run("POST", f"{vm}/status/start")
    await cluster.write(100, 1)
    await cluster.replicate(100, "n2")
    assert state(cluster).state == "behind", "the cluster knows the point when the command ends"
    assert cluster.store.read(mark_path(100)) is None, "a run of a running VM writes nothing to the store"
    (scheduled,) = point_ids(cluster)

    await cluster.call("PUT", f"{vm}/config", {"scsi1": LOCAL})
    assert state(cluster).unusable is Unusable.LACKS_DISK
    assert "no replica of scsi1" in (await status(cluster))["error"]
    await until(lambda: state(cluster).usable)

    await cluster.write(100, 2)
    await cluster.run("POST", f"{vm}/status/stop")
    await until(lambda: state(cluster).loses_nothing)
    assert (await status(cluster))["replica_behind"] == 0
    assert (await status(cluster))["replica_time"] == int(state(cluster).at)
    assert point_ids(cluster)[:-1] == [scheduled], "the stop displaces no point that the user may want back"

    await cluster.run("POST", f"{vm}/status/start")
    assert state(cluster).state == "behind"
    await cluster.write(100, 3)
    os.kill(cluster["n1"].service(GuestManager).require_running(100).process.pid, signal.SIGKILL)
    await until(lambda: state(cluster).loses_nothing)

    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", {"point": scheduled})
    assert cluster.read(100) == 1
    await until(lambda: state(cluster).loses_nothing)
    assert point_ids(cluster)[0] == scheduled, "a rollback displaces no point"
    undo = {"point": point_ids(cluster)[1]}
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", undo)
    assert cluster.read(100) == 3, "the run after a rollback leaves the point that undoes it"
    await until(lambda: state(cluster).loses_nothing)
    await cluster["n1"].kill()
    assert state(cluster).loses_nothing


async def test_a_mark_that_a_split_cluster_brings_back_is_withdrawn_again(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL)
    await cluster.replicate(100, "n2")
    await until(lambda: state(cluster).is_marked)
    standing = cluster.store.read(mark_path(100))
    async with cluster["n1"].service(GuestManager).gate.hold(Operation(Kind.RESIZE, 100, Origin.USER)):
        await cluster.store.write(mark_path(100), standing.data)
        await until(lambda: not state(cluster).is_marked)


async def test_a_stopped_vm_is_compared_again_only_after_a_change(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, runner = three_nodes, three_nodes["n1"].service(Runner)
    await cluster.create(100, scsi0=LOCAL)
    await cluster.replicate(100, "n2")
    points, mark = point_ids(cluster), cluster.store.read(mark_path(100))
    await cluster.call("PUT", "/cluster/replication/100-0", {"schedule": "*:*:*"})
    await until(lambda: any("has everything" in line for line in runner.log("100-0")))
    assert (point_ids(cluster), cluster.store.read(mark_path(100))) == (points, mark)

    (image,) = cluster["n1"].paths.state.glob("vz/images/100/*")
    with monkeypatch.context() as patch:
        patch.setattr(
            cluster["n2"].service(Receiver), "begin", AsyncMock(side_effect=KvorumError("no space"))
        )
        subprocess.run(["qemu-io", "-c", "write -P 7 64k 64k", image], check=True, capture_output=True)
        await until(lambda: runner.status("100-0")["fail_count"])
        assert not state(cluster).loses_nothing, "the run has seen the change, although it has failed"
    runner.run_now("100-0")
    await until(lambda: point_ids(cluster) != points and state(cluster).loses_nothing)

    await cluster.call("PUT", "/cluster/replication/100-0", {"schedule": "2099-1-1"})
    points = point_ids(cluster)
    await cluster.run("PUT", "/nodes/n1/qemu/100/resize", {"disk": "scsi0", "size": "+1M"})
    assert not state(cluster).loses_nothing
    await until(lambda: point_ids(cluster) != points and state(cluster).loses_nothing)


async def test_a_run_gives_way_to_a_start_without_a_failure(three_nodes: ThreeNodes) -> None:
    cluster, runner = three_nodes, three_nodes["n1"].service(Runner)
    await cluster.create(100, scsi0=LOCAL)
    await cluster.run("POST", "/nodes/n1/qemu/100/status/start")
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"rate": 0.01})
    await cluster.write(100, 1)
    await cluster.run("POST", "/nodes/n1/qemu/100/status/stop")
    await until(lambda: any("0.1 of" in line for line in runner.log("100-0")))
    await cluster.run("POST", "/nodes/n1/qemu/100/status/start")
    await until(lambda: "pid" not in runner.status("100-0"))
    assert runner.status("100-0")["fail_count"] == 0 and not state(cluster).loses_nothing


async def test_a_new_target_gets_a_run_and_the_former_replica_can_be_removed(three_nodes: ThreeNodes) -> None:
    cluster, replica = three_nodes, {"copy": "100-0", "node": "n2"}
    await cluster.create(100, scsi0=LOCAL)
    await cluster.replicate(100, "n2")
    with pytest.raises(KvorumError, match="job '100-0' uses this replica"):
        await cluster.run("DELETE", "/kvorum/copies/100", {**replica, "force": 1})

    await cluster.store.write(
        "replication.cfg", "local: 100-0\n\ttarget n3\n\tsource n1\n\tschedule 2099-1-1\n"
    )
    assert state(cluster, "n3").unusable is Unusable.OTHER_TARGET
    await until(lambda: state(cluster, "n3").loses_nothing)
    former = state(cluster, "n2")
    assert former.neglect is Neglect.NO_JOB and "now replicates to node n3" in former.text()
    (row,) = [each for each in await cluster.call("GET", "/kvorum/copies/100") if each["node"] == "n2"]
    assert row["origin"] == "former-job"
    (leftover,) = await cluster.call("GET", "/kvorum/nodes/n2/leftovers")
    assert leftover["why"].endswith("'qm timeline 100'")

    await cluster["n3"].service(Receiver).remove("100-0")  # as when the job is deleted and created again
    await until(lambda: not state(cluster, "n3").usable)
    await until(lambda: state(cluster, "n3").loses_nothing)

    await cluster["n1"].kill()
    with pytest.raises(
        KvorumError, match=r"may be all that is left of VM 100, because .* 'n1', which is offline"
    ):
        await cluster.run("DELETE", "/kvorum/copies/100", replica)
    (leftover,) = await cluster.call("GET", "/kvorum/nodes/n2/leftovers")
    assert "delete-copy" not in leftover["why"]
    await cluster["n1"].boot()
    await cluster.run("DELETE", "/kvorum/copies/100", replica)
    assert cluster["n2"].images() == []


async def test_ha_loses_no_more_data_than_allowed(three_nodes: ThreeNodes) -> None:
    """VM 100 is off and complete, 101 is off but behind, and 102 runs with a replica that is too old."""
    cluster, resources = three_nodes, "/cluster/ha/resources"
    for vmid in (100, 101, 102):
        await cluster.create(vmid, scsi0=LOCAL)
        await cluster.replicate(vmid, "n2")
    assert await cluster.call("POST", resources, {"sid": "vm:100", "state": "stopped"}) is None
    await cluster.manage(101, "stopped")
    await cluster.call("PUT", "/cluster/replication/101-0", {"disable": 1})
    await cluster.call("PUT", "/nodes/n1/qemu/101/config", {"name": "changed"})
    await cluster.manage(102)
    await cluster.call("PUT", "/cluster/options", {"ha": "max_replica_age=0"})
    await cluster.call("PUT", f"{resources}/vm:101", {"max_replica_age": 9000})

    await cluster["n1"].kill()

    def waits() -> dict[str, str]:
        store = cluster["n2"].store
        found = (each for report in crm_reports(store).values() for each in report.waiting.items())
        return {sid: wait.sentence for sid, wait in found if wait.cause == Cause.TOO_OLD}

    await until(lambda: waits().keys() == {"vm:101", "vm:102"} and cluster.node_of(100) == "n2")
    assert (cluster.node_of(101), cluster.node_of(102)) == ("n1", "n1")
    assert "until somebody starts it" in waits()["vm:101"] and "--go-back" in waits()["vm:102"]
    record = failover.read(cluster.store, 100)
    assert record is not None and record.lost_s == 0

    await cluster.call("PUT", f"{resources}/vm:101", {"state": "started"})
    daemon = cluster["n2"].daemon
    match = daemon.router.match("PUT", f"{resources}/vm:102")
    answer = await daemon.caller.answer(match, Identity("root@pam"), [("max_replica_age", "9000")])
    assert any("job 102-0 has no further runs" in warning for warning in answer.warnings)
    await until(lambda: cluster.runs_on(101) == cluster.runs_on(102) == "n2")


async def test_a_restore_over_a_replicated_vm_starts_a_run(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL)
    await cluster.replicate(100, "n2")
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    before = state(cluster)
    assert before.loses_nothing, "a backup changes no disk"
    (backup,) = await cluster.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 100, "archive": backup["volid"], "force": 1})
    assert state(cluster).at > before.at or not state(cluster).usable
    await until(lambda: state(cluster).loses_nothing and state(cluster).at > before.at)


async def test_a_requested_run_waits_while_a_failing_job_of_its_guest_reads_the_disks(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    await three_nodes.replicate(100, "n3", 1)
    runner, sender = three_nodes["n1"].service(Runner), three_nodes["n1"].service(Sender)
    gate, send, lines = three_nodes["n1"].service(GuestManager).gate, sender.run, list[str]()
    reading, may_fail = asyncio.Event(), asyncio.Event()

    async def fail_for_n3(job, *arguments, **options):
        if job.target != "n3":
            return await send(job, *arguments, **options)
        if runner.status(job.id)["fail_count"]:
            operation = Operation(Kind.READ_DISKS, 100, Origin.REPLICATION)
            with contextlib.ExitStack() as stack:
                async with gate.hold(operation):
                    stack.enter_context(gate.job(operation, lambda reason: None))
                reading.set()
                await may_fail.wait()
        raise KvorumError("the target is full")

    monkeypatch.setattr(sender, "run", fail_for_n3)
    with pytest.raises(KvorumError, match="the target is full"):
        await runner.run("100-1", lines.append)
    runner.run_now("100-1")
    await until(reading.is_set)
    requested = asyncio.create_task(runner.run("100-0", lines.append))
    await until(lambda: requested.done() or "100-0: waiting for another job of the VM" in lines)
    may_fail.set()
    await requested


@pytest.mark.parametrize("new_target", ["", "n3"])
async def test_a_run_that_arrives_after_its_job_was_deleted_makes_no_replica(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch, new_target: str
) -> None:
    requests, begin = [], Receiver.begin

    async def noting(self: Receiver, request: Any) -> Any:
        requests.append(request)
        return await begin(self, request)

    monkeypatch.setattr(Receiver, "begin", noting)
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    await three_nodes.call("DELETE", "/cluster/replication/100-0")
    while await three_nodes.call("GET", "/cluster/replication"):
        await asyncio.sleep(0.01)
    if new_target:
        await three_nodes.replicate(100, new_target)
    with pytest.raises(KvorumError, match="job 100-0 was deleted"):
        await three_nodes["n2"].service(Receiver).begin(requests[0])
    assert not three_nodes["n2"].images()
    await three_nodes.replicate(100, "n2", 1 if new_target else 0)
