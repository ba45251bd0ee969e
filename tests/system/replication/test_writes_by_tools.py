"""Tests that another tool's write to a stopped guest's image is not lost in a failover."""

from __future__ import annotations

import subprocess
from typing import Any

import pytest
from guest_copies import cloned
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu.tracking.tracker import Tracker


async def write_as_tool(nodes: ThreeNodes, node: str) -> None:
    image = nodes.image(node, nodes.config(100).disks["scsi0"].volume)

    def is_written() -> bool:
        is_idle = nodes[node].service(GuestManager).gate.busy(100) is None
        command = ["qemu-io", "-c", "write -P 7 64k 64k", image]
        return is_idle and not subprocess.run(command, capture_output=True).returncode

    await until(is_written)


@pytest.mark.parametrize("has_run_since", [False, True])
async def test_the_write_reaches_the_replica_after_a_power_cut(
    three_nodes: ThreeNodes, has_run_since: bool
) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0="local:0.001,format=qcow2")
    await nodes.replicate(100, "n2")
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2", "with-local-disks": 1})
    if has_run_since:
        await nodes.run_replication(100)
    await write_as_tool(nodes, "n2")
    await nodes["n2"].kill()
    await nodes["n2"].boot()
    await nodes.run_replication(100)
    await nodes["n2"].kill()
    await nodes.take_over("n1")
    assert nodes.node_of(100) == "n1" and nodes.read(100) == 7


@pytest.mark.parametrize("run", ["the same job", "another job", "a new daemon"])
async def test_the_write_stays_in_the_last_state_if_a_run_has_only_begun_to_read_it(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch, run: str
) -> None:
    nodes, read = three_nodes, Tracker.read

    async def read_and_fail(*arguments: Any) -> None:
        await read(*arguments)
        raise GuestError("the run gets no further")

    await nodes.create(100, scsi0="local:0.001,format=qcow2")
    await nodes.replicate(100, "n2")
    await write_as_tool(nodes, "n1")
    with monkeypatch.context() as patch:
        patch.setattr(Tracker, "read", read_and_fail)
        job = "100-1" if run == "another job" else "100-0"
        if run == "another job":
            second = {"id": job, "type": "local", "target": "n3", "schedule": "2099-1-1"}
            await nodes.call("POST", "/cluster/replication", second)
        elif run == "a new daemon":
            await nodes["n1"].restart_daemon()
        with pytest.raises(TaskFailed, match="no further"):
            await nodes.run("POST", f"/kvorum/nodes/n1/replication/{job}/run")
        await nodes["n1"].kill()
    await nodes.take_over("n2")
    await nodes["n1"].boot()
    for _ in range(2):  # the second run waits for the first one's clean-up
        await nodes.run_replication(100)
    rows = await nodes.call("GET", "/kvorum/copies/100")
    (last_state,) = (row for row in rows if row["kind"] == "last-state")
    assert nodes.read(100) != 7 and await cloned(nodes, last_state, 200) == 7
