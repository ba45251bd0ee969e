"""API methods for replication on one node.

Some show and run the jobs of the node's own guests. One tests a replica that the node keeps for another node.
"""

from __future__ import annotations

import time
from typing import Annotated, Literal

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    Fields,
    LoggedIn,
    NodeName,
    Parameters,
    RootOnly,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.guests.model.registry import Registry, owners
from kvorum.replication.copies import rights
from kvorum.replication.jobs.boot_tests import BootTests, Result, read_results
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.methods.job_list import JOB_FIELDS, CreateParameters, JobId, Row, job_row, rows
from kvorum.replication.records import verified
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness import NO_RUNS, Freshness
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.reports import SyncState
from kvorum.replication.transfer.progress import reporting
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.target import Receiver

_PATH = "/nodes/{node}/replication"


class NodePath(Parameters):
    node: NodeName = Field(
        description=(
            "The node that handles the request: the guest's node for a job, the target for a replica."
        )
    )


class NodeReplication(NodePath):
    guest: Vmid | None = Field(None, description="List only the jobs of the guest with this VMID.")


class NodeJob(NodePath):
    id: JobId


class LogParameters(NodeJob):
    start: int = Field(0, ge=0, description="How many lines to skip at the start of the log.")
    limit: int = Field(50, ge=0, description="How many lines to return at most. 0 returns all of them.")


StatusRow = Annotated[
    Row,
    Fields(
        {
            **JOB_FIELDS,
            "vmtype": str,
            "last_sync": int | None,
            "last_try": int | None,
            "next_sync": int | None,
            "fail_count": int | None,
            "pid": int | None,
            "duration": float | None,
            "error": str | None,
            "catching_up": int | None,
            "phase": Literal["comparing", "sending"] | None,
            "remaining": int | None,
            "verified": int | None,
            "replica_state": Literal["complete", "behind", "unusable", "unknown"] | None,
            "replica_text": str | None,
            "replica_unusable": str | None,
            "replica_neglect": str | None,
            "replica_behind": int | None,
            "replica_time": int | None,
            "sync_state": Literal["in-sync", "catching-up", "alone", "stopped"] | None,
            "sync_text": str | None,
            "sync_since": int | None,
            "sync_percent": int | None,
            "sync_reason": str | None,
            "boot_tested": int | None,
            "boot_ok": bool | None,
            "boot_text": str | None,
        },
        CreateParameters,
    ),
]
"""A job with its runs and its replica. Times are in Unix seconds, and 0 means never.

``catching_up`` is a percentage. It is set after the return of the target, while ``error`` is out of date.
``remaining`` estimates the seconds that a long run's ``phase`` will still take.
"""


@method(
    "GET",
    _PATH,
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesr status"),),
)
async def node_replication(ctx: Context, p: NodeReplication) -> list[Marked[StatusRow]]:
    """List the replication jobs of a node's guests, with their runs and the state of their replicas."""
    owner_of = owners(ctx.store.guests())
    test_results = read_results(ctx.store)
    return [
        {**_status(ctx, row), **_boot_test_fields(test_results.get(str(row["id"])))}
        for row in rows(ctx.store)
        if owner_of.get(int(str(row["guest"]))) == p.node
        and p.guest in (None, row["guest"])
        and ctx.allowed(f"/vms/{row['guest']}", "VM.Audit")
    ]


@method("GET", f"{_PATH}/{{id}}", permission=LoggedIn())
async def index(ctx: Context, p: NodeJob) -> list[Row]:
    """List the subpaths of a replication job."""
    return [{"name": name} for name in ("log", "schedule_now", "status")]


@method("GET", f"{_PATH}/{{id}}/status", permission=LoggedIn(), where=Where.NODE, protected=True)
async def job_status(ctx: Context, p: NodeJob) -> Marked[StatusRow]:
    """Get a replication job's settings, the result of its last run, and the time of its next run."""
    return _status(ctx, job_row(ctx, p.id))


@method("GET", f"{_PATH}/{{id}}/log", permission=LoggedIn(), where=Where.NODE, protected=True)
async def read_log(ctx: Context, p: LogParameters) -> list[Row]:
    """Get the log lines of a replication job's last run."""
    job_row(ctx, p.id)
    lines = ctx.service(Runner).log(p.id)[p.start :]
    return [{"n": p.start + n, "t": line} for n, line in enumerate(lines[: p.limit or None], 1)]


@method(
    "POST",
    f"{_PATH}/{{id}}/schedule_now",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesr schedule-now", "id"),),
)
async def schedule_now(ctx: Context, p: NodeJob) -> str:
    """Start a run of a replication job now, without waiting for its end.
    If the job is running, it runs again afterwards.
    """
    _check_right(ctx, job_row(ctx, p.id))
    ctx.service(Runner).run_now(p.id)
    return p.id


@method(
    "POST",
    "/kvorum/nodes/{node}/replication/{id}/run",
    permission=RootOnly(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvesr run", "id"),),
)
async def run(ctx: Context, p: NodeJob) -> Work:
    """Run a replication job now, and wait until the cluster knows the new replica."""
    _check_right(ctx, job_row(ctx, p.id))
    runner = ctx.service(Runner)

    async def work(log: TaskLog) -> None:
        async with reporting(lambda: runner.progress(p.id), log):
            await runner.run(p.id, log.line, announced=True)

    return Work("replicate", p.id, work, result=f"the replica of job {p.id} is up to date")


@method(
    "POST",
    "/kvorum/nodes/{node}/replicas/{id}/boot-test",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvesr boot-test", "id"),),
)
async def boot_test(ctx: Context, p: NodeJob) -> Work:
    """Test whether the newest replica on this node boots. The test VM has no network."""
    _check_right(ctx, job_row(ctx, p.id))
    await _check_replica(ctx, p.id)
    tests = ctx.service(BootTests)
    if reason := await tests.memory_error(p.id):
        raise ReplicationError(f"not enough resources for a boot test: {reason}")

    async def work(log: TaskLog) -> None:
        result = await tests.test(p.id, log)
        if not result.ok:
            raise ReplicationError(f"the replica did not boot: {result.text}")

    return Work("replicatest", p.id.partition("-")[0], work)


def _status(ctx: Context, row: Row) -> Row:
    """Returns a job's row with its runs and the state of its replica."""
    id = str(row["id"])
    state = ctx.service(FreshnessReader).on_node(id, str(row.get("target", "")))
    runs = ctx.service(Runner).status(id)
    if (job := jobs(ctx.store).get(id)) is not None and (at := verified.read(ctx.store, job).at):
        runs["verified"] = int(at)
    if state is not None and state.removal_fails:
        runs |= {"error": state.neglect_text, "kvorum-trouble": state.neglect_text}
    # Clients take a job without an error for a good one.
    is_alone = state is not None and state.sync is not None and state.sync.state is SyncState.ALONE
    if "pid" not in runs and state is not None and (not state.usable or state.neglect in NO_RUNS or is_alone):
        runs.setdefault("error", state.text())
    type = Registry(ctx.store).type_of(int(id.partition("-")[0]))
    return {**row, "vmtype": type.api, "fail_count": 0, "duration": 0, **runs, **_replica_fields(state)}


def _replica_fields(state: Freshness | None) -> Row:
    if state is None:
        return {}
    now = time.time()
    row: Row = {"replica_state": state.state, "replica_text": state.text(now)}
    row |= {"replica_behind": round(state.behind_s(now))} if state.usable else {}
    row |= {"replica_time": int(state.at)} if state.at else {}  # a disabled job has no ``last_sync``
    if (sync := state.sync) is not None:
        row |= {"sync_state": str(sync.state), "sync_text": sync.text(now)}
        row |= {"sync_since": sync.since} if sync.since else {}
        row |= {"sync_reason": sync.reason} if sync.reason else {}
        row |= {"sync_percent": sync.percent} if sync.state is SyncState.CATCHING_UP else {}
    codes = {"replica_unusable": state.unusable, "replica_neglect": state.neglect}
    return row | {name: str(code) for name, code in codes.items() if code}


def _boot_test_fields(result: Result | None) -> Row:
    """Returns the boot test's fields for a job's status row."""
    if result is None:
        return {}
    return {"boot_tested": int(result.at), "boot_ok": result.ok, "boot_text": result.text}


async def _check_replica(ctx: Context, job: str) -> None:
    """Raise ``PermissionDenied`` if this node's replica is of a VM that the caller may not replicate."""
    if (replica := await ctx.service(Receiver).replicas.current(job)) is not None:
        rights.require(ctx, replica.vmid, replica, "VM.Replicate")


def _check_right(ctx: Context, row: Row) -> None:
    ctx.require(f"/vms/{row['guest']}", "VM.Replicate")
