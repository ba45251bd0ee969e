"""Tests what a copy between two NBD exports reads and writes."""

from __future__ import annotations

import asyncio
import contextlib
import random
import subprocess
from collections import Counter

import pytest
from skips import needs_qemu

from kvorum.guests.qemu.transport.remote import connect_nbd
from kvorum.guests.qemu.transport.serving import serve, serve_locally
from kvorum.storage import Source
from kvorum.storage.blocks import nbd, storage_daemon
from kvorum.storage.blocks.copier import Export, Progress, copy_ranges
from kvorum.storage.blocks.nbd import Extent

pytestmark = needs_qemu
MIB, GIB = 1 << 20, 1 << 30


def image(path, size, *commands, base=None):
    format, backing = path.suffix[1:], ["-b", base, "-F", "qcow2"] if base else []
    path.parent.mkdir(exist_ok=True)
    subprocess.run(["qemu-img", "create", "-q", "-f", format, *backing, path, str(size)], check=True)
    words = [word for command in commands for word in ("-c", command)]
    subprocess.run(["qemu-io", "-f", format, "-d", "unmap", *words, path], check=True, capture_output=True)
    return Source(path, format)


@pytest.fixture
def copy(tmp_path_factory, monkeypatch):
    """Copies a whole disk as a run does, and compares the result. Returns the bytes of each NBD command."""
    folder, counts, send = tmp_path_factory.mktemp("c"), Counter(), nbd._Connection.send

    def counting(connection, command, offset, length, *rest):
        counts[command] += length
        assert counts[nbd._READ] < GIB
        send(connection, command, offset, length, *rest)

    async def run(source, target, size):
        progress, nodes = Progress(), {"disk": storage_daemon.node(target, read_only=False)}
        async with contextlib.AsyncExitStack() as stack:
            await serve_locally(stack, folder / "nbd", {"disk": storage_daemon.node(source)})
            endpoint = await serve(stack, "127.0.0.1", nodes, tls=None)
            remote = await stack.enter_async_context(connect_nbd(endpoint, folder, "job", nodes))
            disks = Export(folder / "nbd", "disk"), Export(remote, "disk")
            await asyncio.to_thread(copy_ranges, *disks, [Extent(0, size, True)], lambda _: None, progress)
        subprocess.run(["qemu-img", "compare", source.path, target.path], check=True)
        assert progress.done_bytes == progress.flushed == size
        return counts

    monkeypatch.setattr(nbd._Connection, "send", counting)
    return run


@pytest.mark.parametrize("format", ["raw", "qcow2"])
async def test_holes_are_not_read_and_are_zeroed_only_where_the_target_has_data(copy, tmp_path, format):
    size = 500 * GIB
    source = image(tmp_path / f"a.{format}", size, "write -P 1 7G 3M", "discard 7G 1M")
    target = image(tmp_path / f"b.{format}", size, "write -P 2 7G 3M", "write -P 2 400G 40M")
    counts = await copy(source, target, size)
    assert (counts[nbd._READ] // MIB, counts[nbd._WRITE_ZEROES] // MIB) == (2, 41)
    assert target.path.stat().st_blocks * 512 < 4 * MIB


async def test_what_is_unallocated_above_a_base_is_data_on_both_sides(copy, tmp_path):
    base = "../9/base-9-disk-0.qcow2"
    image(tmp_path / base.removeprefix("../"), GIB, "write -P 1 0 4M")
    source = image(tmp_path / "100/a.qcow2", GIB, "discard 0 1M", base=base)
    target = image(tmp_path / "100/b.qcow2", GIB, "discard 3M 1M", base=base)
    assert (await copy(source, target, GIB))[nbd._READ] == 3 * MIB


@pytest.mark.parametrize("seed", range(3))
async def test_small_holes_get_no_data_of_an_earlier_piece(copy, tmp_path, seed):
    rng, size = random.Random(seed), 16 * MIB + 512
    holes = [f"discard {4 * rng.randrange(3900)}k {rng.choice([4, 8, 64, 64, 300])}k" for _ in range(25)]
    source = image(tmp_path / "a.raw", size, f"write -P 1 0 {size}", *holes)
    await copy(source, image(tmp_path / "b.qcow2", size, f"write -P 2 0 {size}"), size)


@pytest.mark.parametrize("cluster", ["4k", "64k", "2M"])
async def test_trimming_first_changes_nothing_beside_the_ranges_or_in_the_snapshot(tmp_path, cluster):
    rng, size = random.Random(1), 16 * MIB + 512
    ends = [*sorted(rng.sample(range(0, size, 512), 39)), size]
    ranges = [Extent(start, end - start, True) for start, end in zip(ends[::2], ends[1::2], strict=True)]
    source = image(tmp_path / "a.raw", size, f"write -P 1 0 {size}", "discard 3M 2M", "write -P 0 9M 2M")
    new, old, target = source.path.read_bytes(), b"\2" * size, tmp_path / "b.qcow2"
    (raw := tmp_path / "b.raw").write_bytes(old)
    subprocess.run(["qemu-img", "convert", "-Oqcow2", f"-ocluster_size={cluster}", raw, target], check=True)
    subprocess.run(["qemu-img", "snapshot", "-c", "point", target], check=True)
    nodes = {
        "a": storage_daemon.node(source),
        "b": storage_daemon.node(Source(target, "qcow2"), read_only=False),
    }
    async with contextlib.AsyncExitStack() as stack:
        await serve_locally(stack, path := tmp_path / "nbd", nodes)
        arguments = Export(path, "a"), Export(path, "b"), ranges, lambda _: None, Progress()
        await asyncio.to_thread(copy_ranges, *arguments, trim_first=True)
    expected = bytearray(old)
    for offset, length, _ in ranges:
        expected[offset : offset + length] = new[offset : offset + length]
    for state, content in (([], expected), (["-l", "point"], old)):
        subprocess.run(["qemu-img", "convert", *state, target, raw], check=True)
        assert (raw.read_bytes() == content) is True  # pytest would print both disks
