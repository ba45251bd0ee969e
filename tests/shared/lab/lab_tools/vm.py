"""Runs a virtual machine for tests that need their own kernel. (The lab's nodes share the host's kernel.)

    with Vm(image_of(root), folder) as vm:
        vm.run("modprobe", "softdog")
        vm.python("import kvorum; print(kvorum.__file__)")

The machine has a lab node's root file system and Debian's kernel, but no systemd or network, and udev runs
only after ``start_udev``. QEMU emulates the processor (TCG), so neither /dev/kvm nor root privileges are
needed. All changes are lost when the machine stops.
"""

from __future__ import annotations

import asyncio
import base64
import json
import subprocess
import sysconfig
import tarfile
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from subprocess import CompletedProcess
from types import TracebackType
from typing import IO, Any, Self

from kvorum import devtools
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import AgentAbsent, GuestError
from kvorum.devtools.lab.cache import cache_dir, exclusive_lock
from kvorum.guests.vm.machine.agent import DEADLINE_S, AgentChannel
from lab_tools import vm_image
from lab_tools.vm_image import VmImage

PROGRAM = "qemu-system-x86_64"
PYTHON = "/usr/lib/kvorum/bin/python"
BOOT_S = 180.0
"""The time limit for a boot, in seconds. Booting usually takes 10 s, but a busy host needs much longer."""
COMMAND_S = 120.0
PROCESSOR = "max,la57=off,erms=off,fsrm=off"
"""Copies memory faster than plain ``max``; ``kvorum.devtools.lab.server.setup`` says why."""
_STORE = Path(__file__).parents[2] / "memory_store.py"
_POLL_S = 0.05
_KERNEL_ARGUMENTS = (
    "console=ttyS0 quiet mitigations=off nokaslr cryptomgr.notests random.trust_cpu=on "
    "modprobe.blacklist=kvm_amd,kvm_intel no_timer_check init_on_alloc=0 norandmaps"
)
"""QEMU 7.2 translates a library again for each address, so random addresses make programs start slowly."""


def image_of(root: Path, *, zfs: bool = False, full: bool = False) -> VmImage:
    """Returns the image from ``vm_image.build``. Several processes may call this function at once.

    Each call of ``build`` rewrites the sources of an apt that all builds share, even if its image is cached.
    So the calls take turns. The lock is here because each change of ``vm_image`` discards the cached images.
    """
    with exclusive_lock(cache_dir() / "images" / "apt", lambda line: None):
        return vm_image.build(root, zfs=zfs, full=full)


def add_test_helpers(tar: tarfile.TarFile) -> None:
    """Add tests/shared, and the libraries that it imports, to an archive for a machine."""
    libraries = ("pytest", "_pytest", "py.py", "pluggy", "iniconfig", "packaging", "pygments", "psutil")
    folder = Path(sysconfig.get_path("purelib"))
    for path in (
        *_STORE.parent.glob("*.py"),
        Path(devtools.__file__).parent,
        *(folder / name for name in libraries),
    ):
        tar.add(path, path.name, filter=lambda file: None if "__pycache__" in file.name else file)


class VmError(KvorumError):
    """The virtual machine failed to boot or went down, or a command in it failed or timed out."""


class KernelPanic(VmError):
    """The machine's kernel crashed while it booted."""


class Vm:
    """A running virtual machine.

    ``folder`` holds the guest agent's socket, the console's output and QEMU's events. ``options`` are added
    to QEMU's command line. ``boot_s`` limits the time for the boot.
    """

    def __init__(
        self,
        image: VmImage,
        folder: Path,
        memory_mib: int = 768,
        options: Sequence[str] = (),
        boot_s: float = BOOT_S,
    ) -> None:
        self._boot_s = boot_s
        self._console, self._events = folder / "console", folder / "events"
        self._agent = AgentChannel(folder / "agent")
        command = [*arguments(image, folder, memory_mib), *options]
        try:
            self._boot(command)
        except KernelPanic:  # on a busy host, the emulated kernel sometimes crashes before it runs a program
            self._boot(command)

    def _boot(self, command: Sequence[str]) -> None:
        self._console.write_bytes(b"")
        with self._events.open("wb") as events:
            self._qemu = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=events, stderr=subprocess.STDOUT
            )
        assert self._qemu.stdin
        self._monitor: IO[bytes] = self._qemu.stdin
        try:
            self._monitor.write(b'{"execute": "qmp_capabilities"}\n')
            self._monitor.flush()
            asyncio.run(self._await_agent())
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    @property
    def is_running(self) -> bool:
        """Whether the machine still runs."""
        return self._qemu.poll() is None

    def run(
        self, *command: str, input: str = "", check: bool = True, timeout_s: float = COMMAND_S
    ) -> CompletedProcess[str]:
        """Run a command as root in the machine, and wait until it has ended.

        The command's output is captured, so any background process that it starts must redirect its own
        output. To copy a file into the machine, run ``tee`` with ``input``. To copy a file out, run ``cat``.

        Raises ``VmError`` if the machine goes down or the command times out. With ``check``, a nonzero exit
        status raises ``VmError`` too.
        """
        result = asyncio.run(self._run(command, input, timeout_s))
        if check and result.returncode:
            raise VmError(
                f"{' '.join(command)[:200]} ended with {result.returncode}: {result.stderr or result.stdout}"
            )
        return result

    def shell(self, script: str, **options: Any) -> str:
        """Run a shell script and return its output. The script stops at the first command that fails."""
        return self.run("sh", "-euc", script, **options).stdout

    def python(self, script: str, *arguments: str, **options: Any) -> str:
        """Run a Python script that may import Kvorum, ``memory_store`` and ``permits``. Returns stdout."""
        for helper in (_STORE, _STORE.with_name("permits.py")):
            if helper.stem in script:
                self.shell(f"mkdir -p /opt; cat >/opt/{helper.name}", input=helper.read_text())
        return self.run("env", "PYTHONPATH=/opt", PYTHON, "-", *arguments, input=script, **options).stdout

    def start_udev(self) -> None:
        """Start udev unless it runs. It creates the links in /dev, such as /dev/zvol and /dev/disk."""
        self.shell(
            "udevadm control --ping 2>/dev/null && exit\n"
            "/usr/lib/systemd/systemd-udevd --daemon </dev/null >/dev/null 2>&1"
        )

    def wait_for_shutdown(self, timeout_s: float) -> str:
        """Wait until the machine goes down, and return QEMU's reason, such as ``guest-reset``.

        Raises ``VmError`` if it still runs after ``timeout_s``.
        """
        try:
            self._qemu.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise VmError(
                f"the machine is still running after {timeout_s:g} s: {self._console_tail()}"
            ) from None
        reasons = [
            event["data"]["reason"] for event in self._read_events() if event.get("event") == "SHUTDOWN"
        ]
        return str(reasons[-1]) if reasons else "QEMU failed"

    def close(self) -> None:
        """Stop the machine at once."""
        self._qemu.kill()
        self._qemu.wait()
        with suppress(BrokenPipeError):
            self._monitor.close()

    async def _await_agent(self) -> None:
        deadline = time.monotonic() + self._boot_s
        while self.is_running and time.monotonic() < deadline:
            try:
                await self._agent.execute("guest-ping")
                return
            except GuestError:
                await asyncio.sleep(_POLL_S)  # QEMU does not listen yet
            if b"Kernel panic" in self._console.read_bytes():
                raise KernelPanic(f"the machine did not boot: {self._console_tail()}")
        raise VmError(f"the machine did not boot: {self._console_tail()}")

    async def _run(self, command: Sequence[str], input: str, timeout_s: float) -> CompletedProcess[str]:
        deadline = time.monotonic() + timeout_s
        encoded = base64.b64encode(input.encode()).decode()
        program = {
            "path": command[0],
            "arg": list(command[1:]),
            "input-data": encoded,
            "capture-output": True,
        }
        started = await self._ask("guest-exec", program, deadline)
        while (
            started is not None and time.monotonic() < deadline
        ):  # the agent has no event for a program's end
            status = await self._ask("guest-exec-status", {"pid": started["pid"]}, deadline)
            if status is not None and status["exited"]:
                code = status.get("exitcode", -status.get("signal", 0))
                return CompletedProcess(command, code, _text(status, "out-data"), _text(status, "err-data"))
            running_s = time.monotonic() - (deadline - timeout_s)
            await asyncio.sleep(min(1.0, max(_POLL_S, running_s / 50)))  # each answer slows the machine
        raise VmError(f"{' '.join(command)[:200]} did not end within {timeout_s:g} s")

    async def _ask(self, command: str, arguments: Mapping[str, object], deadline: float) -> Any:
        """Returns the agent's answer, or ``None`` if the agent is still silent at the deadline."""
        while (left_s := deadline - time.monotonic()) > 0:
            try:
                return await self._agent.execute(command, arguments, deadline_s=max(left_s, DEADLINE_S))
            except AgentAbsent:  # the command was not sent; on a busy host, the agent may only be slow
                if not self.is_running or b"Kernel panic" in self._console.read_bytes():
                    raise VmError(f"the machine went down: {self._console_tail()}") from None
                await asyncio.sleep(_POLL_S)
        return None

    def _read_events(self) -> list[Mapping[str, Any]]:
        lines = self._events.read_text(errors="replace").splitlines()
        return [json.loads(line) for line in lines if line.startswith("{")]

    def _console_tail(self) -> str:
        """Returns the last lines on the console, or QEMU's last output if the kernel did not start."""
        for file in (self._console, self._events):
            if file.exists() and (lines := file.read_text(errors="replace").split("\n")[-10:]) != [""]:
                return "\n".join(lines)
        return "it said nothing"


def arguments(image: VmImage, folder: Path, memory_mib: int) -> list[str]:
    """Returns QEMU's command line. QEMU exits when the machine reboots, or when its parent process ends."""
    return [
        *("setpriv", "--pdeathsig", "KILL", PROGRAM),
        *("-machine", "q35", "-accel", "tcg", "-cpu", PROCESSOR, "-smp", "1", "-m", str(memory_mib)),
        *("-nodefaults", "-display", "none", "-no-reboot", "-qmp", "stdio"),
        *("-serial", f"file:{folder / 'console'}"),
        *("-kernel", str(image.kernel), "-initrd", str(image.initrd), "-append", _KERNEL_ARGUMENTS),
        *("-drive", f"file={image.root},format=raw,if=virtio,readonly=on"),
        *("-drive", f"file={image.modules},format=raw,if=virtio,readonly=on"),
        *("-device", "virtio-rng-pci", "-device", "virtio-serial"),
        *("-chardev", f"socket,id=agent,path={folder / 'agent'},server=on,wait=off"),
        *("-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"),
    ]


def _text(status: Mapping[str, str], key: str) -> str:
    return base64.b64decode(status.get(key, "")).decode(errors="replace")
