"""Builds a Linux guest that runs fio and fstrim on ext4, and reads its reports.

The guest is the lab's test guest, including its agent, with ``fio_guest.sh`` in the place of the counter.
It works in *passes*. A pass writes all over a new file with 16 requests in flight, and verifies the file.
Meanwhile the guest trims its free space. It then verifies an older file again, and deletes that file.
After a boot, the guest first verifies all its files.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import socket
import tempfile
from dataclasses import dataclass
from pathlib import Path

from kvorum.devtools.lab import image
from kvorum.devtools.lab.cache import cache_dir, cached_folder
from kvorum.devtools.lab.guest import disk, initramfs
from kvorum.devtools.lab.guest.packages import Apt, run
from kvorum.devtools.lab.guest.tools import TIMEOUT_S, Tools

DISKS = {"scsi0": "boot.qcow2", "scsi1": "data.qcow2"}
_DATA_SIZE = "16G"
_SCRIPT = Path(__file__).with_suffix(".sh")
_REPORT = re.compile(r"boot (\S+) found (\d+) passes (\d+)\.")
_SILENCE_S = 5.0


@dataclass(frozen=True, slots=True)
class Report:
    """What the guest says about itself, once a second."""

    boot: str
    """An id that changes with each boot, but not with a migration."""
    found: int
    """The last complete pass that the disk had at the boot."""
    passes: int
    """The last pass that is verified and flushed."""


def read_report(serial_port: Path) -> Report | None:
    """Returns the guest's next report, or ``None`` if it is silent. Fails if the guest has found an error."""
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_SILENCE_S)
            connection.connect(str(serial_port))
            with connection.makefile(errors="replace") as lines:
                for line in lines:
                    assert "FAILED" not in line, f"{serial_port.name}: {line}"
                    if match := _REPORT.search(line):
                        return Report(match[1], int(match[2]), int(match[3]))
    except OSError:
        pass
    return None


def build() -> Path:
    """Returns the cached folder that has the images of ``DISKS``."""
    inputs = image.build().name.encode() + _SCRIPT.read_bytes() + Path(__file__).read_bytes()
    return cached_folder("fio", hashlib.sha256(inputs).hexdigest()[:12], _make, print)


def _make(folder: Path) -> None:
    apt = Apt(cache_dir() / "images" / f"apt-{image.SUITE}", suite=image.SUITE)
    apt.update()
    unused = tuple({*image.UNUSED, "python", "libpython"} - {"libssl"})
    packages = [name for name in apt.closure([*image.PACKAGES, "fio"]) if not name.startswith(unused)]
    with tempfile.TemporaryDirectory(dir=folder) as temporary:
        scratch = Path(temporary)
        root = scratch / "root"
        apt.unpack(packages, root)
        libraries = root / "usr/lib/x86_64-linux-gnu"
        shutil.copytree(libraries / "ceph", libraries, dirs_exist_ok=True)  # ``Tools`` searches one folder
        tools = Tools(root, scratch)
        for raw in (_boot_disk(root, tools, scratch), _data_disk(tools, scratch)):
            run(["qemu-img", "convert", "-O", "qcow2", str(raw), f"{folder / raw.stem}.qcow2"], TIMEOUT_S)


def _boot_disk(root: Path, tools: Tools, scratch: Path) -> Path:
    raw, initrd, settings = scratch / "boot.raw", scratch / "initrd", scratch / "syslinux.cfg"
    initrd.write_bytes(initramfs.archive(image.contents(root, _SCRIPT.read_bytes(), tools)))
    # The test guest skips ext4 to boot faster.
    settings.write_text((image.GUEST_FILES / settings.name).read_text().replace("ext4_init_fs,", ""))
    kernel = next(root.glob("boot/vmlinuz-*"))
    disk.make(raw, root, tools, {"vmlinuz": kernel, initrd.name: initrd, settings.name: settings})
    return raw


def _data_disk(tools: Tools, scratch: Path) -> Path:
    """This disk also holds fio, whose libraries are too large for the boot disk."""
    raw, tree = scratch / "data.raw", scratch / "data"
    for path, source in tools.libraries("usr/bin/fio").items():
        (tree / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, tree / path)
    for name in ("dev", "proc", "sys", "tmp", "files"):
        (tree / name).mkdir()
    (tree / "passes").write_text("0\n")
    run(["mkfs.ext4", "-q", "-L", "fio", "-J", "size=16", "-d", str(tree), str(raw), _DATA_SIZE], TIMEOUT_S)
    return raw
