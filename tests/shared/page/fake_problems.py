"""The fake API's list of problems and its cluster log, and the remedies that no other fake has."""

from __future__ import annotations

from aiohttp import web
from fake_world import WORLD, Json, World, data


def problem(code: str, object: str, message: str, severity: str = "error", **values: str | int) -> Json:
    """Returns an entry of the list. ``object`` has the form ``node/pve``."""
    type, _, id = object.partition("/")
    row: Json = {"code": code, "severity": severity, "object": {"type": type, "id": id}, "nodes": ["pve"]}
    return row | {"message": message, "remedy": "Mend it.", "values": values, "group": f"{code}:{id}"}


async def problems(request: web.Request) -> web.Response:
    return data(problem_rows(request.app[WORLD]))


def problem_rows(world: World) -> list[Json]:
    offline = [node for node in world.votes if node not in world.online]
    rows = [
        problem("node-offline", f"node/{node}", f"Node {node} is offline.", node=node) for node in offline
    ]
    if world.ha.resources and (nodes := ", ".join(sorted(world.online - world.ha.agents))):
        rows.append(problem("ha-off", "cluster", f"HA does not run on {nodes}.", "warning", nodes=nodes))
    return rows + world.problems


async def log(request: web.Request) -> web.Response:
    source = {
        "time": 1_773_435_604,
        "pri": 4,
        "tag": "pvedaemon",
        "pid": 1,
        "node": "pve",
        "user": "root@pam",
    }
    entries = request.app[WORLD].ha.log
    return data([source | {"id": f"{uid}:pve", "uid": uid} | entry for uid, entry in enumerate(entries)])


async def changes(request: web.Request) -> web.Response:
    source = {"time": 1_773_435_604, "user": "anna@pve", "vmid": 100}
    memory = {"key": "memory", "old": "512", "new": "256"}
    return data(
        [source | {"version": 2, "items": [memory]}, source | {"version": 1, "event": "created", "items": []}]
    )


async def failures(request: web.Request) -> web.Response:
    vmid = request.query.get("vmid")
    rows = [{"time": 1_773_435_604, **row} for row in request.app[WORLD].ha.failures]
    return data([row for row in rows if vmid is None or int(vmid) in row["guests"]])


async def rescues(request: web.Request) -> web.Response:
    return data([])


async def create_bridge(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    return data(world.begin(request.match_info["node"], "srvreload", "networking", [], lambda: None))


async def key_file(request: web.Request) -> web.Response:
    return data('{"key": "secret"}')


async def release(request: web.Request) -> web.Response:
    return data(request.app[WORLD].begin("pve", "settingsrelease", "", ["released"], lambda: None))


async def version(request: web.Request) -> web.Response:
    return data({"version": "0.7.0", "release": "0.7", "repoid": "5f000000"})


def add_routes(app: web.Application, api: str) -> None:
    """Add all paths of this module."""
    app.router.add_get(f"{api}/cluster/problems", problems)
    app.router.add_post(f"{api}/cluster/problems", problems)
    app.router.add_get(f"{api}/cluster/log", log)
    app.router.add_get(f"{api}/kvorum/cluster/changes", changes)
    app.router.add_get(f"{api}/kvorum/cluster/failures", failures)
    app.router.add_get(f"{api}/kvorum/cluster/rescues", rescues)
    app.router.add_get(f"{api}/version", version)
    app.router.add_post(f"{api}/kvorum/nodes/{{node}}/network/bridge", create_bridge)
    app.router.add_post(f"{api}/kvorum/cluster/settings/key", key_file)
    app.router.add_post(f"{api}/kvorum/cluster/settings/release", release)
