"""Backup jobs in the fake API."""

from __future__ import annotations

from aiohttp import web
from fake_digest import digest_of, expect_digest
from fake_world import NODES, WORLD, Json, data

from kvorum.backup.jobs import new_job
from kvorum.backup.jobs.coverage import lacks_offsite
from kvorum.core.sections import Section
from kvorum.storage import prune
from kvorum.storage.config import StorageConfig

_FLAGS = frozenset({"all", "enabled", "protected", "repeat-missed", "restore-test", "settings"})
_SELECTIONS = frozenset({"vmid", "all", "exclude", "pool"})


def _row(id: str, job: Json) -> Json:
    defaults: Json = {"mode": "snapshot", "storage": "local", "enabled": True}
    if rules := job.get("prune-backups"):
        job = job | {"prune-backups": prune.parse(rules)}
    return defaults | {"id": id, "type": "vzdump", "next-run": 1_800_000_000} | job


async def jobs(request: web.Request) -> web.Response:
    return data([_row(id, job) for id, job in request.app[WORLD].backup_jobs.items()])


async def proposals(request: web.Request) -> web.Response:
    """Returns the real proposals."""
    world = request.app[WORLD]
    jobs = (Section("vzdump", id, job) for id, job in world.backup_jobs.items())
    text = "".join(
        f"{row['type']}: {row['storage']}\n"
        + "".join(f"\t{key} {value}\n" for key, value in row.items() if key not in ("type", "storage"))
        + "\n"
        for row in world.storage_entries
    )
    second_nodes = new_job.second_nodes(
        StorageConfig.parse(text).entries, NODES if world.clustered else NODES[:1]
    )
    return data(
        {"lack_offsite": [job.id for job in jobs if lacks_offsite(job)], "second_nodes": second_nodes}
    )


async def read(request: web.Request) -> web.Response:
    id = request.match_info["id"]
    job = request.app[WORLD].backup_jobs[id]
    return data({"digest": digest_of(job)} | _row(id, job))


async def write(request: web.Request) -> web.Response:
    """Add or change a job."""
    all_jobs, form = request.app[WORLD].backup_jobs, await request.post()
    id = request.match_info.get("id") or str(form.get("id", f"backup-{len(all_jobs) + 1}"))
    job = all_jobs.setdefault(id, {"settings": "dumpdir" not in form, "repeat-missed": True})
    expect_digest(job, form)
    settings = {key: str(value) for key, value in form.items() if key not in ("id", "digest", "delete")}
    replaced = _SELECTIONS if _SELECTIONS & settings.keys() else frozenset()
    replaced -= {"all", "exclude"} if {"all", "exclude"} & settings.keys() else set()
    for key in {*replaced, *str(form.get("delete", "")).split(",")}:
        job.pop(key, None)
    job |= {key: value == "1" if key in _FLAGS else value for key, value in settings.items()}
    return data(None)


async def run(request: web.Request) -> web.Response:
    lines = [f"job '{request.match_info['id']}' has backed up all its guests"]
    return data(request.app[WORLD].begin("pve", "backupjob", "", lines, lambda: None))


async def uncovered(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    rows = [{"vmid": vmid, "type": "qemu", "name": guest["name"]} for vmid, guest in world.guests.items()]
    return data([] if any(job.get("all") for job in world.backup_jobs.values()) else rows)


def add_routes(app: web.Application, api: str) -> None:
    """Add all paths of backup jobs."""
    path = f"{api}/cluster/backup"
    app.router.add_get(path, jobs)
    app.router.add_get(f"{path}/{{id}}", read)
    app.router.add_get(f"{api}/cluster/backup-info/not-backed-up", uncovered)
    app.router.add_get(f"{api}/kvorum/cluster/backup-proposals", proposals)
    app.router.add_post(path, write)
    app.router.add_post(f"{api}/kvorum/backup-jobs/{{id}}/run", run)
    app.router.add_put(f"{path}/{{id}}", write)
