"""Replication jobs in the fake API. A run ends at once."""

from __future__ import annotations

import time
from urllib.parse import parse_qsl

from aiohttp import web
from fake_digest import digest_of, expect_digest
from fake_world import WORLD, Json, data, refuse

from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.server import replies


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
    return data([_identity(row) | {"mode": row.get("mode")} for row in rows])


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
    world, values = request.app[WORLD], dict(await request.post())
    is_sync = values.get("mode") == "sync"
    if is_sync and len(world.online) < 3:
        reason = "the job can't be synchronous, because the cluster needs a third vote"
        return refuse(400, "Parameter verification failed.", mode=reason)
    world.replication.append({**values, "next_sync": int(time.time()) + 900})
    if not is_sync:
        return data(None)
    world.replication[-1] |= {"sync_state": "alone", "sync_reason": "the VM needs a restart"}
    cause = ErrorCode.SYNC_PENDING.cause(vmid=_identity(world.replication[-1])["guest"])
    return replies.result(None, "json", [CodedWarning("The VM can't come into sync yet.", cause)])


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


async def copies(request: web.Request) -> web.Response:
    """Lists the world's copies of a VM, its primary, and the offline nodes."""
    world, vmid = request.app[WORLD], int(request.match_info["vmid"])
    rows = [row for row in world.copies.get(vmid, []) if row["node"] in world.online]
    if guest := world.guests.get(vmid):
        rows.append({"kind": "primary", "node": guest["node"], "origin": "primary", "primary": 1})
    offline = {each["node"] for each in world.guests.values()} - world.online
    return data(rows + [{"kind": "unknown", "node": node, "note": "offline"} for node in sorted(offline)])


async def removed_guests(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    return data([{"vmid": vmid} for vmid, rows in world.copies.items() if rows and vmid not in world.guests])


async def delete_copy(request: web.Request) -> web.Response:
    world, vmid = request.app[WORLD], int(request.match_info["vmid"])
    form = dict(parse_qsl(await request.text()))  # aiohttp reads no form of a DELETE

    def delete() -> None:
        world.copies[vmid] = [row for row in world.copies[vmid] if row["copy"] != form["copy"]]

    return data(world.begin(form["node"], "copydelete", vmid, ["done"], delete))


async def begin(request: web.Request) -> web.Response:
    """Starts a task that uses a copy, and ends at once."""
    values = {**await request.post(), **request.match_info}
    vmid = str(values.get("vmid") or values["id"]).partition("-")[0]
    kind = {"clone": "replicaclone", "recover": "takeover"}[str(values["kind"])]
    return data(request.app[WORLD].begin(str(values["node"]), kind, vmid, ["done"], lambda: None))
