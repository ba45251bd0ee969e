"""Counts the bytes that DRBD from Debian's kernel reads and sends until its two disks are equal again.

Both ends run in one emulated machine, with protocol C and the default activity log. Each has a disk of
500 GiB. Each case changes 64 MiB within the first 8 GiB, in blocks of 64 KiB.

- ``stop_and_start``: the device is closed and demoted, and then promoted again.
- ``reboot_without_peer``: the changes happen while the peer is down. Then the machine reboots.
- ``power_cut``: the machine loses its power while the disks are in sync, so both ends fail together.
  Earlier writes all over those 8 GiB have filled the activity log.

The reads are those of the disks, and include DRBD's bitmap. ``sent_mib`` is all traffic between the ends.
"""

from __future__ import annotations

import base64
import contextlib
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from figures import show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_tools.vm import Vm, image_of
from lab_tools.vm_image import VmImage

from kvorum.lab.cache import cache_dir
from kvorum.lab.commands import cached_roots, find_deb
from kvorum.lab.guest.packages import Apt
from kvorum.lab.plan import Plan

MIB, DISK_BYTES = 1 << 20, 500 << 30
LIMIT_S = 900.0
SETUP, META = "/usr/lib/drbd/drbdsetup-84", "/usr/sbin/drbdmeta"
WRITE = "qemu-img bench -f raw -t none -w -d 16"
EARLIER, CHANGES = "-c 2048 -s 4k -S 4M --pattern 1", "-c 1024 -s 64k -S 8M --pattern {}"


@dataclass(frozen=True)
class End:
    """One of the two ends. Both use DRBD's low-level commands, since drbdadm knows one end for each host."""

    shell: Callable[[str], str]
    minor: int
    disk: str
    address: str

    def meta(self, command: str) -> None:
        self.shell(f"{META} --force {self.minor} v08 /dev/{self.disk} internal {command}")

    def setup(self, command: str, options: str = "") -> None:
        self.shell(f"{SETUP} {command} {self.minor} {options}")

    def up(self, peer: End) -> None:
        name, disk = f"r{self.minor}", f"/dev/{self.disk}"
        self.shell(f"modprobe drbd usermode_helper=/bin/true; {SETUP} new-resource {name}")
        self.shell(f"{SETUP} new-minor {name} {self.minor} 0")
        self.meta("apply-al")
        self.setup("attach", f"{disk} {disk} internal --c-plan-ahead=0 --c-min-rate=0 --resync-rate=1G")
        self.shell(f"{SETUP} connect {name} {self.address} {peer.address} --protocol=C --ping-timeout=100")

    def down(self) -> None:
        self.shell(f"{SETUP} down r{self.minor}")

    def wait_for(self, disks: str = "UpToDate/UpToDate") -> None:
        self.shell(f"until grep -q ' {self.minor}: cs:Connected .* ds:{disks}' /proc/drbd; do sleep 1; done")

    def write(self, pattern: str) -> None:
        self.shell(f"{WRITE} {pattern} /dev/drbd{self.minor}; sync /dev/drbd{self.minor}")

    def read_bytes(self) -> int:
        return 512 * int(self.shell(f"cat /sys/block/{self.disk}/stat").split()[2])


@contextlib.contextmanager
def counting(case: str, source: End, target: End, card: str = "lo") -> Iterator[None]:
    """Print what the block has cost."""

    def counts() -> tuple[int, int, int]:
        sent = int(source.shell(f"cat /sys/class/net/{card}/statistics/tx_bytes"))
        return source.read_bytes(), target.read_bytes(), sent

    before = counts()
    yield
    mib = [round((new - old) / MIB, 1) for old, new in zip(before, counts(), strict=True)]
    show("drbd", case=case, source_read_mib=mib[0], target_read_mib=mib[1], sent_mib=mib[2])


def create(source: End, target: End) -> None:
    """Make a pair of two empty disks, without a first copy."""
    for end, peer in ((source, target), (target, source)):
        end.meta("create-md")
        end.up(peer)
    source.wait_for("Inconsistent/Inconsistent")
    source.setup("new-current-uuid", "--clear-bitmap")
    source.wait_for()
    source.setup("primary")


def resume(source: End, target: End) -> None:
    source.up(target)
    target.up(source)
    source.wait_for()
    source.setup("primary")


@contextlib.contextmanager
def booted(image: VmImage, folder: Path) -> Iterator[tuple[End, End]]:
    """Boot the machine. Its power is cut at the block's end."""
    options = "format=raw,if=virtio,discard=unmap,detect-zeroes=unmap"
    drives = [word for name in "ab" for word in ("-drive", f"file={folder / name},{options}")]
    with Vm(image, folder, options=drives) as machine:
        for program in (SETUP, META):
            content = base64.b64encode((folder / f"tools{program}").read_bytes()).decode()
            machine.shell(f"base64 -d > /tmp/new; install -D /tmp/new {program}", input=content)
        machine.shell("mkdir -p /run/lock /var/lib/drbd")

        def shell(script: str) -> str:
            return machine.shell(script, timeout_s=LIMIT_S)

        yield End(shell, 0, "vdc", "127.0.0.1:7788"), End(shell, 1, "vdd", "127.0.0.1:7789")


def on_one_kernel(folder: Path) -> None:
    image = image_of(cached_roots(Plan(1), find_deb("auto"))["node"])
    apt = Apt(cache_dir() / "images" / "apt")
    apt.update()
    apt.unpack([each for each in apt.closure(["drbd-utils"]) if each.startswith("drbd-")], folder / "tools")
    for name in "ab":
        (folder / name).touch()
        os.truncate(folder / name, DISK_BYTES)
    with booted(image, folder) as (source, target):
        create(source, target)
        source.write(CHANGES.format(2))
        with counting("stop_and_start", source, target):
            source.setup("secondary")
            source.setup("primary")
            source.wait_for()
        target.down()
        source.write(CHANGES.format(3))
        source.down()
    with booted(image, folder) as (source, target):
        with counting("reboot_without_peer", source, target):
            resume(source, target)
        source.write(EARLIER)
        source.write(CHANGES.format(4))
    with booted(image, folder) as (source, target), counting("power_cut", source, target):
        resume(source, target)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="drbd-") as scratch:
        on_one_kernel(Path(scratch))
