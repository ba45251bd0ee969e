"""Tests that restoring another server's backup is atomic and loses none of the user's data."""

from __future__ import annotations

import asyncio
import contextlib
import re
import shutil
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from built import Nobody, add_participant
from guests_world import MemoryStore
from images_world import ImagesWorld, config_path, copy_of, fails_at, image_io, moments_of, opened
from sample_archives import write_archive
from skips import needs_qemu
from stand_ins import Everything
from tenants import Rights

from kvorum.api.access import read_users
from kvorum.api.declaration import Context, Identity, Work
from kvorum.backup.errors import BackupError
from kvorum.backup.restore.plan import NodeResources, plan_of
from kvorum.backup.restore.remote import RemoteArchives
from kvorum.backup.restore.requests import RestoreWork
from kvorum.backup.restore.restore import Restores
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.guests.operations.vm.methods.configuration import create
from kvorum.guests.operations.vm.methods.settings import CreateParameters
from kvorum.guests.operations.volumes.unfinished import VolumeOperation
from kvorum.storage.images import operations

NO_OTHER_NODES = RemoteArchives(Nobody(), Path("/nonexistent"))

pytestmark = needs_qemu

MIB = 1 << 20
CONFIG = """\
#web server
#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:
#qmdump#map:virtio1:drive-virtio1:local-lvm:qcow2:
boot: order=scsi0
cores: 2
ide2: none,media=cdrom
lock: backup
memory: 64
name: web01
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
parent: before
scsi0: local-lvm:vm-104-disk-0,discard=on,size=1M
scsi1: local-lvm:vm-104-disk-1,backup=0,size=32G
sata3: iso-store:iso/setup.iso,media=cdrom
virtio1: local-lvm:vm-104-disk-2.qcow2,size=2M
unused0: local-lvm:vm-104-disk-9

[before]
cores: 1
"""
DISKS = {"drive-scsi0": b"\1" * 65536 + bytes(MIB - 65536), "drive-virtio1": bytes(MIB) + b"\2" * MIB}


class World(ImagesWorld):
    """A node with a backup of VM 104. VM 100 exists only if a test creates it."""

    async def setup(self, *, guest: bool = False) -> None:
        await self.configure({})
        write_archive(self.root / "web.vma.zst", CONFIG, DISKS, "[OPTIONS]\nenable: 1\n")
        if guest:
            local = self.node.storages.get("local")
            lines = []
            for number, key in enumerate(("scsi0", "scsi5")):
                volume = await local.allocate(100, MIB, "raw")
                image_io(local.path(volume), "raw", f"write -P {7 + number} 0 64k")
                lines.append(f"{key}: {volume},size=1M\n")
            await self.store.write(config_path(100), f"memory: 32\n{''.join(lines)}")

    @property
    def restores(self) -> Restores:
        return self.node.services.get(Restores)

    async def restore(self, **options: Any) -> None:
        restore_options = RestoreOptions(100, "", **{"storage": "other", **options})
        prepared = await self.restores.prepare(restore_options, str(self.root / "web.vma.zst"))
        await self.restores.restore(prepared, who="root@pam", log=self.log)

    def read(self, key: str, pattern: int, at: str = "0", size: str = "64k") -> None:
        """Checks that a range of one of VM 100's disks is filled with this byte."""
        volume = self.config().disks[key].volume
        assert volume is not None
        kind = self.node.storages.of(volume)
        image_io(kind.path(volume), kind.format(volume), f"read -P {pattern} {at} {size}")

    def assert_sound(self) -> None:
        """Check that VM 100 is absent, unchanged or fully restored.

        Also check that no orphaned image and no record in the intent log is left.
        """
        referenced = set()
        for vmid in self.texts:
            config = self.config(vmid)
            assert config.lock is None
            restored = config.name == "web01"
            self.read("scsi0", 1 if restored else 7)
            if restored:
                self.read("virtio1", 2, "1M", "1M")
            for disk in (*config.disks.values(), *config.unused.values()):
                if disk.volume is not None:
                    referenced.add(self.node.storages.of(disk.volume).path(disk.volume))
        assert {path for path in self.root.glob("*/images/*/*") if path.is_file()} == referenced
        self.assert_nothing_noted()


async def test_the_disk_map_is_found_after_the_settings_as_in_a_real_backup(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup()
    config = "#note\nscsi0: local-lvm:vm-100-disk-0,size=1M\n#qmdump#map:scsi0:drive-scsi0:local:qcow2:\n"
    write_archive(world.root / "web.vma.zst", config, {"drive-scsi0": DISKS["drive-scsi0"]})
    await world.restore(storage="")
    assert world.config().disks["scsi0"].file == "local:100/vm-100-disk-0.qcow2"
    assert world.config().document.description == "note\n"
    assert world.config().text("machine.layout") == "pve"


MAP, DRIVE = "#qmdump#map:scsi0:drive-scsi0:local:raw:\n", "scsi0: local:100/vm-100-disk-0.raw\n"


@pytest.mark.parametrize(
    ("text", "layout"),
    [
        pytest.param(f"#note\n{DRIVE}{MAP}", "pve", id="Proxmox VE"),
        pytest.param(DRIVE, "pve", id="another program"),
        pytest.param(f"#note\n{MAP}{DRIVE}", None, id="Kvorum"),
        pytest.param(f"{MAP}machine.layout: pve\n{DRIVE}", "pve", id="Kvorum, moved in"),
        pytest.param("memory: 32\n", None, id="no disk"),
    ],
)
def test_only_a_foreign_backup_gets_another_layout(text: str, layout: str | None) -> None:
    disks, here = {"drive-scsi0": MIB} if DRIVE in text else {}, NodeResources(bool, bool)
    assert plan_of(100, {"qemu-server.conf": text}, disks, here).settings.get("machine.layout") == layout


async def test_a_backup_of_another_server_becomes_a_guest_here(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup()
    await world.restore()
    world.assert_sound()
    config = world.config()
    assert " ".join(sorted(config.settings)) == "boot cores ide2 memory name net0 sata3 scsi0 virtio1"
    assert config.document.description == "web server\n" and not config.document.sections
    assert config.disks["scsi0"].options == {"discard": "on", "size": "1M"}
    assert config.disks["virtio1"].file.endswith(".qcow2")
    assert config.nics["net0"].mac == "BC:24:11:00:00:01"
    assert (file := world.store.read("firewall/100.fw")) is not None and "enable: 1" in file.text
    assert (
        "scsi1: 'local-lvm:vm-104-disk-1' is not in the backup (it is excluded by backup=0)" in world.log.text
    )
    assert "sata3: the storage of 'iso-store:iso/setup.iso' does not exist here" in world.log.text
    assert "new volume ID is 'other:100/vm-100-disk-0.raw'" in world.log.lines
    assert f"total bytes read {3 * MIB}, sparse bytes {2 * MIB - 65536} (64.6%)" in world.log.lines


async def test_target_storages_are_checked_before_anything_is_written(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup()
    with pytest.raises(ParameterError, match=r"scsi0: .*local-lvm.*; virtio1: .*with --storage"):
        await world.restore(storage="")
    assert world.texts == {}


async def test_nics_get_new_mac_addresses_on_request(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup()
    await world.restore(unique=True, changes={"name": "copy", "memory": "128"})
    config = world.config()
    assert config.nics["net0"].mac not in ("BC:24:11:00:00:01", "") and config.nics["net0"].bridge == "vmbr0"
    assert (config.name, config.memory_mib) == ("copy", 128)


def test_a_unique_restore_gets_a_new_smbios_uuid() -> None:
    smbios = "uuid=11111111-2222-4333-8444-555555555555,serial=abc"
    same, new = (
        plan_of(
            101, {"qemu-server.conf": f"smbios1: {smbios}\n"}, {}, NodeResources(bool, bool), unique=unique
        ).settings["smbios1"]
        for unique in (False, True)
    )
    assert same == smbios != new and re.fullmatch("uuid=[0-9a-f-]{36},serial=abc", new)


async def test_a_guest_is_overwritten_only_by_force_and_keeps_parts_missing_in_the_backup(
    tmp_path: Path,
) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    with pytest.raises(GuestError, match=r"VM 100 already exists on node 'n1'.*--force"):
        await world.restore()
    old_volume = world.config().disks["scsi5"].file
    await world.restore(force=True)
    world.assert_sound()
    assert [disk.file for disk in world.config().unused.values()] == [old_volume]
    await world.store.write(config_path(100), "protection: 1\n" + world.texts[100])
    with pytest.raises(GuestError, match="protection"):
        await world.restore(force=True)


@pytest.mark.parametrize(
    "line", ["virtio1: {},backup=0", "virtio2: {},backup=0", "unused4: {}", "\n[PENDING]\nvirtio1: {}"]
)
async def test_an_overwritten_guest_keeps_a_volume_that_backups_leave_out(tmp_path: Path, line: str) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    system, data = world.config().disks.values()
    await world.store.write(config_path(100), f"scsi0: {system}\n{line.format(data.file)}\n")
    await world.restore(force=True)
    world.assert_sound()
    assert [disk.file for disk in world.config().unused.values()] == [data.file]
    assert f"keeps '{data.file}' as unused0" in world.log.text


@pytest.mark.parametrize("old", ["", "[RULES]\n"])
@pytest.mark.parametrize("saved", ["", "[OPTIONS]\n"])
async def test_an_overwritten_guest_has_the_firewall_rules_of_the_backup(
    tmp_path: Path, old: str, saved: str
) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    (world.root / "web.vma.zst").unlink()
    write_archive(world.root / "web.vma.zst", CONFIG, DISKS, saved)
    if old:
        await world.store.write("firewall/100.fw", old)
    await world.restore(force=True)
    file = world.store.read("firewall/100.fw")
    assert (file.text if file else None) == (saved or None)


WRITES: tuple[tuple[Any, str], ...] = (
    (VolumeOperation, "write"), (MemoryStore, "transact"), (operations, "create"),
)  # fmt: skip


@pytest.mark.parametrize("guest", [False, True])
async def test_whenever_the_daemon_dies_the_guest_is_the_old_or_the_new_one(
    tmp_path: Path, guest: bool
) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=guest)
    before = world.texts
    moments = await moments_of(world, WRITES, lambda world: world.restore(force=guest), tmp_path)
    after = world.texts
    assert len(moments) >= 8
    ends = set()
    for moment in moments:
        restarted = await opened(World, moment.at, moment.texts)
        await restarted.next_daemon()
        restarted.assert_sound()
        assert restarted.texts in (before, after), moment.when
        ends.add(restarted.texts == after)
    assert ends == {False, True}


@pytest.mark.parametrize("error", [GuestError("no"), asyncio.CancelledError()])
async def test_a_restore_that_fails_leaves_nothing(tmp_path: Path, error: BaseException) -> None:
    prepared = World(tmp_path / "prepared")
    await prepared.setup(guest=True)
    for failing_write in (1, 3, 5):
        world = await copy_of(prepared, tmp_path / f"{failing_write}")
        with contextlib.suppress(KvorumError, asyncio.CancelledError):
            await fails_at(world, WRITES, lambda world: world.restore(force=True), failing_write, error)
        await world.next_daemon()
        world.assert_sound()


async def test_new_disks_do_not_get_the_names_of_lost_ones(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=False)
    await world.restore()
    lost = {*world.root.rglob("vm-100-disk-*")}
    assert lost
    for file in lost:
        file.unlink()
    with pytest.MonkeyPatch.context() as patch, pytest.raises(BackupError, match="cut off"):
        patch.setattr(
            "kvorum.backup.restore.restore.client.extract", AsyncMock(side_effect=BackupError("cut off"))
        )
        await world.restore(force=True)
    assert not [*world.root.rglob("vm-100-disk-*")], "the VM could start from a half-written disk"
    await world.restore(force=True)
    assert not any(file.exists() for file in lost)


async def test_a_damaged_archive_is_reported_and_the_guest_stays(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    path, before = world.root / "web.vma.zst", world.texts
    path.write_bytes(path.read_bytes()[:-9])
    with pytest.raises(BackupError, match=r"web.vma.zst' is incomplete"):
        await world.restore(force=True)
    assert world.texts == before
    world.assert_sound()
    path.write_text("no archive\n")
    with pytest.raises(BackupError, match="is not a VMA archive"):
        await world.restore(force=True)


NEEDED = {
    ("/vms/100", "VM.Allocate"),
    ("/vms/104", "VM.Backup"),
    ("/sdn/zones/localnetwork/vmbr0", "SDN.Use"),
    ("/storage/local", "Datastore.AllocateSpace"),
    ("/storage/other", "Datastore.AllocateSpace"),
}


@pytest.mark.parametrize("missing", [None, *sorted(NEEDED)])
async def test_a_restore_needs_the_rights_of_its_settings_and_of_the_backup(
    tmp_path: Path, missing: tuple[str, str] | None
) -> None:
    world = World(tmp_path / "world")
    await world.setup()
    name = "vzdump-qemu-104-2026_03_13-21_00_04.vma.zst"
    text = (world.store.read("storage.cfg") or pytest.fail("gone")).text
    await world.store.write("storage.cfg", text.replace("images", "images,backup"))
    await world.store.write(config_path(104), "name: web01\n")
    (world.root / "vz/dump").mkdir()
    (world.root / "web.vma.zst").rename(world.root / "vz/dump" / name)
    services = world.node.services
    ctx = Context(
        world.node.store,
        services,
        Identity("owner@pve"),
        Rights({right for right in NEEDED if right != missing}),
    )
    options = RestoreOptions(100, f"local:backup/{name}", storage="other")
    work = RestoreWork(world.restores, NO_OTHER_NODES).work(ctx, options)
    if missing:
        with pytest.raises(PermissionDenied, match=", ".join(missing)):
            await work
    else:
        await (await work).run(world.log)
        world.assert_sound()
    with pytest.raises(PermissionDenied):
        await RestoreWork(world.restores, NO_OTHER_NODES).work(ctx, RestoreOptions(101, "/etc/passwd"))


async def test_a_guest_is_created_from_a_backup_with_the_callers_settings(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup()
    services = world.node.services
    ctx = Context(world.node.store, services, Identity("root@pam"), Everything())
    params = {"node": "n1", "vmid": 100, "archive": str(world.root / "web.vma.zst"), "storage": "other"}
    with pytest.raises(ParameterError, match="the disks come from the backup"):
        await create(ctx, CreateParameters.model_validate({**params, "scsi3": "other:1"}))
    work = await create(ctx, CreateParameters.model_validate({**params, "memory": "96", "unique": "1"}))
    assert (work.type, work.id) == ("qmrestore", "100")
    await work.run(world.log)
    world.assert_sound()
    assert world.config().memory_mib == 96


async def overwrite(
    world: World, rights: set[tuple[str, str]], ha: Participant | None = None, **options: Any
) -> Work:
    """Request a restore that overwrites VM 100. The user may read the backup, and also has ``rights``."""
    name = "vzdump-qemu-100-2026_03_13-21_00_04.vma.zst"
    text = (world.store.read("storage.cfg") or pytest.fail("gone")).text
    if "backup" not in text:
        await world.store.write("storage.cfg", text.replace("images", "images,backup"))
    (world.root / "vz/dump").mkdir(exist_ok=True)
    shutil.copy(world.root / "web.vma.zst", world.root / "vz/dump" / name)
    services = world.node.services
    if ha is not None:
        add_participant(services, ha)
    granted = NEEDED - {("/vms/100", "VM.Allocate")} | {("/storage/local", "Datastore.Allocate")} | rights
    ctx = Context(world.node.store, services, Identity("owner@pve"), Rights(granted))
    restore_options = RestoreOptions(100, f"local:backup/{name}", storage="other", force=True, **options)
    return await RestoreWork(world.restores, NO_OTHER_NODES).work(ctx, restore_options)


async def test_the_right_on_a_pool_does_not_overwrite_a_guest_outside_of_it(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    await world.store.write("user.cfg", "pool:mine::::\n")
    on_pool = ("/pool/mine", "VM.Allocate")
    with pytest.raises(PermissionDenied, match=r"/vms/100, VM.Allocate"):
        await overwrite(world, {on_pool}, pool="mine")
    await overwrite(world, {on_pool, ("/vms/100", "VM.Allocate")}, pool="mine")


async def test_the_right_to_back_up_does_not_change_settings(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    operator, changes = ("/vms/100", "VM.Backup"), {"memory": "65536"}
    with pytest.raises(PermissionDenied, match=r"/vms/100, VM.Config.Memory"):
        await overwrite(world, {operator}, changes=changes)
    await overwrite(world, {operator})
    await overwrite(world, {operator, ("/vms/100", "VM.Config.Memory")}, changes=changes)
    await overwrite(world, {operator, ("/vms/100", "VM.Allocate")}, changes=changes)


async def test_an_overwritten_guest_may_already_be_in_its_pool(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    await world.store.write("user.cfg", "pool:web::100::\n")
    await world.restore(force=True, pool="web")
    assert world.config().name == "web01" and read_users(world.store).pools["web"].vms == {100}


async def test_force_does_not_overwrite_a_guest_that_was_created_after_the_check(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup()
    await world.store.write("user.cfg", "pool:mine::::\n")
    work = await overwrite(world, {("/pool/mine", "VM.Allocate")}, pool="mine")
    await world.store.write(config_path(100), "name: theirs\n")
    with pytest.raises(GuestError, match="VM 100 already exists"):
        await work.run(world.log)
    assert world.config().name == "theirs"


async def test_the_right_to_back_up_does_not_start_the_guest(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    operator = ("/vms/100", "VM.Backup")
    with pytest.raises(PermissionDenied, match=r"/vms/100, VM.PowerMgmt"):
        await overwrite(world, {operator}, start=True)
    await overwrite(world, {operator, ("/vms/100", "VM.PowerMgmt")}, start=True)
    await overwrite(world, {operator, ("/vms/100", "VM.Allocate")}, start=True)


async def test_a_guest_of_another_pool_is_refused_before_it_is_overwritten(tmp_path: Path) -> None:
    world = World(tmp_path / "world")
    await world.setup(guest=True)
    await world.store.write("user.cfg", "pool:web::100::\npool:mine::::\n")
    before = world.texts
    with pytest.raises(KvorumError, match="pool 'web'"):
        await world.restore(force=True, pool="mine")
    assert world.texts == before


@pytest.mark.parametrize("managed", [False, True])
async def test_an_overwritten_guest_is_started_by_ha_if_ha_manages_it(
    tmp_path: Path, managed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, started = World(tmp_path / "world"), []
    await world.setup(guest=True)

    class ManagingHa(Participant):
        def take_over(self, operation: Operation) -> Work | None:
            async def ask(log: object) -> None:
                started.append((operation.vmid, operation.who))

            return Work("hastart", "100", ask) if managed and operation.kind is Kind.START else None

    async def start(vmid: int, **_: object) -> None:
        started.append((vmid, "directly"))

    monkeypatch.setattr(world.node.manager, "start", start)
    work = await overwrite(world, {("/vms/100", "VM.Allocate")}, ManagingHa(), start=True)
    await work.run(world.log)
    assert started == [(100, "owner@pve" if managed else "directly")]
