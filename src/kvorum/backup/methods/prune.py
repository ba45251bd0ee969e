"""The API methods that prune old backups, or preview which ones would be pruned.

The retention rules come from the request, or else from the storage's settings.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    Privilege,
    StorageName,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.backup.place import Copy, Place
from kvorum.backup.pruning.pruner import Pruner
from kvorum.core.errors import ParameterError
from kvorum.core.keep import backups
from kvorum.core.keep.permit import Permit
from kvorum.core.plain_text import listed
from kvorum.storage import prune, rights
from kvorum.storage.errors import StorageConfigError, StorageError
from kvorum.storage.storages import Storages
from kvorum.store import rescue_marker

_PATH = "/nodes/{node}/storage/{storage}/prunebackups"
_AUDIT = Privilege("/storage/{storage}", "Datastore.Audit", "Datastore.AllocateSpace", any_of=True)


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


@method("GET", _PATH, permission=_AUDIT, where=Where.NODE, protected=True)
async def preview(ctx: Context, p: PruneParameters) -> list[PruneRow]:
    """List a storage's backups, and mark which of them the retention rules would remove.
    Nothing is removed, and the marks can change when backups are added or removed.
    """
    return [row for row, _ in await _marked(ctx, p, _rules(ctx, p), "VM.Audit", rights.BACKUP)]


@method("DELETE", _PATH, permission=LoggedIn(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pvesm prune-backups", "storage"),))  # fmt: skip
async def remove(ctx: Context, p: PruneParameters) -> Work:
    """Remove the backups on a storage that the retention rules don't keep, whichever job has made them.
    Renamed backups are always kept, and so are those that are protected here or in another place. Without
    Datastore.Allocate, only the backups that you have made count.
    """
    acl_path = f"/storage/{p.storage}"
    may_prune_guest = p.vmid is not None and ctx.allowed(acl_path, "Datastore.AllocateSpace") and ctx.allowed(
        f"/vms/{p.vmid}", "VM.Backup"
    )  # fmt: skip
    if not may_prune_guest:
        ctx.require(acl_path, "Datastore.Allocate")
    rules = _rules(ctx, p)
    ctx.service(Storages).get(p.storage)
    pruner = ctx.service(Pruner)

    async def run(log: TaskLog) -> None:
        rules_text = ", ".join(f"{name}={count}" for name, count in rules.items())
        log.line(f"prune options: {rules_text or 'keep-all=1: no backup is removed'}")
        failed = []
        for row, expired in await _marked(ctx, p, rules, rights.BACKUP):
            if expired is not None and pruner.is_being_read(expired[0]):
                log.line(f"{'keep':<9} {row['volid']} (its files are being read)")
                continue
            log.line(f"{row['mark']:<9} {row['volid']}")
            try:
                if expired is not None:
                    await pruner.remove(*expired)
            except StorageError as error:
                log.warn(f"could not remove '{row['volid']}': {error}")
                failed.append(row["volid"])
        await pruner.reclaim(Place(p.storage, ctx.store.node), log)
        if failed:
            raise StorageError(f"could not remove {listed(failed)}; the task's log says why")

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


async def _marked(
    ctx: Context, p: PruneParameters, rules: Mapping[str, int], *privileges: str
) -> list[tuple[PruneRow, tuple[Copy, Permit] | None]]:
    """Returns a row for each backup on which the caller has one of the ``privileges``, newest first.

    A row has its copy and the permit if that expires.
    """
    volumes = await ctx.service(Storages).content(p.storage, content=("backup",))
    volumes = [volume for volume in volumes if any(rights.may_use(ctx, volume, one) for one in privileges)]
    copies = {
        each.name: each for each in ctx.service(Pruner).copies(Place(p.storage, ctx.store.node), volumes)
    }
    rescue = rescue_marker.pending(ctx.store)
    own = {each.volid for each in volumes if rights.may_delete(ctx, p.storage, each)}
    permits = backups.of_command(
        [copies[name] for name in copies if name in own], rules, rescue.time if rescue else 0
    )
    expired = {copy.name: (copy, permit) for copy, permit in permits.items()}
    rows = []
    for volume in volumes:
        row = PruneRow(volid=volume.volid, ctime=volume.ctime, type="unknown", mark="renamed")
        if volume.vmid is not None:
            row["vmid"] = volume.vmid
        if (parsed := prune.parse_backup_name(volume.volid)) is not None:
            row["type"], row["vmid"] = parsed[0], parsed[1]
            unpinned = "remove" if volume.volid in expired else "keep"
            row["mark"] = "protected" if copies[volume.volid].is_pinned else unpinned
        if p.type in (None, row["type"]) and p.vmid in (None, row.get("vmid")):
            rows.append(row)
    orders = {volume.volid: volume.order for volume in volumes}
    rows.sort(key=lambda row: (row["type"], row.get("vmid", 0), -orders[row["volid"]], row["volid"]))
    return [(row, expired.get(row["volid"])) for row in rows]
