"""Tests that only a whole archive is read."""

from __future__ import annotations

import contextlib
import gzip
import io
import os
import tarfile
import zlib
from pathlib import Path

import pytest
from old_server import STORE, make_tree, run_script

from kvorum.core.errors import KvorumError
from kvorum.workflows.pve_import import archive

MANIFEST = {"kvorum-move.json": b'{"format":1,"node":"pve1"}'}


def packed(path: Path, files: dict[str, bytes]) -> Path:
    with tarfile.open(path, "w:gz") as tar:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
    return path


def test_a_cut_or_changed_archive_is_refused_or_read_as_it_was(tmp_path: Path) -> None:
    path, _ = run_script(make_tree(tmp_path / "old", STORE))
    data, whole = path.read_bytes(), archive.read(path)
    plain = gzip.decompress(data)
    places = [*range(0, len(data), 97), len(data) - 1]
    damaged = [data[:at] for at in places] + [
        data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :] for at in places
    ]
    for each in list(damaged):
        with contextlib.suppress(OSError, EOFError, zlib.error):
            if gzip.decompress(each) == plain:  # a changed distance can lead to the same bytes
                damaged.remove(each)
    for each in (*damaged, *(plain[:at] for at in range(512, len(plain.rstrip(b"\0")), 3584))):
        path.write_bytes(each)
        with pytest.raises(KvorumError, match="damaged"):
            archive.read(path)
    path.write_bytes(plain)
    assert archive.read(path) == whole


def test_an_archive_that_was_packed_again_is_read_without_its_odd_names(tmp_path: Path) -> None:
    files = {"./etc/pve/a.cfg": b"a", "etc/pve/._a.cfg": b"x", "../etc/pve/b": b"x", "/etc/pve/c": b"x"}
    content = archive.read(packed(tmp_path / "a", MANIFEST | files))
    assert (content.store, list(content.others)) == ({"a.cfg": b"a"}, ["/kvorum-move.json"])


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"etc/pve/a": b""}, "lacks kvorum-move.json"),
        ({"kvorum-move.json": b"{"}, "damaged"),
        ({"kvorum-move.json": b'{"format":1,"node":"a/b"}'}, "damaged"),
        ({"kvorum-move.json": b'{"format":2}'}, "format 2"),
        (MANIFEST | {"etc/pve/a": bytes((1 << 20) + 1)}, "too many for /etc/pve"),
        (MANIFEST | {"disk.raw": bytes(3 << 20)}, "more than 2 MiB"),
    ],
)
def test_another_archive_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, bytes], reason: str
) -> None:
    monkeypatch.setattr(archive, "MAX_BYTES", 2 << 20)
    with pytest.raises(KvorumError, match=reason):
        archive.read(packed(tmp_path / "a", files))


def test_only_a_file_is_read(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    for name in ("pipe", "missing", "."):
        with pytest.raises(KvorumError, match=r"not a file|can't read"):
            archive.read(tmp_path / name)
