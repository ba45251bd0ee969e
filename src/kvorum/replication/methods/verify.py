"""The API method that verifies a replica."""

from __future__ import annotations

import asyncio

from kvorum.core.errors import KvorumError
from kvorum.interface import Command, Context, LoggedIn, TaskLog, Where, Work, method
from kvorum.replication.jobs.following import Follower
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.jobs.schedule import AFTER_REQUEST_S, FIRST_RETRY_S
from kvorum.replication.methods.jobs import job_row
from kvorum.replication.methods.status import NodeJob
from kvorum.replication.transfer.verification import Verification

TRIES = 12
"""How often in a row a verification may give way to other operations on the guest."""


@method(
    "POST",
    "/kvorum/nodes/{node}/replication/{id}/verify",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvesr verify", "id"),),
)
async def verify(ctx: Context, p: NodeJob) -> Work:
    """Compare every block of a job's replica with the VM's disks, and mend what differs. The VM may run."""
    ctx.require(f"/vms/{job_row(ctx, p.id)['guest']}", "VM.Replicate")
    runner, follower = ctx.service(Runner), ctx.service(Follower)

    async def work(log: TaskLog) -> None:
        with follower.verifying(p.id, verification := Verification(log)):
            await _run(runner, p.id, verification, log)
            while not verification.is_done:
                await asyncio.sleep(2 * AFTER_REQUEST_S)  # a scheduled run that is due goes first
                await _run(runner, p.id, verification, log)
        verification.report(p.id)

    return Work("replicaverify", p.id, work)


async def _run(runner: Runner, job: str, verification: Verification, log: TaskLog) -> None:
    for tries_left in reversed(range(TRIES)):
        verification.gave_way = False
        try:
            await runner.run(job, lambda line: None, announced=True)
            return
        except KvorumError as error:
            if not (verification.gave_way and tries_left):
                raise
            log.line(f"{error}; the verification goes on afterwards")
            await asyncio.sleep(FIRST_RETRY_S)
