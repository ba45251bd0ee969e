"""Describes the meaning of each setting of a guest, for the help texts and the man pages."""

from __future__ import annotations

from collections.abc import Mapping

_NOT_SUPPORTED = "Not supported: a VM with this setting does not start."

MEANINGS: Mapping[str, str] = {
    "acpi": "Provide ACPI. Without it, the guest can't be shut down by the power button.",
    "affinity": "Run the VM only on these CPUs of the node.",
    "agent": "Use the guest agent, which has to be installed in the guest.",
    "allow-ksm": "Let the node merge identical memory pages of this VM and others (KSM).",
    "amd-sev": _NOT_SUPPORTED,
    "arch": "The architecture of the VM's CPUs. Only x86_64 is supported.",
    "args": "Arguments that are added to QEMU's command line. Only for root.",
    "audio0": "A sound card for the guest, and where its sound goes.",
    "autostart": "Has no effect. Use 'onboot'.",
    "balloon": "The least memory that ballooning leaves to the guest, in MiB. 0 removes the balloon device.",
    "bios": "The firmware: BIOS (seabios) or UEFI (ovmf).",
    "boot": "The devices to boot from, in this order.",
    "bootdisk": "The disk to boot from if 'boot' has the legacy form (such as cdn) or is not set.",
    "cdrom": "Another name for ide2.",
    "cicustom": "Files for cloud-init that replace the generated ones.",
    "cipassword": "The password that cloud-init sets for the user.",
    "citype": (
        "The format of the cloud-init drive. Default: configdrive2 for Windows guests, else nocloud. "
        "opennebula is not supported."
    ),
    "ciupgrade": "Let cloud-init upgrade the packages at the first start.",
    "ciuser": "The user that cloud-init creates or changes.",
    "cores": "The number of CPU cores in each of the VM's sockets. Default: 1.",
    "cpu": "The CPU model that the guest sees.",
    "cpulimit": "The limit on CPU usage, in cores. 0: no limit.",
    "cpuunits": "The VM's share of CPU time when the node is busy, relative to other VMs.",
    "description": "Notes about the VM.",
    "efidisk0": "The disk that stores the UEFI variables.",
    "freeze": "Start the VM paused. 'qm resume' lets it run.",
    "hookscript": "A script that runs before and after the VM starts or stops. Only for root.",
    "hostpci": "A PCI device of the node, such as a GPU or an HBA. Only root can give an address.",
    "hotplug": "The kinds of hardware that can be added and removed while the VM runs.",
    "hugepages": "Has no effect: the VM uses the kernel's transparent huge pages.",
    "ide": "A disk or CD drive on the VM's IDE bus.",
    "import-working-storage": "Has no effect.",
    "intel-tdx": _NOT_SUPPORTED,
    "ipconfig": "The addresses that cloud-init sets on the network card with this number.",
    "ivshmem": _NOT_SUPPORTED,
    "keephugepages": "Has no effect.",
    "keyboard": "The keyboard layout of the VNC display.",
    "kvm": "Use hardware virtualization (KVM). Without it, the VM is much slower.",
    "localtime": "Set the guest's hardware clock to local time instead of UTC.",
    "kvorum-instance-id": (
        "The instance id for cloud-init, until one of its settings changes. Kvorum sets it for a clone, and "
        "for a VM from Proxmox VE. Default: a hash of the settings."
    ),
    "lock": "The operation that has locked the VM.",
    "machine": "The QEMU machine type, such as pc or q35.",
    "machine.layout": (
        "The addresses of the VM's devices, from which the guest derives the names of its cards and disks. "
        "pve: as on Proxmox VE. Default: kvorum."
    ),
    "memory": "The size of the VM's memory, in MiB. Default: 512.",
    "migrate_downtime": "How long a live migration should pause the VM at most, in seconds. Default: 0.1.",
    "migrate_speed": "The bandwidth limit of a migration, in MiB/s. 0: no limit.",
    "name": "The name that lists show for the VM. cloud-init also uses it as the host name.",
    "nameserver": "The name servers that cloud-init sets. Default without searchdomain: the node's.",
    "net": "A network card of the VM. Without a bridge, it uses QEMU's user networking (NAT).",
    "numa": "'numa' divides CPUs and memory into NUMA nodes; 'numa0', 'numa1', … each define one node.",
    "onboot": "Start the VM when its node has booted.",
    "ostype": "The guest's operating system. Some details of the virtual hardware depend on it.",
    "parallel": _NOT_SUPPORTED,
    "protection": "Refuse to destroy the VM or to delete its disks. Disks can still be detached.",
    "reboot": "Allow the guest to reboot. Without it, a reboot stops the VM.",
    "rng0": "A source of random numbers for the guest.",
    "sata": "A disk or CD drive on the VM's SATA bus.",
    "scsi": "A disk or CD drive on the SCSI controller that 'scsihw' chooses.",
    "scsihw": "The model of the controller for the drives scsi0, scsi1 and so on.",
    "searchdomain": "The search domains that cloud-init sets. Default without nameserver: the node's.",
    "serial": "A serial port of the VM. With 'socket', 'qm terminal' can connect to it.",
    "shares": "The guest's weight when memory is short. Default: 1000. With 0, it always has its minimum.",
    "smbios1": "The SMBIOS system information that the guest sees, such as manufacturer and model.",
    "smp": "The former name of 'sockets'.",
    "sockets": "The number of CPU sockets that the guest sees, each with 'cores' cores. Default: 1.",
    "spice_enhancements": "Optional SPICE features: folder sharing and video streaming.",
    "sshkeys": "The SSH keys that cloud-init adds for the user.",
    "startdate": "The date and time of the guest's hardware clock when the VM starts.",
    "startup": (
        "The VM's place in its node's start order ('order'), the pause after its start ('up'), and the "
        "time limit for its shutdown ('down'). VMs shut down in reverse order."
    ),
    "tablet": "Provide a USB tablet, so that the guest's mouse pointer follows the client's exactly.",
    "tags": "Words that label the VM, to find it and group it with others.",
    "tdf": "Time drift fix: make up for lost ticks of the guest's clock. With KVM, this is always on.",
    "template": "Whether the VM is a template. 'qm template' converts a VM.",
    "tpmstate0": "The disk for the state of a virtual TPM.",
    "usb": "A USB device of the node, or a SPICE channel that redirects a USB device of the client.",
    "vcpus": (
        "The number of active vCPUs, at most sockets * cores. With CPU hotplug, it can be changed while the "
        "VM runs."
    ),
    "vga": "The VM's graphics card, or a serial port that replaces it. SPICE needs a qxl type.",
    "virtio": "A disk that the guest sees as a VirtIO block device.",
    "virtiofs": "A directory of the node that the guest can mount. Its tag is the mapping's name.",
    "vmgenid": (
        "The VM generation id, which tells the guest that it was cloned or rolled back. 1 creates a new id, "
        "0 disables it."
    ),
    "vmstatestorage": "The storage for the memory of snapshots and suspended VMs.",
    "watchdog": "A virtual watchdog. By default, it resets the VM if the guest hangs.",
}
"""The help text of each setting. A numbered family, such as ``scsi``, has one entry."""


def meaning(key: str) -> str:
    """Returns the meaning of a setting, such as ``cores`` or ``scsi0``; empty for internal settings."""
    return MEANINGS.get(key) or MEANINGS.get(key.rstrip("0123456789"), "")
