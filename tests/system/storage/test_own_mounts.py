"""Takes the mounts of storages with a local path away."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from memory_store import MemoryStore
from permits import ANYTHING
from storage_api import World

from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.monitoring.problems.checks import storages as checks
from kvorum.storage import StorageError, Storages, own_mounts

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
BACKUP = "vzdump-qemu-100-2026_01_01-00_00_00.vma.zst"


def sh(*command: object) -> None:
    subprocess.run(list(map(str, command)), check=True, capture_output=True)


class Site:
    """A node with the mount point ``usb``, and the storage ``st`` in a folder on it."""

    def __init__(self, root: Path) -> None:
        self.root, self.usb, self.world = root, root / "my usb", World(root)
        self.usb.mkdir()
        self.path = self.usb / "data"

    def mount(self) -> None:
        sh("mount", "-t", "tmpfs", "-o", "size=16m", "kvorum-test", self.usb)

    def unmount(self) -> None:
        sh("umount", self.usb)

    async def configure(self, *lines: str) -> None:
        text = "\n\t".join(("dir: st", f"path {self.path}", "content images,backup", *lines))
        await self.world.store.write("storage.cfg", f"{text}\n")

    def restarted(self) -> Storages:
        return Storages(self.world.store, Paths.under(self.root), ())

    async def error(self) -> str:
        """Returns what a newly started daemon lists as the storage's problem."""
        return "".join(problem.message for problem in await checks.check(self.restarted(), "n1"))


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    monkeypatch.setattr(own_mounts, "ETC", tmp_path / "etc")
    (tmp_path / "etc/systemd/system").mkdir(parents=True)
    yield (site := Site(tmp_path))
    with contextlib.suppress(subprocess.CalledProcessError):
        while True:
            sh("umount", "--lazy", site.usb)


@pytest.mark.parametrize("kind", ["dir", "btrfs", "restic"])
async def test_without_its_mount_a_storage_is_a_problem_and_touches_nothing(site: Site, kind: str) -> None:
    if kind != "dir" and not shutil.which("mkfs.btrfs" if kind == "btrfs" else kind):
        pytest.skip(f"the programs for {kind} are missing")
    mount = site.mount
    if kind == "btrfs":
        sh("truncate", "--size=128M", image := site.root / "disk")
        sh("mkfs.btrfs", image)
        mount = lambda: sh("mount", "-o", "loop", image, site.usb)  # noqa: E731
    mount()
    place = {"repository": str(site.usb), "password": "cat"} if kind == "restic" else {"path": str(site.usb)}
    await site.world.call("POST", "/storage", {"type": kind, "storage": "st", "content": "backup", **place})
    site.unmount()
    assert (
        f"'{site.usb}' is not mounted; mount it, or run 'pvesm set st --is_mountpoint 0'"
        in await site.error()
    )
    storage = site.restarted().get("st")
    with pytest.raises(StorageError, match="is not mounted"):
        await (storage.catalog(create=True) if kind == "restic" else storage.activate())
    assert not any(site.usb.iterdir())

    (stray := site.usb / "dump" / BACKUP).parent.mkdir()
    stray.touch()
    volume = VolumeId("st", f"backup/{BACKUP}")
    for use in (site.restarted().content("st"), storage.free(volume, ANYTHING), storage.exists(volume)):
        with pytest.raises(StorageError, match="is not mounted"):
            await use
    assert stray.exists()
    mount()  # for tmpfs, this is another disk
    assert await site.error() == ""


async def test_an_upgraded_node_learns_the_mount_and_forgets_it_on_request(site: Site) -> None:
    await site.configure()
    assert await site.error() == ""
    site.mount()
    assert await site.error() == ""
    site.unmount()
    assert "is not mounted" in await site.error()
    await site.configure("is_mountpoint 0")
    assert await site.error() == ""
    await site.configure()
    assert await site.error() == ""


async def test_a_removed_storage_leaves_no_mount_to_its_successor(site: Site) -> None:
    site.mount()
    await site.configure()
    assert await site.error() == ""
    site.unmount()
    await site.world.call("DELETE", "/storage/st")
    await site.restarted().release_mounts()
    await site.configure()
    assert await site.error() == ""


async def test_a_folder_that_was_bound_onto_itself_is_no_disk(site: Site) -> None:
    sh("mount", "--bind", site.usb, site.usb)
    await site.configure()
    assert await site.error() == ""
    site.unmount()
    assert await site.error() == ""


async def test_a_link_is_followed_to_its_disk_and_may_be_changed(site: Site) -> None:
    site.mount()
    site.path = site.root / "link"
    site.path.symlink_to(site.usb)
    await site.configure()
    assert await site.error() == ""
    site.unmount()
    assert "is not mounted" in await site.error()
    site.path.unlink()
    site.path.symlink_to(site.root / "etc")
    assert await site.error() == ""


@pytest.mark.parametrize("file", ["fstab", "systemd/system/usb.mount"])
async def test_a_declared_disk_is_missed_although_the_node_never_saw_it(site: Site, file: str) -> None:
    line = "LABEL=usb " + str(site.usb).replace(" ", r"\040") + " ext4 nofail"
    (site.root / "etc" / file).write_text(line if file == "fstab" else f"[Mount]\nWhere={site.usb}\n")
    await site.configure()
    assert f"{file} has it" in await site.error() and not site.path.exists()
    (disk := site.path / "images/100/vm-100-disk-0.raw").parent.mkdir(parents=True)
    disk.touch()
    assert await site.error() == ""


@pytest.mark.parametrize("shared", [0, 1])
async def test_a_new_node_misses_the_disk_that_another_node_has(
    site: Site, shared: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.path = site.usb if shared else site.path
    site.mount()
    await site.world.call("POST", "/storage", {"type": "dir", "storage": "st", "path": str(site.path)})
    site.unmount()
    value = site.world.storages._own_mounts.published()
    assert msgspec.msgpack.decode(value)["st"]["mount"] == str(site.usb)
    site.root, site.world.store = site.root / "n2", MemoryStore("n1")
    monkeypatch.setattr(site.world.store, "published", lambda key: {"first": value})
    await site.configure(f"shared {shared}")
    assert "although it is on node 'first'" in await site.error() and not any(site.usb.iterdir())
    (site.mount if shared else site.path.mkdir)()
    assert await site.error() == ""


@pytest.mark.parametrize("setting", [(), ("is_mountpoint 1",)])
async def test_an_automounters_empty_mount_is_no_disk(
    site: Site, setting: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    site.path, read = site.usb, own_mounts.mount_table.read
    site.mount()
    await site.configure(*setting)
    assert await site.error() == ""
    table = [replace(each, type="autofs") if each.path == str(site.usb) else each for each in read()]
    monkeypatch.setattr(own_mounts.mount_table, "read", lambda: table)  # not every kernel has autofs
    assert "is not mounted" in await site.error()
