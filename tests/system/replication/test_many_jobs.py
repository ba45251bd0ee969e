"""Tests that one job's run makes no work for a node's other jobs."""

from __future__ import annotations

from unittest.mock import Mock

from three_nodes import ThreeNodes
from work_done import lines_run

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.jobs.following import Follower
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records.config import jobs
from kvorum.replication.transfer.target import Receiver


async def test_a_run_has_no_other_guest_judged_and_no_other_record_decoded(three_nodes: ThreeNodes) -> None:
    cluster, source = three_nodes, three_nodes["n1"]
    for vmid in (101, 100):
        await cluster.create(vmid, scsi0="local:0.004")
        await source.service(GuestManager).start(vmid, paused=True)
        await cluster.replicate(vmid, "n2")
    follower, replicas = source.service(Follower), cluster["n2"].service(Receiver).replicas

    async def judged_by_a_run() -> set[int] | None:
        """Returns ``None`` if a file of the cluster has changed meanwhile, which may concern any guest."""
        version = cluster.store.version
        await follower.due(jobs(cluster.store), source.service(Runner)._reachable)
        cluster.patch.setattr(follower, "_look", look := Mock(wraps=follower._look))
        await cluster.write(100, 1)
        await cluster.run_replication(100)
        await follower.due(jobs(cluster.store), source.service(Runner)._reachable)
        return {call.args[0] for call in look.call_args_list} if cluster.store.version == version else None

    assert (await judged_by_a_run() or await judged_by_a_run()) == {100}
    assert replicas.all()[1] is replicas.all()[1]
    assert lines_run(follower._borrowers.running) < 40
