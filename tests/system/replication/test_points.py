"""Tests a job's restore points: retention, rollback, and starting a new guest from one."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator
from unittest.mock import AsyncMock

import guests_world
import pytest
from guests_world import World
from msgspec.structs import replace
from permits import ANYTHING
from replication_world import KEYS, MIB, UUID, Replication
from skips import require_qemu
from three_nodes import until

from kvorum.backup.restore_test.clones import cloned
from kvorum.core.errors import KvorumError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.replication.copies.clone import clone
from kvorum.replication.records.config import jobs
from kvorum.replication.records.numbering import Numbering
from kvorum.replication.records.replica import Point, Replica, completed, find_point, space
from kvorum.replication.records.retention import Retention
from kvorum.replication.transfer import rollback as rollbacks
from kvorum.replication.transfer.rollback import Rollback

JOB = "local: 100-0\n\ttarget n2\n\tpoints 3\n"


def point(number: int, sent: int = 0) -> Point:
    return Point(id=f"{number:016x}", at=number, disks={}, sent_bytes=sent)


def test_the_oldest_restore_points_are_removed_unless_they_are_being_read() -> None:
    replica = Replica(job="100-0", vmid=100, guest="a", volumes={"scsi0": ("local:a", 1)})
    for number in range(5):
        replica = completed(replica, point(number, 10 * number), keep=Retention.last(2), held=[point(1).id])[
            0
        ]
    assert [int(kept_point.id, 16) for kept_point in replica.points] == [1, 3, 4]
    assert list(space(replica).values()) == [20 + 30, 40, 0]
    assert replica.points[0].disks == {"scsi0": "local:a"}
    assert find_point(replica, "") is replica.newest and find_point(replica, "77") is None
    assert [
        int(kept_point.id, 16)
        for kept_point in completed(replica, point(5), keep=Retention.last(1))[0].points
    ] == [5]


def test_the_point_that_undoes_a_rollback_stays_for_a_day() -> None:
    replica = Replica(job="100-0", vmid=100, guest="a")
    replica = completed(
        replica, replace(point(0), config="lock: rollback\nmemory: 64\n"), keep=Retention.last(1)
    )[0]
    for at, expected in ((1, [0, 1]), (86_399, [0, 86_399]), (86_400, [86_400])):
        replica = completed(replica, point(at), keep=Retention.last(1))[0]
        assert [each.at for each in replica.points] == expected


def test_a_clone_reaches_nothing_outside() -> None:
    text = (
        "boot: order=net0;scsi0\nhostpci0: 01:00\nlock: backup\nname: web\nnet0: virtio,bridge=vmbr0\n"
        "onboot: 1\n"
        "scsi0: local:100/vm-100-disk-0.qcow2\nscsi1: nfs:100/vm-100-disk-0.raw\nserial0: /dev/ttyS0\n"
        "serial1: socket\nide2: local:iso/a.iso,media=cdrom\nmemory: 64\n[old]\nmemory: 32\n"
    )
    new, lines = cloned(VmConfig.parse(100, text), 900, {"scsi0"}, "900.conf")
    settings = {
        key: value for key, value in new.settings.items() if key not in ("smbios1", "meta", "vmgenid")
    }
    assert settings == {
        "boot": "order=scsi0",
        "lock": "clone",
        "memory": "64",
        "name": "Test-of-web",
        "serial1": "socket",
    }
    assert lines == ["scsi1: 'nfs:100/vm-100-disk-0.raw' is not in the replica and is omitted"]


@pytest.fixture
async def replication(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Replication]:
    require_qemu()
    root = tmp_path_factory.mktemp("r")  # a socket's path has at most 107 bytes
    world = World(root, await guests_world.qemu_facts())
    await world.setup()
    replication = Replication(world)
    await replication.setup()
    await world.shared.write("replication.cfg", JOB)
    yield replication
    await replication.close()
    await world.close()


def rollback(replication: Replication) -> Rollback:
    source = replication.source
    return Rollback(source.manager, source.storages, replication.sender, source.paths.state / "rollbacks")


async def go_back(replication: Replication, id: str) -> None:
    job = jobs(replication.source.store)["100-0"]
    await rollback(replication).run(job, id, ANYTHING, who="root@pam", log=replication.log)


def byte(replication: Replication, key: str, at_mib: int, node: str = "n1", vmid: int = 100) -> int:
    """Returns the byte at this offset of a guest's disk."""
    world = replication.world.nodes[node]
    volume = world.manager.registry.config(vmid).disks[key].volume
    assert volume is not None
    exported = replication.world.root / "read"
    path = world.storages.of(volume).path(volume)
    subprocess.run(["qemu-img", "convert", "-U", "-O", "raw", str(path), str(exported)], check=True)
    return exported.read_bytes()[at_mib * MIB]


async def test_a_guest_is_rolled_back_and_nothing_else_is_lost(replication: Replication) -> None:
    manager = replication.source.manager
    await manager.start(100)
    await replication.run()
    first = replication.replica().points[0].id
    await replication.write(7, at_mib=2)
    with pytest.raises(KvorumError, match="VM 100 is running; shut it down first"):
        await go_back(replication, first)
    await manager.stop(100)
    await go_back(replication, first)
    assert [byte(replication, key, 2) for key in KEYS] == [1, 1]
    assert "lock" not in manager.registry.config(100).settings
    assert replication.generation() != UUID, "the guest has to notice that it went back"
    assert replication.holds() == [[1] * 4 + [0] * 12] * 2
    _, before, _ = replication.replica().points
    await go_back(replication, before.id)  # the state before the rollback is a restore point too
    assert [byte(replication, key, 2) for key in KEYS] == [7, 7]
    # Replication continues, and the target matches the guest.
    await manager.start(100)
    await replication.write(8, at_mib=3)
    await replication.run()
    assert replication.holds() == [[1, 1, 7, 8] + [0] * 12] * 2


async def test_a_rollback_can_be_undone_after_later_runs_of_a_job_with_one_point(
    replication: Replication,
) -> None:
    await replication.world.shared.write("replication.cfg", JOB.replace("3", "1"))
    manager, job = replication.source.manager, jobs(replication.source.store)["100-0"]
    await manager.start(100)
    chosen = (await replication.sender.run(job, replication.log, extra=True)).id
    await replication.write(7, at_mib=2)
    with replication.sender.keeping(job, chosen):
        await manager.stop(100)
        await replication.sender.run(job, replication.log, extra=True)  # as after each stop
        await go_back(replication, chosen)
    await replication.run()
    saved, _ = replication.replica().points
    await go_back(replication, saved.id)
    assert [byte(replication, key, 2) for key in KEYS] == [7, 7]


async def test_a_rollback_waits_for_the_run_that_its_shutdown_has_caused(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    await replication.run()
    first, manager, begin = replication.replica().points[0].id, replication.source.manager, Numbering.begin
    rolling_back = []

    async def overtaken(numbering: Numbering, vmid: int) -> object:
        if not rolling_back:
            rolling_back.append(asyncio.create_task(go_back(replication, first)))
            await until(lambda: manager.registry.lock(100))
        return await begin(numbering, vmid)

    monkeypatch.setattr(Numbering, "begin", overtaken)
    await replication.run()
    await rolling_back[0]
    assert manager.registry.lock(100) == ""


async def test_a_connection_that_is_no_longer_needed_breaks_no_rollback(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = rollbacks.copy

    async def delayed(*arguments: object, **values: object) -> int:
        await replication.sender.close()  # as happens some time after the last run
        return await copy(*arguments, **values)  # type: ignore[arg-type]

    manager = replication.source.manager
    await manager.start(100)
    await replication.run()
    await replication.write(7, at_mib=2)
    await manager.stop(100)
    monkeypatch.setattr(rollbacks, "copy", delayed)
    await go_back(replication, replication.replica().points[0].id)
    assert [byte(replication, key, 2) for key in KEYS] == [1, 1]


async def test_a_guest_stays_locked_while_its_disks_are_half_written(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    await replication.run()
    first = replication.replica().points[0].id
    volume = replication.source.manager.registry.config(100).disks["scsi1"].volume
    assert volume is not None
    replication.source.storages.of(volume).path(volume).write_bytes(b"x" * 16 * MIB)
    replication.peers.gone_at = "show"
    with pytest.raises(KvorumError, match="can't be reached"):
        await go_back(replication, first)
    assert replication.source.manager.registry.lock(100) == ""
    replication.peers.gone_at = ""

    async def fail(*_: object) -> int:
        raise KvorumError("the connection has ended")

    with monkeypatch.context() as patched, pytest.raises(KvorumError, match="VM 100 stays locked"):
        patched.setattr("kvorum.replication.transfer.rollback.copy", fail)
        await go_back(replication, first)
    with pytest.raises(KvorumError, match="locked"):
        await replication.source.manager.start(100)
    await go_back(replication, first)
    assert byte(replication, "scsi1", 2) == 1 and replication.source.manager.registry.lock(100) == ""


async def test_a_new_guest_runs_from_a_restore_point_while_replication_goes_on(
    replication: Replication,
) -> None:
    await replication.source.manager.start(100)
    await replication.run()
    await replication.write(7, at_mib=2)
    target, first = replication.world.nodes["n2"], replication.replica().points[0].id
    await replication.world.shared.write("replication.cfg", JOB.replace("3", "1"))
    copy_started = asyncio.Event()
    replication.log.wanted["copying"] = copy_started
    work = asyncio.create_task(
        clone(
            target.manager, target.storages, target.unfinished, replication.replicas, "100-0", first, 900,
            who="root@pam", log=replication.log,
        )
    )  # fmt: skip
    start_waiter = asyncio.create_task(copy_started.wait())
    await asyncio.wait({work, start_waiter}, return_when=asyncio.FIRST_COMPLETED)
    start_waiter.cancel()
    await replication.run()
    await work
    await target.manager.start(900)
    assert [byte(replication, key, 2, "n2", 900) for key in KEYS] == [1, 1]
    await replication.run()
    assert len(replication.replica().points) == 1
    await target.manager.stop(900)


async def test_half_written_disks_replace_no_restore_point(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> int:
        raise KvorumError("the connection has ended")

    await replication.world.shared.write("replication.cfg", "local: 100-0\n\ttarget n2\n")
    first = await replication.run()
    with monkeypatch.context() as patched, pytest.raises(KvorumError, match="VM 100 stays locked"):
        patched.setattr("kvorum.replication.transfer.rollback.copy", fail)
        await go_back(replication, first.id)
    points = replication.replica().points
    with pytest.raises(KvorumError, match=r"VM 100 is locked \(rollback\)"):
        await replication.run()
    assert replication.replica().points == points
    await go_back(replication, first.id)
    assert replication.source.manager.registry.lock(100) == ""


async def test_a_template_is_not_rolled_back(replication: Replication) -> None:
    """A rollback would corrupt the template's linked clones, which read unchanged blocks from its disks."""
    first = await replication.run()
    await replication.source.manager.registry.edit(100, {"template": "1"}, who="root@pam")
    with pytest.raises(KvorumError, match="VM 100 is a template"):
        await go_back(replication, first.id)
    assert replication.source.manager.registry.lock(100) == ""


async def test_a_repeated_rollback_keeps_the_state_before_it(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> int:
        raise KvorumError("the connection has ended")

    await replication.world.shared.write("replication.cfg", "local: 100-0\n\ttarget n2\n")
    first = await replication.run()
    with monkeypatch.context() as patched, pytest.raises(KvorumError, match="VM 100 stays locked"):
        patched.setattr("kvorum.replication.transfer.rollback.copy", fail)
        await go_back(replication, first.id)
    _, saved = replication.replica().points
    await go_back(replication, first.id)
    assert saved in replication.replica().points


async def test_a_rollback_that_is_repeated_after_a_crash_before_its_saving_run_saves_the_disks(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def crash(*_: object, **__: object) -> None:
        patched.setattr(registry, "edit", crash)  # a dead daemon removes no lock
        raise SystemError("the daemon has died")

    registry = replication.source.manager.registry
    first = await replication.run()
    with monkeypatch.context() as patched, pytest.raises(SystemError):
        patched.setattr(replication.sender, "run", crash)
        await go_back(replication, first.id)
    assert registry.lock(100) == "rollback"
    await go_back(replication, first.id)
    assert len(replication.replica().points) == 3, "the first, the saved disks, and the restored disks"


async def interrupt(
    replication: Replication, monkeypatch: pytest.MonkeyPatch, id: str, *, saves: bool = True
) -> str:
    """Lets a rollback fail while it writes, and returns its error."""
    job = jobs(replication.source.store)["100-0"]
    with monkeypatch.context() as patched, pytest.raises(KvorumError, match="stays locked") as raised:
        patched.setattr(rollbacks, "copy", AsyncMock(side_effect=KvorumError("the connection has ended")))
        await rollback(replication).run(job, id, ANYTHING, saves=saves, who="root@pam", log=replication.log)
    return str(raised.value)


@pytest.mark.parametrize("saves", [True, False])
async def test_a_repeated_rollback_offers_an_undo_only_if_the_first_attempt_has_saved_the_disks(
    replication: Replication, monkeypatch: pytest.MonkeyPatch, saves: bool
) -> None:
    first = await replication.run()
    await replication.run()
    await interrupt(replication, monkeypatch, first.id, saves=saves)
    newest = replication.replica().points[-1].id
    await go_back(replication, first.id)
    offers = [line.rpartition(" ")[2] for line in replication.log.lines if "to undo that" in line]
    assert offers == [newest] * saves


async def test_a_repeated_rollback_leaves_no_half_written_disk_out(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    registry = replication.source.manager.registry
    line = registry.config(100).settings["scsi1"]
    await registry.edit(100, {"scsi1": f"{line},replicate=0"}, who="root@pam")
    without = await replication.run()
    await registry.edit(100, {"scsi1": line}, who="root@pam")
    both = await replication.run()
    await interrupt(replication, monkeypatch, both.id)
    with pytest.raises(KvorumError, match=f"has partly overwritten scsi1.*go back to {both.id}"):
        await go_back(replication, without.id)
    assert registry.lock(100) == "rollback"
    await go_back(replication, both.id)
    assert registry.lock(100) == ""
