"""Tests the feature "restore test", which checks a backup by booting it in a temporary VM.

The VM must be isolated, the result must be reported, and nothing may be left behind.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from guests_world import World, qemu_facts
from saved_guest import Saved
from skips import needs_qemu
from stand_ins import Everything

from kvorum.api.declaration import Authority, Services, Work
from kvorum.api.tasks import TaskRunner
from kvorum.backup.errors import BackupError
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.restore.plan import NodeResources, Plan, plan_of
from kvorum.backup.restore.restore import Restores
from kvorum.backup.restore_test import boot, runner
from kvorum.backup.restore_test.isolation import is_test_vm, isolated, memory_shortage, next_backup
from kvorum.backup.restore_test.runner import RestoreTests
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.backup.vzdump.job import BackupJobs
from kvorum.backup.worker import client
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.sections import Section
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.destroy import Removal
from kvorum.storage import Storages, Volume
from kvorum.storage.blocks.nbd import NbdError
from kvorum.storage.errors import NoSpace
from kvorum.storage.model import StorageStatus, Verification

MIB, GIB = 1 << 20, 1 << 30
CONFIG = """\
agent: 1
args: -device something
boot: order=scsi0;ide2;net0
hookscript: local:snippets/hook.sh
hostpci0: 0000:01:00.0
ide2: local:iso/setup.iso,media=cdrom
memory: 2048
name: web01
net0: virtio=BC:24:11:00:00:01,bridge=vmbr7
onboot: 1
protection: 1
scsi0: local:vm-104-disk-0,size=4G
serial0: socket
serial1: /dev/ttyS0
tags: web
usb0: host=1234:5678
virtiofs0: photos
"""


def plan() -> Plan:
    resources = NodeResources(lambda storage: True, lambda bridge: False)
    return plan_of(104, {"qemu-server.conf": CONFIG}, {"drive-scsi0": 4 * GIB}, resources)


def test_a_test_vm_reaches_nothing_outside_it() -> None:
    isolated_plan = isolated(plan(), "test")
    assert isolated_plan.settings == {
        "machine.layout": "pve",
        "agent": "1", "boot": "order=scsi0;ide2", "ide2": "none,media=cdrom", "memory": "2048",
        "name": "test", "serial0": "socket",
    }  # fmt: skip
    assert isolated_plan.warnings == (), "a bridge that is missing here does not matter"


@pytest.mark.parametrize(
    "memory, message", [(4, ""), (2, "the VM needs 2048 MiB of memory plus a reserve of 1024 MiB")]
)
def test_a_test_needs_memory(memory: int, message: str) -> None:
    reason = memory_shortage(VmConfig.parse(100, "").edit(plan().settings), memory * GIB)
    assert message in reason if message else reason == ""


def test_the_guest_with_the_oldest_test_is_next() -> None:
    def backup(vmid: int, day: int, tested: int = 0) -> Volume:
        volid = f"nas:backup/vzdump-qemu-{vmid}-2026_03_{day:02}-21_00_04.vma.zst"
        result = Verification(state="ok", time=tested, text="") if tested else None
        return Volume(volid=volid, content="backup", format="", size=1, ctime=day, verification=result)

    volumes = [backup(100, 1, 50), backup(100, 2), backup(101, 1, 40), backup(101, 3), backup(102, 1)]
    chosen = [next_backup(volumes, vmids) for vmids in ((100, 101, 102), (100, 101), (100,), (103,))]
    assert chosen == [volumes[4], volumes[3], volumes[1], None]
    assert next_backup(volumes, [100], passed_since=30, now=60) is None
    assert next_backup(volumes, [100], passed_since=30, now=45) == volumes[1], "a clock was ahead"


class BackupUnderTest(Saved):
    """A backup of VM 100 that can be checked."""

    async def prepare(self) -> None:
        await self.setup()
        await self.back_up()
        self.volume = VolumeId("shared", f"backup/{self.backups[0].name}")
        self.tests = self.daemon()

    def daemon(self) -> RestoreTests:
        node = self.node
        restores = node.services.get(Restores)
        removal = Removal(node.manager, node.storages, node.unfinished)
        return RestoreTests(node.manager, node.storages, restores, removal, node.paths.state / "tests")

    async def test(self) -> None:
        prepared = await self.tests.prepare(str(self.backups[0]))
        await self.tests.run(prepared, self.volume, who="root@pam", log=self.log)

    async def result(self) -> Verification | None:
        (volume,) = await self.node.storages.content("shared", 100, ("backup",))
        return volume.verification

    def assert_clean(self) -> None:
        """Checks that the restore test has left no VM, volume or record."""
        assert self.node.manager.registry.vmids() == [100]
        assert [guest.vmid for guest in self.node.manager.all_running()] == []
        assert {path.name for path in (self.world.root / "local/images").glob("*")} <= {"100"}
        assert not list((self.node.paths.state / "tests").glob("*"))


@pytest.fixture
async def under_test(tmp_path: Path) -> AsyncIterator[BackupUnderTest]:
    world = World(tmp_path, await qemu_facts())
    await world.setup()
    under_test = BackupUnderTest(world)
    yield under_test
    await world.close()


@needs_qemu
async def test_a_frozen_backup_is_tested_but_not_changed(
    under_test: BackupUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(boot, "READ_DEADLINE_S", 0.1)
    await under_test.prepare()
    folder = under_test.backups[0].parent
    before = {path: path.read_bytes() for path in folder.iterdir()}
    reasons = {under_test.volume: "the old server may still use it"}
    monkeypatch.setattr(under_test.node.storages.volumes, "frozen", lambda volume: reasons.get(volume, ""))
    with pytest.raises(BackupError, match=r"restore test of .* failed"):  # the disk has no system
        await under_test.test()
    assert {path: path.read_bytes() for path in folder.iterdir()} == before
    assert await under_test.result() is None
    under_test.assert_clean()


def reading_sector() -> bytes:
    """Returns a boot sector that reads its disk in a loop through the BIOS, 32 KiB at a time."""
    code = b"\x31\xc0\x8e\xd8\x8e\xd0\xbc\x00\x7c"  # ds = ss = 0, sp = 7c00
    code += b"\xb2\x80\xbe\x40\x7c\xb8\x00\x42\xcd\x13\xeb\xf4"  # the first disk, the request at 7c40
    request = struct.pack("<BBHHHQ", 16, 0, 64, 0, 0x1000, 0)
    return (code.ljust(0x40, b"\0") + request).ljust(510, b"\0") + b"\x55\xaa"


@needs_qemu
async def test_disk_reads_prove_the_boot_of_a_vm_without_an_agent(
    under_test: BackupUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(boot, "SETTLE_S", 0.1)
    await under_test.setup()
    config = under_test.node.manager.registry.config(100)
    volume = config.disks["scsi1"].volume
    assert volume is not None
    with under_test.node.storages.of(volume).path(volume).open("r+b") as disk:
        disk.write(reading_sector())
    await under_test.world.shared.write(
        "nodes/n1/qemu-server/100.conf", config.edit({"boot": "order=scsi1"}).document.render()
    )
    await under_test.back_up()
    under_test.volume = VolumeId("shared", f"backup/{under_test.backups[0].name}")
    under_test.tests = under_test.daemon()
    await under_test.test()
    result = await under_test.result()
    assert result is not None and result.state == "ok" and "it has no guest agent" in result.text
    under_test.assert_clean()


@needs_qemu
@pytest.mark.parametrize("agent", ["0", "1"])
async def test_a_backup_without_a_system_fails_its_test(
    under_test: BackupUnderTest, monkeypatch: pytest.MonkeyPatch, agent: str
) -> None:
    monkeypatch.setattr(boot, "READ_DEADLINE_S", 0.1)
    await under_test.setup()
    text = under_test.node.manager.registry.config(100).edit({"agent": agent}).document.render()
    await under_test.world.shared.write("nodes/n1/qemu-server/100.conf", text)
    await under_test.back_up()
    under_test.volume = VolumeId("shared", f"backup/{under_test.backups[0].name}")
    under_test.tests = under_test.daemon()
    with pytest.raises(BackupError, match="it probably found no operating system"):
        await under_test.test()
    result = await under_test.result()
    assert result is not None and result.state == "failed"
    under_test.assert_clean()


@needs_qemu
async def test_a_daemon_that_dies_during_a_test_leaves_no_vm(
    under_test: BackupUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = asyncio.Event()

    async def observe(*_: object) -> str:
        started.set()
        await asyncio.Event().wait()
        return ""

    monkeypatch.setattr(runner.boot, "wait_for_boot", observe)
    await under_test.prepare()
    task = asyncio.create_task(under_test.test())
    await started.wait()
    assert [is_test_vm(guest.vmid) for guest in under_test.node.manager.all_running()] == [True]
    await under_test.daemon().finisher.finish(None)
    under_test.assert_clean()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert await under_test.result() is None, "a test that did not end says nothing of the backup"
    under_test.assert_clean()


async def test_a_test_without_room_gives_no_verdict_on_the_backup(under_test: BackupUnderTest) -> None:
    await under_test.prepare()
    under_test.tests._free_memory = lambda: 0
    with pytest.raises(BackupError, match="not enough resources for a restore test"):
        await under_test.test()
    assert await under_test.result() is None
    under_test.assert_clean()


async def test_a_test_without_space_gives_no_verdict_on_the_backup(
    under_test: BackupUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await under_test.prepare()
    monkeypatch.setattr(StorageStatus, "of", lambda folder: StorageStatus(total=GIB, used=GIB, avail=0))
    with pytest.raises(NoSpace, match="not enough space"):
        await under_test.test()
    assert await under_test.result() is None
    under_test.assert_clean()


@pytest.mark.parametrize(("error", "state"), [(NbdError, None), (GuestError, None), (BackupError, "failed")])
async def test_a_failed_restore_marks_the_backup_only_if_the_backup_is_the_cause(
    under_test: BackupUnderTest, monkeypatch: pytest.MonkeyPatch, error: type[KvorumError], state: str | None
) -> None:
    async def extract(*_: object) -> None:
        raise error("the cause")

    await under_test.prepare()
    monkeypatch.setattr(client, "extract", extract)
    with pytest.raises(KvorumError, match="the cause"):
        await under_test.test()
    result = await under_test.result()
    assert (result.state if result else None) == state
    under_test.assert_clean()


async def test_after_a_job_one_of_its_backups_is_tested(
    under_test: BackupUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    services, started = Services(), []

    class Tasks:
        def start(self, work: Work, user: str) -> str:
            started.append(work)
            return "UPID:"

    async def observe(*_: object) -> str:
        return "it booted"

    monkeypatch.setattr(runner.boot, "wait_for_boot", observe)
    await under_test.prepare()
    services.add(Authority, Everything())
    services.add(TaskRunner, Tasks())  # type: ignore[arg-type]
    services.add(GuestManager, under_test.node.manager)
    services.add(Storages, under_test.node.storages)
    services.add(DefaultsFile, DefaultsFile(under_test.world.root))
    services.add(BackupJobs, under_test.jobs)
    services.add(RestoreTests, under_test.tests)
    for option in ("0", "1"):
        options = {"storage": "shared", "vmid": "100", "restore-test": option}
        await start_job(services, under_test.node.store, Section("vzdump", "a", options))
        await started[-1].run(under_test.log)
    assert [(work.type, work.id) for work in started] == [("vzdump", "100")] * 2 + [("restoretest", "100")]
    await started[-1].run(under_test.log)
    assert "restore test passed: booted; service not checked: it booted" in under_test.log.lines
    volumes = await under_test.node.storages.content("shared", 100, ("backup",))
    results = [volume.verification and volume.verification.state for volume in volumes]
    assert results[-1] == "ok" and not any(results[:-1]), "the newest is tested"
    under_test.assert_clean()
