"""Builds the disks, the kernel and the initramfs of a ``vm.Vm``.

The machine has two read-only disks. The first is a lab node's root file system. The second has what lab nodes
lack: Debian's kernel modules and the packages in ``PACKAGES``. The initramfs combines both disks with a
writable layer in memory (overlayfs), so the machine starts with the same files each time. Files in the second
disk's folder ``OVERRIDES_DIR`` replace the files of the first disk.

The packages are only unpacked, not installed. The build needs neither a mount nor initramfs-tools.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from kvorum.devtools.lab.cache import cache_dir, cached_folder
from kvorum.devtools.lab.guest import initramfs
from kvorum.devtools.lab.guest.packages import Apt, run
from kvorum.devtools.lab.rootfs import write_disk
from lab_tools import vm_zfs

KERNEL = "linux-image-cloud-amd64"
FULL_KERNEL = "linux-image-amd64"
"""Debian's kernel for real servers. It has the drivers of chipsets, and is three times as large."""
PACKAGES = (
    "kmod",
    "busybox-static",
    "qemu-guest-agent",
    "nfs-kernel-server",
    "cifs-utils",
    "ksmbd-tools",
    "lvm2",
    "thin-provisioning-tools",
    "open-iscsi",
    "tgt",
    "multipath-tools",
    "smartmontools",
    "fdisk",
    "xfsprogs",
)
SAMBA = ("samba",)
"""The SMB server of most NAS devices. apt can't fetch it together with ksmbd-tools."""
UNUSED = ("systemd", "udev", "initramfs-tools", KERNEL, FULL_KERNEL, "dracut", "perl", "python3")
"""Name prefixes of the packages that are skipped when ``PACKAGES`` and their dependencies are unpacked.

The lab's nodes already have some of the skipped packages. The others are needed only during an installation.
"""
EARLY_MODULES = ("crc32c_generic", "virtio_blk", "ext4", "overlay")
"""The modules of the initramfs. ext4 needs crc32c, but does not list it as a dependency."""
OVERRIDES_DIR = "instead"
INIT = Path(__file__).with_name("vm_init")
_TIMEOUT_S = 120.0

Log = Callable[[str], None]
"""A callback that gets a line of text for each step of a build."""


@dataclass(frozen=True, slots=True)
class VmImage:
    """The paths of the two disks, the kernel and the initramfs from which a ``vm.Vm`` boots."""

    root: Path
    modules: Path
    kernel: Path
    initrd: Path


def build(root: Path, log: Log = lambda line: None, *, zfs: bool = False, full: bool = False) -> VmImage:
    """Returns a VM image that boots the root file system ``root``. Builds the image unless it is cached.

    The very first build downloads packages and takes a minute. Later builds for other root file systems take
    ten seconds each. The directory name of ``root`` is the cache key, so roots with different content must
    have different names. The roots from ``cached_root`` meet this condition.

    With ``zfs``, the image also has ZFS. The first build of ZFS's modules takes ten minutes of
    processor time. With ``full`` or ``zfs``, the image has ``FULL_KERNEL``.

    Raises ``RootError``, ``FetchFailed`` or ``OSError``.
    """
    images = cache_dir() / "images"
    packages = (FULL_KERNEL if full or zfs else KERNEL, *PACKAGES)
    settings = json.dumps([packages, UNUSED, EARLY_MODULES, zfs]).encode()
    sources = (Path(__file__), INIT, Path(initramfs.__file__), *([Path(vm_zfs.__file__)] if zfs else []))
    key = hashlib.sha256(settings + b"".join(source.read_bytes() for source in sources)).hexdigest()[:16]
    apt = Apt(images / "apt", vm_zfs.COMPONENTS if zfs else "main")
    kind = "vm-zfs-kernel" if zfs else "vm-full-kernel" if full else "vm-kernel"
    kernel = cached_folder(kind, key, lambda folder: _make_kernel(apt, packages, folder, log, zfs=zfs), log)
    disk = cached_folder("vm-root", root.name, lambda folder: write_disk(root, folder / "disk.raw"), log)
    return VmImage(disk / "disk.raw", kernel / "disk.raw", kernel / "vmlinuz", kernel / "initrd")


def _make_kernel(apt: Apt, packages: Sequence[str], folder: Path, log: Log, *, zfs: bool) -> None:
    """Write the kernel, the initramfs and the disk with the modules into ``folder``."""
    log("fetching a kernel from the Debian archive")
    apt.update()
    with tempfile.TemporaryDirectory(prefix=".building-", dir=folder.parent) as scratch:
        root = Path(scratch) / "root"
        for group in (SAMBA, packages):
            apt.unpack([package for package in apt.closure(group) if not package.startswith(UNUSED)], root)
        apt.unpack([package for package in apt.closure(("udev",)) if package.startswith("udev=")], root)
        (modules_tree,) = (root / "usr/lib/modules").iterdir()
        if zfs:
            _add_zfs(apt, root, modules_tree, log)
        _index_modules(root, modules_tree.name)
        shutil.copyfile(root / "boot" / f"vmlinuz-{modules_tree.name}", folder / "vmlinuz")
        (folder / "initrd").write_bytes(initramfs.archive(_initramfs_files(root, modules_tree)))
        shutil.rmtree(root / "boot")
        write_disk(root, folder / "disk.raw")


def _add_zfs(apt: Apt, root: Path, modules_tree: Path, log: Log) -> None:
    """Add ZFS's kernel modules and programs to ``root``.

    A lab node then uses these programs instead of the ones from the package zfs-fuse. The caller must have
    the cache's exclusive lock (``exclusive_lock``).
    """
    packages = [
        package for package in apt.closure(vm_zfs.PROGRAMS) if package.partition("=")[0] in vm_zfs.PROGRAMS
    ]
    apt.unpack(packages, root / OVERRIDES_DIR)
    log("adding ZFS's kernel modules; their first build takes ten minutes of processor time")
    vm_zfs.add_modules(apt, modules_tree)


def _index_modules(root: Path, version: str) -> None:
    """Index the kernel modules. Uses the image's own depmod and libraries, since the host may lack depmod."""
    loader, libraries = root / "usr/lib64/ld-linux-x86-64.so.2", root / "usr/lib/x86_64-linux-gnu"
    loader_command = [str(loader), "--argv0", "depmod", "--library-path", str(libraries)]
    run([*loader_command, str(root / "usr/bin/kmod"), "--basedir", str(root), version], _TIMEOUT_S)


def _initramfs_files(root: Path, modules_tree: Path) -> dict[str, initramfs.Entry]:
    """Returns the files of the initramfs: busybox, ``vm_init``, and the modules for the disks."""
    modules = initramfs.modules(modules_tree, EARLY_MODULES)
    return {
        "init": initramfs.file(b"#!/bin/busybox sh\n" + INIT.read_bytes(), executable=True),
        "bin/busybox": initramfs.file((root / "usr/bin/busybox").read_bytes(), executable=True),
        "dev/console": initramfs.Entry(0o20600, device=(5, 1)),
        "modules/order": initramfs.file("".join(f"{name}\n" for name in modules).encode()),
        **{f"modules/{name}": initramfs.file(content) for name, content in modules.items()},
    }
