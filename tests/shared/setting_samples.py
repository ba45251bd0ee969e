"""A sample value for each setting of a guest, and the privilege that the setting needs."""

from kvorum.guests.model.vm_config import options

ROOT = "root"
DISK, DISC, IMAGE = "VM.Config.Disk", "VM.Config.CDROM", "local:100/vm-100-disk-1.raw"
UUID = "11111111-2222-3333-4444-555555555555"
NEEDS = {
    DISK: {
        "ide": IMAGE, "sata": IMAGE, "scsi": IMAGE, "virtio": IMAGE, "efidisk": IMAGE, "tpmstate": IMAGE,
    },
    "VM.Config.CPU": {
        "affinity": "0", "cores": "2", "cpu": "max", "cpulimit": "1", "cpuunits": "50", "numa": "1",
        "smp": "1", "sockets": "2", "vcpus": "1",
    },
    "VM.Config.Memory": {
        "allow-ksm": "0", "balloon": "16", "hugepages": "any", "keephugepages": "1", "memory": "64",
        "shares": "5",
    },
    "VM.Config.Network": {"net": "virtio=BC:24:11:00:00:01,bridge=vmbr0"},
    "VM.Config.Cloudinit": {
        "cicustom": "user=local:snippets/a", "cipassword": "x", "citype": "nocloud", "ciupgrade": "0",
        "ciuser": "a", "ipconfig": "ip=dhcp", "nameserver": "192.0.2.1", "searchdomain": "example.com",
        "sshkeys": "ssh-ed25519%20AAAA", "kvorum-instance-id": "abc",
    },
    "VM.Config.HWType": {
        "acpi": "0", "amd-sev": "type=std", "arch": "x86_64", "audio": "device=AC97", "bios": "ovmf",
        "intel-tdx": "type=tdx", "ivshmem": "size=1", "kvm": "0", "machine": "q35", "rng": "/dev/urandom",
        "scsihw": "lsi", "serial": "socket", "smbios": f"uuid={UUID}", "tablet": "0", "usb": "spice",
        "vga": "std", "vmgenid": UUID, "watchdog": "model=ib700", "machine.layout": "pve",
    },
    "VM.Config.Options": {
        "agent": "1", "autostart": "1", "boot": "order=net0", "bootdisk": "scsi0", "description": "a",
        "freeze": "1", "hotplug": "disk", "import-working-storage": "local", "keyboard": "de",
        "localtime": "1", "lock": "backup", "migrate_downtime": "1", "migrate_speed": "1", "name": "a",
        "onboot": "1", "ostype": "l26", "protection": "1", "reboot": "0",
        "spice_enhancements": "foldersharing=1", "startdate": "now", "startup": "order=1",
        "tags": "a", "tdf": "1", "template": "0", "vmstatestorage": "local",
    },
    ROOT: {
        "args": "-S", "hookscript": "local:snippets/a", "hostpci": "0000:00:01.0",
        "parallel": "/dev/parport0", "virtiofs": "dirid=media",
    },
}  # fmt: skip
"""Maps each privilege to the settings that need it, with a sample value for each setting.

Numbered settings appear without their number, such as ``scsi`` for ``scsi0``.
"""


def family(key: str) -> str:
    return key.rstrip("0123456789")


def samples() -> dict[str, tuple[str, str]]:
    """Returns each setting's required privilege and a value."""
    by_family = {name: (needs, value) for needs, all_ in NEEDS.items() for name, value in all_.items()}
    # ``cdrom`` is another word for ide2 and never reaches the check.
    keys = [key for key in options.SCHEMA.names() if key[-1] in "01" or not key[-1].isdigit()]
    return {key: by_family[family(key)] for key in keys if key != "cdrom"} | {"unused0": (DISK, IMAGE)}
