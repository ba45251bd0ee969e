"""The fake API's stream of events."""

from __future__ import annotations

import asyncio
import json

import api_schema
import conformance
import fake_rights
from aiohttp import web
from fake_cluster import resource_rows
from fake_problems import problem_rows
from fake_world import WORLD, Json, World, refuse

from kvorum.api.declaration import plain

State = dict[tuple[str, str], Json]


def current_state(world: World) -> State:
    """Returns the state that events report, by event name and key.

    The field ``told`` only makes a change visible, and is not sent.
    """
    rows = fake_rights.visible_rows(world.granted, resource_rows(world))
    state = {("resource", row["id"]): row for row in rows}
    for row in state.values():
        row.pop("uptime", None)
    state |= {("task", task.upid): task.row() for task in reversed(world.tasks) if world.lists_tasks}
    for vmid, guest in world.guests.items():
        path = f"nodes/{guest['node']}/{guest.get('type', 'qemu-server')}/{vmid}.conf"
        details = world.details_of(vmid, guest)
        content = [guest["name"], dict(details.settings), dict(details.waiting), details.parent]
        state["store", path] = {"path": path, "version": 1, "told": [*content, json.dumps(details.snapshots)]}
    online = [name for name in world.votes if name in world.online]
    offline = [name for name in world.votes if name not in world.online]
    for path in ("corosync.conf", "nodes/pve/former-ssl.pem"):
        state["store", path] = {"path": path, "version": 1, "told": [dict(world.votes), world.certificate]}
    files = {
        "user.cfg": (world.users_version, world.pools),
        "storage.cfg": world.storage_entries,
        "replication.cfg": world.replication,
        "jobs.cfg": (world.backup_jobs, world.sync_jobs),
        "ha/resources.cfg": world.ha.resources,
        "ha/rules.cfg": world.ha.rules,
        "failures.jsonl": world.ha.failures,
    }
    for path, entries in files.items():
        state["store", path] = {"path": path, "version": 1, "told": repr(entries)}
    state["problems", ""] = {"told": repr(problem_rows(world))}
    membership = {
        "name": "home" if world.clustered else None,
        "told": bool(world.device),
        "quorate": world.quorate,
        "reason": "",
        "online": online,
        "offline": offline,
    }
    sees_all = fake_rights.may(world.granted, "/", "Sys.Audit")
    return state | ({("cluster", ""): membership} if sees_all else {})


async def events(request: web.Request) -> web.StreamResponse:
    """Stream one task's log, or the changes of the fake cluster. Polls for changes 20 times a second."""
    world = request.app[WORLD]
    if world.events == "absent":
        return refuse(501, "Method 'GET /events' not implemented")
    if world.events == "cut":
        if request.transport is not None:
            request.transport.close()
        raise web.HTTPServiceUnavailable
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream", "Cache-Control": "no-store"})
    if world.events == "held":
        await response.prepare(request)
        await asyncio.sleep(120)
        return response
    last_id = request.headers.get("Last-Event-ID", "")
    world.last_event_ids.append(
        last_id
    )  # first, so that a test that sees the new count also finds this entry
    world.streams += 1
    try:
        await response.prepare(request)
        if upid := request.query.get("task"):
            await stream_task(response, request, world, upid, last_id)
        else:
            await stream_changes(response, request, world, last_id)
    except ConnectionError:
        pass
    finally:
        world.streams -= 1
    return response


def frame(name: str, fields: Json, last_id: str = "") -> bytes:
    value = plain({key: item for key, item in fields.items() if key != "told"})
    conformance.FAULTS.extend(api_schema.event_faults(name, value))
    return (f"id: {last_id}\n" * bool(last_id) + f"event: {name}\ndata: {json.dumps(value)}\n\n").encode()


def is_connected(request: web.Request) -> bool:
    return request.transport is not None and not request.transport.is_closing()


async def stream_changes(
    response: web.StreamResponse, request: web.Request, world: World, last_id: str
) -> None:
    """Stream all changes since the event with the id ``last_id``, which may come from an earlier stream."""
    epoch = world.epoch

    def remember(state: State) -> str:
        world.known_states[event_key := f"{epoch}-{len(world.known_states)}"] = state
        return event_key

    before = world.known_states.get(last_id) if last_id.startswith(f"{epoch}-") else None
    if before is not None:
        await response.write(b": welcome back\n\n")
    else:
        before = current_state(world)
        greeting = ("reset", {"message": "events were missed"}) if last_id else ("hello", {})
        await response.write(frame(*greeting, remember(before)))
    while world.epoch == epoch and world.events == "told" and is_connected(request):
        if world.expired:
            await response.write(frame("expired", {"message": "permission denied - invalid PVE ticket"}))
            return
        current = current_state(world)
        for (name, key), row in current.items():
            if before.get((name, key)) != row:
                before = before | {(name, key): row}
                await response.write(frame(name, row, remember(before)))
        for name, key in before.keys() - current.keys():
            before = {event_key: row for event_key, row in before.items() if event_key != (name, key)}
            if name == "task":  # the server says nothing about a task that drops out of its list
                continue
            gone = {"path": key, "version": 1} if name == "store" else {"id": key}
            await response.write(frame(name, gone | {"gone": 1}, remember(before)))
        await asyncio.sleep(0.05)


async def stream_task(
    response: web.StreamResponse, request: web.Request, world: World, upid: str, last_id: str
) -> None:
    epoch, sent_lines = world.epoch, int(last_id or 0)
    task = next(task for task in world.tasks if task.upid == upid)
    progress = None
    while world.epoch == epoch and world.events == "told" and is_connected(request):
        for number, text in list(enumerate(task.log, 1))[sent_lines:]:
            await response.write(frame("log", {"n": number, "t": text}, str(number)))
        sent_lines = len(task.log)
        if task.progress is not None and task.progress != progress and task.endtime is None:
            progress = task.progress
            await response.write(frame("progress", {"progress": progress, "doing": task.doing}))
        if task.endtime is not None:
            await response.write(frame("end", {"exitstatus": task.status, "endtime": task.endtime}))
            return
        await asyncio.sleep(0.05)
