"""Notifications in the fake API: targets, matchers, and backups that are overdue."""

from __future__ import annotations

from aiohttp import web
from fake_digest import digest_of, expect_digest
from fake_world import WORLD, data, refuse

_ONE = frozenset(
    {"name", "comment", "server", "mode", "port", "from-address", "method", "url", "body", "disable"}
)


async def targets(request: web.Request) -> web.Response:
    rows = request.app[WORLD].notifications.targets
    shown = ("type", "origin", "comment", "disable")
    return data(
        [{"name": name} | {key: row[key] for key in shown if key in row} for name, row in rows.items()]
    )


async def matchers(request: web.Request) -> web.Response:
    return data([{"name": name} | row for name, row in request.app[WORLD].notifications.matchers.items()])


async def read(request: web.Request) -> web.Response:
    """Answers with one target or matcher and its digest."""
    known, name = request.app[WORLD].notifications, request.match_info["name"]
    target = "type" in request.match_info
    row = (known.targets if target else known.matchers)[name]
    hidden = ("type", "origin", "password", "token") if target else ()
    shown = {key: value for key, value in row.items() if key not in hidden}
    return data({"name": name, "digest": digest_of(row)} | shown)


async def write(request: web.Request) -> web.Response:
    """Add, change or remove a target or a matcher."""
    known, form = request.app[WORLD].notifications, await request.post()
    type = request.match_info.get("type")
    rows = known.targets if type else known.matchers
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
        row[key] = form[key] if key in _ONE else form.getall(key)
    if "disable" in row:
        row["disable"] = int(row["disable"])
    return data(None)


async def test(request: web.Request) -> web.Response:
    known = request.app[WORLD].notifications
    known.tested.append(request.match_info["name"])
    return refuse(500, known.failure) if known.failure else data(None)


async def last_backups(request: web.Request) -> web.Response:
    return data(request.app[WORLD].notifications.last)


def add_routes(app: web.Application, api: str) -> None:
    """Add all paths of notifications."""
    path = f"{api}/cluster/notifications"
    app.router.add_get(f"{api}/kvorum/cluster/backups", last_backups)
    app.router.add_get(f"{path}/targets", targets)
    app.router.add_get(f"{path}/matchers", matchers)
    app.router.add_get(f"{path}/matchers/{{name}}", read)
    app.router.add_post(f"{path}/targets/{{name}}/test", test)
    app.router.add_get(f"{path}/endpoints/{{type}}/{{name}}", read)
    for each in (f"{path}/endpoints/{{type}}", f"{path}/matchers"):
        app.router.add_post(each, write)
        app.router.add_put(f"{each}/{{name}}", write)
        app.router.add_delete(f"{each}/{{name}}", write)
