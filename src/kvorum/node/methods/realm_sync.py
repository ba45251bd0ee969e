"""The API methods for jobs that sync a realm's users and groups from LDAP or Active Directory."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Literal

from pydantic import Field

from kvorum.api.access.changes import read_realms
from kvorum.api.access.checks import SYNC_JOB_ID, SYNC_JOB_ID_LENGTH
from kvorum.api.access.configured_realms import DIRECTORIES
from kvorum.api.access.directory.sync import SyncOptions
from kvorum.api.declaration import (
    AllOf,
    Boolean,
    Context,
    Fields,
    NoParameters,
    Parameters,
    Privilege,
    Schedule,
    method,
)
from kvorum.api.declaration.formats import TextList
from kvorum.api.declaration.result_schema import Marked
from kvorum.api.tasks.schedule import enabled
from kvorum.api.tasks.scheduler import FILE, GUARDS, change_jobs, jobs_of_type, shared_runs, upcoming_run
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.sections import Section, SectionFile
from kvorum.node.methods.models import CLUSTER_AUDIT, CLUSTER_MODIFY, Row
from kvorum.node.realm_sync import OPTIONS, TYPE
from kvorum.store.file_checks import FileChecks

_SYNC = AllOf(
    (Privilege("/access/realm/{realm}", "Realm.AllocateUser"), Privilege("/access/groups", "User.Modify"))
)
_FLAGS = ("enabled", "enable-new")


class JobId(Parameters):
    id: str = Field(
        max_length=SYNC_JOB_ID_LENGTH,
        pattern=SYNC_JOB_ID,
        description="The name of the sync job, which you choose when you create it.",
    )


class SyncJob(JobId):
    schedule: Schedule = Field(description="When the job runs, such as 'hourly' or '02:30'.")
    scope: Literal["users", "groups", "both"] | None = Field(
        None,
        description=(
            "Whether the job syncs users, groups or both. Required unless the realm's "
            "'sync-defaults-options' set it."
        ),
    )
    remove_vanished: str | None = Field(
        None,
        alias="remove-vanished",
        pattern="^((acl|properties|entry)(;(acl|properties|entry))*|none)$",
        description=(
            "What to remove, separated by semicolons: the permissions of users and groups that are no longer "
            "in the directory (acl), these users and groups themselves (entry), or user properties that the "
            "directory does not have (properties). 'none' removes nothing."
        ),
    )
    enable_new: Boolean | None = Field(
        None,
        alias="enable-new",
        description="Enable the users that the sync creates, so that they can log in.",
    )
    enabled: Boolean | None = Field(
        None, description="Whether the job runs on its schedule. A new job is enabled by default."
    )
    comment: str | None = Field(None, max_length=512, description="A note that is shown with the job.")

    def settings(self) -> dict[str, str]:
        """Returns the given options in the format of jobs.cfg."""
        values = self.model_dump(by_alias=True, exclude_none=True, exclude={"id", "delete"})
        return {name: str(int(value)) if isinstance(value, bool) else value for name, value in values.items()}


class NewJob(SyncJob):
    realm: str | None = Field(
        None,
        max_length=32,
        description="The LDAP or Active Directory realm to sync. The call is refused without it.",
    )


class ChangedJob(SyncJob):
    realm: str | None = Field(
        None,
        max_length=32,
        description=(
            "The realm of the job, which can't be changed. Required if you only have permissions "
            "on this realm."
        ),
    )
    delete: TextList = Field(
        (),
        description=(
            "The names of the job's settings to remove, separated by commas. 'schedule' and 'realm' can't "
            "be removed."
        ),
    )


JobRow = Annotated[
    dict[str, object],
    Fields(
        {
            "id": str,
            "enabled": bool,
            "remove-vanished": str | None,
            "last-run": int | None,
            "next-run": int | None,
        },
        NewJob,
    ),
]
"""A job's settings. The list also has the times of its runs, in Unix seconds."""


@method("GET", "/cluster/jobs/realm-sync", permission=CLUSTER_AUDIT)
async def list_jobs(ctx: Context, p: NoParameters) -> list[Marked[JobRow]]:
    """List the jobs that sync a realm's users and groups, with their last and next run times."""
    runs, broken = shared_runs(ctx.store), ctx.service(FileChecks).without_effect(FILE)
    rows = []
    for job in jobs_of_type(ctx.store, TYPE).values():
        row = _row(job)
        if job.id in runs and runs[job.id].last_run:
            row["last-run"] = int(runs[job.id].last_run)
        next_time = upcoming_run(job) if enabled(job) and job.id not in broken else None
        rows.append(row if next_time is None else {**row, "next-run": int(next_time)})
    return rows


@method("GET", "/cluster/jobs/realm-sync/{id}", permission=CLUSTER_AUDIT)
async def read_job(ctx: Context, p: JobId) -> Marked[JobRow]:
    """Get the realm, the schedule and the options of a sync job."""
    return _row(_job(ctx, p.id))


@method("POST", "/cluster/jobs/realm-sync/{id}", permission=_SYNC, protected=True)
async def create_job(ctx: Context, p: NewJob) -> None:
    """Create a job that syncs users and groups from LDAP or Active Directory on a schedule."""
    if p.realm is None:
        raise ParameterError({"realm": "choose the realm to sync"})
    settings = p.settings()
    _check(ctx, settings)

    def add(file: SectionFile) -> SectionFile:
        if any(section.id == p.id for section in file.sections):
            raise ParameterError({"id": f"job '{p.id}' already exists"})
        return file.with_section(TYPE, p.id, settings)

    await change_jobs(ctx.store, add, who=ctx.identity.name)


@method("PUT", "/cluster/jobs/realm-sync/{id}", permission=_SYNC, protected=True)
async def update_job(ctx: Context, p: ChangedJob) -> None:
    """Change the schedule or the options of a job that syncs a realm."""
    if "schedule" in p.delete:
        raise ParameterError({"delete": "a job needs a schedule; to stop the job, set 'enabled' to 0"})
    await change_jobs(ctx.store, lambda file: _updated(ctx, p, file), who=ctx.identity.name)


def _updated(ctx: Context, p: ChangedJob, file: SectionFile) -> SectionFile:
    """Returns jobs.cfg with a job's new settings. Raises ``KvorumError`` if the change is not allowed."""
    job = _job(ctx, p.id)
    if p.realm not in (None, job.options.get("realm")):
        raise ParameterError(
            {
                "realm": (
                    f"job '{p.id}' syncs realm '{job.options.get('realm')}'; create another job "
                    "for other realms"
                )
            }
        )
    changed = GUARDS.changed(job, p.settings(), set(p.delete) - {"realm"})
    _check(ctx, changed.options)
    return file.replaced(job, changed)


@method("DELETE", "/cluster/jobs/realm-sync/{id}", permission=CLUSTER_MODIFY, protected=True)
async def delete_job(ctx: Context, p: JobId) -> None:
    """Remove a job that syncs a realm. The users and groups that it created remain."""
    await change_jobs(ctx.store, lambda file: file.without(_job(ctx, p.id)), who=ctx.identity.name)


def _row(job: Section) -> Row:
    options = {
        name: job.flag(name, invalid=False) if name in _FLAGS else text for name, text in job.options.items()
    }
    return {"id": job.id, "enabled": True, **options}


def _job(ctx: Context, id: str) -> Section:
    if (job := jobs_of_type(ctx.store, TYPE).get(id)) is None:
        raise KvorumError(f"no such realm-sync job '{id}' in {FILE}: it does not exist")
    return job


def _check(ctx: Context, settings: Mapping[str, str]) -> None:
    """Raise ``KvorumError`` if a sync with these settings would be refused."""
    name = settings.get("realm", "")
    realm = read_realms(ctx.store).get(name)
    if realm.type not in DIRECTORIES:
        raise ParameterError(
            {"realm": f"'{name}' is of type {realm.type}; only realms of type ldap and ad have a directory"}
        )
    sync_options = {name: settings[name] for name in OPTIONS if name in settings}
    SyncOptions.of(sync_options, realm.options.get("sync-defaults-options", ""))
