"""Reads a VM's files with the real libguestfs, on a lab node. Most tests share one session."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import lab_file_reader
import lab_sample_disks as sample
import pytest

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

APPLIANCES = "pgrep -f 'guestfs/[a]ppliance/kernel'"


@dataclass
class Node:
    lab: Lab
    name: str
    backup: str = ""

    def shell(self, script: str) -> str:
        return self.lab.exec(self.name, ["sh", "-ec", script], timeout_s=1800, check=True).stdout

    def extract(self, path: str, then: str, source: str = "500") -> str:
        return self.shell(
            f"rm -rf /root/out; qm extract {source} {path} /root/out >&2; cd /root/out/files; {then}"
        )


@pytest.fixture(scope="module")
def node(make_module_lab: Callable[..., Lab]) -> Node:
    made = Node(lab := make_module_lab(Plan(1)), "n1")
    lab_file_reader.offer(lab, "n1", *sample.TOOLS)
    made.shell(f"pvesh create /kvorum/nodes/n1/file-restore/install; dpkg -s {lab_file_reader.PACKAGE}")
    made.backup = sample.create(lab, "n1", 500)
    made.shell("dpkg --remove libguestfs-xfs python3-guestfs")  # the product does without them
    return made


@pytest.mark.parametrize("kind", sample.FOLDERS)
def test_equal_bytes_come_back_also_after_a_power_cut(node: Node, kind: str) -> None:
    folder = sample.FOLDERS[kind]
    found = node.extract(folder, f"cat .{folder}/late; sha256sum < .{folder}/data").split()
    assert found[:2] == [folder, sample.digest(folder)]
    assert (
        lab_file_reader.downloaded(node.lab, node.name, node.backup, f"{folder}/data")["sha256"] == found[1]
    )


def test_a_file_keeps_its_holes(node: Node) -> None:
    found = node.extract("/holes", "stat -c '%s %b' holes; tail -c +4194305 holes | head -c 4").split()
    assert (int(found[0]), found[2]) == (8 << 20, "data") and int(found[1]) < 1024


def test_the_late_file_is_only_in_the_journal(node: Node) -> None:
    names = node.shell(
        "qemu-img convert /var/lib/vz/images/500/vm-500-disk-0.qcow2 /var/tmp/raw;"
        "debugfs -cR 'ls /home' '/var/tmp/raw?offset=1048576' | tr -cd '[:print:]'; rm /var/tmp/raw"
    )
    assert "late" not in names and "data" in names


def test_foreign_names_and_links_stay_what_they_are(node: Node) -> None:
    assert {"grün", "link@"} <= {*node.shell("qm files 500 /home").split()}
    assert node.extract("/home", r"""cat "$(printf 'home/gr\374n')"; readlink home/link""") == "odd\n/xfs\n"
    assert node.extract("/home/link/late", "cat home/link/late") == "/xfs\n"


@pytest.mark.parametrize(
    ("path", "words"),
    [
        ("/drive-scsi0.img.fidx/part/2", "is encrypted"),
        ("/drive-scsi0.img.fidx/part/3", "(ext4) that is damaged"),
        ("/gone/a", "on none of these disks"),
        ("/home/none", "does not exist"),
    ],
)
def test_what_cannot_be_read_gets_a_sentence(node: Node, path: str, words: str) -> None:
    assert words in node.shell(f"! qm extract 500 {path} /root/none 2>&1; test ! -e /root/none")


def test_a_snapshot_and_restic_give_the_same_bytes(node: Node) -> None:
    node.shell(
        "qm snapshot 500 one; pvesm add restic vault --repository /var/lib/vz/vault --password secret-word"
    )
    node.shell("vzdump 500 --storage vault")
    for source in ("500:one", node.shell("pvesm list vault").splitlines()[-1].split()[0]):
        assert node.extract("/lvm/data", "sha256sum lvm/data", source).split()[0] == sample.digest("/lvm")
    node.shell("qm delsnapshot 500 one")


def test_the_appliance_is_confined_and_ends_with_the_daemon(node: Node) -> None:
    node.extract("/home/late", "true")
    pid = node.shell(APPLIANCES).split()[0]
    assert node.shell(f"ps -o user= {pid}; ls /proc/{pid}/root/etc").split() == ["nobody", "ld.so.cache"]
    assert node.shell(f"cat /proc/{pid}/oom_score_adj") == "1000\n"
    node.shell("systemctl kill --kill-whom=main -s KILL pvedaemon")
    node.shell(f"while {APPLIANCES} || test -e /var/lib/kvorum/scratch/files; do sleep 1; done")
