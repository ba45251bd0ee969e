"""The updates of a node in the fake API. An installation leaves a node that needs a reboot."""

from __future__ import annotations

from aiohttp import web
from fake_world import WORLD, data

_COMMON = {"Description": "", "Origin": "Debian", "Arch": "amd64", "Section": "libs", "Priority": "optional"}
_KERNEL = "6.12.57+deb13-amd64"
_UPDATES = (
    {
        "Package": "libssl3t64",
        "Title": "Secure Sockets Layer toolkit",
        "OldVersion": "3.5.1-1",
        "Version": "3.5.4-1",
    },
    {"Package": f"linux-image-{_KERNEL}", "Title": "Linux 6.12 for 64-bit PCs", "Version": "6.12.57-1"},
)


async def status(request: web.Request) -> web.Response:
    task = next((task for task in request.app[WORLD].tasks if ":aptupgrade:" in task.upid), None)
    reboot = {"needed": 0, "reasons": [], "running-kernel": "6.12.43+deb13-amd64", "packages": []}
    pending = {"count": len(_UPDATES), "removals": ["libold1"], "kept-back": [], "reboot-likely": 1}
    answer = {
        "refresh": {"attempted": 1_790_000_000, "succeeded": 1_790_000_000},
        "reboot": reboot,
        "old-qemu": [],
    }
    if task is None:
        return data(answer | {"pending": pending})
    if task.endtime is None:
        return data(answer | {"installation": {"upid": task.upid, "status": "running"}})
    return data(
        answer
        | {
            "installation": {
                "upid": task.upid,
                "status": "ok",
                "endtime": task.endtime,
                "message": "installed",
            },
            "pending": pending | {"count": 0, "removals": [], "reboot-likely": 0},
            "reboot": reboot | {"needed": 1, "newer-kernel": _KERNEL, "reasons": ["a newer kernel"]},
            "old-qemu": [100],
        }
    )


async def updates(request: web.Request) -> web.Response:
    installed = any(":aptupgrade:" in task.upid for task in request.app[WORLD].tasks)
    return data([] if installed else [_COMMON | update for update in _UPDATES])


async def changelog(request: web.Request) -> web.Response:
    return data(f"{request.query['name']} ({request.query['version']}) trixie; urgency=medium")


async def refresh(request: web.Request) -> web.Response:
    return data(request.app[WORLD].begin("pve", "aptupdate", "", ["Updates available: 2"], lambda: None))


async def install(request: web.Request) -> web.Response:
    return data(request.app[WORLD].begin("pve", "aptupgrade", "", ["Setting up libssl3t64"], lambda: None))


def add_routes(router: web.UrlDispatcher, api: str) -> None:
    router.add_get(f"{api}/nodes/{{node}}/apt/update", updates)
    router.add_post(f"{api}/nodes/{{node}}/apt/update", refresh)
    router.add_get(f"{api}/nodes/{{node}}/apt/changelog", changelog)
    router.add_get(f"{api}/kvorum/nodes/{{node}}/updates", status)
    router.add_post(f"{api}/kvorum/nodes/{{node}}/updates", install)
