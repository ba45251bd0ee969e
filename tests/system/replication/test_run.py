"""Tests runs of a job between two nodes in one process, with a real QEMU whose guest keeps writing."""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import subprocess
import threading
import uuid
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fake_zfs
import guests_world
import msgspec
import psutil
import pytest
from child_processes import children_with
from guests_world import World
from replication_world import KEYS, MIB, Replication
from skips import require_qemu

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.rate import RateLimiter
from kvorum.guests.operations.vm.change import Changes
from kvorum.guests.qemu.transport import remote
from kvorum.replication.transfer import target
from kvorum.replication.transfer.comparison import Query
from kvorum.replication.transfer.target import Request
from kvorum.storage.kinds.zfspool import storage as zfspool


@pytest.fixture
async def replication(tmp_path: Path) -> AsyncIterator[Replication]:
    require_qemu()
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    replication = Replication(world)
    await replication.setup()
    yield replication
    await replication.close()
    await world.close()


async def test_the_first_run_sends_all_data_and_the_next_only_the_difference(
    replication: Replication,
) -> None:
    await replication.source.manager.start(100)
    assert (await replication.run()).bytes == 2 * 4 * MIB
    assert replication.holds() == [[1] * 4 + [0] * 12] * 2
    await replication.write(7, at_mib=9)
    assert (await replication.run()).bytes == 2 * MIB
    assert replication.holds() == [[1] * 4 + [0] * 5 + [7] + [0] * 6] * 2
    assert len(replication.replica().points) == 1
    # The dirty bitmaps end with QEMU, so the difference is then found by hashes.
    await replication.write(8, at_mib=0)
    await replication.source.manager.stop(100)
    assert (await replication.run()).bytes == 2 * MIB
    assert replication.holds() == [[8] + [1] * 3 + [0] * 5 + [7] + [0] * 6] * 2
    assert "(changes)" in replication.log.text


@pytest.mark.parametrize("damage", ["marked as corrupt", "no header", "missing"])
async def test_a_damaged_disk_does_not_replace_the_last_restore_point(
    replication: Replication, damage: str
) -> None:
    await replication.run()
    first, volume = (
        replication.replica().newest,
        replication.source.manager.registry.config(100).disks[KEYS[0]].volume,
    )
    assert volume is not None
    path = replication.source.storages.of(volume).path(volume)
    subprocess.run(["qemu-io", "-c", "write -P 6 0 1M", path], check=True, capture_output=True)
    with path.open("r+b") as file:
        file.seek(79 if damage == "marked as corrupt" else 0)
        file.write(b"\2")
    if damage == "missing":
        path.unlink()
    (result,) = await asyncio.gather(replication.run(), return_exceptions=True)
    assert replication.holds() == [[1] * 4 + [0] * 12] * 2 and replication.replica().newest == first
    assert isinstance(result, KvorumError)
    assert re.search(f"{KEYS[0]}: .* (is damaged|does not exist).*'pvesr recover 100 100-0'", str(result))


@pytest.mark.parametrize("call", ["begin", "open", "complete"])
async def test_a_target_that_dies_leaves_the_guest_and_the_last_restore_point(
    replication: Replication, call: str
) -> None:
    await replication.source.manager.start(100)
    await replication.run()
    first = replication.replica().newest
    await replication.write(7, at_mib=9)
    replication.peers.gone_at = call
    with pytest.raises(KvorumError, match="can't be reached"):
        await replication.run()
    assert replication.replica().newest == first
    assert await replication.source.manager.require_running(100).refresh() == "running"
    await replication.write(6, at_mib=10)
    replication.peers.gone_at = ""
    await replication.run()
    assert replication.holds() == [[1] * 4 + [0] * 5 + [7, 6] + [0] * 5] * 2


async def test_a_target_that_dies_during_the_transfer_ends_only_the_run(replication: Replication) -> None:
    await replication.source.manager.start(100)
    text = "local: 100-0\n\ttarget n2\n\trate 1\n"
    await replication.world.shared.write("replication.cfg", text)
    run = asyncio.create_task(replication.run())
    while not (replication.world.root / "n1/run/replication/100-0.out").exists():
        await asyncio.sleep(0.01)
    await replication.receiver.close()
    with pytest.raises(
        KvorumError, match=r"can't (be reached|connect)|can (not|no longer) be|can't be (written|read)"
    ):
        await run
    await replication.write(7, at_mib=9)
    assert replication.replica().newest is None


async def test_a_slow_copy_leaves_the_event_loops_threads_to_other_operations(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop, copy_started, may_end = asyncio.get_running_loop(), asyncio.Event(), threading.Event()
    loop.set_default_executor(ThreadPoolExecutor(2))

    def wait(pace: RateLimiter, size: int) -> None:
        loop.call_soon_threadsafe(copy_started.set)
        may_end.wait()

    monkeypatch.setattr(RateLimiter, "wait", wait)
    run = asyncio.create_task(replication.run())
    await copy_started.wait()
    try:
        async with asyncio.timeout(30):
            await replication.source.storages.get("local").allocate(101, MIB, "raw")
    finally:
        may_end.set()
        await run


async def test_data_that_were_lost_with_their_server_are_in_no_restore_point(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    await replication.source.manager.start(100)
    await replication.run()
    await replication.write(7, at_mib=9)
    complete = replication.receiver.complete

    async def delayed(*arguments: object, **values: object) -> object:
        for process in children_with(f"{replication.world.root}/n2/run/replication/"):
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        async with replication.receiver.exclusive("100-0"):  # something else uses the replica in between
            pass
        return await complete(*arguments, **values)  # type: ignore[arg-type]

    monkeypatch.setattr(replication.receiver, "complete", delayed)
    with pytest.raises(KvorumError, match="closed during the transfer"):
        await replication.run()
    monkeypatch.undo()
    await replication.run()
    assert replication.holds() == [[1] * 4 + [0] * 5 + [7] + [0] * 6] * 2


async def test_runs_succeed_while_the_last_ones_connection_is_closed(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote, "KEEP_OPEN_S", 0.0)
    monkeypatch.setattr(target, "KEEP_OPEN_S", 0.0)
    await replication.source.manager.start(100)
    for number in range(6):
        await replication.write(number + 2, at_mib=number)
        await replication.run()
    assert replication.holds() == [[2, 3, 4, 5, 6, 7] + [0] * 10] * 2


async def test_data_is_sent_without_tls_if_the_cluster_option_allows_it(replication: Replication) -> None:
    await replication.world.shared.write("datacenter.cfg", "migration: insecure\n")
    assert (await replication.run()).bytes == 2 * 4 * MIB
    assert replication.holds() == [[1] * 4 + [0] * 12] * 2


async def test_the_replica_gains_and_loses_disks_with_the_guest(replication: Replication) -> None:
    await replication.run()
    path = "nodes/n1/qemu-server/100.conf"
    file = replication.world.shared.read(path)
    assert file is not None
    kind = replication.source.storages.get("local")
    volume = await kind.allocate(100, MIB, "qcow2")
    lines = [line for line in file.text.splitlines() if not line.startswith("scsi1")]
    await replication.world.shared.write(path, "\n".join([*lines, f"scsi3: {volume}"]) + "\n")
    await replication.run()
    newest = replication.replica().newest
    assert newest is not None and set(newest.disks) == {"scsi0", "scsi3"}
    await replication.settled()
    assert set(replication.replica().all_volumes) == set(newest.disks.values())
    await replication.receiver.remove("100-0")
    assert not list(replication.world.root.glob("local/images/**/*replica*"))


async def test_a_guest_restarts_from_its_newest_restore_point_when_its_node_is_lost(
    replication: Replication,
) -> None:
    await replication.source.manager.start(100)
    await replication.run()
    await replication.write(7, at_mib=9)
    replication.peers.gone_at = "complete"
    with pytest.raises(KvorumError):
        await replication.run()  # leaves an incomplete restore point
    await replication.source.manager.stop(100)
    target = replication.world.nodes["n2"]
    await replication.take_over()
    assert not replication.source.manager.registry.exists(100)
    config = target.manager.registry.config(100)
    for key in KEYS:
        volume = config.disks[key].volume
        # Both nodes have the same directory here, so only the copy with another format gets its disk's name.
        assert volume is not None and ("replica" in volume.name) == (key == "scsi0")
        kind = target.storages.of(volume)
        command = [
            "qemu-io",
            "-r",
            "-f",
            kind.format(volume),
            "-c",
            "read -P 0 9M 1M",
            str(kind.path(volume)),
        ]
        read = subprocess.run(command, check=True, capture_output=True, text=True)
        assert "verification failed" not in read.stdout
    request = Request(job="100-0", vmid=100, guest="", source="n1", disks=())
    with pytest.raises(KvorumError, match="has its present disks on node 'n2'"):
        await replication.receiver.begin(request)  # a run of the old node, which is back
    with pytest.raises(KvorumError, match="has its present disks on node 'n2'"):
        await replication.receiver.open("100-0")
    await target.manager.start(100)
    await replication.receiver.remove("100-0")
    assert replication.replicas.read("100-0") is None
    assert await target.manager.require_running(100).refresh() == "running"
    assert len(list(replication.world.root.glob("local/images/100/*"))) == 2 * len(KEYS)


async def test_the_state_of_a_tpm_is_raw_after_a_takeover(replication: Replication) -> None:
    kind = replication.source.storages.get("local")
    volume = await kind.allocate(100, 4 * MIB, "raw")
    kind.path(volume).write_bytes(b"state" + bytes(4 * MIB - 5))
    await replication.world.shared.write(
        "nodes/n1/qemu-server/100.conf", f"tpmstate0: {volume},version=v2.0\n"
    )
    await replication.run()
    await replication.take_over()
    target = replication.world.nodes["n2"]
    state_volume = target.manager.registry.config(100).disks["tpmstate0"].volume
    assert state_volume is not None and state_volume != volume
    assert target.storages.of(state_volume).path(state_volume).read_bytes()[:6] == b"state\0"


async def test_a_guest_that_went_back_to_a_snapshot_keeps_its_restore_points(
    replication: Replication,
) -> None:
    await replication.world.shared.write("replication.cfg", "local: 100-0\n\ttarget n2\n\tpoints 3\n")
    await replication.run()
    # This is what a rollback changes in the configuration.
    await replication.source.manager.registry.edit(100, {"vmgenid": str(uuid.uuid4())}, who="root@pam")
    assert (await replication.run()).bytes == 0
    assert len(replication.replica().points) == 2


async def test_a_disk_that_grows_is_not_copied_whole(replication: Replication) -> None:
    node = replication.source
    await node.manager.start(100)
    await replication.run()
    changes = Changes(node.manager, node.storages, node.unfinished)
    for key in KEYS:
        await changes.grow(100, key, "+8M", who="root@pam")
    await replication.write(7, at_mib=20)
    assert (await replication.run()).bytes == 2 * MIB
    assert replication.holds() == [[1] * 4 + [0] * 16 + [7] + [0] * 3] * 2


async def test_a_copy_has_all_data_in_order_and_no_more(replication: Replication) -> None:
    """The disk's data does not begin or end at the boundaries at which the sender splits its work."""
    kind = replication.source.storages.get("local")
    volume = await kind.allocate(100, 13 * MIB, "raw")
    data = bytearray(random.Random(1).randbytes(13 * MIB))
    data[5 * MIB : 7 * MIB] = bytes(2 * MIB)
    kind.path(volume).write_bytes(data)
    await replication.world.shared.write("nodes/n1/qemu-server/100.conf", f"scsi0: {volume}\n")
    await replication.run()
    await replication.settled()
    newest = replication.replica().newest
    assert newest is not None
    target = replication.world.nodes["n2"].storages.get("local").path(VolumeId.parse(newest.disks["scsi0"]))
    assert subprocess.run(["qemu-img", "compare", kind.path(volume), target], check=False).returncode == 0


async def test_a_takeover_refuses_the_replica_of_an_earlier_guest_with_that_id(
    replication: Replication,
) -> None:
    await replication.run()
    registry, other = replication.source.manager.registry, str(uuid.uuid4())
    await registry.edit(100, {"smbios1": f"uuid={other}", "vmgenid": other}, who="root@pam")
    with pytest.raises(KvorumError, match="another VM that had the id 100"):
        await replication.take_over()
    assert registry.exists(100)


async def test_a_takeover_forgets_the_saved_memory_on_the_lost_node(replication: Replication) -> None:
    await replication.run()
    hibernated = {"lock": "suspended", "vmstate": "local:100/vm-100-state-suspend.raw"}
    await replication.source.manager.registry.edit(100, hibernated, who="root@pam")
    await replication.take_over()
    assert not hibernated.keys() & replication.world.nodes["n2"].manager.registry.config(100).settings.keys()


async def test_a_takeover_on_zfs_gets_past_the_snapshot_of_an_interrupted_run(
    replication: Replication, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pools, store = fake_zfs.install(tmp_path / "zfs", monkeypatch, "tank"), replication.world.shared
    monkeypatch.setattr(zfspool, "CONTROL_DEVICE", tmp_path / "none")
    await store.write("storage.cfg", f"zfspool: tank\n\tpool tank\n\tmountpoint {pools}/tank\n")
    kind = replication.source.storages.get("tank")
    await store.write("nodes/n1/qemu-server/100.conf", f"scsi0: {await kind.allocate(100, MIB)}\n")
    await replication.run()
    volume = VolumeId.parse(replication.replica().volumes["scsi0"][0])
    await kind.snapshot(volume, "replica-0123456789abcdef")  # its record was never written
    await replication.take_over()
    assert (
        replication.world.nodes["n2"].manager.registry.config(100).disks["scsi0"].file == "tank:vm-100-disk-0"
    )
    assert not await kind.exists(volume), "the replica's volume has got the disk's name"


@pytest.mark.parametrize(
    ("options", "encrypted", "address"),
    [
        ("replication: insecure", False, "127.0.0.1"),
        ("migration: insecure,network=127.0.2.0/24\nreplication: secure", True, "127.0.2.1"),
        ("migration: insecure,network=127.0.2.0/24\nreplication: network=127.0.3.0/24", False, "127.0.3.1"),
    ],
)
async def test_the_option_for_replication_overrides_that_for_migration_part_by_part(
    replication: Replication, monkeypatch: pytest.MonkeyPatch, options: str, encrypted: bool, address: str
) -> None:
    monkeypatch.setattr(target.network, "own_addresses", lambda: ["127.0.2.1", "127.0.3.1"])
    await replication.world.shared.write("datacenter.cfg", f"{options}\n")
    await replication.run()
    endpoint = await replication.receiver.open("100-0")
    assert (bool(endpoint.key), endpoint.address) == (encrypted, address)


async def test_a_comparison_opens_no_volume_while_another_operation_has_the_replica(
    replication: Replication,
) -> None:
    await replication.run()
    async with replication.receiver.exclusive("100-0"):
        query = msgspec.json.encode(Query(key=KEYS[0], start=0, end=MIB, blocks=b"\1", secret=bytes(32)))
        comparison = asyncio.create_task(replication.receiver.block_digests("100-0", query.decode()))
        finished, _ = await asyncio.wait([comparison], timeout=1)
        assert not finished
    assert await comparison
