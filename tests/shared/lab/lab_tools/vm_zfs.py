"""Builds ZFS's kernel modules for a ``vm.Vm`` and test servers, from Debian's source package ``zfs-dkms``.

Debian has no compiled modules of ZFS, and building them takes ten minutes of processor time.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import tempfile
from pathlib import Path

from kvorum.devtools.lab.cache import cache_dir, fill
from kvorum.devtools.lab.guest.packages import Apt, run

COMPONENTS = "main contrib"
"""The components of the Debian archive that contain ZFS and its dependencies."""
PROGRAMS = (
    "zfsutils-linux", "libnvpair3linux", "libuutil3linux", "libzfs6linux", "libzpool6linux", "udev",
    "lvm2", "dmsetup", "libdevmapper1.02.1", "libdevmapper-event1.02.1", "mdadm",
)  # fmt: skip
"""The extra packages for a machine with ZFS.

udev creates the links in /dev/zvol. LVM and mdadm bring the rules that activate what they find on a zvol.
"""
SOURCE = "zfs-dkms"
HEADERS = "linux-headers-amd64"
MODULES = ("spl", "zfs")
_TOOLS = (
    "bash", "coreutils", "dash", "diffutils", "findutils", "gcc", "grep", "gzip", "hostname", "make", "mawk",
    "sed", "xz-utils",
)  # fmt: skip
_UNUSED = ("systemd", "udev", "initramfs-tools", "linux-image", "dracut", "python3", "libpython3")
_DEVICES = {"null": (1, 3), "zero": (1, 5), "urandom": (1, 9)}
_BUILD_S = 3 * 3600.0
_SCRIPT = """
cd /usr/src/zfs-*/
kernel=$(echo /usr/src/linux-headers-*-amd64)
./configure CC=gcc --disable-dependency-tracking --with-config=kernel \
  --with-linux="${kernel%-amd64}-common" --with-linux-obj="$kernel"
make --jobs="$(nproc)"
"""


def cache_folder(apt: Apt) -> Path:
    """Returns the folder for the build from today's versions of ZFS and of the kernel's headers."""
    packages = apt.closure([SOURCE, HEADERS])
    versions = "\n".join(package for package in packages if package.startswith((SOURCE, "linux-headers-")))
    return cache_dir() / "images" / f"vm-zfs-modules-{hashlib.sha256(versions.encode()).hexdigest()[:16]}"


def add_modules(apt: Apt, modules_tree: Path) -> None:
    """Copy the modules into a kernel's folder of modules. The caller must have the cache's exclusive lock."""
    built = cache_folder(apt)
    fill("vm-zfs-modules", built, lambda folder: make_modules(apt, folder))
    shutil.copytree(built, modules_tree / "extra")


def make_modules(apt: Apt, folder: Path) -> None:
    """Write ``spl.ko`` and ``zfs.ko`` into ``folder``. Needs root. Raises ``FetchFailed`` or ``OSError``."""
    with tempfile.TemporaryDirectory(prefix=".building-", dir=folder.parent) as scratch:
        root = Path(scratch) / "root"
        packages = apt.closure([SOURCE, HEADERS, *_TOOLS])
        apt.unpack([package for package in packages if not package.startswith(_UNUSED)], root)
        for name, number in _DEVICES.items():
            (root / "dev").mkdir(exist_ok=True)
            os.mknod(root / "dev" / name, stat.S_IFCHR | 0o666, os.makedev(*number))
        (root / "tmp").mkdir(exist_ok=True)
        (root / "usr/bin/awk").symlink_to("mawk")
        # Disable pahole, which derives type information from debug information. The modules need neither.
        (root / "usr/bin/pahole").unlink()
        (root / "usr/bin/pahole").symlink_to("true")
        environment = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/root", "LC_ALL": "C.UTF-8", "KCFLAGS": "-g0"}
        run(["chroot", str(root), "bash", "-euc", _SCRIPT], _BUILD_S, environment)
        (source,) = (root / "usr/src").glob("zfs-*/module")
        for name in MODULES:
            shutil.copyfile(source / f"{name}.ko", folder / f"{name}.ko")
