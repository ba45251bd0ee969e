"""Steps for the tests of the copies of VM 100 on three nodes."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from three_nodes import DEADLINE_S, Task, ThreeNodes

from kvorum.guests.model.registry import config_path
from kvorum.replication.jobs.runner import Runner
from kvorum.store import Rename

LOCAL = "local:0.01,format=qcow2"
OFF = {"source-is-off": 1}


async def power(cluster: ThreeNodes, action: str) -> Task:
    return await cluster.run("POST", f"{cluster.vm(100)}/status/{action}")


async def replicated(cluster: ThreeNodes, **disks: str) -> None:
    """VM 100 runs on n1, and has written 8. Its replica on n2 has 7."""
    await cluster.create(100, scsi0=LOCAL, **disks)
    await power(cluster, "start")
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)


async def mv(cluster: ThreeNodes, node: str) -> None:
    """Move the configuration by hand, and let each node's runner react."""
    await cluster.store.transact([Rename(config_path(cluster.node_of(100), 100), config_path(node, 100))])
    await reconcile(cluster)


async def reconcile(cluster: ThreeNodes) -> None:
    for node in cluster.nodes.values():
        if node.is_up:
            await node.service(Runner)._reconcile()


async def copies(cluster: ThreeNodes, *expected: tuple[str, str], kind: str = "") -> list[Any]:
    """Wait until VM 100 has copies of these kinds on these nodes, the newest first. Returns their rows.

    With a ``kind``, other copies are left out.
    """
    found = None
    try:
        async with asyncio.timeout(DEADLINE_S):
            while True:
                rows = [row for row in await cluster.call("GET", "/kvorum/copies/100") if "copy" in row]
                rows = [row for row in rows if kind in ("", row["kind"])]
                if (found := tuple((row["kind"], row["node"]) for row in rows)) == expected:
                    return rows
                await asyncio.sleep(0.1)
    except TimeoutError:
        pytest.fail(f"the copies are {found}")


async def recover(cluster: ThreeNodes, row: Any, **options: object) -> Task:
    path = f"/kvorum/nodes/{row['node']}/copies/100/recover"
    return await cluster.run("POST", path, {"copy": row["copy"], **options})


async def delete(cluster: ThreeNodes, row: Any, **options: object) -> Task:
    return await cluster.run("DELETE", "/kvorum/copies/100", {"copy": row["copy"], **options})


async def cloned(cluster: ThreeNodes, row: Any, newid: int, **options: object) -> int:
    """Clone a copy, and return the byte that the new VM has."""
    await cluster.run("POST", "/kvorum/copies/100/clone", {"copy": row["copy"], "newid": newid, **options})
    return cluster.read(newid)


async def advice(cluster: ThreeNodes, node: str) -> str:
    return "\n".join(row["why"] for row in await cluster.call("GET", f"/kvorum/nodes/{node}/leftovers"))


async def until_advised(cluster: ThreeNodes, node: str, text: str) -> None:
    """Wait for ``text`` in a node's leftovers. They leave out a guest while an operation works on it."""
    async with asyncio.timeout(DEADLINE_S):
        while text not in await advice(cluster, node):
            await asyncio.sleep(0.1)
