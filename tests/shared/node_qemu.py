"""Lets a test use the QEMU of Kvorum's nodes (Debian 13), although the host has an older one.

The programs run from the lab's cached root file system, through that system's own loader. This needs neither
root nor a container.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.blocks import storage_daemon
from kvorum.lab.cache import cache_dir, hold
from kvorum.lab.guest.tools import unpacked_command
from kvorum.vm.synchronous.graph import MIN_QEMU

_FOLDER = "node-qemu"
_PROGRAMS = ("qemu-system-x86_64", "qemu-storage-daemon")


def use(monkeypatch: pytest.MonkeyPatch, folder: Path) -> None:
    """Put the nodes' QEMU first on the PATH. Skips the test if neither the lab nor the host has it."""
    if not prefer(monkeypatch, folder) and _hosts_major_version() < MIN_QEMU:
        pytest.skip(f"no QEMU {MIN_QEMU} here; 'kvorum lab up' builds a root file system that has it")


def prefer(monkeypatch: pytest.MonkeyPatch, folder: Path) -> bool:
    """Put the nodes' QEMU first on the PATH, if the lab has it. Returns whether it does."""
    if is_in_use():
        return True
    if not os.access(cache_dir(), os.W_OK):  # ``hold`` writes there
        return False
    found = cache_dir().glob(f"node-base-*/usr/bin/{_PROGRAMS[0]}")
    roots = sorted((program.parents[2] for program in found), key=lambda root: root.stat().st_mtime)
    if not (roots and hold(roots[-1])):
        return False
    usr, scripts = roots[-1] / "usr", folder / _FOLDER
    libraries = usr / "lib/x86_64-linux-gnu"
    scripts.mkdir(parents=True, exist_ok=True)
    for name in _PROGRAMS:
        words = unpacked_command(roots[-1], f"usr/bin/{name}")
        if name == _PROGRAMS[0]:
            words += ["-L", usr / "share/qemu", "-L", usr / "share/seabios"]
        modules = shlex.quote(str(libraries / "qemu"))
        line = f'QEMU_MODULE_DIR={modules} exec {shlex.join(map(str, words))} "$@"'
        (scripts / name).write_text(f"#!/bin/sh\n{line}\n")
        (scripts / name).chmod(0o755)
    monkeypatch.setattr(storage_daemon, "INSTALLATION", (usr,))
    monkeypatch.setenv("PATH", str(scripts), prepend=os.pathsep)
    return True


def is_in_use() -> bool:
    """Returns whether the nodes' QEMU is first on the PATH."""
    return Path(shutil.which(_PROGRAMS[0]) or "").parent.name == _FOLDER


def _hosts_major_version() -> int:
    if not shutil.which(_PROGRAMS[0]):
        return 0
    found = re.search(r"version (\d+)", subprocess.check_output([_PROGRAMS[0], "--version"], text=True))
    return int(found[1]) if found else 0


@pytest.fixture(autouse=True)
def preferred(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Calls ``prefer`` for each test of a module or a folder that imports this fixture."""
    with pytest.MonkeyPatch.context() as patch:
        prefer(patch, tmp_path_factory.getbasetemp())
        yield
