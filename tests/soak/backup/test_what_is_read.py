"""Tests how much each kind of backup reads from a guest's disks."""

import asyncio
import contextlib
import re

import msgspec
import pytest
from restic_repository import needs_restic
from saved_guest import MIB
from skips import needs_qemu
from soak.backup.test_pbs import site  # noqa: F401
from soak.backup.test_restic import Vault, vault  # noqa: F401
from stream_server import unix_server

from kvorum.backup.worker import client

pytestmark = [needs_qemu, needs_restic]
READ_REQUEST = re.compile(rb"\x25\x60\x95\x13..\0\0.{16}(.{4})", re.DOTALL)


@pytest.fixture
def guest(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def read_mib(monkeypatch, tmp_path_factory):
    """Relays the worker's NBD connections. The list gets what each backup has asked for."""
    amounts, pack, path = [], client.pack, tmp_path_factory.mktemp("r") / "nbd"

    async def forward(reader, writer, seen):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(MIB):
                seen += data
                writer.write(data)

    async def counted(job, *rest):
        async def relay(reader, writer):
            far_reader, far_writer = await asyncio.open_unix_connection(job.disks[0].socket)
            await asyncio.gather(forward(reader, far_writer, asked), forward(far_reader, writer, bytearray()))

        asked, disks = bytearray(), [msgspec.structs.replace(disk, socket=str(path)) for disk in job.disks]
        async with unix_server(relay, path):
            packed = await pack(msgspec.structs.replace(job, disks=disks), *rest)
        amounts.append(sum(map(int.from_bytes, READ_REQUEST.findall(asked))) / MIB)
        return packed

    monkeypatch.setattr(client, "pack", counted)
    return amounts


async def save_and_compare(guest):
    saved = await guest.save()
    if isinstance(guest, Vault):
        await guest.check(*saved)


@pytest.mark.parametrize("guest", ["site", "vault"], indirect=True)
@pytest.mark.parametrize("seen_by", ["QEMU", "the storage"])
async def test_trimmed_ranges_are_not_read_and_come_back_as_zeroes(guest, read_mib, seen_by, monkeypatch):
    store, path = guest.world.shared, "nodes/n1/qemu-server/100.conf"
    await store.write(path, store.read(path).text.replace("size=8M", "size=8M,detect_zeroes=0"))
    guest.write_while_off(b"\5" * 32 * MIB)
    await guest.node.manager.start(100)
    await guest.save()

    async def like_a_thin_pool(kind, volume):
        return [(0, 4 * MIB)] if volume.name.endswith(".raw") else None

    command = "discard 4M 28M"
    if seen_by == "the storage":
        command = "write -P 0 4M 28M"
        monkeypatch.setattr(type(guest.node.storages.get("local")), "data_ranges", like_a_thin_pool)
    monitor = guest.node.manager.require_running(100).monitor
    await monitor.execute("human-monitor-command", {"command-line": f'qemu-io -d scsi1 "{command}"'})
    guest.disks["scsi1"] = b"\5" * 4 * MIB + bytes(28 * MIB)
    await save_and_compare(guest)
    await guest.back_up()  # to a file
    assert read_mib == [40, 0, 8]


@pytest.mark.parametrize("guest", ["site", "vault"], indirect=True)
async def test_a_write_that_tracking_has_missed_reaches_a_later_backup(guest, read_mib):
    guest.write_while_off(b"\5" * 20 * MIB)
    await guest.node.manager.start(100)
    await guest.save()
    volume = guest.node.manager.registry.config(100).disks["scsi1"].volume
    with guest.node.storages.of(volume).path(volume).open("r+b") as image:
        image.seek(12 * MIB)
        image.write(b"\6" * MIB)
    await guest.save()
    guest.disks["scsi1"] = b"\5" * 12 * MIB + b"\6" * MIB + b"\5" * 7 * MIB
    await save_and_compare(guest)
    assert read_mib == [28, 4, 4]
