"""Checks whether this host can run a lab (a test cluster), and describes the first obstacle that it finds.

``make lab`` calls ``main`` before it installs any packages. For this reason, ``main`` uses only Python's
standard library, and does not treat a missing package as an obstacle.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.cgroup import hierarchy

_TOOLS = {
    "systemd-nspawn": "systemd-container",
    "ip": "iproute2",
    "nft": "nftables",
    "nsenter": "util-linux",
    "mkfs.btrfs": "btrfs-progs",
}

_CAPABILITIES = {12: "CAP_NET_ADMIN", 21: "CAP_SYS_ADMIN"}
"""The capabilities that a lab needs, by their bit in CapEff (capabilities(7)).

In a container, root often lacks them.
"""
_CONTAINER_MARKS = ("/run/systemd/container", "/.dockerenv", "/run/.containerenv")


@dataclass(frozen=True, slots=True)
class Host:
    """The host's properties that matter for a lab."""

    uid: int
    tools: frozenset[str]
    filesystems: str
    mountinfo: str
    fuse: bool
    loop: bool
    cgroup_kill: bool
    capabilities: int = -1
    """The bits of this process's effective capabilities."""
    namespaces: bool = True
    """Whether new namespaces can be created."""
    container: bool = False


def inspect_host(which: Callable[[str], str | None] = shutil.which) -> Host:
    """Returns this host's properties."""
    mountinfo = Path("/proc/self/mountinfo").read_text()
    return Host(
        uid=os.geteuid(),
        tools=frozenset(tool for tool in _TOOLS if which(tool)),
        filesystems=Path("/proc/filesystems").read_text(),
        mountinfo=mountinfo,
        fuse=Path("/dev/fuse").exists(),
        loop=Path("/dev/loop-control").exists(),
        capabilities=_capabilities(Path("/proc/self/status").read_text()),
        namespaces=_can_create_namespaces(),
        container=any(Path(marker).exists() for marker in _CONTAINER_MARKS),
        cgroup_kill=tuple(int(part) for part in os.uname().release.split("-")[0].split(".")[:2]) >= (5, 14),
    )


def _capabilities(status: str) -> int:
    """Returns the effective capabilities from the text of /proc/self/status (proc_pid_status(5))."""
    return next((int(line.split()[1], 16) for line in status.splitlines() if line.startswith("CapEff:")), -1)


def _can_create_namespaces() -> bool:
    try:
        argv = ["unshare", "--mount", "--net", "--pid", "--fork", "true"]
        return subprocess.run(argv, capture_output=True, timeout=10, check=False).returncode == 0
    except (OSError, subprocess.TimeoutExpired):
        return False


def missing(host: Host) -> str | None:
    """Returns a message that says why this host can't run a lab, or ``None`` if it can."""
    if obstacle := fatal_obstacle(host):
        return obstacle
    absent = [tool for tool in _TOOLS if tool not in host.tools]
    if absent:
        packages = " ".join(_TOOLS[tool] for tool in absent)
        return (
            f"The lab needs {', '.join(absent)}, which is missing on this host. Run `apt-get install "
            f"{packages}`."
        )
    return None


def fatal_obstacle(host: Host) -> str | None:
    """Returns a message that says why this host can't run a lab, or ``None``.

    Missing packages are not reported here, because they can be installed.
    """
    if host.uid != 0:
        return "The lab needs root. Run it with sudo."
    if missing_capabilities := [
        name for bit, name in _CAPABILITIES.items() if not host.capabilities >> bit & 1
    ]:
        return (
            f"The lab needs {' and '.join(missing_capabilities)}, which root does not have here, as in most "
            "containers. Run the lab on the host or in a virtual machine, or start the container with "
            "--privileged."
        )
    fs_types = {line.split()[-1] for line in host.filesystems.splitlines() if line.strip()}
    for fs_type in ("overlay", "btrfs", "cgroup2"):
        if fs_type not in fs_types:
            return (
                f"The lab needs the file system {fs_type}, which this kernel does not support. Try "
                f"`modprobe {fs_type}`."
            )
    if hierarchy(host.mountinfo) is None:
        return (
            "The lab needs the version 2 control groups to be mounted. Run `mkdir -p "
            "/sys/fs/cgroup/unified && mount -t cgroup2 none /sys/fs/cgroup/unified`."
        )
    if not host.fuse:
        remedy = "start the container with `--device /dev/fuse`" if host.container else "try `modprobe fuse`"
        return f"The lab needs /dev/fuse, which is missing on this host: {remedy}."
    if not host.loop:
        return (
            "The lab needs loop devices, but /dev/loop-control is missing on this host. Try `modprobe loop`."
        )
    if not host.cgroup_kill:
        return "The lab needs Linux 5.14 or newer, to kill a machine's processes at once."
    if not host.namespaces:
        return "The lab needs new namespaces, which this host refuses. Run it outside the container."
    return None


def main() -> int:
    """Print this host's ``fatal_obstacle`` and return 1, or return 0 if there is none."""
    if obstacle := fatal_obstacle(inspect_host()):
        print(obstacle, file=sys.stderr)
        return 1
    return 0
