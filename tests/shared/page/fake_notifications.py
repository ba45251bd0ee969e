"""Notifications in the fake API: targets, matchers, and backups that are overdue."""

from __future__ import annotations

from aiohttp import web
from fake_world import WORLD, data, refuse


async def targets(request: web.Request) -> web.Response:
    rows = request.app[WORLD].notifications.targets
    keys = ("type", "origin", "comment", "disable")
    return data(
        [{"name": name} | {key: row[key] for key in keys if key in row} for name, row in rows.items()]
    )


async def matchers(request: web.Request) -> web.Response:
    return data([{"name": name} | row for name, row in request.app[WORLD].notifications.matchers.items()])


async def add_matcher(request: web.Request) -> web.Response:
    form = await request.post()
    matcher = {"origin": "user-created", "target": form.getall("target")}
    request.app[WORLD].notifications.matchers[str(form["name"])] = matcher
    return data(None)


async def test(request: web.Request) -> web.Response:
    notifications = request.app[WORLD].notifications
    notifications.tested.append(request.match_info["name"])
    return refuse(500, notifications.failure) if notifications.failure else data(None)


async def heartbeat(request: web.Request) -> web.Response:
    return data({"state": "off"})


async def sendmail(request: web.Request) -> web.Response:
    return data(int(request.app[WORLD].notifications.has_sendmail))


async def presets(request: web.Request) -> web.Response:
    return data([])


async def status(request: web.Request) -> web.Response:
    return data(request.app[WORLD].notifications.deliveries)


def add_routes(app: web.Application, api: str) -> None:
    """Add all paths of notifications."""
    path = f"{api}/cluster/notifications"
    app.router.add_get(f"{api}/kvorum/cluster/notifications/sendmail", sendmail)
    app.router.add_get(f"{api}/kvorum/cluster/notifications/status", status)
    app.router.add_get(f"{api}/kvorum/cluster/notifications/heartbeat", heartbeat)
    app.router.add_get(f"{api}/kvorum/cluster/notifications/presets", presets)
    app.router.add_get(f"{path}/targets", targets)
    app.router.add_get(f"{path}/matchers", matchers)
    app.router.add_post(f"{path}/targets/{{name}}/test", test)
    app.router.add_post(f"{path}/matchers", add_matcher)
