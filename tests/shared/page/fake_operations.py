"""The fake API's actions on many guests and on nodes, its pools, and its recorded usage."""

from __future__ import annotations

import math
import time

from aiohttp import web
from fake_world import GIB, WORLD, Json, data

from kvorum.node.history.schema import GUEST, NODE, STORAGE, TIMEFRAMES


async def bulk(request: web.Request) -> web.Response:
    world, form, action = request.app[WORLD], await request.post(), request.match_info["action"]
    changes = {"start": {"status": "running"}, "shutdown": {"status": "stopped"}}

    def on_done() -> None:
        for vmid in str(form["vms"]).split(","):
            world.guests[int(vmid)] |= changes.get(action) or {"node": form["target"]}

    return data(world.begin("pve", f"bulk{action}", "", [], on_done))


async def power(request: web.Request) -> web.Response:
    request.app[WORLD].online.discard(request.match_info["node"])
    return data(None)


async def shut_cluster_down(request: web.Request) -> web.Response:
    return data(request.app[WORLD].begin("pve", "clustershutdown", "", [], lambda: None))


async def maintenance(request: web.Request) -> web.Response:
    form, nodes = await request.post(), request.app[WORLD].ha.in_maintenance
    (nodes.add if form["enable"] == "1" else nodes.discard)(str(form["node"]))
    return data(None)


async def pools(request: web.Request) -> web.Response:
    return data([{"poolid": name, "comment": text} for name, text in request.app[WORLD].pools.items()])


async def samples(request: web.Request) -> web.Response:
    """Returns waves in the real server's columns. The oldest rows have no values."""
    schema = GUEST if "vmid" in request.match_info else STORAGE if "storage" in request.match_info else NODE
    frame = TIMEFRAMES[request.query["timeframe"]]
    end = int(time.time()) // frame.resolution_s * frame.resolution_s
    rows: list[Json] = []
    for age in reversed(range(frame.rows)):
        values = {name: _value(name, age) for name in schema.columns}
        is_known = request.app[WORLD].has_samples and age < 60
        rows.append({"time": end - age * frame.resolution_s} | (values if is_known else {}))
    return data(rows)


def _value(column: str, age: int) -> float:
    """The newest value is a quarter of the CPUs, of 2 GiB or of 8 MiB/s."""
    if column.startswith("max") or column.endswith("total"):
        return 2 * GIB
    share = 0.25 + 0.1 * math.sin(age / len(column))
    if column in ("cpu", "iowait"):
        return share if column == "cpu" else share / 10
    return round(share * (8 << 20 if column.startswith(("net", "disk")) else 2 * GIB))


def add_routes(app: web.Application, api: str) -> None:
    """Add all paths of this module."""
    node = f"{api}/nodes/{{node}}"
    app.router.add_post(f"{api}/cluster/bulk-action/guest/{{action}}", bulk)
    app.router.add_post(f"{node}/status", power)
    app.router.add_post(f"{api}/kvorum/cluster/ha/maintenance", maintenance)
    app.router.add_post(f"{api}/kvorum/cluster/shutdown", shut_cluster_down)
    app.router.add_get(f"{api}/pools", pools)
    for path in (node, f"{node}/qemu/{{vmid}}", f"{node}/lxc/{{vmid}}", f"{node}/storage/{{storage}}"):
        app.router.add_get(f"{path}/rrddata", samples)
