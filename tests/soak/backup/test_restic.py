"""Tests with real QEMU and restic that each incremental backup restores the guest's data."""

import asyncio
import contextlib
import os
import re
import shutil
import subprocess
from pathlib import Path

import guests_world
import psutil
import pytest
from guests_world import World
from restic_repository import PASSWORD, create_repository, lock, needs_restic
from restic_servers import needs_rest_and_sftp, serving_sftp
from saved_guest import MIB, Saved
from skips import needs_qemu

from kvorum.backup.damage import noting_damage
from kvorum.backup.errors import BackupError
from kvorum.backup.restore.restore import Restores
from kvorum.backup.restore_test.runner import RestoreTests
from kvorum.backup.worker import client
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.storage import StorageError
from kvorum.storage.kinds.restic.locks import remove_stale_locks
from kvorum.storage.kinds.restic.repair import repair
from kvorum.storage.kinds.restic.repository import Repository
from kvorum.storage.kinds.restic.storage import ResticStorage

pytestmark = [needs_qemu, needs_restic]


class Vault(Saved):
    """VM 100 and the repository 'vault'. ``disks`` has the expected content of the guest's disks."""

    async def setup(self):
        await super().setup()
        self.path, store = self.world.root / "disk/vault", self.world.shared
        create_repository(self.path)
        section = f"\nrestic: vault\n\trepository {self.path}\n"
        await store.write("storage.cfg", store.read("storage.cfg").text + section)
        await store.write("priv/storage/vault.pw", f"\ufeff{PASSWORD}\r\n")
        self.kind = self.node.storages.get("vault")
        self.disks = {f"scsi{n}": bytes(MIB) + bytes([n + 1]) * 4 * MIB + bytes(3 * MIB) for n in (0, 1)}
        self.spare = 100

    async def write(self, key, at, size, value):
        command = {"command-line": f'qemu-io -d {key} "write {f"-P {value}" if value else "-z"} {at} {size}"'}
        output = await self.node.manager.require_running(100).monitor.execute(
            "human-monitor-command", command
        )
        assert not output.strip(), output
        self.disks[key] = self.disks[key][:at] + bytes([value]) * size + self.disks[key][at + size :]

    def write_while_off(self, data):
        volume = self.node.manager.registry.config(100).disks["scsi1"].volume
        self.node.storages.of(volume).path(volume).write_bytes(data)
        self.disks["scsi1"] = data

    async def save(self, **options):
        """Makes a backup, and returns it with its expected content."""
        self.log.lines.clear()
        disks = dict(self.disks)
        try:
            await self.back_up(storage="vault", **options)
        finally:
            print(self.log.text)
            self.assert_free()
        return (await self.volumes())[-1], disks

    async def volumes(self):
        return await self.node.storages.content("vault")

    async def check(self, backup, disks, live=False):
        node, self.spare = self.node, self.spare + 1
        restores = node.services.get(Restores)
        snapshot = await self.kind.snapshot_of(VolumeId.parse(backup.volid))
        prepared = await restores.prepare(RestoreOptions(self.spare, "", live=live), snapshot)
        await restores.restore(prepared, who="root@pam", log=self.log)
        if live:
            await node.manager.stop(self.spare)
        config, expected = node.manager.registry.config(self.spare), self.world.root / "expected"
        assert config.name == "web01" and config.disks.keys() == disks.keys()
        for key, data in disks.items():
            expected.write_bytes(data)
            image = node.storages.get("local").path(config.disks[key].volume)
            subprocess.run(["qemu-img", "compare", "-f", "raw", expected, image], check=True)

    def packs(self):
        return sorted(self.path.glob("data/*/*"), key=lambda file: file.stat().st_size)

    def used(self):
        return sum(file.stat().st_size for file in self.packs())


@pytest.fixture
async def vault(tmp_path):
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    vault = Vault(world)
    await vault.setup()
    yield vault
    await world.close()


async def until(condition):
    async with asyncio.timeout(60):
        while not (result := condition()):
            await asyncio.sleep(0.02)
    return result


def uploader():
    """Returns the restic process that has the guest's disks open, or ``None`` if there is none."""
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error, OSError):
            if any("/mount/drive-" in str(fd.readlink()) for fd in Path(f"/proc/{child.pid}/fd").iterdir()):
                return child
    return None


async def test_later_backups_read_only_changes_and_each_restores_alone(vault, monkeypatch):
    await vault.node.manager.start(100)
    first = await vault.save(**{"notes-template": "{{guestname}}, größer\\nzwei", "protected": True})
    assert (first[0].notes, first[0].protected, first[0].size) == ("web01, größer\nzwei", True, 16 * MIB)
    assert "backup is incremental" not in vault.log.text
    await vault.write("scsi0", 4 * MIB - 512, 1024, 7)
    real = client.pack

    async def pack_while_it_writes(*arguments):
        await vault.write("scsi0", 0, 4 * MIB, 0)
        return await real(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(client, "pack", pack_while_it_writes)
        second = await vault.save()
    assert "INFO: backup is incremental: 8.0 MiB (50%) unchanged data" in vault.log.lines
    await vault.check(*second)
    third = await vault.save(**{"prune-backups": "keep-last=1"})
    assert "INFO: backup is incremental: 12.0 MiB (75%) unchanged data" in vault.log.lines
    assert await vault.volumes() == [first[0], third[0]]
    await vault.check(*first)
    assert not list(vault.path.glob("locks/*"))
    await vault.check(*third, live=True)


async def test_restic_skips_its_own_check_only_if_all_is_read_back(vault, tmp_path, monkeypatch):
    (tmp_path / "restic").write_text(
        f'#!/bin/sh\necho "$@" >>{tmp_path}/calls\nexec {shutil.which("restic")} "$@"\n'
    )
    (tmp_path / "restic").chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    await vault.save()
    assert "reading 16 MiB back" in vault.log.text
    first = (tmp_path / "calls").read_text()
    assert "mount" not in first.split()
    assert ("--no-extra-verify" in first) == (vault.kind.repository.version() >= (0, 17))
    vault.write_while_off(os.urandom(8 * MIB))
    await vault.save()
    assert "--no-extra-verify" not in (tmp_path / "calls").read_text().removeprefix(first)


def flip_a_bit(file):
    data = bytearray(file.read_bytes())
    data[20] ^= 1
    file.chmod(0o600)
    file.write_bytes(data)


def cached(vault, kind):
    """Returns the repository's files of which restic's cache has a copy. Its packs have the folders."""
    names = {file.name for file in Path(vault.kind.repository.folder).glob(f"cache/*/{kind}/*/*")}
    return {file for file in (vault.path / kind).rglob("*") if file.name in names}


@pytest.mark.parametrize("kind", ["data", "index", "snapshots"])
async def test_the_read_back_does_not_trust_what_restic_has_put_into_its_cache(
    vault, kind, tmp_path, monkeypatch
):
    """The file is bad from its upload on, so no other server could restore the backup."""
    await vault.save()
    (tmp_path / "restic").write_text(
        f'#!/bin/sh\n{shutil.which("restic")} "$@" || exit\n'
        f'case "$*" in backup*--parent*) echo >{tmp_path}/saved; cat {tmp_path}/saved >/dev/null;; esac\n'
    )
    (tmp_path / "restic").chmod(0o700)
    os.mkfifo(tmp_path / "saved")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    vault.write_while_off(os.urandom(8 * MIB))
    before, saving = cached(vault, kind), asyncio.create_task(vault.save())
    await asyncio.to_thread((tmp_path / "saved").read_text)
    (file,) = cached(vault, kind) - before
    flip_a_bit(file)
    await asyncio.to_thread((tmp_path / "saved").write_text, "")
    (tmp_path / "restic").unlink()
    with pytest.raises(BackupError):
        await saving
    assert len(await vault.volumes()) == 1
    await repair(vault.kind, print)
    backup = await vault.save()
    shutil.rmtree(Path(vault.kind.repository.folder, "cache"))
    await vault.check(*backup)


async def test_a_repair_replaces_a_full_index_file_although_the_cache_has_an_intact_copy(vault, tmp_path):
    """restic rewrites a smaller index file anyway."""
    (folder := tmp_path / "many").mkdir()
    for number in range(50_000):
        (folder / str(number)).write_text(str(number))
    await vault.kind.repository.follow("backup", "--quiet", str(folder), log=print)
    flip_a_bit(max(cached(vault, "index"), key=lambda file: file.stat().st_size))
    assert await repair(vault.kind, print) == "the repository has no damage"


async def test_a_restore_test_finds_damage_that_restics_cache_hides_from_a_restore(vault):
    backup = await vault.save()
    volume, tests = VolumeId.parse(backup[0].volid), vault.node.services.get(RestoreTests)
    prepared = await tests.prepare(await vault.kind.snapshot_of(volume))
    for file in cached(vault, "data"):
        flip_a_bit(file)
    with pytest.raises(BackupError, match="pvesm repair"):
        await tests.run(prepared, volume, who="root@pam", log=vault.log)
    await vault.check(*backup)


async def test_a_backup_stays_incremental_across_a_stop_and_a_start(vault):
    await vault.node.manager.start(100)
    await vault.save()
    for byte, restarts in ((5, True), (6, False)):
        await vault.write(min(vault.disks), MIB, MIB, byte)
        await vault.node.manager.stop(100)
        if restarts:
            await vault.node.manager.start(100)
        vault.log.lines.clear()
        saved = await vault.save()
        assert any("backup is incremental" in line for line in vault.log.lines)
        await vault.check(*saved)


async def test_a_change_that_no_bitmap_has_seen_is_saved(vault):
    await vault.node.manager.start(100)
    await vault.save()
    await vault.node.manager.stop(100)
    vault.write_while_off(os.urandom(8 * MIB + 512))
    await vault.node.manager.start(100)
    await vault.check(*await vault.save())


@pytest.mark.parametrize("fault", ["task stopped", "restic killed", "worker killed", "guest killed"])
async def test_an_interrupted_backup_is_not_listed_and_the_next_one_has_its_changes(vault, fault):
    manager = vault.node.manager
    await manager.start(100)
    first = await vault.save()
    for key in vault.disks:
        await vault.write(key, 3 * MIB, 2 * MIB, 5)
    backup_task = asyncio.create_task(vault.save(bwlimit=2048, **{"prune-backups": "keep-last=1"}))
    restic = await until(uploader)
    assert PASSWORD not in " ".join(restic.cmdline())
    assert str(vault.world.root) not in Path("/proc/self/mounts").read_text()
    if fault == "guest killed":
        await manager.stop(100, skiplock=True)
    else:
        {"task stopped": backup_task.cancel, "restic killed": restic.kill}.get(fault, restic.parent().kill)()
    with pytest.raises(asyncio.CancelledError if fault == "task stopped" else BackupError):
        await backup_task
    assert await vault.volumes() == [first[0]]
    await vault.check(*await vault.save())


async def test_known_damage_in_the_repository_fails_the_backup_before_anything_is_pruned(vault):
    # Store one piece beforehand, so that the repository's files contain nothing else.
    text = os.urandom(2 * MIB).hex()
    vault.kind.repository.run("backup", "--stdin", stdin=text)
    damaged = [pack for pack in vault.packs() if pack.stat().st_size > 64 << 10]
    vault.write_while_off(bytes(8 * MIB) + text.encode())
    await vault.node.manager.start(100)
    first = await vault.save()
    for pack in damaged:
        pack.chmod(0o600)
        pack.write_bytes(bytes(pack.stat().st_size))
    with pytest.raises(BackupError, match="pvesm repair"):
        async with noting_damage(vault.node.storages, VolumeId.parse(first[0].volid)):  # as the API does
            await vault.check(*first)
    assert not vault.node.manager.registry.exists(vault.spare)
    with pytest.raises(BackupError):
        await vault.save(**{"prune-backups": "keep-last=1"})
    assert "can't read 'drive-scsi1/0/2'" in vault.log.text
    assert [each.volid for each in await vault.volumes()] == [first[0].volid]
    for pack in damaged:
        pack.unlink()
    vault.kind.repository.run("rebuild-index")
    await vault.save()  # it sends the lost data again, which also repairs the first backup
    await vault.check(*first)


async def test_backups_and_restores_go_on_while_a_record_is_unreadable_and_nothing_is_pruned(vault):
    first = await vault.save(protected=True)
    record = vault.path / "snapshots" / (await vault.kind.catalog()).backups[0].records[0]
    intact = record.read_bytes()
    record.write_bytes(intact[:40] + bytes([intact[40] ^ 1]) + intact[41:])
    shutil.rmtree(Path(vault.kind.repository.folder, "cache"))
    await vault.save(**{"prune-backups": "keep-last=1"})
    await vault.check(*await vault.save(**{"prune-backups": "keep-last=1"}))
    record.write_bytes(intact)
    assert [bool(each.protected) for each in await vault.volumes()] == [True, False, False]
    await vault.check(*first)


async def test_a_backup_of_another_node_delays_only_the_freeing_of_space(vault):
    vault.write_while_off(os.urandom(8 * MIB))
    await vault.save()
    other = lock(vault.path, exclusive=False)
    vault.write_while_off(b"\3" * 8 * MIB)
    second = await vault.save(**{"prune-backups": "keep-last=1"})
    assert "is in use; a later backup job frees" in vault.log.text
    assert await vault.volumes() == [second[0]] and vault.used() > 8 * MIB
    other.unlink()
    await vault.kind.reclaim(print)
    assert vault.used() < MIB and len(list(vault.path.glob("snapshots/*"))) == 2
    await vault.check(*second)


async def test_a_backup_waits_while_the_repository_is_pruned(vault):
    other = lock(vault.path, exclusive=True)
    backup_task = asyncio.create_task(vault.save())
    await until(lambda: "waiting while another restic locks" in vault.log.text)
    other.unlink()
    assert (await backup_task)[0].vmid == 100


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small file system, which needs root")
async def test_a_full_repository_is_freed_and_a_read_only_one_still_restores(vault):
    disk = vault.path.parent
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=24M", "kvorum-test", disk], check=True)
    try:
        create_repository(vault.path)
        first = await vault.save()
        vault.write_while_off(os.urandom(48 * MIB))
        with pytest.raises(BackupError):
            await vault.save()
        assert re.search("ERROR: .*no space left", vault.log.text) and vault.used() < MIB
        subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
        await vault.check(*first)
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


async def test_a_restic_that_hangs_after_a_failed_upload_is_ended(vault, tmp_path, monkeypatch):
    hangs = "echo 'Save(<data/ff56>) failed: no space left on device' >&2; exec sleep 600"
    program = tmp_path / "restic"
    program.write_text(
        f'#!/bin/sh\ncase $1 in backup|prune) {hangs};; esac\nexec {shutil.which("restic")} "$@"'
    )
    program.chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(BackupError):
        await vault.save()
    assert re.search("ERROR: .*no space left", vault.log.text)


async def test_the_manual_restores_a_disk_with_restic_alone(vault, tmp_path):
    backup, disks = await vault.save()
    manual = (Path(__file__).parents[3] / "docs/restic.md").read_text()
    script = manual.partition("## Restore without Kvorum")[2].split("```")[1].replace("32G", "8M")
    script = re.sub(r"backup/vzdump\S+", backup.volid.partition(":")[2], script)
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, env=vault.kind.repository.environment(), check=True)
    assert (tmp_path / "disk.raw").read_bytes() == disks["scsi0"]


@needs_rest_and_sftp
async def test_an_unreadable_lock_on_a_server_goes_only_if_restic_refuses_other_locks(tmp_path, monkeypatch):
    """restic 0.18 needs 35 s for each refusal. restic 0.14 ignores such a lock."""
    async with serving_sftp(tmp_path / "server", monkeypatch) as server:
        address, folder = server.settings["repository"], str(tmp_path / "state")
        repository = Repository(storage="vault", address=address, password=PASSWORD, folder=folder)
        (unreadable := server.folder / "locks" / ("0" * 64)).write_bytes(bytes(200))
        await asyncio.to_thread(remove_stale_locks, repository)
        (seen,) = tmp_path.glob("state/unreadable-locks/vault/*")
        os.utime(seen, (0, 0))
        await asyncio.to_thread(remove_stale_locks, repository)
        assert unreadable.exists() == (repository.version() < (0, 16))
        await asyncio.to_thread(repository.run, "backup", "--stdin", stdin="data")


@needs_rest_and_sftp
async def test_a_line_that_stalls_before_the_pruning_fails_no_backup(vault, tmp_path, monkeypatch):
    async def stalls_once(*arguments):
        monkeypatch.setattr(vault.node.storages, "content", content)
        raise StorageError("storage 'vault' does not answer")

    async def complete_and_stall(*arguments):
        await complete(*arguments)
        monkeypatch.setattr(vault.node.storages, "content", stalls_once)

    content, complete, store = vault.node.storages.content, ResticStorage.complete, vault.world.shared
    async with serving_sftp(tmp_path / "server", monkeypatch) as server:
        text = store.read("storage.cfg").text.replace(str(vault.path), server.address)
        await store.write("storage.cfg", text)
        await vault.save()
        monkeypatch.setattr(ResticStorage, "complete", complete_and_stall)
        newest, _ = await vault.save(**{"prune-backups": "keep-last=1"})
        assert await vault.volumes() == [newest]
