"""Tests guests' firmware, TPM, CPUs and memory on real nodes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED
from lab_guest import GUEST_OS, boot, wait_count

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(300)
UEFI = ("--machine", "q35", "--bios", "ovmf")


def scope_programs(cluster: Cluster, node: str, vmid: int) -> list[str]:
    """Returns the programs in the guest's systemd scope that run under the guest's uid."""
    listed = cluster.run_ok(
        node, "systemctl", "show", f"{vmid}.scope", "--property", "ControlGroup", "--value"
    )
    script = f"for p in $(cat /sys/fs/cgroup{listed.strip()}/cgroup.procs); do ps -o uid=,comm= -p $p; done"
    rows = [row.split() for row in cluster.run_ok(node, "sh", "-c", script).splitlines()]
    return sorted(name for uid, name in rows if int(uid) == 0x7000_0000 + vmid)


def digest(cluster: Cluster, node: str, vmid: int, key: str) -> str:
    """Returns a checksum of one of the guest's local volumes, ignoring trailing zeros."""
    lines = cluster.run_ok(node, "qm", "config", str(vmid)).splitlines()
    volume = dict(line.split(": ", 1) for line in lines)[key].partition(",")[0]
    path = f"/var/lib/vz/images/{volume.partition(':')[2]}"
    script = """
import hashlib, sys
with open(sys.argv[1], "rb") as file:
    print(hashlib.sha256(file.read().rstrip(bytes(1))).hexdigest())
"""
    return cluster.run_ok(node, "python3", "-c", script, path)


def test_a_uefi_guest_with_tpm_rng_and_watchdog_counts_and_migrates(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest(
        "n1", *GUEST_OS, *UEFI, "--efidisk0", f"{SHARED}:1,efitype=4m",
        "--tpmstate0", f"{SHARED}:1,version=v2.0", "--rng0", "source=/dev/urandom",
        "--watchdog", "model=i6300esb,action=reset", "--agent", "1",
    )  # fmt: skip
    boot(cluster, vmid)
    assert scope_programs(cluster, "n1", vmid) == ["qemu-system-x86", "swtpm"]
    before = wait_count(cluster, "n1", vmid)
    cluster.run_ok("n1", "qm", "migrate", str(vmid), "n2", "--online", "1", timeout_s=180)
    assert wait_count(cluster, "n2", vmid) > before
    assert scope_programs(cluster, "n2", vmid) == ["qemu-system-x86", "swtpm"]
    cluster.run_ok("n1", "sh", "-c", f"! pgrep -u {0x7000_0000 + vmid}")
    output = cluster.run_ok("n2", "qm", "monitor", str(vmid), "info tpm")
    assert "tpm-tis" in output and "emulator" in output


def test_efi_variables_and_tpm_state_migrate_with_the_guest(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest(
        "n1", *UEFI, "--memory", "128", "--efidisk0", "local:1,efitype=4m,pre-enrolled-keys=1",
        "--tpmstate0", "local:1,version=v2.0",
    )  # fmt: skip
    new = {key: digest(cluster, "n1", vmid, key) for key in ("efidisk0", "tpmstate0")}
    cluster.run_ok("n1", "qm", "start", str(vmid))
    cluster.run_ok("n1", "qm", "migrate", str(vmid), "n2", "--online", "1", "--with-local-disks", "1")
    assert cluster.traces("n1", vmid) == []
    cluster.run_ok("n2", "qm", "stop", str(vmid))
    digests = {key: digest(cluster, "n2", vmid, key) for key in new}
    assert digests["tpmstate0"] != new["tpmstate0"], "the TPM's state migrated with the memory"
    cluster.run_ok("n2", "qm", "migrate", str(vmid), "n3")
    assert {key: digest(cluster, "n3", vmid, key) for key in digests} == digests
    cluster.run_ok("n3", "qm", "start", str(vmid))
    assert cluster.status("n3", vmid) == "running"


@pytest.fixture
def bt(cluster: Cluster) -> Iterator[str]:
    """A storage on n1's btrfs file system."""
    cluster.run_ok("n1", "pvesm", "add", "btrfs", "bt", "--path", "/mnt/btrfs", "--content", "images")
    yield "bt"
    cluster.run_ok("n1", "pvesm", "remove", "bt")


def test_efi_variables_and_tpm_state_are_rolled_back_with_the_guest(
    cluster: Cluster, bt: str, guest: GuestFactory
) -> None:
    vmid = guest("n1", *UEFI, "--memory", "128", "--efidisk0", f"{bt}:1,efitype=4m",
                 "--tpmstate0", f"{bt}:1,version=v2.0")  # fmt: skip
    number, images = str(vmid), f"/mnt/btrfs/images/{vmid}"
    cluster.run_ok("n1", "qm", "start", number)
    cluster.run_ok("n1", "qm", "snapshot", number, "one", "--vmstate", "1")
    cluster.run_ok("n1", "qm", "snapshot", number, "two")
    refused = cluster.fails("n1", "qm", "disk", "move", number, "tpmstate0", "local")
    assert "can't move the state of the TPM while VM" in refused
    cluster.run_ok("n1", "qm", "stop", number)
    cluster.run_ok("n1", "qm", "snapshot", number, "three")
    sums = ("sh", "-c", f"sha256sum {images}/vm-{vmid}-disk-?/disk.raw")
    at_snapshot = cluster.run_ok("n1", *sums)
    assert at_snapshot.count("disk.raw") == 2
    loop = f"for f in {images}/vm-{vmid}-disk-?/disk.raw"
    corrupt = f"{loop}; do echo x | dd of=$f conv=notrunc status=none; done"
    cluster.run_ok("n1", "sh", "-c", corrupt)
    assert cluster.run_ok("n1", *sums) != at_snapshot
    cluster.run_ok("n1", "qm", "rollback", number, "three")
    assert cluster.run_ok("n1", *sums) == at_snapshot

    cluster.run_ok("n1", "qm", "rollback", number, "one")
    assert scope_programs(cluster, "n1", vmid) == ["qemu-system-x86", "swtpm"]
    assert "running" in cluster.run_ok("n1", "qm", "monitor", number, "info status")
    cluster.run_ok("n1", "qm", "rollback", number, "two", "--start", "1")
    assert "emulator" in cluster.run_ok("n1", "qm", "monitor", number, "info tpm")


def test_variables_in_qcow2_and_a_raw_tpm_are_in_the_snapshot(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", *UEFI, "--memory", "128", "--efidisk0", "local:1,efitype=4m,format=qcow2")
    number = str(vmid)
    cluster.run_ok("n1", "qm", "start", number)
    cluster.run_ok("n1", "qm", "snapshot", number, "one", "--vmstate", "1")
    image = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.qcow2"
    assert " one " in cluster.run_ok("n1", "qemu-img", "snapshot", "-U", "-l", image)
    cluster.run_ok("n1", "qm", "rollback", number, "one")
    assert "running" in cluster.run_ok("n1", "qm", "monitor", number, "info status")
    cluster.run_ok("n1", "qm", "delsnapshot", number, "one")
    assert " one " not in cluster.run_ok("n1", "qemu-img", "snapshot", "-U", "-l", image)
    cluster.run_ok("n1", "qm", "stop", number)
    cluster.run_ok("n1", "qm", "set", number, "--tpmstate0", "local:1,version=v2.0")
    cluster.run_ok("n1", "qm", "start", number)
    cluster.run_ok(
        "n1", "qm", "suspend", number
    )  # so the firmware writes nothing between snapshot and checksum
    cluster.run_ok("n1", "qm", "snapshot", number, "two")
    at_snapshot = digest(cluster, "n1", vmid, "tpmstate0")
    cluster.run_ok("n1", "qm", "stop", number)
    state = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-1.raw"
    cluster.run_ok(
        "n1", "dd", "if=/dev/zero", f"of={state}", "bs=1M", "count=4", "conv=notrunc", "status=none"
    )
    cluster.run_ok("n1", "qm", "rollback", number, "two")
    assert digest(cluster, "n1", vmid, "tpmstate0") == at_snapshot
    cluster.run_ok("n1", "qm", "start", number)
    assert "emulator" in cluster.run_ok("n1", "qm", "monitor", number, "info tpm")


def test_hot_plugged_cpus_and_memory_survive_a_migration(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest(
        "n1", *GUEST_OS[2:], "--memory", "1024", "--hotplug", "cpu,memory,disk,network",
        "--sockets", "2", "--vcpus", "1", "--agent", "1", "--cpulimit", "1.5",
    )  # fmt: skip
    boot(cluster, vmid)
    cluster.until("n1", f"qm guest cmd {vmid} ping", timeout_s=60)
    blocks = memory_blocks(cluster, "n1", vmid, "get-memory-blocks")
    cluster.run_ok("n1", "qm", "set", str(vmid), "--vcpus", "2", "--memory", "1536")
    assert cpus(cluster, "n1", vmid) == 2
    assert memory_blocks(cluster, "n1", vmid, "get-memory-blocks", more_than=blocks) == blocks * 3 // 2
    assert "new" not in cluster.run_ok("n1", "qm", "pending", str(vmid))

    assert limits(cluster, "n1", vmid) == (1_500_000, 100)
    cluster.run_ok("n1", "qm", "set", str(vmid), "--cpulimit", "0.5", "--cpuunits", "77")
    assert limits(cluster, "n1", vmid) == (500_000, 77)
    has_cpu_controller = "cpu" in cluster.run_ok("n1", "cat", "/sys/fs/cgroup/cgroup.controllers").split()
    status = cluster.get("n1", f"/nodes/n1/qemu/{vmid}/status/current")
    assert isinstance(status, dict)
    assert ("kvorum-limits" in status) == (not has_cpu_controller)

    cluster.run_ok("n1", "qm", "migrate", str(vmid), "n2", "--online", "1", timeout_s=180)
    assert cpus(cluster, "n2", vmid) == 2
    assert memory_blocks(cluster, "n2", vmid, "get-memory-blocks") == blocks * 3 // 2
    assert "without KVM" in cluster.fails("n2", "qm", "set", str(vmid), "--vcpus", "1")
    assert "cur vcpus: 2\nnew vcpus: 1\n" in cluster.run_ok("n2", "qm", "pending", str(vmid))


def limits(cluster: Cluster, node: str, vmid: int) -> tuple[int, ...]:
    """Returns the CPU quota (microseconds per second) and the CPU weight of the guest's systemd scope."""
    unit = f"/org/freedesktop/systemd1/unit/_{ord(str(vmid)[0]):x}{str(vmid)[1:]}_2escope"
    command = ("busctl", "get-property", "org.freedesktop.systemd1", unit, "org.freedesktop.systemd1.Scope")
    output = cluster.run_ok(node, *command, "CPUQuotaPerSecUSec", "CPUWeight")
    return tuple(int(word) for word in output.split() if word.isdigit())


def cpus(cluster: Cluster, node: str, vmid: int) -> int:
    """Returns the number of virtual CPUs according to QEMU.

    The guest can't be asked, because its kernel accepts a hot-plugged CPU only under a hypervisor it knows.
    """
    return cluster.run_ok(node, "qm", "monitor", str(vmid), "info cpus").count("CPU #")


def memory_blocks(cluster: Cluster, node: str, vmid: int, command: str, *, more_than: int = 0) -> int:
    """Waits until the agent reports more than ``more_than`` memory blocks, and returns their number."""
    script = f"test $(qm guest cmd {vmid} {command} | grep -c phys-index) -gt {more_than}"
    cluster.until(node, script, timeout_s=60)
    return len(json.loads(cluster.run_ok(node, "qm", "guest", "cmd", str(vmid), command)))


def test_a_guest_gives_memory_back_when_its_node_is_above_the_target(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", *GUEST_OS, "--balloon", "192")
    has = f"qm status {vmid} --verbose | grep -qx 'balloon: %d'"
    cluster.run_ok("n1", "pvenode", "config", "set", "--ballooning-target", "100")
    try:
        boot(cluster, vmid)
        cluster.until("n1", has % (256 << 20), 60)
        cluster.run_ok("n1", "pvenode", "config", "set", "--ballooning-target", "0")
        cluster.until("n1", has % (192 << 20), 60)
        cluster.run_ok("n1", "qm", "migrate", str(vmid), "n2", "--online", "1", timeout_s=180)
        cluster.run_ok("n2", "pvenode", "config", "set", "--ballooning-target", "100")
        cluster.until("n2", has % (256 << 20), 90)
    finally:
        for node in ("n1", "n2"):
            cluster.run_ok(node, "pvenode", "config", "set", "--delete", "ballooning-target")
