"""Generates the command that boots a lab machine, and the files that set up the machine. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from kvorum.devtools.lab.plan import Machine, Places, Plan, hosts
from kvorum.devtools.lab.rootfs import apt_source

_MASKED_UNITS = (
    "console-getty.service",
    "getty.target",
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "fstrim.timer",
    "ldconfig.service",
    "lxc-monitord.service",
    "lxc-net.service",
    "systemd-journal-catalog-update.service",
    "systemd-modules-load.service",
    "systemd-networkd-wait-online.service",
)

WATCHDOG = Path("/var/lib/lab-watchdog/device")
"""The device that a node uses instead of /dev/watchdog."""


def nspawn_argv(machine: Machine, places: Places, *, lossy: bool, devices: tuple[str, ...]) -> list[str]:
    """Returns the command that boots a machine. The machine may use the host devices in ``devices``.

    The machine does not get CAP_SYS_TIME. The kernel has only one clock, so ``date -s`` in a node would set
    the host's clock too.
    """
    machine_places = places.machine(machine.name)
    argv = [
        "nsenter",  # otherwise the machine's /sys/class/net would show the switch's interfaces
        f"--net=/run/netns/{machine.name}",
        "--",
        "systemd-nspawn",
        "--quiet",
        "--register=no",
        "--keep-unit",
        "--notify-ready=yes",
        "--console=pipe",
        "--resolv-conf=off",
        "--timezone=off",
        "--link-journal=no",
        "--kill-signal=SIGRTMIN+3",
        "--capability=all",
        "--drop-capability=CAP_SYS_TIME",
        f"--machine={machine.name}",
        f"--directory={machine_places.root}",
        f"--network-namespace-path=/run/netns/{machine.name}",
    ]
    if not machine.plain:
        argv += [f"--bind={device}" for device in devices]
        argv += [
            f"--bind={machine_places.vz}:/var/lib/vz",
            f"--bind={machine_places.btrfs}:/mnt/btrfs",
            f"--bind={machine_places.disks}:/var/lib/lab-disks",
            f"--bind={places.shared}:/mnt/shared",
            f"--bind={machine_places.watchdog}:{WATCHDOG.parent}",
        ]
        if lossy:
            argv.append(f"--bind={machine_places.lossy_mount}:/var/lib/pve-cluster")
    return [*argv, "--boot"]


# On a server, corosync runs with real-time priority and has processors to itself. In the lab, several nodes
# share the processors, so real-time priority is disabled. With it, the corosync processes slow everything
# else down, and a write takes three times as long.
_COROSYNC_PRIORITY = "[Service]\nCapabilityBoundingSet=~CAP_SYS_NICE\nNice=-15\n"
# Containers in a node need lxcfs, which refuses to run in a container, and LXC needs to write /proc/sys/net.
_LXCFS_IN_A_NODE = """\
[Unit]
ConditionVirtualization=

[Service]
ExecStartPre=/usr/bin/mount --bind /proc/sys/net /proc/sys/net
ExecStartPre=/usr/bin/mount -o remount,bind,rw /proc/sys/net
"""
_ZFS_UNIT = """\
[Unit]
Description=ZFS in user space, and this lab node's pool
After=local-fs.target
Before=pve-cluster.service pvedaemon.service

[Service]
Type=exec
Environment=LC_ALL=C
LimitSTACK=infinity
ExecStart=/usr/sbin/zfs-fuse --no-daemon
ExecStartPost=/usr/local/lib/kvorum-lab/pool
TimeoutSec=60
KillMode=process

[Install]
WantedBy=multi-user.target
"""

_POOL_SCRIPT = """\
#!/bin/sh
# The pool 'tank' of this lab node: imported if its disk has one, made if not.
disks=/var/lib/lab-disks
i=0
until zpool list -H >/dev/null 2>&1; do  # the daemon tells nobody when its socket answers
    i=$((i + 1)); [ $i -lt 100 ] || exit 1; sleep 0.1
done
zpool list -H -o name tank >/dev/null 2>&1 && exec zfs mount -a
zpool import -f -d $disks tank 2>/dev/null && exec zfs mount -a
exec zpool create -m /tank tank $disks/zfs.img
"""


@dataclass(frozen=True, slots=True)
class File:
    """A file that is written into a machine before its first boot."""

    text: str
    mode: int = 0o644


def machine_files(machine: Machine, plan: Plan, password_hash: str, machine_id: str) -> Mapping[str, File]:
    """Returns this machine's own files. The keys are paths such as etc/hostname.

    The caller lays these files over the cached root file system, and sets root's password in /etc/shadow.
    ``password_hash`` is in the format of crypt(3), and ``machine_id`` has 32 hex digits (machine-id(5)).
    """
    files = {
        "etc/hostname": File(f"{machine.name}\n"),
        "etc/hosts": File(hosts(plan.machines)),
        "etc/machine-id": File(f"{machine_id}\n", 0o444),
        "etc/apt/sources.list": File(apt_source()),
        "etc/resolv.conf": File("# The lab has no name server; see /etc/hosts.\n"),
        "etc/systemd/journald.conf.d/kvorum-lab.conf": File(
            "[Journal]\nStorage=persistent\nSystemMaxUse=64M\nSyncIntervalSec=2s\n"
        ),
        "etc/systemd/system/corosync.service.d/50-kvorum-lab.conf": File(_COROSYNC_PRIORITY),
        "etc/systemd/system.conf.d/kvorum-lab.conf": File("[Manager]\nDefaultTimeoutStopSec=20s\n"),
    }
    if not machine.plain:
        files["etc/systemd/system/zfs-fuse.service"] = File(_ZFS_UNIT)
        files["etc/systemd/system/lxcfs.service.d/50-kvorum-lab.conf"] = File(_LXCFS_IN_A_NODE)
        files["usr/local/lib/kvorum-lab/pool"] = File(_POOL_SCRIPT, 0o755)
        files["usr/sbin/fence_lab"] = File(Path(__file__).with_name("fence_lab.py").read_text(), 0o755)
        files["etc/default/pve-ha-manager"] = File(f"WATCHDOG_DEVICE={WATCHDOG}\n")
    return files


def masked_units() -> tuple[str, ...]:
    """Returns the systemd units to mask. A lab machine does not need them, and they would slow its boot."""
    return _MASKED_UNITS


def with_root_password(shadow: str, password_hash: str) -> str:
    """Returns the text of /etc/shadow with root's password replaced.

    Raises ``ValueError`` if the text has no line for root.
    """
    lines = shadow.splitlines()
    for index, line in enumerate(lines):
        if line.startswith("root:"):
            lines[index] = ":".join(["root", password_hash, *line.split(":")[2:]])
            return "\n".join(lines) + "\n"
    raise ValueError("root is missing in etc/shadow of the cached root: remove the cached root and try again")


def clock_drop_in(seconds: float) -> str:
    """Returns a systemd drop-in that shifts a daemon's wall clock. The monotonic clock is unaffected."""
    return (
        "[Service]\n"
        "Environment=LD_PRELOAD=/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1\n"
        f"Environment=FAKETIME={seconds:+g}\n"
        "Environment=FAKETIME_DONT_FAKE_MONOTONIC=1\n"
        "Environment=FAKETIME_DONT_RESET=1\n"
    )
