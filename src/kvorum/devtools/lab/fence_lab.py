#!/usr/bin/python3
"""Implements a fence agent for machines of the lab, with the interface of Debian's fence-agents.

It reads ``key=value`` lines from standard input:

- ``action`` is off, on, reboot, status, monitor or metadata.
- ``plug`` is the machine's name. Without ``plug``, ``monitor`` only checks that the power switch answers.
- ``ip`` is the path of the socket of the lab's power switch.
- ``password`` is accepted and ignored.
"""

import socket
import sys

SOCKET = "/var/lib/lab-watchdog/power"
METADATA = """\
<?xml version="1.0" ?>
<resource-agent name="fence_lab" shortdesc="Fence agent for the lab">
<parameters>
<parameter name="plug" unique="0" required="1"><content type="string"/></parameter>
<parameter name="ip" unique="0" required="0"><content type="string"/></parameter>
</parameters>
<actions>
<action name="on"/><action name="off"/><action name="reboot"/>
<action name="status"/><action name="monitor"/><action name="metadata"/>
</actions>
</resource-agent>
"""


def ask(path: str, action: str, plug: str) -> str:
    """Send an action to the power switch, and return its answer: ``on``, ``off`` or an error message."""
    with socket.socket(socket.AF_UNIX) as switch:
        switch.connect(path)
        switch.sendall(f"{action} {plug}\n".encode())
        return switch.makefile().readline().strip()


def main() -> int:
    """Run the action given on standard input, and return the exit status."""
    options = dict(line.strip().partition("=")[::2] for line in sys.stdin if "=" in line)
    action, plug, path = options.get("action", "reboot"), options.get("plug", ""), options.get("ip", SOCKET)
    if action == "metadata":
        sys.stdout.write(METADATA)
        return 0
    if not plug and action != "monitor":
        sys.stderr.write("Failed: You have to enter plug number or machine identification\n")
        return 1
    steps = {"reboot": ("off", "on"), "monitor": ("status",)}.get(action, (action,))
    state = ""
    for step in steps:
        try:
            state = ask(path, step, plug)
        except OSError as error:
            sys.stderr.write(f"Failed: Unable to connect/login to fencing device: {error}\n")
            return 1
        if state and not plug:  # the action is ``monitor``, and even "no such machine" is an answer
            return 0
        if state not in ("on", "off") or (step != "status" and state != step):
            sys.stderr.write(f"Failed: {state}\n")
            return 1
    return 2 if action == "status" and state == "off" else 0


if __name__ == "__main__":
    sys.exit(main())
