"""Tests which volumes users may attach to a guest, and which files QEMU gets."""

from __future__ import annotations

import errno
import os
import tempfile
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from skips import needs_qemu
from tenants import MINE, Tenants

from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.config import Disk
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import descriptors
from kvorum.guests.qemu.disks import Drive, fd_set
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.vm.machine.drives import disk_device
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.model import Capabilities

_VM = "/nodes/{node}/qemu/{vmid}"


OWNER = {
    *((f"/vms/{MINE}", f"VM.{name}") for name in ("Config.Disk", "Config.CDROM", "Clone", "Allocate")),
    ("/storage/local", "Datastore.AllocateSpace"),
    ("/vms/101", "VM.Allocate"),
}


@pytest.fixture
async def tenants(tmp_path: Path) -> Tenants:
    world = Tenants(tmp_path)
    await world.setup()
    return world


@pytest.mark.parametrize(
    ("setting", "needs"),
    [
        ({"scsi1": "local:200/vm-200-disk-0.raw"}, ("/vms/200", "VM.Config.Disk")),
        ({"ide2": "local:200/vm-200-disk-0.raw,media=cdrom"}, ("/vms/200", "VM.Config.Disk")),
        ({"scsi1": "local:9/vm-9-pvc-1.raw"}, ("/vms/9", "VM.Config.Disk")),
        ({"scsi1": "local:300/base-300-disk-0.raw"}, ("/vms/300", "VM.Config.Disk")),
        ({"scsi1": "local:0,import-from=local:200/vm-200-disk-0.raw"}, ("/vms/200", "VM.Clone")),
        ({"scsi1": "local:300/base-300-disk-0.raw/100/vm-100-disk-9.qcow2"}, ("/vms/300", "VM.Clone")),
    ],
)
@pytest.mark.parametrize("verb", ["PUT config", "POST create"])
async def test_another_guests_volume_needs_a_right_on_it_or_on_the_whole_storage(
    tenants: Tenants, verb: str, setting: dict[str, object], needs: tuple[str, str]
) -> None:
    name, more = (f"PUT {_VM}/config", {}) if verb == "PUT config" else ("POST /nodes/{node}/qemu", {})
    if verb == "POST create":
        more = {"vmid": 101}
    before = tenants.settings(MINE)
    with pytest.raises(PermissionDenied, match=needs[0]):
        await tenants.call(name, OWNER, **more, **setting)
    assert tenants.settings(MINE) == before
    on_all_vms = {("/vms", needs[1])} if needs[0] == "/vms/9" else set()  # no VM has this id
    for right in (needs, ("/storage/local", "Datastore.Allocate")):
        try:
            await tenants.call(name, {*OWNER, *on_all_vms, right}, **more, **setting)
        except PermissionDenied as error:
            pytest.fail(f"{right} does not suffice: {error}")
        except KvorumError:
            pass  # there is no such volume


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("local:snippets/hook.sh", "a snippet"),
        ("local:snippets/hook.sh,media=cdrom", "a snippet"),
        ("local:backup/vzdump-qemu-200.vma.zst", "a backup"),
        ("local:iso/debian.iso", "add media=cdrom"),
        ("local:import/disk.qcow2", "import-from"),
        ("local:0,import-from=local:snippets/user.yaml", "snippets"),
        ("local:0,import-from=local:backup/vzdump-qemu-200.vma.zst", "backup"),
    ],
)
async def test_only_images_can_be_attached_as_disks(tenants: Tenants, value: str, message: str) -> None:
    with pytest.raises(ParameterError, match=message):
        await tenants.call(
            f"PUT {_VM}/config", {*OWNER, ("/storage/local", "Datastore.Allocate")}, scsi1=value
        )


@pytest.mark.parametrize("targetstorage", ["fast", "local:fast", "local:local,fast"])
async def test_a_migration_to_another_storage_needs_the_right_to_use_it(
    tenants: Tenants, targetstorage: str
) -> None:
    add_second_node(tenants)
    params = {"target": "n2", "targetstorage": targetstorage}
    with pytest.raises(PermissionDenied, match=r"/storage/fast, Datastore\.AllocateSpace"):
        await tenants.call(f"POST {_VM}/migrate", OWNER, **params)
    await tenants.call(f"POST {_VM}/migrate", {("/storage/fast", "Datastore.AllocateSpace")}, **params)


@pytest.mark.parametrize("targetstorage", [None, "1", "local:local"])
async def test_a_migration_that_keeps_the_storages_needs_no_right_on_them(
    tenants: Tenants, targetstorage: str | None
) -> None:
    add_second_node(tenants)
    await tenants.call(f"POST {_VM}/migrate", set(), target="n2", targetstorage=targetstorage)


def add_second_node(tenants: Tenants) -> None:
    membership = tenants.store.membership
    second = msgspec.structs.replace(membership.members[0], name="n2")
    tenants.store.set_membership(msgspec.structs.replace(membership, members=(*membership.members, second)))


@needs_qemu
async def test_own_and_already_attached_volumes_need_no_further_right(tenants: Tenants) -> None:
    await tenants.call(f"PUT {_VM}/config", OWNER, scsi0="local:100/vm-100-disk-0.raw,cache=unsafe")
    image = tenants.root / "vz/template/iso/debian.iso"
    with pytest.raises(ParameterError, match=r"'local:iso/debian\.iso' does not exist"):
        await tenants.call(f"PUT {_VM}/config", OWNER, ide2="local:iso/debian.iso,media=cdrom")
    image.parent.mkdir(parents=True, exist_ok=True)
    image.write_bytes(bytes(2048))
    await tenants.call(f"PUT {_VM}/config", OWNER, ide2="local:iso/debian.iso,media=cdrom")
    shared = "scsi0: local:100/vm-100-disk-0.raw\nscsi1: local:200/vm-200-disk-0.raw,size=12K\n"
    await tenants.store.write("nodes/n1/qemu-server/100.conf", shared)
    await tenants.call(f"PUT {_VM}/config", OWNER, scsi1="local:200/vm-200-disk-0.raw,size=12K,backup=0")
    assert "backup=0" in tenants.settings(MINE)["scsi1"]


async def test_a_volume_that_was_only_read_is_not_written_without_a_right(tenants: Tenants) -> None:
    text = "ide2: local:200/vm-200-disk-0.raw,media=cdrom\n"
    await tenants.store.write("nodes/n1/qemu-server/100.conf", text)
    with pytest.raises(PermissionDenied):
        await tenants.call(f"PUT {_VM}/config", OWNER, scsi1="local:200/vm-200-disk-0.raw")


@needs_qemu
async def test_a_foreign_disk_is_neither_resized_nor_cloned_without_a_right(tenants: Tenants) -> None:
    text = "scsi1: local:200/vm-200-disk-0.raw,size=12K\n"
    await tenants.store.write("nodes/n1/qemu-server/100.conf", text)
    with pytest.raises(PermissionDenied, match="belongs to VM 200"):
        await tenants.call(f"PUT {_VM}/resize", OWNER, disk="scsi1", size="+1M")
    with pytest.raises(PermissionDenied, match=r"/vms/200, VM.Clone"):
        await tenants.call(f"POST {_VM}/clone", OWNER, newid=101)
    await tenants.call(f"POST {_VM}/clone", {*OWNER, ("/vms/200", "VM.Clone")}, newid=101)


def test_only_a_guests_own_volume_is_given_to_its_qemu(tmp_path: Path) -> None:
    file, resources = tmp_path / "a", PlainHostResources()
    file.touch()
    file.chmod(0o644)
    for name in ("local:200/vm-200-disk-0.raw", "local:snippets/a", "local:iso/a.iso", "local:backup/a"):
        volume = Disk(name, {}).volume
        assert volume is not None
        with pytest.raises(GuestError, match="does not belong to VM 100"):
            resources.chown_volume_to_guest(100, volume, file)
    assert file.stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("local:snippets/hook.sh", "is a snippet"),
        ("local:backup/a.vma", "is a backup"),
        ("local:iso/a.iso", "media=cdrom"),
    ],
)
async def test_a_start_refuses_a_volume_of_the_wrong_content_type(
    tenants: Tenants, value: str, message: str
) -> None:
    with pytest.raises(GuestError, match=message):
        await tenants.node.manager.starter.drive(100, "scsi1", Disk.parse(value))


async def test_a_foreign_file_is_passed_by_descriptor_and_keeps_its_mode(tenants: Tenants) -> None:
    iso = tenants.root / "vz/template/iso/a.iso"
    iso.parent.mkdir(parents=True)
    iso.write_bytes(b"iso")
    iso.chmod(0o640)
    starter = tenants.node.manager.starter
    for key, value, path, access in (
        ("ide2", "local:iso/a.iso,media=cdrom", iso, os.O_RDONLY),
        ("scsi1", "local:200/vm-200-disk-0.raw", tenants.root / "vz/images/200/vm-200-disk-0.raw", os.O_RDWR),
    ):
        mode = path.stat().st_mode
        disk = Disk.parse(value)
        drive = await starter.drive(100, key, disk)
        assert drive is not None and drive.pass_fd
        opened = {key: descriptors.open_one(100, key, disk, drive)}
        try:
            flags = Path(f"/proc/self/fdinfo/{opened[key]}").read_text()
            assert int(flags.split("flags:")[1].split()[0], 8) & os.O_ACCMODE == access
            assert path.stat().st_mode == mode
        finally:
            os.close(opened[key])
    own_drive = await starter.drive(100, "scsi0", Disk.parse("local:100/vm-100-disk-0.raw"))
    assert own_drive is not None and not own_drive.pass_fd


async def test_a_disk_on_a_storage_without_owners_is_handed_over(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(DirectoryStorage, "capabilities", Capabilities(False, ("raw",), owners=False))
    starter, disk = tenants.node.manager.starter, Disk.parse("local:100/vm-100-disk-0.raw")
    drive = await starter.drive(100, "scsi0", disk)
    assert drive is not None and drive.pass_fd
    with pytest.raises(GuestError, match="move it to another type of storage: qm disk move 100 tpmstate0"):
        await starter.drive(100, "tpmstate0", disk)


def test_a_server_that_refuses_to_give_a_file_away_is_named_with_the_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(path: Path, mode: int) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(Path, "chmod", refuse)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    with pytest.raises(GuestError, match="not permitted; an NFS server must export it with no_root_squash"):
        PlainHostResources().chown_to_guest(100, tmp_path / "disk")


def test_a_file_that_can_not_be_opened_is_named(tmp_path: Path) -> None:
    with pytest.raises(GuestError, match=r"ide2: '.*/none' can't be opened: No such file"):
        descriptors.open_one(
            100, "ide2", Disk("none", {}), Drive(str(tmp_path / "none"), "raw", pass_fd=True)
        )


def test_a_file_that_qemu_cannot_access_is_reported_with_its_mode_and_the_remedy() -> None:
    uid, owner = 0x70000064, os.getuid()
    with tempfile.TemporaryDirectory() as temporary:  # other users can't enter pytest's directories
        folder, file = Path(temporary), Path(temporary, "disk.raw")
        file.touch(mode=0o600)
        folder.chmod(0o700)
        assert descriptors.permission_hint(file, uid) == (
            f"uid {uid} may not enter '{folder}' (mode 0700, owner {owner}); run: chmod o+x '{folder}'"
        )
        folder.chmod(0o755)
        assert descriptors.permission_hint(file, uid) == (
            f"uid {uid} may not read '{file}' (mode 0600, owner {owner}); "
            f"if it is no disk and has no secrets, run: chmod o+r '{file}'"
        )
        assert descriptors.with_permission_hint(f"Could not open '{file}': Permission denied", None).endswith(
            "denied"
        )
        file.chmod(0o644)
        assert descriptors.permission_hint(file, uid) == ""


def test_fd_sets_are_one_for_each_drive() -> None:
    keys = [f"{bus}{n}" for bus, n in (("ide", 0), ("ide", 3), ("sata", 5), ("scsi", 30), ("virtio", 15))]
    keys += ["efidisk0", "tpmstate0", "unused0", "unused255"]
    assert len({fd_set(key) for key in keys}) == len(keys) and min(map(fd_set, keys)) >= 1000


async def test_a_user_lists_and_creates_only_volumes_of_own_guests(tenants: Tenants) -> None:
    content = "/nodes/{node}/storage/{storage}/content"
    (tenants.root / "vz/template/iso").mkdir(parents=True)
    (tenants.root / "vz/template/iso/a.iso").write_bytes(b"iso")
    audit = {("/vms/100", "VM.Audit"), ("/storage/local", "Datastore.Audit")}
    listed = await tenants.call(f"GET {content}", audit, storage="local", vmid=None)
    assert isinstance(listed, list)
    assert {volume.volid for volume in listed} == {"local:100/vm-100-disk-0.raw", "local:iso/a.iso"}
    usage = await tenants.call("GET /kvorum/nodes/{node}/storage/{storage}/usage", audit, storage="local")
    assert isinstance(usage, dict) and [row["vmid"] for row in usage["guests"]] == [100]
    storage_rights = {("/storage/local", "Datastore.Allocate")}
    all_volumes = await tenants.call(f"GET {content}", storage_rights, storage="local", vmid=None)
    assert isinstance(all_volumes, list) and len(all_volumes) == 4
    with pytest.raises(PermissionDenied, match=r"/vms/200, VM.Config.Disk"):
        await tenants.call(
            f"POST {content}", OWNER, storage="local", vmid=200, filename="vm-200-x.raw", size="1M"
        )


@pytest.mark.parametrize(
    ("name", "params"),
    [
        (f"PUT {_VM}/resize", {"disk": "scsi0", "size": "+1M"}),
        (f"PUT {_VM}/config", {"vmstatestorage": "local"}),
        (f"POST {_VM}/clone", {"newid": 101, "vmid": 102}),
    ],
)
@needs_qemu
async def test_space_on_a_storage_is_only_taken_with_the_right_to_it(
    tenants: Tenants, name: str, params: dict[str, object]
) -> None:
    text = "ide2: local:102/vm-102-cloudinit.qcow2,media=cdrom\n"
    await tenants.store.write("nodes/n1/qemu-server/102.conf", text)
    rights = {*OWNER, (f"/vms/{MINE}", "VM.Config.Options"), ("/vms/102", "VM.Clone")}
    with pytest.raises(PermissionDenied, match=r"/storage/local, Datastore\.AllocateSpace"):
        await tenants.call(name, rights - {("/storage/local", "Datastore.AllocateSpace")}, **params)
    await tenants.call(name, rights, **params)


async def test_a_clone_into_a_missing_pool_is_refused_before_it_is_made(tenants: Tenants) -> None:
    with pytest.raises(ParameterError, match="pool 'nowhere' does not exist"):
        await tenants.call(f"POST {_VM}/clone", OWNER, newid=101, pool="nowhere")


@pytest.mark.parametrize(
    ("waits", "options", "expected"),
    [
        (True, "", []),
        (False, "", ["rerror=stop", "werror=stop"]),
        (False, ",werror=report", ["rerror=stop", "werror=report"]),
    ],
)
async def test_a_vm_pauses_if_an_outage_of_its_storage_makes_requests_fail(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch, waits: bool, options: str, expected: list[str]
) -> None:
    capabilities = replace(tenants.node.storages.get("local").capabilities, waits=waits)
    monkeypatch.setattr(DirectoryStorage, "capabilities", capabilities)
    config = VmConfig.parse(100, f"scsi1: local:200/vm-200-disk-0.raw{options}\n")
    drive = await tenants.node.manager.starter.drive(100, "scsi1", disk := config.disks["scsi1"])
    assert [
        each for each in disk_device(config, "scsi1", disk, drive).split(",") if "error=" in each
    ] == expected
