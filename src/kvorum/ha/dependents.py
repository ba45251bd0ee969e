"""Names HA's resources and rules that depend on a guest, and the guests whose failover a change would end."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from kvorum.api.declaration import Context
from kvorum.core.dependents import CLUSTER_READERS, Dependent, Effect, Subject, SubjectType
from kvorum.core.guest_types import GuestType
from kvorum.guests.operations.disk_move import forecast
from kvorum.ha.model import sid_of
from kvorum.ha.outlook.gap_watch import managed_guests
from kvorum.ha.outlook.preview import new_gaps
from kvorum.ha.outlook.protection import Kind
from kvorum.ha.settings import config
from kvorum.ha.settings.changes import read_file
from kvorum.replication.records.config import jobs_of
from kvorum.store import Store

_OF_ONE_GUEST = (SubjectType.GUEST, SubjectType.HA_RESOURCE, SubjectType.REPLICATION_JOB, SubjectType.DISK)


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents in HA's files."""
    store, vmid = ctx.store, subject.vmid
    if subject.type not in _OF_ONE_GUEST or vmid not in managed_guests(store):
        return ()
    type = GuestType.of_id(store.guests(), vmid)
    if subject.type is SubjectType.GUEST:
        return [Dependent.guest(Effect.LEAVES_HA, type, vmid), *_rules(store, sid_of(vmid, type))]
    if subject.type is SubjectType.HA_RESOURCE:
        return () if subject.purge is False else _rules(store, sid_of(vmid, type))
    if subject.type is SubjectType.DISK:
        stays_off = any(gap.kind is Kind.STAYS_OFF for gap in new_gaps(store, _moved(ctx, subject), [vmid]))
    else:
        stays_off = _is_last_replica(store, subject, sid_of(vmid, type))
    return [Dependent.guest(Effect.HA_STAYS_OFF, type, vmid)] if stays_off else ()


def _rules(store: Store, sid: str) -> list[Dependent]:
    rules = read_file(store, config.RULES).file.sections
    return [
        Dependent(Effect.LEAVES_RULE, rule.id, CLUSTER_READERS)
        for rule in rules
        if sid in config.members(rule)
    ]


def _is_last_replica(store: Store, job: Subject, sid: str) -> bool:
    """HA's forecast can't tell this, because it counts a replica until the job's target has removed it."""
    working = [each.id for each in jobs_of(store, job.vmid) if not (each.disabled or each.removing)]
    return (
        working == [job.id] and read_file(store, config.RESOURCES).find(sid).options.get("state") != "ignored"
    )


def _moved(ctx: Context, subject: Subject) -> Mapping[str, str]:
    move = forecast.of(ctx, subject)
    disk = move.config.disks.get(move.key)
    if disk is None or move.volume.storage == subject.storage:
        return {}
    new = replace(disk, file=f"{subject.storage}:vm-{subject.vmid}-new-{move.key}")
    return {ctx.store.guests()[str(subject.vmid)]: move.config.edit({move.key: str(new)}).document.render()}
