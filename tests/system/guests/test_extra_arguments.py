"""Tests the explanations for ``args`` by following their remedies, with a real QEMU under a guest's uid."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.host_resources import guest_uid
from kvorum.guests.qemu.process import Identity, as_user
from kvorum.guests.vm.machine import extra_arguments
from kvorum.guests.vm.machine.capabilities import BINARY

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which(BINARY), reason="needs root and QEMU")
USER = Identity(guest_uid(100), guest_uid(100))


@pytest.fixture
def home(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Yields a folder like /root, with the file ``x``."""
    with tempfile.TemporaryDirectory() as temporary:  # other users can't enter pytest's directories
        Path(temporary).chmod(0o755)
        monkeypatch.setattr(extra_arguments, "FOLDER", Path(temporary, "files"))
        home = Path(temporary, "root")
        home.mkdir(mode=0o700)
        (home / "x").write_bytes(bytes(4096))
        yield home


def configured(args: str) -> VmConfig:
    return VmConfig.parse(100, f"args: {args}\n")


def qemu_errors(args: str, machine: str = "pc") -> str:
    """Returns QEMU's output if it does not start."""
    argv = [
        *as_user(USER),
        BINARY,
        "-M",
        machine,
        "-nodefaults",
        "-display",
        "none",
        "-S",
        "-monitor",
        "stdio",
    ]
    result = subprocess.run(
        [*argv, *shlex.split(args)], input="quit\n", capture_output=True, text=True, cwd="/"
    )
    return result.stderr if result.returncode else ""


@pytest.mark.parametrize(
    "template",
    [
        "-fw_cfg name=opt/com.coreos/config,file={}/x",
        "-drive file={}/x,format=raw,if=virtio",
        "-blockdev driver=file,node-name=a,filename={}/x",
        "-cdrom {}/x",
        "-debugcon file:{}/igd.log",
        "-serial file:{}/x",
        "-chardev socket,id=a,path={}/socket,server=on,wait=off",
        "-D {}/qemu.log",
    ],
)
def test_the_remedy_for_a_closed_file_works_and_opens_nothing_to_others(home: Path, template: str) -> None:
    args = template.format(home)
    obstacle = extra_arguments.explain(configured(args), USER, qemu_errors(args))
    assert obstacle is not None and obstacle == extra_arguments.file_obstacle(configured(args), USER)
    command, path = re.findall(r"'([^']+)'", obstacle.remedy)
    subprocess.run(shlex.split(command), check=True, umask=0o077)
    args = re.sub(rf"{home}/[\w.]+", path, args)
    assert qemu_errors(args) == "" and extra_arguments.file_obstacle(configured(args), USER) is None
    other = Identity(guest_uid(101), guest_uid(101))
    assert extra_arguments.file_obstacle(configured(args), other) is not None


def test_a_readable_file_is_an_obstacle_only_if_qemu_writes_to_it(home: Path) -> None:
    home.chmod(0o755)
    (home / "x").chmod(0o644)
    for options, starts in (("if=virtio", False), ("if=virtio,readonly=on", True), ("media=cdrom", True)):
        args = f"-drive file={home}/x,format=raw,{options} -serial /dev/null -smbios type=1,product=/x"
        assert (extra_arguments.file_obstacle(configured(args), USER) is None) == starts
        assert (qemu_errors(args) == "") == starts
    assert "does not exist" in str(extra_arguments.file_obstacle(configured(f"-bios {home}/gone"), USER))


@pytest.mark.parametrize("bus", ["ehci", "xhci", "uhci"])
def test_the_remedy_for_a_missing_usb_bus_works(bus: str) -> None:
    args = f"-device usb-kbd,bus={bus}.0,port=2"
    obstacle = extra_arguments.explain(configured(args), USER, qemu_errors(args, "q35"))
    assert obstacle is not None
    assert qemu_errors(f"{obstacle.remedy.split(chr(39))[1]} {args}", "q35") == ""


def test_other_failures_are_not_blamed_on_args(home: Path) -> None:
    config = configured(f"-device e1000,bus=pci.9 -cdrom {home}/x")
    assert "remove 'bus=pci.9'" in str(extra_arguments.explain(config, USER, "Bus 'pci.9' not found"))
    for output in ("Bus 'pci.1' not found", "Could not open '/var/lib/vz/a': Permission denied"):
        assert extra_arguments.explain(config, USER, output) is None
