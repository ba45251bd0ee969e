"""Tests orderly restarts of the daemons.

Tasks and their logs must survive a restart of pveproxy. No client may delay a daemon's shutdown.
"""

from __future__ import annotations

import json
import socket
import ssl
import time
from typing import TYPE_CHECKING

import pytest
from lab_cluster import address
from lab_login import log_in, send

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

STOP_LIMIT_S = 4.0
"""The time limit for stopping a daemon whose clients hang."""


def headers(cluster: Cluster) -> dict[str, str]:
    data = json.loads(log_in(cluster, "n1", cluster.lab.password)[2])["data"]
    return {
        "Authorization": f"PVEAuthCookie={data['ticket']}",
        "CSRFPreventionToken": data["CSRFPreventionToken"],
    }


def hanging_client(
    cluster: Cluster, node: str, path: str, auth_headers: dict[str, str], read: int
) -> ssl.SSLSocket:
    """Sends a request, reads the first bytes of the answer, and then stops reading."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    sock = cluster.lab.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.settimeout(20)
    sock.connect((address(cluster.lab, node, 0), 8006))
    tls_sock = context.wrap_socket(sock)
    lines = "".join(f"{name}: {value}\r\n" for name, value in auth_headers.items())
    tls_sock.sendall(f"GET {path} HTTP/1.1\r\nHost: x\r\n{lines}\r\n".encode())
    assert tls_sock.recv(read)
    return tls_sock


@pytest.mark.parametrize("unit", ["pveproxy", "pvedaemon"])
def test_a_client_that_hangs_does_not_hold_up_a_restart(
    cluster: Cluster, guest: GuestFactory, unit: str
) -> None:
    vmid, auth_headers = guest("n1", "--memory", "32"), headers(cluster)
    cluster.run_ok("n1", "qm", "start", str(vmid))
    path = f"/api2/json/nodes/n1/qemu/{vmid}/status/shutdown"  # waits a minute: the guest has no OS
    status, _, body = send(cluster, "n1", "POST", path, {"timeout": "60"}, **auth_headers)
    assert status == 200
    upid = json.loads(body)["data"]
    hanging = [
        hanging_client(cluster, "n1", "/api2/events", auth_headers, 10),
        hanging_client(cluster, "n1", f"/api2/events?task={upid}", auth_headers, 10),
        hanging_client(cluster, "n1", "/api2/openapi.json", auth_headers, 10),
        hanging_client(cluster, "n1", "/api2/html/", auth_headers, 10),
    ]
    try:
        start = time.monotonic()
        cluster.run_ok("n1", "systemctl", "stop", unit)
        took = time.monotonic() - start
        cluster.run_ok("n1", "systemctl", "start", unit)
        print(f"{unit}: stopped in {took:.1f} s")
        assert took < STOP_LIMIT_S
    finally:
        for client in hanging:
            client.close()
    cluster.settled()
    status = send(cluster, "n1", "GET", f"/api2/json/nodes/n1/tasks/{upid}/status", **auth_headers)[2]
    task = json.loads(status)["data"]
    if unit == "pveproxy":
        assert task["status"] == "running"
        assert send(cluster, "n1", "DELETE", f"/api2/json/nodes/n1/tasks/{upid}", **auth_headers)[0] == 200
        expected = "interrupted: stopped by root@pam"
    else:
        expected = "interrupted: stopped by the end of pvedaemon"
    task = json.loads(
        send(cluster, "n1", "GET", f"/api2/json/nodes/n1/tasks/{upid}/status", **auth_headers)[2]
    )["data"]
    assert (task["status"], task["exitstatus"]) == ("stopped", expected)
    assert cluster.status("n1", vmid) == "running"


def test_a_running_task_and_its_log_survive_pveproxy(cluster: Cluster, guest: GuestFactory) -> None:
    """Restart pveproxy during a task. The task must continue, and its log must be readable to the end."""
    vmid, auth_headers = guest("n2", "--memory", "32"), headers(cluster)
    cluster.run_ok("n2", "qm", "start", str(vmid))
    path = f"/api2/json/nodes/n2/qemu/{vmid}/status/shutdown"
    upid = json.loads(
        send(cluster, "n1", "POST", path, {"timeout": "8", "forceStop": "1"}, **auth_headers)[2]
    )["data"]
    for node in ("n1", "n2"):
        cluster.run_ok(node, "systemctl", "restart", "pveproxy")
        cluster.settled()
    status, _, stream = send(cluster, "n1", "GET", f"/api2/events?task={upid}", **auth_headers)
    assert status == 200 and '"OK"' in stream.rpartition("event: end")[2], stream
    assert cluster.status("n2", vmid) == "stopped"
