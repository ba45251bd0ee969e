"""Tests reading VMware's sparse files in their own order. QEMU, which reads them too, is the reference."""

from __future__ import annotations

import contextlib
import itertools
import random
import struct
import subprocess
from pathlib import Path

import pytest
from sample_vmware import MIB, scattered, write_disk, write_snapshot

from kvorum.storage.errors import NotADiskImage
from kvorum.storage.imports.vmware import sparse
from kvorum.storage.imports.vmware.vmdk import Extent


def applied(
    base: bytes, format: str, image: bytes, part_bytes: int = 1 << 40, *, anew: bool = False
) -> bytes:
    """Returns ``base`` with a file on top. With ``anew``, each part is read as after an interruption."""

    def read(offset: int, length: int, until: int) -> bytes:
        assert 0 <= offset < offset + length <= until <= len(image)
        return image[offset : offset + length]

    extent, result = Extent(len(base) // 512, format, "delta.vmdk", 0, len(image)), bytearray(base)
    file, end = sparse.SparseFile(extent, read), -(-len(image) // 512) * 512
    for start in range(0, end, part_bytes):
        file = sparse.SparseFile(extent, read) if anew else file
        for offset, length, data in file.pieces(range(start, min(end, start + part_bytes))):
            assert offset + length <= len(base)
            result[offset : offset + length] = data or bytes(length)
    return bytes(result)


def snapshot(folder: Path, format: str, mib: int, written_bytes: int) -> tuple[bytes, bytes, bytes]:
    """Returns the base, the snapshot's file, and the content."""
    base = write_disk(folder, mib=mib, every=1)
    content = write_snapshot(folder, base, format, scattered(len(base), written_bytes, 8192))
    return base, (folder / "disk-000001-delta.vmdk").read_bytes(), content


@pytest.mark.parametrize("format", ["SESPARSE", "VMFSSPARSE"])
def test_a_snapshot_gives_the_same_disk_as_with_qemu(
    tmp_path: Path, format: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    mib = 19 if format == "SESPARSE" else 5  # seSparse splits a grain's number after 16 MiB
    base, image, content = snapshot(tmp_path, format, mib, (mib - 1) * MIB)
    subprocess.run(["qemu-img", "convert", "disk-000001.vmdk", "qemu.raw"], cwd=tmp_path, check=True)
    results = [(tmp_path / "qemu.raw").read_bytes(), applied(base, format, image)]
    results.append(applied(base, format, image, 3 * MIB + 512, anew=True))
    monkeypatch.setattr(sparse, "_SECTION", 1 << 11)
    monkeypatch.setattr(sparse, "MAX_RUNS", 300)
    results.append(applied(base, format, image, 3 * MIB))
    assert [result == content for result in results] == [True] * 4


@pytest.mark.parametrize("options", ["zeroed_grain=on", "zeroed_grain=off", "subformat=streamOptimized"])
def test_workstations_file_is_read(tmp_path: Path, options: str) -> None:
    content = write_disk(tmp_path, mib=5, every=2) + b"end".ljust(1536, b"x")
    (tmp_path / "raw").write_bytes(content)
    subprocess.run(["qemu-img", "convert", "-O", "vmdk", "-o", options, "raw", "s"], cwd=tmp_path, check=True)
    if "grain" in options:
        subprocess.run(["qemu-io", "-c", "write -z 64k 128k", "s"], cwd=tmp_path, check=True)
        content = content[: 64 << 10] + bytes(128 << 10) + content[192 << 10 :]
    is_equal = applied(bytes(len(content)), "SPARSE", (tmp_path / "s").read_bytes(), MIB) == content
    assert is_equal


def test_the_index_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sparse, "MAX_RUNS", 100)
    index = sparse._Index(2, 1000)
    for section, number in random.Random(1).sample([*itertools.product(range(1000), range(10))], 10_000):
        index.add(section * sparse._SECTION + number, 0, 1)
    assert (
        index.end == 12 and [len(index.runs(each)) for each in range(1000)] == [0] * 2 + [10] * 10 + [0] * 988
    )


@pytest.mark.parametrize("format", ["SESPARSE", "VMFSSPARSE"])
def test_a_damaged_file_is_refused_or_stays_within_the_disk(tmp_path: Path, format: str) -> None:
    base, image, _ = snapshot(tmp_path, format, 1, 32768)
    for length in (512, 3000, len(image) - 512):
        with pytest.raises(NotADiskImage, match="it is incomplete"):
            applied(base, format, image[:length])
    for place, value in itertools.product([*range(4, 208, 4), 2048, 4096, 4100], (0, 3, 0xFFFFFFFF)):
        with contextlib.suppress(NotADiskImage):
            applied(base, format, image[:place] + struct.pack("<I", value) + image[place + 4 :])


def test_a_snapshot_with_an_open_journal_is_refused(tmp_path: Path) -> None:
    base, image, _ = snapshot(tmp_path, "SESPARSE", 1, 8192)
    with pytest.raises(NotADiskImage, match="VMware has not closed it"):
        applied(base, "SESPARSE", image[:536] + b"\1" + image[537:])
