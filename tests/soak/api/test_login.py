"""Tests that root can log in by PAM on any node's port 8006, and that one ticket is valid on all nodes."""

from __future__ import annotations

import json
import urllib.parse
from typing import TYPE_CHECKING

import pytest
from lab_cluster import NODES
from lab_login import log_in, send

if TYPE_CHECKING:
    from lab_cluster import Cluster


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
