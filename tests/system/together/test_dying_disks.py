"""Tests that a guest whose local disk fails goes on from its replica, by HA or by one command."""

from __future__ import annotations

import asyncio
import os
import resource
import signal
from typing import Any

import pytest
from guest_copies import OFF, copies, power
from sync_world import JOB, World, world_fixture  # noqa: F401
from three_nodes import DEADLINE_S, TaskFailed, ThreeNodes, until
from way_back import go_back

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.timeline import listing
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.model import Status
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status.reports import crm_reports
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.point_snapshots import UNDO_NOTE


def fail_writes(cluster: ThreeNodes) -> None:
    pid = cluster["n1"].service(GuestManager).require_qemu(100).process.pid
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (1, resource.RLIM_INFINITY))
    os.kill(pid, signal.SIGXFSZ)  # as the kernel does if QEMU's main thread writes


async def problem(cluster: ThreeNodes, code: str = "guest-disk-failed") -> dict[str, Any]:
    async with asyncio.timeout(DEADLINE_S):
        while True:
            for row in await cluster.call("POST", "/cluster/problems"):
                if row["code"] == code:
                    return dict(row)
            await asyncio.sleep(0.5)


def ha_entry(cluster: ThreeNodes) -> Status:
    return read_status(cluster.store).resources["vm:100"]


async def start_asynchronous(world: World, storage: str = "local") -> None:
    await world.create(storage)
    await power(world.cluster, "start")
    await world.witness.sees_writes("n1")
    await world.cluster.replicate(100, "n2")


async def test_a_replica_stays_in_sync_after_a_local_error_and_ha_fails_over_to_it(world: World) -> None:
    cluster = world.cluster
    await world.start()
    session = world.session
    fail_writes(cluster)
    assert (await problem(cluster))["values"]["seconds"] == 0
    await cluster["n1"].restart_daemon()
    with pytest.raises(TaskFailed, match="so its replica stays as it is"):
        await cluster.run_replication(100)
    assert world.session == session
    await cluster.call("POST", "/cluster/ha/resources", {"sid": "vm:100"})
    await world.witness.sees_writes("n2")


async def test_an_older_replica_takes_one_command_that_names_the_loss(world: World) -> None:
    cluster = world.cluster
    await start_asynchronous(world)
    await cluster.manage(100)
    fail_writes(cluster)
    remedy = (await problem(cluster))["remedy"]
    assert "lose up to" in remedy and remedy.endswith(f"pvesr recover 100 {JOB}")
    await until(lambda: any("vm:100" in each.waiting for each in crm_reports(cluster["n1"].store).values()))
    assert cluster.runs_on(100) == "n1"
    task = await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": JOB})
    assert "lacks up to" in task.log and cluster.runs_on(100) == "n2"
    await until(lambda: (entry := ha_entry(cluster)).running and entry.node == "n2")
    assert ha_entry(cluster).avoided_nodes == ("n1",), "no rule may lead back to the failed disk"


@pytest.mark.parametrize("is_in_sync", [False, True])
async def test_going_back_takes_a_guest_away_from_its_failed_disk(world: World, is_in_sync: bool) -> None:
    cluster = world.cluster
    await (world.start() if is_in_sync else start_asynchronous(world))
    fail_writes(cluster)
    await problem(cluster)
    timeline = await cluster.call("GET", "/kvorum/guests/100/timeline")
    assert "A disk on n1 has failed" in listing(timeline, Presentation())
    text, task = await go_back(cluster, timeline["entries"][0]["id"])
    assert "It will be on n2" in text and "is stopped at once.\nIt runs afterwards" in text
    assert ("was in sync" in task.log, cluster.runs_on(100)) == (is_in_sync, "n2")


async def test_a_guest_whose_disk_has_shrunk_fails_over_at_its_start(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=raw", start=1)
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    await power(cluster, "stop")
    os.truncate(cluster.image("n1", cluster.config(100).disks["scsi0"].volume), 64 << 10)
    with pytest.raises(TaskFailed, match=r"has shrunk from .* to 64K.*qm rescan.*pvesr recover"):
        await power(cluster, "start")
    await cluster.call("POST", "/cluster/ha/resources", {"sid": "vm:100", "max_restart": 0})
    await until(lambda: cluster.runs_on(100) == "n2")
    assert cluster.read(100) == 7


async def test_a_qcow2_image_without_its_last_data_never_reaches_the_replica(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=qcow2", start=1)
    await cluster.write(100, 7)
    await power(cluster, "stop")
    await cluster.replicate(100, "n2")
    backup = {"vmid": 100, "storage": "local", "prune-backups": "keep-last=1"}
    await cluster.run("POST", "/nodes/n1/vzdump", backup)
    sound = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    image = cluster.image("n1", cluster.config(100).disks["scsi0"].volume)
    os.truncate(image, 320 << 10)  # the header and the tables stay
    for operation in (cluster.run_replication, lambda _: power(cluster, "start")):
        with pytest.raises(TaskFailed, match=f"has lost its end.*pvesr recover 100 {JOB}"):
            await operation(100)
    task = await cluster.wait(await cluster.call("POST", "/nodes/n1/vzdump", backup))
    assert task.status == "job errors" and "has lost its end" in task.log
    assert await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"}) == sound
    await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": JOB})
    assert (cluster.runs_on(100), cluster.read(100)) == ("n2", 7)


async def test_a_start_warns_of_an_image_without_its_end_and_a_move_mends_it(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=qcow2", start=1)
    await cluster.write(100, 7)
    await power(cluster, "stop")
    os.truncate(cluster.image("n1", cluster.config(100).disks["scsi0"].volume), 320 << 10)
    start = await cluster.wait(await cluster.call("POST", f"{cluster.vm(100)}/status/start"))
    assert "WARN: scsi0: volume" in start.log and "has lost its end" in start.log
    await power(cluster, "stop")
    await cluster.run(
        "POST", f"{cluster.vm(100)}/move_disk", {"disk": "scsi0", "storage": "local", "format": "raw"}
    )
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})


async def test_a_snapshot_from_before_a_resize_is_no_shrunk_disk(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await cluster.replicate(100, "n2")
    point, *_ = await cluster.replicas(JOB)
    await cluster.run("POST", f"/kvorum/nodes/n1/replication/{JOB}/rollback", {"point": point["copy"]})
    await cluster.run("PUT", f"{cluster.vm(100)}/resize", {"disk": "scsi0", "size": "+4M"})
    for target in ("n2", "n1"):  # the point that undoes the rollback becomes a snapshot
        await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": target})
        await cluster.run_replication(100)
    assert UNDO_NOTE in cluster.config(100).document.render()


async def test_the_file_that_a_tpm_has_shortened_is_no_damage(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01", tpmstate0="local:1,version=v2.0")
    await cluster.replicate(100, "n2")
    state = cluster.image("n1", cluster.config(100).disks["tpmstate0"].volume)
    for _ in range(2):
        await power(cluster, "start")
        await cluster.run_replication(100)
        await power(cluster, "stop")
        os.truncate(state, min(state.stat().st_size, 64 << 10))  # as Debian 13's swtpm does by itself
    os.truncate(state, 0)
    with pytest.raises(TaskFailed, match=r"tpmstate0: .* has shrunk"):
        await power(cluster, "start")
    await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": JOB})
    assert cluster.runs_on(100) == "n2"


async def test_a_last_state_keeps_its_tpm_when_the_guest_goes_back_to_it(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=qcow2", tpmstate0="local:1,version=v2.0", start=1)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    tpm = cluster.image("n1", cluster.config(100).disks["tpmstate0"].volume)
    await cluster["n1"].kill()
    keys = tpm.read_bytes()
    await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": JOB, "start": 0, **OFF})
    await cluster["n1"].boot()
    await cluster.run_replication(100)
    (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
    for is_first in (True, False):
        await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": state["copy"], "start": 0})
        assert not is_first or cluster.config(100).disks["tpmstate0"].file.endswith(tpm.name)
        tpm = cluster.image("n1", cluster.config(100).disks["tpmstate0"].volume)
        assert tpm.read_bytes().startswith(keys)
        await power(cluster, "start")
        assert cluster.read(100) == 8
        await power(cluster, "stop")
        tpm.write_bytes(bytes(len(keys)))
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": state["copy"]})
    assert tpm.exists()


@pytest.mark.parametrize("way", ["migration", "failover", "later last state", "new disk", "linked clone"])
async def test_a_last_state_whose_disk_has_died_does_not_return_with_the_disks_name(
    three_nodes: ThreeNodes, way: str
) -> None:
    async def last_states() -> list[str]:
        rows = await cluster.call("GET", "/kvorum/copies/100")
        return [row["copy"] for row in rows if (row["kind"], row["node"]) == ("last-state", "n1")]

    cluster = three_nodes
    disk = "local:0.01,format=qcow2"
    await cluster.create(900 if way == "linked clone" else 100, scsi0=disk)
    if way == "linked clone":
        await cluster.run("POST", f"{cluster.vm(900)}/template")
        await cluster.run("POST", f"{cluster.vm(900)}/clone", {"newid": 100})
    await cluster.run("POST", f"{cluster.vm(100)}/config", {"scsi1": disk})
    await power(cluster, "start")
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    images = list(cluster.image("n1", cluster.config(100).disks["scsi1"].volume).parent.glob("*.qcow2"))
    await cluster["n1"].kill()
    await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": JOB, "start": 0, **OFF})
    await cluster.call("PUT", f"/cluster/replication/{JOB}", {"disable": 1})
    await cluster["n1"].boot()
    await cluster["n1"].service(LastStates).secure(100)
    (lost,) = await last_states()
    for image in images:
        image.unlink()
    await cluster.call("PUT", f"/cluster/replication/{JOB}", {"disable": 0})
    if is_added := way in ("new disk", "linked clone"):
        await cluster.call("PUT", f"{cluster.vm(100)}/unlink", {"idlist": "scsi0", "force": 1})
    await cluster.run_replication(100)
    if is_added or way == "migration":
        await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n1"})
    else:
        copy = JOB if way == "failover" else await cluster["n1"].service(LastStates).keep(JOB)
        await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": copy, "start": 0})
    if is_added:
        await cluster.run("POST", f"{cluster.vm(100)}/config", {"scsi2": disk})
    assert lost not in await last_states()
