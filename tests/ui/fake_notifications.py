"""Notifications in the fake API: targets, matchers, and backups that are overdue."""

from __future__ import annotations

from aiohttp import web
from fake_digest import digest_of, expect_digest
from fake_world import WORLD, data, refuse

_SINGLE_VALUED = frozenset(
    {"name", "comment", "server", "mode", "port", "from-address", "method", "url", "body", "disable"}
)


async def targets(request: web.Request) -> web.Response:
    rows = request.app[WORLD].notifications.targets
    keys = ("type", "origin", "comment", "disable")
    return data(
        [{"name": name} | {key: row[key] for key in keys if key in row} for name, row in rows.items()]
    )


async def matchers(request: web.Request) -> web.Response:
    return data([{"name": name} | row for name, row in request.app[WORLD].notifications.matchers.items()])


async def read(request: web.Request) -> web.Response:
    """Answers with one target or matcher and its digest."""
    notifications, name = request.app[WORLD].notifications, request.match_info["name"]
    target = "type" in request.match_info
    row = (notifications.targets if target else notifications.matchers)[name]
    hidden = ("type", "origin", "password", "token") if target else ()
    visible = {key: value for key, value in row.items() if key not in hidden}
    return data({"name": name, "digest": digest_of(row)} | visible)


async def write(request: web.Request) -> web.Response:
    """Add, change or remove a target or a matcher."""
    notifications, form = request.app[WORLD].notifications, await request.post()
    type = request.match_info.get("type")
    rows = notifications.targets if type else notifications.matchers
    name = request.match_info.get("name") or str(form["name"])
    if request.method == "DELETE":
        del rows[name]
        return data(None)
    if request.method == "POST" and name in rows:
        return refuse(400, "Parameter verification failed.", name=f"'{name}' already exists")
    row = rows.setdefault(name, {"origin": "user-created"} | ({"type": type} if type else {}))
    expect_digest(row, form)
    for key in str(form.get("delete", "")).split(","):
        row.pop(key, None)
    for key in set(form) - {"name", "delete", "digest"}:
        row[key] = form[key] if key in _SINGLE_VALUED else form.getall(key)
    if "disable" in row:
        row["disable"] = int(row["disable"])
    return data(None)


async def test(request: web.Request) -> web.Response:
    notifications = request.app[WORLD].notifications
    notifications.tested.append(request.match_info["name"])
    return refuse(500, notifications.failure) if notifications.failure else data(None)


async def last_backups(request: web.Request) -> web.Response:
    return data(request.app[WORLD].notifications.last)


async def sendmail(request: web.Request) -> web.Response:
    return data(int(request.app[WORLD].notifications.has_sendmail))


async def status(request: web.Request) -> web.Response:
    return data(request.app[WORLD].notifications.deliveries)


def add_routes(app: web.Application, api: str) -> None:
    """Add all paths of notifications."""
    path = f"{api}/cluster/notifications"
    app.router.add_get(f"{api}/kvorum/cluster/backups", last_backups)
    app.router.add_get(f"{api}/kvorum/cluster/notifications/sendmail", sendmail)
    app.router.add_get(f"{api}/kvorum/cluster/notifications/status", status)
    app.router.add_get(f"{path}/targets", targets)
    app.router.add_get(f"{path}/matchers", matchers)
    app.router.add_get(f"{path}/matchers/{{name}}", read)
    app.router.add_post(f"{path}/targets/{{name}}/test", test)
    app.router.add_get(f"{path}/endpoints/{{type}}/{{name}}", read)
    for collection in (f"{path}/endpoints/{{type}}", f"{path}/matchers"):
        app.router.add_post(collection, write)
        app.router.add_put(f"{collection}/{{name}}", write)
        app.router.add_delete(f"{collection}/{{name}}", write)
