"""Tests replication of a guest that writes. The newest restore point must be consistent across its disks."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import msgspec
import pytest
from lab_replication import sent_mib

from kvorum.replication.records.index import Index

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(540)

WRITER = r"""
import json, socket, sys, time
mon = socket.socket(socket.AF_UNIX)
mon.connect(f"/run/qemu-server/{sys.argv[1]}.mon")
stream = mon.makefile("rw")
def run(command, **arguments):
    stream.write(json.dumps({"execute": command, "arguments": arguments}) + "\n")
    stream.flush()
    while "return" not in (answer := json.loads(stream.readline())):
        assert "error" not in answer, answer
    return answer["return"]
stream.readline()
run("qmp_capabilities")
slowest = number = 0
print("writing", flush=True)
while True:
    number = number % 255 + 1
    for key in ("scsi0", "scsi1"):
        start = time.monotonic()
        while run("query-status")["status"] == "paused":
            time.sleep(0.001)
        said = run("human-monitor-command", **{"command-line": f'qemu-io -d {key} "write -P {number} 1M 4k"'})
        if said.strip():
            sys.exit(f"the guest's write failed: {said}")
        slowest = max(slowest, time.monotonic() - start)
    with open("/run/slowest-write", "w") as file:
        file.write(f"{slowest:.3f}")
    time.sleep(0.01)
"""
"""A script that keeps writing to the guest's disks through QEMU's monitor.

It writes each number to the first disk, then to the second. Like a real guest, it waits while the guest is
paused, because that pause is what makes the disks' points in time one instant.
"""


def last_written_numbers(cluster: Cluster, node: str, job: str) -> tuple[int, int]:
    """Returns the number that ``WRITER`` left on each of the two disks in the newest restore point."""
    text = cluster.run_ok(node, "cat", f"/var/lib/kvorum/states/{job.partition('-')[0]}.json")
    point = msgspec.to_builtins(msgspec.json.decode(text, type=Index).named().replica(job).newest)
    values = []
    for key in ("scsi0", "scsi1"):
        path = cluster.run_ok(node, "pvesm", "path", point["disks"][key]).strip()
        snapshot = ("-l", f"replica-{point['id']}")  # -U: the next run may write to the volume already
        cluster.run_ok(node, "qemu-img", "convert", "-U", *snapshot, "-O", "raw", path, "/var/tmp/point.raw")
        script = "file = open('/var/tmp/point.raw', 'rb'); file.seek(1 << 20); print(file.read(1)[0])"
        values.append(int(cluster.run_ok(node, "python3", "-c", script)))
    return values[0], values[1]


def assert_one_instant(cluster: Cluster, node: str, job: str) -> None:
    one, other = last_written_numbers(cluster, node, job)
    assert (one - other) % 255 <= 1, "the second disk is older or newer than the first"


def test_a_guest_that_writes_is_replicated_and_does_not_notice_the_targets_death(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", "--scsi0", "local:0.0625,format=qcow2", "--scsi1", "local:0.0625,format=raw")
    job, disk = f"{vmid}-0", f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.qcow2"
    cluster.run_ok("n1", "qemu-io", "-f", "qcow2", "-c", "write -P 7 8M 32M", disk)
    cluster.run_ok("n1", "qm", "start", str(vmid))
    with cluster.following("n1", "python3", "-c", WRITER, str(vmid)) as writer:
        writer.until("writing")
        cluster.run_ok("n1", "pvesr", "create-local-job", job, "n2", "--schedule", "2037-1-1")
        first = cluster.run_ok("n1", "pvesr", "run", job)
        assert 32 <= sent_mib(first) < 64, first
        for _ in range(3):
            text = cluster.run_ok("n1", "pvesr", "run", job)
            assert 0 < sent_mib(text) <= 1, text
            assert_one_instant(cluster, "n2", job)
        cluster.run_ok("n1", "pvesr", "update", job, "--rate", "0.01")
        with cluster.following("n1", "pvesr", "run", job) as run:
            run.until("sending")
            cluster.lab.cut("n2")
            assert run.end() != 0, run.text
        assert cluster.status("n1", vmid) == "running"
        cluster.run_ok("n1", "pvesr", "disable", job)
        cluster.lab.power("n2")
        cluster.settled()
        assert_one_instant(cluster, "n2", job)
        cluster.run_ok("n1", "pvesr", "update", job, "--delete", "rate")
        cluster.run_ok("n1", "pvesr", "enable", job)
        text = cluster.run_ok("n1", "pvesr", "run", job)
        assert sent_mib(text) <= 1, text
        assert_one_instant(cluster, "n2", job)
        assert writer.process.poll() is None, "every write succeeded"
        print("slowest write", cluster.run_ok("n1", "cat", "/run/slowest-write"), "s")
    assert "yes" in cluster.run_ok("n1", "pvesr", "list") and "OK" in cluster.run_ok("n1", "pvesr", "status")
    cluster.run_ok("n1", "pvesr", "delete", job)
    cluster.until_gone("n2", f"/var/lib/vz/images/{vmid}/*replica*")
    cluster.until("n1", f"! grep -q {job} /etc/pve/replication.cfg")


def test_a_migration_sends_only_changes_and_restore_points_are_cloned_and_rolled_back(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid, copy = (guest("n1", "--scsi0", "local:0.0625,format=qcow2", "--memory", "64"), "999980001")
    job, disk = f"{vmid}-0", f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.qcow2"
    cluster.run_ok("n1", "qemu-io", "-f", "qcow2", "-c", "write -P 7 8M 32M", disk)
    cluster.run_ok("n1", "qm", "start", str(vmid))
    cluster.run_ok("n1", "pvesr", "create-local-job", job, "n2", "--schedule", "2037-1-1", "--points", "3")
    text = cluster.run_ok("n1", "qm", "migrate", str(vmid), "n2", "--online", "1", "--with-local-disks", "1")
    assert "only changes are sent" in text, text
    cluster.until("n2", f'pvesr read {job} | grep -q \'"target" *: *"n1"\'')
    text = cluster.run_ok("n2", "pvesr", "run", job)
    assert sent_mib(text) < 1, text  # the disk that the migration left on n1 serves as the replica
    listing = ("pvesr", "copies", str(vmid), "--output-format", "json")
    newest = json.loads(cluster.run_ok("n1", *listing))[0]
    cluster.run_ok("n1", "pvesr", "clone-copy", str(vmid), newest["copy"], copy, "--start", "1")
    assert cluster.status("n1", int(copy)) == "running"
    cluster.run_ok("n1", "qm", "stop", copy)
    cluster.run_ok("n1", "qm", "destroy", copy)
    cluster.run_ok("n2", "qm", "stop", str(vmid))
    cluster.until("n2", f"pvesr status --verbose | grep {job} | grep -q 'OK.*has everything'")
    # An extra restore point from before the stop would be gone by now.
    listed = json.loads(cluster.run_ok("n2", *listing))
    path = cluster.run_ok("n2", "qm", "config", str(vmid)).partition("scsi0: ")[2].partition(",")[0]
    path = cluster.run_ok("n2", "pvesm", "path", path).strip()
    cluster.run_ok("n2", "qemu-io", "-f", "qcow2", "-c", "write -P 9 8M 1M", path)
    cluster.run_ok("n2", "pvesr", "rollback", job, listed[0]["copy"])
    read = cluster.run_ok("n2", "qemu-io", "-r", "-U", "-f", "qcow2", "-c", "read -P 7 8M 32M", path)
    assert "failed" not in read, read
    cluster.fails("n2", "qm", "destroy", str(vmid))
    cluster.run_ok("n2", "qm", "destroy", str(vmid), "--purge", "1")
    cluster.until("n1", f"! grep -q {job} /etc/pve/replication.cfg")


def test_a_guest_migrates_to_the_target_of_a_job_that_runs_every_second(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", "--scsi0", "local:0.0625,format=qcow2")
    job, disk = f"{vmid}-0", f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.qcow2"
    cluster.run_ok("n1", "qemu-io", "-f", "qcow2", "-c", "write -P 7 8M 8M", disk)
    cluster.run_ok("n1", "qm", "start", str(vmid))
    cluster.run_ok("n1", "pvesr", "create-local-job", job, "n2", "--schedule", "*:*:0/1")
    for source, target in (("n1", "n2"), ("n2", "n1")):
        cluster.until(source, f"pvesr status | grep {job} | grep -q OK")
        moved = ("qm", "migrate", str(vmid), target, "--online", "1", "--with-local-disks", "1")
        assert "only changes are sent" in cluster.run_ok(source, *moved)
        cluster.until(target, f'pvesr read {job} | grep -q \'"target" *: *"{source}"\'')
    cluster.run_ok("n1", "pvesr", "run", job)
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    volume = cluster.run_ok("n1", "qm", "config", str(vmid)).partition("scsi0: ")[2].partition(",")[0]
    cluster.run_ok("n1", "pvesr", "delete", job)
    cluster.until("n1", f"! grep -q {job} /etc/pve/replication.cfg")
    path = cluster.run_ok("n1", "pvesm", "path", volume).strip()
    assert "failed" not in cluster.run_ok("n1", "qemu-io", "-r", "-U", "-c", "read -P 7 8M 8M", path)


def test_a_guest_with_debians_tpm_starts_again_and_moves_to_its_replica(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = str(guest("n1", "--scsi0", "local:0.01", "--tpmstate0", "local:1,version=v2.0"))
    job = f"{vmid}-0"
    cluster.run_ok("n1", "pvesr", "create-local-job", job, "n2", "--schedule", "2037-1-1", "--points", "3")
    for _ in range(2):
        for command in (
            ("pvesr", "run", job),
            ("qm", "start", vmid),
            ("pvesr", "run", job),
            ("qm", "stop", vmid),
        ):
            cluster.run_ok("n1", *command)
    cluster.run_ok("n1", "pvesr", "recover", vmid, job)
    assert cluster.run_ok("n2", "qm", "listsnapshot", vmid).count("replica-") >= 2
    for command in (("pvesr", "run", job), ("qm", "stop", vmid), ("qm", "start", vmid)):
        cluster.run_ok("n2", *command)
