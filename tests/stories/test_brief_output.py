"""Tests which lines of the everyday tasks reach a terminal."""

from __future__ import annotations

import io
import re

from three_nodes import DEADLINE_S, Task, ThreeNodes

from kvorum.api.tasks.follow import LogLine
from kvorum.api.tasks.runner import TaskRunner
from kvorum.cli.screen import BriefScreen
from kvorum.core.task_lines import Mark


async def shown(cluster: ThreeNodes, task: Task) -> list[str]:
    screen = BriefScreen(stream := io.StringIO(), "done")
    for event in (
        await cluster[task.upid.split(":")[1]].service(TaskRunner).follow(task.upid).next(DEADLINE_S)
    ):
        if isinstance(event, LogLine):
            screen.line(event.text, *(event.mark or Mark()))
    screen.end(task.status)
    return stream.getvalue().splitlines()


async def test_everyday_tasks_show_their_steps_and_one_result(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes

    async def run(path: str, **parameters: object) -> list[str]:
        return await shown(cluster, await cluster.run("POST", path, parameters))

    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    first, _check, last = await run("/nodes/n1/vzdump", vmid=100, storage="shared")
    assert first == "backing up VM 100" and last.startswith("VM 100 is backed up to '")
    note, first, last = await run("/nodes/n1/qemu", vmid=101, archive=last.split("'")[1])
    assert note.startswith("another guest has the backup's addresses")
    assert first.startswith("restoring scsi0 to") and last == "VM 101 is restored"
    assert await run(f"{cluster.vm(101)}/snapshot", snapname="one") == ["snapshot 'one' of VM 101 is taken"]
    lines = await run("/nodes/n1/migrateall", target="n3", vms="101")
    assert lines[-2:] == ["VM 101 is now on node 'n3'", "processed 1 guest"]

    await cluster.replicate(100, "n2")
    lines = await shown(cluster, await cluster.run_replication(100))
    assert lines[-1] == "the replica of job 100-0 is up to date"
    assert await cluster.call("GET", "/nodes/n1/replication/100-0/log")
    await cluster.manage(100)
    options = {"target": "n2", "online": 1, "with-local-disks": 1}
    task = await cluster.run("POST", f"{cluster.vm(100)}/migrate", options)
    *steps, last = await shown(cluster, task)
    assert re.fullmatch(r"VM 100 is now on node 'n2', downtime \d+ ms", last)
    assert steps[steps.index("preparing the target") + 1 :] == [
        "copying the disks while the guest runs",
        "sending the memory",
    ]
    assert "now the VM's replica" in task.log and not any("100-0" in step for step in steps)
    assert "steps: " in task.log and "removing the disks" not in task.log
    assert await run(f"{cluster.vm(100)}/status/stop") == ["asking HA to stop VM 100", "VM 100 is stopped"]
