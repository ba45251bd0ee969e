"""Builds a Debian 12 guest that reports the names which udev gives its cards and disks.

The guest is a kernel and an initramfs with udev and ifupdown. It has the network file and the fstab of a VM
that was installed on Proxmox VE with q35. It writes its report to the start of the disk ``virtio0``.

Debian 12 is the last release that names such a card by its bus number.
"""

from __future__ import annotations

import gzip
import hashlib
import shutil
import tempfile
from pathlib import Path

from kvorum.devtools.lab.cache import cache_dir, cached_folder
from kvorum.devtools.lab.guest import initramfs
from kvorum.devtools.lab.guest.packages import Apt
from kvorum.devtools.lab.image import SUITE
from lab_tools.vm_image import FULL_KERNEL, Log

KERNEL_ARGUMENTS = "console=ttyS0 quiet mitigations=off nokaslr cryptomgr.notests random.trust_cpu=on"
ADDRESS = "198.19.77.8"
END = "end of report"
_PACKAGES = ("udev", "ifupdown", "busybox-static")
_MODULES = ("virtio_pci", "virtio_net", "virtio_blk", "virtio_scsi", "sd_mod", "sr_mod", "ahci", "ata_piix",
            "crc32c_generic", "ext4")  # fmt: skip
_LEFT_OUT = ("usr/share/", "usr/lib/x86_64-linux-gnu/gconv/", "usr/lib/udev/hwdb.d/")
_FILES = {
    "etc/network/interfaces": f"auto enp6s18\niface enp6s18 inet static\n\taddress {ADDRESS}/16\n",
    "etc/fstab": "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_drive-scsi1 /data ext4 ro 0 0\n",
    "init": f"""#!/usr/bin/busybox sh
export PATH=/usr/sbin:/usr/bin
busybox mkdir -p /proc /sys /run/network /data
busybox mount -t proc proc /proc && busybox --install -s /usr/bin 2>/dev/null
mount -t sysfs sys /sys && mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do busybox insmod /modules/$module; done
/usr/lib/systemd/systemd-udevd --daemon --resolve-names=never
udevadm trigger --action=add --subsystem-match=net --subsystem-match=block && udevadm settle
mount -a
/usr/sbin/ifup -a  # without the path, the shell would use its own
{{
    for card in /sys/class/net/en*; do
        echo card $(cat $card/address) ${{card##*/}} $(udevadm info $card | sed -n 's/.*ID_NET_NAME_PATH=//p')
    done
    for link in /dev/disk/by-id/* /dev/disk/by-path/*; do echo link ${{link##*/}}; done
    ip -o -4 address | awk '{{print "address", $2, $4}}'
    grep -q ' /data ' /proc/mounts && echo mounted $(ls /data)
    echo {END}
}} >/run/report
dd if=/run/report of=/dev/vda conv=fsync
exec sleep 3600
""",
}


def build(log: Log = lambda line: None) -> Path:
    """Returns a folder with the files ``vmlinuz`` and ``initrd``. Builds them unless they are cached.

    Raises ``FetchFailed`` or ``OSError``.
    """
    key = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:16]
    return cached_folder("udev-guest", key, lambda folder: _make(folder, log), log)


def _make(folder: Path, log: Log) -> None:
    log("fetching a kernel and udev from the Debian archive")
    apt = Apt(cache_dir() / "images" / f"apt-{SUITE}", suite=SUITE)
    apt.update()
    with tempfile.TemporaryDirectory(prefix=".building-", dir=folder.parent) as scratch:
        root, kernel = Path(scratch, "root"), Path(scratch, "kernel")
        apt.unpack(apt.closure(_PACKAGES), root)
        apt.unpack([name for name in apt.closure((FULL_KERNEL,)) if name.startswith("linux-image-")], kernel)
        (tree,) = (kernel / "usr/lib/modules").iterdir()
        shutil.copyfile(kernel / "boot" / f"vmlinuz-{tree.name}", folder / "vmlinuz")
        modules = initramfs.modules(tree, _MODULES)
        entries = {
            **_entries(root),
            **{name: initramfs.file(text.encode(), executable=True) for name, text in _FILES.items()},
            **{f"modules/{name}": initramfs.file(content) for name, content in modules.items()},
            "modules/order": initramfs.file("\n".join(modules).encode()),
            "dev/console": initramfs.Entry(0o20600, device=(5, 1)),
        }
    (folder / "initrd").write_bytes(gzip.compress(initramfs.archive(entries), 1))


def _entries(root: Path) -> dict[str, initramfs.Entry]:
    entries = {}
    for path in root.rglob("*"):
        name = str(path.relative_to(root))
        if name.startswith(_LEFT_OUT):
            continue
        if path.is_symlink():
            entries[name] = initramfs.link(str(path.readlink()))
        else:
            entries[name] = initramfs.Entry(path.stat().st_mode, path.read_bytes() if path.is_file() else b"")
    return entries
