"""Tests that storages and records destroy only for a permit, and that no code goes round them."""

from __future__ import annotations

import ast
import functools
import inspect
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from guests_world import Lines, MemoryStore, Node
from skips import needs_qemu

import kvorum
from kvorum.backup.pruning.pruner import Pruner
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import NOTHING, NotPermitted, Thing
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.snapshots.disks import Disks
from kvorum.guests.operations.snapshots.snapshots import Snapshots as GuestSnapshots
from kvorum.guests.qemu.transport.serving import OpenVolumes
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.replication.copies.promotion import commit
from kvorum.replication.records.primary import Move
from kvorum.replication.transfer import volumes as replica_volumes
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.rollback import Rollback
from kvorum.storage import StorageKind
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.kinds.restic.storage import ResticStorage
from kvorum.storage.roles.snapshots import Snapshots
from kvorum.storage.volumes import Volumes
from kvorum.workflows.config_backup.shelves import Shelf

SOURCE = Path(kvorum.__file__).parent
ROOT = "root@pam"
FACTS: Any = None
DISK = VolumeId("local", "100/vm-100-disk-0.qcow2")
WRONG = rules.named(
    [
        Thing.of_volume("local:100/vm-100-disk-1.qcow2"),
        Thing.of_snapshot(DISK, "two"),
        Thing.of_state(101, "one"),
    ]
)
DESTROYERS = (
    Volumes.remove,
    StorageKind.free,
    Snapshots.delete_snapshot,
    Snapshots.rollback,
    ResticStorage.forget,
    Shelf.remove,
    Pruner.remove,
    storage_daemon.delete_snapshot,
    OpenVolumes.delete_snapshot,
    ReplicaServer.delete_snapshot,
    Disks.delete,
    Disks.roll_back,
    GuestSnapshots.delete,
    GuestSnapshots.roll_back,
    replica_volumes.Volumes.free,
    replica_volumes.Volumes.delete_snapshot,
    replica_volumes.Volumes.roll_back,
    Replicas.remove,
    Replicas.remove_point,
    Rollback.run,
)


@functools.cache
def _texts() -> dict[str, str]:
    return {str(path.relative_to(SOURCE)): path.read_text() for path in SOURCE.rglob("*.py")}


def _nodes(*words: str) -> Iterator[tuple[str, ast.AST]]:
    """Yields the syntax nodes of the modules that have one of these words."""
    for module, text in _texts().items():
        if any(word in text for word in words):
            yield from ((module, node) for node in ast.walk(ast.parse(text)))


def _calls(*words: str) -> Iterator[tuple[str, str, ast.Call]]:
    return (
        (module, ast.unparse(node.func), node)
        for module, node in _nodes(*words)
        if isinstance(node, ast.Call)
    )


@pytest.mark.parametrize("function", DESTROYERS, ids=lambda each: each.__qualname__)
def test_the_type_checker_refuses_a_destroying_call_without_a_permit(function: Any) -> None:
    parameter = inspect.signature(function).parameters["permit"]
    assert parameter.annotation == "Permit" and parameter.default is parameter.empty


def test_no_kind_replaces_a_method_that_checks_the_permit() -> None:
    for method in (StorageKind.free, Snapshots.delete_snapshot, Snapshots.rollback, Shelf.remove):
        assert getattr(method, "__final__", False), method


def test_only_keep_makes_a_permit() -> None:
    makers = {
        module
        for module, callee, node in _calls("Permit")
        if callee.rpartition(".")[2] == "Permit"
        or (callee == "cast" and "Permit" in ast.unparse(node.args[0]))
    }
    assert makers and all(module.startswith("core/keep/") for module in makers), makers


def test_only_a_kind_itself_calls_what_lies_behind_the_gate() -> None:
    names = ("_free", "_rollback", "_delete_snapshot")
    outsiders = {
        (module, ast.unparse(node))
        for module, node in _nodes(*(f".{name}" for name in names))
        if isinstance(node, ast.Attribute) and node.attr in names
        if ast.unparse(node.value) not in ("self", "super()")
    }
    assert not outsiders
    deleting = {module for module, text in _texts().items() if "snapshot-delete-internal" in text}
    assert deleting == {"storage/blocks/storage_daemon.py"}


def test_an_operation_that_lists_existing_volumes_has_a_permit_or_is_a_migration() -> None:
    calls = [
        (module, {each.arg for each in node.keywords})
        for module, callee, node in _calls(".operation(")
        if callee.endswith(".operation")
    ]
    listing = [(module, keys) for module, keys in calls if "volumes" in keys]
    assert listing and not [module for module, keys in listing if keys.isdisjoint({"permit", "commit"})]


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    """Has VM 100, with one disk and the snapshot ``one``."""
    store = MemoryStore("n1")
    node = Node("n1", tmp_path / "node", store, FACTS)
    (tmp_path / "vz").mkdir()
    await store.write("storage.cfg", f"dir: local\n\tpath {tmp_path}/vz\n\tcontent images\n")
    await node.storages.get("local").allocate(100, 1 << 20, "qcow2")
    await store.write("nodes/n1/qemu-server/100.conf", f"scsi0: {DISK},size=1M\n")
    await node.snapshots.take(100, "one", who=ROOT, log=Lines())
    return node


@needs_qemu
async def test_each_gate_refuses_the_permit_for_another_thing_and_changes_nothing(node: Node) -> None:
    kind, registry, gate = Snapshots.of(node.storages.of(DISK)), node.manager.registry, node.manager.gate
    config, image = registry.config(100), kind.file(DISK).read_bytes()
    without = tree.deleted(config, "one")

    async def operate() -> None:
        async with node.unfinished.operation(100, "a test", volumes=[DISK], permit=WRONG):
            await registry.remove(100, ROOT)

    for attempt in (
        lambda: node.storages.volumes.remove(DISK, WRONG, insist=True),
        lambda: kind.free(DISK, WRONG),
        lambda: kind.rollback(DISK, "one", WRONG),
        lambda: kind.delete_snapshot(DISK, "one", WRONG),
        lambda: node.snapshots.delete(100, "one", WRONG, who=ROOT, log=Lines()),
        lambda: node.snapshots.roll_back(100, "one", WRONG, who=ROOT, log=Lines()),
        lambda: registry.replace(config, without, who=ROOT, permit=WRONG),
        lambda: gate.commit_new_disks(Operation(Kind.RESTORE, 100, Origin.USER), config, without, WRONG),
        lambda: commit(registry.store, registry.file(100), Move("n2", without, {}, None, permit=WRONG), ROOT),
        operate,
    ):
        with pytest.raises(NotPermitted):
            await attempt()
        assert registry.config(100).version == config.version and kind.file(DISK).read_bytes() == image
    assert not await node.unfinished.interrupted()
    await node.snapshots.delete(100, "one", rules.named([Thing.of_state(100, "one")]), who=ROOT, log=Lines())
    assert not tree.names_of(registry.config(100)) and not await kind.snapshots(DISK)


def test_qemu_gets_no_command_that_deletes_a_snapshot_without_its_permit() -> None:
    with pytest.raises(NotPermitted):
        storage_daemon.delete_snapshot({"scsi0": str(DISK)}, "one", NOTHING)
