"""Translates a container's raw ``lxc.*`` lines for this version of LXC, or refuses them. Does no I/O.

A line that LXC does not know would make each of LXC's programs fail for the container. A line that is left
out silently might have been a protection. So such a line prevents the start.
"""

from __future__ import annotations

import re

from kvorum.core.errors import Failure
from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.config.document import RawLine
from kvorum.guests.model.container_config import ContainerConfig, program_lines

_KNOWN = re.compile(
    r"""lxc\.(?:
      apparmor\.(?:allow_incomplete|allow_nesting|profile|raw) | arch | autodev(?:\.tmpfs\.size)?
    | cap\.(?:drop|keep) | cgroup2\.[a-z]+\.[\w.]+ | console\.(?:buffer\.size|logfile|path|rotate|size)
    | environment | group
    | hook\.(?:autodev|mount|post-stop|pre-mount|pre-start|start|start-host|stop|version)
    | include | init\.(?:cmd|cwd|gid|groups|uid) | keyring\.session | monitor\.(?:signal\.pdeath|unshare)
    | mount\.(?:auto|entry|fstab) | namespace\.(?:clone|keep|share\.[a-z]+) | no_new_privs
    | net\.\d+\.(?:flags|hwaddr|ipv[46]\.(?:address|gateway)|ipvlan\.(?:isolation|mode)|l2proxy|link
        |macvlan\.mode|mtu|name|script\.(?:down|up)|type|vlan\.id
        |veth\.(?:ipv[46]\.route|mode|n_rxqueues|n_txqueues|pair|vlan\.id|vlan\.tagged\.id))
    | prlimit\.[a-z]+ | proc\.\w+ | pty\.max | rootfs\.options | sched\.core
    | seccomp\.(?:allow_nesting|notify\.(?:cookie|proxy)|profile) | selinux\.context(?:\.keyring)?
    | signal\.(?:halt|reboot|stop) | sysctl\.[-\w.]+ | time\.offset\.(?:boot|monotonic) | tty\.(?:dir|max)
    | uts\.name
    )""",
    re.VERBOSE | re.ASCII,
)
"""The keys of lxc.container.conf(5) in LXC 6.0 that an administrator may set."""
_OWN = re.compile(
    r"lxc\.(?:cgroup\.(?:dir.*|relative)|ephemeral|log\..*|rootfs\.(?:managed|mount|path)|start\..*)"
)
_RENAMED = {
    "lxc.aa_profile": "lxc.apparmor.profile",
    "lxc.cgroup.devices.allow": "lxc.cgroup2.devices.allow",
    "lxc.cgroup.devices.deny": "lxc.cgroup2.devices.deny",
    "lxc.environment.hooks": "lxc.environment",
    "lxc.environment.runtime": "lxc.environment",
}
_HOOKS_WITH_ENVIRONMENT = ("lxc.hook.autodev", "lxc.hook.mount", "lxc.hook.pre-mount")
"""LXC runs these hooks on the node's files, but with the container's variables, such as LD_PRELOAD."""


def translated(config: ContainerConfig) -> list[tuple[str, str]]:
    """Returns the key and the value of each raw line but ``lxc.idmap``. Raises ``GuestConfigError``."""
    lines = []
    for line in config.raw:
        key = _RENAMED.get(line.key, line.key)
        if key == "lxc.idmap":
            continue
        if objection := _objection(config, key, line.unquoted):
            raise _refusal(config, line, objection)
        lines.append((key, line.unquoted))
    return lines


def in_last_snapshot(config: ContainerConfig) -> str:
    """Returns a notice if the file ends with raw lines that only a snapshot has, as after ``>>``; or "".

    It is no warning, because the lines may also have been removed on purpose since the snapshot.
    """
    last, in_effect = config.document.parts[-1], {(line.key, line.value) for line in config.raw}
    lines = list(last.raw_lines)
    if config.may_have_image:  # another image, or a change of a variable, replaces the program's
        lines = program_lines.split(lines, privileged=False)[1]
    idle = [line for line in lines if (line.key, line.value) not in in_effect]
    if not idle:
        return ""
    return (
        f"NOTICE: {config.document.location(idle[0].line)}: the lines for "
        f"{', '.join(dict.fromkeys(line.key for line in idle))} belong to the snapshot '{last.name}', and "
        f"have no effect; to use them, move them above the line [{config.document.parts[1].name}]"
    )


def blamed_in(config: ContainerConfig, reason: str) -> GuestConfigError | None:
    """Returns the error for the raw line that LXC's ``reason`` for a failed start is about, if any."""
    for line in sorted(config.raw, key=lambda line: -len(line.value)):
        key, value = _RENAMED.get(line.key, line.key), line.unquoted
        if "Failed to parse" in reason and f'"{key} = {value}' in reason:
            shown = "this value" if key == "lxc.environment" else f"the value '{value}'"
            return _refusal(config, line, f"can't have {shown}; correct the line, or remove it")
        source = "".join(value.split()[:1])
        failure = re.search(rf'([^;]*) - Failed to mount "{re.escape(source)}"', reason)
        if key == "lxc.mount.entry" and failure:
            cause = failure[1].strip()
            return _refusal(config, line, f"can't mount '{source}' ({cause}); correct the line, or remove it")
    return None


def _refusal(config: ContainerConfig, line: RawLine, objection: str) -> GuestConfigError:
    message = f"{config.label} can't start: {config.document.location(line.line)}: {line.key} {objection}"
    return GuestConfigError(message).meaning(Failure.NEVER)


def _objection(config: ContainerConfig, key: str, value: str) -> str:
    if _OWN.fullmatch(key):
        return "is set by Kvorum; remove the line"
    if key.startswith("lxc.cgroup."):
        return "is for cgroup v1, which this node does not use; write an lxc.cgroup2 line, or remove it"
    if not _KNOWN.fullmatch(key):
        return "is unknown to LXC 6; correct the line (see 'man lxc.container.conf'), or remove it"
    if key in _HOOKS_WITH_ENVIRONMENT and value and config.env:
        return "would run on the node with the variables of 'env'; write those as lxc.environment lines"
    if key == "lxc.include" and value and config.env:
        return "may add hooks that get 'env' on the node; write the variables as lxc.environment lines"
    if key == "lxc.mount.entry" and value:
        fields = value.split()
        if len(fields) < 4:
            return "is incomplete; write 'SOURCE TARGET TYPE OPTIONS'"
        if wrong := re.search(r"(?:^|,)(create=(?!(?:dir|file)(?:,|$))[^,]*)", fields[3]):
            return f"has the option '{wrong[1]}'; write create=file or create=dir"
    return ""
