"""Tests that a backup restores the guest's data, and that a failed backup leaves nothing behind."""

from __future__ import annotations

import asyncio
import contextlib
import re
import resource
import shutil
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import guests_world
import psutil
import pytest
from child_processes import children_with
from driven_clock import hurry
from file_server import FileServer
from guests_world import QEMU, World
from saved_guest import Saved
from sealed_file import sealed_file
from skips import needs_qemu
from stand_ins import Everything

from kvorum.api.declaration import Authority, Services, Work
from kvorum.api.tasks import TaskRunner
from kvorum.backup.errors import BackupError
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.options import BackupOptions
from kvorum.backup.vzdump.defaults import BUILT_IN, DefaultsFile
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.vzdump.hold import Holds
from kvorum.backup.vzdump.job import BackupJobs
from kvorum.backup.vzdump.targets import backup_storage
from kvorum.backup.worker import client
from kvorum.core.errors import ParameterError
from kvorum.core.sections import Section
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Operation
from kvorum.storage import StorageError, Storages
from kvorum.storage.kinds.directory.attributes import record_path, record_text
from kvorum.storage.kinds.network import directory
from kvorum.storage.model import Made, StorageStatus
from kvorum.storage.mounts import Mounts


@pytest.fixture
async def saved(tmp_path: Path) -> AsyncIterator[Saved]:
    facts = await guests_world.qemu_facts() if shutil.which(QEMU) else None
    world = World(tmp_path, facts)  # type: ignore[arg-type]
    await world.setup()
    saved = Saved(world)
    await saved.setup()
    yield saved
    await world.close()


EXPECTED_LOG = r"""INFO: starting new backup job: vzdump 100 --storage shared --compress zstd
INFO: Starting Backup of VM 100 \(qemu\)
INFO: Backup started at \d{4}-\d\d-\d\d \d\d:\d\d:\d\d
INFO: status = stopped
INFO: VM Name: web01
INFO: include disk 'scsi0' 'local:100/vm-100-disk-0.qcow2' 8M
INFO: include disk 'scsi1' 'local:100/vm-100-disk-1.raw' 8M
INFO: exclude disk 'scsi2' 'local:100/vm-100-disk-2.raw' \(backup=no\)
INFO: backup mode: stop
INFO: ionice priority: 7
INFO: creating vzdump archive '(?P<file>/.*/dump/vzdump-qemu-100-\d{4}_\d\d_\d\d-\d\d_\d\d_\d\d\.vma\.zst)'
INFO: started backup task '[0-9a-f-]{36}'
INFO: reading the archive back to check it
INFO: 100% \(16\.0 MiB of 16\.0 MiB\) in \d+s, read: .*/s, write: .*/s
INFO: backup is sparse: 8\.0 MiB \(50%\) total zero data
INFO: transferred 0\.02 GiB in \d+ seconds \(.* MiB/s\)
INFO: archive file size: \d+MB
INFO: Finished Backup of VM 100 \(00:00:\d\d\)
INFO: Backup finished at .*
INFO: Backup job finished successfully"""


@needs_qemu
async def test_a_backup_in_the_same_second_does_not_replace_the_previous_one(
    saved: Saved, monkeypatch: pytest.MonkeyPatch
) -> None:
    moments = iter((1_700_000_000.1, 1_700_000_000.99))
    clock = SimpleNamespace(
        time=lambda: next(moments, 1_700_000_001.0), strftime=time.strftime, localtime=time.gmtime
    )
    monkeypatch.setattr("kvorum.backup.vzdump.targets.time", clock)
    await saved.back_up()
    await saved.back_up()
    assert sorted(path.name.partition(".")[0][-8:] for path in saved.backups) == ["22_13_20", "22_13_21"]


@needs_qemu
async def test_a_backup_names_the_cause_when_qemu_gives_up_the_point_in_time(
    saved: Saved, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def pack_after_a_write(*arguments: Any) -> object:
        line = {"command-line": 'qemu-io -d scsi0 "write 1M 1M"'}
        await saved.node.manager.require_running(100).monitor.execute("human-monitor-command", line)
        return await pack(*arguments)

    pack = client.pack
    monkeypatch.setattr("kvorum.guests.operations.point_in_time.running._scratch_file", sealed_file)
    monkeypatch.setattr(client, "pack", pack_after_a_write)
    await saved.node.manager.start(100)
    with pytest.raises(BackupError):
        await saved.back_up()
    assert "images' can't be written (Operation not permitted)" in saved.log.text
    saved.assert_free()


async def test_a_restore_has_the_data_that_was_backed_up(saved: Saved) -> None:
    await saved.back_up()
    match = re.fullmatch(EXPECTED_LOG, "\n".join(saved.log.lines))
    assert match, saved.log.text
    assert saved.backups == [Path(match["file"])]
    [([result], reason)] = saved.news.jobs
    assert (saved.news.good, result.vmid, result.name, reason) == ([100], 100, "web01", "")
    assert (result.file, result.size) == (match["file"], saved.backups[0].stat().st_size)
    saved.assert_free()
    config = await saved.restored(saved.backups[0])
    assert (
        config.name == "web01" and config.document.description == "the web\n" and "scsi2" not in config.disks
    )
    saved.read(config, "scsi0", 1)
    saved.read(config, "scsi1", 2)
    saved.read(config, "scsi1", 0, "0 1M")
    log = next(saved.dump.glob("*.log")).read_text()
    assert re.match(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d INFO: Starting Backup of VM 100 \(qemu\)\n", log)


async def test_a_guest_without_disks_is_saved_too(saved: Saved) -> None:
    await saved.world.shared.write("nodes/n1/qemu-server/100.conf", "name: bare\nide2: none,media=cdrom\n")
    await saved.back_up(compress="0")
    config = await saved.restored(saved.backups[0])
    assert dict(config.settings) == {"name": "bare", "ide2": "none,media=cdrom"}


@needs_qemu
@pytest.mark.parametrize("mode", ["snapshot", "suspend", "stop"])
async def test_a_running_guest_is_saved_as_it_was_and_runs_on(
    saved: Saved, mode: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    manager, real = saved.node.manager, client.pack
    await manager.start(100)

    async def switched_off(operation: Operation, *_: object) -> None:
        await manager.end(operation.vmid, "the guest switches itself off")

    async def pack_while_it_writes(*arguments: Any) -> Any:
        guest = manager.require_running(100)
        assert await guest.refresh() == "running"
        command = {"command-line": 'qemu-io -d scsi0 "write -P 9 1M 4M"'}
        output = await guest.monitor.execute("human-monitor-command", command)
        assert not output.strip(), output
        return await real(*arguments)

    monkeypatch.setattr(manager, "shutdown", switched_off)  # the guest has no OS that could shut down
    monkeypatch.setattr(client, "pack", pack_while_it_writes)
    await saved.back_up(mode=mode)
    assert await manager.require_running(100).refresh() == "running"
    assert f"INFO: backup mode: {mode}" in saved.log.lines
    assert any(line.startswith("INFO: resuming VM again") for line in saved.log.lines)
    saved.assert_free()
    saved.read(await saved.restored(saved.backups[0]), "scsi0", 1)


async def test_a_guest_that_fails_does_not_keep_the_others_from_being_saved(saved: Saved) -> None:
    with pytest.raises(BackupError, match=r"^job errors$"):
        await saved.back_up(999, 100)
    assert any(line.startswith("ERROR: Backup of VM 999 failed - ") for line in saved.log.lines)
    assert any(line.startswith("INFO: Failed at ") for line in saved.log.lines)
    assert saved.log.lines[-1] == "INFO: Backup job finished with errors" and len(saved.backups) == 1
    [(results, reason)] = saved.news.jobs
    assert ([bool(result.file) for result in results], saved.news.good, reason) == ([False, True], [100], "")
    assert saved.news.failed == [results[0].vmid]


@pytest.mark.parametrize("error", [BackupError("no room"), asyncio.CancelledError()])
async def test_a_failed_backup_leaves_neither_lock_nor_file(
    saved: Saved, error: BaseException, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(job: Any, *_: Any) -> Any:
        Path(job.unfinished).write_text("half")
        assert saved.node.manager.registry.lock(100) == "backup"
        raise error

    monkeypatch.setattr(client, "pack", fails)
    with pytest.raises((BackupError, asyncio.CancelledError)):
        await saved.back_up()
    saved.assert_free()
    assert saved.backups == []


@pytest.mark.parametrize("is_full_before", [True, False])
async def test_a_backup_leaves_the_reserve_of_a_storage_that_guests_use(
    saved: Saved, is_full_before: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fills(job: Any, *_: Any) -> Any:
        Path(job.unfinished).write_text("half")
        await asyncio.Event().wait()

    async def status(storage: str) -> StorageStatus:
        is_full = is_full_before or any(saved.dump.glob("*.part"))
        return StorageStatus(total=100 << 20, used=0, avail=(4 if is_full else 50) << 20)

    content = {"content": "backup,images"}
    await saved.node.storages.change(lambda config: config.update("shared", content), who="root@pam")
    monkeypatch.setattr(client, "pack", fills)
    monkeypatch.setattr(saved.node.storages.space, "_status", status)
    with pytest.raises(BackupError):
        await saved.back_up()
    assert "5.0 MiB must stay free" in saved.log.text and saved.backups == []
    saved.assert_free()


async def test_the_next_daemon_removes_the_lock_of_a_killed_one(saved: Saved) -> None:
    hold = saved.holds.hold(100, str(saved.dump / "x.vma.part"), "shared", "root@pam")
    await hold.__aenter__()
    saved.dump.mkdir(parents=True, exist_ok=True)
    (saved.dump / "x.vma.part").write_text("half")
    restarted = Holds(saved.node.manager, saved.node.storages, saved.node.paths.state / "backups")
    await restarted.finisher.finish(None)
    saved.assert_free()


def kill(worker: psutil.Process) -> None:
    worker.kill()


def fill_its_disk(worker: psutil.Process) -> None:
    resource.prlimit(worker.pid, resource.RLIMIT_FSIZE, (1 << 16, resource.RLIM_INFINITY))


@needs_qemu
@pytest.mark.parametrize(
    ("inject_fault", "message"), [(kill, "ended unexpectedly"), (fill_its_disk, "can't write ")]
)
async def test_an_interrupted_backup_leaves_nothing_and_affects_neither_the_guest_nor_the_next_backup(
    saved: Saved, inject_fault: Callable[[psutil.Process], None], message: str
) -> None:
    await saved.node.manager.start(100)
    backup = asyncio.create_task(saved.back_up(bwlimit=4096, compress="0"))
    while not list(saved.dump.glob("*.part")):
        assert not backup.done(), saved.log.text
        await asyncio.sleep(0.01)
    for process in children_with("kvorum.backup.worker_main"):
        with contextlib.suppress(psutil.NoSuchProcess):
            inject_fault(process)
    with pytest.raises(BackupError, match="job errors"):
        await backup
    assert any(message in line for line in saved.log.lines) and not saved.backups
    saved.assert_free()
    assert await saved.node.manager.require_running(100).refresh() == "running"
    await saved.back_up()
    assert len(saved.backups) == 1


@needs_qemu
async def test_a_target_that_stops_answering_ends_the_backup_and_is_used_again(
    saved: Saved, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, server = saved.node, FileServer(saved.world.root)
    hurry(500)
    mounts = Mounts(saved.world.root / "notes", lambda storage: "", table=server.table, run=server.run)
    monkeypatch.setattr(node.storages, "_resources", replace(node.storages._resources, mounts=mounts))
    config = (saved.world.shared.read("storage.cfg") or pytest.fail("gone")).text
    nas = f"nfs: nas\n\tserver 192.0.2.10\n\texport /x\n\tpath {saved.dump.parent}\n\tcontent backup\n"
    await saved.world.shared.write("storage.cfg", f"{config}\n{nas}")
    await node.manager.start(100)

    async def hang(job: Any, *_: Any) -> Any:
        Path(job.unfinished).write_text("half")
        server.answers = False
        patch.setattr(directory, "UNRESPONSIVE_TIMEOUT_S", 0.05)
        await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        patch.setattr(client, "pack", hang)
        with pytest.raises(BackupError, match="job errors"):
            await saved.back_up(storage="nas")
    assert any("'nas' does not answer; check the server" in line for line in saved.log.lines)
    assert await node.manager.require_running(100).refresh() == "running"
    assert node.manager.registry.lock(100) == "" and not list(saved.dump.glob("*.vma.zst"))
    assert list(saved.dump.glob("*.part")) and saved.holds.finisher.needs_recovery.is_set(), (
        "it is removed later"
    )

    server.answers = True
    await asyncio.to_thread(node.storages.get("nas").status_blocking)  # as the daemon does all the time
    await saved.holds.finisher.finish(None)
    saved.assert_free()
    await saved.back_up(storage="nas")
    assert len(list(saved.dump.glob("*.vma.zst"))) == 1

    # A script may wake the server, so its job does not trust the last probe.
    server.answers = False
    with pytest.raises(StorageError):
        await asyncio.to_thread(node.storages.get("nas").status_blocking)
    server.answers = True
    await saved.back_up(storage="nas", script="/bin/true")


async def test_older_backups_are_pruned_once_the_new_one_is_complete(
    saved: Saved, monkeypatch: pytest.MonkeyPatch
) -> None:
    saved.dump.mkdir(parents=True)
    old = [saved.dump / f"vzdump-qemu-100-2026_03_{day}-21_00_04.vma" for day in (11, 12, 13)]
    for order, path in enumerate(old):
        path.write_text("old")
        path.with_suffix(".log").write_text("old")
        record_path(path).write_text(record_text(Made(order=order, time=order)))
    (saved.dump / f"{old[0].name}.protected").touch()
    rules = {
        "prune-backups": "keep-last=1",
        "notes-template": r"{{guestname}} ({{vmid}})\non {{node}}",
        "protected": True,
    }
    with monkeypatch.context() as patch:
        patch.setattr(client, "pack", None)
        with pytest.raises(TypeError):
            await saved.back_up(**rules)
    assert all(path.exists() for path in old), "nothing is removed before there is a new one"
    await saved.back_up(**{**rules, "protected": False})
    new = [path for path in saved.backups if path.suffix == ".zst"]
    assert len(new) == 1 and Path(f"{new[0]}.notes").read_text() == "web01 (100)\non n1"
    assert old[0].exists() and not old[1].exists() and not old[2].exists()
    assert not list(saved.dump.glob(f"{old[2].stem}*"))
    pruned = "INFO: pruned 1 backup(s) not covered by keep-retention policy"
    assert saved.log.lines.count(pruned) == 2, "after a failure, the retention also applies beforehand"


async def test_a_hook_script_runs_in_every_phase_and_can_abort_the_job(saved: Saved) -> None:
    script, calls_file = saved.world.root / "hook", saved.world.root / "heard"
    fields = "$*|$HOSTNAME|${TARGET##*.}|${LOGFILE##*.}"
    script.write_text(f'#!/bin/sh\necho "{fields}" >> {calls_file}\necho said $1\n')
    script.chmod(0o755)
    await saved.back_up(script=str(script))
    lines = [line.split("|") for line in calls_file.read_text().splitlines()]
    guest = ["backup-start", "pre-stop", "pre-restart", "post-restart", "backup-end", "log-end"]
    assert [line[0] for line in lines] == [
        "job-init", "job-start", *(f"{phase} snapshot 100" for phase in guest), "job-end"
    ]  # fmt: skip
    assert lines[6] == ["backup-end snapshot 100", "web01", "zst", ""] and lines[7][3] == "log"
    assert "INFO: said backup-start" in saved.log.lines
    script.write_text('#!/bin/sh\n[ "$1" != job-start ]\n')
    with pytest.raises(BackupError, match="job-start: the script failed with exit code 1"):
        await saved.back_up(script=str(script))


async def test_a_failed_backup_has_a_log_for_the_script(
    saved: Saved, monkeypatch: pytest.MonkeyPatch
) -> None:
    script, calls_file = saved.world.root / "hook", saved.world.root / "heard"
    script.write_text(f'#!/bin/sh\necho "$1" >> {calls_file}\n')
    script.chmod(0o755)

    async def fails(*_: Any) -> Any:
        raise BackupError("no room")

    monkeypatch.setattr(client, "pack", fails)
    with pytest.raises(BackupError, match="job errors"):
        await saved.back_up(script=str(script))
    assert calls_file.read_text().split()[-3:] == ["backup-abort", "log-end", "job-end"]
    [log] = saved.dump.glob("*.log")
    assert "ERROR: Backup of VM 100 failed - no room" in log.read_text()


def failing_script(saved: Saved, phase: str) -> str:
    script = saved.world.root / "hook"
    script.write_text(f'#!/bin/sh\n[ "$1" != {phase} ]\n')
    script.chmod(0o755)
    return str(script)


@pytest.mark.parametrize(("step", "good"), [("post-restart", []), ("prune", [100]), ("backup-end", [100])])
async def test_a_complete_backup_counts_as_good_even_if_a_later_step_fails(
    saved: Saved, monkeypatch: pytest.MonkeyPatch, step: str, good: list[int]
) -> None:
    async def fails(*_: Any) -> None:
        raise StorageError("can't remove it")

    if step == "prune":
        monkeypatch.setattr(GuestBackups, "prune", fails)
    with pytest.raises(BackupError, match="job errors"):
        await saved.back_up(script=failing_script(saved, step))
    assert saved.news.good == good and len(saved.backups) == len(good)


async def test_a_failure_in_log_end_is_a_warning_about_the_script(saved: Saved) -> None:
    await saved.back_up(script=failing_script(saved, "log-end"))
    assert "log-end: the script failed" in saved.log.text and "can't write" not in saved.log.text


async def test_a_script_is_told_the_storage_and_its_directory_in_every_phase(saved: Saved) -> None:
    script, calls_file = saved.world.root / "hook", saved.world.root / "heard"
    script.write_text(f'#!/bin/sh\necho "$STOREID|$DUMPDIR" >> {calls_file}\n')
    script.chmod(0o755)
    await saved.back_up(script=str(script))
    assert set(calls_file.read_text().splitlines()) == {f"shared|{saved.dump}"}


def test_options_that_contradict_each_other_are_refused() -> None:
    for options, message in (
        ({"dumpdir": "/x", "protected": True}, "needs 'storage'"),
        ({"storage": "x", "notes-template": "{{node}} {{what}}"}, r"'\{\{what\}\}' is unknown"),
        ({"storage": "x", "prune-backups": "keep-often=1"}, "keep-often"),
    ):
        with pytest.raises(ParameterError, match=message):
            BackupOptions.of({**BUILT_IN, **options}, 4)
    assert BackupOptions.of({**BUILT_IN, "storage": "x", "zstd": 0}, 8).threads == 4


async def test_a_storage_without_backups_is_refused_before_a_task_starts(saved: Saved) -> None:
    with pytest.raises(StorageError, match=r"run: pvesm set local --content images,.*backup"):
        backup_storage(saved.node.storages, "local")
    assert backup_storage(saved.node.storages, "shared").id == "shared"


async def test_a_job_starts_a_task_for_this_nodes_guests(saved: Saved) -> None:
    services, started = Services(), []

    class Tasks:
        def start(self, work: Work, user: str) -> str:
            started.append((work.type, work.id, user))
            return "UPID:"

    services.add(Authority, Everything())
    services.add(TaskRunner, Tasks())  # type: ignore[arg-type]
    services.add(GuestManager, saved.node.manager)
    services.add(Storages, saved.node.storages)
    services.add(DefaultsFile, DefaultsFile(saved.world.root))
    services.add(BackupJobs, saved.jobs)
    await saved.world.shared.write("nodes/n2/qemu-server/102.conf", "")
    options = {"storage": "shared", "schedule": "21:00", "enabled": "1", "mode": "snapshot", "zstd": "0"}
    for more in ({"all": "1"}, {"vmid": "100,102"}, {"exclude": "100"}, {"vmid": "102"}):
        await start_job(services, saved.node.store, Section("vzdump", "a", {**options, **more}))
    assert started == [("vzdump", "100", "root@pam")] * 2


@pytest.mark.parametrize(
    ("fleecing", "is_asked"), [("1,storage=gone", True), ("enabled=0,storage=gone", False), ("maybe", False)]
)
async def test_no_backup_fails_for_its_fleecing_storage(saved: Saved, fleecing: str, is_asked: bool) -> None:
    await saved.node.manager.start(100)
    await saved.back_up(fleecing=fleecing)
    assert ("fleecing skips storage 'gone'" in saved.log.text) == is_asked
