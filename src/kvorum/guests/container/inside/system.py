"""Plans what a container gets at each start, apart from its network: names, time zone, units and ttys."""

from __future__ import annotations

import re
from dataclasses import dataclass

from kvorum.core.resolver import SEARCH_KEYWORDS, Resolver, setting
from kvorum.guests.container.inside.files import BEGIN, END, Files, Plan, around_ours, lines_of, text_of

SYSTEMD = ("/usr/lib/systemd/systemd", "/lib/systemd/systemd")
UNITS = "/etc/systemd/system"
ZONES = "/usr/share/zoneinfo"
_MASKED = tuple(
    f"{UNITS}/{name}"
    for name in (
        "sys-kernel-config.mount", "sys-kernel-debug.mount", "sys-kernel-tracing.mount",
        "systemd-modules-load.service",
    )
)  # fmt: skip
"""These units fail in a container, and systemd would call the system degraded."""
_OLD_MOUNTS = "/etc/systemd/system.conf.d/10-kvorum.conf"
OLD_MOUNT_CALL = "LIBMOUNT_FORCE_MOUNT2=always"
"""Makes mount(8) use mount(2), whose type and source AppArmor can check.

AppArmor sees the newer calls as a move from nowhere, and a rule for that would allow any mount.
"""
_SINCE_256, _GENERATOR = "/usr/bin/run0", "/etc/systemd/system-generators/lxc"
NIXOS = ("/nix/store", "/sbin/init", "/etc/NIXOS", "/etc/os-release", "/usr/lib/os-release")
READ = (
    _OLD_MOUNTS,
    "/etc/hostname",
    "/etc/hosts",
    "/etc/resolv.conf",
    "/etc/timezone",
    "/etc/localtime",
    "/etc/inittab",
    "/etc/securetty",
)
SEEN = (*SYSTEMD, *_MASKED, "/sbin/getty", _SINCE_256, _GENERATOR, *NIXOS)
_OWN_ADDRESS = "127.0.1.1"
_SWITCHED_OFF = "#no such tty# "
_GETTY = re.compile(r"[^#:]*:[^:]*:respawn:.*getty.*\btty(\d{1,2})\b")


@dataclass(frozen=True, slots=True)
class Zone:
    """A time zone's name, and the host's file for it."""

    name: str
    data: str


def is_nixos(files: Files) -> bool:
    """Returns whether a system is NixOS, which fills /etc only at its first boot."""
    store, init, mark, *releases = NIXOS
    return files.has(store) and files.has(init) and (files.has(mark) or not files.has(*releases))


def plan_nixos(plan: Plan, hostname: str) -> None:
    """Set the host name, unless NixOS does. Its files in /etc are links into a store that must not change."""
    if not ((entry := plan.files.entries.get("/etc/hostname")) and entry.link):
        plan.write("/etc/hostname", f"{hostname.partition('.')[0]}\n")


def plan_mounts(plan: Plan, vmid: int, *, are_restricted: bool) -> None:
    """Let systemd mount what AppArmor allows without ``nesting``. Warn if that is not enough."""
    files = plan.files
    if not are_restricted:
        plan.remove(_OLD_MOUNTS)
        return
    if files.has(*SYSTEMD):
        plan.write(_OLD_MOUNTS, f"[Manager]\nDefaultEnvironment={OLD_MOUNT_CALL}\n")
    # distrobuilder's generator switches off the services' credentials and sandboxes.
    if (files.has(_SINCE_256) and not files.has(_GENERATOR)) or is_nixos(files):
        plan.warnings.append(
            "Services of this system may fail, because AppArmor denies their mounts. Run "
            f"'pct set {vmid} --features nesting=1', and then 'pct reboot {vmid}'."
        )


def plan_names(plan: Plan, hostname: str, address: str, resolver: Resolver) -> None:
    """Set the host name and the name servers. ``address`` is the container's first static one, or empty."""
    files = plan.files
    short, dot, _ = hostname.partition(".")
    full = hostname if dot or not resolver.domains else f"{hostname}.{resolver.domains[0]}"
    own = " ".join((address or _OWN_ADDRESS, *dict.fromkeys((full, short))))
    plan.write(
        "/etc/hosts", hosts(files.text("/etc/hosts"), own, {files.text("/etc/hostname").strip(), short})
    )
    plan.write("/etc/hostname", f"{short}\n")
    if resolver.servers:
        # A link leads to a file in /run, which is gone when the container starts.
        plan.write(
            "/etc/resolv.conf", resolv_conf(files.text("/etc/resolv.conf"), resolver), follows_link=False
        )


def hosts(old: str, own: str, former_names: set[str]) -> str:
    """Returns /etc/hosts with the line ``own``. The line for the template's name goes."""
    before, after = around_ours(lines_of(old))
    if after is None:
        stale = {_OWN_ADDRESS, "LXC_NAME", *former_names}
        before = [line for line in before if not (_OWN_ADDRESS in line and set(line.split()) <= stale)]
    if not any("localhost" in line.partition("#")[0].split() for line in (*before, *(after or ()))):
        before = ["127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback", *before]
    return text_of([*before, BEGIN, own, END, *(after or ())])


def resolv_conf(old: str, resolver: Resolver) -> str:
    """Returns resolv.conf with our servers. In a file without our block, they replace the other servers."""
    before, after = around_ours(lines_of(old))
    if after is None:
        before, after = (
            [],
            [line for line in before if setting(line)[0] not in ("nameserver", *SEARCH_KEYWORDS)],
        )
    search = [f"search {' '.join(resolver.domains)}"] if resolver.domains else []
    return text_of(
        [*before, BEGIN, *search, *(f"nameserver {each}" for each in resolver.servers), END, *after]
    )


def plan_zone(plan: Plan, zone: Zone) -> None:
    """Set the time zone. A container without the zone's file gets the host's."""
    if plan.files.has(f"{ZONES}/{zone.name}"):
        plan.link("/etc/localtime", f"{ZONES}/{zone.name}")
    else:
        plan.write("/etc/localtime", zone.data, follows_link=False)
    if plan.files.has("/etc/timezone"):
        plan.write("/etc/timezone", f"{zone.name}\n")


def plan_init(plan: Plan, ttys: int) -> None:
    """Mask the units that can't work, and offer a login on each tty. systemd learns its ttys from LXC."""
    files = plan.files
    if files.has(*SYSTEMD):
        for path in _MASKED:
            if path not in files.entries:
                plan.link(path, "/dev/null")
    elif files.has("/etc/inittab") and files.has("/sbin/getty"):
        plan.write("/etc/inittab", inittab(files.text("/etc/inittab"), ttys))
    if files.has("/etc/securetty"):
        known = lines_of(files.text("/etc/securetty"))
        names = [f"{kind}{n}" for n in range(1, ttys + 1) for kind in ("tty", "lxc/tty", "pts/")]
        plan.write("/etc/securetty", text_of([*known, *(name for name in names if name not in known)]))


def inittab(old: str, ttys: int) -> str:
    """Returns an inittab of BusyBox or sysvinit with a getty on the first ``ttys`` terminals only."""
    lines, missing = [], set(range(1, ttys + 1))
    for written in lines_of(old):
        line = written.removeprefix(_SWITCHED_OFF)
        number = int(match[1]) if (match := _GETTY.match(line[:200])) else 0
        missing.discard(number)
        lines.append(_SWITCHED_OFF + line if number > ttys else line)
    has_levels = ":initdefault:" in old
    for number in sorted(missing):
        start = f"t{number}:2345" if has_levels else f"tty{number}:"
        lines.append(f"{start}:respawn:/sbin/getty 38400 tty{number}")
    return text_of(lines)
