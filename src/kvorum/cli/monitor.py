"""``qm monitor``: sends one command, or each line of standard input, to QEMU's human monitor."""

from __future__ import annotations

import sys

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CallRefused, UsageFailure
from kvorum.core.paths import node_paths

_LEAVE = frozenset(("quit", "q", "exit"))
"""The commands that end ``qm monitor``. They are not sent to QEMU, where ``quit`` would stop the guest."""


def talk(node: str, vmid: str, command: str = "") -> str:
    """Run a command in QEMU's human monitor, and return its output.

    Without ``command``, run each line of standard input and print the answers, until EOF or ``quit``. Raises
    ``CallRefused`` if the guest is not running, or if the API refuses ``command``.
    """
    if not vmid.isdigit():
        raise UsageFailure(f"400 Parameter verification failed.\nvmid: '{vmid}' is not a whole number")
    client = Client(node_paths().daemon_socket)
    path = f"/nodes/{quote(node)}/qemu/{vmid}"
    if command:
        return str(client.call("POST", f"{path}/monitor", {"command": command}))
    prompt = ""
    if sys.stdin.isatty():
        import readline  # noqa: F401  # gives input() a history

        client.call("POST", f"{path}/monitor", {"command": "info name"})
        prompt = "qm> "
        print(f"Entering QEMU Monitor for VM {vmid} - type 'help' for help, and 'quit' to leave")
    while True:
        try:
            line = input(prompt).strip()
        except EOFError:
            return ""
        if line in _LEAVE:
            return ""
        if not line:
            continue
        try:
            answer = str(client.call("POST", f"{path}/monitor", {"command": line}))
        except CallRefused as refusal:
            if not prompt:
                raise
            answer = f"{refusal}\n"
        print(answer, end="" if answer.endswith("\n") or not answer else "\n", flush=True)
