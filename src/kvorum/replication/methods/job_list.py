"""API methods that list replication jobs, and the settings of a job."""

from __future__ import annotations

import functools
from typing import Annotated, Literal

from pydantic import AfterValidator, Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Fields,
    LoggedIn,
    NodeName,
    NoParameters,
    Parameters,
    Schedule,
    method,
)
from kvorum.api.declaration.formats import ScheduleOrNever, SchemaPattern
from kvorum.api.declaration.result_schema import Marked
from kvorum.core import sections
from kvorum.core.errors import KvorumError
from kvorum.replication.records.config import FILE, GUARDS
from kvorum.replication.records.retention import MAX_POINTS, normalized
from kvorum.storage import prune
from kvorum.store import Store

Row = dict[str, object]
_FLAGS = ("disable", "freeze")


JobId = Annotated[
    str,
    Field(
        pattern=r"^[1-9][0-9]{2,8}-\d{1,9}$",
        description="The ID of the replication job: the guest's VMID, a hyphen and a number, such as 100-0.",
    ),
]
Times = Annotated[
    Schedule | None,
    Field(
        description=(
            "When the job runs, as a calendar event: */15 is every 15 minutes, *:*:0/5 every 5 seconds."
        )
    ),
]
Rate = Annotated[
    float | None,
    Field(
        ge=0.001,
        description=(
            "The highest speed at which the job sends data, in MB/s (1 MB is 1,000,000 bytes). Default: no "
            "limit."
        ),
    ),
]
Points = Annotated[
    int | None,
    Field(ge=1, le=MAX_POINTS, description="How many replicas the target keeps. Default: 1."),
]


PrunePoints = Annotated[
    str | None,
    Field(
        alias="prune-points",
        max_length=256,
        description=(
            "Which replicas stay, by a backup's rules such as keep-last=3,keep-hourly=24. It replaces "
            "'points'. When space runs short, the middle ones give way."
        ),
    ),
    AfterValidator(normalized),
    SchemaPattern(prune.FORM),
]
Mode = Annotated[
    Literal["async", "sync"] | None,
    Field(
        description=(
            "With 'sync', each write of the running VM also goes to the replica, so a failover loses "
            "nothing. The schedule then only adds earlier replicas. Only for VMs. Default: async."
        )
    ),
]
BootTest = Annotated[
    Schedule | None,
    Field(
        alias="boot-test",
        description=(
            "When the target tests whether the newest replica boots, as a calendar event. Default: never."
        ),
    ),
]
Trim = Annotated[
    Schedule | None,
    Field(
        description=(
            "For a synchronous job: when the VM leaves sync so that its guest agent can trim the file "
            "systems, as a calendar event. Default: never."
        )
    ),
]
Verify = Annotated[
    ScheduleOrNever | None,
    Field(
        description=(
            "When the replica is slowly compared with the guest's disks, as a calendar event or 'never'. "
            "Default: monthly."
        )
    ),
]
Freeze = Annotated[
    Boolean | None,
    Field(
        description=(
            "Have a VM's guest agent freeze the file systems for each scheduled run. A new job gets 0, and a "
            "job without this setting freezes them."
        )
    ),
]
Comment = Annotated[
    str | None, Field(max_length=4096, description="A note about the job, for administrators.")
]


class ReplicationId(Parameters):
    id: JobId


class CreateParameters(ReplicationId):
    type: Literal["local"] = Field(
        "local", description="The only type is 'local': the job replicates to another node of this cluster."
    )
    target: NodeName = Field(description="The node that keeps the replica.")
    mode: Mode = None
    schedule: Times = None
    rate: Rate = None
    points: Points = None
    prune_points: PrunePoints = None
    boot_test: BootTest = None
    trim: Trim = None
    verify: Verify = None
    freeze: Freeze = None
    disable: Boolean | None = Field(None, description="Pause the job. Its settings and its replica are kept.")
    comment: Comment = None
    source: NodeName | None = Field(None, description="The guest's node. Kvorum keeps this up to date.")
    remove_job: Literal["local", "full"] | None = Field(
        None,
        description=(
            "Have Kvorum remove the job in the background. 'full' removes the replica too, and 'local' "
            "leaves it on the target."
        ),
    )


JOB_FIELDS = {"id": str, "type": str, "guest": int, "jobnum": int, "digest": str | None}
JobRow = Annotated[Row, Fields(JOB_FIELDS, CreateParameters)]


@method("GET", "/cluster/replication", permission=LoggedIn(), commands=(Command("pvesr list"),))
async def replication_jobs(ctx: Context, p: NoParameters) -> list[Marked[JobRow]]:
    """List the replication jobs of all guests that the caller may see, with their settings."""
    return [row for row in rows(ctx.store) if ctx.allowed(f"/vms/{row['guest']}", "VM.Audit")]


@method("GET", "/cluster/replication/{id}", permission=LoggedIn(), commands=(Command("pvesr read", "id"),))
async def replication_job(ctx: Context, p: ReplicationId) -> Marked[JobRow]:
    """Get the settings of a replication job, such as its target and schedule."""
    file = ctx.store.read(FILE)
    return {**job_row(ctx, p.id), "digest": file.digest if file else ""}


def rows(store: Store) -> list[Row]:
    """Returns all jobs as rows of the API."""
    file = store.read(FILE)
    return [dict(row) for row in _rows(file.text)] if file else []


@functools.lru_cache(maxsize=1)
def _rows(text: str) -> list[Row]:
    result = []
    for section in sections.parse(text, GUARDS.parse):
        guest, _, number = section.id.partition("-")
        if not (guest.isdecimal() and number.isdecimal()):
            continue
        row: Row = {"id": section.id, "type": section.type, "guest": int(guest), "jobnum": int(number)}
        for key, value in section.options.items():
            row[key] = section.flag(key, invalid=True) if key in _FLAGS else value
        if "rate" in section.options:
            row["rate"] = _number(section.options["rate"])
        if "points" in section.options:
            row["points"] = _number(section.options["points"])
        result.append(row)
    return result


def job_row(ctx: Context, id: str) -> Row:
    """Returns a job's row for the API.

    Raises ``KvorumError`` if the job does not exist, or if the caller may not see it.
    """
    for row in rows(ctx.store):
        if row["id"] == id and ctx.allowed(f"/vms/{row['guest']}", "VM.Audit"):
            return row
    raise KvorumError(f"no such replication job '{id}' in {FILE}: it does not exist")


def _number(text: str) -> float | str:
    try:
        number = float(text)
    except ValueError:
        return text
    return int(number) if number.is_integer() else number
