"""The setup of a node in the fake API. The proposal comes from the real function."""

from __future__ import annotations

from dataclasses import replace

from aiohttp import web
from fake_world import WORLD, data

from kvorum.node.setup.facts import Pool, Storage
from kvorum.node.setup.proposal import propose


async def state(request: web.Request) -> web.Response:
    facts = request.app[WORLD].server
    return data({"daemon": 1, **({"proposal": propose(facts)} if facts else {})})


async def set_address(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    network = replace(world.server.network, resolved=[(await request.post())["address"]])
    world.server = replace(world.server, network=network)
    return data(None)


async def make_storage(request: web.Request) -> web.Response:
    world, pool = request.app[WORLD], Pool("lvmthin", "local-lvm", "local-lvm")

    def made() -> None:
        world.server = replace(
            world.server, pools=[pool], storages=[Storage(pool.name, pool.type, pool.options)]
        )

    return data(world.begin("pve", "setupstorage", pool.name, ["lvcreate"], made))


def add_routes(router: web.UrlDispatcher, api: str) -> None:
    path = f"{api}/kvorum/nodes/{{node}}/setup"
    router.add_get(path, state)
    router.add_post(f"{path}/address", set_address)
    router.add_post(f"{path}/storage", make_storage)
