"""Tests importing a VMX file with its disks from a folder, and the later move to virtio."""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from imports_world import World
from sample_appliance import write_ova
from sample_vmware import (
    MAC,
    MIB,
    WINDOWS,
    descriptor,
    drive,
    files_of,
    vmx_text,
    write_disk,
    write_snapshot,
    write_vm,
)

from kvorum.api.declaration import Identity
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.operations.leftovers import Leftovers
from kvorum.guests.operations.vm.methods import configuration, imports
from kvorum.guests.vm.vmware import transfer
from kvorum.storage.errors import NoSpace
from kvorum.storage.images import operations
from kvorum.storage.methods import appliance

SOURCE = "local:import/my web/web.vmx"


@pytest.fixture
async def world(tmp_path: Path) -> World:
    return await World(tmp_path).setup()


@pytest.fixture
def vmx(tmp_path: Path) -> Path:
    return tmp_path / "local/import/my web/web.vmx"


class Parts:
    """Makes transfers copy 2 MiB at a time, and calls ``before`` with each part's offset in MiB."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.offsets: list[int] = []
        self.before: Callable[[int], object] = lambda offset: None
        real = operations.convert_range

        async def convert(*arguments: Any, **options: Any) -> None:
            self.before(arguments[4].start // MIB)
            await real(*arguments, **options)
            self.offsets.append(arguments[4].start // MIB)

        patch.setattr(operations, "convert_range", convert)
        for name in ("FIRST_PART_BYTES", "MIN_PART_BYTES", "MAX_PART_BYTES"):
            patch.setattr(transfer, name, 2 * MIB)

    async def stop_at(self, offset: int, world: World) -> None:
        task = asyncio.create_task(world.run(SOURCE, format="qcow2"))
        self.before = lambda at: at == offset and task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        self.before = lambda at: None


@pytest.fixture
def parts(monkeypatch: pytest.MonkeyPatch) -> Parts:
    return Parts(monkeypatch)


async def test_a_vm_is_imported_to_the_mapped_storages_and_bridges(world: World, vmx: Path) -> None:
    second_card = {
        "ethernet1.present": "TRUE",
        "ethernet1.networkName": "a,b",
        "ethernet1.startConnected": "FALSE",
    }
    first = write_vm(vmx, {**drive("scsi0:1", "data.vmdk"), **second_card})
    second, before = write_disk(vmx.parent, "data", seed=2), files_of(vmx.parent)
    assert [volume.volid for volume in await world.node.storages.content("local")] == [SOURCE]
    await world.run(SOURCE, dryrun=True)
    assert "scsihw: pvscsi" in world.log.lines and world.is_empty
    maps = {"storage-map": "scsi0:1=other", "format-map": "other=qcow2", "bridge-map": "a%2Cb=vmbr1:20"}
    await world.run(SOURCE, cores=1, **maps)
    settings = world.settings()
    assert (world.content("scsi0"), world.content("scsi1")) == (first, second)
    assert world.image("scsi0").suffix == ".raw"
    assert settings["scsi1"].startswith("other:100/vm-100-disk-0.qcow2") and settings["cores"] == "1"
    assert settings["net0"] == f"vmxnet3={MAC},bridge=vmbr0" and "lock" not in settings
    assert settings["net1"].endswith(",bridge=vmbr1,link_down=1,tag=20")
    assert world.image("scsi0").stat().st_blocks * 512 < 3 * MIB
    assert world.log.fractions == sorted(world.log.fractions) and world.log.fractions[-1] == 1
    assert files_of(vmx.parent) == before and await world.interrupted() == []
    await world.run(vmx, 101, unique=True)
    assert MAC not in world.settings(101)["net0"] and world.settings(101)["smbios1"] != settings["smbios1"]


def test_a_node_with_0_6_may_call_the_source_manifest() -> None:
    values = {"node": "n1", "vmid": 100, "manifest": SOURCE, "storage": "local"}
    assert imports.ImportParameters.model_validate(values).source == SOURCE


@pytest.mark.parametrize(
    "format", ["monolithicSparse", "twoGbMaxExtentSparse", "twoGbMaxExtentFlat", "streamOptimized"]
)
async def test_workstations_disks_are_read(world: World, vmx: Path, format: str) -> None:
    content = write_vm(vmx, drive("scsi0:0", "büro.vmdk"))
    convert = ["qemu-img", "convert", "-f", "raw", "-O", "vmdk", "-o", f"subformat={format}"]
    subprocess.run([*convert, "disk-flat.vmdk", "büro.vmdk"], cwd=vmx.parent, check=True)
    await world.run(SOURCE)
    assert world.content() == content


@pytest.mark.parametrize(("rest", "is_read"), [('"', True), ('47"', True), ('RW 8 FLAT other"', False)])
async def test_only_the_remnant_of_a_longer_descriptor_is_ignored(
    world: World, vmx: Path, rest: str, is_read: bool
) -> None:
    content = write_vm(vmx, drive("scsi0:0", "disk.vmdk"))
    with vmx.with_name("disk.vmdk").open("a") as file:
        file.write(f'\nddb.toolsVersion = "2147483647"\n{rest}\n')
    if is_read:
        await world.run(SOURCE)
        assert world.content() == content
    else:
        with pytest.raises(KvorumError, match="has a line that Kvorum can't read"):
            await world.run(SOURCE)


@pytest.mark.parametrize("format", ["VMFSSPARSE", "SESPARSE"])
async def test_the_current_state_of_a_vm_with_snapshots_is_imported(
    world: World, vmx: Path, format: str
) -> None:
    content = write_snapshot(vmx.parent, write_vm(vmx, drive("scsi0:0", "disk-000001.vmdk")), format)
    assert "snapshots" in [finding["type"] for finding in (await world.plan(SOURCE))["findings"]]
    await world.run(SOURCE)
    assert world.content() == content


def _descriptor(*arguments: str, **options: str) -> Callable[[Path], object]:
    return lambda vmx: vmx.with_name("disk.vmdk").write_text(descriptor(*arguments, **options))


def _link(name: str) -> Callable[[Path], object]:
    def move_out(vmx: Path) -> None:
        vmx.with_name(name).symlink_to(vmx.with_name(name).rename(vmx.parent.parent / name))

    return move_out


def _pipe(vmx: Path) -> None:
    vmx.with_name("disk-flat.vmdk").unlink()
    os.mkfifo(vmx.with_name("disk-flat.vmdk"))


def _sparse_without_size(vmx: Path) -> None:
    vmx.with_name("s.vmdk").write_bytes(b"KDMV".ljust(1024, b"\0"))
    _descriptor('RW 8 SPARSE "s.vmdk"')(vmx)


def _half_a_sparse_file(vmx: Path) -> None:
    convert = ["qemu-img", "convert", "-f", "raw", "-O", "vmdk", "disk-flat.vmdk", "disk.vmdk"]
    subprocess.run(convert, cwd=vmx.parent, check=True)
    os.truncate(vmx.with_name("disk.vmdk"), MIB)


FLAT, OUTSIDE = 'RW 16384 VMFS "disk-flat.vmdk"', "outside the VM's folder"
BAD: dict[str, tuple[Callable[[Path], object], str]] = {
    "disk above": (lambda vmx: vmx.write_text(vmx_text(drive("scsi0:0", "../x.vmdk"))), OUTSIDE),
    "disk above, Windows": (lambda vmx: vmx.write_text(vmx_text(drive("scsi0:0", "..\\x.vmdk"))), OUTSIDE),
    "ARM": (lambda vmx: vmx.write_text(vmx_text({"guestOS": "arm-windows11-64"})), "is for ARM"),
    "extent above": (_descriptor('RW 8 FLAT "../x" 0'), OUTSIDE),
    "parent above": (_descriptor(FLAT, parent="../x.vmdk"), OUTSIDE),
    "linked VMX": (_link("web.vmx"), "link that leads out"),
    "linked descriptor": (_link("disk.vmdk"), "link that leads out"),
    "linked extent": (_link("disk-flat.vmdk"), "link that leads out"),
    "linked folder": (
        lambda vmx: vmx.parent.symlink_to(vmx.parent.rename(vmx.parents[3] / "x")),
        "out of its storage",
    ),
    "pipe": (_pipe, "not a regular file"),
    "sparse file with its own extents": (_sparse_without_size, "does not have the size"),
    "own parent": (_descriptor(FLAT, parent="disk.vmdk"), "or is its own"),
    "changed parent": (_descriptor(FLAT, parent="disk.vmdk", parent_cid="1"), "no longer fit"),
    "short extent": (lambda vmx: os.truncate(vmx.with_name("disk-flat.vmdk"), MIB), "has only 1048576 of"),
    "short sparse file": (_half_a_sparse_file, "incomplete or damaged"),
    "missing extent": (lambda vmx: vmx.with_name("disk-flat.vmdk").unlink(), "does not exist"),
    "unknown extent": (_descriptor(f"{FLAT}\nRW 8 ZERO"), "can't read"),
    "extent as disk": (
        lambda vmx: vmx.write_text(vmx_text(drive("scsi0:0", "disk-flat.vmdk"))),
        "not a VMDK descriptor",
    ),
    "encrypted": (_descriptor(f'{FLAT}\nencryptionKeys="vmware:key/list"'), "scsi0:0 is encrypted"),
    "vSAN": (_descriptor('RW 8 VMFS "vsan://52a1/ce84"'), "on vSAN or vVols"),
    "vVol": (_descriptor('RW 8 VMFS "vvol://52a1/rfc4122.ce84"'), "on vSAN or vVols"),
    "mapped device": (_descriptor('RW 8 VMFSRDM "disk-rdm.vmdk"'), "scsi0:0 is a device of the host"),
}


@pytest.mark.parametrize("name", BAD)
async def test_a_bad_source_creates_nothing(world: World, vmx: Path, name: str) -> None:
    write_vm(vmx)
    BAD[name][0](vmx)
    with pytest.raises(KvorumError, match=BAD[name][1]):
        await world.run(SOURCE)
    assert world.is_empty


async def test_a_dry_run_logs_no_password(world: World, vmx: Path) -> None:
    write_vm(vmx)
    await world.run(SOURCE, dryrun=True, cipassword="s3cret")
    assert "cipassword: *" in world.log.text and "s3cret" not in world.log.text


async def test_a_name_may_have_any_kind_of_blank(world: World, vmx: Path) -> None:
    write_vm(path := vmx.with_name("会計\u3000100%\xa0a.vmx"))
    assert (await world.plan(path))["disks"]
    with pytest.raises(ParameterError):
        await world.plan(vmx.with_name("a\nb.vmx"))


async def test_a_target_without_direct_io_is_written_in_order(
    world: World, vmx: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By default, qemu-img skips all flushes. A power cut could then damage an image that is continued."""
    commands, real = [], operations._copy

    async def copy(arguments: list[str], *rest: Any) -> None:
        commands.append(" ".join(arguments))
        await real(arguments, *rest)

    monkeypatch.setattr(operations, "supports_direct_io", lambda path, format: False)
    monkeypatch.setattr(operations, "_copy", copy)
    content = write_vm(vmx)
    await world.run(SOURCE, format="qcow2")
    assert "-t writeback" in commands[0] and world.content() == content


async def test_a_bad_request_creates_nothing(world: World, vmx: Path) -> None:
    write_vm(vmx)
    for options, message in (
        ({"storage-map": "ds9=other"}, "has no 'ds9'; it has: 'local', 'scsi0:0'"),
        ({"format-map": "local=vhd"}, "'vhd' is no format"),
        ({"format-map": "nas=raw"}, "has no 'nas'; it has: 'local'"),
        ({"bridge-map": "DMZ"}, "NAME=VALUE"),
        ({"bridge": "vmbr0:9999"}, "tag=9999"),
        ({"scsi0": "local:1"}, "an imported disk gets this place"),
    ):
        with pytest.raises(ParameterError) as refusal:
            await world.run(SOURCE, **options)
        assert message in str(refusal.value.errors)
    values = {"node": "n1", "vmid": 100, "source": str(vmx), "storage": "local"}
    with pytest.raises(PermissionDenied, match="only root"):
        user = replace(world.context, identity=Identity("anna@pve"))
        await imports.import_vm(user, imports.ImportParameters.model_validate(values))
    assert world.is_empty


async def test_a_stopped_import_leaves_no_vm_and_continues_after_a_restart(
    world: World, vmx: Path, parts: Parts
) -> None:
    content = write_vm(vmx, every=1)
    await parts.stop_at(4, world)
    world.node.rebuild()
    await world.node.services.get(Leftovers).clean(world.log)
    assert world.node.manager.registry.vmids() == []
    assert [(each["source"], each["done"]) for each in await world.interrupted()] == [(SOURCE, 4 * MIB)]
    await world.run(SOURCE, 105, format="qcow2")
    assert parts.offsets == [0, 2, 4, 6] and world.content(vmid=105) == content
    assert world.images() == ["vm-105-disk-0.qcow2"] and await world.interrupted() == []


async def test_a_source_that_has_changed_since_the_stop_is_copied_anew(
    world: World, vmx: Path, parts: Parts
) -> None:
    write_vm(vmx, every=1)
    await parts.stop_at(4, world)
    content = write_disk(vmx.parent, seed=2)
    await world.run(SOURCE, format="qcow2")
    assert world.content() == content and world.images() == ["vm-100-disk-0.qcow2"]


async def test_a_source_that_changes_during_the_import_leaves_nothing(
    world: World, vmx: Path, parts: Parts
) -> None:
    write_vm(vmx)

    def change(offset: int) -> None:
        if offset == 6:
            with vmx.with_name("disk-flat.vmdk").open("r+b") as file:
                file.write(b"new")

    parts.before = change
    with pytest.raises(KvorumError, match="changed during the import"):
        await world.run(SOURCE)
    assert world.is_empty


async def test_a_stopped_import_can_be_discarded(world: World, vmx: Path, parts: Parts) -> None:
    write_vm(vmx)
    await parts.stop_at(2, world)
    (leftover,) = await world.node.services.get(Leftovers).find()
    assert f"qm imports discard '{SOURCE}'" in leftover.why
    work = await imports.discard(world.context, imports.SourceParameters(node="n1", source=SOURCE))
    await work.run(world.log)
    assert world.is_empty


async def test_no_vm_gets_an_incomplete_copy(world: World, vmx: Path, parts: Parts) -> None:
    """The VM could write to it, and the import would later continue with those changes."""
    write_vm(vmx)
    await parts.stop_at(2, world)
    (volume,) = (await world.interrupted())[0]["volumes"]
    for disk in (volume, f"local:0,import-from={volume}"):
        values = {"node": "n1", "vmid": 100, "scsi0": disk}
        with pytest.raises(ParameterError) as refusal:
            await configuration.create(world.context, configuration.CreateParameters.model_validate(values))
        assert "is an incomplete copy" in str(refusal.value.errors)


async def test_a_full_target_is_emptied_again(world: World, vmx: Path) -> None:
    if os.geteuid():
        pytest.skip("only root can mount a small file system")
    write_vm(vmx, every=1)
    (world.root / "other").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3m", "full", world.root / "other"], check=True)
    try:
        with pytest.raises(NoSpace, match=r"is full|not enough space"):
            await world.run(SOURCE, storage="other")
        assert world.is_empty
    finally:
        subprocess.run(["umount", world.root / "other"], check=True)


async def test_a_client_creates_the_vm_from_the_metadata(world: World, vmx: Path) -> None:
    content = write_vm(vmx)
    found = await appliance.metadata(
        world.context, appliance.MetadataParameters(node="n1", storage="local", volume=SOURCE)
    )
    assert found["net"] == {"net0": {"model": "vmxnet3", "macaddr": MAC}}
    disks = {key: f"other:0,import-from={volume}" for key, volume in found["disks"].items()}
    values = {"node": "n1", "vmid": 100, **found["create-args"], **disks}
    work = await configuration.create(world.context, configuration.CreateParameters.model_validate(values))
    await work.run(world.log)
    assert world.content() == content


async def test_the_command_still_imports_an_ova(world: World) -> None:
    write_ova(world.root / "x.ova")
    await world.run(world.root / "x.ova", format="qcow2")
    assert world.settings()["sata0"].startswith("local:100/vm-100-disk-0.qcow2")


async def test_windows_moves_to_virtio_in_two_steps_and_back(world: World, vmx: Path) -> None:
    async def step(name: str, **more: str) -> dict[str, str]:
        values = {"node": "n1", "vmid": 100, "step": name, **more}
        await imports.move_to_virtio(world.context, imports.VirtioParameters.model_validate(values))
        return world.settings()

    content = write_vm(vmx, {**WINDOWS, "firmware": "efi", "uefi.secureBoot.enabled": "TRUE"})
    await world.run(SOURCE)
    first, images = world.settings(), world.images()
    assert (first["bios"], first["boot"], first["net0"]) == (
        "ovmf",
        "order=sata0",
        f"e1000e={MAC},bridge=vmbr0",
    )
    assert "pre-enrolled-keys=1" in first["efidisk0"]
    with pytest.raises(KvorumError, match="would not boot without the driver"):
        await step("switch")
    (world.root / "local/template/iso/virtio.iso").write_bytes(bytes(2048))
    prepared = await step("prepare", iso="local:iso/virtio.iso")
    assert prepared == await step("prepare", iso="local:iso/virtio.iso")
    assert prepared.keys() - first.keys() == {"scsi30", "ide0"} and prepared["boot"] == "order=sata0"
    fast = await step("switch")
    assert (fast["boot"], fast["net0"]) == ("order=scsi0", f"virtio={MAC},bridge=vmbr0")
    assert fast.keys() ^ first.keys() == {"sata0", "scsi0", "ide0"}
    assert world.content("scsi0") == content and world.images() == images
    assert await step("undo") == {**first, "ide0": prepared["ide0"]}


async def test_an_imported_windows_gets_a_machine_version(world: World, vmx: Path) -> None:
    write_vm(vmx, {"guestOS": "windows9-64"})
    await world.run(SOURCE)
    assert world.settings()["machine"].startswith("pc-i440fx-")
