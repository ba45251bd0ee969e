"""Runs one machine of a lab: creates its files, connects its network, boots it and cuts its power.

This code runs inside the lab's own namespaces (see ``supervisor``). When those namespaces end, all the
machine's mounts and processes end too.
"""

from __future__ import annotations

import asyncio
import os
import re
import secrets
import shutil
import socket
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from kvorum.core.cgroup import Cgroup
from kvorum.core.errors import DeadlineExceeded, KvorumError
from kvorum.devtools.lab import boot_progress, kernel, kvm, machine_files, machine_setup, plan
from kvorum.devtools.lab.watchdog import SimulatedWatchdog

_DEVICES = ("/dev/fuse", "/dev/loop-control", "/dev/net/tun")
_SAMPLE_S = 1.0
_KILL_S = 15.0
_FREEZE_S = 2.0
"""How long a killed process may take to complete the freeze of a file system."""
_TOOL_TIMEOUT_S = 60.0


class MachineRuntime:
    """A lab machine's processes, mounts and switch ports.

    ``state`` is booting, running, frozen, off, or cut (after a power cut).
    """

    def __init__(
        self,
        machine: plan.Machine,
        lab: plan.Plan,
        places: plan.Places,
        cgroup: Cgroup,
        reset: Callable[[], Awaitable[None]],
    ) -> None:
        """The machine begins in the state ``off``.

        ``reset`` is called when the machine's watchdog expires, and must cut the power and boot the machine.
        """
        self.machine = machine
        self.leader: int | None = None
        self.state = "off"
        self._lab = lab
        self._places = places
        self._machine_places = places.machine(machine.name)
        self._cgroup = cgroup
        self._nspawn: asyncio.subprocess.Process | None = None
        self._lossy_server: asyncio.subprocess.Process | None = None
        self._exit_watcher: asyncio.Task[None] | None = None
        self._console_start = 0
        """Where the output of the latest boot begins."""
        self.watchdog = SimulatedWatchdog(self._machine_places.watchdog, reset)

    @property
    def cgroup(self) -> Cgroup:
        """The control group of all the machine's processes."""
        return self._cgroup

    @property
    def resets(self) -> int:
        """How often the watchdog has reset the machine."""
        return self.watchdog.resets

    @property
    def _has_lossy(self) -> bool:
        return self._lab.lossy and not self.machine.plain

    async def create_filesystems(self, root: Path, password_hash: str) -> None:
        """Create the machine's disks and its overlay over ``root``. Raises ``OSError`` or ``KvorumError``."""
        places = self._machine_places
        for folder in (places.root, places.upper, places.work, places.vz, places.btrfs, places.disks):
            folder.mkdir(parents=True, exist_ok=True)
        kernel.mount(
            "overlay",
            places.root,
            "overlay",
            options=f"lowerdir={root},upperdir={places.upper},workdir={places.work}",
        )
        self._write_files(password_hash)
        if not self.machine.plain:
            if self._lab.local_mib:
                kernel.mount("none", places.vz, "tmpfs", options=f"size={self._lab.local_mib}m,mode=755")
            await self._make_disks()
            await self.watchdog.open()

    def _write_files(self, password_hash: str) -> None:
        root = self._machine_places.root
        files = machine_setup.machine_files(self.machine, self._lab, password_hash, secrets.token_hex(16))
        machine_files.write(root, self.machine.name, files, password_hash)
        units = root / "etc/systemd/system"
        for unit in machine_setup.masked_units():
            (units / unit).unlink(missing_ok=True)
            (units / unit).symlink_to("/dev/null")
        if not self.machine.plain and (root / "usr/sbin/zfs-fuse").exists():
            wants = units / "multi-user.target.wants/zfs-fuse.service"
            wants.parent.mkdir(exist_ok=True)
            wants.unlink(missing_ok=True)
            wants.symlink_to("/etc/systemd/system/zfs-fuse.service")
            (units / "sysinit.target.wants/zfs-fuse.service").unlink(missing_ok=True)
        (root / "var/log/journal").mkdir(parents=True, exist_ok=True)
        for mount_point in (
            "mnt/shared",
            "mnt/btrfs",
            "var/lib/lab-disks",
            "var/lib/lab-watchdog",
            "var/lib/vz",
            "var/lib/pve-cluster",
        ):
            (root / mount_point).mkdir(parents=True, exist_ok=True)

    async def _make_disks(self) -> None:
        for name in ("btrfs.img", "zfs.img"):
            with (self._machine_places.disks / name).open("ab") as disk:
                disk.truncate(plan.DISK_BYTES)
        disk_path = str(self._machine_places.disks / "btrfs.img")
        await run("mkfs.btrfs", "--quiet", "--label", self.machine.name, disk_path)
        await run("mount", "-t", "btrfs", "-o", "loop", disk_path, str(self._machine_places.btrfs))

    async def boot(self) -> None:
        """Switch the machine on and wait until its systemd has started everything.

        Raises ``KvorumError`` with the reason when the boot fails. The machine is then off.
        """
        self.state = "booting"
        try:
            await self._boot()
        except BaseException:
            try:
                await self._remove_power()  # a machine that boots too slowly is still running
            finally:
                self.state = "off"
            raise
        self.state = "running"

    async def _boot(self) -> None:
        # A command that entered the machine while it went down may still be in the control group.
        if not await asyncio.to_thread(self._cgroup.clear, _KILL_S):
            raise DeadlineExceeded(
                f"the old processes of {self.machine.name} did not end within {_KILL_S:g} s"
            )
        self._cgroup.create()
        self._cgroup.hand_down_controllers()
        if self._has_lossy:
            await self._start_lossy()
        await self._plug_in()
        notify_socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        notify_path = self._places.state / f"{self.machine.name}.notify"
        notify_path.unlink(missing_ok=True)
        notify_socket.bind(str(notify_path))
        candidates = (*_DEVICES, kvm.DEVICE) if kvm.runs_guests() else _DEVICES
        devices = tuple(d for d in candidates if os.access(d, os.F_OK))
        argv = machine_setup.nspawn_argv(self.machine, self._places, lossy=self._has_lossy, devices=devices)
        with notify_socket, self._machine_places.console.open("ab") as console:
            self._console_start = console.tell()
            self._nspawn = await asyncio.create_subprocess_exec(
                *argv,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                env={**os.environ, "NOTIFY_SOCKET": str(notify_path)},
                preexec_fn=self._cgroup.join,
            )
            await self._wait_ready(notify_socket, self._nspawn)
        notify_path.unlink(missing_ok=True)
        self._exit_watcher = asyncio.create_task(self._watch_exit(self._nspawn))

    async def _wait_ready(self, notify_socket: socket.socket, nspawn: asyncio.subprocess.Process) -> None:
        ready = asyncio.create_task(self._receive_ready(notify_socket))
        exited = asyncio.create_task(nspawn.wait())
        stalled = asyncio.create_task(self._until_stalled())
        try:
            await asyncio.wait({ready, exited, stalled}, return_when=asyncio.FIRST_COMPLETED)
            if ready.done():
                return ready.result()
            if exited.done():
                raise KvorumError(self._failure(f"systemd-nspawn ended with status {exited.result()}", ""))
            raise DeadlineExceeded(self._failure(stalled.result(), await self._jobs()))
        finally:
            for task in (ready, exited, stalled):
                task.cancel()
            await asyncio.wait({ready, exited, stalled})  # the socket must not be closed under its reader

    async def _receive_ready(self, notify_socket: socket.socket) -> None:
        while True:
            notification = await asyncio.get_running_loop().sock_recv(notify_socket, 4096)
            for line in notification.decode(errors="replace").splitlines():
                if line.startswith("X_NSPAWN_LEADER_PID="):
                    self.leader = int(line.partition("=")[2])
                elif line == "READY=1":
                    return

    async def _until_stalled(self) -> str:
        """Wait for as long as the boot makes progress, and then return why the wait has ended."""
        began, progress = time.monotonic(), boot_progress.Sample(0.0, 0.0, 0)
        while True:
            await asyncio.sleep(_SAMPLE_S)
            now = self._sample(time.monotonic() - began)
            progress = boot_progress.latest_progress(progress, now)
            if reason := boot_progress.reason_to_give_up(progress, now):
                return reason

    def _sample(self, seconds: float) -> boot_progress.Sample:
        processor_s = 0.0
        with suppress(OSError):  # the console's output then decides alone
            if usage := re.search(r"usage_usec (\d+)", (self._cgroup.path / "cpu.stat").read_text()):
                processor_s = int(usage[1]) / 1e6
        return boot_progress.Sample(seconds, processor_s, self._machine_places.console.stat().st_size)

    async def _jobs(self) -> str:
        """Returns the list of the jobs of the machine's systemd, or "" if systemd does not answer."""
        if self.leader is None:
            return ""
        enter = ("nsenter", f"--target={self.leader}", "--mount", "--pid")
        try:
            return await run(*enter, "systemctl", "list-jobs", "--no-legend", "--full", timeout_s=_KILL_S)
        except KvorumError:
            return ""

    def _failure(self, reason: str, jobs: str) -> str:
        console = self._machine_places.console.read_bytes()[self._console_start :].decode(errors="replace")
        return boot_progress.failure(self.machine.name, reason, jobs, console)

    async def _watch_exit(self, nspawn: asyncio.subprocess.Process) -> None:
        """Wait until the machine goes down by itself, and boot it again if it asked for a reboot."""
        code = await nspawn.wait()
        self.leader = None
        self._cgroup.kill()
        await asyncio.to_thread(self._cgroup.wait_empty, _KILL_S)
        await self._unplug()
        self.state = "off"
        if code == plan.EXIT_REBOOT:
            try:
                await self.boot()
            except (KvorumError, OSError) as error:
                sys.stderr.write(f"{self.machine.name} did not come back from its reboot: {error}\n")

    async def cut(self) -> None:
        """Cut the power: kill every process at once. With ``--lossy``, unsynced writes are lost too.

        The network is disconnected first. Otherwise the kernel would close the connections of the killed
        processes, and the peers would notice at once. A real power cut gives them no such signal.
        """
        self.watchdog.disarm()
        if self._exit_watcher:
            self._exit_watcher.cancel()
            with suppress(asyncio.CancelledError):
                await self._exit_watcher
            self._exit_watcher = None
        await self._remove_power()
        self.state = "cut"

    async def _remove_power(self) -> None:
        for network in self.machine.networks:
            with suppress(KvorumError):  # it was off, or went down just now
                await run("ip", "link", "set", self.machine.port(network), "down")
        self.watchdog.power_off()
        await asyncio.to_thread(self._kill)
        self.watchdog.power_off()  # the machine may have fed it until this moment
        if self._nspawn:
            async with asyncio.timeout(_KILL_S):
                await self._nspawn.wait()
            self._nspawn = None
        if not await asyncio.to_thread(self._cgroup.wait_empty, _KILL_S):
            raise DeadlineExceeded(f"the processes of {self.machine.name} did not end within {_KILL_S:g} s")
        self.leader = None
        await self._unplug()

    def _kill(self) -> None:
        """Kill all processes, and thaw the volumes of the machine's containers. This blocks.

        The host's kernel would keep a volume frozen, and no signal ends a process that waits to write to it.
        """
        with ExitStack() as stack:
            volumes: list[int] = []
            with suppress(OSError):  # the machine is off
                table = Path(f"/proc/{self.leader}/mountinfo").read_text()
                for folder in re.findall(r" (/run/kvorum-volumes/\d+/\w+) ", table):
                    with suppress(OSError):
                        volumes.append(os.open(f"/proc/{self.leader}/root{folder}", os.O_DIRECTORY))
                        stack.callback(os.close, volumes[-1])
            self._cgroup.kill()
            if volumes:
                self._cgroup.wait_empty(_FREEZE_S)
            for volume in volumes:
                with suppress(OSError):
                    kernel.thaw(volume)

    async def freeze(self, frozen: bool) -> None:
        """Stop or continue the whole machine. Raises ``DeadlineExceeded`` when that takes too long."""
        if not await asyncio.to_thread(self._cgroup.set_frozen, frozen):
            raise DeadlineExceeded(
                f"{self.machine.name} did not {'freeze' if frozen else 'thaw'} within 10 s: "
                "a process waits in the kernel; try again"
            )
        self.state = "frozen" if frozen else "running"

    async def unmount_filesystems(self) -> None:
        """Unmount the machine's file systems. The machine must be off."""
        for target in (self._machine_places.btrfs, self._machine_places.vz, self._machine_places.root):
            with suppress(OSError):
                kernel.unmount(target)

    async def _start_lossy(self) -> None:
        places = self._machine_places
        for folder in (places.lossy_backing, places.lossy_mount):
            folder.mkdir(exist_ok=True)
        read_fd, write_fd = os.pipe()
        self._lossy_server = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "kvorum.devtools.lab.lossy",
            str(places.lossy_backing),
            str(places.lossy_mount),
            str(write_fd),
            stdin=asyncio.subprocess.DEVNULL,
            pass_fds=(write_fd,),
        )
        os.close(write_fd)
        try:
            async with asyncio.timeout(_TOOL_TIMEOUT_S):
                if await asyncio.to_thread(os.read, read_fd, 1) != b"1":
                    raise KvorumError(
                        f"the lossy disk of {self.machine.name} did not start; see {self._places.log}"
                    )
        finally:
            os.close(read_fd)

    async def _plug_in(self) -> None:
        name = self.machine.name
        await run("ip", "netns", "add", name)
        await run("ip", "-batch", "-", text=plan.plug_in(self.machine))
        await run("ip", "-n", name, "-batch", "-", text=plan.interfaces_setup(self.machine))

    async def _unplug(self) -> None:
        """Remove the machine's switch ports and network namespace, and unmount its lossy file system.

        Anything that is already gone is skipped.
        """
        if self._lossy_server:
            with suppress(ProcessLookupError):
                self._lossy_server.kill()
            await self._lossy_server.wait()
            self._lossy_server = None
            with suppress(OSError):
                kernel.unmount(self._machine_places.lossy_mount, kernel.MNT_DETACH)
        for network in self.machine.networks:
            with suppress(KvorumError):
                await run("ip", "link", "delete", self.machine.port(network))
        with suppress(KvorumError):
            await run("ip", "netns", "delete", self.machine.name)


async def run(*argv: str, text: Sequence[str] | None = None, timeout_s: float = _TOOL_TIMEOUT_S) -> str:
    """Run a program on the host, with the lines of ``text`` as its input, and return its output.

    Raises ``KvorumError`` if the program fails or takes too long. The error contains the program's output.
    """
    process = await asyncio.create_subprocess_exec(
        *argv,
        stdin=asyncio.subprocess.PIPE if text is not None else asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    input_bytes = None if text is None else ("\n".join(text) + "\n").encode()
    try:
        async with asyncio.timeout(timeout_s):
            output, _ = await process.communicate(input_bytes)
    except TimeoutError:
        with suppress(ProcessLookupError):
            process.kill()
        raise DeadlineExceeded(f"'{' '.join(argv)}' did not end within {timeout_s:g} s") from None
    if process.returncode:
        raise KvorumError(
            f"{shutil.which(argv[0]) or argv[0]} failed: {output.decode(errors='replace').strip()}"
        )
    return output.decode(errors="replace")
