"""Checks that the host offers KVM: the processor, the kernel module and the permissions of /dev/kvm.

These checks start no guest, so they are cheap enough for every start of a guest. The module ``accelerator``
runs a test guest after they have passed.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from pathlib import Path

from kvorum.core import programs
from kvorum.core.findings import Finding
from kvorum.core.programs import DEVNULL

DEVICE = Path("/dev/kvm")
_CPUINFO = Path("/proc/cpuinfo")
_MODULES = Path("/sys/module")
_UDEV = Path("/run/udev/control")
_MODULE_OF_FLAG = {"vmx": "kvm_intel", "svm": "kvm_amd"}
_DEADLINE_S = 20.0
_GROUP_ACCESS = stat.S_IRGRP | stat.S_IWGRP
_OTHER_ACCESS = stat.S_IROTH | stat.S_IWOTH


def processor_obstacle() -> Finding | None:
    """Returns an obstacle unless KVM can use the processor's virtualization. This call blocks.

    The module kvm_pvm offers /dev/kvm without it. That KVM runs the test guest, but no ordinary kernel.
    """
    flags = _processor_flags()
    if not flags & _MODULE_OF_FLAG.keys():
        return Finding(
            "not-nested" if "hypervisor" in flags else "firmware",
            "the processor offers no virtualization",
            "enable nested virtualization on the node's host"
            if "hypervisor" in flags
            else "enable VT-x or AMD-V (SVM) in the server's firmware",
        )
    if (_MODULES / "kvm_pvm").exists():
        return Finding(
            "pvm",
            "/dev/kvm belongs to the module kvm_pvm, which runs only modified kernels",
            f"run 'modprobe -r kvm_pvm', then 'modprobe {_vendor_module()}'",
        )
    return None


async def prepare(*, load_module: bool = True) -> Finding | None:
    """Make /dev/kvm ready for guests. Returns the obstacle if that is not possible.

    At boot, the daemon may be quicker than udev. So this function loads the module unless it is blacklisted,
    and waits until udev has set the device's permissions. Without ``load_module``, it changes nothing.
    """
    if obstacle := await asyncio.to_thread(processor_obstacle):
        return obstacle
    if not await asyncio.to_thread(DEVICE.exists):
        module = await asyncio.to_thread(_vendor_module)
        error = await _run("modprobe", "--use-blacklist", module) if load_module else ""
        if not await asyncio.to_thread(DEVICE.exists):
            return _missing_device(module, error)
    if not _guests_have_access() and await asyncio.to_thread(_UDEV.exists):
        await _run("udevadm", "wait", "--timeout=10", str(DEVICE))
    if not _guests_have_access():
        return Finding(
            "permissions",
            "guests may not open /dev/kvm",
            "run 'chgrp kvm /dev/kvm' and 'chmod g+rw /dev/kvm' as root",
        )
    return None


def address_bits() -> int:
    """Returns the width of the processor's physical addresses. This call blocks."""
    return int(_cpuinfo("address sizes").split()[0])  # such as "39 bits physical, 48 bits virtual"


def device_identity() -> str:
    """Returns a text that changes when the module is loaded again, perhaps with other options."""
    with contextlib.suppress(OSError):
        return str(DEVICE.stat().st_ino)
    return ""


def device_groups() -> tuple[int, ...]:
    """Returns the group that a guest's QEMU needs to open /dev/kvm, if there is one. Never root's group.

    In a container, the device has the host's id of the group kvm, which may differ from the container's.
    """
    try:
        device = DEVICE.stat()
    except OSError:
        return ()
    return (device.st_gid,) if device.st_gid and device.st_mode & _GROUP_ACCESS == _GROUP_ACCESS else ()


def _guests_have_access() -> bool:
    if not os.access(DEVICE, os.R_OK | os.W_OK):
        return False
    # Only root gives each guest a user of its own.
    return bool(os.geteuid() or device_groups()) or DEVICE.stat().st_mode & _OTHER_ACCESS == _OTHER_ACCESS


def _missing_device(module: str, error: str) -> Finding:
    if (_MODULES / module / "initstate").exists():
        return Finding(
            "no-device",
            f"this node has no /dev/kvm, although the module {module} is loaded",
            "let the host pass the device, if this node is a container",
        )
    if error:
        return Finding(
            "module-fails",
            f"the module {module} can't be loaded ({error})",
            "see 'dmesg | grep -i kvm', and check that virtualization is enabled in the server's firmware",
        )
    return Finding(
        "no-module",
        f"the module {module} is not loaded",
        f"run 'modprobe {module}', and check that neither /etc/modprobe.d nor the kernel's command line "
        "blacklists it",
    )


def _processor_flags() -> frozenset[str]:
    return frozenset(_cpuinfo("flags").split())


def _cpuinfo(key: str) -> str:
    with _CPUINFO.open() as lines:
        return next((line for line in lines if line.startswith(key)), "").partition(":")[2]


def _vendor_module() -> str:
    return "kvm_intel" if "vmx" in _processor_flags() else "kvm_amd"


async def _run(*argv: str) -> str:
    """Run a program. Returns the last line of its errors, or "" if it succeeded."""
    try:
        result = await programs.run(argv, _DEADLINE_S, stdout=DEVNULL)
    except TimeoutError:
        return f"'{argv[0]}' did not finish within {_DEADLINE_S:g} s"
    except OSError as error:
        return f"'{argv[0]}' can't be run: {error.strerror}"
    return (result.last_line or f"status {result.status}") if result.status else ""
