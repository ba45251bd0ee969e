"""Runs a container's ``lxc-start`` in a transient systemd unit, which outlives Kvorum's daemons."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.core.cgroup import CGROUPS, Cgroup
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, StartFailed
from kvorum.core.paths import Paths
from kvorum.core.small_files import text_in
from kvorum.guests.container.lxc import compiler, log, raw_lines
from kvorum.guests.container.lxc.files import Files
from kvorum.guests.container.start_checks import first_process
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.qemu.host_resources import HOST_UNIT
from kvorum.guests.qemu.process import Process, control_groups, start_time
from kvorum.storage.host import programs
from kvorum.storage.host.own_thread import in_own_thread

if TYPE_CHECKING:
    from kvorum.core.systemd import Systemd

SLICE = "lxc.slice"
START_S = 120.0
COMMAND_S = 30.0
_SHUTDOWN_S = 60
_STOPPER = "stop"
_TASKS_SHARE = 1 / 3
"""The share of the node's processes and threads that one container may have, as for a user who logs in."""
_OPEN_FILES = 524_288
"""systemd's hard limit. An application gets it as its soft limit too, because few images raise that."""
_END_S = 10.0
"""How long LXC's monitor gets to clean up after the container's processes have ended."""
_NEEDED = ["lxc.service", "lxcfs.service"]
"""lxc.service loads AppArmor's profiles. At its own stop, it shuts down every container that still runs."""

Properties = Mapping[str, tuple[str, object]]
"""The D-Bus signature and the value of each property of a unit."""
_APPLICATION: Properties = {
    "LimitNOFILE": ("t", _OPEN_FILES),
    "LimitNOFILESoft": ("t", _OPEN_FILES),
    "IgnoreSIGPIPE": ("b", False),
}
"""The first process inherits these. An init system sets them itself."""


async def run(*command: str) -> str:
    """Run a program that talks to a container, and return its output. Raises ``KvorumError``."""
    return await in_own_thread(lambda: programs.run(command, COMMAND_S))


def start_command(files: Files, config: ContainerConfig, wrapper: Sequence[str] = ()) -> list[str]:
    """Returns the command that runs a container until it ends. A ``wrapper`` of its program runs as root."""
    level = "DEBUG" if config.flag("debug") else "INFO"
    options = ("--logfile", str(files.log), "--logpriority", level, "--pidfile", str(files.monitor_pid))
    as_root = ("--define", "lxc.init.uid=0", "--define", "lxc.init.gid=0") if wrapper else ()
    words = (*as_root, "--", *wrapper, *first_process(config))
    return ["/usr/bin/lxc-start", "--foreground", "--name", str(files.vmid), *options, *words]


def _failure(config: ContainerConfig, reason: str) -> KvorumError:
    return raw_lines.blamed_in(config, reason) or StartFailed(f"{config.label} did not start: {reason}")


def cgroup_of(vmid: int) -> Cgroup:
    """Returns the cgroup of a container's unit."""
    return Cgroup(CGROUPS / SLICE / f"pve-container-{vmid}.service")


class Unit:
    """The unit of one container. It exists only while the container runs."""

    def __init__(self, systemd: Systemd, files: Files) -> None:
        self._systemd = systemd
        self._files = files
        self.cgroup = cgroup_of(files.vmid)
        self.name = self.cgroup.path.name
        self.payload = Cgroup(self.cgroup.path / compiler.PAYLOAD)
        """Has the container's processes and limits, without LXC's monitor."""

    async def start(
        self,
        config: ContainerConfig,
        prepare: Callable[[int], Awaitable[None]] | None,
        wrapper: Sequence[str],
    ) -> int:
        """Start the container, and return the pid of its first process, or 0 if its work is done already.

        ``prepare`` gets that pid before the program runs. Raises ``StartFailed`` with LXC's reason.
        """
        files, failure = self._files, ""
        files.write(files.log, "")
        await self.stop_beside(_STOPPER)  # that of the previous run would stop this one
        properties: Properties = {
            "Description": ("s", f"{config.label} ({config.name})"),
            "Type": ("s", "notify"),
            "NotifyAccess": ("s", "all"),
            "StandardOutput": ("s", "null"),
            "StandardError": ("s", "null"),  # a container without a console inherits both
            "Delegate": ("b", True),
            "KillMode": ("s", "mixed"),
            "TasksMaxScale": ("u", int(_TASKS_SHARE * (2**32 - 1))),
            "CPUWeight": ("t", config.cpu_weight),
            "TimeoutStartUSec": ("t", int(START_S * 1e6)),
            "Wants": ("as", _NEEDED),
            "After": ("as", [*_NEEDED, "network.target", "remote-fs.target"]),
            "Before": ("as", [HOST_UNIT]),
        }
        if not config.boots_a_system:
            properties = {**properties, **_APPLICATION}
        files.held.unlink(missing_ok=True)
        if prepare:
            files.write(files.held, "")
        try:
            await self._start(self.name, start_command(files, config, wrapper), properties)
            await self._add_stopper(config)
            if prepare and (pid := text_in(files.held).strip()):
                await prepare(int(pid))
            files.held.unlink(missing_ok=True)
            # The monitor answers only after it has executed the first process.
            if pid := (await run("lxc-info", "--name", str(files.vmid), "--pid", "--no-humanize")).strip():
                return int(pid)
        except KvorumError as error:
            failure = str(error)
        await self.remove()
        # It may have come after the container's end. Not in ``remove``, where a host's shutdown would wait.
        await self.stop_beside(_STOPPER)
        text = text_in(files.log)
        if not log.has_started(text):
            raise _failure(config, log.reason(text) or failure or "LXC gives no reason")
        if crash := log.crash(text):
            raise _failure(config, f"{crash}; 'pct logs {config.vmid}' shows its output")
        return 0

    async def _add_stopper(self, config: ContainerConfig) -> None:
        """Let ``systemctl stop`` shut the container down, or kill it if HA has paused it.

        The container's own unit must have no ExecStop. systemd waits until such a command executes, so it
        would hang as a whole while HA has frozen the unit's cgroup.
        """
        vmid = self._files.vmid
        script = (
            f"if [ -e {Paths.system().ha_pause(vmid)} ]; then echo 1 >{self.cgroup.path}/cgroup.kill; "
            f"else exec /usr/bin/lxc-stop --name {vmid} --timeout {_SHUTDOWN_S} --quiet; fi"
        )
        properties: Properties = {
            "Description": ("s", f"Shutdown of {config.label}"),
            "Type": ("s", "oneshot"),
            "RemainAfterExit": ("b", True),
            "ExecStop": ("a(sasb)", [["/bin/sh", ["/bin/sh", "-c", script], True]]),
            "StandardError": ("s", "null"),
            "StopPropagatedFrom": ("as", [self.name]),  # BindsTo would start a container that has just ended
            "After": ("as", [self.name]),
            "Before": ("as", [HOST_UNIT]),
        }
        await self._start(self._beside(_STOPPER), (), properties)

    async def start_beside(self, name: str, description: str, command: Sequence[str]) -> None:
        """Start a helper in a unit of its own, which ends with the container. Raises ``KvorumError``."""
        properties: Properties = {
            "Description": ("s", description),
            "Type": ("s", "exec"),
            "BindsTo": ("as", [self.name]),
            "After": ("as", [self.name]),
        }
        await self.stop_beside(name)
        await self._start(self._beside(name), command, properties)

    async def stop_beside(self, name: str) -> None:
        """End a helper if it runs."""
        with contextlib.suppress(KvorumError):
            await self._systemd.stop(self._beside(name))

    def _beside(self, name: str) -> str:
        return self.name.replace(".service", f"-{name}.service")

    async def _start(self, name: str, command: Sequence[str], own: Properties) -> None:
        from dbus_fast import Variant  # imported late: pveproxy loads this module but starts no guests

        properties: Properties = {
            "ExecStartEx": ("a(sasas)", [[command[0], list(command), ["no-env-expand"]]] if command else []),
            "Slice": ("s", SLICE),
            "CollectMode": ("s", "inactive-or-failed"),
            **own,
        }
        variants = {key: Variant(*value) for key, value in properties.items()}
        await self._systemd.start_transient(name, variants, timeout=START_S + COMMAND_S)

    def monitor(self) -> Process | None:
        """Returns ``lxc-start``, which lives as long as the container, or ``None`` if it has ended."""
        text = text_in(self._files.monitor_pid).strip()
        pid = int(text) if text.isdecimal() else 0
        started = start_time(pid) if pid else 0
        if not started or f"/{self.name}" not in control_groups(pid):
            return None
        return Process.attach(pid, started, self._files.log)

    async def set_weight(self, weight: int) -> None:
        """Change the container's share of processor time. Raises ``KvorumError``."""
        from dbus_fast import Variant

        await self._systemd.set_properties(self.name, {"CPUWeight": Variant("t", weight)})

    async def set_limit(self, file: str, value: str) -> None:
        """Write a limit. A lower one waits until the kernel has freed memory. Raises ``GuestError``."""
        path: Path = self.payload.path / file
        try:
            await in_own_thread(lambda: path.write_text(f"{value}\n"))
        except OSError as error:
            raise GuestError(f"the kernel refuses '{value}' for {file}: {error.strerror}") from error

    async def kill(self, deadline_s: float) -> bool:
        """Kill the container's processes, also frozen ones. Returns whether they have ended in time."""
        with contextlib.suppress(OSError):  # the group has ended meanwhile
            self.payload.kill()
            return await asyncio.to_thread(self.payload.wait_empty, deadline_s)
        return True

    async def remove(self) -> None:
        """Wait for the unit's end, and force it if it takes too long."""
        with contextlib.suppress(OSError):
            if not await asyncio.to_thread(self.cgroup.wait_empty, _END_S):
                self.cgroup.kill()
        with contextlib.suppress(KvorumError):  # systemd has forgotten a unit that has ended
            await self._systemd.stop(self.name, timeout=COMMAND_S)
