"""The API method that gives the backup jobs a place off site."""

from __future__ import annotations

from typing import Annotated
from urllib.parse import quote

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Parameters,
    Privilege,
    SchemaPattern,
    StorageName,
    TextList,
    method,
)
from kvorum.backup.jobs import backup_jobs, coverage
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.storage import Storages, prune
from kvorum.workflows.protect.steps import Steps

RETENTION = "keep-daily=7,keep-weekly=4,keep-monthly=12"
_NEW_ONLY = (
    "repository",
    "username",
    "server_password",
    "fingerprint",
    "password",
    "prune_backups",
    "append_only",
)


class OffsiteParameters(Parameters):
    storage: StorageName = Field(description="The name of the new storage, or of one that exists.")
    repository: str | None = Field(
        None, description="For a new storage: s3:HOST/BUCKET, sftp:USER@HOST:/PATH or rest:https://HOST/NAME."
    )
    username: str | None = Field(None, description="The access key for S3, or the user at a REST server.")
    server_password: str | None = Field(
        None, alias="server-password", description="The secret key for S3, or the password at a REST server."
    )
    fingerprint: str | None = Field(
        None, description="The SHA-256 fingerprint of the server's certificate, if it is self-signed."
    )
    password: str | None = Field(
        None, description="The password that encrypts the backups there. Keep a copy outside the cluster."
    )
    prune_backups: Annotated[str, SchemaPattern(prune.FORM)] | None = Field(
        None, alias="prune-backups", description=f"The backups that the place keeps. Default: {RETENTION}."
    )
    append_only: Boolean | None = Field(
        None,
        alias="append-only",
        description="The server refuses to delete, so the cluster never prunes there.",
    )
    jobs: TextList = Field(
        (), description="The backup jobs, separated by commas. Default: all that lack one."
    )


@method("POST", "/kvorum/cluster/offsite", permission=Privilege("/", "Sys.Modify"), protected=True,
        commands=(Command("pvecm offsite", "storage"),))  # fmt: skip
async def add_offsite(ctx: Context, p: OffsiteParameters) -> list[str]:
    """Add a restic storage on a server, and let backup jobs copy each new backup there. Returns these jobs.
    Adding the storage needs the same rights as on its own.
    """
    ids, steps = _jobs(ctx, p), ctx.service(Steps)
    if settings := _new_storage(ctx, p):
        ctx.warnings.extend((await steps.call(ctx, "POST", "/storage", settings)).warnings)
    errors = {}
    for id in ids:
        path = f"/cluster/backup/{quote(id, safe='')}"
        try:
            ctx.warnings.extend((await steps.call(ctx, "PUT", path, {"offsite-storage": p.storage})).warnings)
        except KvorumError as error:
            errors[id] = f"job '{id}' can't copy to storage '{p.storage}': {error}"
    if len(errors) == len(ids):
        stays = f"; the storage stays, so go on with: pvecm offsite {p.storage}" if settings else ""
        raise KvorumError(f"{errors[ids[0]]}{stays}")
    ctx.warnings.extend(errors.values())
    return [id for id in ids if id not in errors]


def _jobs(ctx: Context, p: OffsiteParameters) -> list[str]:
    jobs = backup_jobs(ctx.store)
    if unknown := [id for id in p.jobs if id not in jobs]:
        raise ParameterError(
            {"jobs": f"there is no backup job '{unknown[0]}'; see 'pvesh get /cluster/backup'"}
        )
    lacking = (
        id
        for id, job in jobs.items()
        if coverage.lacks_offsite(job) or job.options.get("offsite-storage") == p.storage
        if p.storage not in (job.options.get("storage"), job.options.get("second-storage"))
    )
    if not (ids := list(p.jobs or lacking)):
        advice = "name those that get this one with --jobs" if jobs else "run 'pvecm protect' first"
        raise KvorumError(f"no backup job lacks a place off site; {advice}")
    return ids


def _new_storage(ctx: Context, p: OffsiteParameters) -> dict[str, object]:
    """Returns the request that adds the storage, or nothing if it exists. Raises ``ParameterError``."""
    given = p.model_dump(include=set(_NEW_ONLY), by_alias=True, exclude_none=True)
    if entry := next((each for each in ctx.service(Storages).config().entries if each.id == p.storage), None):
        if not entry.shared:  # a shared folder is the mount of a server, which may stand anywhere
            message = f"storage '{p.storage}' lies on the cluster's own nodes; give a new name, and a server"
            raise ParameterError({"storage": message}).because(ErrorCode.NOT_OFF_SITE, storage=p.storage)
        if given:
            message = f"storage '{p.storage}' exists; leave this out, or change it with 'pvesm set'"
            raise ParameterError({next(iter(given)): message})
        return {}
    if not (p.repository or "").startswith(("s3:", "sftp:", "rest:")):
        forms = "s3:HOST/BUCKET, sftp:USER@HOST:/PATH or rest:https://HOST/NAME"
        raise ParameterError({"repository": f"the new storage '{p.storage}' needs a server; write {forms}"})
    if p.append_only and p.prune_backups:
        raise ParameterError(
            {"prune-backups": "only its server can prune an append-only place; leave this out"}
        )
    rules = {"append-only": 1} if given.pop("append-only", None) else {"prune-backups": RETENTION}
    return {"storage": p.storage, "type": "restic", **rules, **given}
