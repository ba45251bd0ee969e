"""Tests two nodes with a QDevice: the set-up from the manual, and which node may write after a failure.

The module has its own lab. n1 and n2 form the cluster, and n3 joins later. p1 is a plain Debian machine with
the default sshd. The tests run in order, and each one ends the faults that it has caused. A failed test can
be repeated alone, because the fixtures then make up for the earlier tests.
"""

from __future__ import annotations

import itertools
import json
import math
import os
import random
import time
from collections.abc import Callable, Sequence

import pytest
from depth import SOAK
from lab_cluster import FINGERPRINT, Cluster, _links, address, join

from kvorum.cluster.qdevice.qnetd import QnetdHost
from kvorum.cluster.qdevice.removal import REMOVE
from kvorum.cluster.qdevice.setup import SETUP
from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

NODES = ("n1", "n2")
THREE = (*NODES, "n3")
QNETD = "198.18.10.201"
WRITE_S = 40.0
SEED = int(os.environ.get("KVORUM_QDEVICE_SEED") or 1)
SHARE = float(os.environ.get("KVORUM_QDEVICE_SHARE") or (1 if SOAK else 0.001))
FAULTS = ("n1", "n2", "p1", "n1|n2")
"""The faults during a change that n1 makes: a power cut of one machine, or a partition (``n1|n2``)."""
CUTS = [
    (plan.kind, step, fault)
    for plan, fault in itertools.product((SETUP, REMOVE), FAULTS)
    for step in plan.steps
]
JOURNAL = "/var/lib/kvorum/qdevice-change.json"
pytestmark = pytest.mark.timeout(300)

# Retries a write until it succeeds. Prints the time of each new error and of the success, in seconds.
_WRITES = """
import sys, time
start, path, text, last = time.monotonic(), sys.argv[1], sys.argv[2], None
while time.monotonic() - start < float(sys.argv[3]):
    try:
        with open(path, "w") as file:
            file.write(text)
        print(f"{time.monotonic() - start:.2f}")
        sys.exit(0)
    except OSError as error:
        if str(error) != last:
            last = str(error)
            print(f"{time.monotonic() - start:.2f} {last}", file=sys.stderr)
    time.sleep(0.05)
sys.exit(f"no write in time: {last}")
"""


@pytest.fixture(scope="module")
def pair(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    lab = make_module_lab(Plan(3, plain=1))
    cluster = Cluster(lab)
    cluster.run_ok("n1", "pvecm", "create", "walk", *_links(lab, "n1"))
    join(cluster, "n2", address(lab, "n1", 0))
    cluster.settled(NODES)
    for machine in (*THREE, "p1"):
        cluster.run_ok(machine, "apt-get", "update")
    return cluster


@pytest.fixture
def packages_installed(pair: Cluster) -> None:
    """Allows SSH to p1 and installs the QDevice's packages, unless an earlier test has done so."""
    if pair.run("p1", "test", "-e", "/usr/bin/corosync-qnetd").returncode == 0:
        return
    pair.run_ok("p1", "sh", "-c", "echo PermitRootLogin yes >> /etc/ssh/sshd_config && systemctl restart ssh")
    pair.run_ok("p1", "apt-get", "install", "-y", "corosync-qnetd")
    for node in NODES:
        pair.run_ok(node, "apt-get", "install", "-y", "corosync-qdevice")


@pytest.fixture
def qdevice_set_up(pair: Cluster, packages_installed: None) -> None:
    """Sets up the QDevice, unless an earlier test has done so."""
    if "device {" not in pair.run_ok("n1", "cat", "/etc/pve/corosync.conf"):
        assert "3 votes, quorum 2" in set_up(pair, "--hostkey", host_key(pair))


needs_packages = pytest.mark.usefixtures("packages_installed")
needs_qdevice = pytest.mark.usefixtures("qdevice_set_up")


def host_key(pair: Cluster) -> str:
    return pair.run_ok("p1", "ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub").split()[1]


def set_up(pair: Cluster, *options: str, password: str | None = None) -> str:
    """Runs the set-up and returns its output, whether it succeeds or not."""
    result = pair.run(
        "n1", "pvecm", "qdevice", "setup", QNETD, *options, input=f"{password or pair.lab.password}\n"
    )
    return result.stdout + result.stderr


def wait_until_writable(pair: Cluster, node: str, text: str) -> float:
    """Waits until a node can write, and returns the seconds that it took."""
    argv = ["python3", "-c", _WRITES, f"/etc/pve/probe-{node}", text, str(WRITE_S)]
    result = pair.run(node, *argv, timeout_s=WRITE_S + 30)
    assert result.returncode == 0, result.stderr
    print(node, text, result.stdout, result.stderr)
    return float(result.stdout)


def wait_for_qdevice_vote(pair: Cluster, *nodes: str) -> None:
    """Wait until the nodes have the QDevice's vote, and their stores have seen it."""
    for node in nodes:
        pair.until(node, "pvecm status | grep -q '^0x.*A,V,NMW.*(local)'", 40)
        last_vote_line = "journalctl -u pve-cluster -o cat | grep -E 'vote is (not )?here$' | tail -1"
        pair.until(node, f"{last_vote_line} | grep -q 'vote is here'", 40)


def heal_all(pair: Cluster) -> None:
    """Ends all faults, and waits until both nodes are members and have the QDevice's vote."""
    pair.lab.recover()
    pair.settled(NODES)
    wait_for_qdevice_vote(pair, *NODES)


def test_each_obstacle_to_a_setup_gives_a_clear_error(pair: Cluster) -> None:
    assert "corosync-qdevice is missing on n1, n2; run 'apt install corosync-qdevice' there" in set_up(pair)
    key = host_key(pair)
    assert f"has the fingerprint {key}" in set_up(pair, "--install")
    assert "'PermitRootLogin yes' is missing there" in set_up(pair, "--install", "--hostkey", key)
    pair.run_ok("p1", "sh", "-c", "echo PermitRootLogin yes >> /etc/ssh/sshd_config && systemctl restart ssh")
    wrong = set_up(pair, "--install", "--hostkey", key, password="wrong")
    assert "the password is wrong, or" in wrong
    other = set_up(pair, "--install", "--hostkey", "SHA256:" + "A" * 43)
    assert f"its fingerprint is {key} instead of SHA256:AAAA" in other
    result = pair.run("n1", "pvecm", "qdevice", "setup", "198.18.10.99", "--install", input="x\n")
    assert "can't connect to 198.18.10.99 by SSH at port 22" in result.stdout + result.stderr
    assert "10.1 is node 'n1' of this cluster" in pair.fails(
        "n1", "pvecm", "qdevice", "setup", "198.18.10.1", "--manual"
    )
    for node in NODES:
        pair.run_ok(node, "apt-get", "install", "-y", "corosync-qdevice")
    output = set_up(pair, "--hostkey", key)
    assert f"corosync-qnetd is missing on {QNETD}; run 'apt install corosync-qnetd' there" in output
    assert pair.get("n1", "/cluster/config/qdevice") == {}


@needs_packages
def test_a_masked_or_unreachable_qnetd_is_reported_and_the_setup_reverted(pair: Cluster) -> None:
    pair.run_ok("p1", "systemctl", "mask", "--now", "--runtime", "corosync-qnetd.service")
    output = set_up(pair, "--hostkey", host_key(pair))
    assert f"corosync-qnetd is masked on {QNETD}" in output and "systemctl unmask corosync-qnetd" in output
    pair.run_ok("p1", "systemctl", "unmask", "--runtime", "corosync-qnetd.service")
    pair.lab.partition("n2|p1")
    output = set_up(pair, "--hostkey", host_key(pair))
    pair.lab.heal()
    assert "n2 (" in output and f"can't reach QNetd at {QNETD}, port 5403" in output
    assert "open TCP port 5403" in output and "all changes were reverted" in output
    assert "device" not in pair.run_ok("n2", "cat", "/etc/pve/corosync.conf")
    assert pair.run("n1", "ls", "/etc/pve/priv/qdevice/qnetd-cacert.crt").returncode != 0


@needs_packages
def test_the_setup_starts_a_disabled_qnetd(pair: Cluster) -> None:
    pair.run_ok("p1", "systemctl", "disable", "--now", "corosync-qnetd.service")
    output = set_up(pair, "--hostkey", host_key(pair))
    assert f"the QDevice at {QNETD} votes: 3 votes, quorum 2" in output
    wait_for_qdevice_vote(pair, *NODES)
    for node in NODES:
        status = pair.run_ok(node, "pvecm", "status")
        assert "Total votes:      3\nQuorum:           2  \nFlags:            Quorate Qdevice" in status
        assert "0x00000000          1            Qdevice" in status
        assert pair.run_ok(node, "systemctl", "is-enabled", "corosync-qdevice").strip() == "enabled"
    device = pair.get("n2", "/cluster/config/qdevice")
    assert (
        isinstance(device, dict)
        and device["State"] == "Connected"
        and device["QNetd host"] == f"{QNETD}:5403"
    )
    assert device["TLS active"] == "Yes (client certificate sent)"
    assert "already has a QDevice" in set_up(pair)


@needs_qdevice
def test_a_setup_takes_a_second_vote_back(pair: Cluster) -> None:
    pair.run_ok("n1", "pvecm", "qdevice", "remove")
    pair.run_ok("n1", "pvecm", "votes", "n1", "2")
    output = set_up(pair, "--hostkey", host_key(pair))
    assert "n1 has 2 votes, but the QDevice needs one vote" in output and "3 votes, quorum 2" in output
    wait_for_qdevice_vote(pair, *NODES)


@needs_qdevice
def test_a_qdevice_that_is_a_guest_of_the_cluster_causes_a_warning(pair: Cluster) -> None:
    device = f"$(ip -o -4 addr show to {QNETD} | cut -d' ' -f2)"
    mac = pair.run_ok("p1", "sh", "-c", f"cat /sys/class/net/{device}/address").strip()
    assert "guest on" not in pair.run_ok("n1", "pvecm", "status")
    pair.run_ok("n2", "qm", "create", "900", "--net0", f"virtio={mac},bridge=vmbr0")
    assert "The QDevice runs as a guest on n2: if that node fails" in pair.run_ok("n1", "pvecm", "status")
    quorum = pair.get("n1", "/kvorum/quorum")
    assert isinstance(quorum, dict) and "device-is-guest" in [
        caution["kind"] for caution in quorum["cautions"]
    ]
    assert f"{QNETD} is guest 900 of this cluster" in set_up(pair, "--force")
    pair.run_ok("n2", "qm", "destroy", "900")
    assert "guest on" not in pair.run_ok("n1", "pvecm", "status")


LOSSES = {
    "the whole database": "rm -rf /etc/corosync/qnetd/nssdb",
    "its folder": "rm -rf /etc/corosync/qnetd",
    "the keys": "rm /etc/corosync/qnetd/nssdb/key4.db",
    "the exported authority": "rm /etc/corosync/qnetd/nssdb/qnetd-cacert.crt",
    "the daemon's right to read": "chown -R root:root /etc/corosync/qnetd/nssdb",
}


class QnetdShell:
    """A root shell on p1."""

    address = QNETD

    def __init__(self, pair: Cluster) -> None:
        self._pair = pair

    async def succeeds(self, argv: Sequence[str]) -> bool:
        return self._pair.run("p1", *argv).returncode == 0

    async def run(self, argv: Sequence[str], input: bytes = b"", *, timeout: float = 60.0) -> bytes:
        return self._pair.run_ok("p1", *argv, timeout_s=timeout).encode()


@needs_qdevice
async def test_a_qnetd_that_lost_any_of_its_files_runs_again(pair: Cluster) -> None:
    for loss, command in LOSSES.items():
        pair.run_ok("p1", "sh", "-c", f"{command}; systemctl restart corosync-qnetd; true")
        await QnetdHost(QnetdShell(pair)).start()
        assert pair.run("p1", "corosync-qnetd-tool", "-s").returncode == 0, loss
        assert "BEGIN CERT" in pair.run_ok("p1", "cat", "/etc/corosync/qnetd/nssdb/qnetd-cacert.crt"), loss


@needs_qdevice
def test_the_setup_is_repeated_after_lost_files_without_systemd_and_on_another_ssh_port(
    pair: Cluster,
) -> None:
    pair.run_ok("p1", "sh", "-c", "echo Port 2222 >> /etc/ssh/sshd_config && systemctl restart ssh")
    pair.run_ok("p1", "mv", "/run/systemd/system", "/run/systemd/aside")
    try:
        output = set_up(pair, "--force", "--ssh-port", "2222", "--hostkey", host_key(pair))
    finally:
        pair.run_ok("p1", "mv", "/run/systemd/aside", "/run/systemd/system")
        pair.run_ok("p1", "sh", "-c", "sed -i '/^Port 2222/d' /etc/ssh/sshd_config && systemctl restart ssh")
    assert f"the QDevice at {QNETD} votes: 3 votes, quorum 2" in output
    assert pair.run_ok("n2", "cat", "/etc/pve/priv/qdevice/hostkey").startswith(f"[{QNETD}]:2222 SHA256:")
    wait_for_qdevice_vote(pair, *NODES)


@needs_qdevice
def test_a_node_that_lost_its_certificates_votes_again_by_itself(pair: Cluster) -> None:
    pair.run_ok("n2", "sh", "-c", "rm -rf /etc/corosync/qdevice; systemctl restart corosync-qdevice; true")
    pair.until("n2", "test -e /etc/corosync/qdevice/net/nssdb/key4.db", 45)
    wait_for_qdevice_vote(pair, *NODES)


@needs_qdevice
def test_a_check_of_the_qdevice_does_not_undo_a_stop_of_corosync(pair: Cluster) -> None:
    slow = "/run/systemd/system/corosync-qdevice.service.d"
    script = f"mkdir {slow}; printf '[Service]\\nExecStopPost=sleep 5\\n' >{slow}/slow.conf"
    pair.run_ok("n1", "sh", "-c", f"{script}; systemctl daemon-reload")
    try:
        with pair.following("n1", "systemctl", "stop", "corosync") as stop:
            pair.until("n1", "systemctl is-active corosync-qdevice | grep -q deactivating")
            pair.run_ok("n2", "sh", "-c", "touch /etc/pve/priv/qdevice/wake; rm /etc/pve/priv/qdevice/wake")
            assert stop.end() == 0
        assert pair.run("n1", "systemctl", "is-active", "corosync").stdout.strip() == "inactive"
    finally:
        pair.run_ok("n1", "sh", "-c", f"rm -r {slow}; systemctl daemon-reload; systemctl start corosync")
    wait_for_qdevice_vote(pair, "n1", "n2")


@needs_qdevice
def test_one_node_may_die_and_an_acknowledged_write_survives(pair: Cluster) -> None:
    heal_all(pair)
    wait_until_writable(pair, "n1", "before")
    pair.lab.cut("n1")
    took = wait_until_writable(pair, "n2", "alone")
    assert pair.run_ok("n2", "cat", "/etc/pve/probe-n1") == "before"
    print(f"the survivor wrote {took:.2f} s after its peer's death")
    pair.lab.power("n1")
    pair.settled(NODES)
    assert pair.run_ok("n1", "cat", "/etc/pve/probe-n2") == "alone"


@needs_qdevice
def test_exactly_one_node_stays_writable_in_a_partition(pair: Cluster) -> None:
    heal_all(pair)
    pair.lab.partition("n1|n2")
    pair.wait_for_no_quorum("n2")
    took = wait_until_writable(pair, "n1", "one side")
    print(f"the side with the QDevice wrote {took:.2f} s after the cut")
    assert "Read-only file system" in pair.fails("n2", "sh", "-c", "echo x > /etc/pve/probe-n2")
    heal_all(pair)
    assert pair.run_ok("n2", "cat", "/etc/pve/probe-n1") == "one side"


@needs_qdevice
def test_both_nodes_stay_writable_without_the_qdevice(pair: Cluster) -> None:
    heal_all(pair)
    pair.lab.cut("p1")
    pair.until("n1", "pvecm status | grep -q 'A,NV,NMW.*(local)'")
    for node in NODES:
        assert wait_until_writable(pair, node, "both") < 5
    assert json.loads(pair.run_ok("n1", "cat", "/etc/pve/.members"))["cluster"]["quorate"] == 1
    pair.lab.power("p1")
    heal_all(pair)


def leave_before_the_others_reload(pair: Cluster) -> str:
    """Takes n3 out of the cluster with the worst timing, and returns the output of ``pvecm leave``.

    The other nodes lack the QDevice's vote when n3 goes, and apply the new corosync.conf only afterwards.
    """
    signal_daemon = ("systemctl", "kill", "--kill-whom=main", "pvedaemon", "-s")
    try:
        for node in NODES:
            pair.run_ok(node, *signal_daemon, "STOP")
            pair.run_ok(node, "systemctl", "stop", "corosync-qdevice")
        output = pair.run_ok("n3", "pvecm", "leave", timeout_s=180)
        for node in NODES:
            pair.run_ok(node, "systemctl", "start", "corosync-qdevice")
        pair.until("n1", "grep -q 'waiting for n3' /etc/pve/.members", 40)
    finally:
        for node in NODES:
            pair.run_ok(node, *signal_daemon, "CONT")
    return output


@needs_qdevice
def test_a_third_node_joins_and_leaves_with_advice_on_the_qdevice(pair: Cluster) -> None:
    lab = pair.lab
    heal_all(pair)

    def add(*options: str) -> str:
        argv = ("pvecm", "add", address(lab, "n1", 0), *_links(lab, "n3"), *options)
        result = pair.run("n3", *argv, input=f"{lab.password}\n")
        return result.stdout + result.stderr

    fingerprint = FINGERPRINT.search(add())
    assert fingerprint is not None
    pin = ("--fingerprint", fingerprint[0])
    assert "the cluster has a QDevice; run 'apt install corosync-qdevice' on this node first" in add(*pin)
    pair.run_ok("n3", "apt-get", "install", "-y", "corosync-qdevice")
    output = add(*pin)
    assert "successfully added node 'n3' to cluster." in output
    assert f"does not fit 3 nodes; set it up again (pvecm qdevice setup {QNETD} --force)" in output
    wait_for_qdevice_vote(pair, *THREE)
    assert "3 nodes have an even number of votes" in pair.run_ok("n3", "pvecm", "status")

    output = set_up(pair, "--force", "--hostkey", host_key(pair))
    assert "with 3 nodes and lms, the QDevice has as many votes as all nodes minus one" in output
    assert "5 votes, quorum 3" in output
    wait_for_qdevice_vote(pair, *THREE)

    if not SOAK:  # with lms, two nodes need the QDevice's vote, which makes each change slow
        assert "4 votes, quorum 3" in set_up(pair, "--force", "--algorithm", "ffsplit")
    leave_output = leave_before_the_others_reload(pair)
    assert ("lms with 2 votes, which does not fit 2 nodes" in leave_output) == SOAK
    if SOAK:  # n3 and the QDevice had a majority, and two of four votes are none, so the wait is right
        pair.run_ok("n1", "pvecm", "adopt", "--yes")
    pair.settled(NODES)
    if SOAK:
        assert "3 votes, quorum 2" in set_up(pair, "--force")
    wait_for_qdevice_vote(pair, *NODES)


@needs_qdevice
def test_a_reinstalled_qnetd_host_is_set_up_again(pair: Cluster) -> None:
    pair.run_ok("p1", "apt-get", "purge", "-y", "corosync-qnetd")
    pair.run_ok(
        "p1", "sh", "-c", "rm -rf /etc/corosync; rm /etc/ssh/ssh_host_*; ssh-keygen -A; systemctl restart ssh"
    )
    assert "The SSH host key" in set_up(pair, "--force", "--install").replace(
        "the SSH host key", "The SSH host key"
    )
    output = set_up(pair, "--force", "--install", "--hostkey", host_key(pair))
    assert "3 votes, quorum 2" in output
    wait_for_qdevice_vote(pair, *NODES)


@needs_qdevice
def test_a_removal_leaves_two_votes(pair: Cluster) -> None:
    result = pair.run("n2", "pvecm", "qdevice", "remove")
    output = result.stdout + result.stderr
    assert result.returncode == 0 and "two nodes without a third vote remain" in output, "ends with a warning"
    assert "removed the QDevice: 2 votes, quorum 2" in output
    for node in NODES:
        pair.until(node, "! systemctl is-active --quiet corosync-qdevice")
        status = pair.run_ok(node, "pvecm", "status")
        assert "Total votes:      2\nQuorum:           2" in status and "Qdevice" not in status
        assert pair.run(node, "ls", "/etc/corosync/qdevice/net/nssdb").returncode != 0
    assert "this cluster has no QDevice" in pair.fails("n1", "pvecm", "qdevice", "remove")


@needs_packages
def test_a_setup_by_hand(pair: Cluster) -> None:
    remove_qdevice(pair)  # there is none, unless the removal's test has failed
    printed = pair.run_ok("n1", "pvecm", "qdevice", "setup", QNETD, "--manual")
    command = next(line for line in printed.splitlines() if "base64 -d" in line)
    answer = pair.run_ok("p1", "bash", "-c", command.strip()).strip()
    output = pair.run_ok("n1", "pvecm", "qdevice", "setup", QNETD, "--answer", answer)
    assert "3 votes, quorum 2" in output
    start = time.monotonic()
    wait_for_qdevice_vote(pair, *NODES)
    assert time.monotonic() - start < 30


def has_device(pair: Cluster) -> bool:
    """Returns whether the cluster has a QDevice. Asserts that the store and both nodes' Corosync agree."""
    device = "device {" in pair.run_ok("n1", "cat", "/etc/pve/corosync.conf")
    for node in NODES:
        result = pair.run(node, "ls", "/etc/pve/priv/qdevice/qnetd-cacert.crt")
        assert (result.returncode == 0) == device, f"{node}: {result.stdout}{result.stderr}"
        active = "systemctl is-active --quiet corosync-qdevice"
        pair.until(node, active if device else f"! {active}")
        votes = 3 if device else 2
        pair.until(node, f"pvecm status | grep -q '^Total votes: *{votes}$'", 40)
    return device


def remove_qdevice(pair: Cluster) -> str:
    result = pair.run("n1", "pvecm", "qdevice", "remove")
    return result.stdout + result.stderr


@pytest.mark.parametrize(
    ("kind", "step", "fault"), random.Random(SEED).sample(CUTS, math.ceil(SHARE * len(CUTS)))
)
@needs_packages
def test_a_change_hit_by_a_fault_is_applied_or_reverted_and_a_retry_works(
    pair: Cluster, kind: str, step: str, fault: str
) -> None:
    key, should_exist = host_key(pair), kind == "setup"
    if has_device(pair) == should_exist:
        print(remove_qdevice(pair) if should_exist else set_up(pair, "--hostkey", key))
    options = (QNETD, "--hostkey", key, "--password", pair.lab.password) if should_exist else ()
    with pair.following("n1", "pvecm", "qdevice", kind, *options) as change:
        change.until(step)
        if "|" in fault:
            pair.lab.partition(fault)
        else:
            pair.lab.cut(fault)
        if fault == "p1":
            change.end()
        elif fault != "n1":
            pair.until("n1", "[ $(pvecm nodes | grep -c ' n[12]') = 1 ]")
        pair.lab.recover()
        if fault != "n1":
            change.end()
    pair.settled(NODES)
    pair.until("n1", f"! test -e {JOURNAL}", 60)
    exists = has_device(pair)
    print(f"{kind}, {fault} at '{step}': {'in' if exists else 'out'}\n{change.text}")
    if fault != "n1":  # n1's output ended with its power cut
        assert exists == should_exist or "all changes were reverted" in change.text
    if exists != should_exist:
        print(set_up(pair, "--hostkey", key) if should_exist else remove_qdevice(pair))
    assert has_device(pair) == should_exist, "a second try works"
