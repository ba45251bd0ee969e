"""Tests failovers after which the old node has data that no claim of the replica covers."""

from __future__ import annotations

import subprocess

import pytest
from guest_copies import LOCAL, cloned
from large_disks import at_rest
from msgspec.structs import replace
from system.together.test_newer_data import fail_over
from three_nodes import ThreeNodes, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.records.freshness_reader import FreshnessReader


@pytest.mark.parametrize("cause", ["excluded", "written", "written later", "doubted"])
async def test_old_disks_with_data_of_their_own_stay(three_nodes: ThreeNodes, cause: str) -> None:
    cluster, key = three_nodes, "scsi1" if cause == "excluded" else "scsi0"
    await cluster.create(100, **{"scsi0": LOCAL, key: f"{LOCAL},replicate={int(key == 'scsi0')}"})
    await cluster.replicate(100, "n2")
    await until(lambda: cluster["n1"].service(FreshnessReader).of(100)[0].is_marked)
    image = cluster.image("n1", cluster.config(100).disks[key].volume)
    write = ["qemu-io", "-c", "write -P 9 64k 64k", str(image)]
    await fail_over(cluster, "n1", "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    if cause == "excluded":
        await cluster.call("PUT", f"{cluster.vm(100)}/config", {key: LOCAL})
    if cause in ("excluded", "written"):
        subprocess.run(write, check=True, capture_output=True)
    await cluster["n1"].boot()
    await cluster["n1"].service(LastStates).secure(100)
    if cause == "written later":
        subprocess.run(write, check=True, capture_output=True)
    if cause == "doubted":
        tracker = cluster["n1"].service(GuestManager).starter.tracker
        await tracker.edit(100, lambda record: replace(record, doubt="it has gone back"))
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    await cluster.run_replication(100)
    await at_rest(cluster)
    [state] = await cluster["n1"].service(LastStates).of(100)
    await cloned(cluster, {"copy": state.snapshot}, 101)
    assert cluster.read(101, key) == (0 if cause == "doubted" else 9)
