"""Tests that a refused join gives its reason and changes nothing, and that a node can join with guests.

n1 and n2 form a cluster, n3 is a separate cluster, and n4 tries to join.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from lab_cluster import FINGERPRINT, Cluster, address

from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab

pytestmark = pytest.mark.timeout(300)
PEER = "198.18.10.1"

# The state that a refused join must not change: files (except virtual ones) and Corosync's version.
_STATE = r"""
cd /etc/pve && find . -type f ! -name '.*' ! -path './priv/lock/*' ! -name notification-state.json |
    sort | xargs sha256sum
sha256sum /etc/corosync/corosync.conf /etc/corosync/authkey 2>&1
corosync-cmapctl -g totem.config_version 2>&1
ls /var/lib/kvorum/cluster-change.json /var/lib/kvorum/cluster-withdrawals.json 2>/dev/null
systemctl is-active corosync pve-cluster pvedaemon pveproxy
"""


_EXPIRE = """
import json
path = "/etc/pve/priv/join-tokens.json"
rows = json.load(open(path))
rows[-1]["expires"] = 1
with open(path, "w") as file:
    json.dump(rows, file)
"""


def state(cluster: Cluster, *nodes: str) -> list[tuple[str, str]]:
    return [
        (node, line) for node in nodes for line in cluster.run(node, "sh", "-c", _STATE).stdout.splitlines()
    ]


def links(cluster: Cluster, node: str) -> list[str]:
    return [word for n in (0, 1) for word in (f"--link{n}", address(cluster.lab, node, n))]


def token(cluster: Cluster, node: str) -> str:
    created = json.loads(cluster.run_ok(node, "pvecm", "token", "--output-format", "json"))
    return str(created["token"])


def fingerprint(cluster: Cluster, node: str) -> str:
    output = cluster.run_ok(
        "n4", "pvesh", "get", "/kvorum/cluster/fingerprint", "--hostname", address(cluster.lab, node, 0)
    )
    match = FINGERPRINT.search(output)
    assert match is not None
    return match[0]


@pytest.fixture(scope="module")
def four(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    cluster = Cluster(make_module_lab(Plan(4)))
    for node, name in (("n1", "walk"), ("n3", "other")):
        cluster.run_ok(node, "pvecm", "create", name, *links(cluster, node))
    secret = token(cluster, "n1")
    cluster.run_ok("n2", "pvecm", "add", PEER, "--token", secret, *links(cluster, "n2"))
    cluster.run_ok("n2", "tee", "/root/token", input=secret)
    cluster.settled(("n1", "n2"))
    cluster.until("n1", "test -s /etc/pve/nodes/n2/version.json")  # the last thing that a new member writes
    return cluster


@contextmanager
def unchanged(cluster: Cluster, *nodes: str) -> Iterator[None]:
    """Assert that nothing changes on these nodes during the block."""
    before = state(cluster, *nodes)
    yield
    assert state(cluster, *nodes) == before


def refused(cluster: Cluster, node: str, *argv: str, password: str = "") -> str:
    """Runs a join that must fail, and returns its output."""
    result = cluster.run(node, "pvecm", "add", *argv, input=f"{password or cluster.lab.password}\n")
    assert result.returncode != 0, result
    output = result.stdout + result.stderr
    assert "Traceback" not in output
    return output


def test_a_wrong_password_fingerprint_or_token_is_reported(four: Cluster) -> None:
    ours, theirs = fingerprint(four, "n1"), fingerprint(four, "n3")
    pinned, link_options = ("--fingerprint", ours), links(four, "n4")
    used = four.run_ok("n2", "cat", "/root/token")
    foreign, expired = token(four, "n3"), token(four, "n1")
    four.run_ok("n1", "python3", "-c", _EXPIRE)
    with unchanged(four, "n1", "n2", "n4"):
        output = refused(four, "n4", PEER, *pinned, *link_options, password="wrong")
        assert "refuses the password of root@pam" in output
        output = refused(four, "n4", PEER, "--fingerprint", theirs, *link_options)
        assert f"its fingerprint is {ours} instead of {theirs}" in output
        assert "is not a complete join token" in refused(
            four, "n4", PEER, "--token", used[:-9], *link_options
        )
        assert "expired at 1970" in refused(four, "n4", PEER, "--token", expired, *link_options)
        assert "was used by node 'n2'" in refused(four, "n4", PEER, "--token", used, *link_options)
        output = refused(four, "n4", PEER, "--token", foreign, *link_options)
        assert "has an unexpected certificate" in output
        output = refused(four, "n4", PEER, "--token", foreign, *pinned, *link_options)
        assert "this join token is not valid for this cluster" in output


def test_wrong_names_addresses_and_links_are_reported(four: Cluster) -> None:
    pinned, link_options = ("--fingerprint", fingerprint(four, "n1")), links(four, "n4")
    with unchanged(four, "n1", "n2", "n4"):
        for name in ("a_b", "-x", "sixteen-letters-"):
            output = four.fails("n4", "pvecm", "create", name, *link_options)
            assert "clustername" in output and "Traceback" not in output, output
        assert "can't connect to 198.18.10.77:8006" in refused(four, "n4", "198.18.10.77")
        output = refused(four, "n4", PEER, *pinned, "--link0", "198.18.10.9")
        assert "link 0: address '198.18.10.9' is not configured on this node" in output
        assert "is not an IP address" in refused(four, "n4", PEER, *pinned, "--link0", "n4.home")
        output = refused(four, "n4", PEER, *pinned, *link_options[:2])
        assert "the cluster has link 0, 1; set exactly --link0 ADDRESS --link1 ADDRESS" in output
        four.lab.partition("n4|n1,n2", link=1)
        output = refused(four, "n4", PEER, *pinned, *link_options)
        four.lab.heal()
        for node, other in (("n1", "198.18.11.1"), ("n2", "198.18.11.2")):
            assert f"link 1: node '{node}' does not answer at {other} from 198.18.11.4" in output


def test_a_different_version_or_clock_is_reported(four: Cluster) -> None:
    pinned, link_options = ("--fingerprint", fingerprint(four, "n1")), links(four, "n4")
    with unchanged(four, "n1", "n2"):
        request = ("--new_node_ip", "198.18.10.4", "--apiversion", "4", *link_options)
        output = four.fails("n1", "pvesh", "create", "/cluster/config/nodes/n4", *request)
        assert (
            "node 'n4' uses version 4 of the join protocol, and its peer uses "
            "version 3; upgrade Kvorum on the cluster's nodes first"
        ) in output
        four.lab.clock("n4", -300)
        four.until("n4", "pvesh get /version >/dev/null 2>&1", 60)
        output = refused(four, "n4", PEER, *pinned, *link_options)
        assert "s behind that of 198.18.10.1; set both clocks by NTP" in output
        four.lab.clock("n4", 0)
        four.until("n4", "pvesh get /version >/dev/null 2>&1", 60)


def test_a_member_of_any_cluster_and_a_name_that_is_taken_are_refused(four: Cluster) -> None:
    pinned, link_options = ("--fingerprint", fingerprint(four, "n1")), links(four, "n4")
    with unchanged(four, "n1", "n2", "n3"):
        for node in ("n3", "n2"):
            output = refused(four, node, PEER, *pinned, *links(four, node))
            assert "* cluster config '/etc/pve/corosync.conf' already exists" in output
            output = four.fails(node, "pvecm", "create", "again", *links(four, node))
            assert "cluster config '/etc/pve/corosync.conf' already exists" in output
        rename = (
            "hostname {0} && echo {0} > /etc/hostname && systemctl restart pve-cluster pvedaemon pveproxy"
        )
        for name in ("n2", "n4"):
            four.run_ok("n4", "sh", "-c", rename.format(name))
            four.until(
                "n4", f"test -e /etc/pve/nodes/{name}/pve-ssl.pem && pvesh get /version >/dev/null", 30
            )
            if name == "n2":
                output = refused(four, "n4", PEER, *pinned, *link_options)
                assert "the cluster already has a node 'n2'; rename this node first" in output


def test_a_node_with_guests_is_refused_and_can_bring_them_by_mv(four: Cluster) -> None:
    """Follows the common how-tos: move the guests' files away, join, and move them back."""
    four.create("n1", 100)
    four.create("n4", 100, "--scsi0", "local:0.01")
    four.create("n4", 104, "--scsi0", "local:0.01")
    link_options, secret = links(four, "n4"), token(four, "n1")
    with unchanged(four, "n1", "n2", "n4"):
        output = refused(four, "n4", PEER, "--token", secret, *link_options)
        assert "already contains virtual guests" in output and "VM 100, VM 104" in output
        output = refused(four, "n4", PEER, "--token", secret, "--keep-guests", "1", *link_options)
        assert "these VM ids already exist in the cluster: VM 100 (exists on node n1)" in output

    folder = "/etc/pve/nodes/n4/qemu-server"
    four.run_ok("n4", "sh", "-c", f"mkdir /home/away && mv {folder}/* /home/away/")
    output = four.run_ok("n4", "pvecm", "add", PEER, "--token", secret, *link_options)
    assert "successfully added node 'n4' to cluster." in output
    four.settled(("n1", "n2", "n4"))
    used = four.fails("n4", "mv", "/home/away/100.conf", f"{folder}/")
    assert "100.conf" in used
    assert four.owner(100) == ["n1"] and four.run_ok("n4", "ls", "/home/away").split() == [
        "100.conf",
        "104.conf",
    ]
    four.run_ok("n1", "qm", "destroy", "100")
    four.run_ok("n4", "sh", "-c", f"mv /home/away/* {folder}/")
    assert four.owner(100) == four.owner(104) == ["n4"]
    for vmid in (100, 104):
        four.run_ok("n4", "qm", "start", str(vmid))
        assert four.status("n4", vmid) == "running"
        four.run_ok("n4", "qm", "stop", str(vmid))


def test_keep_guests_brings_guests_and_their_storage_in_one_step(four: Cluster) -> None:
    """Join with ``--keep-guests``, which imports the guests and storages that the cluster lacks.

    It must list any conflicts before it changes anything.
    """
    four.run_ok("n3", "pvecm", "leave")
    four.until("n3", "touch /etc/pve/alone 2>/dev/null && rm /etc/pve/alone", 40)
    four.run_ok("n3", "sh", "-c", "mkdir /mnt/fast && pvesm add dir fast --path /mnt/fast --content images")
    four.create("n3", 104)
    four.create("n3", 105, "--scsi0", "fast:0.01")
    link_options, secret = links(four, "n3"), token(four, "n1")
    with unchanged(four, "n1", "n2", "n3"):
        output = refused(four, "n3", PEER, "--token", secret, "--keep-guests", "1", *link_options)
        assert "VM 104 (exists on node n4)" in output and "105" not in output
    four.run_ok("n3", "qm", "destroy", "104")
    container = "/etc/pve/nodes/n3/lxc/104.conf"
    four.run_ok("n3", "sh", "-c", f"mkdir -p $(dirname {container}); echo 'rootfs: /srv' >{container}")
    with unchanged(four, "n1", "n2", "n3"):
        output = refused(four, "n3", PEER, "--token", secret, "--force", "1", *link_options)
        assert "CT 104 (exists on node n4)" in output
    four.run_ok("n3", "rm", container)
    four.run_ok("n3", "pvecm", "add", PEER, "--token", secret, "--keep-guests", "1", *link_options)
    four.settled(("n1", "n2", "n3", "n4"))
    assert four.owner(105) == ["n3"]
    storages = four.run_ok("n1", "cat", "/etc/pve/storage.cfg")
    assert "dir: fast\n" in storages and "\tnodes n3\n" in storages
    four.run_ok("n3", "qm", "start", "105")
    assert four.status("n3", 105) == "running"
    four.run_ok("n3", "qm", "stop", "105")
