"""Tests failovers away from storages that really die, hang or vanish, and that a full one causes none."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import plain_containers
import pytest
from guest_copies import power
from plain_containers import cluster, needs_mounts, plain_runner  # noqa: F401
from sync_world import JOB, World
from system.together.test_dying_disks import fail_writes, problem, start_asynchronous, world_fixture  # noqa: F401
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle import disk_probe
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.vm.synchronous import graph
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status.notices import _Recoveries
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.directory.storage import DirectoryStorage

# ruff: noqa: F811


@contextlib.contextmanager
def own_disk(cluster: ThreeNodes) -> Iterator[tuple[Path, Callable[[], None]]]:
    """Puts n1's images on a loop device. Yields their folder, and a function that ends the device's life."""

    def run(*command: object) -> str:
        return subprocess.check_output([*map(str, command)], text=True).strip()

    def die() -> None:
        os.truncate(file, 0)
        run("losetup", "--set-capacity", device)

    file, folder = cluster.root / "disk", cluster["n1"].paths.state / "vz/images"
    folder.mkdir(parents=True, exist_ok=True)
    run("mkfs.ext4", "-q", "-m0", file, "200M")
    run("mount", "-o", "loop", file, folder)
    try:
        device = run("findmnt", "-no", "SOURCE", folder)
        yield folder, die
    finally:
        run("umount", "--lazy", folder)


@needs_mounts
@pytest.mark.parametrize("is_stopped", [False, True])
async def test_a_guest_in_sync_loses_nothing_when_its_device_dies(world: World, is_stopped: bool) -> None:
    with own_disk(world.cluster) as (_, die):
        await world.start()
        if is_stopped:
            die()
            await problem(world.cluster)
            await power(world.cluster, "stop")
            with pytest.raises(TaskFailed, match="the replica on node n2 has everything"):
                await power(world.cluster, "start")
            await world.cluster.call("POST", "/cluster/ha/resources", {"sid": "vm:100"})
        else:
            await world.cluster.manage(100)
            die()
        await world.witness.sees_writes("n2")
        store = world.cluster["n2"].store
        await until(lambda: not read_status(store).resources["vm:100"].recovered_from)
        assert _Recoveries(store).look(read_status(store), set(), 0) == {"n1 vm:100"}, "it is notified"


@needs_mounts
async def test_the_command_works_without_ha_on_a_dead_device(world: World) -> None:
    with own_disk(world.cluster) as (_, die):
        await start_asynchronous(world)
        await world.cluster["n3"].kill()  # it needs no confirmation, because the guest has run on n1
        die()
        await problem(world.cluster)
        await world.cluster.run("POST", "/kvorum/copies/100/recover", {"copy": JOB})
        assert world.cluster.runs_on(100) == "n2"


async def test_a_guest_that_gets_the_errors_fails_over_within_its_limit(three_nodes: ThreeNodes) -> None:
    async with (world := World(three_nodes)).witness.watching():
        await start_asynchronous(world)
    await three_nodes.manage(100)
    await three_nodes.call("PUT", "/cluster/ha/resources/vm:100", {"max_replica_age": 900})
    fail_writes(three_nodes)
    await until(lambda: three_nodes.runs_on(100) == "n2")


async def test_a_guest_fails_over_although_its_qemu_hangs_and_never_ends(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A stopped process stands in for one in the kernel. The replica's probe falls silent first."""
    cluster, freed, read_error = world.cluster, threading.Event(), disk_probe.read_error

    def hang_on_n1(path: Path) -> str:
        if path.is_relative_to(cluster["n1"].root):
            freed.wait()
        return read_error(path)

    async def stays(reason: str) -> None:
        raise GuestError("QEMU did not end after SIGKILL")

    await world.start()
    await cluster.manage(100)
    manager = cluster["n1"].service(GuestManager)
    guest = manager.require_qemu(100)
    with monkeypatch.context() as patch:
        patch.setattr(disk_probe, "read_error", hang_on_n1)
        patch.setattr(disk_probe, "HANG_S", 2 * graph.SILENCE_S)
        patch.setattr(graph.Graph, "_is_awake", lambda self: asyncio.sleep(0, True))
        patch.setattr(guest, "stop", stays)
        guest.process.signal(signal.SIGSTOP)
        try:
            await world.witness.sees_writes("n2")
            assert manager.stuck == {100}
        finally:
            freed.set()
            guest.process.signal(signal.SIGKILL)
    await until(lambda: not manager.stuck)


async def test_a_stopped_guest_whose_storage_is_gone_starts_from_a_replica_that_has_everything(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, activate = three_nodes, DirectoryStorage.activate

    async def inactive_on_n1(storage: DirectoryStorage) -> None:
        if storage.root.is_relative_to(cluster["n1"].root):
            raise StorageError("unable to activate storage 'local'")
        await activate(storage)

    await cluster.create(100, scsi0="local:0.01,format=raw")
    await cluster.replicate(100, "n2")
    monkeypatch.setattr(DirectoryStorage, "activate", inactive_on_n1)
    await cluster.call("POST", "/cluster/ha/resources", {"sid": "vm:100"})
    await until(lambda: cluster.runs_on(100) == "n2")


async def test_a_recovery_ends_any_error_of_ha(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object, **__: object) -> None:
        raise GuestError("a test")

    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=raw")
    await cluster.replicate(100, "n2")
    monkeypatch.setattr(cluster["n1"].service(GuestManager), "start", fail)
    await cluster.call(
        "POST", "/cluster/ha/resources", {"sid": "vm:100", "max_restart": 0, "max_relocate": 0}
    )
    await until(lambda: cluster.ha_state(100) == "error")
    await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": JOB})
    assert (cluster.runs_on(100), cluster.ha_state(100)) == ("n2", "started")


async def test_a_wrong_size_in_the_configuration_is_no_damage(three_nodes: ThreeNodes) -> None:
    cluster, path = three_nodes, "nodes/n1/qemu-server/100.conf"
    await cluster.create(100, scsi0="local:0.01,format=raw")
    await cluster.replicate(100, "n2")
    await cluster.store.write(path, cluster.store.read(path).text.replace("size=", "size=9"))
    await power(cluster, "start")


def write_until_error(file: Path) -> None:
    with contextlib.suppress(OSError), file.open("ab", buffering=0) as opened:
        while True:
            opened.write(os.urandom(1 << 20))
            os.fsync(opened.fileno())
    subprocess.run(["sync", "--file-system", file], capture_output=True)
    with contextlib.suppress(OSError):  # ext4 counts an error only when it next uses its failed journal
        file.with_suffix(".next").touch()


@needs_mounts
@pytest.mark.parametrize("is_full", [False, True])
async def test_a_container_fails_over_unless_its_storage_is_only_full(
    cluster: ThreeNodes, is_full: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk_probe, "read_error", lambda path: "")  # only ext4 tells
    with own_disk(cluster) as (folder, die):
        await plain_containers.create(cluster)
        await cluster.replicate(200, "n2")
        await cluster.call("POST", "/cluster/ha/resources", {"sid": "ct:200", "max_replica_age": 900})
        await until(lambda: cluster["n1"].service(GuestManager).running(200))
        if is_full:
            await asyncio.to_thread(write_until_error, folder / "filler")
        else:
            die()
        data = plain_containers.root_of(cluster, "n1") / "data"
        writer = asyncio.create_task(asyncio.to_thread(write_until_error, data))
        if not is_full:
            await writer
            await until(lambda: cluster["n2"].service(GuestManager).running(200))
            assert (plain_containers.root_of(cluster, "n2") / "etc/first").read_text() == "1"
            return
        await problem(cluster, "container-storage-full")
        failures = cluster["n1"].service(DiskFailures)
        assert not await failures.stall(200) and failures.of(200) is None
        (folder / "filler").unlink()
        await writer  # it ends when the volume itself is full
        assert data.stat().st_size > 16 << 20 and cluster["n1"].service(GuestManager).running(200)
