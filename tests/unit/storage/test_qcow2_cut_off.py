"""Tests that a qcow2 image counts as cut off exactly if its guest would miss data."""

from __future__ import annotations

import os
import random
import subprocess
from pathlib import Path

import pytest
from skips import needs_qemu

from kvorum.storage.images.cut_off import is_cut_off

pytestmark = needs_qemu
CLUSTER = 1 << 14


def run(*command: object) -> int:
    return subprocess.run([*map(str, command)], capture_output=True, check=False).returncode


def image(path: Path, options: str = "compat=1.1", write: str = "write") -> Path:
    assert not run(
        "qemu-img", "create", "-f", "qcow2", "-o", f"cluster_size={CLUSTER},{options}", path, "64M"
    )
    assert not run("qemu-io", "-c", f"{write} -P 1 0 128k", "-c", f"{write} -P 2 40M 128k", path)
    return path


@pytest.mark.parametrize(
    ("options", "write"),
    [
        ("compat=1.1", "write"),
        ("compat=0.10", "write"),
        ("compat=1.1", "write -c"),
        ("extended_l2=on", "write"),
        ("refcount_bits=1", "write"),
        ("refcount_bits=64", "write"),
        ("preallocation=metadata", "write"),
    ],
)
def test_an_image_that_has_lost_data_at_its_end_is_cut_off(tmp_path: Path, options: str, write: str) -> None:
    path = image(tmp_path / "disk.qcow2", options, write)
    assert not is_cut_off(path)
    last = (path.stat().st_size - 1) // CLUSTER
    for count in sorted({last, 1, *random.Random(1).sample(range(1, last), 3)}, reverse=True):
        os.truncate(path, count * CLUSTER)
        assert is_cut_off(path), count


def test_clusters_that_a_power_cut_has_leaked_are_no_damage(tmp_path: Path) -> None:
    path = image(tmp_path / "disk.qcow2")
    data = bytearray(path.read_bytes())
    table = int.from_bytes(data[48:56])
    block = int.from_bytes(data[table : table + 8])
    data[block + 2 * (len(data) // CLUSTER + 2) + 1] = 1
    path.write_bytes(data)
    assert not is_cut_off(path)


def test_an_unclosed_image_with_lazy_refcounts_may_lack_unflushed_data(tmp_path: Path) -> None:
    path = image(tmp_path / "disk.qcow2", "lazy_refcounts=on")
    run("qemu-io", "-c", "write 20M 128k", "-c", "sigraise 9", path)
    data = bytearray(path.read_bytes())
    assert data[79] & 1
    path.write_bytes(data[: 6 * CLUSTER])
    assert not is_cut_off(path)


def test_an_end_without_the_guests_data_may_be_missing(tmp_path: Path) -> None:
    path = image(tmp_path / "disk.qcow2")
    assert not run("qemu-io", "-c", "write -z 41024k 64k", path)
    os.truncate(path, path.stat().st_size - CLUSTER)
    assert not is_cut_off(path)


def test_no_damaged_header_raises(tmp_path: Path) -> None:
    path, rng = image(tmp_path / "disk.qcow2"), random.Random(1)
    head = path.read_bytes()[:104]
    with path.open("r+b", buffering=0) as file:
        for _ in range(500):
            os.pwrite(file.fileno(), head, 0)
            os.pwrite(file.fileno(), rng.randbytes(2), rng.randrange(4, 102))
            assert is_cut_off(path) in (False, True)
