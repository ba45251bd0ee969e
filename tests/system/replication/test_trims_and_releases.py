"""Tests that a run loses nothing by its trims on the target, or by releasing blocks on the source."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest
from child_processes import children_with
from replication_world import KEYS, MIB, Replication
from system.replication.test_run import replication  # noqa: F401

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.point_in_time import running
from kvorum.guests.qemu.transport.remote import connect_nbd
from kvorum.replication.records.replica import Point, Replica
from kvorum.replication.transfer import ranges, source
from kvorum.replication.transfer.target import Ready
from kvorum.storage.blocks import copier
from kvorum.storage.blocks.copier import Export
from kvorum.storage.blocks.nbd import NbdClient, NbdError

# ruff: noqa: F811

FIRST = [1] * 4 + [0] * 12
SECOND = [1, 2, 1, 1, 0, 3] + [0] * 10


@pytest.fixture
async def changed(replication: Replication) -> Replication:
    """The replica has ``FIRST``, and the guest ``SECOND``. The first MiB was written, but has not changed."""
    await replication.source.manager.start(100)
    await replication.run()
    for at_mib in (0, 1, 5):
        await replication.write(SECOND[at_mib], at_mib)
    return replication


@contextlib.asynccontextmanager
async def after_first_trims(action: Callable[[], Awaitable[object]]) -> AsyncIterator[None]:
    """Have a run do something between the trims and the writes of its first disk."""
    loop, trim, actions = asyncio.get_running_loop(), copier._trim, [action]

    def trimming(target: NbdClient, *arguments: object) -> None:
        trim(target, *arguments)
        target.flush()  # as QEMU may do at any time
        if actions:
            asyncio.run_coroutine_threadsafe(actions.pop()(), loop).result()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ranges, "MAX_THREADS", 1)
        patch.setattr(source, "STALE_CONNECTION_S", 600)  # only the trims forbid a second connection
        patch.setattr(copier, "_trim", trimming)
        yield
    assert not actions, "the run has trimmed nothing"


async def kill_helpers(replication: Replication, node: str) -> None:
    for process in children_with(f"{replication.world.root}/{node}/run/replication/"):
        process.kill()


def volume_of(replication: Replication, name: str) -> Path:
    volume = VolumeId.parse(name)
    return replication.world.nodes["n2"].storages.of(volume).path(volume)


def sample(replication: Replication, image: Path) -> list[int]:
    """Returns the byte that fills each MiB of an image's present state."""
    raw = replication.world.root / "present"
    subprocess.run(["qemu-img", "convert", "-U", "-O", "raw", image, raw], check=True)
    data = raw.read_bytes()
    assert all(data[at : at + MIB] == data[at : at + 1] * MIB for at in range(0, len(data), MIB))
    return list(data[::MIB])


async def interrupt(replication: Replication, node: str) -> Path:
    """Kill a node's helper between the trims and the writes. Returns the first disk's volume."""
    async with after_first_trims(lambda: kill_helpers(replication, node)):
        with pytest.raises(KvorumError, match=r"can no longer be|can't connect"):
            await replication.run()
    image = volume_of(replication, replication.replica().volumes[KEYS[0]][0])
    assert sample(replication, image)[:6] == [0, 0, 1, 1, 0, 0]
    assert replication.holds() == [FIRST] * 2
    return image


@pytest.mark.parametrize(("node", "has_bitmap"), [("n1", True), ("n2", True), ("n2", False)])
async def test_the_next_run_fills_what_an_interrupted_run_has_trimmed(
    changed: Replication, node: str, has_bitmap: bool
) -> None:
    image = await interrupt(changed, node)
    if not has_bitmap:
        await changed.points.forget(100, "replication-100-0")
    await changed.write(4, at_mib=3)  # the failed run had released this block
    await changed.run()
    await changed.settled()
    assert changed.holds() == [[*SECOND[:3], 4, *SECOND[4:]]] * 2
    assert sample(changed, image) == changed.holds()[0]
    assert subprocess.run(["qemu-img", "check", "-q", image], check=False).returncode in (0, 3)  # 3: leaks


async def test_a_failover_after_the_trims_has_the_whole_restore_point(changed: Replication) -> None:
    await interrupt(changed, "n1")
    await changed.source.manager.stop(100)
    await changed.take_over()
    disk = changed.world.nodes["n2"].manager.registry.config(100).disks[KEYS[0]]
    assert sample(changed, volume_of(changed, disk.file)) == FIRST


async def test_no_trim_of_an_interrupted_run_arrives_during_the_next_one(changed: Replication) -> None:
    async def fail() -> None:
        raise KvorumError("the network is down")

    async with after_first_trims(fail):
        with pytest.raises(KvorumError, match="network is down"):
            await changed.run()
    async with connect_nbd(await changed.receiver.open("100-0"), changed.sender.folder, "late", KEYS) as path:
        with await asyncio.to_thread(Export(path, KEYS[0]).open) as late:
            await changed.run()
            late.trim_behind(0, MIB)
            with pytest.raises(NbdError, match="can no longer be written"):
                await asyncio.to_thread(late.finish)


async def test_a_stale_connection_is_replaced_although_the_rest_is_released(
    changed: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts, copy = [], source.copy

    async def breaking(*arguments: object) -> int:
        attempts.append(arguments)
        if len(attempts) == 1:
            await kill_helpers(changed, "n1")
            await changed.write(9, at_mib=1)
        return await copy(*arguments)

    monkeypatch.setattr(source, "STALE_CONNECTION_S", 600)
    monkeypatch.setattr(source, "copy", breaking)
    await changed.run()
    assert (len(attempts), changed.holds()) == (2, [SECOND] * 2)


async def test_during_a_run_qemu_saves_only_the_blocks_that_the_run_sends(changed: Replication) -> None:
    saved_mib = []

    async def write() -> None:
        for at_mib in (1, 2, 3, 15):
            await changed.write(9, at_mib)
        files = changed.points._active[100, running.REPLICATION].scratch
        saved_mib.extend(os.fstat(file.fileno()).st_blocks * 512 // MIB for file in files)

    async with after_first_trims(write):
        await changed.run()
    assert (saved_mib, changed.holds()) == ([1, 1], [SECOND] * 2)
    await changed.run()
    assert changed.holds() == [[1, 9, 9, 9, *SECOND[4:15], 9]] * 2


def test_only_qcow2_volumes_with_a_restore_point_are_trimmed_and_none_that_a_session_sends() -> None:
    kept = {"scsi0": "a:0.qcow2", "scsi1": "b:1", "scsi2": "a:2.qcow2", "efidisk0": "a:3.qcow2"}
    volumes = {key: (name, MIB) for key, name in {**kept, "scsi2": "a:new.qcow2"}.items()}

    def trimmed(*points: Point) -> set[str]:
        replica = Replica(job="100-0", vmid=100, guest="", volumes=volumes, points=points)
        return source._trimmed(Ready(replica=replica, fresh=()))

    assert (trimmed(), trimmed(Point(id="a", at=0, disks=kept, config=""))) == (set(), {"scsi0"})
