"""The API methods for backup jobs."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Mapping
from typing import Annotated, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access import read_users
from kvorum.api.declaration import (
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
from kvorum.api.tasks.scheduler import FILE, GUARDS, upcoming_run
from kvorum.backup.jobs import backup_jobs, coverage, new_job
from kvorum.backup.jobs import owners as job_owners
from kvorum.backup.jobs.settings import structured
from kvorum.backup.methods.options import CHOOSE_GUESTS, BackupParameters, format_value
from kvorum.backup.options import Second
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.backup.vzdump.defaults import BUILT_IN, DEFAULT_STORAGE, DefaultsFile
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.core.guest_types import GuestType
from kvorum.core.sections import Section, SectionFile
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import Registry, config_file, containers, owners
from kvorum.guests.model.status.labels import guest_names
from kvorum.storage import Storages
from kvorum.store import Edit, edit_files
from kvorum.store.file_checks import FileChecks
from kvorum.store.node_versions import has_older_node

Row = dict[str, object]
AUDIT, MODIFY = Privilege("/", "Sys.Audit"), Privilege("/", "Sys.Modify")
_NUMBERS = frozenset(
    {"bwlimit", "ionice", "lockwait", "maxfiles", "pigz", "stopwait", "zstd", "restore-test-days"}
)
_FLAGS = frozenset({"all", "enabled", "protected", "quiet", "remove", "repeat-missed", "restore-test",
                    "settings", "stdexcludes", "stop"})  # fmt: skip
_PLACES = frozenset(
    {
        "storage",
        "dumpdir",
        "compress",
        "second-storage",
        "second-node",
        "second-prune-backups",
        "offsite-storage",
    }
)
_ROOT_ONLY = ("dumpdir", "script", "tmpdir")


class JobId(Parameters):
    id: str = Field(max_length=50, pattern=r"^\S+$", description="The ID of the backup job.")


class JobParameters(BackupParameters):
    """The parameters of a backup job: the options of ``vzdump``, plus the schedule and related settings."""

    schedule: Schedule | None = Field(None, description="When the job runs, such as 'sat 02:00'.")
    starttime: str | None = Field(
        None,
        pattern=r"^\d{1,2}:\d{1,2}$",
        description=(
            "An older way to set 'schedule': the time of day, as HH:MM. Ignored if 'schedule' is set."
        ),
    )
    dow: str | None = Field(
        None,
        description=(
            "An older way to set 'schedule': the days of the week, such as mon,thu. Needs 'starttime'."
        ),
    )
    enabled: Boolean | None = Field(
        None, description="Whether the job runs on its schedule. A new job does, unless this is 0."
    )
    repeat_missed: Boolean | None = Field(
        None,
        alias="repeat-missed",
        description="Make up for a run that was missed while the node was off. A new job does.",
    )
    stop: Boolean | None = Field(None, description="Has no effect in a job.")
    comment: str | None = Field(None, max_length=512, description="A note about the job, for administrators.")

    def settings(self) -> dict[str, str]:
        """Returns the options that the caller has set, formatted for jobs.cfg.

        The old options ``starttime`` and ``dow`` are converted to ``schedule``.
        """
        options = self.explicit_options()
        start, days = options.pop("starttime", None), options.pop("dow", None)
        for name in ("id", "second-copy"):
            options.pop(name, None)
        if days and start is None:
            raise ParameterError({"dow": f"'{days}' needs 'starttime'; set both, or use 'schedule'"})
        if start is not None:
            options.setdefault("schedule", f"{days} {start}" if days else start)
        return {name: format_value(value) for name, value in options.items()}


class CreateParameters(JobParameters):
    id: str | None = Field(
        None,
        max_length=50,
        pattern=r"^\S+$",
        description="The ID of the new job. Default: 'backup-' followed by random characters.",
    )
    second_copy: Boolean | None = Field(
        None,
        alias="second-copy",
        description="If each node has its own 'storage', let 'second-node' default to 'auto'. Default: yes.",
    )


class UpdateParameters(JobParameters):
    id: str = Field(max_length=50, pattern=r"^\S+$", description="The ID of the backup job to change.")
    delete: TextList = Field(
        (),
        description=(
            "The names of the settings to remove from the job, separated by commas. 'schedule' can't be "
            "removed."
        ),
    )
    digest: str | None = Field(None, description="Refuse the change if jobs.cfg no longer has this digest.")


JobRow = Annotated[
    dict[str, object],
    Fields(
        {
            "type": str,
            "mode": str,
            "storage": str,
            "enabled": bool,
            "vmid": str | None,
            "exclude": str | None,
            "exclude-path": list[str] | None,
            **dict.fromkeys(("fleecing", "performance", "prune-backups"), dict[str, int | str] | str | None),
            "digest": str | None,
            "next-run": int | None,
            "id": str,
            "kvorum-defaults": dict[str, str] | None,
        },
        JobParameters,
    ),
]
"""A job's settings, and the time of its next run.

``kvorum-defaults`` has the job's 'compress', 'notes-template' and 'repeat-missed', if nobody has chosen them.
"""


class Uncovered(TypedDict):
    """A guest that no job backs up."""

    vmid: int
    type: str
    name: NotRequired[str]


@method("GET", "/cluster/backup", permission=AUDIT)
async def backup_list(ctx: Context, p: NoParameters) -> list[Marked[JobRow]]:
    """List the cluster's backup jobs, with their settings and the time of their next run."""
    defaults, broken = await _defaults(ctx), ctx.service(FileChecks).without_effect(FILE)
    titles = job_owners.titles(ctx.store.read(job_owners.FILE))
    return [_row(job, defaults, broken, titles) for job in backup_jobs(ctx.store).values()]


class JobProposals(TypedDict):
    """What the server proposes for backup jobs."""

    lack_offsite: list[str]
    """The jobs that a new place off site is for."""
    second_nodes: dict[str, str]
    """The 'second-node' of a new job, by its first storage. Any other storage gets none."""


@method("GET", "/kvorum/cluster/backup-proposals", permission=AUDIT, protected=True)
async def proposals(ctx: Context, p: NoParameters) -> JobProposals:
    """List the backup jobs that lack a place off site, and the second node that a new job gets."""
    visible = [
        each
        for each in ctx.service(Storages).config().entries
        if any(ctx.allowed(f"/storage/{each.id}", f"Datastore.{name}") for name in ("Audit", "AllocateSpace"))
    ]
    return JobProposals(
        lack_offsite=[id for id, job in backup_jobs(ctx.store).items() if coverage.lacks_offsite(job)],
        second_nodes=new_job.second_nodes(visible, ctx.store.membership.nodes),
    )


@method("GET", "/cluster/backup/{id}", permission=AUDIT)
async def backup_job(ctx: Context, p: JobId) -> Marked[JobRow]:
    """Get the settings of a backup job, and the time of its next run."""
    defaults, broken = await _defaults(ctx), ctx.service(FileChecks).without_effect(FILE)
    file, titles = ctx.store.read(FILE), job_owners.titles(ctx.store.read(job_owners.FILE))
    return {**_row(job_named(ctx, p.id), defaults, broken, titles), "digest": file.digest if file else ""}


@method("POST", "/cluster/backup", permission=MODIFY, protected=True)
async def create(ctx: Context, p: CreateParameters) -> None:
    """Create a job that backs up guests on a schedule.
    It needs 'schedule', and one of 'vmid', 'pool' and 'all'. By default, the job makes up for missed runs,
    saves the cluster's settings, and keeps each backup on a second node if its storage is local.
    """
    settings = p.settings()
    _check_settings(ctx, settings)
    if "schedule" not in settings:
        raise ParameterError({"schedule": "is missing; set when the job runs, such as 'sat 02:00'"})
    _check_storage(ctx, settings.get("storage"))
    storages, nodes = ctx.service(Storages).config().entries, ctx.store.membership.nodes
    added = new_job.defaults(settings, await _defaults(ctx), storages, nodes, has_older_node(ctx.store))
    if p.second_copy is False:
        added.pop("second-node", None)
    settings |= added
    await _check_second_place(ctx, settings)
    id = p.id or f"backup-{secrets.token_hex(4)}-{secrets.token_hex(2)}"

    def add(file: SectionFile) -> SectionFile:
        if other := next((section for section in file.sections if section.id == id), None):
            noun = "backup job" if other.type == "vzdump" else "job"
            raise ParameterError({"id": f"{noun} '{id}' already exists"}).because(
                ErrorCode.NAME_TAKEN, name=id
            )
        _check_selection({**settings})
        return file.with_section("vzdump", id, settings)

    await _change_with_title(ctx, add, id, job_owners.new_title(added.keys() & new_job.KNOWN_TO_CLIENTS))


@method("PUT", "/cluster/backup/{id}", permission=MODIFY, protected=True)
async def update(ctx: Context, p: UpdateParameters) -> None:
    """Change the settings of a backup job. Another way to select guests replaces the old one.
    'all' keeps the job's 'exclude'.
    """
    settings = p.settings()
    for name in ("delete", "digest"):
        settings.pop(name, None)
    _check_settings(ctx, settings)
    if settings.get("storage") != job_named(ctx, p.id).options.get("storage"):
        _check_storage(ctx, settings.get("storage"))
    if _PLACES & {*settings, *p.delete}:
        kept = {key: value for key, value in job_named(ctx, p.id).options.items() if key not in p.delete}
        await _check_second_place(ctx, kept | settings)

    def change(edit: Edit) -> None:
        edit.check_digest(FILE, p.digest)
        edit.write(FILE, _updated(ctx, p, settings, GUARDS.parse(edit.text(FILE))).render())
        job_owners.note_chosen(edit, p.id, {*settings, *p.delete})

    await edit_files(ctx.store, change, who=ctx.identity.name)


def _updated(
    ctx: Context, p: UpdateParameters, settings: Mapping[str, str], file: SectionFile
) -> SectionFile:
    """Returns jobs.cfg with a job's new settings. Raises ``KvorumError`` if the change is not allowed."""
    job, deleted = job_named(ctx, p.id), set(p.delete)
    if forbidden := [
        name for name in _ROOT_ONLY if name in deleted and name in job.options and not ctx.identity.is_root
    ]:
        raise PermissionDenied(f"only root can delete '{forbidden[0]}' of a backup job")
    deleted |= coverage.replaced_selections(settings)
    if conflicts := deleted & settings.keys():
        raise ParameterError(dict.fromkeys(conflicts, "can't be set and deleted at the same time"))
    if "schedule" in deleted:
        raise ParameterError({"schedule": "can't be deleted; to switch the job off, set 'enabled' to 0"})
    changed = GUARDS.changed(job, settings, deleted)
    _check_selection(changed.options)
    return file.replaced(job, changed)


@method(
    "DELETE",
    "/cluster/backup/{id}",
    permission=MODIFY,
    protected=True,
    affects=Affects(SubjectType.BACKUP_JOB, "{id}"),
)
async def delete(ctx: Context, p: JobId) -> None:
    """Remove a backup job. The backups that it has made stay until you delete them."""
    await _change_with_title(ctx, lambda file: file.without(job_named(ctx, p.id)), p.id, None)


async def _change_with_title(
    ctx: Context, changed: Callable[[SectionFile], SectionFile], id: str, title: job_owners.Title | None
) -> None:
    """Change jobs.cfg and a job's title at once."""

    def change(edit: Edit) -> None:
        edit.write(FILE, changed(GUARDS.parse(edit.text(FILE))).render())
        job_owners.change(edit, {id: title})

    await edit_files(ctx.store, change, who=ctx.identity.name)


@method("GET", "/cluster/backup/{id}/included_volumes", permission=AUDIT)
async def included_volumes(ctx: Context, p: JobId) -> Row:
    """List the guests that a backup job selects, and whether it backs up each of their disks."""
    owner_of = owners(ctx.store.guests())
    users = ctx.store.read("user.cfg")
    covered = coverage.covered(
        [job_named(ctx, p.id)], owner_of, users.text if users else "", include_disabled=True
    )
    children = []
    for vmid in sorted(covered & owner_of.keys()):
        if (file := config_file(ctx.store, owner_of[vmid], vmid)) is not None:
            config = parse_config(vmid, file.text, file.path)
            children.append(
                {"id": vmid, "name": config.name, "type": config.type.api, "children": _disks(config)}
            )
    return {"children": children}


@method("GET", "/cluster/backup-info/not-backed-up", permission=AUDIT)
async def not_backed_up(ctx: Context, p: NoParameters) -> list[Uncovered]:
    """List the guests that no enabled backup job backs up. A job that can't run does not count."""
    owner_of = owners(ctx.store.guests())
    names = guest_names(ctx.store)
    users = ctx.store.read("user.cfg")
    broken = ctx.service(FileChecks).without_effect(FILE)
    working = [job for job in backup_jobs(ctx.store).values() if job.id not in broken]
    covered = coverage.actually_backed_up(working, owner_of, users.text if users else "")
    type_of = Registry(ctx.store).type_of
    return [
        {"vmid": vmid, "type": type_of(vmid).api, "name": names[vmid]}
        if names.get(vmid)
        else {"vmid": vmid, "type": type_of(vmid).api}
        for vmid in sorted(owner_of.keys() - covered)
        if not is_test_vm(vmid) and ctx.allowed(f"/vms/{vmid}", "VM.Audit")
    ]


def _disks(config: GuestConfig) -> list[Row]:
    rows: list[Row] = []
    for key, disk in config.disks.items():
        if config.type is GuestType.CONTAINER and disk.volume is None:
            rows.append({"id": key, "name": disk.file, "included": False, "reason": "not a volume"})
        if disk.volume is None or disk.is_cdrom or is_cloudinit(disk):
            continue
        included = key not in config.left_out_of_backups
        reason = "included" if included else "backup=0"
        rows.append({"id": key, "name": disk.file, "included": included, "reason": reason})
    return rows


async def _defaults(ctx: Context) -> dict[str, object]:
    """Returns the default options of backups on this node.

    An invalid vzdump.conf is ignored here, so that the jobs can still be listed. The error is reported when a
    job runs.
    """
    try:
        configured = await asyncio.to_thread(ctx.service(DefaultsFile).read)
    except KvorumError:
        configured = {}
    return {**BUILT_IN, "storage": DEFAULT_STORAGE, **configured}


def _row(
    job: Section, defaults: Mapping[str, object], broken: set[str], titles: Mapping[str, job_owners.Title]
) -> Row:
    """Returns a job as the API lists it. Mode and storage are always set, because clients expect them."""
    row: Row = {"mode": defaults["mode"], "storage": defaults["storage"]}
    if defaults.get("dumpdir") and "storage" not in job.options:
        row["dumpdir"] = defaults["dumpdir"]
    for key, text in job.options.items():
        if key in _FLAGS:
            row[key] = job.flag(key, invalid=False)
        else:
            row[key] = int(text) if key in _NUMBERS and text.isdecimal() else text
    row |= structured(job)
    if unchosen := [key for key in titles.get(job.id, job_owners.Title()).unchosen if key in job.options]:
        row = {key: value for key, value in row.items() if key not in unchosen}
        row["kvorum-defaults"] = {key: job.options[key] for key in unchosen}
    row |= {"id": job.id, "type": "vzdump", "enabled": enabled(job)}
    if job.id not in broken and (next_run := upcoming_run(job)) is not None:
        row["next-run"] = int(next_run)
    return row


def job_named(ctx: Context, id: str) -> Section:
    """Returns a backup job. Raises ``KvorumError`` if it does not exist."""
    if (job := backup_jobs(ctx.store).get(id)) is None:
        raise KvorumError(f"no such backup job '{id}' in {FILE}: it does not exist")
    return job


def _check_settings(ctx: Context, settings: Mapping[str, str]) -> None:
    if forbidden := [name for name in _ROOT_ONLY if name in settings and not ctx.identity.is_root]:
        raise PermissionDenied(f"only root can set '{forbidden[0]}' of a backup job")
    if (pool := settings.get("pool")) and pool not in read_users(ctx.store).pools:
        raise ParameterError({"pool": f"pool '{pool}' does not exist"})
    if settings.get("settings") == "1" and "dumpdir" in settings:
        raise ParameterError({"settings": "needs 'storage'; it can't be used with 'dumpdir'"})


def _check_storage(ctx: Context, name: str | None) -> None:
    """A storage that is disabled or does not answer passes, because it may be ready at the job's time."""
    entries = ctx.service(Storages).config().entries
    if name and not any(each.id == name and "backup" in each.content for each in entries):
        message = f"there is no storage '{name}' for backups; add it, or give it the content 'backup'"
        raise ParameterError({"storage": message})


async def _check_second_place(ctx: Context, settings: Mapping[str, str]) -> None:
    """Raise ``KvorumError`` if a job's further places can't work."""
    if Second.of(settings, "") is None and not settings.keys() & {"offsite-storage", "second-prune-backups"}:
        return
    from kvorum.backup.places import choice

    if "dumpdir" in settings:
        raise ParameterError({"dumpdir": "a job with a second place needs 'storage' instead"})
    merged, config, store = await _defaults(ctx) | dict(settings), ctx.service(Storages).config(), ctx.store
    choice.check(config, store.membership.nodes, merged)
    first = config.get(str(merged["storage"]))
    (job,) = GUARDS.parse("").with_section("vzdump", "new", settings).sections
    if _guests(ctx, job).intersection(containers(store.guests())):
        for key in sorted(settings.keys() & {"second-storage", "offsite-storage"}):
            if reason := choice.against_containers(first, config.get(settings[key])):
                raise ParameterError({key: reason})


def _guests(ctx: Context, job: Section) -> set[int]:
    users = ctx.store.read("user.cfg")
    return coverage.covered([job], owners(ctx.store.guests()), users.text if users else "")


def _check_selection(settings: Mapping[str, str]) -> None:
    """Check that the job selects its guests in exactly one way: by ``vmid``, ``pool`` or ``all``.

    Raises ``ParameterError``.
    """
    if coverage.selections(settings) != 1:
        raise ParameterError({"vmid": CHOOSE_GUESTS})
