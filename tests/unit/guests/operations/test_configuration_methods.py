"""Tests changes of a configuration: the request, its effect on unused volumes, and refusals."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest
from built import add_participant
from guests_world import MemoryStore
from method_world import World
from skips import needs_qemu

from kvorum.core.errors import Conflict, ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import is_disk_key, kept_volumes, reattached_unused_keys
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.vm_config import VmConfig, options
from kvorum.guests.operations.parameters import emptied, settings_of
from kvorum.guests.operations.vm.methods import configuration, disks, reading
from kvorum.guests.operations.vm.methods.configuration import CONFIG_OWN, ConfigParameters
from kvorum.guests.operations.volumes.creation import with_generated_values
from kvorum.guests.operations.volumes.preconditions import check_drives
from kvorum.replication.jobs.requirements import Requirements

CONFIG = VmConfig.parse(
    100, "scsi0: local:100/a.qcow2,size=1G\nunused0: local:100/b.qcow2\nunused1: local:100/c.qcow2\n"
)


def test_a_volume_that_becomes_a_drive_is_unused_no_longer() -> None:
    assert reattached_unused_keys(CONFIG.settings, {"virtio0": "local:100/b.qcow2,size=2G"}) == {"unused0"}
    assert reattached_unused_keys(CONFIG.settings, {"name": "web"}) == frozenset()


def test_a_detached_drive_is_kept_as_unused() -> None:
    assert kept_volumes(CONFIG.settings, frozenset({"scsi0"}), {}) == {"unused2": "local:100/a.qcow2"}


def test_a_drive_that_moves_to_another_bus_is_not_unused() -> None:
    assert kept_volumes(CONFIG.settings, frozenset({"scsi0"}), {"virtio0": "local:100/a.qcow2"}) == {}


def test_cdrom_is_an_alias_for_ide2() -> None:
    assert with_generated_values(100, {"cdrom": "none"}) == {"ide2": "none,media=cdrom"}
    assert with_generated_values(100, {"cdrom": "local:iso/a.iso"}) == {"ide2": "local:iso/a.iso,media=cdrom"}
    with pytest.raises(ParameterError, match="leave one out"):
        with_generated_values(100, {"cdrom": "none", "ide2": "none,media=cdrom"})


def parameters_with(**settings: object) -> ConfigParameters:
    return ConfigParameters(node="n1", vmid=100, **settings)


@pytest.mark.parametrize(
    ("key", "typed", "stored"),
    [
        ("onboot", "true", "1"), ("onboot", True, "1"), ("cores", 4, "4"), ("tags", "b,a", "a;b"),
        ("ide2", "file=local:cloudinit,media=cdrom,", "local:cloudinit,media=cdrom"),
        ("agent", "enabled=yes,,type=virtio", "enabled=1,type=virtio"),
        ("ciuser", "max.muster", "max.muster"),
        ("description", "first\n\tsecond", "first\n\tsecond"), ("arch", "aarch64", "aarch64"),
        ("nameserver", "192.0.2.1,2001:db8::1", "192.0.2.1 2001:db8::1"),
    ],
)  # fmt: skip
def test_a_request_is_stored_in_its_canonical_spelling(key: str, typed: object, stored: str) -> None:
    assert settings_of(parameters_with(**{key: typed}), CONFIG_OWN) == {key: stored}


@pytest.mark.parametrize("key", sorted(set(options.SCHEMA.names()) - {"cdrom"}))
@pytest.mark.parametrize("value", ["", " "])
def test_a_setting_without_a_value_goes_and_a_drive_refers_to_delete(key: str, value: str) -> None:
    request = parameters_with(**{key.replace("-", "_"): value})
    if key == "description" and value:
        return
    assert settings_of(request, CONFIG_OWN) == {}
    if is_disk_key(key):
        with pytest.raises(ParameterError, match=f"delete={key}"):
            emptied(request, CONFIG_OWN)
    else:
        assert emptied(request, CONFIG_OWN) == {key}


def test_ssh_keys_that_are_not_encoded_are_a_mistake_of_the_caller() -> None:
    with pytest.raises(ParameterError, match="write %0A instead"):
        settings_of(parameters_with(sshkeys="ssh-ed25519 AAAA a\nssh-ed25519 AAAA b"), CONFIG_OWN)


@pytest.mark.parametrize(
    "text", ["memory: 64\r\nname: a\r\n", "name:a\n\n\nmemory: 64", "#B\udcfcro\nboot: \n"]
)
async def test_a_concurrent_change_is_detected_by_the_files_version(text: str) -> None:
    store = MemoryStore("n1")
    registry = Registry(store)
    await store.write("nodes/n1/qemu-server/100.conf", text)
    first = registry.config(100)
    second = first.edit({"cores": "2"})
    await registry.replace(first, second, who="a")
    await registry.replace(second, second.edit({"cores": "3"}), who="a")
    assert registry.config(100).cores == 3
    for old in (first, second):
        with pytest.raises(Conflict, match="another user changed"):
            await registry.replace(old, old.edit({"cores": "4"}), who="b")
    now = registry.config(100)
    await store.write("nodes/n1/qemu-server/100.conf", now.document.render())
    with pytest.raises(Conflict):
        await registry.replace(now, now.edit({"cores": "4"}), who="b")


@needs_qemu
async def test_a_missing_cd_is_refused_at_once(tmp_path: Path) -> None:
    world = World(tmp_path)
    await world.setup()
    image = tmp_path / "vz/template/iso/a.iso"
    image.parent.mkdir(parents=True)
    image.write_bytes(bytes(2048))
    await check_drives(
        world.node.storages, {"ide2": "local:iso/a.iso,media=cdrom", "ide0": "none,media=cdrom"}
    )
    with pytest.raises(ParameterError) as refused:
        await check_drives(world.node.storages, {"ide2": "local:iso/b.iso,media=cdrom"})
    assert "'local:iso/b.iso' does not exist" in refused.value.errors["ide2"]


class Unreplicable(Requirements):
    """Refuses every drive that takes part in replication."""

    def check_drives(self, vmid: int, drives: Mapping[str, str]) -> None:
        if refused := [key for key, text in drives.items() if Disk.parse(text).flag("replicate", True)]:
            raise ParameterError(dict.fromkeys(refused, f"VM {vmid} can't replicate it"))


@pytest.fixture
async def replicated(tmp_path: Path) -> World:
    world = World(tmp_path)
    await world.setup()
    for vmid, more in ((100, ",replicate=0"), (101, "")):
        volume = await world.node.storages.get("local").allocate(vmid, 1 << 20, "raw")
        await world.store.write(f"nodes/n1/qemu-server/{vmid}.conf", f"scsi0: {volume}{more}\n")
    add_participant(world.context.services, Unreplicable(world.node.store, world.node.storages))
    return world


@needs_qemu
async def test_a_disk_that_is_not_replicated_may_move_to_any_storage(replicated: World) -> None:
    await replicated.do(disks.move, {"disk": "scsi0", "storage": "local", "format": "qcow2", "delete": True})
    assert "vm-100-disk-0.raw" not in replicated.images


@pytest.mark.parametrize("operation", ["set", "import", "reassign"])
@needs_qemu
async def test_every_disk_that_joins_a_replication_is_checked(replicated: World, operation: str) -> None:
    image = replicated.root / "vz/images/101/vm-101-disk-0.raw"
    with pytest.raises(ParameterError, match="VM 100 can't replicate it"):
        if operation == "set":
            await replicated.do(configuration.update, {"scsi0": "local:100/vm-100-disk-0.raw"})
        elif operation == "import":
            params = {"source": str(image), "storage": "local", "format": "raw", "target-disk": "scsi1"}
            await replicated.do(disks.import_disk, {**params})
        else:
            move = {"node": "n1", "vmid": 101, "disk": "scsi0", "target-vmid": 100, "target-disk": "scsi1"}
            await disks.move(replicated.context, disks.MoveParameters.model_validate(move))


@pytest.mark.parametrize("key", ["scsi99", "scsi31", "ide4", "sata6", "virtio16", "scsi01"])
@needs_qemu
async def test_a_target_disk_that_no_vm_can_have_is_refused(replicated: World, key: str) -> None:
    image, before = replicated.root / "vz/images/101/vm-101-disk-0.raw", replicated.images
    params: dict[str, object] = {
        "source": str(image),
        "storage": "local",
        "format": "raw",
        "target-disk": key,
    }
    with pytest.raises(ParameterError, match=f"'{key}' is out of range"):
        await replicated.do(disks.import_disk, params)
    with pytest.raises(ParameterError, match=f"'{key}' is out of range"):
        await replicated.do(disks.move, {"disk": "scsi0", "target-vmid": 101, "target-disk": key})
    assert replicated.images == before


@pytest.mark.parametrize("operation", ["delete", "import", "move", "rollback"])
@needs_qemu
async def test_a_new_unused_disk_does_not_overwrite_an_invalid_line(tmp_path: Path, operation: str) -> None:
    world, invalid = World(tmp_path), "local:100/vm-100-disk-7.raw,colour=red"
    await world.setup()
    volume = await world.node.storages.get("local").allocate(100, 1 << 20, "raw")
    await world.store.write("nodes/n1/qemu-server/100.conf", f"scsi0: {volume}\nunused0: {invalid}\n")
    after = world.node.manager.registry.config(100)
    assert "unused0" in after.ignored
    if operation == "import":
        image = str(tmp_path / "vz/images/100/vm-100-disk-0.raw")
        await world.do(disks.import_disk, {"source": image, "storage": "local", "format": "raw"})
        after = world.node.manager.registry.config(100)
    elif operation == "delete":
        after = after.changed({}, frozenset({"scsi0"}))
    elif operation == "move":
        after = after.with_unused(after.disks["scsi0"])
    else:
        after = tree._with_unused(after, [Disk.parse("local:100/vm-100-disk-1.raw")])
    assert after.ignored == {"unused0": invalid} and list(after.unused) == ["unused1"]


@needs_qemu
async def test_a_reassigned_disk_does_not_overwrite_an_invalid_line(replicated: World) -> None:
    await replicated.store.write("nodes/n1/qemu-server/101.conf", "unused0: local:101/a.raw,colour=red\n")
    with pytest.raises(GuestError, match="VM 101 already has 'unused0'"):
        await replicated.do(disks.move, {"disk": "scsi0", "target-vmid": 101, "target-disk": "unused0"})


async def test_a_snapshot_is_shown_with_its_own_description_and_other_sections_are_none(
    tmp_path: Path,
) -> None:
    world = World(tmp_path)
    text = (
        "#now\n[PENDING]\ncores: 4\n[special:cloudinit]\nname: a\n[one]\n#then\ncores: 2\n[two]\ncores: 3\n"
    )
    await world.store.write("nodes/n1/qemu-server/100.conf", text)

    async def read_config(snapshot: str | None) -> object:
        params = reading.ReadParameters(node="n1", vmid=100, snapshot=snapshot)
        return (await reading.read(world.context, params)).get("description")

    assert [await read_config(name) for name in (None, "one", "two")] == ["now", "then", None]
    for name in ("PENDING", "special:cloudinit"):
        with pytest.raises(GuestError, match=f"snapshot '{name}' does not exist"):
            await read_config(name)
