"""Tests backups on a Proxmox Backup Server, with real QEMU and a strict test server."""

import asyncio
import hashlib
import json
import random
import subprocess
import threading
import time

import guests_world
import pytest
from backup_server import (
    MANIFEST,
    SECRET,
    Failure,
    backup_server,
    data_of,
    fingerprint_of,
    go_front,
    key_file,
    master_key,
)
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from guests_world import World
from saved_guest import MIB, Saved
from skips import needs_qemu

from kvorum.backup.errors import BackupError
from kvorum.backup.restore.restore import Restores
from kvorum.backup.restore_test import boot
from kvorum.backup.restore_test.runner import RestoreTests
from kvorum.backup.vzdump import targets, turns
from kvorum.backup.worker import client
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.storage.kinds.pbs import server as connection
from kvorum.storage.kinds.pbs import settings
from kvorum.storage.kinds.pbs.keys import KeyFile
from kvorum.storage.methods.encryption import KeyChange
from kvorum.storage.problems import find_problems

pytestmark = needs_qemu
KEEP_ONE = {"prune-backups": "keep-last=1"}
KEY, OTHER_KEY = bytes(range(32)), bytes(range(1, 33))


class Site(Saved):
    """VM 100 and the storage 'pbs'. ``disks`` has the expected content of the guest's disks."""

    async def setup(self, server):
        await super().setup()
        self.server, store = server, self.world.shared
        await store.write("storage.cfg", store.read("storage.cfg").text + server.section(namespace="site/a"))
        await store.write("priv/storage/pbs.pw", f"{SECRET}\n")
        self.disks = {f"scsi{n}": bytes(MIB) + bytes([n + 1]) * 4 * MIB + bytes(3 * MIB) for n in (0, 1)}
        self.spare = 100

    async def write(self, key, at, size, value):
        command = {"command-line": f'qemu-io -d {key} "write {f"-P {value}" if value else "-z"} {at} {size}"'}
        monitor = self.node.manager.require_running(100).monitor
        assert not (await monitor.execute("human-monitor-command", command)).strip()
        self.disks[key] = self.disks[key][:at] + bytes([value]) * size + self.disks[key][at + size :]

    async def use_key(self, secret, master=""):
        """Changes the storage's encryption as ``pvesm set`` does. An empty key switches it off."""
        storages, deleted = self.node.storages, () if secret else ("encryption-key",)
        file = KeyFile.parse(key_file(secret)).modified_at(int(time.time())) if secret else None
        keys = KeyChange("pbs", deleted, file, master_pem=master)
        await storages.change(
            lambda config: config.update("pbs", keys.options, deleted), who="root@pam", extra_edit=keys.apply
        )
        self.server.secret = secret

    def write_while_off(self, data):
        volume = self.node.manager.registry.config(100).disks["scsi1"].volume
        self.node.storages.of(volume).path(volume).write_bytes(data)
        self.disks["scsi1"] = data

    async def save(self, **options):
        """Makes a backup, compares the server's data with the disks, and returns the backup."""
        self.log.lines.clear()
        self.server.requests.clear()
        disks = dict(self.disks)
        try:
            await self.back_up(storage="pbs", **options)
        finally:
            print(self.log.text)
            self.assert_free()
        for key, data in disks.items():
            assert (
                hashlib.sha256(self.server.disk(self.newest, f"drive-{key}")).digest()
                == hashlib.sha256(data).digest()
            )
        return (await self.volumes())[-1]

    async def fails(self, sentence, **options):
        """Checks that a backup fails with one sentence, and leaves the list of backups as it was."""
        before = await self.volumes()
        with pytest.raises(BackupError):
            await self.save(**KEEP_ONE, **options)
        (error,) = (line for line in self.log.lines if line.startswith("ERROR"))
        assert sentence in error and SECRET not in self.log.text
        self.server.before = lambda request: None
        assert await self.volumes() == before

    @property
    def newest(self):
        return max(self.server.snapshots, key=lambda key: key[3])

    def count(self, request):
        return self.server.requests.count(request)

    async def volumes(self):
        return await self.node.storages.content("pbs")

    async def restore(self, volid, disks, live=False):
        node, self.spare = self.node, self.spare + 1
        restores = node.services.get(Restores)
        snapshot = await node.storages.get("pbs").snapshot_of(VolumeId.parse(volid))
        prepared = await restores.prepare(RestoreOptions(self.spare, "", "local", live=live), snapshot)
        await restores.restore(prepared, who="root@pam", log=self.log)
        if live:
            await node.manager.stop(self.spare)
        config, expected = node.manager.registry.config(self.spare), self.world.root / "expected"
        assert config.disks.keys() == disks.keys()
        for key, data in disks.items():
            expected.write_bytes(data)
            image = node.storages.get("local").path(config.disks[key].volume)
            subprocess.run(["qemu-img", "compare", "-f", "raw", expected, image], check=True)
        return config

    async def assert_no_vm(self):
        assert not self.node.manager.registry.exists(self.spare)
        assert not await self.node.storages.content("local", self.spare)


@pytest.fixture
async def site(tmp_path):
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    with backup_server(tmp_path / "server") as server:
        site = Site(world)
        await site.setup(server)
        yield site
        await world.close()


def at(request, action):
    """Returns a hook for the server that acts before each such request."""
    return lambda arrived: action() if arrived == request else None


def hang_up():
    raise ConnectionResetError


async def test_later_backups_read_and_send_only_changes_and_each_restores(site, monkeypatch):
    await site.node.manager.start(100)
    first = await site.save(**{"notes-template": "{{guestname}}, größer\\nzwei", "protected": True})
    assert (first.notes, first.protected, first.format) == ("web01, größer", True, "pbs-vm")
    assert (site.count("POST /fixed_chunk"), site.count("GET /chunk")) == (4, 4)
    original = dict(site.disks)
    await site.write("scsi0", 5 * MIB, 1024, 7)
    real = client.pack

    async def pack_while_it_writes(*arguments):
        await site.write("scsi0", 0, 4 * MIB, 0)
        return await real(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(client, "pack", pack_while_it_writes)
        await site.save()
    assert "INFO: backup is incremental: 8.0 MiB (50%) unchanged data" in site.log.lines
    assert (site.count("POST /fixed_chunk"), site.count("GET /chunk")) == (1, 2)
    third = await site.save(**KEEP_ONE)
    assert "INFO: scsi1: 0 of 2 chunks have changed" in site.log.lines
    assert await site.volumes() == [first, third]
    await site.restore(first.volid, original)
    await site.restore(third.volid, site.disks, live=True)


async def test_a_backup_has_the_layout_of_proxmox_ve_and_known_chunks_are_not_sent(site):
    await site.world.shared.write("firewall/100.fw", "[OPTIONS]\nenable: 0\n")
    site.write_while_off(random.Random(1).randbytes(4 * MIB) * 2 + bytes(9 * MIB + 512))
    backup = await site.save()
    assert site.count("POST /fixed_chunk") == 2 + 3, "a repeated chunk, zeros, and the short last one"
    namespace, type, id, began = site.newest
    assert (namespace, type, id) == ("site/a", "vm", "100")
    assert backup.volid == time.strftime("pbs:backup/vm/100/%Y-%m-%dT%H:%M:%SZ", time.gmtime(began))
    files = site.server.snapshots[site.newest].files
    assert {name for name in files if not name.startswith("kvorum-")} == {
        "drive-scsi0.img.fidx", "drive-scsi1.img.fidx", "qemu-server.conf.blob", "fw.conf.blob", MANIFEST,
    }  # fmt: skip
    lines = data_of(files["qemu-server.conf.blob"]).decode().splitlines()
    assert {"#qmdump#map:scsi0:drive-scsi0:local:qcow2:", "name: web01"} <= set(lines)
    await site.save()
    assert site.count("POST /fixed_chunk") <= 1, "only the chunk of zeros is sent again"


@pytest.mark.parametrize("live", [False, True])
async def test_a_backup_of_proxmox_ve_restores(site, live):
    rng = random.Random(2)
    disks = {
        "scsi0": rng.randbytes(4 * MIB) + bytes(4 * MIB) + b"text" * MIB + b"\7" * 512,
        "efidisk0": rng.randbytes(540672),
        "tpmstate0": bytes(4 * MIB) if live else rng.randbytes(999).ljust(4 * MIB, b"\0"),
    }
    config = (
        "#the shop\nefidisk0: local-lvm:vm-7-disk-0,efitype=4m,size=4M\nmemory: 32\nname: shop\nvga: none\n"
        "scsi0: local-lvm:vm-7-disk-1,size=13M\ntpmstate0: local-lvm:vm-7-disk-2,size=4M,version=v2.0\n"
        "#qmdump#map:efidisk0:drive-efidisk0:local-lvm:raw:\n#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:\n"
        "#qmdump#map:tpmstate0:drive-tpmstate0-backup:local-lvm:raw:\n"
    )
    stored = {f"drive-{key}".replace("state0", "state0-backup"): data for key, data in disks.items()}
    stored["drive-efidisk0"] += b"\xff" * MIB  # a storage rounds the size up
    blobs = {"qemu-server.conf": config, "fw.conf": "[RULES]\nIN ACCEPT -p tcp\n"}
    site.server.plant(("site/a", "vm", "7", 1773435604), blobs, stored, mode="sign-only")
    if live:
        del disks["tpmstate0"], stored["drive-tpmstate0-backup"]
        blobs["qemu-server.conf"] = "".join(line for line in config.splitlines(True) if "tpm" not in line)
        site.server.plant(("site/a", "vm", "7", 1773435604), blobs, stored)
    restored = await site.restore("pbs:backup/vm/7/2026-03-13T21:00:04Z", disks, live)
    assert (restored.name, restored.document.description.strip()) == ("shop", "the shop")
    assert restored.text("machine.layout") == "pve"
    assert site.world.shared.read(f"firewall/{site.spare}.fw").text == blobs["fw.conf"]


async def test_encrypted_backups_are_incremental_and_restore_after_every_change_of_the_key(site):
    await site.node.manager.start(100)
    saved = []
    for number, key in enumerate((b"", KEY, KEY, OTHER_KEY, b"")):
        is_same = number == 2
        await site.use_key(key)
        await site.write("scsi0", 5 * MIB, 1024, number + 1)
        backup = await site.save()
        saved.append((backup.volid, dict(site.disks)))
        assert backup.encrypted == (fingerprint_of(key) if key else None)
        assert site.count("POST /fixed_chunk") == (1 if is_same else 4)
        assert ("backup is incremental" in site.log.text) == is_same
        assert ("the previous backup's encryption is different" in site.log.text) == (number in (1, 3, 4))
    await site.use_key(OTHER_KEY)
    await site.restore(*saved[0])
    await site.restore(*saved[2], live=True)
    await site.restore(*saved[3])


async def test_an_encrypted_backup_of_proxmox_ve_needs_its_key_and_no_plain_one_passes_for_it(site):
    name, volid = ("site/a", "vm", "7", 1773435604), "pbs:backup/vm/7/2026-03-13T21:00:04Z"
    config = "memory: 32\nide0: a:vm-7-disk-0,size=9M\n#qmdump#map:ide0:drive-ide0:a:raw:\n"
    disk = random.Random(5).randbytes(4 * MIB) + bytes(4 * MIB) + b"a" * MIB
    content = {"qemu-server.conf": config}, {"drive-ide0": disk}
    site.server.plant(name, *content, "encrypt", KEY)
    with pytest.raises(BackupError, match=f"encrypted with the key {fingerprint_of(KEY)[:23]}, which this"):
        await site.restore(volid, {})
    await site.assert_no_vm()
    await site.world.shared.write("priv/storage/pbs.enc", key_file(KEY))
    await site.restore(volid, {"ide0": disk})
    site.server.plant(name, *content)
    with pytest.raises(BackupError, match="is not signed, although storage 'pbs' encrypted its backups"):
        await site.restore(volid, {})
    await site.assert_no_vm()


async def test_a_master_key_recovers_the_key_from_a_backup(site):
    private, public = master_key()
    await site.use_key(KEY, public)
    site.write_while_off(bytes(9 * MIB))
    await site.save()
    blob = site.server.snapshots[site.newest].files["rsa-encrypted.key.blob"]
    recovered = json.loads(private.decrypt(data_of(blob), PKCS1v15()))
    assert recovered["data"] == json.loads(key_file(KEY))["data"] and recovered["data"] not in site.log.text


async def test_a_bitmap_is_used_only_for_its_own_snapshot(site, monkeypatch):
    await site.node.manager.start(100)
    await site.save()
    await site.write("scsi0", 0, 512, 9)
    await site.save()
    real = client.pack

    async def pack_after_a_removal(*arguments):  # the daemon has already chosen the bitmap
        del site.server.snapshots[site.newest]
        return await real(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(client, "pack", pack_after_a_removal)
        await site.save()
    assert (
        "scsi0: reading the whole disk, because the server's previous backup is not the one" in site.log.text
    )

    others = {f"drive-{key}": b"\5" * 8 * MIB for key in site.disks}
    site.server.plant((*site.newest[:3], site.newest[3] + 1), {"qemu-server.conf": ""}, others)
    await site.save()
    assert "backup is incremental" not in site.log.text


async def test_a_full_datastore_or_a_lost_server_leaves_nothing_and_the_next_backup_has_the_changes(site):
    await site.node.manager.start(100)
    first = await site.save()
    original = dict(site.disks)
    await site.write("scsi0", 3 * MIB, 2 * MIB, 5)
    site.server.is_full = True
    await site.fails("datastore 'store1' on 127.0.0.1")
    assert "is full; remove backups, and run a garbage collection" in site.log.text
    site.server.is_full = False
    for request in ("POST /fixed_chunk", "GET /chunk"):
        site.server.before = at(request, hang_up)
        await site.fails("the connection to the backup server 127.0.0.1")
    await site.save()
    assert "INFO: scsi0: 2 of 2 chunks have changed" in site.log.lines
    site.server.before = at("GET /chunk", hang_up)
    with pytest.raises(BackupError, match="check that the server is on"):
        await site.restore(first.volid, original)
    await site.assert_no_vm()


@pytest.mark.parametrize("fault", ["silence", "stop"])
async def test_a_backup_ends_if_the_server_falls_silent_or_the_task_is_stopped(site, monkeypatch, fault):
    arrived, released = threading.Event(), threading.Event()
    site.server.before = at("POST /fixed_close", lambda: arrived.set() or released.wait(60))
    if fault == "silence":
        monkeypatch.setattr(settings, "ANSWER_DEADLINE_S", 4.0)
        await site.fails("failed (no answer in time)")
    else:
        task = asyncio.create_task(site.save())
        assert await asyncio.to_thread(arrived.wait, 60)
        assert await site.volumes() == [], "the server lists a running backup"
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
    released.set()
    await asyncio.sleep(1 - time.time() % 1)
    assert [await site.save()] == await site.volumes()


async def test_a_damaged_chunk_fails_backups_and_restores_until_it_is_sent_again(site):
    site.write_while_off(data := random.Random(3).randbytes(12 * MIB))
    await site.node.manager.start(100)
    first = await site.save()
    site.server.damage(chunk := data[8 * MIB :])  # the second backup checks this unchanged chunk
    await site.fails("can't read the chunk at 8 MiB of 'drive-scsi1'")
    with pytest.raises(BackupError, match="does not match its digest; run a verification"):
        await site.restore(first.volid, site.disks)
    await site.assert_no_vm()

    site.server.privileges.remove("Datastore.Prune")
    with pytest.raises(BackupError):
        await site.save()
    assert "has failed its check, but stays on the server" in site.log.text
    assert (await site.volumes())[-1].verification.state == "failed"
    site.server.chunk(hashlib.sha256(chunk).hexdigest()).unlink()  # as the server's verification does
    await site.save()
    await site.restore(first.volid, site.disks)


async def test_damage_that_the_server_finds_in_an_older_backup_makes_the_next_one_send_all_data(site):
    await site.node.manager.start(100)
    older = site.server.plant(("site/a", "vm", "100", 1773435604), {"qemu-server.conf": ""})
    older.verified = "failed"
    await site.save()
    older.verified_at = site.newest[3]
    site.server.chunk(hashlib.sha256(site.disks["scsi0"][: 4 * MIB]).hexdigest()).unlink()
    await site.save()
    assert site.count("POST /fixed_chunk") == 4
    await site.save()
    assert "backup is incremental" in site.log.text, "the same finding counts only once"


async def test_a_live_restore_that_meets_a_damaged_chunk_keeps_its_vm_locked(site):
    backup = await site.save()
    site.server.damage(site.disks["scsi1"][4 * MIB :])
    with pytest.raises(BackupError, match=r"the chunk at 4 MiB of 'drive-scsi1'.*the VM is switched off"):
        await site.restore(backup.volid, site.disks, live=True)
    manager = site.node.manager
    assert manager.running(site.spare) is None and manager.registry.lock(site.spare) == "create"


async def test_a_restore_test_keeps_its_result_on_the_server(site, monkeypatch):
    monkeypatch.setattr(boot, "READ_DEADLINE_S", 0.1)
    await site.use_key(KEY)
    volume = VolumeId.parse((await site.save(**{"notes-template": "mine"})).volid)
    tests, kind = site.node.services.get(RestoreTests), site.node.storages.get("pbs")
    prepared = await tests.prepare(await kind.snapshot_of(volume))
    with pytest.raises(BackupError, match="it probably found no operating system"):
        await tests.run(prepared, volume, who="root@pam", log=site.log)
    backup = await kind.details((await site.volumes())[0])
    assert backup.notes == "mine" and "no operating system" in backup.verification.text


async def test_without_the_right_to_prune_the_new_backup_stays(site):
    await site.save()
    site.server.privileges.remove("Datastore.Prune")
    with pytest.raises(BackupError):
        await site.save(**KEEP_ONE)
    assert "the new backup is good, but the older ones were not pruned" in site.log.text
    assert "give it the privilege Datastore.Prune on /datastore/store1/site/a" in site.log.text
    assert len(await site.volumes()) == 2 and site.news.good == [100, 100]


async def test_a_backup_waits_for_a_lock_and_is_good_even_without_notes_and_protection(site, monkeypatch):
    def refuse(request):
        if request in failures:
            raise Failure(failures[request] if request == "PUT /notes" else failures.pop(request))

    monkeypatch.setattr(connection, "LOCK_WAIT_S", 0)
    locked, options = "unable to acquire lock on snapshot", {"notes-template": "mine", "protected": True}
    failures, site.server.before = {"PUT /protected": locked, "PUT /notes": "not implemented"}, refuse
    backup = await site.save(**options)
    assert (backup.protected, backup.notes, site.news.good) == (True, None, [100])
    assert "the backup is good, but has no notes: " in site.log.text
    monkeypatch.setattr(targets, "ANNOTATE_WAIT_S", 0)
    failures = {"PUT /protected": locked}
    backup = await site.save(**options)
    assert (backup.protected, backup.notes) == (False, "mine")
    assert "the backup is good, but not protected, so a retention may remove it" in site.log.text


async def test_encrypted_backups_on_a_storage_without_a_key_are_a_problem(site):
    async def codes():
        return [problem.code for problem in await find_problems("backup-keys", site.node.storages, "n1")]

    assert await codes() == []
    await site.use_key(KEY)
    await site.save()
    assert await codes() == []
    await site.use_key(b"")
    assert await codes() == ["backup-key-missing"]


async def test_a_slow_server_holds_up_no_backup_of_another_vm_to_another_storage(site, monkeypatch):
    monkeypatch.setattr(turns, "PASS_AFTER_S", 0)
    await site.world.shared.write("nodes/n1/qemu-server/200.conf", "memory: 32\n")
    arrived, released = threading.Event(), threading.Event()
    site.server.before = at("GET /snapshots", lambda: arrived.set() or released.wait(60))
    slow = asyncio.create_task(site.back_up(storage="pbs"))
    assert await asyncio.to_thread(arrived.wait, 60)
    same_vm = asyncio.create_task(site.back_up(100))
    await site.back_up(200)
    assert site.news.good == [200]
    released.set()
    await asyncio.gather(slow, same_vm)


async def test_backups_and_restores_work_with_the_http_servers_of_go(site):
    site.write_while_off(random.Random(4).randbytes(40 * MIB))
    await site.use_key(KEY)
    with go_front(site.server) as port:
        change = {"port": str(port)}
        await site.node.storages.change(lambda config: config.update("pbs", change), who="root@pam")
        await site.node.manager.start(100)
        first = await site.save(**{"notes-template": "größer & more", "protected": True})
        assert (first.notes, first.protected) == ("größer & more", True)
        await site.write("scsi1", 5 * MIB, 1024, 7)
        second = await site.save()
        assert "backup is incremental" in site.log.text
        await site.restore(second.volid, site.disks)
        await site.restore(second.volid, site.disks, live=True)
        site.server.is_full = True
        await site.write("scsi1", 0, 20 * MIB, 8)
        await site.fails("is full")


async def test_a_backup_from_the_future_and_a_refusal_are_explained(site):
    def refuse():
        raise Failure(json.dumps({"message": f"backup owner check failed ({SECRET})"}))

    site.server.before = at("GET /backup", refuse)
    await site.fails("says: backup owner check failed (***); on the backup server, change the owner")
    site.server.plant(("site/a", "vm", "100", int(time.time()) + 3600), {"qemu-server.conf": ""})
    await site.fails("is from the future")
