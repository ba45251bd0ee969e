"""Lists all settings that a VM's configuration may have.

The list follows the schema of the API (pve-apidoc.json), and adds ``machine.layout``.

Some settings are for hardware that this version does not support (see ``unsupported``). They are kept in the
configuration, but they prevent the VM from starting.
"""

from __future__ import annotations

import re

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import devices
from kvorum.guests.model.config.schema import (
    BOOLEAN,
    COMMON,
    NAME,
    PROPERTIES,
    TEXT,
    Option,
    Schema,
    choice,
    drive,
    integer,
    list_normalizer,
    number,
    pattern,
    property_option,
)
from kvorum.guests.model.vm_config import cloud, hardware, machine, passthrough

DISK = Option(devices.bus_disk, "STORAGE:VOLUME or none, then options such as size=4G,cache=none", drive)
KEYBOARDS = (
    "de", "de-ch", "da", "en-gb", "en-us", "es", "fi", "fr", "fr-be", "fr-ca", "fr-ch", "hu", "is", "it",
    "ja", "lt", "mk", "nl", "no", "pl", "pt", "pt-br", "sv", "sl", "tr",
)  # fmt: skip
UUID = r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
LOCKS = (
    "backup", "clone", "create", "migrate", "rollback", "snapshot", "snapshot-delete", "suspending",
    "suspended",
)  # fmt: skip
OSTYPES = (
    "other", "wxp", "w2k", "w2k3", "w2k8", "wvista",
    "win7", "win8", "win10", "win11", "l24", "l26", "solaris",
)  # fmt: skip

_OPTIONS: dict[str, Option] = {
    **COMMON,
    **dict.fromkeys(
        (
            "acpi", "allow-ksm", "autostart", "ciupgrade", "freeze", "keephugepages",
            "kvm", "localtime", "numa",
            "reboot", "tablet", "tdf",
        ),
        BOOLEAN,
    ),
    **dict.fromkeys(
        (
            "args", "cipassword", "ciuser", "import-working-storage", "running-nets-host-mtu",
            "runningcpu", "runningmachine", "vmstate",
        ),
        TEXT,
    ),
    **dict.fromkeys(("amd-sev", "intel-tdx", "ivshmem", "meta"), PROPERTIES),
    "affinity": Option(hardware.numbers, "CPUs of the host, such as 0-3,8", list_normalizer(",")),
    "agent": property_option(
        machine.Agent.parse, "1 or 0, then options such as fstrim_cloned_disks=1,type=virtio"
    ),
    "arch": choice("x86_64", "aarch64"),
    "audio0": property_option(
        hardware.Audio.parse, "device=ich9-intel-hda, intel-hda or AC97, then driver=spice or none"),
    "balloon": integer(0),
    "bios": choice("seabios", "ovmf"),
    "boot": property_option(machine.boot_order, "order=DEVICE;DEVICE, or letters of c, d, n"),
    "bootdisk": pattern(r"(ide|sata|scsi|virtio)\d+", "a disk, such as scsi0"),
    "cdrom": DISK,
    "cicustom": property_option(cloud.custom, "user=, network=, meta= or vendor=STORAGE:snippets/NAME"),
    "citype": choice("nocloud", "configdrive2", "opennebula"),
    "cores": integer(1, 4096),
    "cpu": property_option(machine.Cpu.parse, "a CPU type, then flags=+FLAG;-FLAG"),
    "cpuunits": integer(1, 262144),
    "efidisk0": Option(
        lambda text: devices.state_disk("efidisk0", text),
        "STORAGE:1 or STORAGE:VOLUME, then options such as efitype=4m,pre-enrolled-keys=1", drive),
    "hotplug": Option(
        hardware.hotplug, f"0, 1, or words of {', '.join(hardware.HOTPLUG)}", list_normalizer(",")
    ),
    "hugepages": choice("any", "2", "1024"),
    "keyboard": choice(*KEYBOARDS),
    cloud.INSTANCE_KEY: Option(cloud.Instance.parse, "up to 128 letters, digits and . _ : -"),
    "lock": choice(*LOCKS),
    "machine": property_option(machine.Machine.parse, "pc, q35, or a versioned one such as pc-i440fx-10.0"),
    "machine.layout": choice("kvorum", "pve"),
    "memory": property_option(machine.memory_mib, "MiB, a whole number from 16 to 4178944"),
    "migrate_downtime": number(0, 2000),
    "migrate_speed": integer(0),
    "name": NAME,
    "ostype": choice(*OSTYPES),
    "rng0": property_option(
        hardware.Rng.parse, "source=/dev/urandom, then max_bytes=BYTES,period=MILLISECONDS"
    ),
    "scsihw": choice("lsi", "lsi53c810", "virtio-scsi-pci", "virtio-scsi-single", "megasas", "pvscsi"),
    "shares": integer(0, 50000),
    "smbios1": property_option(hardware.Smbios.parse, "uuid=UUID and further fields"),
    "smp": integer(1),
    "sockets": integer(1, 64),
    "sshkeys": Option(cloud.ssh_keys, "public keys of SSH, one a line, percent-encoded"),
    "startdate": pattern(
        r"now|\d{4}-\d{1,2}-\d{1,2}(T\d{1,2}:\d{1,2}:\d{1,2})?", "now, or a date such as 2026-11-28T12:00:00"
    ),
    "spice_enhancements": property_option(
        hardware.SpiceEnhancements.parse, "foldersharing=1,videostreaming=all"
    ),
    "tpmstate0": Option(
        lambda text: devices.state_disk("tpmstate0", text), "STORAGE:1 or STORAGE:VOLUME, then version=v2.0",
        drive),
    "vcpus": integer(0, 4096),
    "vga": property_option(
        machine.Vga.parse, "a display type such as std, virtio, qxl, cirrus, serial0, none"
    ),
    "vmgenid": pattern(rf"{UUID}|[01]", "a UUID, 1 or 0"),
    "vmstatestorage": pattern(r"[A-Za-z][A-Za-z0-9._-]*", "the name of a storage"),
    "watchdog": property_option(
        hardware.Watchdog.parse, "model=i6300esb or ib700, then action=reset and others"
    ),
}  # fmt: skip

_FAMILIES: dict[str, tuple[int, Option]] = {
    "ide": (4, DISK),
    "sata": (6, DISK),
    "scsi": (31, DISK),
    "virtio": (16, DISK),
    "unused": (256, DISK),
    "net": (
        32,
        property_option(
            devices.Nic.parse, "MODEL=MAC,bridge=BRIDGE, models: virtio, e1000, e1000e, rtl8139, …"
        ),
    ),
    "serial": (4, pattern(r"socket|/dev/.+", "socket, or /dev/DEVICE")),
    "parallel": (3, pattern(r"/dev/parport\d+|/dev/usb/lp\d+", "/dev/parportN or /dev/usb/lpN")),
    "usb": (
        14,
        property_option(hardware.Usb.parse, "host=VENDOR:PRODUCT, host=BUS-PORT, mapping=NAME or spice"),
    ),
    "hostpci": (
        16,
        property_option(
            passthrough.HostPci.parse,
            "a PCI address such as 0000:01:00.0, or mapping=NAME, then pcie=1 and others",
        ),
    ),
    "numa": (
        8,
        property_option(hardware.NumaNode.parse, "cpus=0-1,memory=MIB, then hostnodes=0,policy=bind"),
    ),
    "ipconfig": (
        32,
        property_option(cloud.IpConfig.parse, "ip=ADDRESS/PREFIX or dhcp, gw=, ip6= (also auto), gw6="),
    ),
    "virtiofs": (
        10,
        property_option(
            passthrough.Virtiofs.parse, "the name of a directory mapping, then cache=auto and others"
        ),
    ),
}

_NON_ESSENTIAL = re.compile(
    r"agent|allow-ksm|audio0|autostart|balloon|description|hotplug|import-working-storage|keyboard|lock|meta|"
    r"migrate_(?:downtime|speed)|name|onboot|parent|protection|rng0|shares|snap\w+|spice_enhancements|"
    r"startup|tablet|tags|tdf|unused\d+|vga|vmstatestorage|watchdog"
)
_INTERNAL = frozenset(
    {
        "meta",
        "parent",
        "running-nets-host-mtu",
        "runningcpu",
        "runningmachine",
        "snapdisks",
        "snapexpiry",
        "snapids",
        "snapscope",
        "snapstate",
        "snaptime",
        "vmstate",
    }
)
SCHEMA = Schema(
    GuestType.VM, _OPTIONS, _FAMILIES, _NON_ESSENTIAL, _INTERNAL, "name, memory, cores, scsi0, net0, boot"
)
_CLOUD = re.compile(r"ci\w+|ipconfig\d+|kvorum-instance-id|nameserver|searchdomain|sshkeys")
_UNSUPPORTED = re.compile(r"amd-sev|intel-tdx|ivshmem|parallel\d+")


def unsupported(key: str) -> bool:
    """Returns whether a setting is for hardware that this version of Kvorum does not support."""
    return _UNSUPPORTED.fullmatch(key) is not None


def is_cloudinit_key(key: str) -> bool:
    """Returns whether a setting concerns only the guest's cloud-init drive."""
    return _CLOUD.fullmatch(key) is not None
