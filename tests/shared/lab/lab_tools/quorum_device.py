"""Sets up a QDevice for a lab's cluster, as a user would.

The qnetd server runs on a machine without Kvorum.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.devtools.lab.client import Lab

_INSTALL = "dpkg -s {0} >/dev/null 2>&1 || {{ apt-get update && apt-get install -y {0}; }} >/dev/null"
_ROOT_LOGIN = (
    "grep -q '^PermitRootLogin yes' /etc/ssh/sshd_config || "
    "{ echo PermitRootLogin yes >> /etc/ssh/sshd_config && systemctl restart ssh; }"
)


def add_quorum_device(lab: Lab, nodes: Sequence[str], machine: str = "p1") -> None:
    """Set up a QDevice unless the cluster has one, and wait for its vote. Raises ``LabError``."""

    def run(host: str, *argv: str, input: str | None = None) -> str:
        return lab.exec(host, list(argv), timeout_s=180.0, check=True, input=input).stdout

    if "Qdevice" not in run(nodes[0], "pvecm", "status"):
        run(machine, "sh", "-c", _INSTALL.format("corosync-qnetd"))
        run(machine, "sh", "-c", _ROOT_LOGIN)
        for node in nodes:
            run(node, "sh", "-c", _INSTALL.format("corosync-qdevice"))
        key = run(machine, "ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub").split()[1]
        machines = lab.status()["machines"]
        assert isinstance(machines, list)
        address = next(entry["addresses"][0] for entry in machines if entry["name"] == machine)
        setup = ("pvecm", "qdevice", "setup", address, "--hostkey", key)
        run(nodes[0], *setup, input=f"{lab.password}\n")
    for node in nodes:
        wait_for_vote = "until pvecm status | grep -q '^0x.*A,V,NMW.*(local)'; do sleep 0.1; done"
        run(node, "timeout", "60", "sh", "-c", wait_for_vote)
