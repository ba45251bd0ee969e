"""The API methods of "Protect", which gives guests a replica, HA and backups in one task."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from pydantic import AfterValidator, Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    NodeOnly,
    OnBehalf,
    Parameters,
    Privilege,
    Schedule,
    SchemaPattern,
    StorageName,
    TextList,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.remote import Report, report
from kvorum.core.errors import ParameterError, check_node
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import owners
from kvorum.guests.operations.parameters import VmidList
from kvorum.replication.records.retention import normalized
from kvorum.storage import Storages, prune
from kvorum.workflows.protect import task
from kvorum.workflows.protect.model import (
    BACKUP_SCHEDULE,
    REPLICA_SCHEDULE,
    RETENTION,
    TEST_DAYS,
    Choices,
    Part,
    Plan,
    Step,
)
from kvorum.workflows.protect.planning import NODE_PATH, plan_for
from kvorum.workflows.protect.steps import Steps, Taken
from kvorum.workflows.protect.survey import Survey, survey

MAX_GUESTS = 500
_PATH = "/kvorum/cluster/protect"
_AUDIT = Privilege("/", "Sys.Audit")


def _rules(text: str) -> str:
    if not prune.parse(text):
        raise ValueError(f"has no rule; write for example {RETENTION}")
    return text


class ProtectParameters(Parameters):
    vms: VmidList = Field(description=f"The VMIDs of up to {MAX_GUESTS} guests, separated by commas.")
    replica: Boolean | None = Field(
        None, description="Keep a replica on another node. Default: yes, unless the guest's job is disabled."
    )
    ha: Boolean | None = Field(
        None, description="Put the guests under HA. Default: yes, if the other nodes would keep their quorum."
    )
    backup: Boolean | None = Field(
        None, description="Schedule backups, and make the first one. Default: yes."
    )
    target: NodeName | None = Field(
        None, description="The node for the new replicas of other nodes' guests. Default: they are spread."
    )
    mode: Literal["async", "sync"] = Field(
        "async", description="The mode of new replication jobs. A container's job is always 'async'."
    )
    replica_schedule: Schedule = Field(
        REPLICA_SCHEDULE, alias="replica-schedule", description="When new replication jobs run."
    )
    prune_points: Annotated[str | None, AfterValidator(normalized), SchemaPattern(prune.FORM)] = Field(
        None,
        alias="prune-points",
        max_length=256,
        description=(
            "The replicas that a new job keeps, by rules such as keep-hourly=24. keep-last=1 keeps only the "
            "newest. Default: hourly ones for a day if they fit, and fewer of a large qcow2 disk."
        ),
    )
    restart: Boolean = Field(
        True,
        description=(
            "Restart a running container if its replication needs that. Otherwise, each run compares all of "
            "its volumes until its next start."
        ),
    )
    rate: float | None = Field(
        None, ge=0.001, description="The speed limit of new replication jobs, in MB/s."
    )
    storage: StorageName | None = Field(
        None, description="The storage of a new backup job. Default: a shared one, without the guest's disks."
    )
    incremental: Boolean = Field(
        True,
        description=(
            "Let a new job make incremental backups where that is possible. On a local directory storage, "
            "this adds the restic storage NAME-restic, whose password lies beside its repository."
        ),
    )
    second_copy: Boolean = Field(
        True,
        alias="second-copy",
        description="Let a new job whose storage is not shared keep each backup on a second node too.",
    )
    offsite: Boolean = Field(
        True, description="Copy the backups to the place off site that the other backup jobs have."
    )
    test: Boolean = Field(
        True,
        description=(
            "Test the first backup: restore it, and boot it without a network. A new job repeats that every "
            f"{TEST_DAYS} days. Without room for a restore, there are no tests."
        ),
    )
    backup_schedule: Schedule = Field(
        BACKUP_SCHEDULE, alias="backup-schedule", description="When a new backup job runs."
    )
    prune_backups: Annotated[str, AfterValidator(_rules), SchemaPattern(prune.FORM)] | None = Field(
        None,
        alias="prune-backups",
        description=(
            f"The backups that a new job keeps. Other jobs don't change. Default: {RETENTION}, or fewer if "
            "these don't fit."
        ),
    )
    bwlimit: int | None = Field(None, ge=0, description="The limit on the backups' read rate, in KiB/s.")


class SurveyParameters(OnBehalf):
    vms: VmidList = Field(description="The guests of the plan.")
    storages: TextList = Field((), description="The storages whose backups to list.")


class StepParameters(OnBehalf):
    vmid: Vmid
    step: str = Field(description="A step of the plan, as JSON.")


class StepTask(Parameters):
    node: NodeName
    upid: str = Field(description="The id of the task that a step has started.")


@method("GET", _PATH, permission=_AUDIT, protected=True,
        commands=(Command("pvecm protect-plan", "vms..."),))  # fmt: skip
async def plan(ctx: Context, p: ProtectParameters) -> Plan:
    """Show the steps that would give guests a replica, HA and backups, and the space that the backups need.
    Nothing is changed.
    """
    return await plan_for(ctx, *await _checked(ctx, p))


@method("POST", _PATH, permission=_AUDIT, protected=True, task=True,
        commands=(Command("pvecm protect", "vms..."),))  # fmt: skip
async def protect(ctx: Context, p: ProtectParameters) -> Work:
    """Give guests what they lack: a complete replica, then HA, then a backup job and a first backup.
    Each step needs the same rights as on its own. After a failure, another call does the rest.
    The task fails if a guest can get no part at all, or not one that you have asked for.
    """
    vmids, choices = await _checked(ctx, p)
    ctx.service(GuestManager).gate.check_quorum()
    planned = await plan_for(ctx, vmids, choices)
    task.check(planned, choices)
    return task.Protecting(ctx, planned, choices).work()


@method("GET", NODE_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def survey_node(ctx: Context, p: SurveyParameters) -> Survey:
    """Report which of some guests run, their data, their backups on some storages, and the node's space."""
    return await survey(p.context(ctx), p.vms, p.storages)


@method("POST", NODE_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def take_step(ctx: Context, p: StepParameters) -> Taken:
    """Take one step of a guest's protection with a user's rights, or start the step's task."""
    try:
        step = msgspec.json.decode(p.step, type=Step)
    except msgspec.MsgspecError as error:
        raise ParameterError({"step": f"node '{p.node}' does not know this step: {error}"}) from None
    return await ctx.service(Steps).take(p.context(ctx), p.vmid, step)


@method("GET", f"{NODE_PATH}/task", permission=NodeOnly(), where=Where.NODE, protected=True)
async def step_report(ctx: Context, p: StepTask) -> Report:
    """Get the result of a step's task, or its progress if it still runs after a second."""
    return await report(ctx.service(TaskRunner), p.upid)


@method("DELETE", f"{NODE_PATH}/task", permission=NodeOnly(), where=Where.NODE, protected=True)
async def stop_step(ctx: Context, p: StepTask) -> None:
    """Stop a step's task, and wait until it has cleaned up."""
    await ctx.service(TaskRunner).stop(p.upid, "the task that protects the guest")


async def _checked(ctx: Context, p: ProtectParameters) -> tuple[list[int], Choices]:
    """Returns the guests and the choices of a request. Raises ``KvorumError``."""
    vmids = sorted(set(p.vms))
    if not 0 < len(vmids) <= MAX_GUESTS:
        raise ParameterError({"vms": f"has {len(vmids)} guests; name from 1 to {MAX_GUESTS}"})
    for vmid in vmids:
        ctx.require(f"/vms/{vmid}", "VM.Audit")
    if p.target:
        check_node(p.target, ctx.store.membership.nodes, "target")
        if {*map(owners(ctx.store.guests()).get, vmids)} == {p.target}:
            raise ParameterError({"target": f"'{p.target}' is the guest's own node; choose another one"})
    if p.storage:
        ctx.require(f"/storage/{p.storage}", "Datastore.Audit", "Datastore.AllocateSpace")
        ctx.service(Storages).config().get(p.storage)
    if p.bwlimit is not None:
        ctx.require("/", "Sys.Modify")
    parts: dict[Part, bool | None] = {"replica": p.replica, "ha": p.ha, "backup": p.backup}
    settings = {"schedule": p.replica_schedule, "mode": p.mode} | ({"rate": f"{p.rate:g}"} if p.rate else {})
    return vmids, Choices(
        wanted={part: value for part, value in parts.items() if value is not None},
        target=p.target or "", replica_settings=settings, storage=p.storage or "",
        backup_schedule=p.backup_schedule, retention=p.prune_backups or "", bwlimit_kib_s=p.bwlimit,
        tests=p.test, restarts=p.restart, has_twins=p.second_copy, has_offsite=p.offsite,
        prune_points=p.prune_points or "", is_incremental=p.incremental,
    )  # fmt: skip
