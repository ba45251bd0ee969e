"""Tests the API methods that create a SPICE viewer file and open SPICE channels.

The user's privilege is checked again for each channel.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from built import substitute
from guests_world import MemoryStore, Node, spice_facts
from spice_client import Client
from stand_ins import Lines

from kvorum.api.access import AccessAuthority, Authentication, Keys, SpiceTicket
from kvorum.api.declaration import Context, Identity, WebSocket
from kvorum.api.tasks import TaskRunner
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.core.errors import AuthenticationError, KvorumError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.vm.console import spice_link
from kvorum.guests.operations.vm.methods import spice

ANNA = Identity("anna@pve")
NOBODY = Identity("nobody@none")
USERS = "user:anna@pve:1:0:::::\nacl:1:/vms/100:anna@pve:PVEVMUser:\n"


class Tasks:
    """Starts tasks and records them."""

    def __init__(self) -> None:
        self.started: list[tuple[str, str, str]] = []
        self.running: set[asyncio.Task[None]] = set()

    def start(self, work: object, user: str) -> str:
        self.started.append((work.type, work.id, user))  # type: ignore[attr-defined]  # a Work
        self.running.add(asyncio.create_task(work.run(Lines())))  # type: ignore[attr-defined]
        return "UPID:"


class World:
    def __init__(self, node: Node) -> None:
        self.node = node
        self.tasks = Tasks()
        self.authority = AccessAuthority(node.store)
        self.authentication = Authentication(Keys(node.store), self.authority)
        self.services = node.services
        substitute(self.services, Authentication, self.authentication)
        substitute(self.services, TaskRunner, self.tasks)  # type: ignore[arg-type]  # a fake with only the methods in use

    def context(self, identity: Identity) -> Context:
        return Context(self.node.store, self.services, identity, self.authority)

    async def file(self, **more: object) -> dict[str, object]:
        params = spice.SpiceParameters(node="n1", vmid=100, **more)  # type: ignore[arg-type]
        return dict((await spice.spice(self.context(ANNA), params)).data)

    async def opened(self, ticket: object, socket: WebSocket, vmid: int = 100) -> asyncio.Future[None]:
        """Opens a channel as the proxy does, without credentials."""
        params = spice.SpiceSocketParameters(node="n1", vmid=vmid, ticket=str(ticket))
        return asyncio.ensure_future((await spice.channel(self.context(NOBODY), params))(socket))


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    node = Node("n1", tmp_path, MemoryStore("n1"), await spice_facts())
    await ensure_node_files(node.store, node.paths, addresses=["127.0.0.1"])
    await node.store.write("user.cfg", USERS)
    await node.store.write("nodes/n1/qemu-server/100.conf", "name: web\nmemory: 32\nvga: qxl\n")
    await node.manager.start(100)
    world = World(node)
    yield world
    await node.close()
    for task in world.tasks.running:
        task.cancel()
    await asyncio.gather(*world.tasks.running, return_exceptions=True)


async def test_a_file_leads_to_its_guest(world: World) -> None:
    file = await world.file(proxy="n2.example")
    assert file["title"] == "VM 100 - web" and file["proxy"] == "http://n2.example:3128"
    assert "BEGIN CERTIFICATE" in str(file["ca"]) and "CN=n1" in str(file["host-subject"])
    assert world.tasks.started == [("spiceproxy", "100", "anna@pve")]
    client = Client()
    relay = await world.opened(file["host"], client)
    assert await client.link(str(file["password"])) == spice_link.OK
    await client.close()
    await relay
    async with asyncio.timeout(30):
        await asyncio.gather(*world.tasks.running)


async def test_two_files_have_passwords_of_their_own(world: World) -> None:
    first, second = await world.file(), await world.file()
    client = Client()
    relay = await world.opened(first["host"], client)
    assert await client.link(str(second["password"])) == spice_link.PERMISSION_DENIED
    with pytest.raises(KvorumError, match="password is wrong"):
        await relay


async def test_a_revoked_right_opens_no_further_channel(world: World) -> None:
    file = await world.file()
    await world.node.store.write("user.cfg", "user:anna@pve:1:0:::::\n")
    with pytest.raises(PermissionDenied, match=r"/vms/100, VM\.Console"):
        await world.opened(file["host"], Client())


async def test_a_ticket_is_for_its_guest_node_and_session_alone(world: World) -> None:
    file = await world.file()
    with pytest.raises(AuthenticationError, match="invalid SPICE ticket"):
        await world.opened(file["host"], Client(), vmid=101)
    for ticket in (SpiceTicket(100, "n2", "0" * 16), SpiceTicket(100, "n1", "0" * 16)):
        with pytest.raises(KvorumError, match=r"invalid SPICE ticket|request a new connection file"):
            await world.opened(world.authentication.spice_ticket(ticket), Client())


async def test_a_display_of_another_kind_is_refused_with_the_remedy(world: World) -> None:
    await world.node.manager.stop(100)
    with pytest.raises(KvorumError, match="not running"):
        await world.file()
    await world.node.store.write("nodes/n1/qemu-server/100.conf", "memory: 32\n")
    await world.node.manager.start(100)
    with pytest.raises(GuestError, match="SPICE needs 'vga: qxl'"):
        await world.file()
    assert not world.tasks.started
