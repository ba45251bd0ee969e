"""The fake API's self-test. Only pve3 may fail, and a power cut test waits for the cut."""

from __future__ import annotations

import msgspec
from aiohttp import web
from fake_world import WORLD, Json, data

from kvorum.workflows.selftest.report import Place

ROWS = [
    Place("run", "pve", "local").row("ran", ms=1.2),
    Place("bridge", "pve2", "vmbr0").row("small-mtu", "pve", bytes=9000),
    Place("fencing").row("needs-drill"),
]


def add_routes(app: web.Application, api: str) -> None:
    state: Json = {"running": False, "started": 1_800_000_000, "rows": []}
    for row in ROWS:
        fields = msgspec.to_builtins(row)
        fields["values"]["nodes"] = ", ".join(fields.pop("nodes"))
        state["rows"].append(fields | {"text": row.text})

    async def report(request: web.Request) -> web.Response:
        return data(state | {"text": "no names" if "anonymous" in request.query else "names"})

    async def plan(request: web.Request) -> web.Response:
        obstacles = [f"{node} runs VM 100." for node in request.query.values() if node != "pve3"]
        return data({"obstacles": obstacles, "leaving_sync": [101], "text": ""})

    async def start(request: web.Request) -> web.Response:
        if node := (await request.post()).get("pull-plug"):
            state.update(running=True, cut=node)
        return data(request.app[WORLD].begin("pve", "selftest", "", [], lambda: None))

    app.router.add_get(f"{api}/kvorum/cluster/selftest", report)
    app.router.add_get(f"{api}/kvorum/cluster/selftest/plan", plan)
    app.router.add_post(f"{api}/kvorum/cluster/selftest", start)
