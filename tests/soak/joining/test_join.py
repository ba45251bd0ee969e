"""Tests joins by token, concurrent joins, and the page's certificate.

See test_join_refused.py for refusals.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from lab_cluster import Cluster, address

from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab

_TOKEN = re.compile(r"--token (kvorum-join-\S+)")

# Visits the page like a browser that trusts only one CA and checks the name and the chain.
_VISIT = """
import socket, ssl, sys, time
context = ssl.create_default_context(cafile=sys.argv[1])
end = time.monotonic() + float(sys.argv[3])
while True:
    try:
        with socket.create_connection((sys.argv[2], 8006), 2) as plain:
            with context.wrap_socket(plain, server_hostname=sys.argv[2]) as page:
                page.sendall(b"GET / HTTP/1.1\\r\\nHost: n\\r\\nConnection: close\\r\\n\\r\\n")
                answer = page.recv(100)
                if not answer:
                    raise OSError("the daemon ends just now")
                assert answer.startswith(b"HTTP/1.1 200"), answer
        if time.monotonic() > end:
            sys.exit(0)
    except ssl.SSLCertVerificationError as error:
        sys.exit(f"not trusted: {error}")
    except OSError:
        if time.monotonic() > end + 15:  # it may be starting anew just when the time is up
            raise
    time.sleep(0.05)
"""


def create_cluster(lab: Lab) -> Cluster:
    """Makes n1 a cluster of one node. The other nodes stay standalone."""
    cluster = Cluster(lab)
    cluster.run_ok("n1", "pvecm", "create", "walk", "--link0", address(lab, "n1", 0))
    return cluster


def token(cluster: Cluster, node: str = "n1") -> str:
    match = _TOKEN.search(cluster.run_ok(node, "pvecm", "token"))
    assert match is not None
    return match[1]


def join_by_token(cluster: Cluster, node: str, text: str, peer: str = "n1") -> str:
    """Joins by a token, and returns the exit status and all output."""
    argv = ("pvecm", "add", address(cluster.lab, peer, 0), "--token", text)
    result = cluster.run(node, *argv, "--link0", address(cluster.lab, node, 0), timeout_s=180)
    return f"{result.returncode}: {result.stdout}{result.stderr}"


def visit(cluster: Cluster, authority: str, page: str, seconds: float = 0) -> str:
    """Visits a node's page from n1, trusting one CA. Returns the error, or an empty string."""
    argv = ("python3", "-c", _VISIT, authority, address(cluster.lab, page, 0), str(seconds))
    return cluster.run("n1", *argv, timeout_s=seconds + 30).stderr


@pytest.mark.timeout(500)
def test_nodes_join_by_token_and_take_the_clusters_certificate_at_once(
    make_lab: Callable[[Plan], Lab],
) -> None:
    cluster = create_cluster(make_lab(Plan(4)))
    former = cluster.run_ok("n2", "cat", "/etc/pve/pve-root-ca.pem")
    cluster.run_ok("n1", "sh", "-c", "cat > /root/former.pem", input=former)
    cluster.run_ok("n1", "cp", "/etc/pve/pve-root-ca.pem", "/root/cluster.pem")
    secret = token(cluster)
    assert visit(cluster, "/root/former.pem", "n2") == ""
    output = join_by_token(cluster, "n2", secret)
    assert "successfully added node 'n2' to cluster." in output, output
    assert visit(cluster, "/root/cluster.pem", "n2") == ""
    assert "not trusted" in visit(cluster, "/root/former.pem", "n2")

    assert "was used by node 'n2'" in join_by_token(cluster, "n3", secret)
    assert "is not a complete join token" in join_by_token(cluster, "n3", "kvorum-join-x")
    revoked = token(cluster)
    id = cluster.run_ok("n1", "pvecm", "tokens", "--output-format", "json").rsplit('"id":"', 1)[1][:6]
    cluster.run_ok("n1", "pvecm", "revoke", id)
    assert "not valid for this cluster" in join_by_token(cluster, "n3", revoked)

    ready = threading.Barrier(2)

    def join_when_ready(node: str, peer: str) -> str:
        secret = token(cluster, peer)
        ready.wait(30)
        return join_by_token(cluster, node, secret, peer)

    with ThreadPoolExecutor(2) as pool:
        answers = list(pool.map(join_when_ready, ("n3", "n4"), ("n1", "n2")))
    assert all("successfully added" in answer for answer in answers), answers
    cluster.settled(("n1", "n2", "n3", "n4"))
    assert "Total votes:      4" in cluster.run_ok("n4", "pvecm", "status")


@pytest.mark.timeout(400)
def test_a_node_that_loses_power_during_its_join_is_removed_again(make_lab: Callable[[Plan], Lab]) -> None:
    cluster = create_cluster(make_lab(Plan(2)))
    peer, link = address(cluster.lab, "n1", 0), ("--link0", address(cluster.lab, "n2", 0))
    # The node loses power when it is configured but not yet a member, so the peer loses quorum.
    secret = token(cluster)
    with cluster.following("n2", "pvecm", "add", peer, "--token", secret, *link) as join:
        join.until("stop pve-cluster service")
        cluster.lab.cut("n2")
    cluster.wait_for_no_quorum("n1")
    cluster.lab.power("n2")
    cluster.until("n2", "! test -e /etc/pve/corosync.conf && touch /etc/pve/x", 90)
    cluster.settled(("n1",))
    output = join_by_token(cluster, "n2", secret)
    assert "successfully added node 'n2' to cluster." in output, output
    cluster.settled(("n1", "n2"))
