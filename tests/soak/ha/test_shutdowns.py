"""Tests with real systemd that orderly shutdowns get no node reset and lose no write.

The guests have no operating system, so they ignore the power button and take their whole ``down`` time.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

import pytest
from lab_cluster import NODES, Cluster, form
from lab_power import (
    DAEMONS,
    SLOW_S,
    VMID,
    powered,
    resets,
    run_until_off,
    wait_until_off,
    wait_until_protected,
)

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def trio(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    """A cluster with HA, and a guest with a local disk that n1 and n2 replicate to each other."""
    cluster = form(make_module_lab(Plan(3)))
    for node in NODES:
        cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    cluster.create("n1", VMID, "--scsi0", "local:0.01,format=qcow2", "--startup", f"down={SLOW_S}")
    cluster.run_ok("n1", "pvesr", "create-local-job", f"{VMID}-0", "n2", "--schedule", "2099-1-1")
    cluster.run_ok("n1", "pvesr", "run", f"{VMID}-0")
    cluster.run_ok("n1", "ha-manager", "add", str(VMID))
    return cluster


@pytest.fixture
def ha(trio: Cluster) -> Iterator[Cluster]:
    """The cluster, with the guest protected on n1. No node may be reset during the test."""
    for node in set(NODES) - powered(trio):
        trio.lab.power(node)
    trio.settled(timeout_s=120)
    trio.until("n1", f"ha-manager status | grep -q 'vm:{VMID} (.*, started)'", timeout_s=120)
    if trio.owner(VMID) != ["n1"]:
        trio.until("n2", f"pvesr run {VMID}-0 && ha-manager status | grep -q 'lrm n1 (idle'", timeout_s=90)
        trio.run_ok("n2", "qm", "migrate", str(VMID), "n1", "--online", "1")
    wait_until_protected(trio)
    yield trio
    assert resets(trio) == 0


def write(cluster: Cluster, byte: int) -> None:
    """Writes to the disk of the running guest, as the guest would."""
    for command in (f"write -P {byte} 64k 64k", "flush"):
        line = f'qemu-io -d scsi0 "{command}"'
        cluster.run_ok("n1", "pvesh", "create", f"/nodes/n1/qemu/{VMID}/monitor", "--command", line)


def assert_runs_with(cluster: Cluster, node: str, byte: int) -> None:
    cluster.until(node, f"qm status {VMID} --node localhost 2>/dev/null | grep -q running", timeout_s=120)
    config = cluster.get(node, f"/nodes/{node}/qemu/{VMID}/config")
    assert isinstance(config, dict)
    image = cluster.run_ok(node, "pvesm", "path", config["scsi0"].split(",")[0]).strip()
    output = cluster.run_ok(node, "qemu-io", "-r", "-U", "-f", "qcow2", "-c", "read -v 64k 1", image)
    assert int(output.split()[1], 16) == byte


def test_all_nodes_shut_down_at_once_and_the_slow_guest_loses_nothing(ha: Cluster) -> None:
    write(ha, 1)
    run_until_off(ha, NODES, "shutdown", "-h", "now")
    wait_until_off(ha, *NODES)
    for node in ("n3", "n2"):
        ha.lab.power(node)
    ha.settled(("n2", "n3"), timeout_s=120)
    assert_runs_with(ha, "n2", 1)


def test_the_services_stop_node_by_node_and_the_protection_returns(ha: Cluster) -> None:
    pid = ha.pid("n1", VMID)
    for node in ("n2", "n3"):
        ha.run_ok(node, "systemctl", "disable", "-q", "--now", *DAEMONS)
    assert "n1 disarmed its watchdog" in ha.run("n2", "ha-manager", "status").stderr
    time.sleep(SLOW_S)
    for node in ("n2", "n3"):
        ha.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    wait_until_protected(ha)
    for daemon in reversed(DAEMONS):  # no manager is left to freeze the guest
        for node in NODES:
            ha.run_ok(node, "systemctl", "stop", daemon)
    time.sleep(SLOW_S)
    for node in NODES:
        ha.run_ok(node, "systemctl", "start", *DAEMONS)
    wait_until_protected(ha)
    assert ha.pid("n1", VMID) == pid


def test_the_secondaries_go_first_and_the_guest_waits_for_its_node(ha: Cluster) -> None:
    run_until_off(ha, ("n2", "n3"), "shutdown", "-h", "now")
    wait_until_off(ha, "n2", "n3")
    write(ha, 2)
    run_until_off(ha, ["n1"], "shutdown", "-h", "now")
    wait_until_off(ha, "n1")
    for node in ("n2", "n3"):
        ha.lab.power(node)
    ha.settled(("n2", "n3"), timeout_s=120)
    ha.until("n2", "ha-manager status 2>&1 | grep -q 'fence-confirm n1'", timeout_s=120)
    ha.lab.power("n1")
    ha.settled(timeout_s=120)
    assert_runs_with(ha, "n1", 2)


def test_one_command_shuts_the_cluster_down_and_it_returns_without_one_node(ha: Cluster) -> None:
    write(ha, 3)
    run_until_off(ha, NODES, "sh", "-c", "/usr/sbin/pvecm shutdown --timeout 60 || /sbin/shutdown -h +0")
    wait_until_off(ha, *NODES)
    for node in ("n2", "n3"):
        ha.lab.power(node)
    ha.settled(("n2", "n3"), timeout_s=120)
    assert_runs_with(ha, "n2", 3)
    assert "fencing armed" in ha.run_ok("n2", "ha-manager", "status")
    ha.lab.power("n1")
    ha.settled(timeout_s=120)
    statuses = []
    for node in NODES:
        tasks = ha.get(node, f"/nodes/{node}/tasks")
        assert isinstance(tasks, list)
        statuses += [task["status"] for task in tasks if task["type"] == "clustershutdown"]
    assert set(statuses) == {"OK"}


def test_twenty_guests_return_after_a_shutdown_and_after_a_power_cut_during_their_backup(ha: Cluster) -> None:
    vmids = range(900, 920)
    for vmid in vmids:
        ha.create("n1", vmid, "--scsi0", "local:0.01,format=qcow2", "--startup", "down=1")
        ha.run_ok("n1", "pvesr", "create-local-job", f"{vmid}-0", "n2", "--schedule", "*/15")
        ha.run_ok("n1", "ha-manager", "add", str(vmid))

    job = ("--vmid", ",".join(map(str, vmids)), "--storage", "local", "--schedule", "2099-1-1")
    ha.run_ok("n1", "pvesh", "create", "/cluster/backup", *job, "--second-copy", "0")

    def wait_until_all_run(node: str) -> None:
        started = f"ha-manager status | grep -c 'vm:9.. ({node}, started)' | grep -qx {len(vmids)}"
        running = f"qm list | grep -c '^ *9.. .* running ' | grep -qx {len(vmids)}"
        ha.until(node, f"{started} && {running}", timeout_s=240)

    wait_until_all_run("n1")
    run_until_off(ha, ["n3"], "pvecm", "shutdown", "--timeout", "60")
    wait_until_off(ha, *NODES)
    for node in NODES:
        ha.lab.power(node)
    ha.settled(timeout_s=120)
    wait_until_all_run("n1")

    with ha.following("n1", "vzdump", *map(str, vmids), "--storage", "local") as backup:
        backup.until(f"Starting Backup of VM {vmids[5]}")
        ha.lab.cut("n1")
    wait_until_all_run("n2")
    ha.lab.power("n1")
    ha.settled(timeout_s=120)
    ha.until("n1", f"pvenode problems | grep -q 'last backup of VM {vmids[-1]} failed'", timeout_s=120)
    assert "running" not in ha.run_ok("n1", "qm", "list")
    assert ha.run("n2", "sh", "-c", "grep -l ^lock: /etc/pve/nodes/*/qemu-server/*.conf").stdout == ""
