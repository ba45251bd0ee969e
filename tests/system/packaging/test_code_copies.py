"""Tests with real dpkg and real processes that a daemon keeps the code of its release until it restarts."""

from __future__ import annotations

import os
import re
import shutil
import string
import subprocess
import venv
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

PACKAGING = Path(__file__).parents[3] / "packaging"
DAEMON = """
import pathlib, subprocess, sys
print("ready", flush=True)
input()
import kvorum.only_in_{release}, library, from_debian
print(pathlib.Path(library.__file__).with_name("data").read_text(), flush=True)
subprocess.run([sys.executable, "-I", "-m", "kvorum.worker"])
"""
PARTS = 5
"""The number of modules, files and workers that tell the daemon's release."""


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "root/var/lib/dpkg/updates").mkdir(parents=True)
    (tmp_path / "root/var/lib/dpkg/status").touch()
    return tmp_path / "root"


def package(root: Path, release: str) -> Path:
    tree = root.with_name(release)
    code = tree / "usr/lib/kvorum"
    venv.create(code, symlinks=True)
    (modules,) = code.glob("lib/*/site-packages")
    script = PACKAGING / "code-copies"
    telling = [modules / name for name in (f"kvorum/only_in_{release}.py", "kvorum/worker.py", "library.py")]
    files = {
        **dict.fromkeys([*telling, code / "debian/from_debian.py"], f"print({release})"),
        modules / "kvorum/server/pvedaemon.py": DAEMON.format(release=release),
        modules / "data": release,
        modules / "debian.pth": f"{root}/usr/lib/kvorum/debian\n",
        tree / "DEBIAN/postinst": f"#!/bin/sh -e\n{script} make\n{script} prune\n",
        tree / "DEBIAN/control": (
            f"Package: kvorum\nVersion: {release}\nArchitecture: all\nMaintainer: x\nDescription: x\n"
        ),
    }
    for path, text in files.items():
        path.parent.mkdir(0o755, parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)
    subprocess.run(["dpkg-deb", "-Znone", "--build", tree], check=True)
    return tree.with_suffix(".deb")


def dpkg(root: Path, *arguments: str | Path) -> None:
    options = [f"--root={root}", f"--log={root}/log", "--force-not-root,script-chrootless,bad-path"]
    subprocess.run(["dpkg", *options, *arguments], check=True)


@contextmanager
def daemon(root: Path) -> Iterator[subprocess.Popen[str]]:
    """Starts pvedaemon's command with the variables that its unit sets."""
    unit = (PACKAGING / "units/pvedaemon.service").read_text().replace("/usr/lib/", f"{root}/usr/lib/")
    (choice,) = map(Path, re.findall(r"(?m)^EnvironmentFile=-(.*)", unit))
    code = re.findall(r"KVORUM_CODE=(.*)", choice.read_text() if choice.exists() else unit)[0]
    command = string.Template(re.findall(r"(?m)^ExecStart=(.*)", unit)[0]).substitute(KVORUM_CODE=code)
    with subprocess.Popen(
        command.split(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout and process.stdout.readline() == "ready\n"
        yield process


def releases_in(process: subprocess.Popen[str]) -> list[str]:
    return process.communicate("\n")[0].split()


@pytest.mark.parametrize(("before", "after"), ["12", "21"])
def test_a_daemon_and_its_workers_keep_their_release(root: Path, before: str, after: str) -> None:
    dpkg(root, "--install", package(root, before))
    with daemon(root) as first, daemon(root) as never_restarted:
        dpkg(root, "--unpack", package(root, after))
        assert releases_in(first) == [before] * PARTS
        with daemon(root) as restarted_after_a_crash:
            assert releases_in(restarted_after_a_crash) == [before] * PARTS
        dpkg(root, "--configure", "kvorum")
        assert releases_in(never_restarted) == [before] * PARTS
    with daemon(root) as restarted:
        assert releases_in(restarted) == [after] * PARTS


def test_only_the_copy_in_use_stays_and_shares_its_files(root: Path) -> None:
    for release in "12":
        dpkg(root, "--install", package(root, release))
    (kept,) = root.glob("usr/lib/kvorum-code.*/pyvenv.cfg")
    assert kept.samefile(root / "usr/lib/kvorum/pyvenv.cfg")
    assert kept.parent.stat().st_mode == (root / "usr/lib/kvorum").stat().st_mode  # pveproxy is not root


def test_a_daemon_starts_before_the_first_copy_exists(root: Path) -> None:
    dpkg(root, "--unpack", package(root, "1"))
    with daemon(root) as process:
        assert releases_in(process) == ["1"] * PARTS


def test_a_failed_copy_leaves_the_previous_one_in_use(root: Path) -> None:
    dpkg(root, "--install", package(root, "1"))
    shutil.rmtree(root / "usr/lib/kvorum")
    assert subprocess.call([PACKAGING / "code-copies", "make"], env=os.environ | {"DPKG_ROOT": str(root)})
    with daemon(root) as process:
        assert releases_in(process) == ["1"] * PARTS


def test_every_unit_runs_python_from_the_copy() -> None:
    for unit in (PACKAGING / "units").iterdir():
        text = unit.read_text()
        assert text.count("/bin/python") == text.count("${KVORUM_CODE}/bin/python"), unit
        assert ("/bin/python" in text) == ("EnvironmentFile=-/usr/lib/kvorum-code.env" in text), unit
