"""Lets a test use the QEMU of Kvorum's nodes (Debian 13), although the host has an older one.

The programs run from the lab's cached root file system, through that system's own loader. This needs neither
root nor a container.
"""

from __future__ import annotations

import functools
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import kvorum

# A test machine has the Debian package, which lacks devtools. ``add_test_helpers`` puts a copy here.
if Path(__file__).with_name("devtools").is_dir():
    kvorum.__path__.append(str(Path(__file__).parent))

from kvorum.devtools.lab.cache import cache_dir, hold
from kvorum.devtools.lab.guest.packages import Apt, FetchFailed
from kvorum.devtools.lab.guest.tools import unpacked_command
from kvorum.devtools.lab.rootfs import SUITE
from kvorum.guests.vm.synchronous.graph import MIN_QEMU
from kvorum.storage.blocks import storage_daemon

_FOLDER = "node-qemu"
_BACKPORTS = f"{SUITE}-backports"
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
    _put_first(roots[-1], monkeypatch, folder)
    return True


def use_backport(monkeypatch: pytest.MonkeyPatch, folder: Path) -> None:
    """Put the QEMU of Debian's backports first on the PATH. Skips the test if apt can't fetch it."""
    try:
        _put_first(_backport(), monkeypatch, folder)
    except FetchFailed as error:
        pytest.skip(f"the QEMU of {_BACKPORTS} is absent: {error}")


@functools.cache
def _backport() -> Path:
    """Returns a folder with the newest backport and its libraries."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "kvorum-tests/qemu-backport"
    apt = Apt(cache)
    sources = (cache / "sources.list").read_text()
    (cache / "sources.list").write_text(sources + sources.replace(f" {SUITE} ", f" {_BACKPORTS} "))
    with (cache / "apt.conf").open("a") as settings:
        settings.write(f'APT::Default-Release "{_BACKPORTS}";\n')
    apt.update()
    packages = apt.closure(["qemu-system-x86", "qemu-utils"])
    if not (version := next(each for each in packages if each.startswith("qemu-system-x86="))).count("~bpo"):
        raise FetchFailed(f"apt offers only {version}")
    if not (root := cache / re.sub(r"\W", "-", version)).exists():
        shutil.rmtree(cache / "new", ignore_errors=True)
        apt.unpack(packages, cache / "new")
        (cache / "new").rename(root)
    return root


def _put_first(root: Path, monkeypatch: pytest.MonkeyPatch, folder: Path) -> None:
    usr, scripts = root / "usr", folder / _FOLDER
    libraries = usr / "lib/x86_64-linux-gnu"
    scripts.mkdir(parents=True, exist_ok=True)
    for name in _PROGRAMS:
        words = unpacked_command(root, f"usr/bin/{name}")
        if name == _PROGRAMS[0]:
            words += ["-L", usr / "share/qemu", "-L", usr / "share/seabios"]
        modules = shlex.quote(str(libraries / "qemu"))
        line = f'QEMU_MODULE_DIR={modules} exec {shlex.join(map(str, words))} "$@"'
        (scripts / name).write_text(f"#!/bin/sh\n{line}\n")
        (scripts / name).chmod(0o755)
    monkeypatch.setattr(storage_daemon, "INSTALLATION", (usr,))
    monkeypatch.setenv("PATH", str(scripts), prepend=os.pathsep)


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
