"""Tests that a cached root file system stays while it is in use, despite concurrent builds and removals."""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from lab_tools import cloud_image

from kvorum.devtools.lab import cache, rootfs

HOLDER = """
import sys
from pathlib import Path
from kvorum.devtools.lab import cache
print(cache.hold(Path(sys.argv[1])), flush=True)
sys.stdin.read()
"""


def test_another_process_that_holds_a_root_keeps_it_until_it_ends(tmp_path: Path) -> None:
    root = tmp_path / "node-base-1"
    (root / "etc").mkdir(parents=True)
    holder = subprocess.Popen(
        [sys.executable, "-c", HOLDER, root], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    with holder:
        assert holder.stdout and holder.stdout.readline() == "True\n"
        assert not cache.remove(root)
        assert (root / "etc").is_dir()
        holder.kill()
    assert cache.remove(root)
    assert list(tmp_path.iterdir()) == []


def test_old_roots_that_are_held_stay_beyond_the_number_kept(tmp_path: Path) -> None:
    for age in range(4):
        (tmp_path / f"node-deb-{age}").mkdir()
        os.utime(tmp_path / f"node-deb-{age}", (1000 - age, 1000 - age))
    user = os.open(tmp_path / "node-deb-3", os.O_RDONLY)
    fcntl.flock(user, fcntl.LOCK_SH)
    rootfs._remove_old(tmp_path, "node", set())
    assert sorted(path.name for path in tmp_path.iterdir()) == ["node-deb-0", "node-deb-1", "node-deb-3"]
    os.close(user)
    rootfs._remove_old(tmp_path, "node", set())
    assert sorted(path.name for path in tmp_path.iterdir()) == ["node-deb-0", "node-deb-1"]


def test_a_missing_root_cannot_be_held_and_a_restored_one_can(tmp_path: Path) -> None:
    root = tmp_path / "plain-base-1"
    assert not cache.hold(root)
    root.mkdir()
    assert cache.hold(root)
    root.rmdir()
    assert not cache.hold(root)
    root.mkdir()
    assert cache.hold(root)
    assert not cache.remove(root)


def test_two_builders_make_a_root_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    built: list[Path] = []
    inside = threading.Event()
    waits = threading.Event()

    def bootstrap(staging: Path, *_: object) -> None:
        inside.set()
        assert waits.wait(10)  # the second builder is waiting now
        built.append(staging)
        staging.mkdir()

    monkeypatch.setattr(rootfs, "_bootstrap", bootstrap)
    monkeypatch.setattr(rootfs, "_check_host", lambda: None)
    results: list[Path] = []

    def build() -> None:
        results.append(
            rootfs.cached_root("node", ["dbus"], cache=tmp_path, on_progress=lambda line: waits.set())
        )

    first, second = threading.Thread(target=build), threading.Thread(target=build)
    first.start()
    assert inside.wait(10)
    second.start()
    first.join(20)
    second.join(20)
    assert len(built) == 1
    assert results[0] == results[1]
    assert results[0].is_dir()


def test_the_next_builder_removes_a_killed_builders_leftovers(tmp_path: Path) -> None:
    for name in (".building-x", ".making-x", ".removing-node-base-1"):
        (tmp_path / name / "root").mkdir(parents=True)
    with cache.exclusive_lock(tmp_path, lambda line: None):
        assert [path.name for path in tmp_path.iterdir()] == ["lock"]


def test_the_cloud_image_is_built_under_the_lock_of_the_folder_that_holds_its_scratch_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without the lock, the build of another image would delete the scratch files as leftovers."""
    leftover = tmp_path / "images" / ".making-x"
    leftover.mkdir(parents=True)

    def make(root: Path, folder: Path) -> None:
        with (folder.parent / "lock").open("w") as lock, pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

    monkeypatch.setenv("KVORUM_LAB_CACHE", str(tmp_path))
    monkeypatch.setattr(cloud_image, "cached_root", lambda *_, **__: tmp_path / "cloud-base-1")
    monkeypatch.setattr(cloud_image, "_make", make)
    cloud_image.build()
    assert not leftover.exists()


def test_the_environment_moves_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVORUM_LAB_CACHE", "/elsewhere")
    assert cache.cache_dir() == Path("/elsewhere")
    monkeypatch.setenv("KVORUM_LAB_CACHE", "")
    assert cache.cache_dir() == cache.DEFAULT
