"""Tests that writes and removals of files survive a power cut."""

from __future__ import annotations

import asyncio
import os
import re
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

import kvorum
from kvorum.core import durable


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, list[str]]]:
    """Records each sync: the synced file, and the names in its directory at that time."""
    syncs: list[tuple[str, list[str]]] = []
    real: Callable[[int], None] = os.fsync

    def fsync(descriptor: int) -> None:
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        syncs.append((path.name, names(path if path.is_dir() else path.parent)))
        real(descriptor)

    monkeypatch.setattr(os, "fsync", fsync)
    return syncs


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


async def test_a_cancelled_caller_continues_only_after_its_write(tmp_path: Path) -> None:
    started, resume = threading.Event(), threading.Event()

    def write_late() -> None:
        started.set()
        resume.wait(20)
        durable.write(tmp_path / "a", b"")

    caller = asyncio.create_task(durable.in_thread(write_late))
    await asyncio.to_thread(started.wait, 20)
    caller.cancel()
    for _ in range(10):
        await asyncio.sleep(0)
    waited = not caller.done()
    resume.set()
    with pytest.raises(asyncio.CancelledError):
        await caller
    assert waited and names(tmp_path) == ["a"]


async def test_a_thread_passes_its_result_and_its_error_to_the_caller() -> None:
    assert await durable.in_thread(int, "12") == 12
    with pytest.raises(ValueError, match="twelve"):
        await durable.in_thread(int, "twelve")


def test_no_record_is_written_by_a_thread_that_outlives_its_cancelled_caller() -> None:
    abandoned = re.compile(
        r"await asyncio\.to_thread\(\s*[\w.()]*(durable|intent|under_way|secret)\S*\.(write|remove)\b"
    )
    sources = list(Path(kvorum.__file__).parent.rglob("*.py"))
    offenders = [f"{path.parent.name}/{path.name}" for path in sources if abandoned.search(path.read_text())]
    assert offenders == ["cloudinit/drive.py"]  # it writes to a storage, which may be a network share


def names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def _umask() -> int:
    mask = os.umask(0)
    os.umask(mask)
    return mask
