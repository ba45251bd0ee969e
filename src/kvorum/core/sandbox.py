"""Runs a program that reads a guest's data or an imported file, without privileges and with limits.

    box = Sandbox(memory_bytes=256 << 20, reads=[image])
    result = await programs.run(box.command(["qemu-img", "info", str(image)]), 60, ending=ENDING)

The program sees the system's programs and the files that are named here, at their usual paths. By default, it
runs as ``nobody``, and can't signal other processes. Killing the process that was started ends the program.

``sandbox_launcher`` does the work. A caller that may not mount gets only the limits. That is a user other
than root, or root in a container without ``CAP_SYS_ADMIN``. A node's daemons need that capability anyway.

**How to add a reader of guests' data or of imported files**

1. Limit the input's size, and add the limit to the table in ``docs/reference/isolation.md``.
2. Add the reader to ``tests/unit/storage/test_foreign_bytes.py``.
3. If another program reads the data, run it in a ``Sandbox``.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from signal import SIGTERM

from kvorum.core import programs, sandbox_launcher
from kvorum.core.programs import Ending

ENDING = Ending(SIGTERM, 10.0)
"""After SIGTERM, the started process kills the program, and ends only when that has closed its files."""
_NAME_SERVICE = ("/etc/hosts", "/etc/resolv.conf", "/etc/nsswitch.conf")


@dataclass(frozen=True, slots=True, kw_only=True)
class Sandbox:
    """What a program may use. ``reads`` and ``writes`` are absolute paths. Missing ones are left out."""

    memory_bytes: int
    processor_s: int = 0
    """The limit for the processor time, or 0 if the work grows with a disk."""
    reads: Sequence[str | Path] = ()
    writes: Sequence[str | Path] = ()
    opens_any_owner: bool = False
    """Open the named files whoever owns them. If one is on a file server, that takes the user id 0."""
    uses_reserve: bool = False
    """Also use the space that ext4 reserves for root. That takes the user id 0."""
    has_network: bool = False
    tmp: str = ""
    """A folder that the program gets as its /tmp."""
    is_server: bool = False
    """Let the started process become the program, so that signals reach it and its end is the program's.

    The program then sees other processes. It gets a user of its own instead of ``nobody``.
    """

    def command(self, arguments: Sequence[str]) -> list[str]:
        """Returns the command that runs a program in the sandbox. Raises ``FileNotFoundError``."""
        if (program := shutil.which(arguments[0])) is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])
        reads = (*self.reads, *(_NAME_SERVICE if self.has_network else ()))
        numbers = (
            self.memory_bytes,
            self.processor_s,
            sandbox_launcher.AS_ROOT if self.uses_reserve else self.opens_any_owner,
            self.has_network,
            self.is_server,
        )
        return [
            *programs.script(sandbox_launcher.__file__), *(str(int(each)) for each in numbers),
            self.tmp, *(f"r{path}" for path in reads), *(f"w{path}" for path in self.writes),
            "--", program, *arguments[1:],
        ]  # fmt: skip
