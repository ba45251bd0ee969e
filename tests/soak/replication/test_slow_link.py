"""Tests the copy of disks over a link of 1 Mbit/s, with the real deadline."""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path

import msgspec
import pytest
from skips import require_qemu

from kvorum.guests.operations.point_in_time import Extent, PointDisk
from kvorum.guests.operations.rate import RateLimiter
from kvorum.guests.qemu.transport.remote import connect_nbd
from kvorum.guests.qemu.transport.serving import serve, serve_locally
from kvorum.replication.transfer.ranges import copy
from kvorum.storage import Source
from kvorum.storage.blocks import nbd, storage_daemon

BYTES_S, SIZE, KEYS = 125_000, 3 << 20, ("scsi0", "scsi1", "scsi2", "scsi3")


async def test_a_copy_succeeds_on_a_slow_link_and_fails_on_a_dead_one(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    require_qemu()
    folder, link, data = tmp_path_factory.mktemp("l"), asyncio.Lock(), os.urandom(SIZE)

    def image(name: str, content: bytes) -> dict[str, object]:
        Path(folder, name).write_bytes(content)
        return storage_daemon.node(Source(folder / name, "raw"), read_only=False)

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while packet := await reader.read(8192):
                async with link:
                    await asyncio.sleep(len(packet) / BYTES_S)
                writer.write(packet)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", endpoint.port)
        await asyncio.gather(forward(reader, far_writer), forward(far_reader, writer))

    async with contextlib.AsyncExitStack() as stack:
        await serve_locally(stack, folder / "nbd", {key: image(f"from-{key}", data) for key in KEYS})
        endpoint = await serve(stack, "127.0.0.1", {key: image(key, bytes(SIZE)) for key in KEYS}, tls=None)
        server = await stack.enter_async_context(await asyncio.start_server(relay, "127.0.0.1"))
        slow = msgspec.structs.replace(endpoint, port=server.sockets[0].getsockname()[1])
        target = await stack.enter_async_context(connect_nbd(slow, folder, "job", KEYS))
        disks = {key: PointDisk(key, folder / "nbd") for key in KEYS}
        await copy(disks, target, {key: [Extent(0, SIZE, True)] for key in KEYS}, RateLimiter(0))
        assert all((folder / key).read_bytes() == data for key in KEYS)

        monkeypatch.setattr(nbd, "DEADLINE_S", 2.0)
        async with link:
            with pytest.raises(nbd.NbdError, match="no answer in time"):
                await copy(disks, target, {key: [Extent(0, 512, True)] for key in KEYS}, RateLimiter(0))
