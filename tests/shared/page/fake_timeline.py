"""A guest's timeline and its files in the fake API. The real model joins the world's states."""

from __future__ import annotations

import json

import fake_replication
import msgspec
from aiohttp import web
from fake_world import WORLD, Json, World, answer_with, data

from kvorum.api.declaration.encode import plain
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.storage.model import Volume
from kvorum.workflows.timeline import model, plan

FILES = {"/": [("notes.txt", "f"), ("etc", "d")], "etc": [("<b>hosts", "f"), ("localtime", "l")]}


def add_routes(app: web.Application, api: str) -> None:
    files = f"{api}/kvorum/nodes/{{node}}/file-restore"
    app.router.add_get(f"{api}/kvorum/guests/{{vmid}}/timeline", timeline)
    app.router.add_get(f"{api}/kvorum/cluster/deleted-guests", deleted_guests)
    app.router.add_route("*", f"{api}/kvorum/guests/{{vmid}}/go-back", go_back)
    app.router.add_get(f"{files}/list", listing)
    app.router.add_post(f"{files}/install", install)


async def timeline(request: web.Request) -> web.Response:
    return data(plain((await _read(request))[0]))


async def deleted_guests(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    guests = model.deleted_guests(_backups(world, None), world.guests)
    offline = (node for node in world.backups_elsewhere if node not in world.online)
    unseen = [model.Unseen(node=node, storage="local", reason="silent") for node in offline]
    return data(plain(model.DeletedGuests(guests=guests, unseen=unseen)))


async def go_back(request: web.Request) -> web.Response:
    """Returns the real plan for the world's facts, or begins the task for the plan with a digest."""
    world, vmid = request.app[WORLD], int(request.match_info["vmid"])
    given = {key: str(value) for key, value in (request.query or await request.post()).items()}
    start = given["start"] == "1" if "start" in given else None
    wishes = plan.Wishes(
        given["state"], given.get("place"), given.get("storage"), given.get("keep") != "0", start
    )
    listed, config = await _read(request)
    facts = plan.Facts()
    if listed.node:
        is_lost = listed.node not in world.online
        runs = world.guests[vmid]["status"] == "running" and not is_lost
        facts = plan.Facts(config, runs, primary=listed.node, to_confirm=[listed.node] * is_lost)
    made = plan.plan_of(listed, plan.target_of(listed, vmid, wishes), wishes, facts)
    if request.method == "GET":
        return data(plain(made))
    if given["digest"] != made.digest:
        return answer_with(Conflict("the guest has changed since the plan was made"))
    return data(world.begin(made.node, "qmrollback", vmid, [], lambda: None))


async def _read(request: web.Request) -> tuple[model.Timeline, GuestConfig]:
    world, vmid = request.app[WORLD], int(request.match_info["vmid"])
    rows = json.loads((await fake_replication.copies(request)).text or "")["data"]
    guest = world.guests.get(vmid, {})
    details, home = world.details_of(vmid, guest) if guest else None, guest.get("node", "")
    config = parse_config(vmid, "".join(map(_section, details.snapshots if details else ())))
    entries = model.of_snapshots(config, home, {"local"}) + model.of_copies(rows, None)
    if request.query.get("backups") != "0" and not world.hides_storages:
        entries += model.of_backups(_backups(world, vmid), home, None)
    unseen, parent = model.unseen_nodes(rows, world.online), details.parent if details else None
    listed = model.Timeline(
        entries=model.joined(entries), unseen=unseen, parent=parent or None, node=home or None,
        failure=model.failure(rows),
    )  # fmt: skip
    return listed, config


def _section(row: Json) -> str:
    lines = [f"\n[{row['name']}]", f"#{row['description']}", "scsi0: local:100/vm-100-disk-0.qcow2,size=8G"]
    lines += [f"{key}: {row[key]}" for key in ("snaptime", "parent") if key in row]
    return "\n".join([*lines, "vmstate: local:100/vm-100-state.raw\n" * row.get("vmstate", 0)])


def _backups(world: World, vmid: int | None) -> list[tuple[model.Place, Volume]]:
    return [
        (
            model.Place(node=node, storage=row["volid"].partition(":")[0]),
            msgspec.convert({"format": "vma", "size": 0} | row, Volume, strict=False),
        )
        for node, rows in {**world.backups_elsewhere, "pve": world.volumes}.items()
        for row in rows
        if node in world.online and row["content"] == "backup" and vmid in (None, row.get("vmid"))
    ]


async def listing(request: web.Request) -> web.Response:
    """Lists a folder, once the reader is installed."""
    if all(task.type != "installreader" for task in request.app[WORLD].tasks):
        error = KvorumError("libguestfs is missing")
        return answer_with(error.because(ErrorCode.FILE_READER_MISSING, node=request.match_info["node"]))
    rows = FILES[request.query["filepath"]]
    return data([{"filepath": n, "text": n, "type": t, "leaf": int(t != "d"), "size": 220} for n, t in rows])


async def install(request: web.Request) -> web.Response:
    return data(
        request.app[WORLD].begin(request.match_info["node"], "installreader", "", ["done"], lambda: None)
    )
