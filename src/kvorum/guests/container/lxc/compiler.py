"""Compiles a container's configuration into LXC's (lxc.container.conf(5)). Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from kvorum.core.guest_errors import GuestConfigError
from kvorum.core.paths import Paths
from kvorum.guests.container import console_log
from kvorum.guests.container.inside.system import OLD_MOUNT_CALL
from kvorum.guests.container.lxc import limits, raw_lines
from kvorum.guests.container.lxc.files import HEADER, Files
from kvorum.guests.container.lxc.limits import Node
from kvorum.guests.model.container_config import Card, ContainerConfig, Mount, RawLine, environment
from kvorum.guests.model.container_config.mounts import ROOT
from kvorum.host_network.links import veth

PAYLOAD = "payload"
"""The cgroup with the limits, below the unit's. The container sees only its child, and can't lift them."""
_LXCFS_FILES = (
    *(
        f"proc/{name}"
        for name in ["cpuinfo", "diskstats", "loadavg", "meminfo", "slabinfo", "stat", "swaps", "uptime"]
    ),
    "sys/devices/system/cpu",
)
_FORBIDDEN_CALLS = ("kexec_load", "open_by_handle_at", "init_module", "finit_module", "delete_module")
_LAST_GID = 2**31 - 1

Lines = Iterator[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Compiled:
    """The texts of a container's files for LXC, and what its owner should know."""

    config: str
    seccomp: str
    hook: str
    warnings: tuple[str, ...]


def compile_config(
    config: ContainerConfig, node: Node, files: Files, processors: Sequence[int], devices: Mapping[str, str]
) -> Compiled:
    """Returns LXC's files for a container. Raises ``GuestConfigError``.

    ``devices`` has the type and the numbers of each ``devN``, such as ``c 10:200``.
    """
    lines = [
        *_basics(config, files),
        *(() if config.boots_a_system else _for_application(config)),
        *_confinement(config, node, files),
        *_limits(config, node, processors),
        *_mounts(config, files),
        *_devices(config, files, devices),
        *_network(config),
        *raw_lines.translated(config),
        # After the raw lines, which may clear hooks. LXC skips the hooks that follow one that fails.
        *((f"lxc.hook.{hook}", f"/bin/sh {files.hook} {hook}") for hook in ("start-host", "post-stop")),
    ]
    text = HEADER + "".join(_line(config, key, value) for key, value in lines)
    return Compiled(text, _seccomp(config), _hook(files), tuple(filter(None, _warnings(config, node))))


def why_no_log(config: ContainerConfig) -> str:
    """Returns the setting because of which Kvorum keeps no log of the console, or ""."""
    raw = (line.key for line in config.raw if line.key.startswith("lxc.console."))
    return next(raw, "") if config.has_console else "console: 0"


def static_addresses(card: Card) -> Iterator[tuple[int, str, str]]:
    """Yields the IP version, the address and the gateway ("" for none) of a card's fixed addresses."""
    for version, address, gateway in ((4, card.ip, card.gw), (6, card.ip6, card.gw6)):
        if "/" in address:
            yield version, address, gateway


def _line(config: ContainerConfig, key: str, value: str) -> str:
    if any(character in value for character in "\n\r\0"):
        raise GuestConfigError(f"{config.label} can't start: {key}: LXC takes no line break in {value!r}")
    if value != value.strip() or value[:1] in ("'", '"'):
        value = f'"{value}"'  # LXC strips blanks, and then one pair of quotes
    return f"{key} = {value}".rstrip() + "\n"


def _basics(config: ContainerConfig, files: Files) -> Lines:
    yield "lxc.include", "/usr/share/lxc/config/common.conf"
    # lxcfs's hooks start dozens of programs on the node, with the container's variables, and sleep at a stop.
    yield "lxc.hook", ""
    yield "lxc.uts.name", config.hostname
    if config.arch in ("amd64", "i386"):
        yield "lxc.arch", config.arch
    yield "lxc.rootfs.path", f"dir:{files.stage / ROOT}"
    if config.mounts[ROOT].read_only:
        yield "lxc.rootfs.options", "ro"
    yield "lxc.tty.max", str(config.ttys)
    if not config.has_console:
        yield "lxc.console.path", "none"
    if files.console_log and not why_no_log(config):
        yield "lxc.console.logfile", str(files.console_log)
        yield "lxc.console.size", str(console_log.FILE_BYTES)
        yield "lxc.console.rotate", "1"
    if config.boots_a_system:
        # LXC 6.0.4 leaves the first terminal out of this variable, by which systemd starts the logins.
        terminals = (f"pts/{number + config.has_console}" for number in range(config.ttys))
        yield "lxc.environment", f"container_ttys={' '.join(terminals)}"
    else:
        yield "lxc.signal.halt", "SIGTERM"
        yield "lxc.environment", f"PATH={environment.PATH}"
        yield "lxc.environment", f"HOSTNAME={config.hostname}"
    for name, value in {"TERM": "linux", **config.env}.items():
        yield "lxc.environment", f"{name}={value}"


def _for_application(config: ContainerConfig) -> Lines:
    """Yields what Docker gives to a program, and an init system sets up by itself."""
    options = "nosuid,nodev,noexec,create=dir,optional"
    yield "lxc.mount.entry", f"shm dev/shm tmpfs {options},mode=1777,size={config.memory_mib}m 0 0"
    yield "lxc.mount.entry", f"mqueue dev/mqueue mqueue {options} 0 0"
    if not any(map(_may_share_network, config.raw)):
        groups = (each.inside + each.count - 1 for each in config.id_map.ranges if each.kind == "g")
        yield "lxc.sysctl.net.ipv4.ip_unprivileged_port_start", "0"
        yield "lxc.sysctl.net.ipv4.ping_group_range", f"0 {min(max(groups, default=_LAST_GID), _LAST_GID)}"


def _may_share_network(line: RawLine) -> bool:
    """Returns whether /proc/sys/net may be the node's with this line, or be missing."""
    if line.key.startswith("lxc.net."):
        return line.unquoted == "none"
    return line.key.startswith(("lxc.namespace.", "lxc.include")) or (
        line.key == "lxc.mount.auto" and not line.unquoted
    )


def _confinement(config: ContainerConfig, node: Node, files: Files) -> Lines:
    features = config.features
    for mapped in config.id_map.ranges:
        yield "lxc.idmap", str(mapped)
    if config.id_map:
        # As in LXC's userns.conf, but the list of allowed devices stays, so that more can be added to it.
        yield "lxc.cap.drop", ""
        yield "lxc.tty.dir", ""
    yield "lxc.seccomp.profile", str(files.seccomp)
    yield "lxc.seccomp.allow_nesting", "1"  # or LXC drops the profile on a node that is a container itself
    yield "lxc.apparmor.profile", "generated" if node.has_apparmor else "unconfined"
    if features.nesting:
        yield "lxc.apparmor.allow_nesting", "1"  # it also mounts the /proc and /sys that Docker needs
    if node.has_apparmor and config.has_strict_profile and config.boots_a_system:
        yield "lxc.environment", OLD_MOUNT_CALL  # for 'pct exec', and for other init systems than systemd
    for type in (*features.mount, *(("fuse", "fuse.*") if features.fuse else ())):
        yield "lxc.apparmor.raw", f"mount fstype={type},"


def _limits(config: ContainerConfig, node: Node, processors: Sequence[int]) -> Lines:
    yield "lxc.cgroup.relative", "1"
    yield "lxc.cgroup.dir.monitor", "monitor"
    yield "lxc.cgroup.dir.container", PAYLOAD
    yield "lxc.cgroup.dir.container.inner", "ns"
    for key, value in limits.values(config, processors).items():
        if value and key in node.enforces:
            yield f"lxc.cgroup2.{limits.FILES[key]}", value


def _mounts(config: ContainerConfig, files: Files) -> Lines:
    features = config.features
    if features.force_rw_sys and config.id_map:
        yield "lxc.mount.auto", "sys:rw"
    for name in _LXCFS_FILES:
        yield "lxc.mount.entry", f"/var/lib/lxcfs/{name} {name} none bind,optional 0 0"
    if features.fuse:
        yield "lxc.mount.entry", "/dev/fuse dev/fuse none bind,create=file 0 0"
    for mount in mount_points(config):
        options = ",".join(("bind", "create=dir", *(("ro",) if mount.read_only else ())))
        yield "lxc.mount.entry", f"{files.stage / mount.key} {_target(mount.path)} none {options} 0 0"


def mount_points(config: ContainerConfig) -> list[Mount]:
    """Returns the mounts but the root, each after the one that it lies in."""
    mounts = (mount for mount in config.mounts.values() if mount.key != ROOT)
    return sorted(mounts, key=lambda mount: mount.path.count("/"))


def _target(path: str) -> str:
    """Returns a path inside the container as a field of fstab(5)."""
    return path.lstrip("/").replace("\\", "\\134").replace(" ", "\\040")


def _devices(config: ContainerConfig, files: Files, numbers: Mapping[str, str]) -> Lines:
    for key, device in config.devices.items():
        yield "lxc.cgroup2.devices.allow", f"{numbers[key]} {'r' if device.deny_write else 'rw'}"
        yield "lxc.mount.entry", f"{files.stage / key} {_target(device.path)} none bind,create=file 0 0"


def _network(config: ContainerConfig) -> Lines:
    if not config.cards and not any(line.key.startswith("lxc.net.") for line in config.raw):
        yield "lxc.net.0.type", "empty"
    for key, card in config.cards.items():
        net = f"lxc.net.{key.removeprefix('net')}"
        yield f"{net}.type", "phys"  # LXC only moves it, because Kvorum has attached it with its VLANs
        yield f"{net}.link", veth.guest_end(config.vmid, key)
        yield f"{net}.name", card.name
        yield f"{net}.flags", "up"
        for version, address, gateway in static_addresses(card) if card.host_managed else ():
            yield f"{net}.ipv{version}.address", address
            if gateway:
                yield f"{net}.ipv{version}.gateway", gateway


def _seccomp(config: ContainerConfig) -> str:
    rules = [f"{call} errno 1" for call in _FORBIDDEN_CALLS]
    if config.id_map and not config.features.keyctl:
        rules.append("keyctl errno 38")  # containers with the same ids would share their users' keys
    return "\n".join(("2", "denylist", "reject_force_umount", "[all]", *rules, ""))


def _hook(files: Files) -> str:
    """LXC does not reboot a container whose post-stop hook fails. Kvorum does, with the current settings.

    The first process waits while the file ``held`` exists, but not for a daemon that has died. It never runs
    if HA has paused the container. A later pause freezes the unit, in which this script runs.
    """
    return (
        'case "$1 ${LXC_TARGET-}" in\n'
        "start-host*)\n"
        f"    [ ! -e {Paths.system().ha_pause(files.vmid)} ] || exit\n"
        f'    [ ! -e {files.held} ] || echo "$LXC_PID" >{files.held}\n'
        '    [ -z "${NOTIFY_SOCKET-}" ] || systemd-notify --ready || exit\n'
        f"    n=0; while [ -e {files.held} ] && [ $((n += 1)) -le 600 ]; do sleep 0.1; done ;;\n"
        f'"post-stop reboot") : >{files.reboot}; exit 1 ;;\n'
        "esac\n"
    )


def _warnings(config: ContainerConfig, node: Node) -> Iterator[str]:
    yield limits.unenforced_warning(config, node)
    if not node.has_apparmor:
        yield "AppArmor is not active on this node, so no profile confines the container"
    if config.features.mknod and config.id_map:
        yield "features: mknod=1 has no effect; give the container each device as dev0, dev1, …"
    for key, card in config.cards.items():
        if card.host_managed and card.ip6 == "dhcp":
            yield f"{key}: ip6=dhcp has no effect on a host-managed card; use ip6=auto or an address"
