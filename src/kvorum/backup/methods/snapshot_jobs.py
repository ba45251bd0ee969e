"""The API methods for snapshot jobs."""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from collections.abc import Mapping
from typing import Annotated

from pydantic import AfterValidator, Field

from kvorum.api.access import read_users
from kvorum.api.declaration import (
    AllOf,
    Boolean,
    Command,
    Context,
    Fields,
    NodeName,
    NoParameters,
    Parameters,
    Privilege,
    Schedule,
    SchemaPattern,
    Where,
    Work,
    method,
)
from kvorum.api.declaration.formats import TextList
from kvorum.api.declaration.result_schema import Marked
from kvorum.api.tasks.schedule import enabled
from kvorum.api.tasks.scheduler import FILE, GUARDS, change_jobs, upcoming_run
from kvorum.backup.jobs import coverage
from kvorum.backup.methods.options import CHOOSE_GUESTS, Vmids, format_value
from kvorum.backup.snapshot_jobs import JOB_TYPE, RULES_KEY, retention, snapshot_jobs
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.sections import Section, SectionFile
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import Registry, owners
from kvorum.guests.model.snapshot_tree import EXPIRY
from kvorum.storage import prune
from kvorum.store.file_checks import FileChecks

_JOBS = "/kvorum/snapshot-jobs"
_ON_NODE = "/kvorum/nodes/{node}/snapshot-jobs/{id}"
_AUDIT, _MODIFY = Privilege("/", "Sys.Audit"), Privilege("/", "Sys.Modify")
_SNAPSHOT = AllOf((_MODIFY, Privilege("/vms", "VM.Snapshot")))
_ID = "[A-Za-z][A-Za-z0-9-]{0,23}"
_DEFAULTS = {"schedule": "hourly", RULES_KEY: retention.DEFAULT_RULES}
_JOB_OF_SNAPSHOT = re.compile(rf"^{EXPIRY}: \S+,job=(\S+)$", re.MULTILINE)


def _check_rules(text: str) -> str:
    retention.parse_rules(text)
    return text


def _check_id(text: str) -> str:
    if not re.fullmatch(_ID, text):
        raise ValueError("use 1 to 24 letters, digits and '-', with a letter first")
    if text.startswith(("replica", "zfs-auto-snap")):
        raise ValueError(
            f"'{text}' begins like the snapshots of other programs or of replicas; choose another"
        )
    return text


class JobId(Parameters):
    id: Annotated[str, AfterValidator(_check_id), SchemaPattern(_ID)] = Field(
        description="The job's name, with which the names of its snapshots begin."
    )


class JobSettings(JobId):
    vmid: Vmids | None = Field(None, description="The ids of the guests, separated by commas.")
    all: Boolean | None = Field(None, description="Take snapshots of all guests.")
    exclude: Vmids | None = Field(None, description="Take snapshots of all guests except these.")
    pool: str | None = Field(None, description="Take snapshots of the guests in this pool.")
    schedule: Schedule | None = Field(None, description="When the job runs. A new job runs hourly.")
    prune_snapshots: Annotated[str, AfterValidator(_check_rules), SchemaPattern(prune.FORM)] | None = Field(
        None,
        alias="prune-snapshots",
        description=(
            f"Which of its snapshots the job keeps, at most {retention.MAX_KEPT} of each guest. The rules "
            f"are those of backups. A new job has {retention.DEFAULT_RULES}."
        ),
    )
    enabled: Boolean | None = Field(None, description="Whether the job runs. A new job does.")
    comment: str | None = Field(None, max_length=512, description="A note about the job.")

    def settings(self) -> dict[str, str]:
        """Returns the given options in the format of jobs.cfg."""
        values = self.model_dump(by_alias=True, exclude_none=True, exclude={"id", "delete", "digest"})
        return {name: format_value(value) for name, value in values.items()}


class JobChange(JobSettings):
    delete: TextList = Field((), description="The settings to remove: 'exclude', 'enabled' or 'comment'.")
    digest: str | None = Field(None, description="Refuse the change if jobs.cfg no longer has this digest.")


class JobOnNode(JobId):
    node: NodeName = Field(description="The node of the guests.")


class Clearing(JobOnNode):
    vmid: Vmids | None = Field(None, description="The ids of the guests. Default: all guests of the node.")


JobRow = Annotated[
    dict[str, object],
    Fields(
        {
            "id": str,
            "enabled": bool,
            "vmid": str | None,
            "exclude": str | None,
            "snapshots": int | None,
            "digest": str | None,
            "next-run": int | None,
        },
        JobSettings,
    ),
]
"""A job's settings, and the time of its next run. The list also counts the job's snapshots."""


@method(
    "GET", _JOBS, permission=_AUDIT, commands=(Command("pvecm snapshot-job list", output="snapshot jobs"),)
)
async def list_jobs(ctx: Context, p: NoParameters) -> list[Marked[JobRow]]:
    """List the jobs that take snapshots on a schedule."""
    jobs = snapshot_jobs(ctx.store).values()
    # A search of the texts is much faster than parsing every guest's sections.
    files = map(ctx.store.read, ctx.store.guests().values() if jobs else ())
    counts = Counter(job for file in files if file for job in _JOB_OF_SNAPSHOT.findall(file.text))
    return [{**_row(ctx, job), "snapshots": counts[job.id]} for job in jobs]


@method("GET", f"{_JOBS}/{{id}}", permission=_AUDIT)
async def read_job(ctx: Context, p: JobId) -> Marked[JobRow]:
    """Get the settings of a snapshot job, and the time of its next run."""
    file = ctx.store.read(FILE)
    return {**_row(ctx, _job(ctx, p.id)), "digest": file.digest if file else ""}


@method(
    "POST", _JOBS, permission=_SNAPSHOT, protected=True, commands=(Command("pvecm snapshot-job add", "id"),)
)
async def add_job(ctx: Context, p: JobSettings) -> None:
    """Create a job that takes snapshots of guests on a schedule, and thins them out.

    It needs one of 'vmid', 'pool' and 'all'. It takes over the snapshots of an earlier job with its name.
    """
    settings = _DEFAULTS | p.settings()
    _check_guests(ctx, p.id, settings, {})

    def add(file: SectionFile) -> SectionFile:
        if any(section.id == p.id for section in file.sections):
            raise ParameterError({"id": f"job '{p.id}' already exists"}).because(
                ErrorCode.NAME_TAKEN, name=p.id
            )
        return file.with_section(JOB_TYPE, p.id, settings)

    await change_jobs(ctx.store, add, who=ctx.identity.name)


@method("PUT", f"{_JOBS}/{{id}}", permission=_SNAPSHOT, protected=True,
        commands=(Command("pvecm snapshot-job set", "id"),))  # fmt: skip
async def change_job(ctx: Context, p: JobChange) -> None:
    """Change a snapshot job. Another way to select guests replaces the old one. 'all' keeps 'exclude'."""
    settings = p.settings()
    deleted = {*p.delete, *coverage.replaced_selections(settings)}
    if conflicts := deleted & settings.keys():
        raise ParameterError(dict.fromkeys(conflicts, "can't be set and deleted at the same time"))
    if needed := sorted(deleted & _DEFAULTS.keys()):
        raise ParameterError({"delete": f"a job needs '{needed[0]}'; to stop the job, set 'enabled' to 0"})

    def change(file: SectionFile) -> SectionFile:
        job = _job(ctx, p.id)
        changed = GUARDS.changed(job, settings, deleted)
        _check_guests(ctx, p.id, changed.options, job.options)
        return file.replaced(job, changed)

    await change_jobs(ctx.store, change, who=ctx.identity.name, digest=p.digest)


@method("DELETE", f"{_JOBS}/{{id}}", permission=_MODIFY, protected=True,
        commands=(Command("pvecm snapshot-job remove", "id"),),
        affects=Affects(SubjectType.SNAPSHOT_JOB, "{id}"))  # fmt: skip
async def remove_job(ctx: Context, p: JobId) -> None:
    """Remove a snapshot job. Its snapshots stay, until 'pvecm snapshot-job clear' deletes them."""
    await change_jobs(ctx.store, lambda file: file.without(_job(ctx, p.id)), who=ctx.identity.name)


@method("POST", f"{_ON_NODE}/run", permission=_SNAPSHOT, where=Where.NODE, protected=True, task=True,
        commands=(Command("pvecm snapshot-job run", "id"),))  # fmt: skip
async def run_job(ctx: Context, p: JobOnNode) -> Work:
    """Run a snapshot job now, for the guests of one node."""
    from kvorum.backup.snapshot_jobs.runner import SnapshotJobs

    return ctx.service(SnapshotJobs).run_now(_job(ctx, p.id).id)


@method("DELETE", f"{_ON_NODE}/snapshots", permission=_SNAPSHOT, where=Where.NODE, protected=True, task=True,
        commands=(Command("pvecm snapshot-job clear", "id"),))  # fmt: skip
async def clear_job(ctx: Context, p: Clearing) -> Work:
    """Delete all snapshots of a job from the guests of one node, also after the job's removal.

    Snapshots whose notes you have changed stay.
    """
    from kvorum.backup.snapshot_jobs.runner import SnapshotJobs

    registry = Registry(ctx.store)
    asked = registry.vmids() if p.vmid is None else list(map(int, p.vmid))
    vmids = [vmid for vmid in asked if p.id in _JOB_OF_SNAPSHOT.findall(registry.file(vmid).text)]
    if not vmids:
        _job(ctx, p.id)  # a mistyped name must not pass for a success
    for vmid in vmids:
        ctx.require(f"/vms/{vmid}", "VM.Snapshot")
    return ctx.service(SnapshotJobs).clear(p.id, vmids, ctx.identity.name)


def _job(ctx: Context, id: str) -> Section:
    if (job := snapshot_jobs(ctx.store).get(id)) is None:
        raise KvorumError(f"snapshot job '{id}' does not exist; see 'pvecm snapshot-job list'")
    return job


def _row(ctx: Context, job: Section) -> dict[str, object]:
    row: dict[str, object] = {**job.options, "id": job.id, "enabled": enabled(job)}
    if "all" in row:
        row["all"] = job.flag("all", invalid=False)
    runs = enabled(job) and job.id not in ctx.service(FileChecks).without_effect(FILE)
    if runs and (next_run := upcoming_run(job)) is not None:
        row["next-run"] = int(next_run)
    return row


def _check_guests(ctx: Context, id: str, settings: Mapping[str, str], before: Mapping[str, str]) -> None:
    """Check a job's choice of guests. ``before`` has the job's settings until now.

    A new guest that the job can't serve is refused if the job names it. Otherwise it gets a warning.
    """
    from kvorum.backup.snapshot_jobs.obstacles import Obstacles

    if coverage.selections(settings) != 1:
        raise ParameterError({"vmid": CHOOSE_GUESTS})
    if (
        (pool := settings.get("pool")) != before.get("pool")
        and pool
        and pool not in read_users(ctx.store).pools
    ):
        raise ParameterError({"pool": f"pool '{pool}' does not exist"})
    names_first = "vmid" in settings and "vmid" not in before
    for vmid in sorted(_selected(ctx, settings) - _selected(ctx, {} if names_first else before)):
        file, trouble = Registry(ctx.store).find_file(vmid), f"there is no guest {vmid}"
        if file is not None:
            config, obstacle = parse_config(vmid, file.text, file.path), None
            with contextlib.suppress(KvorumError):  # the guest's node judges a storage that only it has
                obstacle = ctx.service(Obstacles).of_guest(config, id)
            trouble = f"{obstacle.message} {obstacle.remedy}" if obstacle and not config.template else ""
        if trouble and "vmid" in settings:
            raise ParameterError({"vmid": trouble})
        if trouble and trouble not in ctx.warnings:
            ctx.warnings.append(CodedWarning(trouble, ErrorCode.SNAPSHOT_JOB_LEAVES_OUT.cause(vmid=vmid)))


def _selected(ctx: Context, settings: Mapping[str, str]) -> set[int]:
    jobs, users = (
        GUARDS.parse("").with_section(JOB_TYPE, "any", settings).sections,
        ctx.store.read("user.cfg"),
    )
    owner_of = owners(ctx.store.guests())
    return coverage.covered(jobs, owner_of, users.text if users else "", include_disabled=True)
