"""Tests that a failover finishes or is undone, and leaves no lock, record or stray volume behind."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from typing import Any

import pytest
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.leftovers import Leftovers
from kvorum.guests.operations.migration.source import Migration
from kvorum.ha.status.reports import crm_reports
from kvorum.replication.copies import failover_runner, failover_steps
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.records import failover
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.record import Failover
from kvorum.storage import Storages
from kvorum.store import Delete, Rename, Write

DISK = "local:0.01,format=qcow2"


def has_replica(cluster: ThreeNodes, vmid: int, node: str) -> bool:
    states = FreshnessReader(cluster[node].store).of(vmid)
    return any(state.usable and state.node == node for state in states)


async def protected(cluster: ThreeNodes, vmid: int, *targets: str, **settings: object) -> None:
    """Create a guest under HA on n1. The last of the ``targets`` has its newest replica."""
    await cluster.create(vmid, **{"scsi0": DISK, **settings})
    for number, target in enumerate(targets):
        await cluster.replicate(vmid, target, number)
    await until(lambda: all(has_replica(cluster, vmid, target) for target in targets))
    await cluster.manage(vmid)


def images(cluster: ThreeNodes, node: str, vmid: int) -> list[Path]:
    return sorted(cluster[node].paths.state.glob(f"vz/images/{vmid}/*"))


async def ha_row(cluster: ThreeNodes, vmid: int) -> dict[str, Any]:
    rows = await cluster.call("GET", "/cluster/ha/status/current")
    return next(row for row in rows if row.get("sid") == f"vm:{vmid}")


def waits_for(cluster: ThreeNodes, vmid: int) -> str:
    reports = crm_reports(cluster["n2"].store).values()
    return "".join(wait.sentence for report in reports if (wait := report.waiting.get(f"vm:{vmid}")))


async def test_an_unusable_replica_gives_way_to_the_next_one_or_to_the_source(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = three_nodes
    for module, name in ((failover_runner, "PAUSE_S"), (failover_steps, "FIRST_PAUSE_S")):
        monkeypatch.setattr(module, name, 0.05)
    await asyncio.gather(
        protected(cluster, 100, "n3", "n2"), protected(cluster, 101, "n2"), protected(cluster, 102, "n2")
    )
    await cluster.run_replication(100, 1)
    await cluster.write(101, 7)
    use_replica = Promoter.run
    (gone,), (damaged,), (away,) = (images(cluster, "n2", vmid) for vmid in (100, 101, 102))
    faults = {
        100: gone.unlink,
        101: lambda: damaged.write_bytes(b"QFI\xfb" + bytes(500)),
        102: lambda: away.rename(cluster.root / "away"),
    }

    async def after_fault(promoter: Promoter, *arguments: Any, **options: Any) -> Failover:
        record = arguments[2]
        if record.target == "n2" and record.vmid in faults:
            faults.pop(record.vmid)()
        return await use_replica(promoter, *arguments, **options)

    monkeypatch.setattr(Promoter, "run", after_fault)
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100) == "n3")
    assert (await ha_row(cluster, 100))["kvorum-failover"]["node"] == "n1"

    await until(lambda: all("could not start" in waits_for(cluster, vmid) for vmid in (101, 102)))
    row = await ha_row(cluster, 101)
    assert "could not start VM 101 from its replica" in row["kvorum-trouble"] and "kvorum-failover" not in row
    assert (cluster.node_of(101), cluster.config(101).lock) == ("n1", None)
    assert failover.read(cluster.store, 101) is None

    (cluster.root / "away").rename(away)
    await until(lambda: cluster.runs_on(102) == "n2")
    await cluster["n1"].boot()
    await until(lambda: cluster.runs_on(101) == "n1")
    assert cluster.read(101) == 7
    assert caplog.text.count("vm:101 is recovered from n1 to n2") == 1, "a damaged replica is tried once"
    assert "vm:101 is handed back to n1" in caplog.text and "vm:101 continues" not in caplog.text
    assert "vm:100 continues from its replica on n3" in caplog.text
    assert "vm:100 continues from its replica on n2" not in caplog.text


async def test_a_pending_failover_survives_a_restart_and_ends_with_its_guest(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """VM 100 is moved back by hand, 101 is replaced, 102 leaves HA, and 103 loses its job afterwards."""
    cluster, store, guests = three_nodes, three_nodes.store, (100, 101, 102, 103)
    await asyncio.gather(*(protected(cluster, vmid, "n2") for vmid in guests))
    monkeypatch.setattr(failover_runner, "TIDY_AFTER_S", 0.0)
    (old_disk,) = images(cluster, "n1", 103)

    async def hang(*_: object, **__: object) -> None:
        await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        patch.setattr("kvorum.replication.copies.promotion.commit", hang)
        await cluster["n1"].kill()
        await until(lambda: all(failover.pending(store, vmid) for vmid in guests))
        assert "kvorum-failover" not in await ha_row(cluster, 100)
        for vmid in (100, 101, 102):
            await cluster.call("DELETE", f"/cluster/ha/resources/vm:{vmid}")
        await store.transact([Rename(config_path("n2", 100), config_path("n1", 100))])
        await store.transact([Delete(config_path("n2", 101)), Write.of(config_path("n3", 101), "cores: 2\n")])
        assert not failover.pending(store, 100) and not failover.pending(store, 101)
        await cluster["n2"]._stop_daemon()
    await cluster["n2"]._start_daemon()
    await until(lambda: cluster.runs_on(103) == "n2" and not cluster.config(102).lock)
    assert cluster.node_of(102) == "n2" and not cluster.runs_on(102)

    await cluster.call("DELETE", "/cluster/replication/103-0", {"keep": 1})
    await until(lambda: "103-0" not in jobs(store))
    await cluster["n2"].service(failover_runner.Failovers).finisher.finish(None)
    assert failover.read(store, 103) is not None, "it protects the old disk on n1"
    await cluster["n1"].boot()
    await until(lambda: not any(failover.read(store, vmid) for vmid in (100, 101, 103)))
    assert not cluster.config(100).lock
    await cluster.run_replication(100)
    with pytest.raises(KvorumError, match="kept replica of scsi0 of VM 103"):
        await cluster.run("DELETE", f"/nodes/n1/storage/local/content/local:103/{old_disk.name}")
    await cluster.run_replication(102)
    await until(lambda: not failover.read_all(store))


async def test_only_ha_starts_a_guest_whose_source_dies_during_its_migration(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The even guests have sent no memory yet, and the odd ones all of it."""
    cluster, held = three_nodes, set[int]()
    with_replica, without_replica, shared = (100, 101), (102, 103), (104, 105)
    guests = (*with_replica, *without_replica, *shared)

    def holding(name: str, parity: int) -> None:
        step = getattr(Migration, name)

        async def hold(migration: Migration) -> None:
            if (vmid := migration._options.vmid) % 2 != parity:
                await step(migration)
                return
            held.add(vmid)
            await until(lambda: not cluster["n1"].store.alive)
            raise KvorumError("the node is off")

        monkeypatch.setattr(Migration, name, hold)

    async def prepare(vmid: int) -> None:
        if vmid in shared:
            await protected(cluster, vmid, scsi0="shared:0.01")
            return
        await protected(cluster, vmid, "n2")
        await cluster.write(vmid, 5)
        await cluster.run_replication(vmid)
        if vmid in without_replica:
            await cluster.call("PUT", f"/cluster/replication/{vmid}-0", {"disable": 1})
            await cluster.write(vmid, 6)

    holding("_send", 0)
    holding("_commit", 1)
    await asyncio.gather(*map(prepare, guests))
    rule = {"rule": "only", "type": "node-affinity", "nodes": "n1,n2", "strict": 1}
    await cluster.call("POST", "/cluster/ha/rules", {**rule, "resources": "vm:104,vm:105"})
    for vmid in guests:
        await cluster.call("POST", f"/cluster/ha/resources/vm:{vmid}/migrate", {"node": "n2"})
    await until(lambda: held == {*guests})
    manager = cluster["n2"].service(GuestManager)
    waiting = {guest.process.pid for guest in manager.all_running()}
    assert len(waiting) == len(guests)

    await cluster["n1"].kill()
    await until(lambda: all(cluster.runs_on(vmid) == "n2" for vmid in guests))
    assert waiting.isdisjoint(guest.process.pid for guest in manager.all_running())
    starts = await cluster.tasks("n2", "qmstart")
    assert [task.succeeded for task in starts] == [True] * len(guests), [task.log for task in starts]
    for vmid in (*with_replica, *without_replica):
        assert cluster.read(vmid) == 5 and len(images(cluster, "n2", vmid)) == 1
    assert not list(cluster["n2"].paths.state.glob("incoming/*"))


async def test_the_configuration_and_the_volumes_agree_after_a_switch(three_nodes: ThreeNodes) -> None:
    cluster, shared = three_nodes, three_nodes.root / "shared/images/100"
    cluster.patch.setattr("kvorum.replication.records.carried.wanted", lambda *_: {})  # sends no snapshot
    await cluster.create(100, scsi0=DISK, scsi1="shared:0.01,format=qcow2", scsi2=DISK)
    await cluster.call("PUT", "/nodes/n1/qemu/100/config", {"delete": "scsi2"})
    unused = str(cluster.config(100).unused["unused0"].volume)
    await cluster.run("POST", "/nodes/n1/qemu/100/snapshot", {"snapname": "before"})
    memory = await cluster["n1"].service(Storages).get("shared").allocate(100, 4096, "raw")
    text = cluster.config(100).document.render().replace("[before]\n", f"[before]\nvmstate: {memory}\n")
    await cluster.store.write(config_path("n1", 100), text)
    await cluster.create(101, scsi0=DISK)
    await cluster.run("POST", "/nodes/n1/qemu/101/template")
    for vmid in (100, 101):
        await cluster.replicate(vmid, "n2")
    await cluster["n1"].kill()
    for vmid in (100, 101):
        await cluster.take_over("n2", f"{vmid}-0")

    (image,) = shared.iterdir()  # the snapshot's memory is gone
    assert not subprocess.run(["qemu-img", "snapshot", "-l", image], check=True, capture_output=True).stdout
    await cluster.run("POST", "/nodes/n2/qemu/100/snapshot", {"snapname": "before"})
    await cluster.run("POST", "/nodes/n2/qemu/101/clone", {"newid": 102, "full": 0})

    await cluster["n1"].boot()
    await cluster.run_replication(100)
    await until(lambda: failover.read(cluster.store, 100) is None)
    kept = {item.volume: item.kind for item in await cluster["n1"].service(Leftovers).find()}
    assert kept[unused] == "unnamed", "removing the last state must not delete the only copy"


async def test_snapshots_from_before_a_failover_stay_with_the_last_state_and_go_with_it(
    three_nodes: ThreeNodes,
) -> None:
    cluster, snapshot = three_nodes, ("POST", "/nodes/n1/qemu/100/snapshot", {"snapname": "before"})
    cluster.patch.setattr("kvorum.replication.jobs.following.QUIET_S", 3600)
    await cluster.create(100, scsi0=DISK)
    await cluster.replicate(100, "n2")
    await cluster.run(*snapshot)
    await cluster["n1"].kill()
    await cluster.take_over("n2")
    await cluster["n1"].boot()
    await cluster.run_replication(100)
    await cluster.run("POST", "/nodes/n2/qemu/100/migrate", {"target": "n1"})
    await until(lambda: not cluster["n1"].service(GuestManager).gate.busy(100))

    for _ in range(2):  # the first refusal must not delete the old snapshot
        with pytest.raises(KvorumError, match="'qm timeline 100' lists it as a kept replica"):
            await cluster.run(*snapshot)
    await cluster["n1"].service(LastStates).remove(100, DaemonLog())
    await cluster.run(*snapshot)
