"""Tests how VMware's files lead to each other: single descriptors, and paths to other folders."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest
from imports_world import World
from sample_vmware import descriptor, drive, write_disk, write_snapshot, write_vm

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.guests.operations.vm.methods import configuration, disks


@pytest.fixture
async def world(tmp_path: Path) -> World:
    return await World(tmp_path).setup()


@pytest.fixture
def vmx(tmp_path: Path) -> Path:
    return tmp_path / "local/import/web/web.vmx"


async def create(world: World, vmid: int = 100, **settings: str) -> None:
    values = {"node": "n1", "vmid": vmid, **settings}
    work = await configuration.create(world.context, configuration.CreateParameters.model_validate(values))
    await work.run(world.log)


async def import_disk(world: World, source: object) -> None:
    values = {"node": "n1", "vmid": 100, "source": str(source), "storage": "other", "target-disk": "scsi0"}
    work = await disks.import_disk(world.context, disks.ImportParameters.model_validate(values))
    await work.run(world.log)


def edit(file: Path, old: str, new: str) -> None:
    file.write_text(file.read_text().replace(old, new))


@pytest.mark.parametrize(
    "format", ["flat", "SESPARSE", "twoGbMaxExtentSparse", "twoGbMaxExtentFlat", "Workstation's snapshot"]
)
async def test_a_descriptor_is_imported_with_its_files(world: World, vmx: Path, format: str) -> None:
    content, name = write_vm(vmx), "new.vmdk"
    if format == "flat":
        name = "disk.vmdk"
    elif format == "SESPARSE":
        content, name = write_snapshot(vmx.parent, content, format), "disk-000001.vmdk"
    elif format.startswith("two"):
        convert = ["qemu-img", "convert", "-f", "raw", "-O", "vmdk", "-o", f"subformat={format}"]
        subprocess.run([*convert, "disk-flat.vmdk", name], cwd=vmx.parent, check=True)
    else:
        overlay = ["qemu-img", "create", "-q", "-f", "vmdk", "-b", "disk.vmdk", "-F", "vmdk", name]
        subprocess.run(overlay, cwd=vmx.parent, check=True)
    await create(world)
    await import_disk(world, vmx.with_name(name))
    assert world.content() == content and world.log.fractions[-1] == 1


@pytest.mark.parametrize("place", ["old/a, b/web.vmx", "local/import/web.vmx", "local/import/a, b/web.vmx"])
async def test_the_settings_of_a_dry_run_create_the_vm(world: World, place: str) -> None:
    content = write_vm(world.root / place, {"firmware": "efi"})
    source = place.replace("/", ":", 1) if place.startswith("local") else world.root / place
    await world.run(source, dryrun=True, format="raw")
    lines = filter(None, (re.fullmatch(r"([a-z]+\d*): (.+)", line) for line in world.log.lines))
    await create(world, **{line[1]: line[2] for line in lines if "has no bridge" not in line[2]})
    assert world.content("sata0") == content and world.image("sata0").suffix == ".raw"


@pytest.mark.parametrize(
    "name", ["key", "keys/a.vmdk", "../a.vmdk", "{root}/a.vmdk", "link.vmdk", "key.vmdk", "down.vmdk"]
)
async def test_a_single_descriptor_reads_only_images_beside_it(world: World, name: str) -> None:
    folder = world.root / "local/import"
    (folder / "keys").mkdir(parents=True)
    for file in (folder / "key", folder / "keys/a.vmdk", folder.parent / "a.vmdk"):
        file.write_bytes(bytes(4096))
    for link, target in {"link.vmdk": "../a.vmdk", "key.vmdk": "key", "down.vmdk": "keys/a.vmdk"}.items():
        (folder / link).symlink_to(target)
    (folder / "d.vmdk").write_text(descriptor(f'RW 8 FLAT "{name.format(root=folder.parent)}" 0'))
    for source in (folder / "d.vmdk", "local:import/d.vmdk"):
        with pytest.raises(ParameterError) as refusal:
            await create(world, scsi0=f"other:0,import-from={source}")
        assert re.search("beside its descriptor|outside the VM's|leads out", str(refusal.value.errors))
    assert world.is_empty


async def test_a_descriptor_among_a_guests_disks_is_not_followed(world: World) -> None:
    (folder := world.root / "local/images/200").mkdir(parents=True)
    write_disk(folder, "vm-200-disk-0")
    with pytest.raises(ParameterError) as refusal:
        await create(world, scsi0="other:0,import-from=local:200/vm-200-disk-0.vmdk")
    assert "another file" in str(refusal.value.errors)


@pytest.mark.parametrize(
    "folder",
    [
        "/vmfs/volumes/5669422e-699d77db/web/", "D:\\Virtual Machines\\web\\", "\\\\nas\\vms\\web\\",
        "/Users/anna/Virtual Machines.localized/web.vmwarevm/", "../web/",
    ],
)  # fmt: skip
async def test_a_full_path_leads_to_the_file_in_the_folder(world: World, vmx: Path, folder: str) -> None:
    base = write_vm(vmx, drive("scsi0:0", f"{folder}disk-000001.vmdk"))
    content = write_snapshot(vmx.parent, base, "SESPARSE")
    edit(vmx.with_name("disk-000001.vmdk"), '"disk.vmdk"', f'"{folder}disk.vmdk"')
    findings = (await world.plan(vmx))["findings"]
    guessed = [each["value"] for each in findings if each["type"] == "file-in-folder"]
    assert guessed == [f"{folder}disk-000001.vmdk", f"{folder}disk.vmdk"]
    await world.run(vmx)
    assert world.content() == content and f"For {folder}disk.vmdk, the file" in world.log.text


async def test_a_single_disk_says_which_parent_it_takes(world: World, vmx: Path) -> None:
    content = write_snapshot(vmx.parent, write_vm(vmx), "VMFSSPARSE")
    edit(snapshot := vmx.with_name("disk-000001.vmdk"), '"disk.vmdk"', '"/vmfs/volumes/a/web/disk.vmdk"')
    await create(world, scsi0=f"other:0,import-from={snapshot}")
    assert world.content() == content and "For /vmfs/volumes/a/web/disk.vmdk, the file" in world.log.text


@pytest.mark.parametrize("other", [{"seed": 2}, {"mib": 4}], ids=["CID", "size"])
async def test_another_disk_with_the_parents_name_is_refused(
    world: World, vmx: Path, other: dict[str, int]
) -> None:
    write_snapshot(vmx.parent, write_vm(vmx, drive("scsi0:0", "disk-000001.vmdk")), "SESPARSE")
    edit(vmx.with_name("disk-000001.vmdk"), '"disk.vmdk"', '"/vmfs/volumes/a/template/disk.vmdk"')
    write_disk(vmx.parent, **other)
    with pytest.raises(KvorumError, match="is another disk"):
        await world.run(vmx)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("disk.vmdk", "/vmfs/volumes/b/web/disk.vmdk"),
        ("/vmfs/volumes/b/web/disk.vmdk", "disk.vmdk"),
        ("/vmfs/volumes/a/web/disk.vmdk", "/vmfs/volumes/b/web/disk.vmdk"),
        ("disk-000001.vmdk", "/vmfs/volumes/b/web/disk.vmdk"),
        ("disk.vmdk", "/vmfs/volumes/b/web/disk-000001.vmdk"),
    ],
)
async def test_one_file_never_stands_for_two_disks(world: World, vmx: Path, first: str, second: str) -> None:
    base = write_vm(vmx, {**drive("scsi0:0", first), **drive("scsi0:1", second)})
    write_snapshot(vmx.parent, base, "SESPARSE")
    with pytest.raises(KvorumError, match=r"two files called 'disk\.vmdk'"):
        await world.run(vmx)


async def test_the_second_disk_of_a_name_may_be_in_a_subfolder(world: World, vmx: Path) -> None:
    first = write_vm(vmx, drive("scsi0:1", "/vmfs/volumes/b/web/disk.vmdk"))
    (vmx.parent / "web").mkdir()
    second = write_disk(vmx.parent / "web", seed=2)
    await world.run(vmx)
    assert (world.content("scsi0"), world.content("scsi1")) == (first, second)


async def test_a_descriptor_is_read_in_vmwares_encoding(world: World, vmx: Path) -> None:
    vmx.parent.mkdir(parents=True)
    content, file = write_disk(vmx.parent, "서버"), vmx.with_name("서버.vmdk")
    file.write_bytes(file.read_text().replace("UTF-8", "windows-949-2000").encode("cp949"))
    await create(world, scsi0=f"other:0,import-from={file}")
    assert world.content() == content
