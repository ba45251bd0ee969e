"""Measures this node's load and resources with /proc and psutil.

It starts no subprocess and touches no device, because either could block.
"""

from __future__ import annotations

import os
import platform
import time
from collections.abc import Callable
from pathlib import Path

import psutil

import kvorum
from kvorum.core import features, node_memory
from kvorum.node.record import NodeRecord

_EFI = Path("/sys/firmware/efi")
_SECURE_BOOT = _EFI / "efivars" / "SecureBoot-8be4df61-93ca-11d2-aa0d-00e098032b8c"


class Sampler:
    """Measures this node repeatedly. The CPU usage is the average since the previous sample."""

    def __init__(self, accelerator: Callable[[], str]) -> None:
        self._accelerator = accelerator
        self._times = psutil.cpu_times()
        self.record = self.sample()

    def sample(self) -> NodeRecord:
        """Measure now, and store the result as ``record``."""
        times = psutil.cpu_times()
        memory = node_memory.read()
        root = os.statvfs("/")
        self.record = NodeRecord(
            cpu=cpu_fraction(_busy_and_total(self._times), _busy_and_total(times)),
            maxcpu=psutil.cpu_count() or 1,
            mem=memory.used,
            maxmem=memory.total,
            disk=(root.f_blocks - root.f_bfree) * root.f_frsize,
            maxdisk=root.f_blocks * root.f_frsize,
            uptime=uptime_s(),
            version=kvorum.__version__,
            accelerator=self._accelerator(),
            wait=cpu_fraction(_iowait_and_total(self._times), _iowait_and_total(times)),
            features=features.own_advertised(kvorum.__version__).features,
        )
        self._times = times
        return self.record


def cpu_fraction(before: tuple[float, float], after: tuple[float, float]) -> float:
    """Returns the fraction of time that the CPUs were busy between two samples, or 0 if no time passed.

    Each sample is a pair of counters: busy seconds and total seconds.
    """
    total = after[1] - before[1]
    return min(1.0, max(0.0, (after[0] - before[0]) / total)) if total > 0 else 0.0


def uptime_s() -> int:
    """Returns the node's uptime in seconds. In a container, it counts from the start of the init process."""
    try:
        return max(0, int(time.time() - psutil.Process(1).create_time()))
    except psutil.Error:
        return int(time.time() - psutil.boot_time())


def status(record: NodeRecord) -> dict[str, object]:
    """Returns the response for ``GET /nodes/{node}/status``.

    The CPU usage and the uptime come from ``record``. Memory, swap and disk usage are measured now.
    """
    memory, swap, root, uname = node_memory.read(), psutil.swap_memory(), os.statvfs("/"), os.uname()
    size, free, available = (n * root.f_frsize for n in (root.f_blocks, root.f_bfree, root.f_bavail))
    threads = psutil.cpu_count() or 1
    return {
        "cpu": record.cpu,
        "wait": record.wait,
        "idle": 0,  # go-proxmox can't read a node whose value has a fraction
        "ksm": {"shared": _ksm_bytes()},
        "uptime": record.uptime,
        "loadavg": [f"{load:.2f}" for load in os.getloadavg()],
        "kversion": f"{uname.sysname} {uname.release} {uname.version}",
        "current-kernel": {
            "sysname": uname.sysname,
            "release": uname.release,
            "version": uname.version,
            "machine": uname.machine,
        },
        "boot-info": _boot_info(),
        "cpuinfo": {
            "cpus": threads,
            "cores": psutil.cpu_count(logical=False) or threads,
            "sockets": _sockets(),
            "model": _cpu_model(),
            "vendor": _first_cpuinfo("vendor_id"),
            "mhz": _first_cpuinfo("cpu MHz"),
            "flags": _first_cpuinfo("flags"),
            "hvm": "1" if {"vmx", "svm"} & set(_first_cpuinfo("flags").split()) else "0",
            "user_hz": os.sysconf("SC_CLK_TCK"),
        },
        "memory": {
            "total": memory.total,
            "used": memory.used,
            "free": memory.untouched,
            "available": memory.available,
        },
        "swap": {"total": swap.total, "used": swap.used, "free": swap.free},
        "rootfs": {"total": size, "used": size - free, "free": free, "avail": available},
        "pveversion": f"kvorum/{record.version}",
        "kvorum": {"accelerator": record.accelerator},
    }


def _iowait_and_total(times: psutil._ntuples.scputimes) -> tuple[float, float]:
    return times.iowait, _busy_and_total(times)[1]


def _busy_and_total(times: psutil._ntuples.scputimes) -> tuple[float, float]:
    """Returns the busy seconds and the total seconds, each summed over all cores.

    The CPU time of guests is not added, because the user time already includes it. Time spent waiting for I/O
    counts as idle.
    """
    total = times.user + times.nice + times.system + times.idle + times.iowait + times.irq + times.softirq
    total += times.steal
    return total - times.idle - times.iowait, total


def _cpuinfo(key: str) -> list[str]:
    try:
        text = Path("/proc/cpuinfo").read_text()
    except OSError:
        return []
    lines = (line.partition(":") for line in text.splitlines())
    return [value.strip() for name, _, value in lines if name.strip() == key]


def _first_cpuinfo(key: str) -> str:
    return next(iter(_cpuinfo(key)), "")


def _cpu_model() -> str:
    return _first_cpuinfo("model name") or platform.processor() or platform.machine()


def _ksm_bytes() -> int:
    """Returns how many bytes kernel same-page merging (KSM) saves, or 0 if the kernel has no KSM."""
    try:
        return int(Path("/sys/kernel/mm/ksm/pages_sharing").read_text()) * os.sysconf("SC_PAGE_SIZE")
    except (OSError, ValueError):
        return 0


def _boot_info() -> dict[str, object]:
    """Returns the node's boot mode (EFI or legacy BIOS), and whether Secure Boot is on.

    Secure Boot is on if the last byte of the EFI variable ``SecureBoot`` is 1.
    """
    if not _EFI.exists():
        return {"mode": "legacy-bios"}
    try:
        return {"mode": "efi", "secureboot": _SECURE_BOOT.read_bytes()[-1:] == b"\x01"}
    except OSError:
        return {"mode": "efi"}


def _sockets() -> int:
    return len(set(_cpuinfo("physical id"))) or 1
