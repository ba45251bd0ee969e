"""The disks of a node in the fake API."""

from __future__ import annotations

from aiohttp import web
from fake_world import GIB, WORLD, data

_COMMON = {"size": 960 * GIB, "gpt": 0, "mounted": 0, "osdid": -1, "osdid-list": []}
_SSD = {"model": "Example SSD 960", "health": "PASSED", "wearout": 97}
_DISKS = (
    {"devpath": "/dev/nvme0n1", "serial": "N1", "used": "partitions", **_SSD},
    {"devpath": "/dev/nvme0n1p1", "parent": "/dev/nvme0n1", "used": "mounted", "mounted": 1},
    {"devpath": "/dev/sda", "serial": "S1", "used": "LVM", **_SSD, "health": "FAILED"},
    {"devpath": "/dev/sdb", "serial": "S2", **_SSD},
)


async def disks(request: web.Request) -> web.Response:
    return data([_COMMON | disk for disk in _DISKS])


async def smart(request: web.Request) -> web.Response:
    return data({"health": "PASSED", "type": "text", "text": "percentage_used: 3"})


async def change(request: web.Request) -> web.Response:
    return data(request.app[WORLD].begin("pve", "wipedisk", "sda", ["wipefs"], lambda: None))


def add_routes(router: web.UrlDispatcher, api: str) -> None:
    path = f"{api}/nodes/{{node}}/disks"
    router.add_get(f"{path}/list", disks)
    router.add_get(f"{path}/smart", smart)
    router.add_put(f"{path}/wipedisk", change)
    router.add_post(f"{path}/{{layout}}", change)
