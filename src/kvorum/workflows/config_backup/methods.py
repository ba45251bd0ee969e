"""Implements ``pvecm settings``, on the node that gets the request."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    NodeOnly,
    NoParameters,
    Parameters,
    RootOnly,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core import durable
from kvorum.core.entry_checks import words
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.recovery import DaemonLog
from kvorum.storage import Storages, prune
from kvorum.store import Edit, edit_files
from kvorum.store.cluster_files import ClusterFiles
from kvorum.workflows.config_backup import adoption, finding, keys, members, own_archives, restoring, saving
from kvorum.workflows.pve_import.plan import Part, Plan

_PATH = "/kvorum/cluster/settings"


class Export(Parameters):
    archive: str = Field("", max_length=128, description="The name of the backup. Default: the newest.")
    file: str = Field(pattern=r"^/[^\x00]*$", description="The new .tar.gz file on this node.")


class Delete(Parameters):
    archive: str = Field(
        pattern=r"^[,;\s]*[^,;\s].*", max_length=8192, description="The backups' names, with commas."
    )
    storage: StorageName


class WithKey(Parameters):
    keyfile: str = Field(
        max_length=1 << 18,
        description="The text that 'pvecm settings key' has printed. A command takes the name of the file.",
    )


class Source(WithKey):
    archive: str = Field(
        "",
        max_length=128,
        description="The name of a backup of the settings. The guests then come from the backups of the same "
        "run. Default: the newest of each.",
    )
    old: str = Field(
        "", alias="from", description="The former node whose place this one takes, if their names differ."
    )
    storage: str = Field("", description="The storage for disks from backups. Default: their former ones.")
    own_guests: Boolean = Field(
        False, alias="own-guests", description="Let the guests of the other former nodes wait for these."
    )
    gone: str = Field("", description="Former nodes whose addresses other machines have now, with commas.")


class Start(Source):
    yes: Boolean = Field(
        False,
        description="Carry out the plan without asking.",
        json_schema_extra={
            "confirm": {
                "method": f"POST {_PATH}/plan",
                "given": ["keyfile", "archive", "from", "storage", "own-guests", "gone"],
                "show": "{value}",
                "ask": "Carry out this plan (yes/no)? ",
                "accepted": "1",
            }
        },
    )


class Release(Parameters):
    forget: Boolean = Field(
        False, description="Give up the nodes and guests that are not back. Their disks and backups stay."
    )


class OnNode(Parameters):
    node: NodeName


class Save(OnNode):
    storage: StorageName
    rules: str = Field("", pattern=f"^(?:{prune.FORM})?$", description="The rules of retention.")
    owner: str | None = Field(None, max_length=256, description="The job whose archives the rules prune.")


class SettingsBackup(TypedDict):
    """A backup of the cluster's settings. Its name ends with its time."""

    archive: str
    storage: str


@method("POST", f"{_PATH}/key", permission=RootOnly(), protected=True,
        commands=(Command("pvecm settings key", output="text"),))  # fmt: skip
async def key(ctx: Context, p: NoParameters) -> str:
    """Get the key file, without which a lost cluster can't be restored. Keep it outside the cluster.
    It has the key of the settings' backups, and the addresses and passwords of the storages for backups.
    """
    storages = ctx.service(Storages)
    return await edit_files(
        ctx.store, lambda edit: keys.hand_out(edit, storages.config()), who=ctx.identity.name
    )


@method("GET", _PATH, permission=RootOnly(), protected=True, commands=(Command("pvecm settings list"),))
async def index(ctx: Context, p: NoParameters) -> list[SettingsBackup]:
    """List the backups of settings that this node can reach, the newest first."""
    return await _listed(ctx, ctx.service(Storages))


@method("DELETE", _PATH, permission=RootOnly(), protected=True,
        commands=(Command("pvecm settings delete", "archive"),))  # fmt: skip
async def delete(ctx: Context, p: Delete) -> None:
    """Delete backups of the settings from one storage, such as those of a removed job."""
    await ctx.service(saving.Saver).delete(p.storage, words(p.archive))
    ctx.services.checks.run_soon(own_archives.CHECK)


@method("POST", f"{_PATH}/search", permission=RootOnly(), protected=True,
        commands=(Command("pvecm settings search", "keyfile"),))  # fmt: skip
async def search(ctx: Context, p: WithKey) -> list[SettingsBackup]:
    """List the backups of settings for a key file, also on its storages, the newest first.
    Nothing is changed.
    """
    file, storages = _key_file(ctx, p.keyfile), ctx.service(Storages)
    edit = finding.with_key_file(ctx.store, storages.config(), file)
    async with finding.storages_after(storages, edit) as reached:
        return await _listed(ctx, reached, keys.Key(file.key).id)


def _key_file(ctx: Context, text: str) -> keys.KeyFile:
    file = keys.parse(text)
    ctx.warnings.extend(keys.warnings(text, file))
    return file


async def _listed(ctx: Context, storages: Storages, key_id: str = "") -> list[SettingsBackup]:
    found = await finding.archives(storages, failures := Plan())
    ctx.warnings.extend(failures.lines(Part.NOTE))
    return [SettingsBackup(archive=str(name), storage=at) for name, at in found if key_id in ("", name.key)]


@method("POST", f"{_PATH}/export", permission=RootOnly(), protected=True,
        commands=(Command("pvecm settings export", "file"),))  # fmt: skip
async def export(ctx: Context, p: Export) -> None:
    """Write a backup of this cluster's settings as an unencrypted .tar.gz file, to take single files from."""
    if (own := keys.stored(ctx.store)) is None:
        raise KvorumError("this cluster has no backup of its settings; make one with 'vzdump --settings 1'")
    opened = await finding.open_archive(ctx.service(Storages), own, p.archive)
    try:
        await durable.in_thread(_write_new, Path(p.file), opened.tar)
    except OSError as error:
        raise KvorumError(f"can't write '{p.file}': {error.strerror}; name a new file") from None


def _write_new(path: Path, data: bytes) -> None:
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(data)


async def _prepared(ctx: Context, p: Source) -> restoring.Restore:
    wishes = restoring.Wishes(
        _key_file(ctx, p.keyfile), p.archive, p.old, p.storage, p.own_guests, (*words(p.gone),)
    )
    await (prepared := restoring.Restore(ctx, wishes)).prepare()
    return prepared


@method("POST", f"{_PATH}/plan", permission=RootOnly(), protected=True,
        commands=(Command("pvecm settings plan", "keyfile", output="text"),))  # fmt: skip
async def plan(ctx: Context, p: Source) -> str:
    """Show what 'pvecm settings restore' would bring back. Nothing is changed."""
    return "\n".join((await _prepared(ctx, p)).lines)


@method("POST", f"{_PATH}/restore", permission=RootOnly(), protected=True, task=True,
        commands=(Command("pvecm settings restore", "keyfile"),))  # fmt: skip
async def restore(ctx: Context, p: Start) -> Work:
    """Bring a lost node or cluster back on this fresh node: its settings, and its guests.
    No disk is overwritten. A further call, also on a node that has joined since, does what is left.
    """
    prepared = await _prepared(ctx, p)
    if not p.yes:
        raise ParameterError({"yes": "read the plan with 'pvecm settings plan', then add --yes"})
    return Work(restoring.TASK, "", prepared.run)


@method("POST", f"{_PATH}/release", permission=RootOnly(), protected=True, task=True,
        commands=(Command("pvecm settings release"),))  # fmt: skip
async def release(ctx: Context, p: Release) -> Work:
    """Resume HA, replication, pruning and starts at boot after the cluster's restore.
    An entry that names a missing node or guest waits for a further call.
    """
    restoring.check_idle(ctx)
    record = adoption.unfinished(Edit(ctx.store))
    await members.check_gone(record, record.members)

    async def run(log: TaskLog) -> None:
        change = partial(adoption.release, files=ctx.service(ClusterFiles), forget=p.forget)
        for line in (await edit_files(ctx.store, change, who=ctx.identity.name)).render():
            log.line(line)
        await restoring.enable_ha(ctx, log)

    return Work("settingsrelease", "", run, result="the cluster is released")


@method("GET", saving.PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def own_files(ctx: Context, p: OnNode) -> str:
    """Get a node's own files for a backup of the settings, encrypted."""
    return await ctx.service(saving.Saver).encrypted_files()


@method("POST", saving.PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def save(ctx: Context, p: Save) -> None:
    """Back up the settings on a node that is the second place of another node's job."""
    await ctx.service(saving.Saver).save(
        p.storage, prune.parse(p.rules), DaemonLog(), ctx.identity.node or "", p.owner
    )
