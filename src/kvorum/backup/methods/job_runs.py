"""The API methods that run a backup job now, on all of its nodes."""

from __future__ import annotations

import asyncio
import contextlib

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    NodeName,
    NodeOnly,
    OnBehalf,
    Parameters,
    Peers,
    TaskLog,
    Where,
    Work,
    method,
    on_behalf_of,
)
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.remote import Report, ask_patiently, report
from kvorum.backup.errors import BackupError
from kvorum.backup.jobs import coverage
from kvorum.backup.methods.jobs import MODIFY, JobId, job_named
from kvorum.backup.methods.vzdump import start_job
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import named
from kvorum.core.sections import Section
from kvorum.core.task_lines import detail, result
from kvorum.guests.model.registry import containers, owners
from kvorum.store import Store

TYPE = "backupjob"
ANSWER_S = 100.0
_ON_NODE = "/kvorum/nodes/{node}/backup-job"


class NodeRun(OnBehalf):
    id: str = Field(description="The ID of the backup job.")


class NodeTask(Parameters):
    node: NodeName
    upid: str = Field(description="The id of the task that the job has started.")


@method("POST", "/kvorum/backup-jobs/{id}/run", permission=MODIFY, protected=True, task=True,
        commands=(Command("pvecm backup-job run", "id"),))  # fmt: skip
async def run_job(ctx: Context, p: JobId) -> Work:
    """Run a backup job now, on all of its nodes, as its schedule would. A disabled job runs too.
    The task fails unless all of the job's guests get a backup.
    """
    job = job_named(ctx, p.id)
    guests = _guests_by_node(ctx.store, job)
    if not guests:
        raise BackupError(f"backup job '{job.id}' selects no guest; change the job")
    return Work(TYPE, "", _Run(ctx, job.id, guests).run)


@method("POST", _ON_NODE, permission=NodeOnly(), where=Where.NODE, protected=True)
async def start_on_node(ctx: Context, p: NodeRun) -> str:
    """Start a backup job on one node for a user. The result is the task's id, or empty without a guest."""
    ctx = p.context(ctx)
    ctx.require("/", "Sys.Modify")
    return await start_job(ctx.services, ctx.store, job_named(ctx, p.id), ctx.identity.name)


@method("GET", f"{_ON_NODE}/task", permission=NodeOnly(), where=Where.NODE, protected=True)
async def node_report(ctx: Context, p: NodeTask) -> Report:
    """Get the result of a job's task, or its progress if it still runs after a second."""
    return await report(ctx.service(TaskRunner), p.upid)


@method("DELETE", f"{_ON_NODE}/task", permission=NodeOnly(), where=Where.NODE, protected=True)
async def stop_on_node(ctx: Context, p: NodeTask) -> None:
    """Stop a job's task, and wait until it has cleaned up."""
    await ctx.service(TaskRunner).stop(p.upid, "the task that runs the job")


def _guests_by_node(store: Store, job: Section) -> dict[str, list[int]]:
    owner_of, users, guests = owners(store.guests()), store.read("user.cfg"), dict[str, list[int]]()
    selected = coverage.covered([job], owner_of, users.text if users else "", include_disabled=True)
    for vmid in sorted(selected & owner_of.keys()):
        if job.options.get("node", owner_of[vmid]) == owner_of[vmid]:
            guests.setdefault(owner_of[vmid], []).append(vmid)
    return guests


class _Run:
    """One run of a job. The nodes work side by side, and one node's failure spares the others."""

    def __init__(self, ctx: Context, id: str, guests: dict[str, list[int]]) -> None:
        self._ctx, self._id, self._guests = ctx, id, guests
        self._progress = dict.fromkeys(guests, 0.0)
        self._failures: dict[str, KvorumError] = {}

    async def run(self, log: TaskLog) -> None:
        async with asyncio.TaskGroup() as group:
            for node in self._guests:
                group.create_task(self._run_on(node, log))
        if self._failures:
            (node, first), *others = sorted(self._failures.items())
            more = f" (and on {', '.join(name for name, _ in others)}, as the log says)" if others else ""
            raise BackupError(f"job '{self._id}' failed on {node}: {first}{more}").with_cause(first.cause)
        log.line(result(f"job '{self._id}' has backed up all its guests"))

    async def _run_on(self, node: str, log: TaskLog) -> None:
        guests = named(self._guests[node], containers(self._ctx.store.guests()))
        try:
            if not self._ctx.store.membership.is_online(node):
                raise BackupError(f"the node is offline, so there is no new backup of {guests}")
            log.line(f"{node}: backing up {guests}")
            for warning in await self._follow(node, log):
                log.warn(f"{node}: {warning}")
        except KvorumError as error:
            self._failures[node] = error
            log.line(f"ERROR: {node}: {error}")

    async def _follow(self, node: str, log: TaskLog) -> list[str]:
        """Returns the warnings of the node's task. A cancellation stops that task."""
        request = {"id": self._id, **on_behalf_of(self._ctx.identity)}
        starting = asyncio.create_task(self._call(node, "POST", "", request))

        async def ask() -> Report:
            answer = await self._call(node, "GET", "/task", {"upid": starting.result()})
            return msgspec.convert(answer, Report, strict=False)

        try:
            if not (upid := await asyncio.shield(starting)):
                raise BackupError("its guests have just left the node; run the job again")
            log.line(detail(f"{node}: task {upid}"))
            while not (state := await ask_patiently(ask)).has_ended:
                self._progress[node] = state.progress
                log.progress(sum(self._progress.values()) / len(self._progress), state.activity)
        except asyncio.CancelledError:
            with contextlib.suppress(KvorumError):
                if upid := await starting:
                    await self._call(node, "DELETE", "/task", {"upid": upid})
            raise
        self._progress[node] = 1.0
        if state.error:
            raise BackupError(state.error).with_cause(state.cause)
        return state.warnings

    async def _call(self, node: str, verb: str, below: str, parameters: dict[str, object]) -> object:
        path = _ON_NODE.format(node=node) + below
        return await self._ctx.service(Peers).call(node, verb, path, parameters, timeout=ANSWER_S)
