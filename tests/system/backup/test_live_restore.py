"""Tests live restore, in which the VM starts at once.

In the end, the VM has all its disks, also after an interruption.
"""

from __future__ import annotations

import asyncio
import dataclasses
import errno
import shutil
import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import guests_world
import pytest
from guests_world import QEMU, Lines, World
from images_world import image_io
from sample_archives import write_archive
from skips import needs_qemu

from kvorum.backup.archive import seek_table
from kvorum.backup.errors import BackupError
from kvorum.backup.restore import live, resuming
from kvorum.backup.restore.restore import Restores
from kvorum.backup.restore.resuming import MAX_FAILURES, LiveRestores
from kvorum.core import recovery
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.core.reconciler import until
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.disk_move import mirror
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.storage.claims import VolumeNeeded
from kvorum.storage.kinds.directory.storage import DirectoryStorage

pytestmark = needs_qemu
MIB = 1 << 20
SWITCHES_OFF = b"\xba\x04\x06\xb8\x00\x20\xef\xf4".ljust(510, b"\0") + b"\x55\xaa"
"""A boot sector that switches the machine off by ACPI."""
CONFIG = """boot: order=scsi0
memory: 32
name: web01
scsi0: local:104/vm-104-disk-0.qcow2,iothread=1,size=8M
scsi1: local:104/vm-104-disk-1.raw,ro=1,size=2M
scsihw: virtio-scsi-single
vga: none
virtio2: local:104/vm-104-disk-2.raw,size=8M
#qmdump#map:scsi0:drive-scsi0:local:qcow2:
#qmdump#map:scsi1:drive-scsi1:local:raw:
#qmdump#map:virtio2:drive-virtio2:local:raw:
"""


class Restored:
    """VM 101, restored live from a backup of three disks."""

    def __init__(self, world: World) -> None:
        self.world, self.node, self.log = world, world.nodes["n1"], Lines()
        self.archive = world.root / "web.vma.zst"
        self.write()
        node = self.node
        self.restores = node.services.get(Restores)
        self.live = node.services.get(LiveRestores)

    def write(self, start: bytes = b"") -> None:
        """Writes the archive. The first disk begins with ``start``."""
        first = start.ljust(MIB, b"\0") + b"\1" * (3 * MIB) + bytes(4 * MIB)
        second, third = b"\2" * (2 * MIB), bytes(MIB) + b"\3" * (3 * MIB) + bytes(4 * MIB)
        disks = {"drive-scsi0": first, "drive-scsi1": second, "drive-virtio2": third}
        write_archive(self.archive, CONFIG, disks)

    async def restore(self, vmid: int = 101, name: str = "") -> None:
        prepared = await self.restores.prepare(RestoreOptions(vmid, name, live=True), str(self.archive))
        await self.restores.restore(prepared, who="root@pam", log=self.log)

    def read(self, key: str, *commands: str) -> None:
        volume = self.node.manager.registry.config(101).disks[key].volume
        assert volume is not None
        kind = self.node.storages.of(volume)
        for command in commands:
            image_io(kind.path(volume), kind.format(volume), command)

    async def recover(self, task_log: Lines | None = None) -> bool:
        """Calls the finisher, and awaits the task that it starts. Returns whether there was one."""
        tasks = self.live._tasks
        await self.live.finisher.finish(task_log)
        upids = [str(upid) for upid in tasks._running]
        for upid in upids:
            print(await tasks.wait(upid, 120))
        return bool(upids)

    def assert_waits(self) -> None:
        assert self.node.manager.running(101) is None and self.node.manager.registry.lock(101) == "create"

    async def assert_resumed(self) -> None:
        manager = self.node.manager
        assert manager.registry.lock(101) == "" and await manager.require_running(101).refresh() == "running"
        await manager.stop(101)
        self.read("scsi0", "read -P 0 1M 1M", "read -P 1 2M 2M", "read -P 9 6M 64k")
        self.read("scsi1", "read -P 2 0 2M")
        self.read("virtio2", "read -P 3 1M 3M")
        assert len(list(self.world.root.glob("local/images/101/*"))) == 3
        self.assert_no_overlay()

    def assert_no_overlay(self) -> None:
        assert not list(self.world.root.rglob(".live-restore-*"))
        assert not list(self.node.paths.state.glob("live-restores/*"))

    def assert_nothing_left(self) -> None:
        self.assert_no_overlay()
        assert self.node.manager.running(101) is None and not self.node.manager.registry.exists(101)
        assert not list(self.world.root.glob("local/images/*/*"))
        assert not list(self.world.root.glob("scratch/*"))
        assert not list(self.node.paths.state.glob("unfinished/*"))


@pytest.fixture
async def restored(tmp_path: Path) -> AsyncIterator[Restored]:
    facts = await guests_world.qemu_facts() if shutil.which(QEMU) else None
    world = World(tmp_path, facts)  # type: ignore[arg-type]
    await world.setup()
    yield Restored(world)
    await world.close()


def before_mirroring(monkeypatch: pytest.MonkeyPatch, act: Callable[[RunningGuest], Awaitable[None]]) -> None:
    """Make a live restore call ``act`` once, after the VM has started and before its disks are copied."""
    real = live.mirror_to
    done = False

    async def mirror_to(starter: Any, guest: RunningGuest, *rest: Any) -> None:
        nonlocal done
        if not done:
            done = True
            await act(guest)
        await real(starter, guest, *rest)

    monkeypatch.setattr(live, "mirror_to", mirror_to)


async def io(guest: RunningGuest, disk: str, command: str) -> None:
    """Accesses a disk through a running guest's QEMU, as the guest would."""
    command = f'qemu-io -d {disk} "{command}"'
    output = await guest.monitor.execute("human-monitor-command", {"command-line": command})
    assert not output.strip(), output


@pytest.mark.parametrize("owners", [True, False], ids=["by path", "by descriptor"])
async def test_a_vm_reads_and_writes_while_its_disks_are_restored(
    restored: Restored, owners: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = DirectoryStorage.capabilities.fget  # an SMB share has no owners, so QEMU gets descriptors
    capabilities = property(lambda self: dataclasses.replace(real(self), owners=owners))
    monkeypatch.setattr(DirectoryStorage, "capabilities", capabilities)

    async def use(guest: RunningGuest) -> None:
        await io(guest, "scsi0", "read -P 1 1M 2M")
        await io(guest, "scsi0", "write -P 9 2M 64k")

    before_mirroring(monkeypatch, use)
    await restored.restore()
    manager = restored.node.manager
    assert manager.running(101) is not None and manager.registry.lock(101) == ""
    await io(manager.require_running(101), "scsi0", "write -P 8 6M 64k")
    await manager.stop(101)
    restored.read("scsi0", "read -P 1 1M 1M", "read -P 9 2M 64k", "read -P 8 6M 64k", "read -P 0 7M 1M")
    restored.read("scsi1", "read -P 2 0 2M")
    restored.read("virtio2", "read -P 3 1M 3M", "read -P 0 5M 3M")
    assert not list((restored.world.nodes["n1"].paths.state / "scratch").iterdir())
    restored.assert_no_overlay()


async def test_a_vm_that_switches_itself_off_is_restored_too(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def until_off(guest: RunningGuest) -> None:
        async with asyncio.timeout(60), guest.monitor.listen("SHUTDOWN") as events:
            while await guest.refresh() != "shutdown":
                await events.next()

    restored.write(SWITCHES_OFF)
    before_mirroring(monkeypatch, until_off)
    await restored.restore()
    assert restored.node.manager.running(101) is None
    restored.read("scsi0", "read -P 1 1M 3M")


async def cancelled(guest: RunningGuest) -> None:
    raise asyncio.CancelledError


async def ends(guest: RunningGuest) -> None:
    await guest.process.kill()


async def loses_the_backup(guest: RunningGuest) -> None:
    raise GuestError("storage 'nas' does not answer")


def after_a_write(
    act: Callable[[RunningGuest], Awaitable[None]],
) -> Callable[[RunningGuest], Awaitable[None]]:
    """The first write zeroes data that the new volume has got already."""

    async def write_then_act(guest: RunningGuest) -> None:
        await mirror.cancel_job(guest.monitor, "scsi0")
        await io(guest, "scsi0", "write -z 1M 1M")
        await write_and_flush(guest)
        await act(guest)

    return write_then_act


@pytest.mark.parametrize("interrupt", [cancelled, ends, loses_the_backup])
async def test_an_interrupted_restore_keeps_the_flushed_writes_and_resumes(
    restored: Restored, monkeypatch: pytest.MonkeyPatch, interrupt: Callable[[RunningGuest], Awaitable[None]]
) -> None:
    with (
        monkeypatch.context() as patch,
        pytest.raises((BackupError, asyncio.CancelledError), match=r"keeps|^$"),
    ):
        when_in_sync(patch, after_a_write(interrupt))
        await restored.restore()
    restored.assert_waits()
    assert len(list(restored.world.root.glob("local/images/.live-restore-*"))) == 2
    if interrupt is cancelled:
        assert not await restored.recover()
        assert await restored.recover(restored.log)
    else:
        restored.archive.rename(away := restored.world.root / "away")
        assert not await restored.recover()
        away.rename(restored.archive)
        assert await restored.recover()
    await restored.assert_resumed()


@pytest.mark.parametrize("qemu", ["is killed", "survives"])
async def test_the_next_daemon_resumes_a_restore(
    restored: Restored, monkeypatch: pytest.MonkeyPatch, qemu: str
) -> None:
    async def die(guest: RunningGuest) -> None:
        await write_and_flush(guest)
        await io(guest, "scsi0", "write -z 1M 1M")
        await io(guest, "scsi0", "flush")
        if qemu == "is killed":
            await guest.process.kill()
        raise Died

    node = restored.node
    with monkeypatch.context() as patch, pytest.raises(Died):
        when_in_sync(patch, die)
        patch.setattr(node.unfinished, "_clean_up", AsyncMock())
        await restored.restore()
    folders = (node.paths.state / "live-restores", node.paths.state / "scratch")
    restored.live._holds.pop(101).close()  # the old daemon's memory is gone
    restored.live = LiveRestores(node.manager, node.storages, node.unfinished, restored.live._tasks, *folders)
    await node.unfinished.recover_interrupted()
    assert node.manager.running(101) is None and await restored.recover()
    await restored.assert_resumed()


async def test_a_waiting_vm_holds_its_backup_and_can_only_be_destroyed(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, volume = restored.node, VolumeId("local", "backup/vzdump-qemu-104-2026_03_13-21_00_04.vma.zst")
    before_mirroring(monkeypatch, ends)
    with pytest.raises(BackupError):
        await restored.restore(name=str(volume))
    with pytest.raises(VolumeNeeded):
        await node.storages.volumes.check_unneeded(volume)
    restored.live._holds[101].close()  # as while the node is off
    assert node.storages.volumes.backup_readers.node_of(volume) == "n1"
    config = node.manager.registry.config(101)
    await node.manager.registry.replace(config, config.edit({}, frozenset({"lock"})), who="root@pam")
    assert not await restored.recover()
    with pytest.raises(GuestError, match="disks of VM 101 are incomplete"):
        await node.manager.start(101)
    async with node.manager.gate.hold(Operation(Kind.DESTROY, 101, Origin.USER)):
        await node.manager.registry.remove(101, "root@pam")
    restored.assert_no_overlay()
    await node.storages.volumes.check_unneeded(volume)
    assert not node.storages.volumes.backup_readers.node_of(volume)


@pytest.mark.parametrize("is_sudden", [False, True], ids=["slowly", "suddenly"])
async def test_a_vm_whose_writes_would_fill_the_systems_disk_waits_for_its_restore(
    restored: Restored, monkeypatch: pytest.MonkeyPatch, is_sudden: bool
) -> None:
    flush_copy = mirror.flush_copy

    async def flush_while_stopped(monitor: Any, key: str) -> None:
        assert not resumes, "the VM has written to the full disk again"
        await flush_copy(monitor, key)

    async def fill(guest: RunningGuest) -> None:
        await write_and_flush(guest)
        assert await guest.refresh() == "running"
        resume, refresh = guest.resume, guest.refresh

        async def counted_resume() -> None:
            resumes.append(True)
            await resume()

        async def as_after_a_failed_write(*deadline_s: float) -> str:
            return (await refresh(*deadline_s)).replace("paused", "io-error")

        monkeypatch.setattr(guest, "resume", counted_resume)
        if is_sudden:
            monkeypatch.setattr(guest, "refresh", as_after_a_failed_write)
            await guest.pause()
            return
        monkeypatch.setattr(live, "reserve_bytes", lambda status: status.total)
        await until(lambda: "is paused until" in restored.log.text, every_s=0.01, within_s=30)
        assert await guest.refresh() == "paused"

    resumes = list[bool]()
    monkeypatch.setattr(mirror, "flush_copy", flush_while_stopped)
    monkeypatch.setattr(resuming, "folder_on", AsyncMock(return_value=None))
    monkeypatch.setattr(live, "reserve_bytes", lambda status: 0)
    before_mirroring(monkeypatch, fill)
    volume = VolumeId("local", "backup/vzdump-qemu-104-2026_03_13-21_00_04.vma.zst")
    await restored.restore(name=str(volume))
    assert await restored.node.manager.require_running(101).refresh() == "running"
    assert not restored.node.storages.volumes.backup_readers.node_of(volume)
    await restored.node.manager.stop(101)
    restored.read("scsi0", "read -P 9 6M 64k")
    restored.assert_no_overlay()


async def test_the_writes_stay_if_the_configuration_is_lost(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    before_mirroring(monkeypatch, ends)
    with pytest.raises(BackupError):
        await restored.restore()
    await restored.node.manager.registry.remove(101, "root@pam")
    assert not await restored.recover(restored.log) and "put it back" in restored.log.text
    assert len(list(restored.world.root.rglob(".live-restore-*"))) == 2


async def test_a_restore_that_keeps_failing_stops_booting_the_vm(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recovery, "RETRY_S", 0)
    monkeypatch.setattr(live, "mirror_to", failing := AsyncMock(side_effect=GuestError("I/O error")))
    with pytest.raises(BackupError):
        await restored.restore()
    for _ in range(MAX_FAILURES + 1):
        await restored.recover()
    assert failing.call_count == MAX_FAILURES
    restored.assert_waits()


async def test_a_vm_that_has_never_run_is_removed(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        restored.node.manager.starter, "start", AsyncMock(side_effect=GuestError("no memory"))
    )
    with pytest.raises(BackupError, match="no memory; the VM is removed"):
        await restored.restore()
    restored.assert_nothing_left()


@pytest.mark.parametrize("end", ["a crash", "an error"])
@pytest.mark.parametrize("step", ["runs_from_backup", "creates_guest", "has_run"])
async def test_a_start_that_ends_between_two_records_leaves_no_locked_vm(
    restored: Restored, monkeypatch: pytest.MonkeyPatch, step: str, end: str
) -> None:
    node, write = restored.node, Intent.write

    def write_until_the_step(intent: Intent[Any], record: Any) -> None:
        is_step = getattr(intent.record, step, None) not in (None, getattr(record, step, None))
        if is_step:
            raise Died if end == "a crash" else OSError(errno.EIO, "Input/output error")
        write(intent, record)

    with monkeypatch.context() as patch, pytest.raises((Died, BackupError)) as raised:
        patch.setattr(Intent, "write", write_until_the_step)
        if end == "a crash":
            patch.setattr(node.unfinished, "_clean_up", AsyncMock())
            patch.setattr(LiveRestores, "_drop", AsyncMock())
        await restored.restore()
    await restored.recover()  # the other clean-up may be late
    await node.unfinished.recover_interrupted()
    await restored.recover()
    if step != "has_run":
        restored.assert_nothing_left()
        return
    assert "is removed" not in str(raised.value)
    assert node.manager.registry.lock(101) == ""
    assert await node.manager.require_running(101).refresh() == "running"
    await node.manager.stop(101)
    restored.read("scsi0", "read -P 1 1M 3M")
    restored.read("scsi1", "read -P 2 0 2M")
    restored.assert_no_overlay()


class Died(BaseException):
    """The daemon's end."""


def when_in_sync(monkeypatch: pytest.MonkeyPatch, act: Callable[[RunningGuest], Awaitable[None]]) -> None:
    """Make a live restore call ``act`` when the mirrors of all disks are in sync."""
    real = live.mirror_to

    async def mirror_to(starter: Any, guest: RunningGuest, key: str, *rest: Any) -> None:
        await real(starter, guest, key, *rest)
        if key == "virtio2":
            await act(guest)

    monkeypatch.setattr(live, "mirror_to", mirror_to)


async def write_and_flush(guest: RunningGuest) -> None:
    await io(guest, "scsi0", "write -P 9 6M 64k")
    await io(guest, "scsi0", "flush")


@pytest.mark.parametrize("qemu", ["is killed", "survives"])
async def test_the_volumes_have_every_flushed_write_if_the_daemon_dies_after_the_commit(
    restored: Restored, monkeypatch: pytest.MonkeyPatch, qemu: str
) -> None:
    async def die(*_: object) -> None:
        raise Died

    async def no_clean_up(*_: object, **__: object) -> None:
        return

    manager, unfinished = restored.node.manager, restored.node.unfinished
    when_in_sync(monkeypatch, write_and_flush)
    with monkeypatch.context() as patch, pytest.raises(Died):
        patch.setattr(unfinished, "_clean_up", no_clean_up)
        patch.setattr(mirror, "complete", die)
        await restored.restore()
    guest = manager.require_running(101)
    assert manager.registry.lock(101) == ""
    if qemu == "survives":
        await unfinished.recover_interrupted()
        assert await guest.refresh() == "running" and not await mirror.jobs(guest.monitor)
    guest.process.signal(signal.SIGKILL)
    await guest.process.ended.wait()
    await manager.end(101, "the test has killed it")
    assert not await restored.recover()
    restored.assert_no_overlay()
    restored.read("scsi0", "read -P 1 1M 3M", "read -P 9 6M 64k")
    restored.read("virtio2", "read -P 3 1M 3M")


async def test_a_copy_that_fails_after_it_was_in_sync_is_not_committed(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(guest: RunningGuest) -> None:
        await mirror.cancel_job(guest.monitor, "scsi0")  # as after a failed write to the copy
        await write_and_flush(guest)

    when_in_sync(monkeypatch, fail)
    with pytest.raises(BackupError, match="the VM is switched off") as raised:
        await restored.restore()
    restored.assert_waits()
    assert "scsi0: the copy was interrupted" in str(raised.value)


async def test_an_error_after_the_commit_says_that_the_vm_stays(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    when_in_sync(monkeypatch, write_and_flush)
    with monkeypatch.context() as patch, pytest.raises(BackupError, match="no answer; the VM stays"):
        patch.setattr(live.hooks, "run_or_warn", AsyncMock(side_effect=GuestError("no answer")))
        await restored.restore()
    await restored.node.manager.end(101, "the test reads its disks")
    restored.read("scsi0", "read -P 1 1M 3M", "read -P 9 6M 64k")


async def test_a_live_restore_overwrites_no_vm_and_needs_a_backup_that_allows_it(restored: Restored) -> None:
    await restored.world.shared.write("nodes/n1/qemu-server/100.conf", "memory: 32\n")
    with pytest.raises(GuestError, match="can't overwrite a VM; choose another id"):
        await restored.restore(100)
    write_archive(restored.archive, CONFIG, {"drive-scsi0": b"\1" * MIB}, compress="gz")
    with pytest.raises(KvorumError, match=r"web.vma.zst' can't be restored live"):
        await restored.restore()
    restored.assert_nothing_left()


async def test_a_restore_goes_on_past_a_damaged_piece_only_when_asked_and_keeps_the_writes(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def write(guest: RunningGuest) -> None:
        for command in ("write -P 9 6M 64k", "flush"):
            await io(guest, "scsi0", command)

    with pytest.raises(KvorumError, match="no interrupted live restore"):
        await restored.live.past_damage(101, str(restored.archive))
    with restored.archive.open("r+b") as file:
        starts = seek_table.read(file)
        assert starts is not None
        file.seek(starts[4] + 20)  # this window begins just after the first MiB of virtio2
        file.write(b"bad")
    before_mirroring(monkeypatch, write)
    with pytest.raises(BackupError, match="--skip-damaged 1"):
        await restored.restore()
    assert await restored.recover(Lines())
    restored.assert_waits()
    await (await restored.live.past_damage(101, str(restored.archive))).run(restored.log)
    await restored.node.manager.stop(101)
    restored.read("scsi0", "read -P 1 1M 3M", "read -P 9 6M 64k")
    restored.read("virtio2", "read -P 3 1M 64k", "read -P 0 2M 2M")
    restored.assert_no_overlay()
