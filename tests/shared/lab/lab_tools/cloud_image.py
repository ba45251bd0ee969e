"""Builds a disk with Debian 13, cloud-init, OpenSSH and the guest agent, for tests of cloud-init.

The root file system is copied unchanged from the lab's cache, so cloud-init has to do all the configuration.
The disk has one ext4 file system and no boot loader, so QEMU loads the kernel from a separate file
(``-kernel``).
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from kvorum.devtools.lab.cache import cache_dir, exclusive_lock
from kvorum.devtools.lab.rootfs import RootError, cached_root, write_disk

PACKAGES = (
    "ca-certificates",
    "cloud-init",
    "dbus",
    "e2fsprogs",
    "iproute2",
    "linux-image-cloud-amd64",
    "openssh-server",
    "qemu-guest-agent",
    "sudo",
    "systemd-sysv",
    "udev",
)
KERNEL_ARGUMENTS = (
    "root=/dev/vda rw console=ttyS0 quiet ds=nocloud systemd.wants=systemd-networkd.service "
    "mitigations=off nokaslr cryptomgr.notests random.trust_cpu=on systemd.condition_needs_update=0 "
    "modprobe.blacklist=kvm_amd,kvm_intel"
)
"""The kernel arguments for booting the image from a disk at ``virtio0``.

The image has no /etc/fstab and no enabled network service, so the arguments name the root device and start
systemd-networkd. The other arguments skip steps that take seconds under emulation (TCG).
"""
_SPARE_BYTES = 512 << 20
_TIMEOUT_S = 300.0


@dataclass(frozen=True, slots=True)
class CloudImage:
    """The files of a built image."""

    disk: Path
    kernel: Path
    initrd: Path

    @property
    def size_mib(self) -> int:
        """The disk's virtual size, in MiB."""
        with self.disk.open("rb") as file:
            # Bytes 24 to 31 of the qcow2 header hold the size.
            return int.from_bytes(file.read(32)[24:], "big") >> 20


def build(log: Callable[[str], None] = lambda line: None) -> CloudImage:
    """Returns the image, and builds it if needed.

    A build downloads packages and takes two minutes. Raises ``RootError``.
    """
    root = cached_root("cloud", PACKAGES, on_progress=log)
    folder = cache_dir() / "images" / root.name
    with exclusive_lock(folder.parent, log):
        if not folder.is_dir():
            for old in folder.parent.glob("cloud-*"):
                shutil.rmtree(old)
            _make(root, folder)
    return CloudImage(folder / "disk.qcow2", folder / "vmlinuz", folder / "initrd")


def _make(root: Path, folder: Path) -> None:
    """Build a disk image from the root file system at ``root``, and put the image into ``folder``.

    A kernel and an initrd are copied there too, from ``root/boot``. All three files are first written to a
    temporary folder, which is then renamed to ``folder``.
    """
    with tempfile.TemporaryDirectory(prefix=".making-", dir=folder.parent) as scratch:
        staging, raw = Path(scratch) / "made", Path(scratch) / "disk.raw"
        staging.mkdir()
        write_disk(root, raw, _SPARE_BYTES)
        _run("qemu-img", "convert", "-f", "raw", "-O", "qcow2", str(raw), str(staging / "disk.qcow2"))
        for name, pattern in (("vmlinuz", "vmlinuz-*"), ("initrd", "initrd.img-*")):
            shutil.copyfile(sorted((root / "boot").glob(pattern))[-1], staging / name)
        staging.rename(folder)


def _run(*command: str) -> str:
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RootError(f"Can't create the cloud image: {command[0]}: {error}") from error
    if result.returncode:
        raise RootError(f"Can't create the cloud image: {command[0]}: {result.stderr.strip()}")
    return result.stdout
