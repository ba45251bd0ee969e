"""Fakes a file server and the programs that mount, unmount and query it."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from kvorum.storage.host.programs import ProgramFailed, ProgramTimedOut


class FileServer:
    """A file server and the kernel's mount table. Mounting only adds a row; the directory stays as it is."""

    def __init__(self, folder: Path) -> None:
        self.table, self.folder = folder / "mountinfo", folder
        self.table.write_text("22 1 0:1 / / rw - ext4 /dev/vda rw\n")
        self.calls: list[tuple[str, ...]] = []
        self.passwords: list[str] = []
        self.answers = True
        self.stale = False
        self.stat_error = ""
        self.in_use = False

    @property
    def mounted(self) -> list[str]:
        return [line.split()[4] for line in self.table.read_text().splitlines()[1:]]

    def run(
        self,
        command: Sequence[str],
        deadline_s: float,
        stdin: str = "",
        environment: Mapping[str, str] | None = None,
    ) -> str:
        self.calls.append(tuple(command))
        if stdin:
            assert environment == {"PASSWD_FD": "0"}
            self.passwords.append(stdin)
        program = command[0]
        if program == "umount":
            if self.in_use and "--lazy" not in command:
                raise ProgramFailed("umount: target is busy.")
            lines = self.table.read_text().splitlines()
            self.table.write_text("".join(f"{line}\n" for line in lines if line.split()[4] != command[-1]))
            self.stale = False
            return ""
        if not self.answers:
            raise ProgramTimedOut(f"'{program}' did not end")
        if program == "stat":
            if error := self.stat_error or ("Stale file handle" if self.stale else ""):
                raise ProgramFailed(f"stat: cannot read '{command[-1]}': {error}")
            return "4096 1000 600 500\n"
        device = Path(command[2]).stat().st_dev
        kind = {"mount.nfs": "nfs4", "mount.cifs": "cifs"}[program]
        row = f"90 22 {os.major(device)}:{os.minor(device)} / {command[2]} rw - {kind} {command[1]} rw\n"
        self.table.write_text(self.table.read_text() + row)
        return ""

    def count(self, program: str) -> int:
        return sum(call[0] == program for call in self.calls)
