"""Boots a test machine that is a NAS and its clients (``nas_machine.sh``), and runs scripts in it."""

from __future__ import annotations

import contextlib
import tarfile
from collections.abc import Iterator
from pathlib import Path

from lab_cluster import SCRIPTS
from lab_fixtures import kernel_image
from lab_tools.vm import Vm, add_test_helpers


@contextlib.contextmanager
def nas_machine(folder: Path, setup: str, *files: Path) -> Iterator[Vm]:
    """Yields a machine that has run ``setup``. Its /tmp has ``files`` and the tests' helpers."""
    with tarfile.open(disk := folder / "files.tar", "w") as tar:
        add_test_helpers(tar)
        for file in (SCRIPTS / "nas_machine.sh", *files):
            tar.add(file, file.name)
    with Vm(
        kernel_image(zfs=False), folder, 2048, ("-drive", f"file={disk},format=raw,if=virtio")
    ) as machine:
        machine.shell(f"tar -xf /dev/vdc -C /tmp; . /tmp/nas_machine.sh; {setup}", timeout_s=600.0)
        yield machine


def run_steps(machine: Vm, command: str) -> None:
    """Run a command that prints its steps, and must succeed."""
    # Through a file, because the processes that it leaves would keep a pipe open.
    script = f". /tmp/nas_machine.sh; {command} >/tmp/steps 2>&1 </dev/null"
    try:
        result = machine.run("sh", "-c", script, check=False, timeout_s=3000.0)
    finally:
        print(steps := machine.run("cat", "/tmp/steps").stdout)
    assert result.returncode == 0, steps
