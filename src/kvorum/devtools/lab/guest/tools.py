"""Runs programs from Debian packages that are unpacked on this host, but not installed.

The loader and the libraries also come from these packages. No root privileges, chroot or mount are needed.
"""

from __future__ import annotations

import shlex
from pathlib import Path

from kvorum.devtools.lab.guest.packages import run

TIMEOUT_S = 120.0
_LIBRARIES = "usr/lib/x86_64-linux-gnu"
_LOADER = f"{_LIBRARIES}/ld-linux-x86-64.so.2"


def unpacked_command(root: Path, program: str, *loader_options: str) -> list[str]:
    """Returns the command that runs a program, such as ``usr/bin/mtools``, that is unpacked in ``root``."""
    libraries = ("--library-path", str(root / _LIBRARIES))
    return [str(root / _LOADER), *loader_options, *libraries, str(root / program)]


class Tools:
    """Runs the programs that are unpacked below ``root``. Their wrapper scripts are kept in ``scratch``."""

    def __init__(self, root: Path, scratch: Path) -> None:
        self._root = root
        self._bin = scratch / "bin"
        self._bin.mkdir()
        for name in ("mformat", "mcopy", "mattrib", "mmove"):
            self._wrap(name, "usr/bin/mtools")
        self._wrap("syslinux", "usr/bin/syslinux")

    def _wrap(self, name: str, program: str) -> None:
        """Write a wrapper script that runs ``program`` with ``name`` as argv[0].

        mtools uses argv[0] to decide which of its commands to run.
        """
        script = self._bin / name
        command = shlex.join(unpacked_command(self._root, program, "--argv0", name))
        script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        script.chmod(0o755)

    def run(self, name: str, *arguments: str) -> str:
        """Run one of the programs and return its output. Raises ``FetchFailed``."""
        environment = {"PATH": f"{self._bin}:/usr/bin:/bin", "MTOOLS_SKIP_CHECK": "1", "LC_ALL": "C"}
        return run([str(self._bin / name), *arguments], TIMEOUT_S, environment)

    def libraries(self, program: str) -> dict[str, Path]:
        """Returns the files that a guest needs to run ``program``: the program, its loader and its libraries.

        The result maps each path in the guest to the file on the host.
        """
        loader = str(self._root / _LOADER)
        text = run(unpacked_command(self._root, program, "--list"), TIMEOUT_S)
        files = {program: self._root / program, "lib64/ld-linux-x86-64.so.2": self._root / _LOADER}
        for line in text.splitlines():
            words = line.split()
            if "=>" in words and words[2].startswith(str(self._root)) and words[2] != loader:
                files[str(Path(words[2]).relative_to(self._root))] = Path(words[2])
        return files
