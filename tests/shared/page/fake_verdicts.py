"""The verdicts in the fake API. The product's own function judges the facts of the fake world."""

from __future__ import annotations

import time
from collections.abc import Iterable
from functools import partial

import fake_rights
from aiohttp import web
from fake_world import WORLD, Json, World, data
from msgspec.structs import replace

from kvorum.backup.jobs.coverage import covered
from kvorum.backup.jobs.overdue import BackupState
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.findings import Finding
from kvorum.core.sections import Section
from kvorum.guests.model.configs import parse_config
from kvorum.ha.outlook.node_loss import Fate
from kvorum.monitoring.verdict.backup_lists import Entry, Place, Stock, owner_of
from kvorum.monitoring.verdict.layout import layout_of
from kvorum.monitoring.verdict.rows import VerdictRow, results_of, row_of
from kvorum.monitoring.verdict.verdict import Facts, Ha, Job, Verdict, judge
from kvorum.replication.records.freshness import Freshness, Neglect, Unusable
from kvorum.replication.records.reports import Report, SyncState

_NAS, _NIGHTLY = Place("nas"), CalendarEvent.parse("02:00")


def _replica(world: World, vmid: int, row: Json) -> Freshness:
    state, at = row.get("sync_state"), row.get("last_sync", 0)
    sync = state and Report(
        SyncState(state), row.get("sync_since", 0), row.get("sync_reason", ""), row.get("sync_percent", 0)
    )
    unusable = row.get("replica_unusable") or (None if at else "no-point")
    unusable = unusable if row["target"] in world.online else "target-off"
    neglect = Neglect.DISABLED if row.get("disable") else Neglect.FAILING if row.get("fail_count") else None
    return Freshness(
        row["id"], vmid, row["target"], at, unusable=unusable and Unusable(unusable), neglect=neglect,
        session="a" if state == "in-sync" else "", sync=sync,
    )  # fmt: skip


def _facts(world: World, vmid: int, past: Json, jobs: list[str]) -> Facts:
    guest = world.guests[vmid]
    settings = dict(world.details_of(vmid, guest).settings)
    lines = [*settings.pop("lxc", ()), *((k, v) for k, v in settings.items() if k != "description")]
    lines += [("template", 1)] * bool(guest.get("template"))
    is_managed = world.sid(vmid) in world.ha.resources
    cause = world.ha.causes.get(vmid, "") if is_managed else "unmanaged"
    fate = Fate(vmid, "" if cause else "pve3", Finding(cause) if cause else None)
    record = BackupState(past.get("overdue", 0), past.get("last", 0), past.get("failed", 0))
    return Facts(
        vmid,
        guest["node"],
        layout_of(parse_config(vmid, "".join(f"{key}: {value}\n" for key, value in lines))),
        jobs=[Job(_NIGHTLY, id=id) for id in jobs],
        record=replace(record, jobs=dict.fromkeys(jobs, record)),
        replicas=[
            _replica(world, vmid, row) for row in world.replication if row["id"].startswith(f"{vmid}-")
        ],
        ha=Ha(is_managed, fate, guest["status"] != "running", world.quorate),
        is_online=guest["node"] in world.online,
        has_peers=world.clustered,
    )


def _judged(world: World, vmids: Iterable[int]) -> dict[int, Verdict]:
    """A guest's last good backup exists, on a shared storage. HA's guests always get the target pve3."""
    now = time.time()
    past = {row["vmid"]: row for row in world.notifications.last}
    entries = (Entry(vmid, owner_of(""), row["last"]) for vmid, row in past.items() if "last" in row)
    by_guest = {(entry.vmid, entry.owner): [(_NAS, entry)] for entry in entries}
    stock = Stock({_NAS: now}, {}, frozenset({"nas", "shared"}), by_guest)
    jobs = [
        Section("vzdump", id, {key: str(int(v) if isinstance(v, bool) else v) for key, v in job.items()})
        for id, job in world.backup_jobs.items()
    ]
    owners = {vmid: guest["node"] for vmid, guest in world.guests.items()}
    guests = {job.id: covered([job], owners, "") for job in jobs}
    facts = (_facts(world, v, past.get(v, {}), [id for id in guests if v in guests[id]]) for v in vmids)
    return {each.vmid: judge(each, stock, now) for each in facts}


def rows(world: World, vmids: Iterable[int]) -> list[VerdictRow]:
    may = partial(fake_rights.may, world.granted)
    visible = (vmid for vmid in vmids if may(f"/vms/{vmid}", "VM.Audit"))
    return [row_of(each, may) for each in _judged(world, visible).values()]


async def job_results(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    results = results_of(_judged(world, world.guests), partial(fake_rights.may, world.granted))
    return data(results)


async def verdicts(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    return data(rows(world, (v for v in sorted(world.guests) if request.query.get("vmid", str(v)) == str(v))))


def add_routes(app: web.Application, api: str) -> None:
    """Add the paths of the verdicts."""
    app.router.add_get(f"{api}/kvorum/cluster/protection", verdicts)
    app.router.add_get(f"{api}/kvorum/cluster/backup-results", job_results)
