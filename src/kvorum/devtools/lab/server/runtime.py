"""Runs one test server: writes its disk, boots it in QEMU, and cuts its power.

Like ``machine``, this code runs inside the lab's own namespaces.
"""

from __future__ import annotations

import asyncio
import secrets
import shutil
import socket
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

from qemu.qmp import EventListener, QMPClient, QMPError

from kvorum.core.cgroup import Cgroup
from kvorum.core.errors import Conflict, DeadlineExceeded, KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.devtools.lab import kernel, machine_files, plan
from kvorum.devtools.lab.machine import run
from kvorum.devtools.lab.server import setup
from kvorum.devtools.lab.server.clocks import SharedClock, uptime
from kvorum.devtools.lab.server.programs import Programs

_DISK_S = 600.0
_READ_TIMER = {"command-line": "i /w 0x608"}
"""Reads the ACPI timer, from the port where SeaBIOS puts it."""
_EVENTS_S = 1.0
"""How long the last events of a QEMU that has ended may take to arrive."""


class ServerRuntime:
    """A test server's disks and its QEMU process.

    ``state`` is booting, running, frozen, off, or cut (after a power cut). ``resets`` counts how often the
    chipset's watchdog has reset the server.
    """

    def __init__(
        self,
        machine: plan.Machine,
        lab: plan.Plan,
        places: plan.Places,
        cgroup: Cgroup,
        emulator: Path,
        clock: SharedClock,
    ) -> None:
        """``emulator`` is a root file system with QEMU. The server begins in the state ``off``."""
        self.machine = machine
        self.state = "off"
        self.resets = 0
        self._lab = lab
        self._places = places
        self._own = places.machine(machine.name)
        self._cgroup = cgroup
        self._emulator = emulator
        self._clock = clock
        self._monitor: QMPClient | None = None
        self._held = True
        self._switched_on = clock.now()
        self._frozen_for = timedelta()
        self._life: asyncio.Task[None] | None = None
        self._changed = asyncio.Condition()
        self._programs = Programs(self._own.agent)

    async def create_filesystems(self, root: Path, password_hash: str) -> None:
        """Write the server's disks. The system disk gets ``root`` and the files of Debian's installer.

        ``root`` may instead have a folder with the server's name, with a saved disk, kernel and initramfs.
        """
        own = self._own
        for folder in (own.root, own.upper, own.work, own.disks):
            folder.mkdir(parents=True, exist_ok=True)
        for disk in (own.system_disk, own.empty_disk):
            with disk.open("wb") as file:
                file.truncate(setup.DISK_BYTES)
        if (saved := root / self.machine.name).is_dir():
            for path in (own.system_disk, own.kernel, own.initrd):
                await run("cp", str(saved / path.name), str(path), timeout_s=_DISK_S)  # it keeps holes
            return
        layers = f"lowerdir={root},upperdir={own.upper},workdir={own.work}"
        kernel.mount("overlay", own.root, "overlay", options=layers)
        try:
            files = setup.installer_files(self.machine, secrets.token_hex(16), static=self._lab.static)
            machine_files.write(own.root, self.machine.name, files, password_hash)
            machine_files.authorize_root(own.root, own.login_key)
            (own.root / "mnt/shared").mkdir(exist_ok=True)
            shutil.copyfile(own.root / "vmlinuz", own.kernel)
            shutil.copyfile(own.root / "initrd.img", own.initrd)
            # The file is all zeros, so nobody has to clear the inode tables.
            options = ("-t", "ext4", "-E", "assume_storage_prezeroed=1")
            await run("mke2fs", "-qF", *options, "-d", str(own.root), str(own.system_disk), timeout_s=_DISK_S)
        finally:
            kernel.unmount(own.root)

    async def unmount_filesystems(self) -> None:
        """Does nothing, because only the server's own kernel mounts its disks."""

    async def boot(self) -> None:
        """Switch the server on, and wait until its systemd has started everything."""
        self.state = "booting"
        self._life = asyncio.create_task(self._live(), name=self.machine.name)
        try:
            await self.wait_until_up()
        except DeadlineExceeded:
            await self.cut()  # only a server without power can be switched on again
            raise

    async def wait_until_up(self) -> None:
        """Wait for the end of a boot. Raises ``KvorumError`` if the server goes off instead."""
        try:
            async with asyncio.timeout(plan.SERVER_BOOT_S), self._changed:
                await self._changed.wait_for(lambda: self.state != "booting")
        except TimeoutError:
            raise DeadlineExceeded(
                f"{self.machine.name} was not up within {plan.SERVER_BOOT_S:g} s; see {self._own.console}"
            ) from None
        if self.state not in ("running", "frozen"):
            lines = self._own.console.read_text(errors="replace").strip().splitlines()
            raise KvorumError(
                f"{self.machine.name} did not boot: {lines[-1] if lines else 'it printed nothing'} "
                f"(complete output: {self._own.console})"
            )

    async def reboot(self) -> None:
        """Let the server's systemd reboot it, and wait until it is up again."""
        with suppress(Conflict):  # the agent may end before it has reported the result
            await self.execute(["systemctl", "--no-block", "reboot"], "")
        async with asyncio.timeout(plan.SERVER_BOOT_S), self._changed:
            await self._changed.wait_for(lambda: self.state != "running")
        await self.wait_until_up()

    async def execute(self, argv: Sequence[str], input: str) -> CompletedProcess[str]:
        """Run a program as root. Raises ``Conflict`` if the server goes down meanwhile."""
        try:
            return await self._programs.run(argv, input)
        except GuestError as error:
            raise Conflict(f"{self.machine.name} went down while it ran '{' '.join(argv)}'") from error

    async def cut(self) -> None:
        """Cut the power. The server loses whatever it has not written to its disks."""
        if self._life:
            self._life.cancel()
            with suppress(asyncio.CancelledError):
                await self._life
            self._life = None
        await self._enter("cut")

    async def freeze(self, frozen: bool) -> None:
        """Stop or continue the server's processor. Its clock and its watchdog stop too, as in a paused VM."""
        if not frozen and (own_time := await self._read_hardware_clock()):
            self._frozen_for = self._clock.now() - own_time
        await self._enter("frozen" if frozen else "running")
        await self.hold(frozen)

    async def read_clock(self) -> datetime | None:
        """Returns the server's time, or ``None`` if the server is off or frozen.

        The time includes what the server missed while it was frozen, so that no other server waits for it.
        """
        own_time = None if self.state == "frozen" else await self._read_hardware_clock()
        return own_time and own_time + self._frozen_for

    async def _read_hardware_clock(self) -> datetime | None:
        if (monitor := self._monitor) is None:
            return None
        try:
            tm: Any = await monitor.execute("qom-get", {"path": "/machine", "property": "rtc-time"})
            port = await monitor.execute("human-monitor-command", _READ_TIMER)
        except QMPError:  # the server went down just now
            return None
        day = (tm["tm_year"] + 1900, tm["tm_mon"] + 1, tm["tm_mday"])
        shown = datetime(*day, tm["tm_hour"], tm["tm_min"], tm["tm_sec"], tzinfo=UTC)
        timer = int(str(port).partition("=")[2], 16)
        return self._switched_on + uptime(shown - self._switched_on, timer)

    async def hold(self, held: bool) -> None:
        """Pause the server, or let it continue unless it is frozen."""
        held = held or self.state == "frozen"
        if self._monitor is not None and held != self._held:
            self._held = held
            with suppress(QMPError):  # the server went down just now
                await self._monitor.execute("stop" if held else "cont")

    async def _live(self) -> None:
        """Run the server until it powers off. After each reset, a new QEMU process boots it again."""
        try:
            while await self._run_qemu() == "guest-reset":
                await self._enter("booting")
        except (KvorumError, OSError, QMPError) as error:
            with self._own.console.open("a") as console:
                console.write(f"{error}\n")
        await self._enter("off")

    async def _run_qemu(self) -> str:
        """Run QEMU until it ends, and return its reason, such as ``guest-reset``."""
        ours, theirs = socket.socketpair()
        self._switched_on = self._clock.now().replace(microsecond=0)
        argv = setup.qemu_argv(self.machine, self._places, self._emulator, self._switched_on)
        argv += ["-chardev", f"socket,id=monitor,fd={theirs.fileno()}", "-mon", "monitor,mode=control"]
        self._cgroup.create()
        with theirs, self._own.console.open("ab") as console:
            qemu = await asyncio.create_subprocess_exec(
                *argv,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                pass_fds=[theirs.fileno()],
                preexec_fn=self._cgroup.join,
            )
        monitor, events = QMPClient(self.machine.name), EventListener(("WATCHDOG", "SHUTDOWN"))
        monitor.register_listener(events)
        booting = None
        try:
            await monitor.connect(ours)
            await run("ip", "link", "set", self.machine.port(0), "master", "sw0", "up")
            self._frozen_for = timedelta()
            self._monitor, self._held = monitor, True  # the shared clock lets the server start
            booting = asyncio.create_task(self._await_systemd())
            await qemu.wait()
            return await self._read_reason(events)
        finally:
            self._monitor = None
            if booting:
                booting.cancel()
            with suppress(ProcessLookupError):
                qemu.kill()
            await qemu.wait()
            with suppress(QMPError, EOFError, OSError):
                await monitor.disconnect()
            ours.close()

    async def _read_reason(self, events: EventListener) -> str:
        with suppress(TimeoutError):
            async with asyncio.timeout(_EVENTS_S):
                while (event := await events.get())["event"] == "WATCHDOG":
                    self.resets += 1
                details: Any = event["data"]
                return str(details["reason"])
        return "QEMU failed"

    async def _await_systemd(self) -> None:
        while True:
            with suppress(GuestError):  # the agent has not started within its deadline
                state = (await self._programs.run(["systemctl", "is-system-running", "--wait"])).stdout
                if state.strip() in ("running", "degraded"):
                    await self._enter("running")
                    return
            await asyncio.sleep(1)

    async def _enter(self, state: str) -> None:
        async with self._changed:
            self.state = state
            self._changed.notify_all()
