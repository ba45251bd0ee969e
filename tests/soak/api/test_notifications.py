"""Tests that the nodes send each notification to a webhook exactly once."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Iterator

import pytest
from lab_cluster import Cluster, GuestFactory, address

PORT = 9099
DELIVERY_S = 60.0
"""The time limit for a notification to arrive. The nodes check their storages only every 30 s."""
_SERVER = """
import http.server, pathlib, sys
class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/run/told", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(204)
        self.end_headers()
pathlib.Path("/run/told").touch()
http.server.HTTPServer(("", int(sys.argv[1])), Hook).serve_forever()
"""
_BODY = '{"type": {{json fields.type}}, "severity": {{json severity}}, "title": {{json title}}}'


@pytest.fixture
def target(cluster: Cluster) -> Iterator[str]:
    """A webhook that all notifications go to, on a server that n1 runs."""
    run_ok = cluster.run_ok
    run_ok("n1", "systemd-run", "--unit=hook", "python3", "-c", _SERVER, str(PORT))
    url = f"http://{address(cluster.lab, 'n1', 0)}:{PORT}/"
    body = base64.b64encode(_BODY.encode()).decode()
    words = ("--name", "hook", "--method", "post", "--url", url, "--body", body)
    run_ok("n1", "pvesh", "create", "/cluster/notifications/endpoints/webhook", *words)
    run_ok("n1", "pvesh", "create", "/cluster/notifications/matchers", "--name", "all", "--target", "hook")
    yield "hook"
    run_ok("n1", "pvesh", "delete", "/cluster/notifications/matchers/all")
    run_ok("n1", "pvesh", "delete", "/cluster/notifications/endpoints/webhook/hook")
    run_ok("n1", "systemctl", "stop", "hook")


def wait_for_notifications(cluster: Cluster, kind: str) -> list[dict[str, str]]:
    """Waits for at least one notification of this type, and returns all of them."""
    deadline = time.monotonic() + DELIVERY_S
    while True:
        lines = cluster.run_ok("n1", "cat", "/run/told").splitlines()
        if matching := [
            notification for notification in map(json.loads, lines) if notification["type"] == kind
        ]:
            return matching
        assert time.monotonic() < deadline, lines
        time.sleep(0.5)


def test_a_full_storage_and_a_backup_each_send_one_notification(
    cluster: Cluster, guest: GuestFactory, target: str
) -> None:
    run_ok = cluster.run_ok
    run_ok("n2", "mkdir", "/mnt/small")
    run_ok("n2", "mount", "-t", "tmpfs", "-o", "size=10m", "tmpfs", "/mnt/small")
    run_ok("n2", "dd", "if=/dev/zero", "of=/mnt/small/much", "bs=1M", "count=9", "conv=fsync")
    run_ok(
        "n1", "pvesm", "add", "dir", "small", "--path", "/mnt/small", "--nodes", "n2", "--is_mountpoint", "1"
    )
    try:
        run_ok("n3", "pvecm", "notifications", "test", target)
        assert len(wait_for_notifications(cluster, "test")) == 1
        vmid = guest("n3", "--memory", "32", "--scsi0", "local:0.01")
        run_ok("n3", "vzdump", str(vmid), "--dumpdir", "/tmp", "--mode", "stop")
        (backup,) = wait_for_notifications(cluster, "vzdump")
        assert backup["severity"] == "info"
        (full,) = wait_for_notifications(cluster, "storage-full")
        assert full["severity"] == "warning"
        assert "small" in full["title"]
    finally:
        run_ok("n1", "pvesm", "remove", "small")
        run_ok("n2", "umount", "/mnt/small")
        run_ok("n2", "rmdir", "/mnt/small")
