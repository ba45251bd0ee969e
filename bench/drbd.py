"""Counts the bytes that DRBD and Kvorum's synchronous mode read and send until two disks are equal again.

Both run on the same two test servers, with a disk of 60 GiB. DRBD has protocol C and the default activity
log, and Kvorum has a thin pool. Each case changes 64 MiB within the first 8 GiB, in blocks of 64 KiB.

- ``stop_and_start``: the VM stops and starts. DRBD's device is demoted and promoted.
- ``reboot_without_peer``: the changes happen while the target is away. Then the source reboots.
- ``power_cut``: the source loses its power in sync. Earlier writes over those 8 GiB have filled DRBD's log.

The reads are those of the disks, with metadata. ``sent_mib`` is all that the source's bridge sends.
"""

from __future__ import annotations

import contextlib
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from figures import show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_servers import Server, add_thin_pools, form_cluster

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.cache import cache_dir
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.guest.packages import Apt
from kvorum.devtools.lab.plan import Plan

MIB = 1 << 20
SETUP, META = "/usr/lib/drbd/drbdsetup-84", "/usr/sbin/drbdmeta"
WRITE = "qemu-img bench -f raw -t none -w -d 16"
EARLIER, CHANGES = "-c 2048 -s 4k -S 4M --pattern 1", "-c 1024 -s 64k -S 8M --pattern {}"


@dataclass(frozen=True)
class End:
    """One server's disk, with DRBD's low-level commands."""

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
def counting(case: str, source: End, target: End, *, from_boot: bool = False) -> Iterator[None]:
    """Print what the block has cost. ``from_boot`` says that the block boots the source."""

    def counts() -> tuple[int, int, int]:
        sent = int(source.shell("cat /sys/class/net/vmbr0/statistics/tx_bytes"))
        return source.read_bytes(), target.read_bytes(), sent

    before = (0, target.read_bytes(), 0) if from_boot else counts()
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


IN_SYNC = "pvesh get /nodes/s1/replication/100-0/status --output-format json | grep -q in-sync"
GUEST_WRITES = """
import json, socket, sys
with socket.socket(socket.AF_UNIX) as monitor:
    monitor.connect("/run/qemu-server/100.mon")
    answers = (each for each in map(json.loads, monitor.makefile()) if {"return", "error"} & each.keys())
    monitor.sendall(b'{"execute": "qmp_capabilities"}')
    next(answers)
    pattern, size, step = sys.argv[1:]
    for command in [f"write -q -P {pattern} {at}M {size}" for at in range(0, 8192, int(step))] + ["flush"]:
        line = {"command-line": f'qemu-io -d scsi0 "{command}"'}
        monitor.sendall(json.dumps({"execute": "human-monitor-command", "arguments": line}).encode())
        assert (answer := next(answers)) == {"return": ""}, answer
"""


def drbd_on_servers(lab: Lab, source: End, target: End) -> None:
    create(source, target)
    source.write(CHANGES.format(2))
    with counting("drbd_stop_and_start", source, target):
        source.setup("secondary")
        source.setup("primary")
    target.down()
    source.write(CHANGES.format(3))
    source.down()
    with counting("drbd_reboot_without_peer", source, target, from_boot=True):
        lab.reboot("s1")
        resume(source, target)
    source.write(EARLIER)
    source.write(CHANGES.format(4))
    lab.cut("s1")
    with counting("drbd_power_cut", source, target, from_boot=True):
        lab.power("s1")
        source.up(target)
        source.wait_for()
    for end in (source, target):
        end.down()
        end.shell(f"wipefs --all /dev/{end.disk}")


def kvorum_on_servers(first: Server, second: Server, source: End, target: End) -> None:
    def start() -> None:
        first.until("qm start 100", 600)
        first.until(IN_SYNC, 2400)

    def write(pattern: int, size: str = "64k", step_mib: int = 8) -> None:
        first.run("python3", "-c", GUEST_WRITES, str(pattern), size, str(step_mib))

    add_thin_pools(first, second)
    first.shell("qm create 100 --memory 32 --kvm 0 --vga none --scsi0 thin:60")
    first.shell("pvesr create-local-job 100-0 s2 --mode sync --schedule 2099-1-1")
    start()
    write(2)
    with counting("kvorum_stop_and_start", source, target):
        first.shell("qm stop 100")
        start()
    second.shell("systemctl stop corosync-qdevice corosync")
    first.until(f"! {IN_SYNC}")
    write(3)
    first.shell("qm stop 100")
    with counting("kvorum_reboot_without_peer", source, target, from_boot=True):
        first.lab.reboot("s1")
        second.shell("systemctl start corosync corosync-qdevice")
        start()
    write(1, "4k", 4)
    write(4)
    first.lab.cut("s1")
    with counting("kvorum_power_cut", source, target, from_boot=True):
        first.lab.power("s1")
        start()


def install_drbd(lab: Lab, *servers: Server) -> None:
    """Copy DRBD's two programs to the servers, which reach no mirror."""
    apt, tools = Apt(cache_dir() / "images" / "apt"), lab.places.shared / "drbd"
    apt.update()
    apt.unpack([each for each in apt.closure(["drbd-utils"]) if each.startswith("drbd-")], tools)
    for server in servers:
        server.shell(f"for p in {SETUP} {META}; do install -D /mnt/shared/drbd$p $p; done")
        server.shell("mkdir -p /var/lib/drbd; sync")


def on_servers(folder: Path) -> None:
    lab, plan = Lab(folder), Plan(0, servers=2, fresh=1)
    lab.up(plan, cached_roots(plan, find_deb("auto")), None)
    try:
        first, second, qdevice = (Server(lab, name) for name in ("s1", "s2", "d1"))
        form_cluster(first, second, qdevice)
        install_drbd(lab, first, second)
        ends = [End(each.shell, 0, "vdb", f"{each.address}:7788") for each in (first, second)]
        drbd_on_servers(lab, *ends)
        kvorum_on_servers(first, second, *ends)
    finally:
        lab.down()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="drbd-") as scratch:
        on_servers(Path(scratch))
