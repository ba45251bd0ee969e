"""Tests that guests keep running when our daemons are killed or upgraded, and can be managed afterwards."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

DAEMONS = ("pve-cluster", "pvedaemon", "pveproxy")


# Starts a guest, and kills pvedaemon the given time after QEMU's process appears.
_KILL_AT_START = """
import os, subprocess, sys, time
uid, daemon = 0x70000000 + int(sys.argv[1]), "systemctl kill -s KILL --kill-whom=main pvedaemon"
pid = int(subprocess.check_output("systemctl show -P MainPID pvedaemon".split()))
before = set(os.listdir("/proc"))
starting = subprocess.Popen(["qm", "start", sys.argv[1]], stdout=-3, stderr=-3)
def qemu_started():
    for name in set(os.listdir("/proc")) - before:
        try:
            if open(f"/proc/{name}/comm").read().startswith("qemu"):
                return True
        except OSError:
            pass
while starting.poll() is None and not qemu_started():
    pass
time.sleep(float(sys.argv[2]))
os.kill(pid, 9)
starting.wait(60)
again = f"[ $(systemctl show -P MainPID pvedaemon) != {pid} ] && systemctl -q is-active pvedaemon"
subprocess.run(["timeout", "30", "sh", "-c", f"until {again}; do sleep .05; done"], check=True)
"""


def kill(cluster: Cluster, node: str, *units: str) -> None:
    """Sends SIGKILL to the units. systemd restarts them."""
    cluster.run_ok(node, "systemctl", "reset-failed", *units)  # else systemd waits longer each time
    for unit in units:
        cluster.run_ok(node, "systemctl", "kill", "--signal=KILL", "--kill-whom=main", unit)


def main_pid(cluster: Cluster, node: str, unit: str) -> str:
    return cluster.run_ok(node, "systemctl", "show", "--value", "--property=MainPID", unit).strip()


def qemus(cluster: Cluster, node: str, vmid: int) -> list[str]:
    """Returns the guest's processes, including those that the daemon does not know."""
    return cluster.run(node, "pgrep", "--uid", str(0x70000000 + vmid)).stdout.split()


@pytest.mark.parametrize("units", [*((unit,) for unit in DAEMONS), DAEMONS], ids="+".join)
def test_a_guest_survives_a_killed_daemon_and_is_managed_again(
    cluster: Cluster, guest: GuestFactory, units: tuple[str, ...]
) -> None:
    vmid = guest("n2", "--scsi0", "local:0.01,format=qcow2", "--net0", "virtio,bridge=vmbr0")
    cluster.run_ok("n2", "qm", "start", str(vmid))
    pid = cluster.pid("n2", vmid)
    before = [main_pid(cluster, "n2", unit) for unit in units]
    kill(cluster, "n2", *units)
    for unit, dead in zip(units, before, strict=True):
        script = f"[ $(systemctl show -P MainPID {unit}) != {dead} ] && systemctl -q is-active {unit}"
        cluster.until("n2", script)
    cluster.settled()
    assert cluster.is_alive("n2", pid)
    assert cluster.pid("n2", vmid) == pid
    assert cluster.status("n2", vmid) == "running"
    cluster.run_ok("n2", "qm", "stop", str(vmid))
    assert not cluster.is_alive("n2", pid)
    assert cluster.traces("n2", vmid) == [f"/var/lib/vz/images/{vmid}"]


@pytest.mark.timeout(240)
def test_a_hung_store_is_restarted_and_the_other_nodes_continue(cluster: Cluster) -> None:
    """Freeze the store on n3, and check that a write on n1 still completes.

    Corosync keeps running on n3, so all members wait for the frozen store until systemd's watchdog restarts
    it. The test shortens the watchdog's timeout from 20 s to 4 s.
    """
    drop_in = "/run/systemd/system/pve-cluster.service.d/watchdog.conf"
    cluster.run_ok("n3", "mkdir", "-p", drop_in.rpartition("/")[0])
    cluster.run_ok("n3", "tee", drop_in, input="[Service]\nWatchdogSec=4\n")
    try:
        cluster.run_ok("n3", "systemctl", "daemon-reload")
        cluster.run_ok("n3", "systemctl", "restart", "pve-cluster")
        cluster.settled()
        frozen = main_pid(cluster, "n3", "pve-cluster")
        cluster.run_ok("n3", "kill", "-STOP", frozen)
        cluster.run_ok("n1", "sh", "-c", "echo 1 > /etc/pve/nodes/n1/while-one-stands-still")
        assert main_pid(cluster, "n3", "pve-cluster") != frozen
        cluster.settled()
        assert cluster.run_ok("n3", "cat", "/etc/pve/nodes/n1/while-one-stands-still") == "1\n"
    finally:
        cluster.run_ok("n3", "rm", drop_in)
        cluster.run_ok("n3", "systemctl", "daemon-reload")
        cluster.run_ok("n3", "systemctl", "restart", "pve-cluster")
        cluster.settled()
        cluster.run_ok("n1", "rm", "-f", "/etc/pve/nodes/n1/while-one-stands-still")


@pytest.mark.timeout(400)
def test_a_hung_pvedaemon_is_restarted_and_logs_where_it_stood(cluster: Cluster) -> None:
    """The test shortens the watchdog's timeout from 120 s to 15 s."""
    drop_in = "/run/systemd/system/pvedaemon.service.d/watchdog.conf"
    cluster.run_ok("n3", "mkdir", "-p", drop_in.rpartition("/")[0])
    cluster.run_ok("n3", "tee", drop_in, input="[Service]\nWatchdogSec=15\n")
    try:
        cluster.run_ok("n3", "systemctl", "daemon-reload")
        cluster.run_ok("n3", "systemctl", "restart", "pvedaemon")
        frozen = main_pid(cluster, "n3", "pvedaemon")
        cluster.run_ok("n3", "kill", "-STOP", frozen)
        cluster.until("n3", f"! kill -0 {frozen} && systemctl -q is-active pvedaemon", 90)
        cluster.until("n3", f"journalctl _PID={frozen} | grep -q 'most recent call first'")
    finally:
        cluster.run_ok("n3", "rm", drop_in)
        cluster.run_ok("n3", "systemctl", "daemon-reload")
        cluster.run_ok("n3", "systemctl", "restart", "pvedaemon")
        cluster.settled()


@pytest.mark.timeout(240)
def test_an_interrupted_start_completes_or_leaves_no_process(cluster: Cluster, guest: GuestFactory) -> None:
    """Kill pvedaemon while it starts a guest, a little later in each round."""
    vmid = guest("n2", "--scsi0", "local:0.01,format=qcow2", "--net0", "virtio,bridge=vmbr0")
    for delay_ms in (0, 15, 35, 60):
        cluster.run_ok("n2", "systemctl", "reset-failed", "pvedaemon")  # else systemd waits longer each time
        cluster.run_ok("n2", "python3", "-c", _KILL_AT_START, str(vmid), str(delay_ms / 1000))
        cluster.settled()
        status = cluster.status("n2", vmid)
        pids = qemus(cluster, "n2", vmid)
        if status == "running":
            assert pids == [str(cluster.pid("n2", vmid))], delay_ms
            assert f"{vmid}.scope" in cluster.run_ok("n2", "cat", f"/proc/{pids[0]}/cgroup"), delay_ms
        else:
            assert pids == [], f"an untracked QEMU holds the disk ({delay_ms} ms)"
            cluster.run_ok("n2", "qm", "start", str(vmid))
        current = cluster.get("n2", f"/nodes/n2/qemu/{vmid}/status/current")
        assert isinstance(current, dict)
        assert current["qmpstatus"] == "running", delay_ms
        cluster.run_ok("n2", "qm", "stop", str(vmid))


@pytest.mark.timeout(240)
def test_reinstalling_the_package_leaves_guests_running(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n3", "--scsi0", "local:0.01,format=qcow2", "--net0", "virtio,bridge=vmbr0")
    cluster.run_ok("n3", "qm", "start", str(vmid))
    pid = cluster.pid("n3", vmid)
    deb = cluster.package("n3")
    before = {unit: main_pid(cluster, "n3", unit) for unit in DAEMONS}
    unsynced = "--force-unsafe-io"  # skip thousands of fsyncs that this test does not need
    cluster.run_ok("n3", "dpkg", unsynced, "--install", deb, timeout_s=180)
    for unit in DAEMONS:
        assert main_pid(cluster, "n3", unit) not in (before[unit], "0"), f"{unit} still runs the old code"
    cluster.settled()
    assert cluster.is_alive("n3", pid)
    assert cluster.status("n3", vmid) == "running"
    cluster.run_ok("n3", "qm", "stop", str(vmid))
    assert not cluster.is_alive("n3", pid)
