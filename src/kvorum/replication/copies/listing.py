"""Lists the copies of a guest that a caller may see."""

from __future__ import annotations

import math
from typing import cast

import msgspec

from kvorum.api.declaration import Context
from kvorum.guests.model import snapshot_tree as tree
from kvorum.replication.copies import rights
from kvorum.replication.copies.deletion import has_job, is_primary, risk
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.row import CopyRow, Origin, Remark
from kvorum.replication.copies.survey import REASONS, Holding, KeptCopy, Survey
from kvorum.replication.records import carried, primary
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.replica import ASIDE
from kvorum.storage import identities

_UNTIL_NEXT_RUN = "kept until the next run"


async def rows_of(ctx: Context, vmid: int, *, with_primary: bool) -> list[CopyRow]:
    """Returns the copies, the newest first, then the primary, then the nodes that don't answer."""
    inventory = ctx.service(Inventory)
    survey, config = await inventory.survey(vmid), inventory.config(vmid)
    announced = FreshnessReader(ctx.store).copies().get(vmid, {})
    rows: list[CopyRow] = []
    newest = survey.newest
    # No replica carries the snapshots that were restore points.
    snapshots = {*tree.names_of(config)} - tree.restore_points(config).keys() if config else set()
    for copy in survey.copies:
        if not rights.may_use(ctx, vmid, copy, "VM.Audit"):
            continue
        same = (each for each in announced.get(copy.node, ()) if each.job == copy.job)
        ids = b"".join(each.snapshots for each in same if copy.kind == "replica")
        loses = config is not None and snapshots - carried.announced(config, ids)
        is_foreign = copy.is_foreign or _is_older_than_guest(ctx, survey, copy)
        shown = msgspec.structs.replace(copy, is_foreign=is_foreign)
        rows.append(_row(survey, shown, lacks_snapshots=bool(loses)))
        if copy is newest:
            rows[-1]["newest"] = True
    if with_primary and survey.disks and not any(row.get("primary") for row in rows):
        rows.append(_primary_row(survey))
    unknown = (("offline", survey.offline), ("does not answer", survey.silent))
    record = primary.stored(ctx.store, vmid)
    for note, nodes in unknown:
        for node in sorted(nodes):
            row: CopyRow = {"kind": "unknown", "node": node, "note": note}
            if survey.is_stale and survey.disks:
                row["note"] = f"{note}; {survey.unknown(node)}"
            names = [each.name for each in record.copies if each.node == node] if record else []
            rows.append(row | {"recorded": " ".join(names)} if names else row)
    return rows


def _is_older_than_guest(ctx: Context, survey: Survey, copy: KeptCopy) -> bool:
    """Returns whether volumes that only have the names of a guest's disks are from before its creation.

    A guest that lacks its disks may need them all the same.
    """
    if copy.kind != "disks" or not copy.stamps or not survey.owner_has_disks:
        return False
    identity = identities.read(ctx.store, survey.vmid)
    changed_s = max(stamp.changed_s for stamp in copy.stamps.values())
    return identity is not None and changed_s < identity.since < math.inf


def _row(survey: Survey, copy: KeptCopy, *, lacks_snapshots: bool) -> CopyRow:
    origin = _origin(survey, copy)
    lacks = survey.lacks(copy) + (["snapshots"] if lacks_snapshots and origin != "primary" else [])
    row: CopyRow = {"copy": copy.id, "kind": copy.kind, "node": copy.node, "time": int(copy.at)}
    row |= {"disks": " ".join(copy.volumes), "lacks": " ".join(lacks), "origin": origin}
    if origin == "primary":
        row |= {"primary": True, "remark": "present", "note": f"the {survey.type.noun}'s present disks"}
    elif copy.is_foreign:
        row |= {"remark": "foreign", "note": f"of an earlier {survey.type.noun} with this id"}
    elif not survey.owner:
        row |= {"remark": "orphaned", "note": f"the {survey.type.noun} no longer exists"}
    elif copy.reason in REASONS:
        row |= {"remark": cast(Remark, copy.reason), "note": f"kept, because {REASONS[copy.reason]}"}
    elif copy.is_spare:
        row |= {"remark": "spare", "note": "has no data of its own, and goes when this node has a replica"}
    elif copy.undoes_rollback:
        row |= {"remark": "undo", "note": "the disks before going back; kept for a day"}
    elif copy.is_outdated and not copy.made_by:
        end = f"; {_UNTIL_NEXT_RUN}" if copy.is_extra and origin == "job" else ""
        row |= {"remark": "outdated", "note": f"from before a failover, a restore or a change of disks{end}"}
    elif copy.made_by or origin in ("former-job", "set-aside"):
        _remark_on_job(row, copy)
    elif copy.session:
        row |= {"remark": "in-sync", "note": "in sync; a clone gets the data of the last run"}
        row["time"] = int(survey.now)
    elif copy.is_ahead:
        row |= {"remark": "ahead", "note": "was in sync; it is unknown how long after this time"}
    elif copy.is_extra:
        row |= {"remark": "extra", "note": _UNTIL_NEXT_RUN}
    if copy.size:
        row["size"] = copy.size
    if origin != "primary" and risk(survey, copy):
        row["last"] = True
    return row | {"job": copy.job} if copy.job else row


def _remark_on_job(row: CopyRow, copy: KeptCopy) -> None:
    """Add the remark on a copy that its own job does not update."""
    if copy.made_by:
        row["note"] = f"expires by the rules of job {copy.made_by}"
    else:
        row |= {"remark": "neglected", "note": "no job updates or deletes it"}


def _origin(survey: Survey, copy: KeptCopy) -> Origin:
    if copy.kind == "disks":
        return "primary" if is_primary(survey, copy) else "left"
    if copy.kind == "last-state" or copy.last_state:
        return "set-aside" if copy.reason else "failover"
    if has_job(survey, copy.job, copy.node):
        return "job"
    return "set-aside" if int(copy.job.partition("-")[2]) >= ASIDE else "former-job"


def _primary_row(survey: Survey) -> CopyRow:
    node = survey.primary
    row: CopyRow = {"kind": "primary", "node": node, "origin": "primary", "primary": True}
    holding = survey.holdings.get(node, Holding())
    if holding.failure:
        row |= {"remark": "failed", "note": holding.failure}
    present = sorted({*survey.disks} - {*holding.missing})
    return row | {"disks": " ".join(present), "lacks": " ".join(holding.missing)}
