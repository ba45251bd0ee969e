"""Tests what pvedaemon does by itself while HA has paused a guest, and after a takeover of that guest."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from outages import PAUSE, Network, network_fixture  # noqa: F401
from sync_world import JOB, World
from three_nodes import NAMES, ThreeNodes, until

from kvorum.backup.jobs.watch import last_backups
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle import disk_probe
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.records import primary
from kvorum.replication.records.config import jobs

VM = "/nodes/n1/qemu/100"
DISK = "local:0.01,format=qcow2"


def pause(network: Network, *names: str) -> None:
    network.cut(*names)
    network.freeze()


async def until_run_has_ended(cluster: ThreeNodes, node: str) -> None:
    await cluster.wait(await cluster.call("POST", f"/kvorum/nodes/{node}/replication/{JOB}/run"))


async def test_the_journal_does_not_advise_to_stop_a_paused_guest(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    await network.cluster.create(100, start=1)
    guest = network.cluster["n1"].service(GuestManager).require_qemu(100)
    network.freeze()
    guest.mark_unresponsive()
    assert guest.hang == f"VM 100 is {PAUSE}" and "qm stop" not in caplog.text
    network.thaw()
    assert "qm stop" in guest.unresponsive_message


async def test_a_paused_vm_gets_no_command_that_it_would_carry_out_later(network: Network) -> None:
    await network.cluster.create(100, agent=1, serial0="socket", start=1)
    network.freeze()
    network.moments.clear()
    for verb, path, parameters in (
        ("PUT", f"{VM}/sendkey", {"key": "ctrl-alt-delete"}),
        ("POST", f"{VM}/monitor", {"command": "system_reset"}),
        ("POST", f"{VM}/agent/shutdown", {}),
        ("POST", f"{VM}/agent/exec", {"command": ["true"]}),
        ("GET", f"{VM}/agent/info", {}),
        *(("POST", f"{VM}/{console}proxy", {}) for console in ("vnc", "term", "spice")),
        *(("GET", f"/kvorum{VM}/{picture}", {}) for picture in ("screenshot", "preview")),
    ):
        with pytest.raises(KvorumError, match=f"VM 100 is {PAUSE}"):
            await network.cluster.call(verb, path, parameters)
    assert not {"send-key", "human-monitor-command", "guest-shutdown", "screendump"} & set(network.moments)
    network.thaw()
    await network.cluster.call("PUT", f"{VM}/sendkey", {"key": "a"})


@pytest.mark.parametrize("error", ["", "Input/output error"])
async def test_a_disk_that_is_silent_during_the_pause_has_not_failed(
    network: Network, monkeypatch: pytest.MonkeyPatch, error: str
) -> None:
    """A storage on the network may count as local. The outage or the mute then holds the probe's read."""

    def read_error(path: Path) -> str:
        answers.wait()
        return error

    await network.cluster.create(100, scsi0=DISK, start=1)
    failures, answers = network.cluster["n1"].service(DiskFailures), threading.Event()
    monkeypatch.setattr(disk_probe, "HANG_S", 0.0)
    monkeypatch.setattr(disk_probe, "read_error", read_error)
    network.freeze()
    stall = asyncio.create_task(failures.stall(100))
    await asyncio.wait([stall], timeout=1.5)
    answers.set()
    assert not await stall and failures.of(100) is None
    network.thaw()
    answers.clear()
    try:
        assert "no answer" in await failures.stall(100)
    finally:
        answers.set()


@pytest.mark.parametrize("is_paused", [False, True])
async def test_a_guest_is_in_sync_again_after_an_outage(network: Network, is_paused: bool) -> None:
    world = World(network.cluster)
    async with world.witness.watching():
        await world.start()
        before = world.session
        network.cut(*NAMES)
        if is_paused:
            network.freeze()
        world.signal_server(9)  # the connection does not outlast the outage
        network.heal()
        await until(lambda: world.session != before or is_paused)
        await until_run_has_ended(network.cluster, "n1")
        network.thaw()
        await world.in_sync(after=before)
        await world.assert_equal_disks()
        assert network.cluster["n1"].service(DiskFailures).of(100) is None


async def test_a_guest_that_arrives_in_a_paused_qemu_keeps_its_memory(network: Network) -> None:
    cluster = network.cluster
    await cluster.create(100, scsi0=DISK, start=1)
    network.at("write 2", lambda: network.freeze("n2"))
    parameters = {"target": "n2", "online": 1, "with-local-disks": 1}
    task = asyncio.create_task(cluster.wait(await cluster.call("POST", f"{VM}/migrate", parameters)))
    await until(lambda: cluster.node_of(100) == "n2")
    arrived = network.frozen
    await asyncio.wait([task], timeout=2)
    network.thaw()
    assert (await task).status == "OK"
    assert (
        cluster["n2"].service(GuestManager).require_running(100) is arrived and cluster.runs_on(100) == "n2"
    )


async def test_a_guest_runs_on_its_target_as_soon_as_the_quorum_is_back(network: Network) -> None:
    async def lose_quorum(*arguments: Any, **options: Any) -> int:
        if cluster.node_of(100) == "n2" and not lost.is_set():
            network.cut(*NAMES)
            lost.set()
        return await transact(*arguments, **options)

    async def no_call(*_: object) -> None:
        await lost.wait()
        raise KvorumError("can't reach node 'n2'")

    cluster, lost = network.cluster, asyncio.Event()
    await cluster.create(100, scsi0=DISK, start=1)
    transact = cluster["n2"].store.transact
    cluster.patch.setattr(cluster["n2"].store, "transact", lose_quorum)
    cluster.patch.setattr("kvorum.guests.operations.migration.handover.TargetNode.resume", no_call)
    parameters = {"target": "n2", "online": 1, "with-local-disks": 1}
    await cluster.wait(await cluster.call("POST", f"{VM}/migrate", parameters))
    network.heal()
    async with asyncio.timeout(30):  # the next regular attempt comes after a minute
        await until(lambda: cluster.runs_on(100) == "n2" and not cluster["n1"].images())


@pytest.mark.parametrize("moment", ["", "block-export-add", "complete"])
async def test_after_a_takeover_the_old_node_keeps_its_disks_and_gets_the_replica(
    network: Network, moment: str
) -> None:
    """With a ``moment``, a run of the old primary is under way."""
    cluster = network.cluster
    await cluster.create(100, scsi0=DISK, start=1)
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    if moment:
        network.at(moment, lambda: pause(network, "n1"))
        await cluster.call("POST", f"/kvorum/nodes/n1/replication/{JOB}/run")
        await until(lambda: network.has_struck)
    else:
        pause(network, "n1")
    await cluster.take_over("n2", on="n2")
    await cluster.run("POST", "/nodes/n2/qemu/100/status/start", on="n2")
    assert cluster.read(100) == 7
    await cluster.write(100, 9)

    network.heal()
    run = asyncio.create_task(cluster.run_replication(100))
    await asyncio.wait([run], timeout=2)
    assert not await cluster["n1"].service(LastStates).of(100), "the old guest still has its disks open"
    await network.kill()
    await run
    assert (jobs(cluster.store)[JOB].target, primary.node_of(cluster.store, 100)) == ("n1", "n2")
    assert cluster.read(100) == 9 and not cluster["n1"].service(GuestManager).crashes.current(100)
    rows = await cluster.call("GET", "/kvorum/copies/100")
    contents = {}
    for newid, row in enumerate((row for row in rows if row["node"] == "n1"), 900):
        await cluster.clone_copy(row, newid)
        contents[row["origin"] == "job"] = cluster.read(newid)
    assert contents == {True: 9, False: 8}


async def test_after_a_takeover_in_sync_the_old_node_becomes_the_replica(network: Network) -> None:
    cluster, world = network.cluster, World(network.cluster)
    await world.create()
    await world.add_job()
    await world.operate("POST", "status/start")
    await until(lambda: world.session)
    before = world.session
    pause(network, "n1")
    await cluster.take_over("n2", on="n2")
    await cluster.run("POST", "/nodes/n2/qemu/100/status/start", on="n2")
    network.heal()
    run = asyncio.create_task(until_run_has_ended(cluster, "n2"))
    await asyncio.wait([run], timeout=2)
    await network.kill()
    await run
    await until(lambda: world.session not in ("", before))
    await world.assert_equal_disks()
    assert (world.state.node, primary.node_of(cluster.store, 100)) == ("n1", "n2")


@pytest.mark.parametrize("succeeds", [True, False])
async def test_a_backup_from_before_a_takeover_does_not_outrank_a_newer_one(
    network: Network, succeeds: bool
) -> None:
    async def late(backups: GuestBackups, *arguments: Any) -> Any:
        result = await back_up(backups, *arguments)
        if network.frozen is None:
            pause(network, "n1")
            await returned.wait()
            if not succeeds:
                raise KvorumError("the VM stopped while its disks were being read")
        return result

    cluster, back_up, returned = network.cluster, GuestBackups.back_up, asyncio.Event()
    await cluster.create(100, scsi0=DISK, start=1)
    await cluster.replicate(100, "n2")
    cluster.patch.setattr(GuestBackups, "back_up", late)
    backup = {"vmid": 100, "storage": "shared", "prune-backups": "keep-last=1", "job-id": "nightly"}
    old = await cluster.call("POST", "/nodes/n1/vzdump", backup)
    await until(lambda: network.frozen)
    await cluster.take_over("n2", on="n2")
    for _ in range(2):
        await cluster.run("POST", "/nodes/n2/vzdump", backup, on="n2")
    state, newest = last_backups(cluster.store)[100], max(cluster.root.glob("shared/dump/*.vma.zst"))
    network.heal()
    returned.set()
    await cluster.wait(old)
    assert replace(last_backups(cluster.store)[100], jobs=state.jobs) == state and newest.exists()


async def test_a_migration_in_sync_that_an_outage_interrupts_ends_in_sync(network: Network) -> None:
    cluster, world = network.cluster, World(network.cluster)
    async with world.witness.watching():
        await world.start()
        network.at("migrate", lambda: pause(network, *NAMES))
        parameters = {"target": "n2", "online": 1, "with-local-disks": 1}
        task = asyncio.create_task(cluster.wait(await cluster.call("POST", f"{VM}/migrate", parameters)))
        await until(lambda: network.has_struck)
        await asyncio.wait([task], timeout=3)
        network.heal()
        network.thaw()
        assert not (await task).succeeded
        await until(lambda: not (cluster.config(100).lock or cluster["n2"].service(GuestManager).vm(100)))
        await world.in_sync()
        await world.assert_equal_disks()
        await cluster.run("POST", f"{VM}/migrate", parameters)
