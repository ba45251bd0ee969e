"""Tests that a rename survives a power cut at every step, and never overwrites a volume."""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import fake_subvolumes
import fake_zfs
import pytest
from memory_store import MemoryStore

from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.core.paths import Paths
from kvorum.storage import StorageError, Storages, names
from kvorum.storage.host import subvolumes
from kvorum.storage.kinds.zfspool import storage as zfspool
from kvorum.storage.kinds.zfspool import zfs
from kvorum.storage.renames import RenameClaims, Renames, stamp_of

MIB = 1 << 20


class PowerLost(BaseException):
    """The node has lost power."""


class Node:
    """A node with one storage, and a record that lists two volumes by their content."""

    def __init__(self, storages: Storages, folder: Path) -> None:
        self.storages, self.folder, self.kind = storages, folder, storages.get("s1")
        self.listed: dict[bytes, str] = {}
        self.steps_left = -1
        storages.volumes._claimants[0].follow_rename = self._record
        self.boot()

    def boot(self) -> None:
        self.steps_left = -1
        self.renames = Renames(self.storages, self.folder)

    def step(self) -> None:
        self.steps_left -= 1
        if self.steps_left == -1:
            raise PowerLost

    async def _record(self, old: VolumeId, new: VolumeId) -> None:
        self.step()
        self.listed = {content: names.after_rename(name, old, new) for content, name in self.listed.items()}

    async def make(self, vmid: int, rest: str, content: bytes) -> VolumeId:
        volume = await self.kind.allocate(vmid, MIB, "raw", f"vm-{vmid}-{rest}")
        with self.kind.path(volume).open("r+b") as file:
            file.write(content)
        await self.kind.snapshot(volume, content.decode())
        self.listed[content] = str(volume)
        return volume

    async def check(self) -> None:
        for content, name in self.listed.items():
            volume = VolumeId.parse(name)
            assert self.kind.path(volume).read_bytes().startswith(content)
            assert await self.kind.snapshots(volume) == {content.decode()}


@pytest.fixture(params=["dir", "btrfs", "zfspool"])
async def node(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    place = f"path {tmp_path}/place"
    fake_subvolumes.install(monkeypatch)
    if request.param == "zfspool":
        fake_zfs.install(tmp_path / "zfs", monkeypatch, "tank")
        monkeypatch.setattr(zfspool, "CONTROL_DEVICE", tmp_path / "none")
        place = f"pool tank\n\tmountpoint {tmp_path}/zfs/tank"
    store, folder = MemoryStore("n1"), tmp_path / "renames"
    await store.write("storage.cfg", f"{request.param}: s1\n\t{place}\n\tcontent images\n")
    return Node(Storages(store, Paths.under(tmp_path), [RenameClaims(folder)]), folder)


async def test_a_power_cut_at_any_step_loses_neither_volume(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:

    def counted(function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            if arguments[0] not in ("list", "get"):
                node.step()
            return function(*arguments, **options)

        return call

    for owner, step in (
        (Intent, "write"), (Intent, "remove"), (Path, "rename"), (subvolumes, "snapshot"),
        (subvolumes, "delete"), (zfs, "run"),
    ):  # fmt: skip
        monkeypatch.setattr(owner, step, counted(getattr(owner, step)))
    for steps in itertools.count():
        vmid = 100 + steps
        name, copy = await node.make(vmid, "disk-0", b"old"), await node.make(vmid, "replica", b"new")
        node.steps_left = steps
        with contextlib.suppress(PowerLost):
            assert not await node.renames.make_room(name, None, lambda claim: False)
            await node.renames.rename(copy, name)
        is_done = node.steps_left >= 0
        node.boot()
        await node.renames.finisher.finish(None)
        assert not await node.renames.finisher.pending()
        await node.check()
        if is_done:
            break
    assert steps >= 8 and node.listed[b"new"] == str(name)
    assert names.is_generated(VolumeId.parse(node.listed[b"old"])), "so that it is listed as a leftover"


async def test_a_volume_keeps_its_name_while_somebody_needs_that_name(node: Node) -> None:
    name, copy = await node.make(100, "disk-0", b"old"), await node.make(100, "replica", b"new")
    with pytest.raises(StorageError, match="already exists"):
        await node.renames.rename(copy, name)
    with node.storages.volumes.claiming("a clone", lambda: [str(name)]):
        assert "a clone is working on it" in await node.renames.make_room(name, None, lambda claim: False)
    async with node.storages.volumes.open(name, "VM 100"):
        assert "VM 100 has it open" in await node.renames.make_room(name, None, lambda claim: True)
        with pytest.raises(StorageError, match="VM 100 has it open"):
            await node.renames.rename(name, node.kind.reassigned_name(name, 100, "other"))
    stamp = await stamp_of(node.kind, name)
    assert (stamp is not None) == (node.kind.type == "dir")
    if stamp is not None:
        os.utime(node.kind.path(name))
        assert "same directory" in await node.renames.make_room(name, stamp, lambda claim: True)
    assert node.listed == {b"old": str(name), b"new": str(copy)}
    await node.check()


def test_a_renamed_linked_clone_goes_on_naming_its_base() -> None:
    old, new = (VolumeId("s1", f"101/vm-101-{rest}.qcow2") for rest in ("data.1", "old"))
    clone = "s1:100/base-100-disk-0.qcow2/101/vm-101-{}.qcow2"
    assert names.rest(old) == "data.1"
    assert names.after_rename(clone.format("data.1"), old, new) == clone.format("old")
    assert names.after_rename("s2:101/vm-101-data.1.qcow2", old, new) == "s2:101/vm-101-data.1.qcow2"
