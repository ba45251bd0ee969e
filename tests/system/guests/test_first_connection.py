"""Tests that QEMU accepts the daemon's first QMP connection before its monitor has a thread of its own."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import guests_world
import node_qemu
import pytest
from guests_world import QEMU
from skips import needs_qemu

from kvorum.guests.container.volumes.server import Server
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.storage import Source

pytestmark = needs_qemu


@pytest.fixture
def waited(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Delays each connection until QEMU says that it waits for it. Returns their addresses."""
    connect, addresses = Monitor.connect, []

    def is_awaited(address: str) -> bool:
        logs = Path(address).parent.glob("*log")
        return any(f"waiting for connection on: disconnected:unix:{address}" in f.read_text() for f in logs)

    async def late(name: str, address: str, deadline_s: float) -> Monitor:
        async with asyncio.timeout(60):
            while not is_awaited(address):
                await asyncio.sleep(0.02)
        addresses.append(address)
        return await connect(name, address, deadline_s)

    monkeypatch.setattr(Monitor, "connect", late)
    return addresses


async def test_a_vm_waits_and_says_nothing_about_it(tmp_path: Path, waited: list[str]) -> None:
    world = guests_world.World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    try:
        await world.shared.write("nodes/n1/qemu-server/100.conf", "memory: 32\nvga: none\n")
        await world.nodes["n1"].manager.start(100)
        output = world.nodes["n1"].manager.require_running(100).process.last_output()
    finally:
        await world.close()
    assert len(waited) == 1 and "waiting" not in output


async def test_a_replicas_server_waits(
    tmp_path: Path, waited: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    node_qemu.use(monkeypatch, tmp_path)
    (image := tmp_path / "disk").write_bytes(bytes(1 << 20))
    images = {"scsi0": Source(image, "raw")}
    server = await ReplicaServer.start(tmp_path / "server", "127.0.0.1", images, PlainHostResources())
    output = server.process.last_output()
    await server.stop()
    assert len(waited) == 1 and output == ""


async def serve_nothing(vmid: int, files: RunFiles) -> str:
    """Start and end the QEMU of a container's volumes. Returns its output."""
    server = Server.spawn(vmid, QEMU, None, files, dict)
    try:
        await server.listen()
        return server.process.last_output()
    finally:
        server.process.signal(signal.SIGKILL)
        await server.end(30)


async def test_a_containers_server_waits(tmp_path: Path, waited: list[str]) -> None:
    assert await serve_nothing(100, RunFiles(tmp_path)) == "" and len(waited) == 1
