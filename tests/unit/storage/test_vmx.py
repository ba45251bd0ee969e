"""Tests reading VMX files, and choosing the hardware for their VMs."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from sample_vmware import MAC, WINDOWS, drive, vmx_text

from kvorum.guests.vm.vmware import transfer
from kvorum.storage.errors import NotAnAppliance
from kvorum.storage.imports.vmware import plan, vmdk, vmx

DISK = vmdk.Disk("disk.vmdk", ((vmdk.Extent(8, "FLAT", "disk-flat.vmdk"),),), "")


def planned(more: dict[str, str], *, virtio: bool = False) -> plan.Plan:
    machine = vmx.parse(vmx_text(more).encode(), "a.vmx")
    return plan.plan(plan.SourceVm(machine, {each.slot: DISK for each in machine.drives}), virtio=virtio)


def test_a_linux_vm_keeps_its_hardware() -> None:
    new = planned({"annotation": "one|0Atwo |22x|22", "numvcpus": "8", "cpuid.coresPerSocket": "4"})
    assert new.settings == {
        "name": "web-1", "description": 'one\ntwo "x"', "ostype": "l26", "cpu": "x86-64-v2-AES", "cores": 4,
        "sockets": 2, "memory": 64, "smbios1": "uuid=02014d56-0403-0605-0708-090a0b0c0d0e",
        "scsihw": "pvscsi", "boot": "order=scsi0",
    }  # fmt: skip
    assert new.cards == {"net0": vmx.Card("vmxnet3", MAC, "VM Network", True, "ethernet0")}
    assert new.findings == (plan.finding("card-renamed", "ethernet0"),)


@pytest.mark.parametrize(
    ("system", "ostype", "key", "card"),
    [
        ("windows2019srvNext-64", "win11", "sata0", "e1000e"),
        ("windows9srv-64", "win10", "sata0", "e1000e"),
        ("windows8srv-64", "win8", "sata0", "e1000e"),
        ("windows7srv-64", "win7", "sata0", "e1000"),
        ("longhorn-64", "w2k8", "sata0", "e1000"),
        ("winnetstandard", "w2k3", "ide0", "rtl8139"),
        ("winxppro", "wxp", "ide0", "rtl8139"),
        ("freebsd13-64", "other", "sata0", "vmxnet3"),
    ],
)
def test_a_system_gets_hardware_for_which_it_has_drivers(
    system: str, ostype: str, key: str, card: str
) -> None:
    new = planned({"guestOS": system})
    assert (new.settings["ostype"], [*new.disks], new.cards["net0"].model) == (ostype, [key], card)


def test_virtio_is_used_on_request() -> None:
    new = planned(WINDOWS, virtio=True)
    assert [*new.disks] == ["scsi0"] and new.cards["net0"].model == "virtio"
    assert new.settings["scsihw"] == "virtio-scsi-single"


def test_the_boot_disk_is_on_sata_even_if_there_are_too_many_disks() -> None:
    disks = {
        key: value for unit in (1, 2, 3, 4, 5, 10) for key, value in drive(f"scsi0:{unit}", "a.vmdk").items()
    }
    new = planned({**WINDOWS, **disks, "bios.hddOrder": "scsi0:10"})
    assert new.disks["sata0"][0] == "scsi0:10" and str(new.settings["boot"]).startswith("order=sata0;")
    assert plan.finding("disk-needs-driver", "scsi0:5") in new.findings and "scsi0" in new.disks


def test_the_firmware_may_boot_from_any_disk() -> None:
    assert planned({"firmware": "efi", **drive("nvme0:0", "b.vmdk")}).settings["boot"] == "order=sata0;sata1"


@pytest.mark.parametrize("key", ["pciPassthru*.present", "ethernet*.filter*.name*", "guestinfo.dns[0]"])
def test_a_key_that_an_administrator_has_added_is_ignored(key: str) -> None:
    assert planned({key: ""}) == planned({})


def test_a_network_of_nsx_is_known_by_its_id() -> None:
    new = planned({"ethernet0.networkName": "", "ethernet0.opaqueNetwork.id": "25c9"})
    assert new.cards["net0"].network == "25c9"


def test_everything_that_is_lost_is_said() -> None:
    new = planned({
        "firmware": "efi", "vtpm.present": "TRUE", "pciPassthru0.present": "TRUE", "serial0.present": "TRUE",
        "sata0:0.present": "TRUE", "sata0:0.deviceType": "cdrom-image", "sata0:0.fileName": "/x/a.iso",
        "scsi0:0.sharing": "multi-writer", "checkpoint.vmState": "a.vmss", **drive("nvme0:0", "b.vmdk"),
    })  # fmt: skip
    assert [finding.code for finding in new.findings] == [
        "suspended", "tpm-state-lost", "shared-disk", "host-device", "card-renamed", "efi-state-lost",
        "cdrom-image-ignored", "nvme-unsupported", "serial-port-socket-only",
    ]  # fmt: skip
    assert new.settings["bios"] == "ovmf" and [*new.disks] == ["sata0", "sata1"]


@pytest.mark.parametrize(
    ("entries", "findings"),
    [
        ({"guestOS": "arm-freebsd14-64"}, [("arm", "arm-freebsd14-64")]),
        ({"guestOS": "darwin20-64"}, [("macos", "")]),
        ({"guestOS": "coreos-64", "ethernet0.pciSlotNumber": "192"}, [("card-renamed", "ens192")]),
        ({"ethernet0.virtualDev": "vrdma"}, [("card-renamed", "ethernet0")]),
        ({"usb.autoConnect.device0": "vid:0781 pid:5581"}, [("usb-device", "vid:0781 pid:5581")]),
        ({"usb_xhci.autoConnect.device1": "path:0/1"}, [("usb-device", "path:0/1")]),
        ({"usb.present": "TRUE", "usb.autoConnect.device0": "", "usb:0.present": "TRUE"}, []),
        ({"nvdimm0:0.present": "TRUE"}, [("persistent-memory", "nvdimm0:0")]),
        ({"sound.present": "TRUE", "parallel0.present": "FALSE"}, [("device-dropped", "sound")]),
        ({"floppy0.fileType": "file", "floppy0.fileName": "a.flp"}, [("device-dropped", "floppy0")]),
        ({"floppy0.fileType": "file", "floppy0.present": "FALSE"}, []),
        ({"scsi0:0.mode": "independent-nonpersistent"}, [("disk-keeps-changes", "scsi0:0")]),
        ({"scsi0:0.mode": "independent-persistent"}, []),
        ({"sharedFolder0.hostPath": "C:\\Data"}, [("shared-folder", "C:\\Data")]),
        ({"vhv.enable": "TRUE", "windows.vbs.enabled": "TRUE"}, [("nested", "")]),
        ({"sched.cpu.max": "2000", "sched.mem.min": "512"}, [("limits", "")]),
        ({"sched.cpu.min": "0", "sched.cpu.affinity": "all", "sched.scsi0:0.throughputCap": "off"}, []),
        ({"guestinfo.userdata": "I2Nsb3Vk"}, [("guestinfo", "")]),
        ({"guestinfo.detailed.data": "bitness='64'"}, []),
        ({"disk.EnableUUID": "TRUE"}, [("disk-ids", "")]),
        ({"SMBIOS.reflectHost": "TRUE"}, [("host-identity", "")]),
        ({"mks.enable3d": "TRUE", "RemoteDisplay.vnc.enabled": "true"}, [("no-3d", ""), ("vnc", "")]),
    ],
    ids=range(22),
)
def test_the_plan_names_what_will_differ(entries: dict[str, str], findings: list[tuple[str, str]]) -> None:
    new = planned({"guestOS": "freebsd13-64", **entries})
    assert [(each.code, each.value) for each in new.findings] == findings
    assert all(
        (each in new.obstacles) == (each.code == "arm") and each.value in each.message
        for each in new.findings
    )


def test_the_page_has_each_finding_in_german() -> None:
    source = (Path(__file__).parents[3] / "ui/src/i18n/deVmware.ts").read_text()
    table = source.partition("findings: {")[2].partition("\n  },")[0]
    german = dict(re.findall(r'"?([\w-]+)"?:\s+"(.+)",', table))
    assert {type: "{}" in text for type, text in german.items()} == {
        type: "{}" in text for type, text in plan.FINDINGS.items()
    }


def test_a_static_address_wins_and_absent_devices_are_left_out() -> None:
    static = {"ethernet0.addressType": "static", "ethernet0.address": "00:50:56:00:00:07"}
    new = planned(
        {**static, "ethernet1.present": "FALSE", **drive("scsi1:0", "b.vmdk"), "scsi1.present": "false"}
    )
    assert [card.mac for card in new.cards.values()] == ["00:50:56:00:00:07"] and len(new.disks) == 1


@pytest.mark.parametrize(
    ("declared", "encoding", "name"),
    [
        ("windows-1252", "cp1252", "Büro €"), ("Shift_JIS", "cp932", "表計算"), ("GBK", "gbk", "服务器"),
        ("UTF-8", "utf-8-sig", "Büro"), ("UTF-8", "utf-16", "Büro"), ("UTF-8", "utf-16-le", "Büro"),
        ("windows-949-2000", "cp949", "똠 서버"), ("KS_C_5601-1987", "cp949", "똠"),
        ("windows-936-2000", "gbk", "服务器"), ("GB2312", "gbk", "镕"), ("Big5", "cp950", "碁 €"),
        ("windows-950-2000", "cp950", "伺服器"), ("ibm-943_P15A-2003", "cp932", "①表"),
        ("windows-874-2000", "cp874", "ไทย"), ("klingon", "ascii", "a"), ("macintosh", "mac_roman", "é"),
        ("ibm-5347_P100-1998", "cp1251", "Сервер"), ("ibm-9448_X100-2005", "cp1256", "خادم"),
        ("windows-1250", "cp1250", "Łódź"), ("ISO-8859-15", "iso8859-15", "€"),
    ],
)  # fmt: skip
def test_a_file_is_read_in_its_encoding(declared: str, encoding: str, name: str) -> None:
    text = vmx_text({".encoding": declared, "displayName": name}).replace("\n", "\r\n")
    assert vmx.parse(text.encode(encoding), "a.vmx").name == name


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (vmx_text({"displayName": "Büro"}).encode("cp1252"), "in the encoding 'UTF-8'"),
        (vmx_text({".encoding": "klingon", "displayName": "ü"}).encode(), "in the encoding 'klingon'"),
        (vmx_text({".encoding": "zlib", "displayName": "ü"}).encode(), "in the encoding 'zlib'"),
        (vmx_text({"memSize": "lots"}).encode(), "memsize is 'lots'"),
        (vmx_text({"numvcpus": "0"}).encode(), "numvcpus is '0'"),
        (vmx_text({"scsi0:0.present": "ja"}).encode(), "write TRUE or FALSE"),
        (vmx_text({"scsi0:0.fileName": "/dev/sda"}).encode(), "not a VMDK file"),
        (vmx_text({"ethernet0.generatedAddress": "01:02"}).encode(), "not a card's MAC address"),
        (vmx_text().encode()[:-5], "line 18 is not of the form"),
        (b'encryption.keySafe = "a"\nencryption.data = "b"\n', "is encrypted"),
        (b"", "describes no VM"),
    ],
    ids=range(11),
)
def test_a_bad_file_is_refused(data: bytes, message: str) -> None:
    with pytest.raises(NotAnAppliance, match=message):
        vmx.parse(data, "a.vmx")


def test_the_parts_of_a_transfer_follow_its_speed() -> None:
    assert transfer.next_part_bytes(1 << 30, 2 * transfer.PART_S) == 512 << 20
    assert transfer.next_part_bytes(1 << 30, 0.0) == 8 << 30
    assert transfer.next_part_bytes(1 << 20, 1000.0) == transfer.MIN_PART_BYTES
