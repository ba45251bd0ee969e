"""Tests the storage kinds on real file systems: a directory, btrfs, and user-space ZFS without zvols.

tests/soak/storage/test_kinds.py tests the contract of every kind; these tests use the real programs.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

import counting_guest
import pytest
from lab_guest import GUEST_OS, boot, wait_count
from lab_volumes import path_of
from soak.guests.test_snapshots import in_guest

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

KINDS = ("local", "bt", "zp")


@pytest.fixture(scope="module")
def kinds(session_cluster: Cluster) -> Iterator[Cluster]:
    """A cluster whose nodes have a storage of each kind."""
    content = ("--content", "images,iso,backup,import")
    session_cluster.run_ok("n1", "pvesm", "add", "btrfs", "bt", "--path", "/mnt/btrfs", *content)
    session_cluster.run_ok("n1", "pvesm", "add", "zfspool", "zp", "--pool", "tank", "--sparse", "1")
    yield session_cluster
    for name in ("bt", "zp"):
        session_cluster.run_ok("n1", "pvesm", "remove", name)


def disk_traces(cluster: Cluster, node: str, vmid: int) -> list[str]:
    """Lists a guest's disk files and datasets on a node, on all storages."""
    script = (
        f"ls -d /var/lib/vz/images/{vmid}/* /mnt/btrfs/images/{vmid} /mnt/btrfs/images/{vmid}/* "
        f"/tank/*-{vmid}-* 2>/dev/null; zfs list -H -o name -t filesystem,snapshot | grep -e '-{vmid}-'; true"
    )
    return cluster.run_ok(node, "sh", "-c", script).split()


def test_each_kind_reports_its_size_and_an_unusable_storage_the_reason(kinds: Cluster) -> None:
    for new in (("zfspool", "nopool", "--pool", "void"), ("btrfs", "nobtrfs", "--path", "/var/lib/vz")):
        assert "was not added" in kinds.fails("n1", "pvesm", "add", *new)
        kinds.run_ok("n1", "pvesm", "add", *new, "--disable", "1")
        kinds.run_ok("n1", "pvesm", "set", new[1], "--disable", "0")
    try:
        result = kinds.run("n1", "pvesm", "status")
        rows = {line.split()[0]: line.split() for line in result.stdout.splitlines()}
        for name in KINDS:
            assert rows[name][2] == "active" and int(rows[name][3]) > 1 << 20, rows[name]
        assert (rows["nopool"][2], rows["nobtrfs"][2]) == ("inactive", "inactive")
        assert "there is no ZFS pool 'void' on this node" in result.stderr
        assert "'/var/lib/vz' is not on a btrfs file system" in result.stderr
        assert "no ZFS pool 'void'" in kinds.fails("n1", "pvesm", "alloc", "nopool", "8900", "", "1M")
    finally:
        for name in ("nopool", "nobtrfs"):
            kinds.run_ok("n1", "pvesm", "remove", name)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("zfspool", "wrong"), "'pool'"),
        (("zfspool", "wrong", "--pool", "tank", "--blocksize", "3k"), "a power of two"),
        (("btrfs", "wrong", "--path", "mnt"), "a path that starts with '/'"),
        (("zfspool", "wrong", "--pool", "tank", "--content", "iso"), "a zfspool storage can't store 'iso'"),
        (
            ("zfs-pool", "wrong"),
            "btrfs, cephfs, cifs, dir, esxi, iscsi, lvm, lvmthin, nfs, pbs, rbd, restic, zfspool",
        ),
    ],
)
def test_wrong_settings_are_refused_with_what_is_allowed(
    kinds: Cluster, arguments: tuple[str, ...], message: str
) -> None:
    assert message in kinds.fails("n1", "pvesm", "add", *arguments)


def test_a_guest_runs_on_all_kinds_and_its_disks_are_resized_and_destroyed(
    kinds: Cluster, guest: GuestFactory
) -> None:
    drives = [word for n, name in enumerate(KINDS) for word in (f"--scsi{n}", f"{name}:0.01")]
    vmid = guest("n1", *drives)
    names = {
        "bt": f"bt:{vmid}/vm-{vmid}-disk-0.raw",
        "zp": f"zp:vm-{vmid}-disk-0",
    }
    for name, volume in names.items():
        output = kinds.run_ok("n1", "pvesm", "list", name, "--vmid", str(vmid)).split()
        assert volume in output
    for path in (f"/mnt/btrfs/images/{vmid}/vm-{vmid}-disk-0/disk.raw", f"/tank/vm-{vmid}-disk-0/disk.raw"):
        kinds.run_ok("n1", "test", "-f", path)
    kinds.run_ok("n1", "btrfs", "subvolume", "show", f"/mnt/btrfs/images/{vmid}/vm-{vmid}-disk-0")
    kinds.run_ok("n1", "qm", "start", str(vmid))
    for n, name in enumerate(KINDS):
        kinds.run_ok("n1", "qm", "disk", "resize", str(vmid), f"scsi{n}", "16M")
        assert f"{16 << 20}" in kinds.run_ok("n1", "pvesm", "list", name, "--vmid", str(vmid))
    kinds.run_ok("n1", "qm", "stop", str(vmid))
    for n in range(3):
        kinds.run_ok("n1", "qm", "disk", "resize", str(vmid), f"scsi{n}", "+1M")
        assert re.search(rf"^scsi{n}: .*size=17M", kinds.run_ok("n1", "qm", "config", str(vmid)), re.M)
    assert disk_traces(kinds, "n1", vmid)
    kinds.run_ok("n1", "qm", "destroy", str(vmid))
    assert disk_traces(kinds, "n1", vmid) == []


def test_a_migration_moves_disks_between_storage_kinds(kinds: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", "--scsi0", "bt:0.01", "--scsi1", "zp:0.01", "--scsi2", "local:0.01,format=qcow2")
    kinds.run_ok("n1", "qm", "start", str(vmid))
    storages = "bt:zp,zp:local,local:bt"
    kinds.run_ok("n1", "qm", "migrate", str(vmid), "n2", "--online", "--with-local-disks",
                 "--targetstorage", storages)  # fmt: skip
    output = kinds.run_ok("n2", "qm", "config", str(vmid))
    for line in (f"scsi0: zp:vm-{vmid}-disk-0", f"scsi1: local:{vmid}/vm-", f"scsi2: bt:{vmid}/vm-"):
        assert line in output, output
    assert kinds.status("n2", vmid) == "running"
    assert disk_traces(kinds, "n1", vmid) == []
    kinds.run_ok("n2", "qm", "stop", str(vmid))
    kinds.run_ok("n2", "qm", "migrate", str(vmid), "n1", "--targetstorage", "bt")
    assert kinds.run_ok("n1", "qm", "config", str(vmid)).count(": bt:") == 3
    assert disk_traces(kinds, "n2", vmid) == []


def test_a_reserved_disk_takes_its_space_at_once_and_a_sparse_one_does_not(kinds: Cluster) -> None:
    kinds.run_ok("n1", "pvesm", "add", "zfspool", "thick", "--pool", "tank", "--blocksize", "16k")
    try:
        for name, number in (("thick", 0), ("zp", 1)):
            kinds.run_ok("n1", "pvesm", "alloc", name, "8901", "", "64M")
            dataset = f"tank/vm-8901-disk-{number}"
            reserved = kinds.run_ok("n1", "zfs", "get", "-Hp", "-o", "value", "refreservation", dataset)
            assert int(reserved) == (64 << 20 if name == "thick" else 0)
        size = kinds.run_ok("n1", "zfs", "get", "-Hp", "-o", "value", "recordsize", "tank/vm-8901-disk-0")
        assert int(size) == 16 << 10
        text = kinds.fails("n1", "pvesm", "alloc", "thick", "8901", "", "100G")
        assert "out of space" in text
    finally:
        for number in (0, 1):
            kinds.run_ok("n1", "pvesm", "free", f"zp:vm-8901-disk-{number}")
        kinds.run_ok("n1", "pvesm", "remove", "thick")
    assert disk_traces(kinds, "n1", 8901) == []


def test_raw_images_share_their_blocks_on_btrfs(kinds: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1")
    source, clone = "/mnt/btrfs/source.raw", "8492"
    create = f"dd if=/dev/urandom of={source} bs=1M count=32 status=none && truncate -s 48M {source}"
    add_signature = f"printf '\\125\\252' | dd of={source} bs=1 seek=510 conv=notrunc,fsync status=none"
    kinds.run_ok("n1", "sh", "-c", f"{create} && {add_signature}")
    try:
        kinds.run_ok("n1", "qm", "disk", "import", str(vmid), source, "bt", "--target-disk", "scsi0")
        kinds.run_ok("n1", "qm", "clone", str(vmid), clone, "--full", "1")
        for guest_id in (str(vmid), clone):
            disk = f"/mnt/btrfs/images/{guest_id}/vm-{guest_id}-disk-0/disk.raw"
            kinds.run_ok("n1", "cmp", source, disk)
            output = kinds.run_ok("n1", "btrfs", "filesystem", "du", "--raw", disk).splitlines()[1]
            assert output.split()[:2] == [str(32 << 20), "0"], output
    finally:
        kinds.remove(int(clone))
        kinds.run_ok("n1", "rm", "-f", source)


@pytest.mark.timeout(300)
def test_snapshots_rollbacks_and_clones_of_a_real_guest_on_btrfs_and_zfs(
    kinds: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", *GUEST_OS, "--agent", "1", "--virtio1", "bt:0.01", "--virtio2", "zp:0.01")
    number, clones = str(vmid), ("8490", "8491")
    boot(kinds, vmid)

    def write(word: str) -> None:
        in_guest(kinds, vmid, f"for d in b c; do echo {word} | dd of=/dev/vd$d conv=notrunc,fsync; done")

    def read(guest_id: int) -> str:
        kinds.until("n1", f"qm guest cmd {guest_id} ping", timeout_s=90)
        return in_guest(kinds, guest_id, "for d in b c; do dd if=/dev/vd$d bs=6 count=1 2>/dev/null; done")

    def on_disk(guest_id: int) -> str:
        volumes = (f"bt:{guest_id}/vm-{guest_id}-disk-0.raw", f"zp:vm-{guest_id}-disk-0")
        return kinds.run_ok("n1", "sh", "-c", "".join(f"head -c 6 {path_of(name)};" for name in volumes))

    try:
        kinds.until("n1", f"qm guest cmd {vmid} ping", timeout_s=60)
        write("first")
        kinds.run_ok("n1", "qm", "snapshot", number, "one", "--vmstate", "1")
        write("later")
        kinds.run_ok("n1", "qm", "snapshot", number, "two")
        write("never")
        assert "delete these first: two" in kinds.fails("n1", "qm", "rollback", number, "one")
        kinds.run_ok("n1", "qm", "rollback", number, "two")
        assert on_disk(vmid) == "later\nlater\n"
        kinds.run_ok("n1", "qm", "delsnapshot", number, "two")
        kinds.run_ok("n1", "qm", "rollback", number, "one")
        assert wait_count(kinds, "n1", vmid) > 0 and read(vmid) == "first\nfirst\n"
        kinds.run_ok("n1", "qm", "clone", number, clones[0], "--full", "1")
        assert on_disk(int(clones[0])) == "first\nfirst\n"
        kinds.run_ok("n1", "qm", "stop", number)
        kinds.run_ok("n1", "qm", "delsnapshot", number, "one")
        kinds.run_ok("n1", "qm", "template", number)
        kinds.run_ok("n1", "qm", "clone", number, clones[1])
        kinds.run_ok("n1", "qm", "start", clones[1])
        assert read(int(clones[1])) == "first\nfirst\n"
        assert "needs its disk" in kinds.fails("n1", "qm", "destroy", number)
    finally:
        for clone in clones:
            kinds.remove(int(clone))
    kinds.run_ok("n1", "qm", "destroy", number)
    for removed in (vmid, *map(int, clones)):
        kinds.until_gone("n1", f"/mnt/btrfs/images/{removed}", f"/tank/*-{removed}-*")
        assert disk_traces(kinds, "n1", removed) == []


OVERWRITING = r"""#!/usr/bin/python3
import json, random, socket, sys
if sys.argv[1] != "post-restart":
    sys.exit()
mon, dice = socket.socket(socket.AF_UNIX), random.Random(1)
mon.connect(f"/run/qemu-server/{sys.argv[3]}.mon")
stream = mon.makefile("rw")
def run(command, **arguments):
    print(json.dumps({"execute": command, "arguments": arguments}), file=stream, flush=True)
    return next(answer["return"] for answer in map(json.loads, stream) if "return" in answer)
run("qmp_capabilities")
for n in range(90):
    write = f"write {dice.choice(['-z', '-P 9'])} {dice.randrange(120) * 64}k {dice.choice([4, 192])}k"
    assert not run("human-monitor-command", **{"command-line": f'qemu-io -d scsi{n % 3} "{write}"'}).strip()
"""
"""A hook script that writes to the guest's disks once the backup has begun.

The backup must not contain these writes.
"""


def test_a_backup_has_the_disks_of_all_kinds_as_they_were_at_its_start(
    kinds: Cluster, guest: GuestFactory
) -> None:
    drives = [word for n, name in enumerate(KINDS) for word in (f"--scsi{n}", f"{name}:0.015625,format=raw")]
    vmid = str(guest("n1", *drives))

    def paths() -> list[str]:
        volumes = re.findall(r"scsi\d: ([^,]+)", kinds.run_ok("n1", "qm", "config", vmid))
        return [kinds.run_ok("n1", "pvesm", "path", volume).strip() for volume in volumes]

    def sums() -> list[str]:
        return kinds.run_ok("n1", "sha256sum", *paths()).split()[::2]

    for path in paths():
        kinds.run_ok(
            "n1", "dd", "if=/dev/urandom", f"of={path}", "bs=1M", "seek=1", "count=5", "conv=notrunc"
        )
    before, folder = sums(), kinds.run_ok("n1", "mktemp", "-d", "-p", "/var/tmp").strip()
    kinds.lab.exec("n1", ["install", "/dev/stdin", f"{folder}/hook"], input=OVERWRITING, check=True)
    kinds.run_ok("n1", "qm", "start", vmid)
    output = kinds.run_ok("n1", "vzdump", vmid, "--dumpdir", folder, "--script", f"{folder}/hook")
    kinds.run_ok("n1", "qm", "stop", vmid)
    assert len({*before, *sums()}) == 6
    kinds.run_ok(
        "n1", "qmrestore", *re.findall(r"creating vzdump archive '(.*)'", output), vmid, "--force", "1"
    )
    assert sums() == before
    kinds.run_ok("n1", "rm", "-r", folder)


def test_a_running_guest_takes_its_snapshots_memory_and_tpm_through_all_kinds(
    kinds: Cluster, guest: GuestFactory
) -> None:
    disks = ("--scsi0", "local:0.01,format=qcow2", "--tpmstate0", "local:1,version=v2.0")
    number = str(vmid := guest("n1", *disks))

    def use_disk(node: str, command: str) -> None:
        assert "fail" not in kinds.run_ok(node, "qm", "monitor", number, f'qemu-io -d scsi0 "{command}"')

    kinds.run_ok("n1", "qm", "start", number)
    for byte, options in ((1, ()), (2, ("--vmstate", "1"))):
        use_disk("n1", f"write -P {byte} {byte}M 1M")
        kinds.run_ok("n1", "qm", "snapshot", number, f"at{byte}", *options)
    for source, target, storage in (("n1", "n2", "bt"), ("n2", "n3", "zp"), ("n3", "n1", "local")):
        use_disk(source, "write -P 3 2M 1M")
        options = ("--online", "1", "--with-local-disks", "1", "--targetstorage", storage)
        print(kinds.run_ok(source, "qm", "migrate", number, target, *options))
        assert disk_traces(kinds, source, vmid) == []
        use_disk(target, "read -P 3 2M 1M")
        assert "is running again" in kinds.run_ok(target, "qm", "rollback", number, "at2")
        use_disk(target, "read -P 2 2M 1M")
    kinds.run_ok("n1", "qm", "rollback", number, "at1", "--start", "1")
    use_disk("n1", "read -P 1 1M 1M")
    use_disk("n1", "read -P 0 2M 1M")


def count_beyond(cluster: Cluster, node: str, vmid: int, number: int) -> counting_guest.Report:
    """Waits until a counting guest with a disk of each kind has written more than ``number``."""
    command, deadline = counting_guest.dump_command(len(KINDS)), time.monotonic() + 60
    while True:  # the guest has no event for this
        report = counting_guest.parse_dump(cluster.run_ok(node, "qm", "monitor", str(vmid), command))
        if report is not None and report.flushed > number:
            return report
        assert time.monotonic() < deadline, f"the guest did not count beyond {number}: {report}"


@pytest.mark.timeout(300)
def test_after_a_failover_a_guest_with_a_tpm_runs_on_from_a_snapshot_s_memory(
    kinds: Cluster, guest: GuestFactory
) -> None:
    image, size = kinds.lab.places.shared / "counting.raw", counting_guest.DISK_BYTES / (1 << 30)
    counting_guest.write_image(image, len(KINDS))
    disks = (f"local:0,import-from=/mnt/shared/{image.name},format=qcow2", f"bt:{size}", f"zp:{size}")
    drives = [word for n, disk in enumerate(disks) for word in (f"--scsi{n}", f"{disk},cache=writethrough")]
    devices = ("--scsihw", "virtio-scsi-pci", "--tpmstate0", "bt:1,version=v2.0")
    number = str(vmid := guest("n1", *drives, *devices, "--boot", "order=scsi0;scsi1;scsi2"))
    job = f"{vmid}-0"
    image.unlink()

    def tpm_state(node: str) -> bytes:
        volume = re.findall(r"tpmstate0: ([^,]+)", kinds.run_ok(node, "qm", "config", number))[0]
        content = (kinds.lab.root_of(node) / path_of(volume).lstrip("/")).read_bytes()
        return content.rstrip(b"\0")  # swtpm truncates its file, and a copy is filled up with zeroes

    blank = tpm_state("n1")
    kinds.run_ok("n1", "qm", "start", number)
    kinds.run_ok("n1", "qm", "stop", number)
    kinds.run_ok("n1", "qm", "snapshot", number, "cold")
    assert (tpm := tpm_state("n1")) != blank
    kinds.run_ok("n1", "qm", "start", number)
    before = count_beyond(kinds, "n1", vmid, 3)
    kinds.run_ok("n1", "qm", "snapshot", number, "warm", "--vmstate", "1")
    after = count_beyond(kinds, "n1", vmid, before.flushed)
    kinds.run_ok("n1", "pvesr", "create-local-job", job, "n2", "--schedule", "2037-1-1")
    assert "WARN" not in kinds.run_ok("n1", "pvesr", "run", job)

    kinds.lab.cut("n1")
    kinds.settled(("n2", "n3"))
    kinds.run_ok("n2", "pvesr", "recover", job.partition("-")[0], job, "--source-is-off", "1", "--start", "0")
    assert "is running again" in kinds.run_ok("n2", "qm", "rollback", number, "warm")
    resumed = count_beyond(kinds, "n2", vmid, after.flushed + 3)
    assert (resumed.boot, resumed.damaged, resumed.errors) == (before.boot, 0, 0), "it has not booted again"
    assert "type=emulator" in kinds.run_ok("n2", "qm", "monitor", number, "info tpm")

    kinds.lab.power("n1")
    kinds.settled()
    assert "WARN" not in kinds.run_ok("n2", "pvesr", "run", job)
    kinds.run_ok("n2", "qm", "delsnapshot", number, "warm")
    kinds.run_ok("n2", "qm", "rollback", number, "cold")
    assert tpm_state("n2") == tpm
    kinds.run_ok("n2", "qm", "destroy", number, "--purge", "1")
    kinds.until("n1", f"! grep -q {job} /etc/pve/replication.cfg", timeout_s=90)
    kinds.run_ok("n1", "qm", "disk", "cleanup", "--last-state", number)
    assert disk_traces(kinds, "n1", vmid) == disk_traces(kinds, "n2", vmid) == []
