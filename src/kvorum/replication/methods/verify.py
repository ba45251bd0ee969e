"""The API method that verifies a replica."""

from __future__ import annotations

from functools import partial

from kvorum.api.declaration import Command, Context, LoggedIn, Where, Work, method
from kvorum.replication.jobs.verifier import Verifier
from kvorum.replication.methods.job_list import job_row
from kvorum.replication.methods.status import NodeJob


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
    return Work("replicaverify", p.id, partial(ctx.service(Verifier).verify, p.id))
