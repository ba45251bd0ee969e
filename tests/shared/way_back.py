"""Goes back in a guest's timeline as the command does: it reads the plan, and then accepts that."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from three_nodes import Task, ThreeNodes

from kvorum.cli.timeline import plan_text
from kvorum.core import stopwatches
from kvorum.guests.operations.snapshots.undo import Expiry


async def entries(nodes: ThreeNodes, vmid: int = 100, **wanted: object) -> list[Any]:
    """Returns the timeline's entries that have these values, the newest first."""
    found = (await nodes.call("GET", f"/kvorum/guests/{vmid}/timeline"))["entries"]
    return [each for each in found if all(each.get(key) == value for key, value in wanted.items())]


async def plan(nodes: ThreeNodes, state: str, vmid: int = 100, on: str = "", **options: object) -> Any:
    return await nodes.call("GET", f"/kvorum/guests/{vmid}/go-back", {"state": state, **options}, on=on)


async def go_back(
    nodes: ThreeNodes, state: str, vmid: int = 100, on: str = "", **options: object
) -> tuple[str, Task]:
    """Returns the plan's text, and the task."""
    made = await plan(nodes, state, vmid, on, **options)
    request = {"state": state, "digest": made["digest"], **options}
    task = await nodes.run("POST", f"/kvorum/guests/{vmid}/go-back", request, on=on)
    return plan_text(made, {"vmid": str(vmid), **{key: str(value) for key, value in options.items()}}), task


async def undo(nodes: ThreeNodes, task: Task, vmid: int = 100) -> tuple[str, Task]:
    """Go back to the state that a task's log names for that."""
    (line,) = (each for each in task.log.splitlines() if "to undo th" in each)
    return await go_back(nodes, line.rpartition("go back to ")[2].split()[0], vmid)


def codes(sentences: list[Any]) -> list[str]:
    return [each["code"] for each in sentences]


async def snapshot(nodes: ThreeNodes, name: str, **options: object) -> None:
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot", {"snapname": name, **options})


async def back_up(nodes: ThreeNodes, vmid: int = 100) -> Any:
    """Returns the id of a new backup."""
    await nodes.run("POST", f"/nodes/{nodes.node_of(vmid)}/vzdump", {"vmid": vmid, "storage": "local"})
    return (await entries(nodes, vmid, kind="backup"))[0]["id"]


async def volumes(nodes: ThreeNodes, vmid: int = 100) -> set[str]:
    rows = await nodes.call("GET", f"/nodes/{nodes.node_of(vmid)}/storage/local/content", {"vmid": vmid})
    return {row["volid"] for row in rows if row["content"] != "backup"}


async def after_hours(nodes: ThreeNodes, hours: float, vmid: int = 100) -> None:
    """Let time pass for the states that undo going back, and delete a guest's snapshots that are due."""
    expiry, before = nodes[nodes.node_of(vmid)].service(Expiry), stopwatches.clock
    await expiry.sweep()
    nodes.patch.setattr(stopwatches, "clock", SimpleNamespace(now=lambda: before.now() + hours * 3600))
    await expiry.sweep()
