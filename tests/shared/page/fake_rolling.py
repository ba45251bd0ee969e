"""The fake API's update of the whole cluster. VM 110 can't move."""

from __future__ import annotations

from aiohttp import web
from fake_world import GIB, WORLD, Json, data

PACKAGE = web.AppKey("package", dict[str, Json])
REASON = "usb0 is a device of node 'pve2'"


async def plan(request: web.Request) -> web.Response:
    blocks = request.query["immovable"] == "refuse"
    pinned = {"vmid": 110, "ha": False, "fate": "blocks" if blocks else "shutdown", "reason": REASON}
    moving = [
        {"vmid": 100, "ha": True, "fate": "moves", "target": "pve2", "copied": 0},
        {"vmid": 101, "ha": False, "fate": "moves", "target": "pve3", "copied": 8 * GIB},
    ]
    idle = {
        "code": "none-listed",
        "message": "It is unknown whether pve3 has updates.",
        "values": {"node": "pve3"},
    }
    values = {"node": "pve2", "vmid": "110", "reason": REASON}
    obstacle = {"code": "immovable", "message": f"VM 110 can't leave pve2: {REASON}.", "values": values}
    nodes = [
        {"node": "pve2", "updates": 12, "reboot": "likely", "quorate": True, "guests": [pinned]},
        {"node": "pve", "updates": 12, "reboot": "yes", "quorate": True, "guests": moving},
        {"node": "pve3", "updates": 0, "reboot": "no", "quorate": True, "guests": [], "skipped": idle},
    ]
    nodes[-1]["updates_unknown"] = True
    answer: Json = {"nodes": nodes, "obstacles": [obstacle] * blocks, "warnings": [], "digest": "d1"}
    return data(answer | request.app[PACKAGE])


async def upload(request: web.Request) -> web.Response:
    file = (await request.post())["filename"]
    assert isinstance(file, web.FileField)
    if file.file.read() != b"kvorum":
        return web.json_response(
            {"data": None, "message": "The file is the package 'vim', not Kvorum."}, status=500
        )
    package = {"version": "0.7.1", "sha256": "5f" * 32, "nodes": ["pve", "pve2"]}
    kept = request.app[PACKAGE]
    return data(
        request.app[WORLD].begin("pve", "clusterpackage", "", [], lambda: kept.update(package=package))
    )


async def forget(request: web.Request) -> web.Response:
    request.app[PACKAGE].clear()
    return data(None)


async def progress(request: web.Request) -> web.Response:
    return data(request.app[WORLD].cluster_update)


async def steer(request: web.Request) -> web.Response:
    update, message = request.app[WORLD].cluster_update, "Installing the updates of pve2."
    phases = {"pve2": "install", "pve": "waiting", "pve3": "skipped"}
    changes: dict[str, Json] = {
        "start": {
            "state": "running", "started": 1_800_000_000, "user": "root@pam", "message": message,
            "nodes": [{"node": node, "phase": phase} for node, phase in phases.items()],
            "log": [{"n": 1, "time": 1_800_000_000, "text": message}],
        },
        "pause": {"state": "paused"},
        "continue": {"state": "running"},
        "cancel": {"state": "cancelled", "left": ["VM 101 stays on pve3; it came from pve2."]},
    }  # fmt: skip
    if "action" not in request.match_info:
        assert (await request.post())["digest"] == "d1"
    update |= changes[request.match_info.get("action", "start")]
    return data(update)


async def refresh(request: web.Request) -> web.Response:
    return data(request.app[WORLD].begin("pve", "clusterrefresh", "", [], lambda: None))


def add_routes(app: web.Application, api: str) -> None:
    """Add all paths of this module."""
    path = f"{api}/kvorum/cluster/update"
    app.router.add_get(path, progress)
    app.router.add_get(f"{path}/plan", plan)
    app.router.add_post(path, steer)
    app[PACKAGE] = {}
    app.router.add_post(f"{path}/upload", upload)
    app.router.add_delete(f"{path}/package", forget)
    app.router.add_post(f"{path}/refresh", refresh)
    app.router.add_post(f"{path}/{{action}}", steer)
