"""Tests which files are written with direct I/O."""

from __future__ import annotations

from pathlib import Path

import pytest
from skips import needs_qemu

from kvorum.storage.host import mount_table, subvolumes
from kvorum.storage.images import operations, qemu_img
from kvorum.storage.images.direct_io import supports_direct_io, supports_guest_direct_io


def test_direct_io_is_used_for_whole_blocks_if_the_file_system_supports_it(tmp_path: Path) -> None:
    aligned, unaligned = tmp_path / "whole", tmp_path / "odd"
    aligned.write_bytes(bytes(8192))
    unaligned.write_bytes(bytes(8192 + 512))
    assert supports_direct_io(aligned, "raw") and supports_direct_io(unaligned, "qcow2")
    assert not supports_direct_io(unaligned, "raw")


def test_direct_io_is_not_used_for_missing_or_special_files(tmp_path: Path) -> None:
    assert not supports_direct_io(tmp_path / "nothing", "qcow2")
    assert not supports_direct_io(Path("/proc/self/status"), "qcow2")


@pytest.mark.parametrize(("supported", "expected"), [(True, True), (False, False)])
@needs_qemu
async def test_a_copy_uses_direct_io_where_it_is_supported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, supported: bool, expected: bool
) -> None:
    source, target = tmp_path / "source.raw", tmp_path / "target.raw"
    source.write_bytes(b"\x07" * (1 << 20))
    target.write_bytes(bytes(1 << 20))
    monkeypatch.setattr(operations, "supports_direct_io", lambda path, format: supported and path == target)
    arguments_seen: list[str] = []
    running = qemu_img.running
    monkeypatch.setattr(
        qemu_img,
        "running",
        lambda arguments, box: (arguments_seen.extend(arguments), running(arguments, box))[1],
    )
    await operations.convert(source, "raw", ("-n", "-O", "raw", str(target)))
    assert (" ".join(arguments_seen).count("-t none") == 1) is expected
    assert target.read_bytes() == source.read_bytes()


@pytest.mark.parametrize("checksums", [True, False])
def test_a_guest_writes_through_the_cache_where_data_get_checksums(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, checksums: bool
) -> None:
    file = tmp_path / "disk"
    file.write_bytes(bytes(4096))
    assert not subvolumes.keeps_checksums(Path("/proc/self/status"))
    monkeypatch.setattr(subvolumes, "keeps_checksums", lambda path: checksums and path == file)
    assert supports_guest_direct_io(file, "raw") is not checksums


@pytest.mark.parametrize("file_system", ["zfs", "ext4"])
def test_a_guest_writes_through_the_cache_to_a_file_on_zfs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file_system: str
) -> None:
    file = tmp_path / "disk"
    file.write_bytes(bytes(4096))
    monkeypatch.setattr(
        mount_table, "read", lambda: [mount_table.Mounted("/", file_system, file.stat().st_dev)]
    )
    assert supports_guest_direct_io(file, "raw") is (file_system != "zfs")
