"""Tests that writes and removals of files survive a power cut."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from kvorum.core import durable


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, list[str]]]:
    """Records each sync: the synced file, and the names in its directory at that time."""
    found: list[tuple[str, list[str]]] = []
    real: Callable[[int], None] = os.fsync

    def fsync(descriptor: int) -> None:
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        found.append((path.name, names(path if path.is_dir() else path.parent)))
        real(descriptor)

    monkeypatch.setattr(os, "fsync", fsync)
    return found


def test_content_is_synced_before_it_has_the_name_and_the_name_after(
    tmp_path: Path, synced: list[tuple[str, list[str]]]
) -> None:
    folder = tmp_path / "notes"
    durable.write(folder / "a.json", b"one", 0o640)
    assert synced == [
        (tmp_path.name, ["notes"]),
        ("a.json.new", ["a.json.new"]),
        ("notes", ["a.json"]),
    ]
    assert (folder / "a.json").read_bytes() == b"one"
    assert (folder / "a.json").stat().st_mode & 0o777 == 0o640 & ~_umask()


def test_a_removal_is_durable_and_a_missing_file_is_no_error(
    tmp_path: Path, synced: list[tuple[str, list[str]]]
) -> None:
    durable.write(tmp_path / "a", b"")
    synced.clear()
    durable.remove(tmp_path / "a")
    assert synced == [(tmp_path.name, [])]
    durable.remove(tmp_path / "a")
    durable.remove(tmp_path / "nowhere" / "a")


def test_a_failed_write_keeps_the_old_file_and_leaves_no_draft(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    durable.write(tmp_path / "a", b"old")

    def full(descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match="No space"):
        durable.write(tmp_path / "a", b"new")
    assert names(tmp_path) == ["a"] and (tmp_path / "a").read_bytes() == b"old"


def names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def _umask() -> int:
    mask = os.umask(0)
    os.umask(mask)
    return mask
