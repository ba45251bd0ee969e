"""Tests ``pvesr verify``."""

from __future__ import annotations

import asyncio
import random
import subprocess
from typing import Any

import pytest
from replica_bytes import MIB, content, image, pattern, record, start, state, write
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests.nbd import Extent
from kvorum.replication.transfer import verification
from kvorum.replication.transfer.source import Sender

VERIFY = "/kvorum/nodes/n1/replication/100-0/verify"


@pytest.fixture
async def cluster(three_nodes: ThreeNodes) -> ThreeNodes:
    """VM 100 runs and is replicated. A verification compares 4 MiB in each run."""
    three_nodes.patch.setattr(verification, "STEP_BYTES", 4 * MIB)
    three_nodes.patch.setattr(verification, "SLICE_S", 0.0)
    three_nodes.patch.setattr("kvorum.replication.methods.verify.AFTER_REQUEST_S", 0.0)
    await start(three_nodes)
    await write(three_nodes, 1, 0, 2)
    await three_nodes.replicate(100, "n2")
    return three_nodes


async def damage(cluster: ThreeNodes, at_mib: int) -> None:
    command = ["qemu-io", "-c", f"write -P 9 {at_mib}M 64k", await image(cluster)]
    subprocess.run(command, check=True, capture_output=True)


async def test_damage_is_named_and_mended_and_the_guests_writes_are_no_damage(cluster: ThreeNodes) -> None:
    (first,) = record(cluster).points
    await write(cluster, 2, 1)
    task = await cluster.run("POST", VERIFY)
    assert "scsi0: no damage in 8.0 MiB" in task.log and task.status == "OK"
    assert first in record(cluster).points, "a verification displaces no restore point"

    await damage(cluster, 6)
    await write(cluster, 3, 5)
    task = await cluster.run("POST", VERIFY)
    assert (
        f"0.06 MiB of the replica were wrong, and are mended: bytes {6 * MIB}-{6 * MIB + 65535}\n" in task.log
    )
    assert task.status.startswith("WARNINGS")
    assert [await content(cluster, each) for each in record(cluster).points] == [pattern(1, 2, 0, 0, 0, 3)]

    await cluster.run("POST", "/nodes/n1/qemu/100/status/stop")
    await until(lambda: state(cluster).loses_nothing)
    await damage(cluster, 0)
    assert "are mended: bytes 0-65535\n" in (await cluster.run("POST", VERIFY)).log
    assert await content(cluster) == pattern(1, 2, 0, 0, 0, 3)


async def test_a_verification_can_be_stopped_and_found_damage_is_not_forgotten(cluster: ThreeNodes) -> None:
    differences, calls, may_compare = Sender.differences, list[object](), asyncio.Event()

    async def slow(*arguments: Any) -> Any:
        calls.append(arguments)
        await may_compare.wait()
        return await differences(*arguments)

    async def fail(*_: object) -> None:
        raise KvorumError("the network is down")

    cluster.patch.setattr(verification, "SLICE_S", 3600.0)
    cluster.patch.setattr(Sender, "differences", slow)
    upid = await cluster.call("POST", VERIFY)
    await until(lambda: calls)
    with pytest.raises(TaskFailed, match="already being verified"):
        await cluster.run("POST", VERIFY)
    await cluster.call("DELETE", f"/nodes/n1/tasks/{upid}")
    assert not (await cluster.wait(upid)).succeeded
    may_compare.set()
    await cluster.run_replication(100)
    assert len(calls) == 1

    await damage(cluster, 0)
    with pytest.MonkeyPatch.context() as patch, pytest.raises(TaskFailed, match="network is down"):
        patch.setattr(Sender, "_send", fail)
        await cluster.run("POST", VERIFY)
    await cluster.run_replication(100)
    assert await content(cluster) == pattern(1, 1)


def test_ranges_are_subtracted() -> None:
    def extents(blocks: set[int]) -> list[Extent]:
        starts = sorted(block for block in blocks if block - 1 not in blocks)
        ends = sorted(block + 1 for block in blocks if block + 1 not in blocks)
        return [Extent(first, end - first, True) for first, end in zip(starts, ends, strict=True)]

    for seed in range(200):
        first, second = ({*random.Random(2 * seed + each).sample(range(20), 11)} for each in (0, 1))
        assert list(verification.outside(extents(first), extents(second))) == extents(first - second), seed


async def test_a_replica_that_is_gone_is_a_finding(cluster: ThreeNodes) -> None:
    (await image(cluster)).unlink()
    await cluster["n2"].restart_daemon()
    task = await cluster.run("POST", VERIFY)
    assert task.status.startswith("WARNINGS") and not any("no damage" in line for line in task.log)
    with pytest.raises(KvorumError, match="run this on node 'n1'"):
        await cluster.run("POST", VERIFY.replace("n1", "n3"))
