"""Tests that root can log in by PAM on any node's port 8006, and that one ticket is valid on all nodes."""

from __future__ import annotations

import http.client
import json
import ssl
import urllib.parse
from typing import TYPE_CHECKING

import pytest
from lab_cluster import NODES, address

if TYPE_CHECKING:
    from lab_cluster import Cluster


def send(
    cluster: Cluster,
    node: str,
    verb: str,
    path: str,
    body: dict[str, str] | bytes | None = None,
    **headers: str,
) -> tuple[int, str, str]:
    """Sends one request from outside the nodes, and returns status, reason and body. Bytes are sent as is."""
    context = ssl.create_default_context(cadata=cluster.run_ok("n1", "cat", "/etc/pve/pve-root-ca.pem"))
    connection = http.client.HTTPSConnection(node, 8006, timeout=20, context=context)
    sock = cluster.lab.socket()
    sock.settimeout(20)
    sock.connect((address(cluster.lab, node, 0), 8006))
    connection.sock = context.wrap_socket(sock, server_hostname=node)
    try:
        form = urllib.parse.urlencode(body) if isinstance(body, dict) else body
        kind = {"Content-Type": "application/x-www-form-urlencoded"} if body else {}
        connection.request(verb, path, form, {**kind, **headers})
        response = connection.getresponse()
        return response.status, response.reason, response.read().decode()
    finally:
        connection.close()


def log_in(cluster: Cluster, node: str, password: str) -> tuple[int, str, str]:
    """Logs in as root, as the page does."""
    return send(
        cluster, node, "POST", "/api2/json/access/ticket", {"username": "root@pam", "password": password}
    )


@pytest.mark.parametrize("node", NODES)
def test_one_ticket_is_valid_on_every_node(cluster: Cluster, node: str) -> None:
    status, _, body = log_in(cluster, node, cluster.lab.password)
    assert status == 200
    data = json.loads(body)["data"]
    assert data["username"] == "root@pam"
    cookie = f"PVEAuthCookie={urllib.parse.quote(data['ticket'], safe='')}"
    for other in NODES:
        for target in NODES:  # ask `other` for the status of `about`
            path = f"/api2/json/nodes/{target}/status"
            status, reason, body = send(cluster, other, "GET", path, Cookie=cookie)
            assert status == 200, (other, target, reason)
            assert json.loads(body)["data"]["uptime"] > 0
        assert send(cluster, other, "GET", "/")[0] == 200
        writing = send(
            cluster, other, "POST", f"/api2/json/nodes/{node}/qemu", {"vmid": "8999"}, Cookie=cookie
        )
        assert writing[0] == 401, "a change without the CSRF token"


@pytest.mark.parametrize("node", ["n1", "n3"])
def test_a_wrong_password_gives_only_a_generic_error(cluster: Cluster, node: str) -> None:
    status, reason, body = log_in(cluster, node, "wrong")
    assert (status, reason) == (401, "authentication failure")
    assert "ticket" not in body
    forged = send(cluster, node, "GET", "/api2/json/nodes", Cookie="PVEAuthCookie=PVE:root@pam:00::x")
    assert forged[0] == 401
    assert log_in(cluster, node, cluster.lab.password)[0] == 200
