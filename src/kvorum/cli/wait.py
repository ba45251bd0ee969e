"""``qm wait``: waits for the end of a guest's process. Only a guest on another node is polled."""

from __future__ import annotations

import os
import select
import time

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CommandFailure, UsageFailure
from kvorum.cli.main import local_node
from kvorum.core import linux
from kvorum.core.paths import node_paths

_POLL_S = 0.5


def until_stopped(node: str, vmid: str, timeout: str = "") -> str:
    """Wait until the guest is no longer running on ``node``.

    Raises ``CommandFailure`` if the guest is still running after ``timeout`` seconds, and ``CallRefused`` if
    it does not exist.
    """
    for name, value in (("vmid", vmid), ("timeout", timeout or "0")):
        if not value.isdigit():
            raise UsageFailure(f"400 Parameter verification failed.\n{name}: '{value}' is not a whole number")
    client = Client(node_paths().daemon_socket)
    path = f"/nodes/{quote(node)}/qemu"
    status = client.call("GET", f"{path}/{vmid}/status/current")
    pid = status.get("pid") if isinstance(status, dict) else None
    if not isinstance(pid, int) or pid <= 0:
        return ""
    timeout_s = int(timeout) if timeout else None
    if not (
        _ends_here(pid, timeout_s) if node == local_node() else _ends_there(client, path, pid, timeout_s)
    ):
        raise CommandFailure(f"VM {vmid} is still running after {timeout} s")
    return ""


def _ends_there(client: Client, path: str, pid: int, timeout_s: int | None) -> bool:
    """Asks for the node's list, which also answers after the VM has migrated or was destroyed."""
    begin = time.monotonic()
    while isinstance(rows := client.call("GET", path), list) and any(row.get("pid") == pid for row in rows):
        if timeout_s is not None and time.monotonic() - begin >= timeout_s:
            return False
        time.sleep(_POLL_S)
    return True


def _ends_here(pid: int, timeout_s: int | None) -> bool:
    try:
        process = linux.pidfd_open(pid)
    except ProcessLookupError:
        return True
    try:
        poll = select.poll()
        poll.register(process, select.POLLIN)
        return bool(poll.poll(None if timeout_s is None else timeout_s * 1000))
    finally:
        os.close(process)
