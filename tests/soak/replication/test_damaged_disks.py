"""Tests that a VM whose local disk breaks while its node is up continues from its replica."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from guest_copies import OFF, copies, power, recover
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.daemons import facts
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status.reports import crm_reports
from kvorum.replication.copies import failover_runner, failover_steps
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.records import failover
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.directory.storage import DirectoryStorage

DISK = "local:0.01,format=qcow2"


def has_replica(cluster: ThreeNodes, vmid: int, node: str) -> bool:
    states = FreshnessReader(cluster[node].store).of(vmid)
    return any(state.usable and state.node == node for state in states)


def image(cluster: ThreeNodes, vmid: int, key: str = "scsi0") -> Path:
    volume = cluster.config(vmid).disks[key].volume
    assert volume is not None
    return cluster.image(cluster.node_of(vmid), volume)


async def replicated(cluster: ThreeNodes, vmid: int, **settings: object) -> None:
    """Run a guest under HA on n1. Its replica on n2 has the byte 7, and its first disk the byte 8."""
    await cluster.create(vmid, scsi0=DISK, **settings)
    await cluster.run("POST", f"/nodes/n1/qemu/{vmid}/status/start")
    await cluster.write(vmid, 7)
    await cluster.replicate(vmid, "n2")
    await until(lambda: has_replica(cluster, vmid, "n2"))
    await cluster.manage(vmid)
    await cluster.write(vmid, 8)


def crash(cluster: ThreeNodes, vmid: int) -> None:
    cluster[cluster.node_of(vmid)].service(GuestManager).require_running(vmid).process.signal(signal.SIGKILL)


def damage(path: Path) -> bytes:
    """Overwrite an image's header, and return the image's content."""
    with path.open("r+b") as file:
        file.write(bytes(64 << 10))
    return path.read_bytes()


async def trouble(cluster: ThreeNodes, vmid: int) -> str:
    """Returns what the status says about a guest once HA has given up."""
    await until(lambda: cluster.ha_state(vmid) == "error")
    await until(lambda: any(f"vm:{vmid}" in crm.waiting for crm in crm_reports(cluster["n1"].store).values()))
    rows: list[dict[str, Any]] = await cluster.call("GET", "/cluster/ha/status/current")
    return str(next(row for row in rows if row.get("sid") == f"vm:{vmid}")["kvorum-trouble"])


async def test_a_guest_fails_over_keeps_its_disks_and_replicates_back(
    three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture
) -> None:
    """The disk of VM 100 is damaged, that of 101 is gone, and 102 has an intact, a lost and a corrupt one."""
    cluster, guests = three_nodes, (100, 101, 102)
    await asyncio.gather(
        replicated(cluster, 100), replicated(cluster, 101), replicated(cluster, 102, scsi1=DISK, scsi2=DISK)
    )
    broken = damage(image(cluster, 100))
    image(cluster, 101).unlink()
    image(cluster, 102, "scsi1").unlink()
    with image(cluster, 102, "scsi2").open("r+b") as file:
        os.pwrite(file.fileno(), b"\2", 79)  # qcow2's flag "corrupt"
    for vmid in guests:
        crash(cluster, vmid)
    await until(lambda: all(cluster.runs_on(vmid) == "n2" for vmid in guests))
    assert [cluster.read(vmid) for vmid in guests] == [7, 7, 7]
    await until(lambda: "vm:100 continues from its replica" in caplog.text)
    assert "before node n1 failed" not in caplog.text

    for vmid in guests:
        await cluster.write(vmid, 9)
        await cluster.run_replication(vmid)
    await until(lambda: all(has_replica(cluster, vmid, "n1") for vmid in guests))
    await until(lambda: not any(failover.read(cluster.store, vmid) for vmid in guests))
    states = await cluster["n1"].service(LastStates).all()
    assert {state.vmid: sorted({**state.volumes, **state.unchanged_volumes}) for state in states} == {
        100: ["scsi0"],
        102: ["scsi0", "scsi2"],
    }
    await cluster["n2"].kill()
    await until(lambda: all(cluster.runs_on(vmid) == "n1" for vmid in guests))
    assert [cluster.read(vmid) for vmid in guests] == [9, 9, 9]
    kept = {vmid: cluster["n1"].paths.state.glob(f"vz/images/{vmid}/*") for vmid in guests}
    assert broken in [path.read_bytes() for path in kept[100]]
    assert any(bytes([8]) * (64 << 10) in path.read_bytes() for path in kept[102])


async def test_without_a_failover_the_errors_name_the_replica(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replica of VM 100 is too old, the storage of 101 is inactive, and 102 is not under HA."""
    cluster, activate = three_nodes, DirectoryStorage.activate
    await asyncio.gather(*(replicated(cluster, vmid) for vmid in (100, 101, 102)))
    await cluster.call("PUT", "/cluster/ha/resources/vm:100", {"max_replica_age": 0})
    await cluster.call("PUT", "/cluster/ha/resources/vm:101", {"max_restart": 0})
    await cluster.call("DELETE", "/cluster/ha/resources/vm:102")
    for vmid in (100, 102):
        damage(image(cluster, vmid))
        crash(cluster, vmid)
    advice = r"replica on node n2 is \d+ s behind.*pvesr recover {}"
    await until(lambda: not cluster.runs_on(102))
    with pytest.raises(TaskFailed, match=f"scsi0: .* is damaged.*{advice.format(102)}"):
        await cluster.run("POST", "/nodes/n1/qemu/102/status/start")
    said = await trouble(cluster, 100)
    assert "max_replica_age allows 0 s" in said and "pvesr recover 100" in said

    async def inactive_on_n1(storage: DirectoryStorage) -> None:
        if storage.root.is_relative_to(cluster["n1"].root):
            raise StorageError("unable to activate storage 'local'")
        await activate(storage)

    monkeypatch.setattr(DirectoryStorage, "activate", inactive_on_n1)
    crash(cluster, 101)
    assert re.search(f"unable to activate.*{advice.format(101)}", await trouble(cluster, 101))
    assert [cluster.node_of(vmid) for vmid in (100, 101, 102)] == ["n1"] * 3 and cluster.read(101) == 8


async def test_a_guest_fails_over_to_a_node_in_maintenance(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await replicated(cluster, 100)
    await cluster.call("POST", "/kvorum/cluster/ha/maintenance", {"node": "n2", "enable": 1})
    await until(lambda: read_status(cluster.store).nodes["n2"] == "maintenance")
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100) == "n2")
    assert cluster.read(100) == 7


async def test_an_undone_failover_is_not_repeated_and_the_named_remedy_works(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes
    for module, name in ((failover_runner, "PAUSE_S"), (failover_steps, "FIRST_PAUSE_S")):
        monkeypatch.setattr(module, name, 0.05)

    async def fail(*_: object, **__: object) -> None:
        raise StorageError("a test")

    await replicated(cluster, 100)
    broken = damage(image(cluster, 100))
    with monkeypatch.context() as patch:
        patch.setattr(Promoter, "run", fail)
        crash(cluster, 100)
        assert "did not start from its replica on n2" in await trouble(cluster, 100)
    await until(lambda: has_replica(cluster, 100, "n2"))
    assert (cluster.ha_state(100), cluster.node_of(100), cluster.config(100).lock) == ("error", "n1", None)
    rows = await cluster.call("GET", "/kvorum/copies/100")
    await recover(cluster, next(row for row in rows if row["node"] == "n2"))
    await until(lambda: cluster.runs_on(100) == "n2")
    assert cluster.read(100) == 7
    assert broken in [path.read_bytes() for path in cluster["n1"].paths.state.glob("vz/images/100/*")]


async def test_an_earlier_last_state_in_a_damaged_disk_can_be_deleted(three_nodes: ThreeNodes) -> None:
    """The damaged image is a last state as a whole, and has the snapshot of an earlier one."""
    cluster = three_nodes
    await cluster.create(100, scsi0=DISK)
    await power(cluster, "start")
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    await cluster["n1"].kill()
    await recover(cluster, *await copies(cluster, ("replica", "n2")), **OFF)
    await cluster["n1"].boot()
    await cluster.write(100, 9)
    await cluster.run_replication(100)
    await until(lambda: failover.read(cluster.store, 100) is None)
    await power(cluster, "stop")
    await cluster.run("POST", "/nodes/n2/qemu/100/migrate", {"target": "n1", "with-local-disks": 1})
    await cluster.run_replication(100)
    path = image(cluster, 100)
    broken = damage(path)
    await recover(cluster, *await copies(cluster, ("replica", "n2"), kind="replica"))
    whole, earlier = await copies(cluster, ("last-state", "n1"), ("last-state", "n1"), kind="last-state")
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": earlier["copy"]})
    assert path.read_bytes() == broken
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": whole["copy"]})
    await copies(cluster, kind="last-state")
    assert cluster.read(100) == 9


async def test_a_replica_does_not_age_while_the_guest_waits_with_a_damaged_disk(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, resource = three_nodes, "/cluster/ha/resources/vm:100"
    await replicated(cluster, 100)
    await cluster.call("PUT", resource, {"max_relocate": 0, "max_replica_age": 600})
    damage(image(cluster, 100))
    crash(cluster, 100)
    await trouble(cluster, 100)
    monkeypatch.setattr(facts, "time", SimpleNamespace(time=lambda: time.time() + 3600))
    await cluster.call("PUT", resource, {"max_relocate": 1})
    record = await until(lambda: failover.read(cluster.store, 100))  # n1 runs, and soon clears it away
    await until(lambda: cluster.runs_on(100) == "n2")
    assert cluster.read(100) == 7 and record.lost_s < 600
