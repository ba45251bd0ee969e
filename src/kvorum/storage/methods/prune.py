"""The API methods that prune old backups, or preview which ones would be pruned.

The retention rules come from the request, or else from the storage's settings.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.interface import (
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    StorageName,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.storage import prune, rights
from kvorum.storage.errors import StorageConfigError, StorageError
from kvorum.storage.methods.models import AUDIT
from kvorum.storage.prune import Backup
from kvorum.storage.roles.backups import reclaim
from kvorum.storage.storages import Storages

_PATH = "/nodes/{node}/storage/{storage}/prunebackups"


class PruneParameters(Parameters):
    node: NodeName
    storage: StorageName
    prune_backups: str | None = Field(
        None,
        alias="prune-backups",
        description=(
            "The rules for which backups to keep, such as keep-last=3,keep-daily=7. Default: the storage's "
            "rules. Without any rules, all backups are kept."
        ),
    )
    type: Literal["qemu", "lxc"] | None = Field(
        None, description="Include only the backups of VMs (qemu) or of containers (lxc)."
    )
    vmid: Vmid | None = Field(None, description="Include only the backups of the guest with this VMID.")


class PruneRow(TypedDict):
    """One backup. ``mark`` says whether the rules keep or remove it."""

    ctime: int
    mark: str
    type: str
    volid: str
    vmid: NotRequired[int]


@method("GET", _PATH, permission=AUDIT, where=Where.NODE, protected=True)
async def preview(ctx: Context, p: PruneParameters) -> list[PruneRow]:
    """List a storage's backups, and mark which of them the retention rules would remove.
    Nothing is removed, and the marks can change when backups are added or removed.
    """
    backups = await _marked_backups(ctx, p, _rules(ctx, p), "VM.Audit", rights.BACKUP)
    return list(map(_row, backups))


@method("DELETE", _PATH, permission=LoggedIn(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pvesm prune-backups", "storage"),))  # fmt: skip
async def remove(ctx: Context, p: PruneParameters) -> Work:
    """Remove the backups on a storage that the retention rules don't keep.
    Protected and renamed backups are always kept.
    """
    acl_path = f"/storage/{p.storage}"
    may_prune_guest = p.vmid is not None and ctx.allowed(acl_path, "Datastore.AllocateSpace") and ctx.allowed(
        f"/vms/{p.vmid}", "VM.Backup"
    )  # fmt: skip
    if not may_prune_guest:
        ctx.require(acl_path, "Datastore.Allocate")
    rules = _rules(ctx, p)
    kind, readers = ctx.service(Storages).get(p.storage), ctx.service(Storages).volumes.backup_readers

    async def run(log: TaskLog) -> None:
        rules_text = ", ".join(f"{name}={count}" for name, count in rules.items())
        log.line(f"prune options: {rules_text or 'keep-all=1: no backup is removed'}")
        for backup in await _marked_backups(ctx, p, rules, rights.BACKUP):
            if backup.mark == "remove" and readers.node_of(VolumeId.parse(backup.volid)):
                log.line(f"{'keep':<9} {backup.volid} (its files are being read)")
                continue
            log.line(f"{backup.mark:<9} {backup.volid}")
            if backup.mark != "remove":
                continue
            try:
                await ctx.service(Storages).volumes.remove(VolumeId.parse(backup.volid))
            except StorageError as error:
                log.warn(f"could not remove '{backup.volid}': {error}")
        await reclaim(kind, log.line)

    return Work("prunebackups", p.storage, run)


def _rules(ctx: Context, p: PruneParameters) -> Mapping[str, int]:
    """Returns the retention rules from the request, or else from the storage.

    Raises ``ParameterError`` and ``StorageError``.
    """
    if p.prune_backups is not None:
        try:
            return prune.parse(p.prune_backups)
        except ValueError as error:
            raise ParameterError({"prune-backups": str(error)}) from None
    text = ctx.service(Storages).config().get(p.storage).options.get("prune-backups", "")
    try:
        return prune.parse(text)
    except ValueError as error:
        raise StorageConfigError(f"storage.cfg: storage '{p.storage}': prune-backups: {error}") from None


async def _marked_backups(
    ctx: Context, p: PruneParameters, rules: Mapping[str, int], *privileges: str
) -> Iterable[Backup]:
    """Returns the marked backups of the VMs on which the caller has one of the ``privileges``."""
    volumes = await ctx.service(Storages).content(p.storage, content=("backup",))
    volumes = [volume for volume in volumes if any(rights.may_use(ctx, volume, one) for one in privileges)]
    return [
        backup
        for backup in prune.mark_backups(volumes, rules)
        if p.type in (None, backup.type) and p.vmid in (None, backup.vmid)
    ]


def _row(backup: Backup) -> PruneRow:
    row = PruneRow(volid=backup.volid, ctime=backup.ctime, type=backup.type, mark=backup.mark)
    if backup.vmid is not None:
        row["vmid"] = backup.vmid
    return row
