"""Tests the package on a whole Debian server: it gets its bridge, and runs a guest under KVM."""

from __future__ import annotations

import pytest
from lab_servers import Server

from kvorum.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)


def test_a_server_gets_its_bridge_and_runs_a_guest_under_kvm(make_lab):
    server = Server(make_lab(Plan(0, servers=1)), "s1")
    assert server.run("systemctl", "--failed", "--plain", "--no-legend") == ""
    assert "iTCO_wdt" in server.shell("cat /sys/class/watchdog/*/identity")
    before = server.problems()
    assert "no-bridge" in before and not any("kvm" in code for code in before)

    server.run("pvenode", "network", "bridge")
    assert f" {server.address}/24 " in server.run("ip", "-brief", "address", "show", "vmbr0")
    assert server.run("cat", "/sys/class/net/vmbr0/address").strip() == server.mac
    assert server.answers()
    assert "no-bridge" not in server.problems()

    server.add_guest_files()
    guest = server.create_guest(100)
    assert "emulat" not in server.run("qm", "start", "100")
    assert server.uses_kvm(100)
    first = guest.report()
    guest.report(lambda report: report["count"] > first["count"])
