"""Runs self-tests on lab nodes. After each, no node may have a trace of the test VMs."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from lab_cluster import Cluster
from lab_power import is_up

_ID = "99999[0-9][0-9][0-9][0-9]"
_TRACES = f"""
pgrep -af '{_ID}'
find /etc/pve /run /srv /var/lib/vz /var/lib/kvorum /var/lib/pve-cluster /mnt/shared -name '*{_ID}*'
grep -rlw '{_ID}' /etc/pve/* --exclude=failures.jsonl --exclude=selftest-report.json
"""
_HOLD = "/mnt/shared/firmware"
_FIRMWARE = f"""[Unit]
Before=corosync.service pve-cluster.service pve-ha-lrm.service
[Service]
Type=oneshot
ExecStart=sh -c 'while test -e {_HOLD}; do sleep 0.2; done'
[Install]
WantedBy=multi-user.target
"""


class Rows(list[dict[str, Any]]):
    def of(self, check: str) -> list[dict[str, Any]]:
        return [row for row in self if row["check"] == check]

    def faults(self) -> set[tuple[str, str, str]]:
        """KVM is left out, because the lab's host may lack it."""
        failed = (row for row in self if row["result"] == "failed" and row["check"] != "kvm")
        return {(row["check"], row["node"], row["code"]) for row in failed}

    def untested(self) -> set[str]:
        return {row["check"] for row in self if row["result"] == "not-tested"}


@dataclass
class Site:
    """The first node runs the self-tests, and the last one has the faults."""

    cluster: Cluster
    nodes: Sequence[str]

    @property
    def last(self) -> str:
        return self.nodes[-1]

    def with_ha(self) -> Site:
        for node in self.nodes:
            self.cluster.run_ok(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
        return self

    def shell(self, script: str) -> str:
        return self.cluster.run_ok(self.last, "sh", "-ec", script)

    def test(self, *options: str) -> Rows:
        if options:
            self.wait_for_ha()
        done = self.cluster.run(self.nodes[0], "pvecm", "selftest", *options, timeout_s=800)
        print(done.stdout, done.stderr)
        assert "not tested" in done.stdout and bool(done.returncode) == ("FAILED" in done.stdout)
        return self.rows()

    def drill(self) -> Rows:
        """A lab node would be back before the takeover. So its boot waits, as a server's firmware does."""
        self.cluster.run_ok(self.last, "tee", "/etc/systemd/system/firmware.service", _HOLD, input=_FIRMWARE)
        self.shell("systemctl enable -q firmware")
        self.wait_for_ha()
        options = ("--drill", self.last, "--confirm", self.last)
        with self.cluster.following(self.nodes[0], "pvecm", "selftest", *options) as command:
            try:
                command.until("Waiting for")
            finally:
                self.cluster.run_ok(self.nodes[0], "rm", _HOLD)
            command.end()
        print(command.text)
        return self.rows()

    def pull_plug(self, before_cut: Callable[[], None] = lambda: None) -> Rows:
        self.wait_for_ha()
        options = ("--pull-plug", self.last, "--confirm", self.last)
        with self.cluster.following(self.nodes[0], "pvecm", "selftest", *options) as command:
            command.until("Cut the power")
            before_cut()
            self.cluster.lab.cut(self.last)
            command.until("on again")
            self.cluster.lab.power(self.last)
            command.end()
        print(command.text)
        return self.rows()

    def wait_for_ha(self) -> None:
        plan = f"pvesh get /kvorum/cluster/selftest/plan --drill {self.last} --output-format json"
        self.cluster.until(self.nodes[0], f"{plan} | grep -q 'obstacles.: *\\[\\]'", 90)

    def rows(self) -> Rows:
        """Waits for the clean-up, and returns the report."""
        self.cluster.until_gone(self.nodes[0], "/etc/pve/selftest/*", timeout_s=300)
        deadline = time.monotonic() + 120
        while not is_up(self.cluster, self.last) and time.monotonic() < deadline:
            time.sleep(0.2)
        for node in self.nodes:
            # Replication closes its idle connections 20 s after a run.
            while traces := self.cluster.run(node, "sh", "-c", _TRACES).stdout:
                assert time.monotonic() < deadline, f"{node}: {traces}"
                time.sleep(2)
        self.cluster.until(self.nodes[0], f"! pvenode problems | grep '{_ID}'", 90)
        report: Any = self.cluster.get(self.nodes[0], "/kvorum/cluster/selftest")
        return Rows(report["rows"])
