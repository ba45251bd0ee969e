"""Turns the failures of the programs that read and change disks into ``DiskError``."""

from __future__ import annotations

from kvorum.core import programs
from kvorum.core.errors import KvorumError

READ_S, CHANGE_S = 15.0, 3600.0


class DiskError(KvorumError):
    """A disk can't be read or changed."""


class Missing(DiskError):
    """A program is not installed."""


class Hangs(DiskError):
    """A program did not end before its deadline."""


class Tools:
    """The node's programs for disks. Tests replace them."""

    async def run(
        self, *command: str, deadline_s: float = READ_S, stdin: str = "", check: bool = True
    ) -> str:
        """Run a program and return its output. Raises ``Missing``, ``Hangs`` and ``DiskError``."""
        try:
            result = await programs.run(command, deadline_s, stdin.encode(), env=programs.in_english())
        except FileNotFoundError:
            raise programs.not_installed(command[0], Missing) from None
        except TimeoutError:
            raise Hangs(
                f"'{' '.join(command)}' does not end; look for a failing disk with 'journalctl -k'"
            ) from None
        if check and result.status:
            reason = " ".join(result.errors.split())[-300:]
            raise DiskError(f"{command[0]} failed: {reason or f'status {result.status}'}")
        return result.output
