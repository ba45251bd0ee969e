"""Follows the tutorial on two test servers with OpenZFS and a QDevice, and then adds a synchronous job.

An emulated server would compile ZFS for hours, so it boots with ZFS installed.
The catalogue's ``debian`` is the counting guest, which has no network and no files to get back.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import subprocess
import time
from pathlib import Path

import lab_tutorial
import pytest
from counting_guest import write_image
from lab_cluster import roots_of
from lab_servers import LIMIT_S, Server
from lab_servers_sync import counted, cut_the_source, start_in_sync
from lab_terminal import converse
from lab_tools import vm_zfs
from manual import missing_line

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.cache import cache_dir, cached_folder
from kvorum.devtools.lab.guest.packages import Apt
from kvorum.devtools.lab.plan import Plan
from kvorum.devtools.lab.rootfs import in_root

pytestmark = pytest.mark.timeout(14400)
PLAN = Plan(0, servers=2, fresh=1)
PACKAGES = vm_zfs.PROGRAMS[:5]
SMALL = " --disk-size 64M --memory 32 --wait 0"


def with_zfs(root: Path) -> Path:
    """Returns a server's root with ZFS's packages, and with the kernel for which the modules are built."""

    def make(folder: Path) -> None:
        new, state = folder / "root", cache_dir() / "images/apt-contrib"
        subprocess.run(["cp", "--archive", root, new], check=True)
        apt = Apt(state, vm_zfs.COMPONENTS)
        apt.update()
        (kernel,) = (each for each in apt.closure(["linux-image-amd64"]) if re.match(r"linux-image-\d", each))
        wanted = [kernel, *(each for each in apt.closure(PACKAGES) if each.partition("=")[0] in PACKAGES)]
        for file in apt.fetch(wanted):
            shutil.copy(file, new / "tmp")
        release = kernel.partition("=")[0].removeprefix("linux-image-")
        vm_zfs.add_modules(apt, new / "usr/lib/modules" / release)
        script = "dpkg --force-unsafe-io -i /tmp/*.deb; rm /tmp/*.deb\n"
        script += "for name in vmlinuz initrd.img; do ln -sf boot/$name-$0 /$name; done"
        in_root(new, ["sh", "-ec", script, release], "ZFS can't be installed")

    return cached_folder("server-zfs", root.name, make, print) / "root"


class Site:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.first, self.second, self.vote = (Server(lab, name) for name in ("s1", "s2", "d1"))

    def reworded(self, text: str) -> str:
        text = re.sub(r"\bn([12])\b", r"s\1", text).replace("192.0.2.10", self.vote.address)
        text = text.replace("tested backup", "backup")  # Protect boots no disk that is nearly empty
        return text + SMALL * text.startswith("qm launch")

    def dialogue(self, example) -> list[tuple[str, str]]:
        pairs = list(lab_tutorial.dialogue_of(self.lab, example))
        if example.text != "pvenode setup":
            return pairs
        own = {"Name of this server": "", "Address of a server": self.first.address}
        pairs = [(question, own.get(question, answer)) for question, answer in pairs]
        end = -2 if example.node == "n1" else -1
        storage = [("Type a name from this list", "vdb"), ("Type of the storage", "zfs")]
        return [pairs[0], ("Give guests a network", "yes"), *pairs[1:end], *storage, *pairs[end:]]

    def follow(self, chapter: int) -> None:
        for example in lab_tutorial.chapters()[chapter]:
            server = {"n1": self.first, "n2": self.second, "vote": self.vote}[example.node]
            line, output = self.reworded(example.text), tuple(map(self.reworded, example.output))
            deadline = time.monotonic() + LIMIT_S * line.startswith(lab_tutorial.LOOKING)
            while True:
                status, screen = converse(self.lab, server.name, line, self.dialogue(example), LIMIT_S)
                if not (status or missing_line(output, screen.splitlines())):
                    break
                assert time.monotonic() < deadline, f"{example}\n{screen}"
                server.run("sleep", "5")


def create_the_cluster(site: Site) -> None:
    for server in (site.first, site.second, site.vote):
        server.skip_slow_triggers()
        server.until("ip -4 route | grep -q default")
    site.follow(2)


def join(site: Site) -> None:
    site.follow(3)


def add_the_vote(site: Site) -> None:
    site.follow(4)


def launch(site: Site) -> None:
    write_image(image := site.lab.places.shared / "guest.raw", 1)
    site.first.shell("systemd-run python3 -m http.server --bind 127.0.0.1 --directory /mnt/shared 8080")
    site.first.until("ss -ltn | grep -q 127.0.0.1:8080")
    entry = (
        "image: debian", "url http://127.0.0.1:8080/guest.raw", "user debian", "disk virtio0", "set vga=none",
        "set kvm=0", "set agent=0", f"checksum {hashlib.sha256(image.read_bytes()).hexdigest()}",
    )  # fmt: skip
    site.first.run("tee", "/etc/pve/vm-images.cfg", input="\n\t".join(entry) + "\n")
    site.follow(5)
    assert site.first.get("/nodes/s1/qemu/100/config")["virtio0"].startswith("local-zfs:")
    counted(site.first, lambda report: report.flushed > 0, 100)


def protect(site: Site) -> None:
    site.follow(6)


def migrate(site: Site) -> None:
    before = counted(site.first, vmid=100)
    site.follow(7)
    assert counted(site.second, lambda report: report.flushed > before.flushed, 100).boot == before.boot


def pull_the_plug(site: Site) -> None:
    last = counted(site.second, vmid=100)
    site.second.until("pvesr run 100-0")
    site.lab.cut("s2")
    site.follow(8)
    assert counted(site.first, vmid=100).found[0] >= last.flushed


def plug_it_in_again(site: Site) -> None:
    site.lab.power("s2")
    site.second.until("pvesm status --storage local-zfs | grep -qw active")
    site.first.until("pvesr run 100-0")
    site.follow(9)
    for server in (site.first, site.second):
        assert 0 < int(server.run("cat", "/sys/module/zfs/parameters/zfs_arc_max")) < 2 << 30
        assert server.run("systemctl", "--failed", "--plain", "--no-legend") == ""


def lose_no_write_in_sync(site: Site) -> None:
    site.first.run("qm", "stop", "100")
    start_in_sync(site.first, site.second, "local-zfs")
    cut_the_source(site.first, site.second)
    assert [machine["resets"] for machine in site.lab.status()["machines"]] == [0, 0, 0]


STEPS = (
    create_the_cluster, join, add_the_vote, launch, protect, migrate, pull_the_plug,
    plug_it_in_again, lose_no_write_in_sync,
)  # fmt: skip


def test_the_tutorial_runs_to_its_end_on_zfs_and_a_synchronous_job_loses_no_write(make_lab):
    roots = roots_of(PLAN)
    site = Site(make_lab(PLAN, roots=roots | {"server": with_zfs(roots["server"])}))
    for step in STEPS:
        step(site)
