"""Tests reading the OVF descriptors of VMware, VirtualBox and others."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path

import pytest

from kvorum.guests.operations.vm.methods.appliance import appliance_settings
from kvorum.storage.errors import NotAnAppliance
from kvorum.storage.imports import ova, ovf
from kvorum.storage.imports.ovf import ApplianceDisk

_HEAD = """<?xml version="1.0" encoding="UTF-8"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
 xmlns:r="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData">"""
_DISK = "<Item><r:HostResource>ovf:/disk/d1</r:HostResource><r:InstanceID>9</r:InstanceID>" + (
    "<r:ResourceType>17</r:ResourceType></Item>"
)


def envelope(before: str = "", hardware: str = "", system: str = "") -> bytes:
    section = f"<VirtualHardwareSection>{hardware}</VirtualHardwareSection>"
    return f"{_HEAD}{before}<VirtualSystem ovf:id='a'>{section}{system}</VirtualSystem></Envelope>".encode()


def cpus(count: int, attributes: str = "") -> str:
    return (
        f"<Item {attributes}><r:InstanceID>1</r:InstanceID><r:ResourceType>3</r:ResourceType>"
        f"<r:VirtualQuantity>{count}</r:VirtualQuantity></Item>"
    )


def offered(*configurations: str) -> str:
    return f"<DeploymentOptionSection>{''.join(configurations)}</DeploymentOptionSection>"


SMALL, LARGE = "<Configuration ovf:id='small'/>", "<Configuration ovf:id='large'/>"
LARGE_BY_DEFAULT = "<Configuration ovf:id='large' ovf:default='true'/>"


@pytest.mark.parametrize(
    ("configurations", "items", "cores"),
    [
        ((SMALL, LARGE), (cpus(2, "ovf:configuration='small'"), cpus(24, "ovf:configuration='large'")), 2),
        (
            (SMALL, LARGE_BY_DEFAULT),
            (cpus(2, "ovf:configuration='small'"), cpus(24, "ovf:configuration='large'")),
            24,
        ),
        ((SMALL, LARGE), (cpus(8, "ovf:configuration='small large'"),), 8),
        ((SMALL, LARGE), (cpus(3, "ovf:configuration='small'"), cpus(4)), 3),
        ((SMALL, LARGE), (cpus(4), cpus(3, "ovf:configuration='small'")), 3),
        ((), (cpus(4), cpus(1, "ovf:bound='min'"), cpus(64, "ovf:bound='max'")), 4),
    ],
)
def test_one_configuration_s_hardware_counts(
    configurations: tuple[str, ...], items: tuple[str, ...], cores: int
) -> None:
    machine = ovf.parse(envelope(offered(*configurations), "".join(items)))
    assert machine.cores == cores
    assert len(machine.notes) == (len(configurations) > 1)
    assert all("configurations small, large" in note for note in machine.notes)


@pytest.mark.parametrize(("firmware", "uefi"), [("EFI", True), ("EFI64", True), ("BIOS", False), ("", False)])
def test_virtualbox_s_firmware_is_followed(firmware: str, uefi: bool) -> None:
    machine = '<v:Machine xmlns:v="http://www.virtualbox.org/ovf/machine">'
    system = f'{machine}<Firmware type="{firmware}"/></v:Machine>'
    assert ovf.parse(envelope(system=system)).uefi is uefi


@pytest.mark.parametrize(
    ("attributes", "capacity"),
    [
        ("ovf:capacity='25' ovf:capacityAllocationUnits='byte * 2^30'", 25 << 30),
        ("ovf:capacity='1073741824'", 1 << 30),
        ("ovf:capacity='25' ovf:capacityAllocationUnits='GigaBytes'", 25 << 30),
        ("ovf:capacity='2097152' ovf:capacityAllocationUnits='bytes*1024^1'", 2 << 30),
        ("ovf:capacity='${size}' ovf:capacityAllocationUnits='byte * 2^30'", 7 << 30),
    ],
)
def test_a_disk_without_a_file_begins_empty(attributes: str, capacity: int) -> None:
    before = f"<DiskSection><Disk ovf:diskId='d1' {attributes}/></DiskSection>"
    machine = ovf.parse(envelope(before, _DISK, "<Property ovf:key='size' ovf:value='7'/>"))
    assert machine.disks == (ApplianceDisk("scsi0", "", capacity),)
    settings = appliance_settings(machine, Path("/x/a.ovf"), "local", None)
    assert settings["scsi0"] == f"local:{capacity >> 30}"


@pytest.mark.parametrize(
    ("units", "quantity"),
    [
        *(
            ("byte * 2^20", 2048),
            ("bytes * 1024^2", 2048),
            ("byte", 2 << 30),
            ("byte * 2 ^ 30 ", 2),
            ("", 2048),
        ),
        *(("MegaBytes", 2048), ("KB", 2 << 20), ("GiB", 2), ("gigabyte", 2)),
    ],
)
def test_memory_is_counted_in_the_units_that_are_named(units: str, quantity: int) -> None:
    item = (
        f"<Item><r:AllocationUnits>{units}</r:AllocationUnits><r:InstanceID>1</r:InstanceID>"
        f"<r:ResourceType>4</r:ResourceType><r:VirtualQuantity>{quantity}</r:VirtualQuantity></Item>"
    )
    assert ovf.parse(envelope(hardware=item)).memory_mib == 2048


@pytest.mark.parametrize("declared", ["utf-8", "iso-8859-1", "windows-1252", "utf-16", ""])
@pytest.mark.parametrize("first", ["", "\r\n"])
def test_a_descriptor_is_read_in_its_encoding(declared: str, first: str) -> None:
    text = (
        disk_file("Büro.vmdk")
        .decode()
        .replace('encoding="UTF-8"', f'encoding="{declared}"' if declared else "")
    )
    machine = ovf.parse((first + text if declared != "utf-16" else text).encode(declared or "cp1252"))
    assert machine.disks[0].file == "Büro.vmdk"


@pytest.mark.parametrize(
    "attributes", ["", "ovf:capacity='${gone}'", "ovf:capacity='9' ovf:capacityAllocationUnits='foot'"]
)
def test_an_empty_disk_of_no_size_is_refused(attributes: str) -> None:
    before = f"<DiskSection><Disk ovf:diskId='d1' {attributes}/></DiskSection>"
    with pytest.raises(NotAnAppliance, match="invalid size"):
        ovf.parse(envelope(before, _DISK))


def disk_file(name: str, more: str = "") -> bytes:
    before = f"<References><File ovf:id='f1' ovf:href='{name}' {more}/></References>"
    return envelope(f"{before}<DiskSection><Disk ovf:diskId='d1' ovf:fileRef='f1'/></DiskSection>", _DISK)


@pytest.mark.parametrize(
    ("written", "file_name"),
    [
        ("Büro-disk1.vmdk", "Büro-disk1.vmdk"),
        ("Büro-disk1.vmdk", "Bu\u0308ro-disk1.vmdk"),
        ("{4a3f}.vmdk", "{4a3f}.vmdk"),
        ("my%20disk.vmdk", "my disk.vmdk"),
        ("100%25.vmdk", "100%25.vmdk"),
    ],
)
@pytest.mark.parametrize("packed", [False, True])
def test_a_disk_is_found_under_any_name_that_a_file_may_have(
    tmp_path: Path, written: str, file_name: str, packed: bool
) -> None:
    if packed:
        manifest = tmp_path / "a.ova"
        with tarfile.open(manifest, "w") as tar:
            for name, data in (("a.ovf", disk_file(written)), (file_name, b"disk")):
                info = tarfile.TarInfo(name)
                info.size = len(data)
                tar.addfile(info, io.BytesIO(data))
    else:
        manifest = tmp_path / "a.ovf"
        manifest.write_bytes(disk_file(written))
        (tmp_path / file_name).write_bytes(b"disk")
    machine = ova.read(manifest)
    assert machine.disks[0].file == file_name
    location = manifest if packed else tmp_path
    assert (
        appliance_settings(machine, manifest, "local", None)["scsi0"]
        == f"local:0,import-from={location}/{file_name}"
    )


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (disk_file("a.vmdk", "ovf:compression='gzip'"), "compressed with gzip; decompress it"),
        (disk_file("a.vmdk", "ovf:chunkSize='1000'"), "split into several files; join them"),
        (disk_file("a,b.vmdk"), "contains a comma; rename the file"),
    ],
)
def test_an_unsupported_appliance_is_refused_with_the_remedy(data: bytes, message: str) -> None:
    with pytest.raises(NotAnAppliance, match=message):
        ovf.parse(data)


def item(**settings: object) -> str:
    return f"<Item>{''.join(f'<r:{name}>{value}</r:{name}>' for name, value in settings.items())}</Item>"


def system(name: str) -> str:
    return f"<OperatingSystemSection ovf:id='1' {name}</OperatingSystemSection>"


@pytest.mark.parametrize(
    ("section", "ostype"),
    [
        (system("ovf:osType='windows2019srv_64Guest'><Info>x</Info>"), "win10"),
        (system("ovf:osType='windows9_64Guest'>"), "win10"),
        (system("ovf:osType='windows2019srvNext_64Guest'>"), "win11"),
        (system("ovf:osType='windows7Server64Guest'>"), "win7"),
        (system("ovf:osType='other4xLinux64Guest'>"), "l26"),
        (system("><Description>Debian_64</Description><OSType>Debian_64</OSType>"), "l26"),
        (system("><Description>Microsoft Windows Server 2022 (64-bit)</Description>"), "win11"),
        (system("><Description>FreeBSD</Description>"), ""),
        ("", ""),
    ],
)
def test_the_operating_system_is_followed(section: str, ostype: str) -> None:
    assert ovf.settings(ovf.parse(envelope(system=section))).get("ostype", "") == ostype


@pytest.mark.parametrize("name", ["ovf:osType='arm-ubuntu-64'>", "><OSType>Debian12_arm64</OSType>"])
def test_a_system_for_arm_is_refused(name: str) -> None:
    with pytest.raises(NotAnAppliance, match="is for ARM"):
        ovf.parse(envelope(system=system(name)))


@pytest.mark.parametrize(
    ("count", "per_socket", "expected"), [(4, 2, (2, 2)), (4, 1, (4, 1)), (4, 3, (1, 4)), (6, 0, (1, 6))]
)
def test_cpus_are_divided_into_sockets(count: int, per_socket: int, expected: tuple[int, int]) -> None:
    cpu = item(InstanceID=1, ResourceType=3, VirtualQuantity=count, CoresPerSocket=per_socket)
    machine = ovf.parse(envelope(hardware=cpu))
    assert (machine.sockets, machine.cores) == expected


@pytest.mark.parametrize(
    ("address", "setting"),
    [
        ("00:50:56:aa:bb:cc", "model=e1000,macaddr=00:50:56:AA:BB:CC"),
        ("08-00-27-01-02-03", "model=e1000,macaddr=08:00:27:01:02:03"),
        ("7", "model=e1000"),
        ("01:00:5e:00:00:01", "model=e1000"),
    ],
)
def test_a_network_card_keeps_its_address(address: str, setting: str) -> None:
    machine = ovf.parse(envelope(hardware=item(InstanceID=1, ResourceType=10, Address=address)))
    assert appliance_settings(machine, Path("/a.ova"), "local", None)["net0"] == setting


def test_the_disk_with_the_first_address_is_booted_and_notes_are_kept() -> None:
    files = "<File ovf:href='./b.vmdk' ovf:id='b'/><File ovf:href='a.vmdk' ovf:id='a'/>"
    disks = "".join(
        item(
            HostResource=f"ovf:/file/{name}",
            InstanceID=id,
            Parent=3,
            AddressOnParent=address,
            ResourceType=17,
        )
        for name, id, address in (("b", 8, 1), ("a", 9, 0))
    )
    notes = "<AnnotationSection><Info>i</Info><Annotation>One\nTwo</Annotation></AnnotationSection>"
    machine = ovf.parse(envelope(files, disks, notes))
    assert machine.disks == (ApplianceDisk("scsi0", "a.vmdk"), ApplianceDisk("scsi1", "b.vmdk"))
    assert ovf.settings(machine)["description"] == "One\nTwo"
