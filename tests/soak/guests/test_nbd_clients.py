"""Tests each kind of NBD client against a draining QEMU: the nodes' one, and that of Debian's backports."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import signal
import socket
import struct
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import node_qemu
import pytest
from system.guests.test_nbd_during_drain import (
    DEADLINE_S,
    DRAIN_S,
    MIB,
    Client,
    Qemu,
    assert_drain_ends,
    own_client,
    stalled_reader,
    started,
    storage_daemon_client,
)

from kvorum.core import programs
from kvorum.core.programs import Ending, Process
from kvorum.core.reconciler import until
from kvorum.guests.container.volumes import kernel_nbd, relay_main
from kvorum.guests.qemu import nbd_server
from kvorum.guests.vm.synchronous.probe import Probe
from kvorum.storage.blocks.nbd_handshake import receive_exactly

KILL = Ending(signal.SIGKILL, DEADLINE_S)
CHANGES = 200


@pytest.fixture(params=[node_qemu.use, node_qemu.use_backport], ids=["stable", "backport"])
async def qemu(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Qemu]:
    request.param(monkeypatch, tmp_path)
    async with started(tmp_path) as qemu:
        print("QEMU", qemu.host.version)
        yield qemu


async def until_filled(file: Path, size_bytes: int) -> None:
    def is_filled() -> bool:
        return file.exists() and file.stat().st_blocks * 512 > size_bytes

    await until(is_filled, every_s=0.02, within_s=DEADLINE_S)


@contextlib.asynccontextmanager
async def qemu_img(path: Path) -> AsyncIterator[None]:
    source, copy = f"nbd+unix:///disk?socket={path}", path.with_name("copy")
    async with Process(["qemu-img", "convert", "-S", "0", "-r", "2M", source, str(copy)], ending=KILL):
        await until_filled(copy, MIB)
        yield


@contextlib.asynccontextmanager
async def kernel(path: Path) -> AsyncIterator[None]:
    """Reads from the socket that the kernel's driver would get."""
    connection, _, _ = await asyncio.to_thread(kernel_nbd._open_export, path, "disk")
    with connection:
        connection.sendall(struct.pack(">IIQQI", 0x25609513, 0, 1, 0, 512))
        assert (await asyncio.to_thread(receive_exactly, connection, 16 + 512))[4:8] == bytes(4)
        yield


@contextlib.asynccontextmanager
async def nbdfuse(path: Path) -> AsyncIterator[None]:
    if not (shutil.which("nbdfuse") and Path("/dev/fuse").exists()):
        pytest.skip("nbdfuse or /dev/fuse is absent")
    (place := path.with_name("fuse")).mkdir()
    ready, uri = path.with_name("ready"), f"nbd+unix:///disk?socket={path}"
    command = ["unshare", "--mount", "nbdfuse", "-C", "1", "--pidfile", str(ready), str(place / "disk"), uri]
    async with Process(command, ending=KILL) as helper:
        await until_filled(ready, 0)
        with Path(f"/proc/{helper.pid}/root{place}/disk").open("rb", buffering=0) as disk:
            assert await asyncio.to_thread(disk.read, 512) == bytes(512)
        yield


def relayed(client: Client) -> Client:
    @contextlib.asynccontextmanager
    async def through_relay(path: Path) -> AsyncIterator[None]:
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(str(front := path.with_name("relay")))
            listener.listen()
            command = programs.script(relay_main.__file__, str(listener.fileno()), str(path), str(front))
            async with Process(command, pass_fds=[listener.fileno()], ending=KILL), client(front):
                yield

    return through_relay


CLIENTS = {
    "NbdClient": own_client,
    "qemu-storage-daemon": storage_daemon_client,
    "qemu-img": qemu_img,
    "kernel": kernel,
    "nbdfuse": nbdfuse,
    "kernel-relay": relayed(kernel),
    "nbdfuse-relay": relayed(nbdfuse),
}


async def assert_hangs(drain: asyncio.Future[object] | None) -> None:
    assert drain is not None
    done, _ = await asyncio.wait([drain], timeout=DRAIN_S + 1)
    assert not done, "this QEMU no longer hangs, so the other tests prove nothing for it"


@pytest.mark.parametrize("name", CLIENTS)
async def test_a_drain_that_begins_during_a_handshake_ends(qemu: Qemu, name: str) -> None:
    await assert_drain_ends(qemu, CLIENTS[name])


@pytest.mark.parametrize("name", CLIENTS)
async def test_without_the_entrance_that_drain_lasts_until_the_client_leaves(qemu: Qemu, name: str) -> None:
    async with qemu.draining_at_first_greeting():
        async with CLIENTS[name](qemu.socket):
            await assert_hangs(qemu.drain)
        await qemu.drain


@pytest.mark.parametrize("name", CLIENTS)
async def test_a_client_may_connect_in_the_middle_of_a_drain(qemu: Qemu, name: str) -> None:
    async with qemu.entrance() as path:
        await qemu.begin_drain()
        async with CLIENTS[name](path):
            await qemu.drain


async def test_the_probe_of_a_synchronous_replica_holds_up_no_drain(qemu: Qemu) -> None:
    async with qemu.draining_at_first_greeting():
        with contextlib.closing(Probe(partial(nbd_server.connect, qemu.host, qemu.files, "disk"))) as probe:
            await probe.check()
            await qemu.drain
        await nbd_server.end_exports(qemu.host.monitor, ["disk"])


async def test_a_client_that_is_sent_away_while_its_disk_changes_threads_does_not_abort_qemu(
    qemu: Qemu, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That change waits only for the new client, and goes on at the instant at which the client has left."""
    exchange, changes, exchanges = nbd_server._Handshake._exchange, [], []
    await qemu.run("object-add", {"qom-type": "iothread", "id": "io"})
    await qemu.run("blockdev-add", {"driver": "null-co", "node-name": "moved", "latency-ns": 20_000_000})
    await qemu.run("block-export-add", {"type": "nbd", "id": "moved", "node-name": "moved"})

    async def move(thread: str | None) -> None:
        await qemu.run("x-blockdev-set-iothread", {"node-name": "moved", "iothread": thread, "force": True})

    async def during_a_change(handshake: nbd_server._Handshake, message: bytes) -> tuple[list[bytes], bool]:
        if not changes:
            reader.send(struct.pack(">IIQQI", 0x25609513, 0, 1, 0, 512))
            await asyncio.sleep(0.003)
            changes.append(asyncio.create_task(move(None)))
            await asyncio.sleep(0.005)
        exchanges.append(message)
        return await exchange(handshake, message)

    with await nbd_server.connect(qemu.host, qemu.files, "moved") as reader:
        monkeypatch.setattr(nbd_server._Handshake, "_exchange", during_a_change)
        monkeypatch.setattr(nbd_server, "PATIENCE_S", (0.03, *nbd_server.PATIENCE_S))
        for _ in range(CHANGES):
            await move("io")
            with await nbd_server.connect(qemu.host, qemu.files, "moved") as client:
                await changes.pop()
                client.shutdown(socket.SHUT_WR)
                assert not await asyncio.get_running_loop().sock_recv(client, 1)
            await asyncio.get_running_loop().sock_recv(reader, 1024)
    print("sent away:", len(exchanges) - CHANGES)
    assert len(exchanges) > CHANGES, "no client was sent away"


async def test_unread_answers_hold_up_a_drain_only_without_the_entrance(qemu: Qemu) -> None:
    async with qemu.entrance() as path, stalled_reader(path, 8):
        await qemu.run("stop", deadline_s=DEADLINE_S)
    await qemu.run("cont")
    async with stalled_reader(qemu.socket, 8):
        await assert_hangs(drain := asyncio.create_task(qemu.run("stop", deadline_s=DEADLINE_S)))
    await drain
