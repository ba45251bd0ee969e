"""The verdicts in the fake API. The product's own function judges the facts of the fake world."""

from __future__ import annotations

import time
from collections.abc import Iterable

import fake_rights
from aiohttp import web
from fake_world import WORLD, Json, World, data

from kvorum.backup.jobs.coverage import covered
from kvorum.backup.jobs.overdue import BackupState
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.findings import Finding
from kvorum.core.sections import Section
from kvorum.guests.configs import parse_config
from kvorum.ha.outlook.node_loss import Fate
from kvorum.protection.backup_lists import Entry, Place, Stock, owner_of
from kvorum.protection.layout import layout_of
from kvorum.protection.methods.verdicts import VerdictRow, row_of
from kvorum.protection.verdict import Facts, Ha, Job, judge
from kvorum.replication.records.freshness import Freshness, Neglect, Unusable
from kvorum.replication.records.reports import Report, SyncState

_NAS, _NIGHTLY = Place("nas"), Job(CalendarEvent.parse("02:00"))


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


def _facts(world: World, vmid: int, past: Json, has_job: bool) -> Facts:
    guest = world.guests[vmid]
    settings = dict(world.details_of(vmid, guest).settings)
    lines = [*settings.pop("lxc", ()), *((k, v) for k, v in settings.items() if k != "description")]
    lines += [("template", 1)] * bool(guest.get("template"))
    is_managed = world.sid(vmid) in world.ha.resources
    cause = world.ha.causes.get(vmid, "") if is_managed else "unmanaged"
    fate = Fate(vmid, "" if cause else "pve3", Finding(cause) if cause else None)
    return Facts(
        vmid,
        guest["node"],
        layout_of(parse_config(vmid, "".join(f"{key}: {value}\n" for key, value in lines))),
        jobs=[_NIGHTLY] * has_job,
        record=BackupState(past.get("overdue", 0), past.get("last", 0), past.get("failed", 0)),
        replicas=[
            _replica(world, vmid, row) for row in world.replication if row["id"].startswith(f"{vmid}-")
        ],
        ha=Ha(is_managed, fate, guest["status"] != "running", world.quorate),
        is_online=guest["node"] in world.online,
        has_peers=world.clustered,
    )


def rows(world: World, vmids: Iterable[int]) -> list[VerdictRow]:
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
    with_job = covered(jobs, {vmid: guest["node"] for vmid, guest in world.guests.items()}, "")

    def may(path: str, privilege: str) -> bool:
        return fake_rights.may(world.granted, path, privilege)

    facts = (_facts(world, v, past.get(v, {}), v in with_job) for v in vmids if may(f"/vms/{v}", "VM.Audit"))
    return [row_of(judge(each, stock, now), may) for each in facts]


async def verdicts(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    return data(rows(world, (v for v in sorted(world.guests) if request.query.get("vmid", str(v)) == str(v))))


def add_routes(app: web.Application, api: str) -> None:
    """Add the path of the verdicts."""
    app.router.add_get(f"{api}/kvorum/cluster/protection", verdicts)
