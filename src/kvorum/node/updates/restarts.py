"""Finds what still runs old code after an update, and what the node would lack after a reboot."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.plain_text import listed
from kvorum.core.small_files import text_in

_VERSION = re.compile(r"(\d[\d.]*)([^-]*(?:-\d+(?=-|$))*)")
"""The part of a kernel's release before its flavour, such as ``6.12.57+deb13`` or ``6.1.0-21``."""
_LEFTOVER = re.compile(r"\.(dpkg-\w+|old|bak|sig)$")
_ZFS = re.compile(r"^(?:[^:\n]*/)?zfs\.ko[.\w]*:", re.MULTILINE)
_INITRD_BUILDERS = ("usr/sbin/update-initramfs", "usr/bin/dracut")


@dataclass(frozen=True, slots=True)
class Reboot:
    """Whether the node needs a reboot, and why."""

    running_kernel: str
    newer_kernel: str
    requested: bool
    """Whether /run/reboot-required exists."""
    packages: tuple[str, ...]
    """The packages that have created that file, as far as they say so."""
    obstacle: str
    """What the newest kernel lacks, and the remedy. Debian's boot loaders choose that kernel."""

    @property
    def reasons(self) -> list[str]:
        """The reasons for a reboot, as parts of a sentence. Empty if none is needed."""
        reasons = []
        if self.newer_kernel:
            reasons.append(f"kernel {self.newer_kernel} is installed, but {self.running_kernel} is running")
        if self.requested:
            reasons.append(f"the update of {listed(self.packages) or 'a package'} asks for it")
        return reasons


def newer_kernel(running: str, installed: Iterable[str]) -> str:
    """Returns the newest installed kernel if it is newer than the running one, or an empty text."""
    return newest if (newest := max((running, *installed), key=_numbers)) != running and running else ""


def _numbers(release: str) -> list[list[int]]:
    """Returns the numbers of Linux's own version, of which there may be two or three, and then the others."""
    match = _VERSION.match(release)
    return [[int(number) for number in re.findall(r"\d+", part)] for part in match.groups()] if match else []


def reboot(root: Path) -> Reboot:
    """Returns whether the system below ``root`` needs a reboot. This call blocks."""
    running = text_in(root / "proc/sys/kernel/osrelease").strip()
    images = installed_kernels(root)
    requested = (root / "run/reboot-required").exists()
    packages = text_in(root / "run/reboot-required.pkgs").split() if requested else ()
    newer = newer_kernel(running, images)
    next_kernel = (newer or running) if running in images else max(images, key=_numbers, default="")
    obstacle = _obstacle(root, next_kernel) if next_kernel else ""
    return Reboot(running, newer, requested, tuple(sorted(set(packages))), obstacle)


def installed_kernels(root: Path) -> list[str]:
    """Returns the releases of the kernels in /boot. This call blocks."""
    names = (path.name.removeprefix("vmlinuz-") for path in (root / "boot").glob("vmlinuz-*"))
    return sorted(name for name in names if not _LEFTOVER.search(name))


def _obstacle(root: Path, release: str) -> str:
    """Returns what a kernel lacks to run this node, with the remedy, or an empty text."""
    modules = (
        text_in(root / folder / release / "modules.dep") for folder in ("usr/lib/modules", "lib/modules")
    )
    if (root / "sys/module/zfs").exists() and not any(map(_ZFS.search, modules)):
        return (
            f"kernel {release} has no ZFS module, so the node would lose its ZFS pools; "
            f"run 'apt install --mark-auto linux-headers-{release}', 'dkms autoinstall -k {release}' "
            f"and 'update-initramfs -u -k {release}'"
        )
    initrds = {path.name for path in (root / "boot").glob("initrd.img-*") if _has_content(path)}
    uses_initrd = initrds or any((root / program).exists() for program in _INITRD_BUILDERS)
    if uses_initrd and f"initrd.img-{release}" not in initrds:
        return (
            f"kernel {release} has no initrd, so the node may not boot; check the free space in /boot, and "
            f"run 'dpkg --configure -a' and 'dpkg-reconfigure linux-image-{release}'"
        )
    return ""


def _has_content(path: Path) -> bool:
    try:
        return path.stat().st_size > 0
    except OSError:
        return False


def with_old_qemu(pids: Mapping[int, int]) -> list[int]:
    """Returns the guests whose QEMU has been replaced on disk. ``pids`` is by VM id. This call blocks.

    QEMU's own version number would miss Debian's security fixes, which leave it unchanged.
    """
    vmids = []
    for vmid, pid in sorted(pids.items()):
        with contextlib.suppress(OSError):  # the guest has just ended
            if Path(f"/proc/{pid}/exe").readlink().name.endswith(" (deleted)"):
                vmids.append(vmid)
    return vmids
