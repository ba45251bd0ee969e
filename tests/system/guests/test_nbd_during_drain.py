"""Tests that no NBD client hangs a QEMU that drains its disks. The soak does so with each client and QEMU."""

from __future__ import annotations

import asyncio
import contextlib
import struct
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from unittest.mock import Mock

import node_qemu
import psutil
import pytest

from kvorum.core.guest_errors import QmpRefused
from kvorum.guests.container.volumes.server import Server
from kvorum.guests.qemu import nbd_server, seeding
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.nbd import NbdClient, NbdError
from kvorum.storage.blocks.nbd_handshake import CLIENT_FLAGS, GREETING_BYTES, go_option

DEADLINE_S = 30
DRAIN_S = 1
MIB = 1 << 20
Client = Callable[[Path], contextlib.AbstractAsyncContextManager[None]]
"""Reads from the export "disk" at a socket, and then stays connected."""


class Qemu:
    """A guest's QEMU that exports a disk. Its second disk is slow, so that a drain takes a while."""

    def __init__(self, host: Server, files: RunFiles) -> None:
        self.host, self.files, self.run = host, files, host.monitor.execute
        self.socket = files.path(host.vmid, "nbd")
        self.drain: asyncio.Task[object] | None = None

    def entrance(self) -> contextlib.AbstractAsyncContextManager[Path]:
        return self.host.entrance()

    async def begin_drain(self) -> None:
        await self.run("human-monitor-command", {"command-line": 'qemu-io slow "aio_read -q 0 512"'})
        async with self.host.monitor.listen("STOP") as events:
            self.drain = asyncio.create_task(self.run("stop", deadline_s=DEADLINE_S))
            await events.next(DEADLINE_S)  # the drain follows this event

    @contextlib.asynccontextmanager
    async def draining_at_first_greeting(self) -> AsyncIterator[None]:
        """Take the place of QEMU's socket, and begin a drain as soon as QEMU has accepted a client."""

        async def pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.closing(writer), contextlib.suppress(OSError):
                while data := await reader.read(MIB):
                    writer.write(data)

        async def serve(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
            from_qemu, to_qemu = await asyncio.open_unix_connection(real)
            greeting = await from_qemu.readexactly(GREETING_BYTES)
            if self.drain is None:
                await self.begin_drain()
            to_client.write(greeting)
            await asyncio.gather(pass_on(from_client, to_qemu), pass_on(from_qemu, to_client))

        real = self.socket.rename(self.socket.with_suffix(".real"))
        with contextlib.closing(await asyncio.start_unix_server(serve, self.socket)):
            yield


@contextlib.asynccontextmanager
async def started(folder: Path) -> AsyncIterator[Qemu]:
    files = RunFiles(folder)
    host = Server.spawn(100, "qemu-system-x86_64", None, files, dict)
    try:
        await host.listen()
        run = host.monitor.execute
        await run("blockdev-add", {"driver": "null-co", "node-name": "disk", "read-zeroes": True})
        await run("block-export-add", {"type": "nbd", "id": "disk", "node-name": "disk"})
        slow = f"drive_add 0 if=none,id=slow,driver=null-co,latency-ns={DRAIN_S * 10**9}"
        assert "OK" in await run("human-monitor-command", {"command-line": slow})
        yield Qemu(host, files)
    finally:
        await host.end(0.0)


@pytest.fixture
async def qemu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Qemu]:
    node_qemu.use(monkeypatch, tmp_path)
    async with started(tmp_path) as qemu:
        yield qemu


@contextlib.asynccontextmanager
async def own_client(path: Path) -> AsyncIterator[None]:
    with await asyncio.to_thread(NbdClient, path, "disk") as client:
        assert await asyncio.to_thread(client.read, 0, 512) == bytes(512)
        yield


@contextlib.asynccontextmanager
async def storage_daemon_client(path: Path) -> AsyncIterator[None]:
    node = {"driver": "nbd", "server": {"type": "unix", "path": str(path)}, "export": "disk"}
    with storage_daemon.listening(above := path.with_name("above")) as server:
        async with storage_daemon.serving(server, {"disk": {**node, "read-only": True}}), own_client(above):
            yield


async def assert_drain_ends(qemu: Qemu, client: Client) -> None:
    async with qemu.draining_at_first_greeting(), qemu.entrance() as path, client(path):
        assert qemu.drain is not None
        await qemu.drain


@contextlib.asynccontextmanager
async def stalled_reader(path: Path, requests: int) -> AsyncIterator[asyncio.StreamReader]:
    """Asks for 2 MiB at a time, as qemu-img does, and reads no more than the first bytes of the answers."""
    reader, writer = await asyncio.open_unix_connection(path)
    with contextlib.closing(writer):
        writer.write(CLIENT_FLAGS + go_option("disk"))
        await reader.readuntil(struct.pack(">III", 7, 1, 0))  # the last reply of the handshake
        writer.write(struct.pack(">IIQQI", 0x25609513, 0, 1, 0, 2 * MIB) * requests)
        await reader.readexactly(16)
        yield reader


@pytest.mark.parametrize("client", [own_client, storage_daemon_client])
async def test_a_drain_that_begins_during_a_handshake_ends(
    qemu: Qemu, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(nbd_server, "LEAVE_S", 600)  # QEMU itself must close, also with extended headers
    await assert_drain_ends(qemu, client)


async def test_a_client_that_leaves_large_answers_unread_holds_up_no_drain(qemu: Qemu) -> None:
    async with qemu.entrance() as path, stalled_reader(path, 8) as reader:
        await qemu.run("stop", deadline_s=DEADLINE_S)
        assert len(await reader.readexactly(8 * (16 + 2 * MIB) - 16))


async def test_a_client_that_leaves_too_much_unread_is_disconnected(
    qemu: Qemu, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(nbd_server, "MAX_HELD_BYTES", 4 * MIB)
    async with qemu.entrance() as path, stalled_reader(path, 8) as reader:
        await qemu.run("stop", deadline_s=DEADLINE_S)
        assert len(await reader.read()) < 8 * MIB


async def test_own_clients_need_the_entrance_only_to_connect_and_it_leaves_nothing(qemu: Qemu) -> None:
    descriptors = psutil.Process().num_fds()
    async with qemu.entrance() as path:
        client = await asyncio.to_thread(NbdClient, path, "disk")
    with client:
        assert client.read(0, 512) == bytes(512)
    assert (path.exists(), psutil.Process().num_fds()) == (False, descriptors)


async def test_a_missing_export_is_refused_with_qemus_reason(qemu: Qemu) -> None:
    async with qemu.entrance() as path:
        with pytest.raises(NbdError, match="export 'other' not present"):
            await asyncio.to_thread(NbdClient, path, "other")
    with pytest.raises(ConnectionError):
        await nbd_server.connect(qemu.host, qemu.files, "other")


async def test_a_disk_keeps_its_thread_while_a_copy_reads_it(qemu: Qemu) -> None:
    """QEMU 10 aborts if a client leaves just when the thread changes, as at each pause of a virtio disk."""
    guest = Mock(vmid=qemu.host.vmid, monitor=qemu.host.monitor, rewiring=asyncio.Lock())
    await qemu.run("object-add", {"qom-type": "iothread", "id": "io"})
    move = {"node-name": "disk", "iothread": "io", "force": True}
    async with seeding.exported(guest, qemu.files, {"virtio0": "disk"}):
        with pytest.raises(QmpRefused, match="Cannot change iothread"):
            await qemu.run("x-blockdev-set-iothread", move)
    await qemu.run("x-blockdev-set-iothread", move)


def test_only_the_owner_of_the_entrances_starts_a_server_in_a_guests_qemu() -> None:
    """A migration's target is the exception. Its guest doesn't run yet, and its client is on another node."""
    source = Path(nbd_server.__file__).parents[2]
    files = (file for file in source.rglob("*.py") if '"nbd-server-start"' in file.read_text())
    found = {str(file.relative_to(source)) for file in files}
    assert found == {"guests/qemu/nbd_server.py", "guests/operations/migration/preparation.py"}
