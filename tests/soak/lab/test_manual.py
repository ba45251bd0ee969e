"""Runs the manual's commands on real nodes, page by page.

A command runs only if its prompt names a node, as in ``n1# qm list``. Like a reader, the test starts with
three fresh nodes. Each command must print the output that the page shows, where ``…`` matches anything.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest
from lab_cluster import Cluster
from manual import PAGES, ROOT, TRANSLATED, Shown, commands, missing_line

from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab

ORDER = (
    "install",
    "cluster",
    "remove-node",
    "quorum",
    "guests",
    "storage",
    "network",
    "networks",
    "users",
    "replication",
    "backup",
    "ha",
    "troubleshooting",
)
"""The pages in order; each builds on the previous ones."""

_ADDRESSES = {"192.0.2.": "198.18.10.", "198.51.100.": "198.18.11."}
"""Maps the manual's example networks (RFC 5737) to the lab's networks."""
_PREPARED = {
    "install": """
mkdir -p /root/.ssh /mnt/data /mnt/nas /var/lib/vz/template/iso
truncate -s 1M /var/lib/vz/template/iso/debian.iso
qemu-img create -q -f qcow2 /root/debian-13.qcow2 1G
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/key
mv /root/.ssh/key.pub /root/.ssh/authorized_keys
""",
    "replication": "qm create 100 --memory 64 --scsi0 local:1,format=qcow2",
    "backup": """
mount --bind /mnt/nas /mnt/nas
pvesm add dir nas --path /mnt/nas
qm create 104 --memory 64 --scsi0 local:1
""",
    "ha": """
pvesm add dir shared --path /mnt/shared --shared 1
node=$(pvesh get /cluster/resources --type vm --output-format json | python3 -c '
import json, sys
print(*(row["node"] for row in json.load(sys.stdin) if row["vmid"] == 100))')
if [ "$node" ]; then
    pvesh create "/nodes/$node/qemu/100/status/stop"
    pvesh delete "/nodes/$node/qemu/100" --purge 1
fi
qm create 100 --memory 64 --scsi0 shared:1
""",
}
"""A script for each page that needs more than the previous pages have set up. It runs on n1 first."""

_DAEMON_IS_NEW = (
    "test $(systemctl show -P ActiveEnterTimestamp --timestamp=unix pvedaemon | tr -d @) "
    "-gt $(stat -c %Y /etc/hostname)"
)

# Runs a command at a terminal and answers its questions as a reader does: yes, and root's password.
_AT_A_TERMINAL = """
import os, pty, sys
password, command = sys.argv[1:]
output = b""
def read(terminal):
    global output
    data = os.read(terminal, 4096)
    output += data
    for question, answer in ((b"(yes/no)? ", b"yes"), (b"password for 'n1': ", password.encode())):
        if output.endswith(question):
            os.write(terminal, answer + b"\\n")
            output = b""
    return data
sys.exit(os.waitstatus_to_exitcode(pty.spawn(["bash", "-c", command], read)))
"""


@pytest.fixture(scope="module")
def nodes(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    """Three nodes that are in no cluster yet."""
    return Cluster(make_module_lab(Plan(3)))


def test_each_page_with_commands_to_run_is_run() -> None:
    pages = {page for page in {*PAGES} - {*TRANSLATED} if any(example.node for example in commands(page))}
    with_own_tests = ("tutorial", "lost-cluster", "admin-recipes")
    assert pages == {ROOT / f"docs/{name}.md" for name in (*ORDER, *with_own_tests)}


@pytest.mark.parametrize("name", ORDER)
def test_a_pages_commands_work_as_written(nodes: Cluster, name: str) -> None:
    nodes.run_ok("n1", "sh", "-ec", _PREPARED.get(name, ""))
    for example in commands(ROOT / f"docs/{name}.md"):
        if example.node:
            _run(nodes, example)


def _run(nodes: Cluster, example: Shown) -> None:
    command = example.text
    for written, real in _ADDRESSES.items():
        command = command.replace(written, real)
    machine = example.node
    if machine == "n4":  # the manual renames n3, whose daemon restarts a moment later
        machine = "n3"
        nodes.until(machine, _DAEMON_IS_NEW)
    nodes.until(
        machine, "pvesh get /version >/dev/null 2>&1"
    )  # a reader types more slowly than a daemon starts
    argv = ("python3", "-c", _AT_A_TERMINAL, nodes.lab.password, command)
    result = nodes.run(machine, *argv)
    assert result.returncode == 0, f"{example}\n{result.stdout}{result.stderr}"
    assert missing_line(example.output, result.stdout.splitlines()) == "", f"{example}\n{result.stdout}"
