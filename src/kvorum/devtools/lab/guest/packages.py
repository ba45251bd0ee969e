"""Fetches Debian packages for the test guest with apt, and unpacks them with dpkg-deb.

The host's package state is neither read nor changed. Only the host's keyring is used, to verify the
downloads.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from kvorum.devtools.lab.rootfs import MIRROR, SUITE

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
FETCH_TIMEOUT_S = 900.0
UNPACK_TIMEOUT_S = 600.0


class FetchFailed(Exception):
    """Packages could not be fetched or unpacked. The message names the packages and the cause."""


class Apt:
    """An apt with its own state below ``directory``. Packages fetched earlier are not fetched again."""

    def __init__(self, directory: Path, components: str = "main", suite: str = SUITE) -> None:
        self._directory = directory
        self._configuration = directory / "apt.conf"
        for part in ("state/lists/partial", "cache/archives/partial"):
            (directory / part).mkdir(parents=True, exist_ok=True)
        (directory / "status").touch()
        mirror = os.environ.get("KVORUM_DEBIAN_MIRROR") or MIRROR
        (directory / "sources.list").write_text(
            f"deb [arch=amd64 signed-by={KEYRING}] {mirror}/debian {suite} {components}\n"
        )
        self._configuration.write_text(
            f'Dir::State "{directory}/state";\nDir::State::status "{directory}/status";\n'
            f'Dir::Cache "{directory}/cache";\nDir::Etc::sourcelist "{directory}/sources.list";\n'
            'Dir::Etc::sourceparts "/dev/null";\nDir::Etc::preferencesparts "/dev/null";\n'
            'Dir::Etc::main "/dev/null";\nAPT::Architecture "amd64";\nAPT::Architectures { "amd64"; };\n'
            'APT::Install-Recommends "false";\nAPT::Sandbox::User "root";\nAcquire::Retries "3";\n'
        )

    def update(self) -> None:
        """Fetch the suite's index. Raises ``FetchFailed``."""
        self._run(["apt-get", "-qq", "update"], FETCH_TIMEOUT_S)

    def closure(self, packages: Sequence[str]) -> list[str]:
        """Returns ``NAME=VERSION`` of these packages and all dependencies, sorted. Raises ``FetchFailed``."""
        text = self._run(["apt-get", "-qq", "--simulate", "install", *packages], UNPACK_TIMEOUT_S)
        versions = []
        for line in text.splitlines():
            words = line.split()
            if words[:1] == ["Inst"]:
                versions.append(f"{words[1]}={words[2].lstrip('(')}")
        return sorted(versions)

    def fetch(self, packages: Sequence[str]) -> list[Path]:
        """Fetch packages, given as ``NAME=VERSION``, and return their files. Raises ``FetchFailed``."""
        command = ["apt-get", "-qq", "--yes", "--download-only", "--no-install-recommends", "install"]
        self._run([*command, *packages], FETCH_TIMEOUT_S)
        archives, files = self._directory / "cache" / "archives", []
        for package in packages:
            name, _, version = package.partition("=")
            debs = sorted(archives.glob(f"{name}_{version.replace(':', '%3a')}_*.deb"))
            if not debs:
                raise FetchFailed(f"{package} was not fetched: look at the space left in {archives}")
            files.append(debs[0])
        return files

    def unpack(self, packages: Sequence[str], root: Path) -> None:
        """Fetch packages, and unpack them into ``root``. Raises ``FetchFailed``."""
        root.mkdir(parents=True, exist_ok=True)
        for file in self.fetch(packages):
            self._run(["dpkg-deb", "--extract", str(file), str(root)], UNPACK_TIMEOUT_S)
        _merge_usr(root)

    def _run(self, command: Sequence[str], timeout_s: float) -> str:
        return run(command, timeout_s, {**os.environ, "APT_CONFIG": str(self._configuration)})


def _merge_usr(root: Path) -> None:
    """Move /bin, /sbin and /lib into /usr and leave links, as in an installed Debian."""
    for name in ("bin", "sbin", "lib", "lib64"):
        old, new = root / name, root / "usr" / name
        new.mkdir(parents=True, exist_ok=True)
        if old.is_symlink():
            continue
        if old.is_dir():
            shutil.copytree(old, new, symlinks=True, copy_function=os.rename, dirs_exist_ok=True)
            shutil.rmtree(old)
        old.symlink_to(f"usr/{name}")


def run(command: Sequence[str], timeout_s: float, environment: dict[str, str] | None = None) -> str:
    """Run a program and return its output.

    If it fails, ``FetchFailed`` is raised with the end of the output.
    """
    try:
        result = subprocess.run(
            command, capture_output=True, text=True, timeout=timeout_s, env=environment, check=False
        )
    except FileNotFoundError:
        raise FetchFailed(f"{command[0]} is not installed") from None
    except subprocess.TimeoutExpired:
        raise FetchFailed(f"{command[0]} did not end within {timeout_s:g} s") from None
    if result.returncode:
        output_tail = " ".join((result.stderr or result.stdout).split())[-600:]
        raise FetchFailed(f"{' '.join(command[:4])} … failed: {output_tail}")
    return result.stdout
