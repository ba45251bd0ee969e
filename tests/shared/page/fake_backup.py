"""Backups in the fake API. They are volumes of the storage ``local``."""

from __future__ import annotations

import time

import fake_rights
from aiohttp import web
from fake_world import GIB, WORLD, Json, data

from kvorum.api.declaration.encode import plain
from kvorum.backup.jobs import by_hand
from kvorum.backup.jobs.coverage import covered
from kvorum.backup.vzdump.defaults import BUILT_IN
from kvorum.core.sections import Section


async def make(request: web.Request) -> web.Response:
    world, form = request.app[WORLD], await request.post()
    vmid, storage = str(form.get("vmid", "100")), str(form["storage"])
    name = f"backup/vzdump-qemu-{vmid}-2026_03_13-21_00_04.vma.zst"
    row: Json = {"volid": f"{storage}:{name}", "content": "backup", "format": "vma.zst", "size": GIB}
    row |= {"vmid": int(vmid.split(",")[0]), "ctime": 1_773_435_604, "notes": form.get("notes-template", "")}
    lines = ["INFO: Backup job finished successfully"]
    node = request.match_info["node"]
    return data(world.begin(node, "vzdump", vmid, lines, lambda: world.volumes.append(row)))


async def plan(request: web.Request) -> web.Response:
    """Returns the real plan. Only pve and the nodes in ``backups_elsewhere`` have a storage for backups."""
    world = request.app[WORLD]
    owners = {vmid: guest["node"] for vmid, guest in world.guests.items()}
    jobs = [
        {"storage": "local"} | {key: str(int(v) if isinstance(v, bool) else v) for key, v in job.items()}
        for job in world.backup_jobs.values()
    ]
    guests = [
        by_hand.Guest(
            vmid,
            owners[vmid],
            [job for job in jobs if vmid in covered([Section("vzdump", "", job)], owners, "")],
        )
        for vmid in map(int, request.query["vms"].split(","))
    ]
    has_local = {guest.node for guest in guests} <= {"pve", *world.backups_elsewhere}
    storages = [by_hand.Storage("local", is_shared=False, answers=True)] * has_local

    def may_write(storage: str) -> bool:
        return fake_rights.may(world.granted, f"/storage/{storage}", "Datastore.AllocateSpace")

    return data(plain(by_hand.plan(guests, storages, request.query.get("storage", ""), may_write)))


async def defaults(request: web.Request) -> web.Response:
    return data({**BUILT_IN, "storage": request.query["storage"]})


async def test(request: web.Request) -> web.Response:
    """Test a backup: it passes at once."""
    world, form = request.app[WORLD], await request.post()

    def passed() -> None:
        for row in world.volumes:
            if row["volid"] == form["volume"]:
                text = "the guest agent answered 12 s after the start"
                row["verification"] = {"state": "ok", "time": int(time.time()), "text": text}

    lines = [
        "restore test passed: the service passed its check, and the guest agent answered 12 s after the start"
    ]
    return data(world.begin(request.match_info["node"], "restoretest", "100", lines, passed))


async def annotate(request: web.Request) -> web.Response:
    form = await request.post()
    for row in request.app[WORLD].volumes:
        if row["volid"] == request.match_info["volume"]:
            row["protected"] = int(str(form["protected"]))
    return data(None)
