"""Unpacks Debian's packages below build/, for servers whose installation would set up a service."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest


def with_lacking_dependencies(*packages: str) -> list[str]:
    """Returns some packages, and those that they need and that this machine lacks."""
    command = ["apt-get", "install", "--simulate", "--no-install-recommends", *packages]
    plan = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    return sorted({*packages, *re.findall(r"^Inst (\S+)", plan, re.MULTILINE)})


def unpacked(name: str, packages: Callable[[], Sequence[str]]) -> Path:
    """Returns the root of the packages' files in build/``name``. Skips the test if apt can't get them."""
    root = Path(__file__).parents[2] / "build" / name
    if root.exists():
        return root
    staging = root.with_name(f".{name}-{os.getpid()}")
    staging.mkdir(parents=True)
    download = ["apt-get", "-qq", "-o", "APT::Sandbox::User=root", "download"]
    if (
        not shutil.which("apt-get")
        or subprocess.run([*download, *packages()], cwd=staging, capture_output=True, check=False).returncode
    ):
        shutil.rmtree(staging)
        pytest.skip(f"there is no {name} here, and apt can't get one")
    for deb in staging.glob("*.deb"):
        subprocess.run(["dpkg-deb", "-x", deb, staging], check=True)
        deb.unlink()
    try:
        staging.rename(root)
    except OSError:  # another test was quicker
        shutil.rmtree(staging)
    return root
