"""Tests that the nodes send each notification to a webhook exactly once."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Iterator

import pytest
from lab_cluster import Cluster, Maker, address

PORT = 9099
TOLD_S = 60.0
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
    say = cluster.say
    say("n1", "systemd-run", "--unit=hook", "python3", "-c", _SERVER, str(PORT))
    url = f"http://{address(cluster.lab, 'n1', 0)}:{PORT}/"
    body = base64.b64encode(_BODY.encode()).decode()
    words = ("--name", "hook", "--method", "post", "--url", url, "--body", body)
    say("n1", "pvesh", "create", "/cluster/notifications/endpoints/webhook", *words)
    say("n1", "pvesh", "create", "/cluster/notifications/matchers", "--name", "all", "--target", "hook")
    yield "hook"
    say("n1", "pvesh", "delete", "/cluster/notifications/matchers/all")
    say("n1", "pvesh", "delete", "/cluster/notifications/endpoints/webhook/hook")
    say("n1", "systemctl", "stop", "hook")


def told(cluster: Cluster, kind: str) -> list[dict[str, str]]:
    """Waits for at least one notification of this type, and returns all of them."""
    deadline = time.monotonic() + TOLD_S
    while True:
        lines = cluster.say("n1", "cat", "/run/told").splitlines()
        if found := [each for each in map(json.loads, lines) if each["type"] == kind]:
            return found
        assert time.monotonic() < deadline, lines
        time.sleep(0.5)


def test_a_full_storage_and_a_backup_each_send_one_notification(
    cluster: Cluster, guest: Maker, target: str
) -> None:
    say = cluster.say
    say("n2", "mkdir", "/mnt/small")
    say("n2", "mount", "-t", "tmpfs", "-o", "size=10m", "tmpfs", "/mnt/small")
    say("n2", "dd", "if=/dev/zero", "of=/mnt/small/much", "bs=1M", "count=9", "conv=fsync")
    say("n1", "pvesm", "add", "dir", "small", "--path", "/mnt/small", "--nodes", "n2", "--is_mountpoint", "1")
    try:
        say("n3", "pvecm", "notifications", "test", target)
        assert len(told(cluster, "test")) == 1
        vmid = guest("n3", "--memory", "32", "--scsi0", "local:0.01")
        say("n3", "vzdump", str(vmid), "--dumpdir", "/tmp", "--mode", "stop")
        (backup,) = told(cluster, "vzdump")
        assert backup["severity"] == "info"
        (full,) = told(cluster, "storage-full")
        assert full["severity"] == "warning"
        assert "small" in full["title"]
    finally:
        say("n1", "pvesm", "remove", "small")
        say("n2", "umount", "/mnt/small")
        say("n2", "rmdir", "/mnt/small")
