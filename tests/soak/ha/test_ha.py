"""Tests HA on real nodes: a dead node's guests run on exactly one other node, and crashed guests restart."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest
from lab_cluster import NODES, SHARED, Cluster
from lab_firewall import dropping_everything
from lab_power import has_rebooted, is_up

from kvorum.devtools.lab import LabError

pytestmark = pytest.mark.timeout(600)
VMID = 880
JSON = ("--output-format", "json")
LONGER_THAN_WATCHDOG_S = 15
DAEMONS = ("pve-ha-lrm", "pve-ha-crm")
EXPIRE_REPORTS = """
import asyncio
from kvorum.core.paths import Paths
from kvorum.ha.status.reports import CRM, LRM
from kvorum.store import StoreClient

async def main():
    async with StoreClient(Paths.system().store_socket) as store:
        for key in (CRM, LRM):
            await store.publish(key, b"{}", 0.1)

asyncio.run(main())
"""
"""A script that removes the status reports of a node's stopped HA daemons, which would stay for 30 s."""
RENEW_HEARTBEAT_KEY = """
import asyncio
from kvorum.cluster.keys.heartbeat_key import renew_heartbeat_key
from kvorum.core.paths import Paths
from kvorum.store import StoreClient

async def main():
    async with StoreClient(Paths.system().store_socket) as store:
        await renew_heartbeat_key(store, "root@pam")

asyncio.run(main())
"""
"""One part of ``pvecm keys renew``. The whole command would replace certificates that other tests trust."""


@pytest.fixture(scope="module")
def ha(session_cluster: Cluster) -> Iterator[Cluster]:
    """The cluster with HA on all nodes, and one HA guest on n3 with a shared disk."""
    cluster = session_cluster
    for node in NODES:
        cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    disk = ("--virtio0", f"{SHARED}:0.0157,format=raw")
    cluster.run_ok("n3", "qm", "create", str(VMID), "--memory", "32", "--startup", "down=1", *disk)
    cluster.run_ok("n3", "ha-manager", "add", f"vm:{VMID}")
    cluster.until("n3", f"qm status {VMID} --node localhost | grep -q running")
    try:
        yield cluster
    finally:
        cluster.run_ok("n1", "ha-manager", "remove", f"vm:{VMID}")
        for node in NODES:
            cluster.run_ok(node, "systemctl", "disable", "-q", "--now", *DAEMONS)
        cluster.remove(VMID)
        cluster.run_ok("n1", "sh", "-c", "rm -rf /etc/pve/ha/*")
        for node in NODES:
            cluster.run_ok(node, "/usr/lib/kvorum/bin/python", "-c", EXPIRE_REPORTS)
        cluster.until("n1", "test \"$(ha-manager status)\" = 'quorum OK'", timeout_s=60)


@pytest.fixture(autouse=True)
def recovered(ha: Cluster) -> None:
    """Waits for the end of any failover that an earlier test has left unfinished."""
    wait_for_recovery(ha)


def assigned_node(cluster: Cluster) -> str:
    """Returns the node to which the manager has assigned the guest."""
    running = next(m["name"] for m in cluster.lab.status()["machines"] if m["state"] == "running")
    status = json.loads(cluster.run_ok(running, "cat", "/etc/pve/ha/manager_status"))
    return str(status["service_status"][f"vm:{VMID}"]["node"])


def runs_on(cluster: Cluster) -> list[str]:
    """Returns the nodes that have a QEMU process for the guest."""
    command = f"pgrep -f '[q]emu-system.* -name VM {VMID},' >/dev/null && echo yes || true"
    running = {m["name"] for m in cluster.lab.status()["machines"] if m["state"] == "running"}
    return [node for node in NODES if node in running and cluster.run_ok(node, "sh", "-c", command).strip()]


def test_a_crashed_guest_is_restarted_on_the_same_node(ha: Cluster) -> None:
    node = assigned_node(ha)
    pid = ha.pid(node, VMID)
    ha.run_ok(node, "kill", "-9", str(pid))
    ha.until(node, f"qm status {VMID} --node localhost | grep -q running && ! kill -0 {pid} 2>/dev/null")
    assert assigned_node(ha) == node


def test_a_move_by_qm_goes_through_ha(ha: Cluster) -> None:
    node = assigned_node(ha)
    target = "n2" if node != "n2" else "n3"
    ha.run_ok(node, "qm", "migrate", str(VMID), target, "--online", "1")
    ha.until(target, f"qm status {VMID} --node localhost | grep -q running", timeout_s=60)
    ha.until_gone(node, f"/run/qemu-server/{VMID}.pid")
    assert runs_on(ha) == [target]


def test_a_firewall_that_drops_everything_resets_no_node_and_guests_still_migrate(ha: Cluster) -> None:
    before = [resets(ha, node) for node in NODES]
    with dropping_everything(ha):
        started = time.monotonic()
        for target in sorted(NODES, key=assigned_node(ha).__eq__):
            move_guest_to(ha, target)
        links = "corosync-cfgtool -n | grep -c 'enabled connected'"
        while time.monotonic() < started + LONGER_THAN_WATCHDOG_S:  # a reset would come by itself
            assert [ha.run_ok(node, "sh", "-c", links) for node in NODES] == ["4\n"] * 3
            time.sleep(1)
        codes = {row["code"] for row in json.loads(ha.run_ok("n1", "pvenode", "problems", *JSON))}
        faults = {code for code in codes if re.search("port|heartbeat|link|firewall|datagram", code)}
        assert not faults, ha.run_ok("n1", "pvecm", "link", "status")
        assert [resets(ha, node) for node in NODES] == before


def move_guest_to(cluster: Cluster, node: str) -> None:
    """Moves the guest to ``node`` and waits until it runs there."""
    cluster.until(node, f"ha-manager status | grep -q 'vm:{VMID} (.*, started)'", timeout_s=60)
    if assigned_node(cluster) != node:
        cluster.run_ok(node, "ha-manager", "migrate", str(VMID), node)
    started = (
        f"ha-manager status | grep -q 'vm:{VMID} ({node}, started)' && test -e /run/qemu-server/{VMID}.pid"
    )
    cluster.until(node, started, timeout_s=60)


def wait_for_failover(cluster: Cluster, lost: str) -> None:
    """Wait until another node has taken over the guest from the node ``lost``."""
    node = next(name for name in NODES if name != lost)
    cluster.until(
        node,
        f"grep -q '\"running\":1' /etc/pve/ha/manager_status && "
        f"! test -e /etc/pve/nodes/{lost}/qemu-server/{VMID}.conf",
        timeout_s=90,
    )


def wait_for_recovery(cluster: Cluster) -> None:
    """Waits until all nodes are back in the cluster and exactly one runs the guest."""
    deadline = time.monotonic() + 90
    while not all(is_up(cluster, node) for node in NODES):  # the lab has no event for it
        assert time.monotonic() < deadline
        time.sleep(0.2)
    cluster.settled(timeout_s=90)
    cluster.until_gone("n1", "/etc/pve/ha/fence/*", timeout_s=60)
    cluster.until("n1", f"ha-manager status | grep -q 'vm:{VMID} .*, started)'", timeout_s=90)
    while not (nodes := runs_on(cluster)):  # the node that was reset is about to start the guest
        assert time.monotonic() < deadline + 90
        time.sleep(0.2)
    assert len(nodes) == 1


def test_daemon_restarts_and_a_hung_guest_cause_no_guest_restart_or_reset(ha: Cluster) -> None:
    node = "n2"
    move_guest_to(ha, node)
    pid, before = ha.pid(node, VMID), resets(ha, node)
    ha.run_ok(node, "kill", "-STOP", str(pid))
    ha.run_ok(node, "systemctl", "kill", "-s", "KILL", "pvedaemon", *DAEMONS)
    ha.until(
        node,
        f"systemctl -q is-active pvedaemon {' '.join(DAEMONS)} && ha-manager status | grep -q 'vm:{VMID}'",
    )
    ha.run_ok(node, "kill", "-CONT", str(pid))
    ha.until(node, f"ha-manager status | grep -q 'vm:{VMID} ({node}, started)'")
    for daemon in ("pve-ha-lrm", "pve-ha-crm"):
        ha.run_ok(node, "systemctl", "restart", daemon)
        ha.until(node, f"ha-manager status | grep -q 'vm:{VMID} ({node}, started)'")
        ha.until(node, f"ha-manager status | grep -q 'lrm {node} (active, watchdog active'")
    assert ha.pid(node, VMID) == pid
    assert (runs_on(ha), resets(ha, node)) == ([node], before)


@contextmanager
def slow_start(cluster: Cluster, node: str, unit: str, seconds: int) -> Iterator[None]:
    """Delays each start of a unit."""
    folder = f"/run/systemd/system/{unit}.service.d"
    cluster.run_ok(node, "mkdir", "-p", folder)
    cluster.run_ok(node, "tee", f"{folder}/slow.conf", input=f"[Service]\nExecStartPre=sleep {seconds}\n")
    cluster.run_ok(node, "sh", "-c", "systemctl daemon-reload && systemctl reset-failed")
    try:
        yield
    finally:
        with suppress(LabError):  # after a reset, the file is gone
            cluster.run_ok(node, "sh", "-c", f"rm -f {folder}/slow.conf && systemctl daemon-reload")


@pytest.mark.parametrize(
    "command",
    [
        "kill -s KILL pvedaemon pve-ha-crm pve-ha-lrm",
        "kill -s KILL pve-cluster pvedaemon pve-ha-crm pve-ha-lrm",
        "restart pve-ha-lrm pve-ha-crm pvedaemon pve-cluster",
        "restart pve-cluster pvedaemon pve-ha-crm pve-ha-lrm",
        "restart corosync pve-cluster pvedaemon pve-ha-crm pve-ha-lrm",
    ],
)
def test_a_pvedaemon_that_starts_slowly_causes_no_reset(ha: Cluster, command: str) -> None:
    node = "n2"
    move_guest_to(ha, node)
    pid, before = ha.pid(node, VMID), resets(ha, node)
    old = ha.run_ok(node, "systemctl", "show", "-P", "MainPID", "pvedaemon").strip()
    with slow_start(ha, node, "pvedaemon", 10):
        ha.run_ok(node, "systemctl", *command.split())
        ha.until(node, f"! kill -0 {old} && systemctl -q is-active pvedaemon", timeout_s=90)
        ha.until(node, f"ha-manager status | grep -q 'lrm {node} (active, watchdog active'", timeout_s=60)
    assert (ha.pid(node, VMID), resets(ha, node)) == (pid, before)


def test_the_lrm_ends_first_when_all_daemons_are_stopped(ha: Cluster) -> None:
    node, units = "n2", (*DAEMONS, "pvedaemon", "pve-cluster")
    move_guest_to(ha, node)
    pid, before = ha.pid(node, VMID), resets(ha, node)
    ha.run_ok(node, "systemctl", "stop", *units)

    def moment(unit: str, event: str) -> int:
        return int(ha.run_ok(node, "systemctl", "show", "-P", f"{event}TimestampMonotonic", unit))

    ended, stopping = moment("pve-ha-lrm", "InactiveEnter"), [moment(u, "ActiveExit") for u in units[1:]]
    ha.run_ok(node, "systemctl", "start", *units)
    ha.until(node, f"ha-manager status | grep -q 'lrm {node} (active, watchdog active'", timeout_s=60)
    assert ended <= min(stopping)
    assert (ha.pid(node, VMID), resets(ha, node)) == (pid, before)


def test_a_node_whose_lrm_restarts_without_a_lease_is_reset_before_its_guest_runs_elsewhere(
    ha: Cluster,
) -> None:
    move_guest_to(ha, "n3")
    before = resets(ha, "n3")
    ha.lab.partition("n1,n2|n3")
    crashes = "while sleep 1; do systemctl kill -s KILL pve-ha-lrm; done"
    ha.run_ok("n3", "systemd-run", "sh", "-c", crashes)
    wait_for_failover(ha, "n3")
    assert resets(ha, "n3") > before
    ha.lab.heal()
    wait_for_recovery(ha)


def test_a_new_heartbeat_key_causes_no_guest_restart_or_reset(ha: Cluster) -> None:
    node = "n2"
    move_guest_to(ha, node)
    pid, before = ha.pid(node, VMID), resets(ha, node)
    old = ha.run_ok("n1", "sha256sum", "/etc/pve/priv/ha.key")
    ha.run_ok("n1", "/usr/lib/kvorum/bin/python", "-c", RENEW_HEARTBEAT_KEY)
    assert ha.run_ok(node, "sha256sum", "/etc/pve/priv/ha.key") != old
    ha.until_gone(node, "/etc/pve/priv/ha.key.next")
    ha.until(node, f"ha-manager status | grep -q 'lrm {node} (active, watchdog active'")
    assert (ha.pid(node, VMID), resets(ha, node)) == (pid, before)


def test_a_fence_agent_switches_a_lost_node_off_and_on_again(ha: Cluster) -> None:
    move_guest_to(ha, "n3")
    device = ("--node", "n3", "--agent", "fence_lab", "--options", "plug=n3", "--password", "secret")
    ha.run_ok("n1", "ha-manager", "fence-set", "n3-power", *device)
    assert " on " in ha.run_ok("n2", "ha-manager", "fence-test", "n3")
    try:
        ha.lab.cut("n3")
        wait_for_failover(ha, "n3")
        ha.until("n1", "grep -q 'n3 was switched off by n3-power' /etc/pve/.clusterlog")
        wait_for_recovery(ha)  # only HA can have powered the node on
    finally:
        ha.run_ok("n1", "ha-manager", "fence-remove", "n3-power")


def test_the_guests_of_a_master_without_power_run_elsewhere(ha: Cluster) -> None:
    lost = "n1"
    move_guest_to(ha, lost)
    rest = [node for node in NODES if node != lost]
    ha.lab.cut(lost)
    wait_for_failover(ha, lost)
    assert len(runs_on(ha)) == 1
    log = ha.run_ok(rest[0], "cat", "/etc/pve/.clusterlog")
    assert f"vm:{VMID} is recovered from {lost}" in log
    ha.lab.power(lost)
    wait_for_recovery(ha)


def test_a_node_that_is_cut_off_is_reset_before_its_guest_runs_elsewhere(ha: Cluster) -> None:
    move_guest_to(ha, "n3")
    before = resets(ha, "n3")
    ha.lab.partition("n1,n2|n3")
    wait_for_failover(ha, "n3")
    assert resets(ha, "n3") > before
    ha.lab.heal()
    wait_for_recovery(ha)


def test_a_node_whose_system_disk_is_read_only_loses_its_guest(ha: Cluster) -> None:
    move_guest_to(ha, "n3")
    before = resets(ha, "n3")
    ha.run_ok("n3", "touch", "/run/before-the-reboot")
    folder = "/var/lib/kvorum"
    ha.run_ok("n3", "sh", "-c", f"mount --bind {folder} {folder} && mount -o remount,bind,ro {folder}")
    deadline = time.monotonic() + 120
    while resets(ha, "n3") == before or not has_rebooted(ha, "n3"):  # the lab has no event for it
        assert time.monotonic() < deadline
        time.sleep(0.2)
    wait_for_recovery(ha)


def test_after_a_full_outage_the_guest_of_a_node_that_stays_off_runs_elsewhere(ha: Cluster) -> None:
    move_guest_to(ha, "n3")
    for node in NODES:
        ha.lab.cut(node)
    for node in ("n1", "n2"):
        ha.lab.power(node)
    wait_for_failover(ha, "n3")
    ha.lab.power("n3")
    wait_for_recovery(ha)


def test_a_frozen_node_is_reset_and_its_guest_runs_once(ha: Cluster) -> None:
    node = assigned_node(ha)
    before = resets(ha, node)
    ha.lab.freeze(node)
    deadline = time.monotonic() + 60
    while resets(ha, node) == before or not is_up(ha, node):  # the lab has no event for it
        assert time.monotonic() < deadline
        time.sleep(0.2)
    ha.settled(timeout_s=90)
    ha.until(node, f"ha-manager status | grep -q 'vm:{VMID}.*started'", timeout_s=90)
    assert len(runs_on(ha)) == 1


def resets(cluster: Cluster, node: str) -> int:
    """Returns how often the watchdog has reset the node."""
    return next(int(m["resets"]) for m in cluster.lab.status()["machines"] if m["name"] == node)


def test_guests_wait_for_a_node_that_reboots_and_leave_one_that_is_switched_off(ha: Cluster) -> None:
    node = assigned_node(ha)
    other = next(name for name in NODES if name != node)
    ha.run_ok(node, "touch", "/run/before-the-reboot")
    ha.run(node, "systemctl", "reboot")
    deadline = time.monotonic() + 90
    while not has_rebooted(ha, node):
        assert time.monotonic() < deadline
        time.sleep(0.2)
    ha.settled(timeout_s=90)
    ha.until(node, f"qm status {VMID} --node localhost | grep -q running", timeout_s=60)
    assert runs_on(ha) == [node]
    ha.run(node, "systemctl", "poweroff")
    ha.until(other, f"! test -e /etc/pve/nodes/{node}/qemu-server/{VMID}.conf", timeout_s=90)
    target = assigned_node(ha)
    ha.until(target, f"qm status {VMID} --node localhost | grep -q running")
    ha.lab.power(node)
    ha.settled(timeout_s=90)
    assert runs_on(ha) == [target]


def test_a_guest_with_local_disks_is_recovered_from_its_replica(ha: Cluster) -> None:
    move_guest_to(ha, "n3")
    vmid, job = VMID + 1, f"{VMID + 1}-0"
    disk = ("--scsi0", "local:0.0625,format=qcow2")
    ha.run_ok("n3", "qm", "create", str(vmid), "--memory", "32", "--startup", "down=1", *disk)
    assert "No other node has a replica of scsi0" in ha.fails("n3", "ha-manager", "add", str(vmid))
    image = ha.run_ok("n3", "pvesm", "path", f"local:{vmid}/vm-{vmid}-disk-0.qcow2").strip()
    ha.run_ok("n3", "qemu-io", "-f", "qcow2", "-c", "write -P 7 0 32M", image)
    ha.run_ok("n3", "pvesr", "create-local-job", job, "n2", "--schedule", "*:*:0/2")
    ha.run_ok("n3", "pvesr", "run", job)
    ha.run_ok("n3", "ha-manager", "add", str(vmid))
    ha.until("n3", f"qm status {vmid} --node localhost | grep -q running")
    try:
        ha.lab.cut("n3")
        wait_for_failover(ha, "n3")  # the guest with a shared disk
        ha.until("n2", f"qm status {vmid} --node localhost | grep -q running", timeout_s=90)
        message = f"vm:{vmid} continues from its replica on n2.* s before node n3 failed are lost"
        ha.until("n1", f"grep -q '{message}' /etc/pve/.clusterlog")
        assert f"vm:{vmid} continued from its replica" in ha.run("n1", "ha-manager", "status").stderr
        ha.lab.power("n3")
        wait_for_recovery(ha)
        # The job now replicates from n2 to n3, and sends only the differences.
        ha.until("n2", f"pvesr run {job}", timeout_s=60)
        ha.until("n2", f"! grep -q failovers /etc/pve/copies/{vmid}")
        assert f"keeps replicas of VM {vmid}" in ha.run_ok("n3", "qm", "disk", "leftovers")
        assert "last-state-" in ha.run_ok("n1", "pvesr", "copies", str(vmid))
        assert "sending 0.0 of" in ha.run_ok("n2", "pvesr", "run", job)
        ha.run_ok("n3", "qm", "disk", "cleanup", "--last-state", str(vmid))
        assert f"VM {vmid}" not in ha.run_ok("n3", "qm", "disk", "leftovers")
    finally:
        ha.run_ok("n1", "ha-manager", "remove", f"vm:{vmid}")
        ha.run_ok("n1", "pvesr", "delete", job)
        ha.until("n1", f"! grep -q {job} /etc/pve/replication.cfg")
        ha.remove(vmid)
