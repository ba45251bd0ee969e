"""Tests archives with the real compression programs."""

from __future__ import annotations

import gzip
import io
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import zstandard
from unit.backup.test_archive import SIZES, disk, parts, restored

from kvorum.backup.archive.compression import unpacked, writer_of
from kvorum.backup.archive.reader import ArchiveReader
from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.core import sandbox_launcher
from kvorum.core.sandbox import Sandbox


def piped(data: bytes, *command: str) -> bytes:
    """Pipes data through a program and returns its output."""
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout


@pytest.mark.parametrize(
    "packed_by", ["nothing", "frames", "own gzip", "own lzop", "one frame", "zstd", "gzip", "lzop"]
)
def test_every_compression_is_read(packed_by: str, tmp_path: Path) -> None:
    disks = [disk(0, SIZES[0])]
    chunks = parts(disks)
    if (
        suffix := {"frames": "zst", "nothing": "", "own gzip": "gz", "own lzop": "lzo"}.get(packed_by)
    ) is not None:
        path = tmp_path / "own"
        with path.open("wb") as file, writer_of(suffix, file, 2) as writer:
            for chunk in chunks:
                writer.write(chunk)
        packed = path.read_bytes()
    else:
        pack: dict[str, Callable[[bytes], bytes]] = {
            "one frame": zstandard.compress,
            "gzip": gzip.compress,
            "zstd": lambda data: piped(data, "zstd", "-c"),
            "lzop": lambda data: piped(data, "lzop", "-c"),
        }
        packed = pack[packed_by](b"".join(chunks))
    path = tmp_path / "archive"
    path.write_bytes(packed)
    with path.open("rb") as opened, unpacked(opened) as stream:
        assert restored(ArchiveReader(stream)) == disks
    for length in (len(packed) // 2, len(packed) - 9):
        path.write_bytes(packed[:length])
        with (
            path.open("rb") as opened,
            pytest.raises(DamagedArchive, match=r"is incomplete|can't be decompressed"),
            unpacked(opened) as stream,
        ):
            restored(ArchiveReader(stream))


def test_a_sandbox_that_fails_is_named_and_is_no_damage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    failing = ["sh", "-c", f"echo no sandbox >&2; exit {sandbox_launcher.FAILED}"]
    monkeypatch.setattr(Sandbox, "command", lambda *_: failing)
    (path := tmp_path / "archive").write_bytes(piped(b"data", "lzop", "-c"))
    with (
        path.open("rb") as opened,
        pytest.raises(BackupError, match="no sandbox") as failure,
        unpacked(opened) as stream,
    ):
        stream.read(1)
    assert not isinstance(failure.value, DamagedArchive)
    with path.open("wb") as file, pytest.raises(BackupError, match="no sandbox"), writer_of("lzo", file):
        pass


def test_zstd_unpacks_frames() -> None:
    file = io.BytesIO()
    chunks = parts([disk(0, SIZES[1])])
    with writer_of("zst", file, 3) as writer:
        for chunk in chunks:
            writer.write(chunk)
    assert piped(file.getvalue(), "zstd", "-dc") == b"".join(chunks)
