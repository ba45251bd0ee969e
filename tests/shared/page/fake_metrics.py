"""Metric servers in the fake API: one server, which one node can't reach."""

from __future__ import annotations

from aiohttp import web
from fake_world import data

HOME = {"id": "home", "type": "influxdb", "server": "192.0.2.20", "port": 8089, "disable": 0}


async def servers(request: web.Request) -> web.Response:
    return data([HOME])


async def server(request: web.Request) -> web.Response:
    return data(HOME)


async def status(request: web.Request) -> web.Response:
    failure = {"dropped": 3, "error": "can't send to '192.0.2.20' port 8089: No route to host"}
    return data(
        [
            {"id": "home", "node": "n1", "state": "unconfirmed", "sent": 9, "dropped": 0},
            {"id": "home", "node": "n2", "state": "failing", "sent": 6, **failure},
        ]
    )


def add_routes(app: web.Application, api: str) -> None:
    """Add the paths that the tab reads. test_dialogs_real.py changes servers."""
    app.router.add_get(f"{api}/cluster/metrics/server", servers)
    app.router.add_get(f"{api}/cluster/metrics/server/home", server)
    app.router.add_get(f"{api}/kvorum/cluster/metrics/status", status)
