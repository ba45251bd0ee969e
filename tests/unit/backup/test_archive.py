"""Tests VMA archives: round trips, compatibility with other readers, and errors for damaged files."""

from __future__ import annotations

import functools
import hashlib
import io
import random
import struct
import sys

import pytest
import zstandard
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from kvorum.backup.archive import extents, header, zstd
from kvorum.backup.archive.compression import unpacked
from kvorum.backup.archive.extents import BLOCK_BYTES, CLUSTER_BYTES, ExtentWriter
from kvorum.backup.archive.header import Device, Header
from kvorum.backup.archive.reader import ArchiveReader
from kvorum.backup.errors import BackupError, DamagedArchive

UUID = bytes(range(16))
CONFIGS = {
    "qemu-server.conf": b"cores: 2\nscsi0: local:104/vm-104-disk-0.raw\n",
    "qemu-server.fw": b"[OPTIONS]\n",
}


@functools.cache
def disk(number: int, size: int) -> bytes:
    """Returns a disk with data blocks, zero blocks and empty clusters."""
    rng = random.Random(f"{number} {size}")
    blocks = (
        rng.randbytes(BLOCK_BYTES) if at // 16 % 3 and rng.random() < 0.6 else bytes(BLOCK_BYTES)
        for at in range(-(-size // BLOCK_BYTES))
    )
    return b"".join(blocks)[:size]


def parts(disks: list[bytes], left_out: frozenset[tuple[int, int]] = frozenset()) -> list[bytes]:
    """Returns an archive's header and extents, with the clusters of all disks interleaved."""
    devices = tuple(Device(i, f"drive-scsi{i - 1}", len(data)) for i, data in enumerate(disks, 1))
    writer = ExtentWriter(UUID)
    result = [header.render(Header(UUID, 1_773_435_604, CONFIGS, devices))]
    order = [(i, at) for i, data in enumerate(disks, 1) for at in range(-(-len(data) // CLUSTER_BYTES))]
    random.Random(len(order)).shuffle(order)
    for number, index in order:
        if (number, index) not in left_out:
            data = disks[number - 1][index * CLUSTER_BYTES : (index + 1) * CLUSTER_BYTES]
            result.append(writer.add(number, index, data) or b"")
    return [part for part in (*result, writer.finish()) if part]


def restored(archive: ArchiveReader) -> list[bytes]:
    """Returns the disks in an archive."""
    disks = {device.number: bytearray(device.size_bytes) for device in archive.header.devices}
    for extent in archive.extents():
        for run in extent.runs:
            disks[run.device][run.offset : run.offset + len(run.data)] = run.data
    assert [len(data) for data in disks.values()] == [d.size_bytes for d in archive.header.devices]
    return [bytes(data) for data in disks.values()]


SIZES = [5 * CLUSTER_BYTES + 3 * BLOCK_BYTES + 512, 130 * CLUSTER_BYTES]


@seed(19)
@settings(max_examples=30, deadline=None)
@given(st.lists(st.integers(1, 9 * CLUSTER_BYTES), max_size=4))
def test_an_archive_survives_a_round_trip(sizes: list[int]) -> None:
    disks = [disk(i, size) for i, size in enumerate(sizes)]
    archive = ArchiveReader(io.BytesIO(b"".join(parts(disks))))
    assert archive.header.configs == CONFIGS
    assert restored(archive) == disks
    assert archive.missing() == {}


REAL_CONFIG = b"cores: 1\n#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:\n".rjust(417, b"\n")
REAL_HEADER = Header(UUID, 1, {"qemu-server.conf": REAL_CONFIG}, (Device(1, "drive-scsi0", 10 << 30),))


def built_header(blobs_offset: int = 12288, blobs_bytes: int = 453, size: int = 12800) -> bytes:
    """Builds ``REAL_HEADER`` without Kvorum's writer. All offsets and sizes are those of a real backup."""
    data = bytearray(max(12800, min(size, 1 << 20)))
    struct.pack_into(">4sI16sQ16xIII", data, 0, b"VMA", 1, UUID, 1, blobs_offset, blobs_bytes, size)
    struct.pack_into(">I", data, 2044, 1)
    struct.pack_into(">I", data, 3068, 20)
    struct.pack_into(">I4xQ", data, 4128, 439, 10 << 30)
    blobs = (17, b"qemu-server.conf", 417, REAL_CONFIG, 12, b"drive-scsi0")
    struct.pack_into("<xH17sH417sH12s", data, blobs_offset, *blobs)
    data[32:48] = hashlib.md5(data).digest()
    return bytes(data)


@pytest.mark.parametrize(
    "sizes",
    [(12288, 453, 12800), (12800, 453, 16384)],
    ids=["Proxmox VE", "gaps around the blobs"],
)
def test_the_header_of_every_writer_is_read(sizes: tuple[int, int, int]) -> None:
    writer = ExtentWriter(UUID)
    writer.add(1, 90, b"\7" * CLUSTER_BYTES)
    archive = ArchiveReader(io.BytesIO(built_header(*sizes) + (writer.finish() or b"")))
    assert archive.header == REAL_HEADER
    assert [run.offset for extent in archive.extents() for run in extent.runs] == [90 * CLUSTER_BYTES]


def test_the_written_header_equals_a_real_one() -> None:
    assert header.render(REAL_HEADER) == built_header()


@pytest.mark.parametrize(
    ("sizes", "message"),
    [
        ((12288, 513, 12800), "contradict"),
        ((12288, 453, 12288), "contradict"),
        ((12288, 0, 100), "contradict"),
        ((8192, 453, 12800), "contradict"),
        ((12288, 453, 0xFFFFFE00), "contradict"),
        ((12288, 452, 12800), "beyond its end"),
    ],
)
def test_a_header_with_impossible_sizes_is_refused(sizes: tuple[int, int, int], message: str) -> None:
    with pytest.raises(DamagedArchive, match=message):
        ArchiveReader(io.BytesIO(built_header(*sizes)))


@pytest.mark.skipif(sys.version_info >= (3, 15), reason="dissect.archive doesn't load on Python 3.15")
def test_another_program_reads_it() -> None:
    from dissect.archive.vma import VMA

    disks = [disk(i, size) for i, size in enumerate(SIZES)]
    other = VMA(io.BytesIO(b"".join(parts(disks))))
    assert {name: other.config(name) for name in CONFIGS} == CONFIGS
    for number, data in enumerate(disks, 1):
        assert other.device(number).open().read(len(data)) == data


@pytest.mark.parametrize("says_its_size", [True, False])
def test_frames_of_any_length_are_unpacked(says_its_size: bool) -> None:
    long = random.Random(1).randbytes(5 << 20) + bytes(9 << 20)
    skipped = b"\x53\x2a\x4d\x18" + (3).to_bytes(4, "little") + b"abc"
    packer = zstandard.ZstdCompressor(write_content_size=says_its_size, write_checksum=True)
    packed = packer.compress(long) + skipped + packer.compress(b"end")
    with zstd.reader_of(io.BytesIO(packed)) as reader:
        assert b"".join(iter(lambda: reader.read(1 << 20), b"")) == long + b"end"
    for length in (1 << 20, len(packed) - 1, len(packed) - 24):
        with zstd.reader_of(io.BytesIO(packed[:length])) as reader, pytest.raises(EOFError):
            while reader.read(1 << 20):
                continue


def test_missing_data_is_reported() -> None:
    disks = [disk(0, SIZES[0])]
    archive = ArchiveReader(io.BytesIO(b"".join(parts(disks, frozenset({(1, 1), (1, 5)})))))
    restored(archive)
    assert archive.missing() == {"drive-scsi0": 2 * CLUSTER_BYTES}


@seed(19)
@settings(max_examples=100, deadline=None)
@given(st.data())
def test_damage_gives_an_error_message_or_affects_only_data(data: st.DataObject) -> None:
    disks = [disk(0, SIZES[0])]
    intact = bytearray(b"".join(parts(disks)))
    kind = data.draw(st.sampled_from(["cut", "changed", "twice"]))
    at = data.draw(st.integers(0, len(intact) - 1))
    if kind == "cut":
        intact = intact[:at]
    elif kind == "changed":
        intact[at] ^= data.draw(st.integers(1, 255))
    else:
        intact += intact[12288 + 512 :]
    try:
        archive = ArchiveReader(io.BytesIO(intact))
        restored(archive)
    except DamagedArchive as error:
        assert str(error).split()[0] in {"is", "has", "ends"} and "\n" not in str(error)
    else:
        assert kind == "changed" or archive.missing(), "only a cut between extents reads on, as missing"


FOREIGN = [b"", b"QFI\xfb" + bytes(70000), b"VMA\0", b"VMA\0" + bytes(20000), b"\x1f\x8b--"]


@pytest.mark.parametrize("foreign", FOREIGN)
def test_foreign_files_are_refused(foreign: bytes) -> None:
    with pytest.raises(DamagedArchive), unpacked(io.BufferedReader(io.BytesIO(foreign))) as stream:
        ArchiveReader(stream)


def test_a_part_of_another_archive_is_refused() -> None:
    first, other = parts([disk(0, SIZES[0])]), ExtentWriter(bytes(16))
    other.add(1, 0, bytes(CLUSTER_BYTES))
    with pytest.raises(DamagedArchive, match="another archive"):
        restored(ArchiveReader(io.BytesIO(first[0] + (other.finish() or b""))))


def test_values_that_the_format_cannot_hold_are_refused() -> None:
    with pytest.raises(BackupError, match="65535"):
        header.render(Header(UUID, 0, {"qemu-server.conf": bytes(70000)}, ()))


def test_empty_clusters_take_no_space() -> None:
    writer = ExtentWriter(UUID)
    assert [writer.add(1, index, None) for index in range(58)] == [None] * 58
    assert len(writer.add(1, 58, bytes(CLUSTER_BYTES)) or b"") == extents.HEAD_BYTES
    assert writer.zero_bytes == 59 * CLUSTER_BYTES
