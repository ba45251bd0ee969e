"""API methods that make backups, and read the configuration in a backup."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import cast

from pydantic import Field

from kvorum.api.access import read_users
from kvorum.api.declaration import (
    Authority,
    Boolean,
    Command,
    Context,
    Identity,
    LoggedIn,
    NodeName,
    Parameters,
    Services,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.api.declaration.decode import Decoder
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.log_file import one_line
from kvorum.backup.cluster_settings import ClusterSettings
from kvorum.backup.errors import BackupError
from kvorum.backup.jobs import backup_jobs, watch
from kvorum.backup.jobs import owners as job_owners
from kvorum.backup.methods.options import CHOOSE_GUESTS, BackupParameters, format_value
from kvorum.backup.methods.restore_test import start_next_test
from kvorum.backup.options import BackupOptions
from kvorum.backup.restore.plan import CONFIG
from kvorum.backup.restore.requests import find_archive
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.backup.vzdump.defaults import BUILT_IN, DEFAULT_STORAGE, BackupDefaults, DefaultsFile
from kvorum.backup.vzdump.job import BackupJob, BackupJobs, SecondCopies
from kvorum.backup.vzdump.notice import Recipients
from kvorum.backup.vzdump.targets import backup_storage
from kvorum.backup.worker import client
from kvorum.core import plain_text
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.keep.backups import BY_HAND
from kvorum.core.sections import Section
from kvorum.guests.container.inside import backups
from kvorum.guests.model.registry import owners
from kvorum.guests.operations.secret_settings import masked_file
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.storage import Storages
from kvorum.storage.prune import parse_backup_name
from kvorum.store import Store, restore_marker

_UNLOGGED_OPTIONS = frozenset({"vmid", "node", "stop"})
"""The options to leave out when a job's options are written to the task log as ``--name value``."""
_ROOT_ONLY = ("dumpdir", "script", "tmpdir")
_ADMIN_ONLY = ("bwlimit", "ionice", "performance", "settings", "job-id")
_SENSITIVE_DEFAULTS = frozenset({"dumpdir", "exclude-path", "mailto", "script", "tmpdir"})
"""The default options that reveal details of the node. Only callers with Sys.Audit on the node see them."""


class VzdumpParameters(BackupParameters):
    node: NodeName = Field(description="The node that makes the backups.")
    job_id: str | None = Field(
        None,
        alias="job-id",
        max_length=50,
        pattern=r"^\S+$",
        description=(
            "Run as this backup job: the backups belong to the job, and only its backups are pruned. Also "
            "sets the field 'job-id' of notifications. Needs Sys.Modify on /."
        ),
    )
    stop: Boolean = Field(
        False, description="Stop the backups that are running on the node, and start no new one."
    )
    stdout: Boolean | None = Field(
        None, description="Write the backup to standard output. Only on the command line."
    )


class DefaultsParameters(Parameters):
    node: NodeName
    storage: StorageName | None = Field(
        None,
        description="The storage whose retention rules to show. Default: the node's default backup storage.",
    )


class ExtractParameters(Parameters):
    node: NodeName
    volume: str = Field(
        description=(
            "The volume ID of the backup, such as nas:backup/FILE. Root may also use the path of a file."
        )
    )


@method("POST", "/nodes/{node}/vzdump", permission=LoggedIn(), where=Where.NODE, protected=True, task=True,
        commands=(Command("vzdump", "vmid..."),))  # fmt: skip
async def vzdump(ctx: Context, p: VzdumpParameters) -> Work | str:
    """Back up the selected guests of a node.
    The task fails for a named guest that is on another node, after it has backed up the others. If a job,
    a pool or 'all' selects no guest of the node, the result is 'OK', and no task starts.
    """
    if p.stop:
        return await _stop(ctx)
    requested = p.explicit_options()
    _check_options(ctx, requested)
    merged = await merged_options(ctx, requested)
    if p.vmid and all(is_selftest(ctx.store, vmid) for vmid in p.vmid):
        merged.pop("script", None)
        merged["notification-mode"] = "none"
    if is_paused := restore_marker.is_paused(ctx.store):
        merged["remove"] = False
    options = BackupOptions.of(merged, os.cpu_count() or 1)
    options = _with_allowed_scratch(ctx, options, requested)
    unmanaged = (
        each for each in options.storages if not ctx.allowed(f"/storage/{each}", "Datastore.Allocate")
    )
    owner = job_owners.of_jobs(ctx.store).get(options.job_id, BY_HAND)
    options = replace(options, unmanaged=tuple(unmanaged), user=ctx.identity.name, owner=owner)
    if options.storage:
        ctx.require(f"/storage/{options.storage}", "Datastore.AllocateSpace")
        if "prune-backups" in requested:
            ctx.require(f"/storage/{options.storage}", "Datastore.Allocate")
        if not options.script:  # a script may enable the storage in job-init
            backup_storage(ctx.service(Storages), options.storage)
    vmids = _selected_vmids(ctx, p)
    if not vmids and not _saves_only_settings(ctx, p):
        return "OK"
    job = BackupJob(
        vmids,
        options,
        _arguments(requested),
        Recipients.of(merged),
        settings=ctx.service(ClusterSettings) if p.cluster_settings else None,
        twins=_twins(ctx, p, options, merged),
    )
    jobs = ctx.service(BackupJobs)
    if p.restore_test and not options.storage:
        raise ParameterError({"restore-test": "needs 'storage'; it can't be used with 'dumpdir'"})

    async def run(log: TaskLog) -> None:
        remarks = await asyncio.to_thread(ctx.service(DefaultsFile).ignored)
        remarks += [f"no backup is pruned {restore_marker.UNTIL}"] if is_paused else []
        for message in remarks:
            log.line(f"INFO: {message}")
        try:
            await jobs.run(job, log, ctx.identity.name)
        except BackupError:
            if p.restore_test:
                await start_next_test(ctx, options.storage, vmids, p.restore_test_days, log)
            raise
        if p.restore_test:
            await start_next_test(ctx, options.storage, vmids, p.restore_test_days, log)

    return Work("vzdump", str(vmids[0]) if len(vmids) == 1 else "", run)


def _arguments(requested: Mapping[str, object]) -> str:
    logged = ((name, value) for name, value in requested.items() if name not in _UNLOGGED_OPTIONS)
    return " ".join(f"--{name} {one_line(format_value(value))}" for name, value in logged)


def _selections(p: VzdumpParameters) -> int:
    return sum((p.vmid is not None, p.pool is not None, bool(p.all) or p.exclude is not None))


def _saves_only_settings(ctx: Context, p: VzdumpParameters) -> bool:
    """Returns whether a node without selected guests saves the settings. Of a job's nodes, one is enough."""
    if not p.cluster_settings:
        return False
    if job := backup_jobs(ctx.store).get(p.job_id or ""):
        return watch.answers_for(ctx.store, job) and not restore_marker.is_paused(ctx.store)
    if restore_marker.is_paused(ctx.store) and not _selections(p):
        raise BackupError(f"the cluster's settings are not backed up {restore_marker.UNTIL}")
    return True


def _twins(
    ctx: Context, p: VzdumpParameters, options: BackupOptions, merged: Mapping[str, object]
) -> SecondCopies | None:
    """Checks the further places of a run, if it has any."""
    if not (options.further or p.second_prune_backups):
        return None
    from kvorum.backup.places import choice
    from kvorum.backup.places.debts import Twins

    for place in options.further:
        ctx.require(f"/storage/{place.storage}", "Datastore.AllocateSpace")
    if options.second is not None and (p.prune_backups, p.second_prune_backups) != (None, None):
        ctx.require(f"/storage/{options.second.storage}", "Datastore.Allocate")
    if not p.job_id:  # a job makes the first copy, whatever has become of its further places
        choice.check(ctx.service(Storages).config(), ctx.store.membership.nodes, merged)
    return ctx.service(Twins)


async def start_job(services: Services, store: Store, job: Section, user: str = "root@pam") -> str:
    """Run a backup job on this node: start a task that backs up the job's local guests.

    Returns the task's id, or "" if there is nothing to do. A job always has root's rights, and ``user`` only
    owns the task. Raises ``KvorumError`` if the backup can't be started.
    """
    field_names = {field.alias or name for name, field in VzdumpParameters.model_fields.items()}
    field_names -= {"stop", "maxfiles"}  # the API stores 'maxfiles' as 'prune-backups'
    options = {key: value for key, value in job.options.items() if key in field_names}
    if paths := job.values("exclude-path"):  # Proxmox VE writes a line for each
        options["exclude-path"] = ",".join(paths)
    if "mailto" in options:
        options["mailto"] = ",".join(Recipients.of(options).mailto)
    options |= {"node": store.node, "job-id": job.id}
    ctx = Context(store, services, Identity("root@pam"), services.get(Authority))
    parameters = Decoder(VzdumpParameters).decode({}, list(options.items()))
    work = await vzdump(ctx, cast(VzdumpParameters, parameters))
    return services.get(TaskRunner).start(work, user) if isinstance(work, Work) else ""


@method("GET", "/nodes/{node}/vzdump/defaults", permission=LoggedIn(), where=Where.NODE, protected=True)
async def defaults(ctx: Context, p: DefaultsParameters) -> BackupDefaults:
    """Get a node's default backup options.
    They come from the storage's retention rules, /etc/vzdump.conf and Kvorum's built-in values.
    """
    options = await merged_options(ctx, {"storage": p.storage} if p.storage else {})
    acl_path = f"/storage/{options['storage']}"
    ctx.require(acl_path, "Datastore.Audit", "Datastore.AllocateSpace")
    if not ctx.allowed(f"/nodes/{p.node}", "Sys.Audit"):
        options = {name: value for name, value in options.items() if name not in _SENSITIVE_DEFAULTS}
    return cast(BackupDefaults, options)


@method("GET", "/nodes/{node}/vzdump/extractconfig", permission=LoggedIn(), where=Where.NODE, protected=True,
        commands=(Command("pvesm extractconfig", "volume", output="text"),))  # fmt: skip
async def extract_config(ctx: Context, p: ExtractParameters) -> str:
    """Get the guest's configuration that is saved in a backup, as text.
    Secrets are masked, unless you may change them in that guest.
    """
    archive = await find_archive(ctx, p.volume)
    if isinstance(archive, str) and backups.is_tar(archive):
        text = plain_text.readable((await backups.read_saved(Path(archive))).config)
    else:
        configs = (await client.inspect_backup(archive)).configs
        text = configs.get(backups.CONFIG, configs.get(CONFIG, ""))
    name = parse_backup_name(p.volume)
    return masked_file(ctx, name[1] if name else None, text)


async def merged_options(ctx: Context, requested: Mapping[str, object]) -> dict[str, object]:
    """Returns the given options, completed with defaults.

    A default comes from the first of these sources that has one: the storage (only for ``prune-backups``),
    vzdump.conf, and ``BUILT_IN``.

    Raises ``KvorumError`` if ``requested`` names a storage that does not exist. A missing default storage is
    not an error, because the backup may not need it.
    """
    configured = await asyncio.to_thread(ctx.service(DefaultsFile).read)
    options = {**BUILT_IN, "storage": DEFAULT_STORAGE, **configured}
    storage = str(requested.get("storage", options["storage"]))
    storages = ctx.service(Storages).config()
    if "storage" in requested or any(entry.id == storage for entry in storages.entries):
        options["prune-backups"] = (
            storages.get(storage).options.get("prune-backups") or options["prune-backups"]
        )
    if "storage" in requested:
        options.pop("dumpdir", None)
    return {**options, **requested}


def _selected_vmids(ctx: Context, p: VzdumpParameters) -> list[int]:
    """Returns the ids of the guests that the request selects on this node.

    If the request lists an id that exists on no node, that id is included too, so that its backup is reported
    as failed. So is a guest of another node, except in a job, which runs on all nodes.
    """
    owner_of, node = owners(ctx.store.guests()), ctx.store.node
    if p.cluster_settings and not (_selections(p) or p.job_id):
        return []
    if _selections(p) != 1:
        raise ParameterError({"vmid": CHOOSE_GUESTS})
    if p.vmid is not None:
        for vmid in p.vmid:
            ctx.require(f"/vms/{vmid}", "VM.Backup")
        return [int(vmid) for vmid in p.vmid if not p.job_id or owner_of.get(int(vmid), node) == node]
    local = [vmid for vmid, owner in owner_of.items() if owner == node and not is_test_vm(vmid)]
    if p.pool is not None:
        if (pool := read_users(ctx.store).pools.get(p.pool)) is None:
            raise ParameterError({"pool": f"pool '{p.pool}' does not exist"})
        local = [vmid for vmid in local if vmid in pool.vms]
    excluded = {int(vmid) for vmid in p.exclude or ()}
    return [vmid for vmid in local if vmid not in excluded and ctx.allowed(f"/vms/{vmid}", "VM.Backup")]


def _check_options(ctx: Context, requested: Mapping[str, object]) -> None:
    """Raise ``PermissionDenied`` for options that the caller may not use."""
    if forbidden := [name for name in _ROOT_ONLY if name in requested and not ctx.identity.is_root]:
        raise PermissionDenied(f"only root can use '{forbidden[0]}'")
    if any(name in requested for name in _ADMIN_ONLY):
        ctx.require("/", "Sys.Modify")


def _with_allowed_scratch(
    ctx: Context, options: BackupOptions, requested: Mapping[str, object]
) -> BackupOptions:
    """Leaves out a fleecing storage that the caller may not use. Released versions accept such a call."""
    path = f"/storage/{options.scratch_storage}"
    if (
        options.scratch_storage
        and "fleecing" in requested
        and not ctx.allowed(path, "Datastore.AllocateSpace")
    ):
        return replace(options, scratch_storage="")
    return options


async def _stop(ctx: Context) -> str:
    """Stop the running jobs of this node."""
    ctx.require(f"/nodes/{ctx.store.node}", "Sys.Modify")
    tasks = ctx.service(TaskRunner)
    for record in tasks.running():
        if record.upid.type == "vzdump":
            await tasks.stop(str(record.upid), ctx.identity.name)
    return "OK"
