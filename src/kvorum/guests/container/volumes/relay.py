"""Controls the process between the kernel and a running container's QEMU. See ``relay_main``."""

from __future__ import annotations

import signal
from pathlib import Path

from kvorum.core import programs
from kvorum.guests.container.volumes import relay_main
from kvorum.guests.container.volumes.server import ENTRANCE
from kvorum.guests.qemu.process import Process
from kvorum.guests.qemu.runtime import RunFiles

_SOCKET = "relay"


class Relay:
    """One container's relay. The methods raise ``OSError`` or ``GuestError``."""

    def __init__(self, vmid: int, files: RunFiles, pid: int, started: int) -> None:
        """Takes over the process, if it still runs."""
        self._vmid, self._files = vmid, files
        self._log = files.path(vmid, "relay-log")
        self.process = Process.attach(pid, started, self._log) if pid else None

    @property
    def address(self) -> Path:
        """The socket that offers QEMU's exports."""
        return self._files.path(self._vmid, _SOCKET)

    @property
    def runs(self) -> bool:
        """Whether the process exists."""
        return self.process is not None and not self.process.ended.is_set()

    def start(self) -> Process:
        """Start a process, also in place of one that has ended."""
        files, vmid = self._files, self._vmid
        for path in files.directory.glob(f"{vmid}.{relay_main.FULL}*"):
            path.unlink()
        with files.listen(vmid, [_SOCKET])[_SOCKET] as listener:
            places = (listener.fileno(), files.path(vmid, ENTRANCE), files.directory / str(vmid))
            command = programs.script(relay_main.__file__, *map(str, places))
            self.process = Process.start_below_kernel(command, [listener.fileno()], self._log, None)
        return self.process

    def hold(self) -> None:
        """From now on, let a write that finds no space wait."""
        self._files.path(self._vmid, relay_main.HOLDS).touch()

    def give_up(self) -> None:
        """Let the writes fail that wait for space, now or later."""
        self._files.path(self._vmid, relay_main.HOLDS).unlink(missing_ok=True)

    def is_waiting(self, key: str) -> bool:
        """Returns whether a write to a volume waits for space."""
        return self.runs and self._files.path(self._vmid, relay_main.FULL + key).exists()

    async def end(self, deadline_s: float) -> None:
        """End the process."""
        if self.process is not None:
            self.process.signal(signal.SIGKILL)
            await self.process.wait(deadline_s)

    def detach(self) -> None:
        """Let go of the process, which continues to run."""
        if self.process is not None:
            self.process.detach()
