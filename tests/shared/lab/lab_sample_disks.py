"""Makes a VM on a lab node whose disks have all common file systems, and have lost their power."""

from __future__ import annotations

import hashlib

from lab_file_reader import install

from kvorum.devtools.lab import Lab

TOOLS = ("python3-guestfs", "libguestfs-xfs")
"""The packages that make the disks. The node must have been offered them."""
FOLDERS = {"ext4": "/home", "xfs": "/xfs", "btrfs": "/btrfs", "ntfs": "/ntfs", "lvm": "/lvm", "vfat": "/efi"}
"""Each has the file ``data``, and ``late``, which was flushed just before the cut."""
NUMBERS = "".join(f"{number}\n" for number in range(1, 400_001))

_INSIDE = r"""
set -e; exec 2>&1
a=$(realpath /dev/disk/guestfs/a); b=$(realpath /dev/disk/guestfs/b)
printf ',19G\n,32M\n,32M\n,512M\n,32M,U\n' | sfdisk -q -X gpt ${a}
printf ',320M\n,128M\n,32M\n,\n' | sfdisk -q ${b}
udevadm settle
mkfs.ext4 -q -J size=16 ${a}1; mkfs.xfs -q -L x ${b}1; mkfs.btrfs -q ${b}2
mkfs.ntfs -qQ ${b}3; mkfs.vfat ${a}5
echo secret | cryptsetup -q luksFormat --type luks1 --pbkdf-force-iterations 1000 ${a}2
mkfs.ext4 -q ${a}3; debugfs -wR 'clri <2>' ${a}3
vgcreate my-vg ${a}4 ${b}4; lvcreate -i 2 -L 64M -n data my-vg; mkfs.ext4 -q /dev/my-vg/data
mount -o commit=600,noinit_itable ${a}1 /sysroot; cd /sysroot; mkdir etc home xfs btrfs ntfs lvm efi gone
mount ${a}5 efi
mount ${b}2 btrfs; btrfs subvolume create btrfs/@data; umount btrfs
mount ${b}1 xfs; mount -o subvol=@data ${b}2 btrfs; mount ${b}3 ntfs; mount /dev/my-vg/data lvm
cat > etc/fstab <<END
PARTUUID=$(sfdisk --part-uuid ${a} 5) /efi vfat defaults,umask=077
LABEL=x /xfs xfs defaults
UUID=$(blkid -po value -s UUID ${b}2) /btrfs btrfs subvol=@data
/dev/sdb3 /ntfs ntfs-3g defaults
/dev/mapper/my--vg-data /lvm ext4 defaults
/dev/mapper/secret /gone ext4 defaults
END
seq 400000 > /tmp/numbers; truncate -s 5G large; ln -s /xfs home/link; echo odd > "$(printf 'home/gr\374n')"
truncate -s 4M holes; echo data >> holes; truncate -s 8M holes
for each in home xfs btrfs ntfs lvm efi; do { echo /$each; cat /tmp/numbers; } > $each/data; done
sync
echo /efi > efi/late; umount efi  # FAT has no journal
for each in ntfs lvm btrfs xfs home; do echo /$each | dd of=$each/late conv=fsync status=none; done
"""
_MAKE = """
import os, sys, guestfs
g = guestfs.GuestFS(close_on_exit=False)
for label, path in zip("ab", sys.argv[1:]):
    g.add_drive_opts(path, format="qcow2", label=label, discard="besteffort")
g.launch()
g.debug("sh", [f"({sys.stdin.read()}) >&2"])
os.kill(g.get_pid(), 9)
os._exit(0)
"""


def digest(folder: str) -> str:
    """Returns the SHA-256 of the file ``data`` in one of ``FOLDERS``."""
    return hashlib.sha256(f"{folder}\n{NUMBERS}".encode()).hexdigest()


def create(lab: Lab, node: str, vmid: int) -> str:
    """Create the VM, and return the volume id of its backup.

    Its first disk has 20 GiB. Partition 2 is encrypted, and 3 is damaged. ``/large`` is a hole of 5 GiB.
    """

    def run(*command: str, input: str | None = None) -> str:
        return lab.exec(node, command, input=input, timeout_s=3600, check=True).stdout

    install(lab, node, *TOOLS)
    disks = ("--scsi0", "local:20,format=qcow2", "--scsi1", "local:1,format=qcow2")
    run("qm", "create", str(vmid), "--memory", "32", *disks)
    images = (f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-{number}.qcow2" for number in (0, 1))
    run("python3", "-c", _MAKE, *images, input=_INSIDE)
    run("vzdump", str(vmid), "--storage", "local", "--compress", "zstd")
    return (
        run("pvesm", "list", "local", "--content", "backup", "--vmid", str(vmid)).splitlines()[-1].split()[0]
    )
