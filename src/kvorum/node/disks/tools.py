"""Runs the programs that read and change disks. No caller waits beyond a deadline, even for a hung disk."""

from __future__ import annotations

import asyncio
import contextlib
import os

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError

READ_S, CHANGE_S = 15.0, 3600.0
_KILLED_S = 2.0
_PACKAGES = {
    "smartctl": "smartmontools", "sfdisk": "fdisk", "mkfs.ext4": "e2fsprogs", "mkfs.xfs": "xfsprogs",
    "lvm": "lvm2", "zpool": "zfsutils-linux", "zfs": "zfsutils-linux", "wipefs": "util-linux",
    "blockdev": "util-linux", "udevadm": "udev",
}  # fmt: skip


class DiskError(KvorumError):
    """A disk can't be read or changed."""


class Missing(DiskError):
    """A program is not installed."""


class Hangs(DiskError):
    """A program did not end before its deadline."""


class Tools:
    """Runs programs, and remembers those that the kernel does not let die."""

    def __init__(self) -> None:
        self._stuck: dict[tuple[str, ...], asyncio.subprocess.Process] = {}

    async def run(
        self, *command: str, deadline_s: float = READ_S, stdin: str = "", check: bool = True
    ) -> str:
        """Run a program and return its output. Raises ``Missing``, ``Hangs`` and ``DiskError``."""
        hangs = Hangs(f"'{' '.join(command)}' does not end; look for a failing disk with 'journalctl -k'")
        if (earlier := self._stuck.get(command)) is not None and earlier.returncode is None:
            raise hangs
        pipe = asyncio.subprocess.PIPE
        try:
            process = await asyncio.create_subprocess_exec(
                *command, stdin=pipe, stdout=pipe, stderr=pipe, env={**os.environ, "LC_ALL": "C"}
            )
        except FileNotFoundError:
            package = _PACKAGES.get(command[0], command[0])
            raise Missing(
                f"the program '{command[0]}' is not installed; run 'apt install {package}' on this node"
            ).because(ErrorCode.PACKAGE_MISSING, package=package) from None
        try:
            async with asyncio.timeout(deadline_s):
                output, errors = await process.communicate(stdin.encode())
        except TimeoutError:
            raise hangs from None
        finally:
            if process.returncode is None:
                self._stuck[command] = process
                with contextlib.suppress(ProcessLookupError, TimeoutError):
                    process.kill()
                    async with asyncio.timeout(_KILLED_S):
                        await process.wait()
        if check and process.returncode:
            reason = " ".join(errors.decode(errors="replace").split())[-300:]
            raise DiskError(f"{command[0]} failed: {reason or f'status {process.returncode}'}")
        return output.decode(errors="replace")
