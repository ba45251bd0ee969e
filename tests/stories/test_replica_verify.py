"""Tests ``pvesr verify``."""

from __future__ import annotations

import asyncio
import subprocess
from unittest.mock import AsyncMock

import pytest
from replica_bytes import MIB, content, image, pattern, record, start, state, write
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.replication.jobs import verifier
from kvorum.replication.jobs.verifier import Verifier
from kvorum.replication.records import verified
from kvorum.replication.records.config import jobs
from kvorum.replication.transfer import comparison
from kvorum.replication.transfer.comparison import Comparison

VERIFY = "/kvorum/nodes/n1/replication/100-0/verify"


@pytest.fixture
async def cluster(three_nodes: ThreeNodes) -> ThreeNodes:
    """VM 100 runs and is replicated. A verification compares 1 MiB in each slice."""
    three_nodes.patch.setattr(comparison, "MIN_STEP_BYTES", MIB)
    three_nodes.patch.setattr(verifier, "SLICE_S", 0.0)
    three_nodes.patch.setattr(verifier, "SAVE_S", 0.0)
    await start(three_nodes)
    await write(three_nodes, 1, 0, 2)
    await three_nodes.replicate(100, "n2")
    return three_nodes


async def damage(cluster: ThreeNodes, at_mib: int) -> None:
    command = ["qemu-io", "-c", f"write -P 9 {at_mib}M 64k", await image(cluster)]
    subprocess.run(command, check=True, capture_output=True)


async def problems(cluster: ThreeNodes) -> list[str]:
    return [problem.code for problem in await verified.find_problems(cluster["n1"].store)]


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
        f"0.06 MiB of the replica differed, and are mended: bytes {6 * MIB}-{6 * MIB + 65535}\n" in task.log
    )
    assert task.status.startswith("WARNINGS")
    assert [await content(cluster, each) for each in record(cluster).points] == [pattern(1, 2, 0, 0, 0, 3)]
    (kept,) = (row for row in await cluster.call("GET", "/kvorum/copies/100") if row["kind"] == "last-state")
    assert kept["copy"] in task.log

    await cluster.run("POST", "/nodes/n1/qemu/100/status/stop")
    await until(lambda: state(cluster).loses_nothing)
    await damage(cluster, 0)
    assert "are mended: bytes 0-65535\n" in (await cluster.run("POST", VERIFY)).log
    assert await content(cluster) == pattern(1, 2, 0, 0, 0, 3)


async def test_a_verification_can_be_stopped_and_found_damage_is_not_forgotten(cluster: ThreeNodes) -> None:
    has_begun = asyncio.Event()

    async def hang(_: Comparison) -> None:
        has_begun.set()
        await asyncio.Event().wait()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Comparison, "step", hang)
        upid = await cluster.call("POST", VERIFY)
        await until(has_begun.is_set)
        with pytest.raises(TaskFailed, match="already being verified"):
            await cluster.run("POST", VERIFY)
        await cluster.call("DELETE", f"/nodes/n1/tasks/{upid}")
        assert not (await cluster.wait(upid)).succeeded

    await damage(cluster, 0)
    with pytest.MonkeyPatch.context() as patch, pytest.raises(TaskFailed, match="network is down"):
        patch.setattr(Verifier, "_mend", AsyncMock(side_effect=KvorumError("the network is down")))
        await cluster.run("POST", VERIFY)
    assert await problems(cluster) == ["replica-differed"]
    await cluster["n1"].service(Verifier).run_due()
    assert await content(cluster) == pattern(1, 1) and not await problems(cluster)


async def test_a_monthly_verification_reports_its_failure_and_goes_on_after_a_restart(
    cluster: ThreeNodes,
) -> None:
    node, path, step, begun_at = cluster["n1"], "/cluster/replication/100-0", Comparison.step, list[int]()
    job = jobs(node.store)["100-0"]

    async def failing(self: Comparison) -> int:
        begun_at.append(self.position)
        if 2 <= len(begun_at) <= 4:
            raise KvorumError("a block is unreadable")
        return await step(self)

    cluster.patch.setattr(Comparison, "step", failing)
    await node.service(Verifier).run_due()
    await verified.update(node.store, job, since=verified.read(node.store, job).since - 32 * 86400)
    with pytest.raises(ParameterError):
        await cluster.call("PUT", path, {"verify": "sometimes"})
    await cluster.call("PUT", path, {"verify": "never"})
    await node.service(Verifier).run_due()
    assert not begun_at

    await cluster.call("PUT", path, {"delete": "verify"})
    for _ in range(4):
        await node.service(Verifier).run_due()
    assert await problems(cluster) == ["replica-not-verified"]
    await node.restart_daemon()
    await node.service(Verifier).run_due()
    assert begun_at == [0, *[MIB] * 4] and not await problems(cluster)
    assert "verified" in await cluster.call("GET", "/nodes/n1/replication/100-0/status")


async def test_a_replica_that_is_gone_is_a_finding(cluster: ThreeNodes) -> None:
    (await image(cluster)).unlink()
    await cluster["n2"].restart_daemon()
    task = await cluster.run("POST", VERIFY)
    assert task.status.startswith("WARNINGS") and "lacked this disk" in task.log
    with pytest.raises(KvorumError, match="run this on node 'n1'"):
        await cluster.run("POST", VERIFY.replace("n1", "n3"))
