"""Tests that no volume remains if the daemon dies while creating it.

To simulate a crash, the node's files are copied at every step. A new daemon then starts on the copy.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import shutil
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from memory_store import MemoryStore
from skips import needs_qemu
from stand_ins import Everything, Lines

from kvorum.api.declaration import Context, Identity, Services
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.storage import StorageError, Storages, arrival
from kvorum.storage.arrival import IncomingFile
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.images import disk_files, operations
from kvorum.storage.methods import volumes

pytestmark = needs_qemu


class Node:
    """A node whose files are all under one directory."""

    def __init__(self, root: Path) -> None:
        self.root, paths = root, Paths.under(root)
        self.notes, self.storage_dir = paths.state / "half-made", paths.state / "vz"
        storages, services = Storages(MemoryStore("n1"), paths, ()), Services()
        self.half_made = IncompleteVolumes(storages, self.notes)
        services.add(Storages, storages)
        services.add(IncompleteVolumes, self.half_made)
        self.context = Context(MemoryStore("n1"), services, Identity("root@pam"), Everything())

    @property
    def volumes(self) -> set[str]:
        return {path.name for path in self.storage_dir.rglob("*") if path.is_file()}

    def assert_sound(self, before: set[str], after: set[str]) -> None:
        assert self.volumes in (before, after)
        assert not self.notes.exists() or not list(self.notes.glob("*.json"))
        assert all(list(folder.iterdir()) for folder in self.storage_dir.glob("images/*")), (
            "an empty folder stays"
        )


async def allocate(node: Node) -> None:
    params = {
        "node": "n1",
        "storage": "local",
        "vmid": 100,
        "filename": "vm-100-disk-7.qcow2",
        "size": "1024",
    }
    await volumes.allocate(node.context, volumes.AllocateParameters(**params))  # type: ignore[arg-type]


async def copy(node: Node) -> None:
    params = {
        "node": "n1",
        "volume": "local:100/vm-100-disk-0.raw",
        "target": "local:200/vm-200-disk-0.qcow2",
    }
    work = await volumes.copy(node.context, volumes.CopyParameters(**params))
    await work.run(Lines())


async def arrive(node: Node) -> None:
    async def data() -> Any:
        yield b"data"

    arrival = IncomingFile(node.storage_dir / "template/iso/x.iso", node.half_made)
    await arrival.receive(data())
    await arrival.commit(check_replacing=AsyncMock())


CREATORS: dict[str, Callable[[Node], Coroutine[Any, Any, None]]] = {
    "allocate": allocate,
    "copy": copy,
    "arrive": arrive,
}


async def prepared_node(tmp_path: Path) -> Node:
    node = Node(tmp_path / "node")
    await node.context.service(Storages).get("local").allocate(100, 1 << 20, "raw")
    return node


@pytest.mark.parametrize("operation", CREATORS)
async def test_a_crash_at_any_step_leaves_no_incomplete_volume(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, operation: str
) -> None:
    node = await prepared_node(tmp_path)
    before, moments = node.volumes, list[tuple[Path, str]]()

    def copy_state(when: str) -> None:
        at = tmp_path / f"copy{len(moments)}"
        shutil.copytree(node.root, at)
        for note in Node(at).notes.glob("*.json"):
            note.write_text(note.read_text().replace(str(node.root), str(at)))
        moments.append((at, when))

    def copy_around(kind: Any, name: str) -> None:
        real = getattr(kind, name)

        def blocking(*arguments: Any, **options: Any) -> Any:
            copy_state(f"before {name}")
            try:
                return real(*arguments, **options)
            finally:
                copy_state(f"after {name}")

        async def waiting(*arguments: Any, **options: Any) -> Any:
            copy_state(f"before {name}")
            try:
                return await real(*arguments, **options)
            finally:
                copy_state(f"after {name}")

        monkeypatch.setattr(kind, name, waiting if inspect.iscoroutinefunction(real) else blocking)

    with monkeypatch.context():
        for kind, name in (
            (IncompleteVolumes, "begin_record"), (IncompleteVolumes, "delete_record"),
            (disk_files, "make_folder"), (operations, "create"),
            (operations, "convert"), (arrival, "_append"), (arrival, "_rename"),
        ):  # fmt: skip
            copy_around(kind, name)
        await CREATORS[operation](node)
        monkeypatch.undo()
    after = node.volumes
    node.assert_sound(after, after)
    assert len(after - before) == 1 and len(moments) >= 8
    for at, when in moments:
        restarted = Node(at)
        await restarted.half_made.remove_leftovers()
        try:
            restarted.assert_sound(before, after)
        except AssertionError as error:
            raise AssertionError(f"{when} ({at.name}): {error}") from error
        if restarted.volumes == before:
            await CREATORS[operation](restarted)
            restarted.assert_sound(after, after)


@pytest.mark.parametrize("error", [StorageError("no room"), asyncio.CancelledError()])
async def test_a_failed_or_stopped_creation_leaves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: BaseException
) -> None:
    node = await prepared_node(tmp_path)
    before = node.volumes

    async def fails(*arguments: Any, **options: Any) -> None:
        raise error

    monkeypatch.setattr(operations, "convert", fails)
    with pytest.raises(type(error)):
        await copy(node)
    node.assert_sound(before, before)


async def test_a_volume_that_cannot_be_removed_is_reported_and_stays_recorded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    node = await prepared_node(tmp_path)
    node.half_made.begin_record(volume="local:100/vm-100-disk-0.raw")
    (node.notes / "garbage.json").write_text("{")
    await node.half_made.remove_leftovers()
    assert node.volumes == {"vm-100-disk-0.raw"}, "what is under way is left alone"
    node = Node(node.root)

    def stuck(path: Path, is_disk: bool) -> bool:
        raise StorageError(f"could not remove '{path}': Read-only file system")

    with monkeypatch.context() as patch, caplog.at_level(logging.ERROR):
        patch.setattr(disk_files, "remove", stuck)
        await node.half_made.remove_leftovers()
    assert "Read-only file system" in caplog.text and "garbage.json" in caplog.text
    assert len(list(node.notes.glob("*.json"))) == 2 and node.volumes == {"vm-100-disk-0.raw"}
    await node.half_made.remove_leftovers()
    assert [note.name for note in node.notes.glob("*.json")] == ["garbage.json"] and not node.volumes


async def test_a_name_that_another_took_is_not_touched(tmp_path: Path) -> None:
    node = await prepared_node(tmp_path)
    before = node.volumes
    with pytest.raises(KvorumError, match="exists"):
        async with node.half_made.tracking() as on_reserve:
            kind = node.context.service(Storages).get("local")
            await kind.allocate(100, 1024, "raw", "vm-100-disk-0.raw", on_reserve)
    node.assert_sound(before, before)


def test_a_name_taken_meanwhile_is_no_longer_recorded(tmp_path: Path) -> None:
    node = Node(tmp_path)

    async def taken() -> None:
        async with node.half_made.tracking() as on_reserve:
            on_reserve(VolumeId.parse("local:100/vm-100-disk-0.raw"))
            on_reserve(None)
            assert not list(node.notes.glob("*.json"))

    asyncio.run(taken())


async def test_a_volume_in_a_record_without_optional_fields_is_removed(tmp_path: Path) -> None:
    node = await prepared_node(tmp_path)
    half = node.storage_dir / "template/iso/.arriving-1"
    half.parent.mkdir(parents=True, exist_ok=True)
    half.write_text("half")
    node.notes.mkdir(parents=True, exist_ok=True)
    (node.notes / "0123456789abcdef.json").write_text('{"volume":"local:100/vm-100-disk-0.raw","file":""}')
    (node.notes / "fedcba9876543210.json").write_text(f'{{"volume":"","file":"{half}"}}')
    await Node(node.root).half_made.remove_leftovers()
    node.assert_sound(set(), set())


async def test_a_record_without_a_volume_is_reported_and_blocks_no_other(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    node = await prepared_node(tmp_path)
    node.notes.mkdir(parents=True, exist_ok=True)
    (node.notes / "a.json").write_text('{"volume":"nonsense"}')
    (node.notes / "b.json").write_text('{"volume":"local:100/vm-100-disk-0.raw"}')
    with caplog.at_level(logging.ERROR):
        await Node(node.root).half_made.remove_leftovers()
    assert "'nonsense' is not a volume id" in caplog.text and "a.json" in caplog.text
    assert [path.name for path in node.notes.iterdir()] == ["a.json"] and not node.volumes
