"""Tests guests on an installed node.

Crashes must be noticed. The error for invalid input must say where the mistake is and what is wrong.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory


@pytest.mark.parametrize(
    ("line", "expected", "starts"),
    [
        ("cores: many", ["'cores'", "1 to 4096"], False),
        ("bios: coreboot", ["'bios'", "seabios", "ovmf"], False),
        ("net0: vritio,bridge=vmbr0", ["'net0'", "vritio", "virtio"], False),
        ("bois: seabios", ["'bois'", "such as bios", "the setting is ignored"], True),
        ("nonsense", ["nonsense", "the setting is ignored"], True),
    ],
)
def test_an_invalid_line_is_reported_with_the_allowed_values(
    cluster: Cluster, guest: GuestFactory, line: str, expected: list[str], starts: bool
) -> None:
    vmid = guest("n1")
    path = f"/etc/pve/nodes/n1/qemu-server/{vmid}.conf"
    before = cluster.run_ok("n1", "cat", path)
    cluster.run_ok("n1", "sh", "-c", f"echo '{line}' >> {path}")
    try:
        text = (cluster.run_ok if starts else cluster.fails)("n1", "qm", "start", str(vmid))
        number = before.count("\n") + 1
        assert f"qemu-server/{vmid}.conf line {number}" in text
        assert all(word in text for word in expected), text
        assert str(vmid) in cluster.run_ok("n1", "qm", "list")
        if not starts:
            assert cluster.traces("n1", vmid) == []
    finally:
        cluster.lab.exec("n1", ["tee", path], input=before, check=True)


@pytest.mark.parametrize(
    ("storage", "expected"),
    [
        ("dir: broken\n\tpath\n", ["storage.cfg line", "'path'"]),
        ("dir: broken\n\tpath /mnt/x\n\tpaht /y\n", ["storage.cfg line", "'paht'", "'path'"]),
        (
            "dri: broken\n\tpath /mnt/x\n",
            ["storage.cfg line", "'dri'", "supported: btrfs, cephfs, cifs, dir, "],
        ),
    ],
)
def test_an_invalid_storage_is_reported_and_the_others_work(
    cluster: Cluster, storage: str, expected: list[str]
) -> None:
    before = cluster.run_ok("n1", "cat", "/etc/pve/storage.cfg")
    cluster.lab.exec("n1", ["tee", "-a", "/etc/pve/storage.cfg"], input=f"\n{storage}", check=True)
    try:
        text = cluster.fails("n1", "pvesm", "alloc", "broken", "8999", "", "1G")
        assert all(word in text for word in expected), text
        assert "active" in cluster.run_ok("n1", "pvesm", "status", "--storage", "local")
    finally:
        cluster.lab.exec("n1", ["tee", "/etc/pve/storage.cfg"], input=before, check=True)


@pytest.mark.parametrize("source", ["/etc/os-release", "/etc", "/nowhere", "/dev/null"])
def test_importing_a_non_image_is_refused_before_anything_is_written(
    cluster: Cluster, guest: GuestFactory, source: str
) -> None:
    vmid = guest("n1")
    before = cluster.run_ok("n1", "cat", f"/etc/pve/qemu-server/{vmid}.conf")
    text = cluster.fails("n1", "qm", "importdisk", str(vmid), source, "local")
    assert source in text
    assert cluster.traces("n1", vmid) == []
    assert cluster.run_ok("n1", "cat", f"/etc/pve/qemu-server/{vmid}.conf") == before


def test_an_image_with_a_backing_file_is_refused(cluster: Cluster, guest: GuestFactory) -> None:
    """Import an image that has a backing file. Such an image could let a guest read any file on the node."""
    vmid = guest("n1")
    image = "/root/trojan.qcow2"
    cluster.run_ok("n1", "qemu-img", "create", "-q", "-f", "qcow2", "-b", "/etc/shadow", "-F", "raw", image)
    assert "needs another file as its base ('/etc/shadow')" in cluster.fails(
        "n1", "qm", "importdisk", str(vmid), image, "local"
    )
    assert cluster.traces("n1", vmid) == []


def test_a_missing_bridge_is_reported_and_leaves_nothing_behind(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", "--net0", "virtio,bridge=vmbr77")
    assert "vmbr77" in cluster.fails("n1", "qm", "start", str(vmid))
    assert cluster.status("n1", vmid) == "stopped"
    assert cluster.traces("n1", vmid) == []


_CRASH = """
import json, os, signal, socket, sys, time
vmid, number, words = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
pid = int(open(f"/run/qemu-server/{vmid}.pid").read())
with socket.socket(socket.AF_UNIX) as stream:
    stream.settimeout(20)
    stream.connect("/run/kvorum/pvedaemon.sock")
    stream.sendall(b"GET /api2/events HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n")
    lines = stream.makefile(encoding="utf-8")
    while not lines.readline().startswith("event: hello"):
        pass
    if words:
        with open(f"/proc/{pid}/fd/2", "a") as output:
            output.write(words)
    os.kill(pid, number)
    died = time.time()
    for line in lines:
        if line.startswith("data: ") and f'"qemu/{vmid}"' in line and '"stopped"' in line:
            break
    print(died, time.time() - died)
"""


@pytest.mark.parametrize(
    ("number", "last_output", "message"),
    [
        (
            9,
            "",
            "crashed by SIGKILL, possibly killed by the kernel because memory was short; it printed nothing",
        ),
        (6, "block.c:77: it is not so\n", "crashed by SIGABRT; its last output: block.c:77: it is not so"),
    ],
    ids=["killed", "aborted"],
)
def test_a_crash_is_logged_within_a_second_with_its_last_output(
    cluster: Cluster, guest: GuestFactory, number: int, last_output: str, message: str
) -> None:
    vmid = guest("n1", "--scsi0", "local:0.01", "--net0", "virtio,bridge=vmbr0")
    logged_s, event_s = [], []
    # The event gets an extra second, because the daemon looks for changes only once a second.
    while not logged_s or logged_s[-1] > 1.0 or event_s[-1] > 2.0:
        assert len(logged_s) < 3, f"late in three tries: {logged_s}, {event_s}"
        cluster.run_ok("n1", "qm", "start", str(vmid))
        pid = cluster.pid("n1", vmid)
        assert f"tap{vmid}i0" in cluster.run_ok("n1", "ls", "/sys/class/net/vmbr0/brif")
        assert cluster.run_ok("n1", "cat", f"/sys/class/net/tap{vmid}i0/address").startswith("fe:")
        output = cluster.run_ok("n1", "python3", "-c", _CRASH, str(vmid), str(number), last_output)
        died, later_s = map(float, output.split())
        line = f"VM {vmid}: QEMU (pid {pid}) {message}"
        journal = cluster.run_ok(
            "n1", "journalctl", "--no-pager", "-u", "pvedaemon", "-o", "json", "-n", "200"
        )
        entries = [json.loads(text) for text in journal.splitlines()]
        logged = [
            int(entry["__REALTIME_TIMESTAMP"]) / 1e6 for entry in entries if line in str(entry["MESSAGE"])
        ]
        assert len(logged) == 1, journal
        logged_s.append(logged[0] - died)
        event_s.append(later_s)
    cluster.until("n2", f"pvesh get /cluster/log --output-format json | grep -qF '{line}'")
    assert cluster.traces("n1", vmid) == [f"/var/lib/vz/images/{vmid}"]
    cluster.run_ok("n1", "qm", "start", str(vmid))
    assert cluster.status("n1", vmid) == "running"


def test_a_stale_lock_is_reported_and_removed_by_unlock(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1")
    cluster.run_ok("n1", "sh", "-c", f"echo 'lock: backup' >> /etc/pve/qemu-server/{vmid}.conf")
    assert "VM is locked (backup)" in cluster.fails("n1", "qm", "start", str(vmid))
    cluster.run_ok("n1", "qm", "unlock", str(vmid))
    cluster.run_ok("n1", "qm", "start", str(vmid))
