"""Replication jobs in the fake API. A run ends at once."""

from __future__ import annotations

import time

from aiohttp import web
from fake_digest import digest_of, expect_digest
from fake_world import WORLD, Json, data


async def jobs(request: web.Request) -> web.Response:
    """Lists the jobs of one guest, or of all guests of the node."""
    world, node = request.app[WORLD], request.match_info["node"]
    on_node = [str(vmid) for vmid, guest in world.guests.items() if guest["node"] == node]
    guests = [request.query["guest"]] if "guest" in request.query else on_node
    rows = [row for row in world.replication if row["id"].partition("-")[0] in guests]
    return data([_identity(row) | {"vmtype": "qemu"} | row for row in rows])


async def all_jobs(request: web.Request) -> web.Response:
    """Lists all jobs, without their states."""
    rows = request.app[WORLD].replication
    return data([_identity(row) for row in rows])


def _identity(row: Json) -> Json:
    guest, _, number = row["id"].partition("-")
    return {
        "id": row["id"],
        "type": "local",
        "guest": int(guest),
        "jobnum": int(number),
        "target": row["target"],
    }


async def add(request: web.Request) -> web.Response:
    values = dict(await request.post())
    request.app[WORLD].replication.append({**values, "next_sync": int(time.time()) + 900})
    return data(None)


def _stored(request: web.Request) -> Json:
    return next(row for row in request.app[WORLD].replication if row["id"] == request.match_info["id"])


async def job(request: web.Request) -> web.Response:
    return data(_identity(_stored(request)) | {"digest": digest_of(_stored(request))})


async def change(request: web.Request) -> web.Response:
    stored, form = _stored(request), dict(await request.post())
    expect_digest(stored, form)
    form.pop("digest", None)
    for key in str(form.pop("delete", "")).split(","):
        stored.pop(key, None)
    stored |= {key: value == "1" if key == "disable" else value for key, value in form.items()}
    return data(None)


async def remove(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    world.replication = [row for row in world.replication if row["id"] != request.match_info["id"]]
    return data(None)


async def run(request: web.Request) -> web.Response:
    for row in request.app[WORLD].replication:
        if row["id"] == request.match_info["id"]:
            row |= {"last_sync": int(time.time()), "replica_state": "behind", "replica_behind": 0}
            row.pop("replica_unusable", None)
    return data(request.match_info["id"])


async def points(request: web.Request) -> web.Response:
    now = int(time.time())
    return data([
        {"point": f"{number:016x}", "time": now - 3600 * number, "size": number << 20, "disks": "scsi0"}
        for number in range(2)
    ])  # fmt: skip


async def begin(request: web.Request) -> web.Response:
    """Starts a task that ends at once."""
    await request.post()
    node, vmid = request.match_info["node"], request.match_info["id"].partition("-")[0]
    kind = f"replica{request.match_info['kind']}"
    return data(request.app[WORLD].begin(node, kind, vmid, ["done"], lambda: None))
