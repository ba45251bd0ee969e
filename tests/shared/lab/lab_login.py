"""Logs in to a lab node, and sends requests to it."""

from __future__ import annotations

import http.client
import ssl
import urllib.parse
from typing import TYPE_CHECKING

from lab_cluster import address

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
