"""``qm wait``: waits for the end of a guest's process, without polling."""

from __future__ import annotations

import os
import select

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CommandFailure, UsageFailure
from kvorum.cli.main import local_node
from kvorum.core.paths import node_paths


def until_stopped(vmid: str, timeout: str = "") -> str:
    """Wait until the guest is no longer running on this node.

    Raises ``CommandFailure`` if the guest is still running after ``timeout`` seconds, and ``CallRefused`` if
    it does not exist.
    """
    for name, value in (("vmid", vmid), ("timeout", timeout or "0")):
        if not value.isdigit():
            raise UsageFailure(f"400 Parameter verification failed.\n{name}: '{value}' is not a whole number")
    client = Client(node_paths().daemon_socket)
    status = client.call("GET", f"/nodes/{quote(local_node())}/qemu/{vmid}/status/current")
    pid = status.get("pid") if isinstance(status, dict) else None
    if not isinstance(pid, int) or pid <= 0:
        return ""
    try:
        process = os.pidfd_open(pid)
    except ProcessLookupError:
        return ""
    try:
        poll = select.poll()
        poll.register(process, select.POLLIN)
        if not poll.poll(int(timeout) * 1000 if timeout else None):
            raise CommandFailure(f"VM {vmid} is still running after {timeout} s")
    finally:
        os.close(process)
    return ""
