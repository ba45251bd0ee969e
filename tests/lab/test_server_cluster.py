"""Tests two whole servers and a QDevice: a replicated VM migrates under KVM and survives a power cut."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from lab_servers import Server

from kvorum.lab.plan import Plan

pytestmark = [
    pytest.mark.skipif("KVORUM_SOAK" not in os.environ, reason="runs with KVORUM_SOAK=1"),
    pytest.mark.timeout(10800),
]


def prepare_node(server: Server) -> None:
    server.run("pvenode", "network", "bridge")
    server.shell("apt-get update -qq; apt-get install -qq -y corosync-qdevice >/dev/null")
    server.add_guest_files()


def prepare_qdevice(server: Server) -> None:
    server.shell("apt-get update -qq; apt-get install -qq -y corosync-qnetd >/dev/null")
    server.shell("echo PermitRootLogin yes >> /etc/ssh/sshd_config; systemctl restart ssh")


def form_cluster(first: Server, second: Server, qdevice: Server) -> None:
    password = f"{first.lab.password}\n"
    with ThreadPoolExecutor() as pool:
        steps = [(prepare_node, first), (prepare_node, second), (prepare_qdevice, qdevice)]
        for step in [pool.submit(*step) for step in steps]:
            step.result()
    first.run("pvecm", "create", "home")
    fingerprint = first.get("/cluster/config/join")["nodelist"][0]["pve_fp"]
    second.run("pvecm", "add", first.address, "--fingerprint", fingerprint, input=password)
    key = qdevice.run("ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    first.run("pvecm", "qdevice", "setup", qdevice.address, "--hostkey", key, input=password)
    for node in (first, second):
        node.until("pvecm status | grep -q 'Total votes: *3'")


def fail_over(first: Server, second: Server) -> None:
    guest = first.create_guest(100)
    first.run("qm", "start", "100")
    booted = guest.report()
    first.run("pvesr", "create-local-job", "100-0", second.name)
    first.run("pvesr", "run", "100-0")

    first.run("qm", "migrate", "100", second.name, "--online", "1", "--with-local-disks", "1")
    assert second.uses_kvm(100)
    migrated = guest.report(lambda report: report["disks"]["vda"]["flushed"] > booted["count"])
    assert migrated["boot"] == booted["boot"]

    for node in (first, second):
        node.run("systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    second.run("ha-manager", "add", "100")
    second.until(f"ha-manager status | grep -q 'vm:100 ({second.name}, started)'")
    second.until("grep -qx active /sys/class/watchdog/*/state")
    second.run("pvesr", "run", "100-0")
    second.run("ha-manager", "status")
    assert "stopped" not in second.run("qm", "status", "100")

    second.lab.cut(second.name)
    first.until("qm status 100 | grep -q running", timeout_s=300)
    assert first.uses_kvm(100)
    restarted = guest.report()
    assert restarted["disks"]["vda"]["found"] >= migrated["disks"]["vda"]["flushed"] > 0
    assert [machine["resets"] for machine in first.lab.status()["machines"]] == [0, 0, 0]


def test_a_replicated_guest_migrates_under_kvm_and_survives_its_nodes_power_cut(make_lab):
    lab = make_lab(Plan(0, servers=2, fresh=1))
    first, second, qdevice = (Server(lab, name) for name in ("s1", "s2", "d1"))
    form_cluster(first, second, qdevice)
    fail_over(first, second)
