"""Runs the real modules of community.proxmox, from a cached environment of their own.

Each module runs as Ansible runs it on a host: in a new Python process, with its arguments in JSON.
"""

from __future__ import annotations

import fcntl
import functools
import hashlib
import json
import os
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Any

BUNDLE = "ansible==15.0.0"
"""Has community.proxmox 2.1.0. Only that is unpacked, which also runs on older Pythons than the bundle."""
_REQUIREMENTS = Path(__file__).with_name("ansible-requirements.txt")


@functools.cache
def python() -> Path:
    """Returns the environment's interpreter."""
    key = hashlib.sha256(f"{BUNDLE}{sys.version}{_REQUIREMENTS.read_text()}".encode()).hexdigest()
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "kvorum-tests"
    cache.mkdir(parents=True, exist_ok=True)
    folder = cache / f"ansible-{key[:16]}"
    with (cache / "ansible.lock").open("w") as lock, tempfile.TemporaryDirectory() as scratch:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            subprocess.run([sys.executable, "-m", "venv", "--clear", folder], check=True)
            for words in (
                ("install", "--no-compile", "-r", _REQUIREMENTS),
                ("download", "--ignore-requires-python", "-d", scratch, BUNDLE),
            ):
                subprocess.run([folder / "bin/pip", "-q", *words, "--no-deps"], check=True)
            with zipfile.ZipFile(next(Path(scratch).glob("*.whl"))) as bundle:
                names = [name for name in bundle.namelist() if "/community/proxmox/plugins/" in name]
                bundle.extractall(next(folder.glob("lib/*/site-packages")), names)
            (folder / "complete").touch()
    return folder / "bin/python"


def run(module: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Returns the result of a module, which must succeed."""
    command = [python(), "-I", "-m", f"ansible_collections.community.proxmox.plugins.modules.{module}"]
    given = json.dumps({"ANSIBLE_MODULE_ARGS": arguments})
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False, env={})
    assert done.returncode == 0, f"{module}: {done.stdout[:1500]} {done.stderr[-1500:]}"
    return json.loads(done.stdout)
