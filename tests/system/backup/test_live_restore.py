"""Tests live restore, in which the VM starts at once.

In the end, the VM either has all its disks or is removed.
"""

from __future__ import annotations

import asyncio
import dataclasses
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

from kvorum.backup.errors import BackupError
from kvorum.backup.restore import live
from kvorum.backup.restore.restore import Restores
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.operations.disk_move import mirror
from kvorum.operations.restoring import RestoreOptions
from kvorum.qemu.guest import RunningGuest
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

    def write(self, start: bytes = b"") -> None:
        """Writes the archive. The first disk begins with ``start``."""
        first = start.ljust(MIB, b"\0") + b"\1" * (3 * MIB) + bytes(4 * MIB)
        second, third = b"\2" * (2 * MIB), bytes(MIB) + b"\3" * (3 * MIB) + bytes(4 * MIB)
        disks = {"drive-scsi0": first, "drive-scsi1": second, "drive-virtio2": third}
        write_archive(self.archive, CONFIG, disks)

    async def restore(self, vmid: int = 101) -> None:
        prepared = await self.restores.prepare(RestoreOptions(vmid, "", live=True), str(self.archive))
        await self.restores.restore(prepared, who="root@pam", log=self.log)

    def read(self, key: str, *commands: str) -> None:
        volume = self.node.manager.registry.config(101).disks[key].volume
        assert volume is not None
        kind = self.node.storages.of(volume)
        for command in commands:
            image_io(kind.path(volume), kind.format(volume), command)

    def assert_nothing_left(self) -> None:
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


@pytest.mark.parametrize("interrupt", [cancelled, ends])
async def test_nothing_but_the_backup_is_left_after_an_interruption(
    restored: Restored, monkeypatch: pytest.MonkeyPatch, interrupt: Callable[[RunningGuest], Awaitable[None]]
) -> None:
    before_mirroring(monkeypatch, interrupt)
    with pytest.raises((BackupError, asyncio.CancelledError), match=r"the backup is unchanged$|^$"):
        await restored.restore()
    restored.assert_nothing_left()


async def test_the_next_daemon_ends_and_removes_a_vm_whose_restore_was_interrupted(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def dies(*_: object, **__: object) -> None:
        return

    unfinished = restored.node.unfinished
    before_mirroring(monkeypatch, cancelled)
    with monkeypatch.context() as patch, pytest.raises(asyncio.CancelledError):
        patch.setattr(unfinished, "_clean_up", dies)
        await restored.restore()
    assert restored.node.manager.running(101) is not None
    assert restored.node.manager.registry.lock(101) == "create"
    await unfinished.recover_interrupted()
    restored.assert_nothing_left()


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
    restored.read("scsi0", "read -P 1 1M 3M", "read -P 9 6M 64k")
    restored.read("virtio2", "read -P 3 1M 3M")


async def test_a_copy_that_fails_after_it_was_in_sync_is_not_committed(
    restored: Restored, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(guest: RunningGuest) -> None:
        await mirror.cancel_job(guest.monitor, "scsi0")  # as after a failed write to the copy
        await write_and_flush(guest)

    when_in_sync(monkeypatch, fail)
    with pytest.raises(BackupError, match="the VM is removed") as raised:
        await restored.restore()
    restored.assert_nothing_left()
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
