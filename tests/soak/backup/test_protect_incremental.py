"""Tests "Protect" with incremental backups, on real daemons and with real restic."""

from __future__ import annotations

import os

import pytest
from restic_repository import needs_restic
from three_nodes import ThreeNodes

PATH = "/kvorum/cluster/protect"
MIB = 1 << 20
SURVEY = {"vms": 100, "user": "root@pam"}


@needs_restic
async def test_incremental_backups_are_kept_on_two_nodes_and_tested(three_nodes: ThreeNodes) -> None:
    nodes, request = three_nodes, {"storage": "local"}
    nodes.patch.setattr("kvorum.backup.restore_test.boot.SETTLE_S", 0.1)
    nodes.patch.setattr("kvorum.backup.restore_test.boot.LEAST_READ_BYTES", 0)
    nodes.patch.setattr("kvorum.backup.restore_test.isolation.RESERVE_BYTES", 0)
    nodes.patch.setattr("kvorum.workflows.protect.task.VERDICT_S", 600.0)
    await nodes.create(100, "n2", scsi0="local:0.02,format=raw")
    with nodes.image("n2", nodes.config(100).disks["scsi0"].volume).open("r+b") as image:
        image.write(b"".join(os.urandom(4096) + b"x" * 4096 for _ in range(16 * MIB // 8192)))
    space = (await nodes.call("GET", PATH, {"vms": 100, **request}))["space"]
    assert [each["need"] for each in space] == [pytest.approx(1.5 * 8 * MIB, rel=0.1)] * 2

    task = await nodes.run("POST", PATH, {"vms": 100, **request})
    assert task.status == "OK" and "1 of 1 protected." in task.log, task.log
    assert "tested backup from" in task.log and "on n2 and n3, replica on" in task.log
    (job,) = await nodes.call("GET", "/cluster/backup")
    assert (job["storage"], job["second-node"], job["restore-test-days"]) == ("local-restic", "auto", 30)
    for node in ("n2", "n3"):
        rooms = (await nodes["n1"].call(node, "GET", f"/kvorum/nodes/{node}/protect", SURVEY))["rooms"]
        assert rooms["local"]["file_system"] == rooms["local-restic"]["file_system"] != ""
        assert 3 * MIB < rooms["local-restic"]["growth_bytes"] < 9 * MIB  # restic 0.14 counts it uncompressed

    await nodes.create(101, "n1", scsi0="local:0.01")
    (later,) = (await nodes.call("GET", PATH, {"vms": 101, **request}))["guests"]
    assert (later["backup"]["steps"][0]["kind"], later["backup"]["steps"][0]["job"]) == (
        "schedule",
        job["id"],
    )
