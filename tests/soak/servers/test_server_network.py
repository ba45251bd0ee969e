"""Tests network changes on a whole Debian server with a static address, under ifupdown and ifupdown2.

The tests share one server and depend on their order, because each boot takes minutes.
"""

from __future__ import annotations

import pytest
from lab_servers import LIMIT_S, Guest, Server

from kvorum.devtools.lab.plan import Plan
from kvorum.devtools.lab.server.setup import CARD

pytestmark = pytest.mark.timeout(3600)
FILE = "/etc/network/interfaces"
NETWORK = "/nodes/localhost/network"
WRONG_NETWORK = ("--cidr", "198.18.99.101/24", "--gateway", "198.18.99.254")
VMID = 100
LATE_CARD = """
[Unit]
DefaultDependencies=no
[Service]
ExecStart=sh -c "sleep 40; modprobe virtio_net"
[Install]
WantedBy=sysinit.target
"""
"""A unit that loads the card's driver. If udev loaded it slowly instead, ifupdown would wait for udev."""


@pytest.fixture(scope="module")
def server(make_module_lab) -> Server:
    return Server(make_module_lab(Plan(0, servers=1, static=True)), "s1")


def assert_connected(server: Server, iface: str) -> None:
    assert f" {server.address}/24 " in server.run("ip", "-brief", "address", "show", iface)
    assert f" dev {iface} " in server.run("ip", "route", "show", "default")
    assert server.run("cat", f"/sys/class/net/{iface}/address").strip() == server.mac
    assert server.answers()


def assert_rolled_back(server: Server, iface: str) -> None:
    """Applies the pending change, which must fail. Then discards it."""
    before = server.run("cat", FILE)
    argv = ["pvesh", "set", NETWORK, "--revert-after", "10"]
    result = server.lab.exec(server.name, argv, timeout_s=LIMIT_S, check=False)
    print(output := result.stdout + result.stderr)
    server.run("pvesh", "delete", NETWORK)
    assert result.returncode != 0
    assert "no answer from the default gateway; the old configuration was restored" in output
    assert server.run("cat", FILE) == before
    assert_connected(server, iface)


def assert_guest_keeps_its_network(server: Server, mtu: int) -> None:
    """Changes the bridge under the running guest, first correctly and then wrongly."""
    bridge = ("pvesh", "set", f"{NETWORK}/vmbr0", "--type", "bridge")
    server.run(*bridge, "--mtu", str(mtu))
    server.run("pvesh", "set", NETWORK)
    assert server.run("cat", "/sys/class/net/vmbr0/mtu").strip() == str(mtu)
    assert server.run("ls", "/sys/class/net/vmbr0/brif").split() == [CARD, f"tap{VMID}i0"]
    Guest(server.lab, VMID).report()
    server.run(*bridge, *WRONG_NETWORK)
    assert_rolled_back(server, "vmbr0")
    Guest(server.lab, VMID).report()


def test_a_first_bridge_in_a_wrong_network_is_rolled_back(server):
    server.run("pvesh", "set", f"{NETWORK}/{CARD}", "--type", "eth", "--delete", "cidr,gateway")
    bridge = ("--iface", "vmbr0", "--type", "bridge", "--autostart", "1", "--bridge_ports", CARD)
    server.run("pvesh", "create", NETWORK, *bridge, *WRONG_NETWORK)
    assert_rolled_back(server, CARD)
    assert "vmbr0" not in server.run("ls", "/sys/class/net").split()


def test_the_bridge_takes_over_the_static_address(server):
    server.run("pvenode", "network", "bridge")
    assert_connected(server, "vmbr0")
    assert server.run("ip", "-4", "address", "show", CARD) == ""
    assert "nothing was changed" in server.run("pvenode", "network", "bridge")


def test_a_guest_stays_on_a_bridge_that_ifupdown_changes(server):
    server.add_guest_files()
    guest = server.create_guest(VMID, "--onboot", "1")
    server.run("qm", "start", str(VMID))
    guest.report()
    assert_guest_keeps_its_network(server, mtu=1400)


def test_the_boot_with_ifupdown_waits_for_a_late_card(server):
    server.run("qm", "stop", str(VMID))
    server.run("tee", "/etc/modprobe.d/late-card.conf", input="blacklist virtio_net\n")
    server.run("tee", "/etc/systemd/system/late-card.service", input=LATE_CARD)
    server.run("systemctl", "enable", "late-card")
    server.lab.reboot(server.name)
    server.until(f"qm status {VMID} | grep -q running", timeout_s=300)
    journal = server.shell("journalctl -b -o cat | grep -E '^Waiting for a max|^virtio_net .*renamed'")
    server.shell("rm /etc/modprobe.d/late-card.conf; systemctl disable late-card")
    assert journal.index("Waiting for a max") < journal.index(f"{CARD}: renamed")
    assert_connected(server, "vmbr0")
    Guest(server.lab, VMID).report()
    assert server.run("systemctl", "--failed", "--plain", "--no-legend") == ""


def test_the_boot_with_ifupdown2_waits_for_a_slow_bridge(server):
    server.run("qm", "stop", str(VMID))
    server.shell(
        "apt-get -q update\n"
        "DEBIAN_FRONTEND=noninteractive apt-get -qy install ifupdown2\n"
        f"sed -i '/^iface vmbr0 inet /a pre-up sleep 75' {FILE}"
    )
    server.lab.reboot(server.name)
    server.until(f"qm status {VMID} | grep -q running", timeout_s=300)
    assert_connected(server, "vmbr0")
    Guest(server.lab, VMID).report()
    assert server.run("systemctl", "--failed", "--plain", "--no-legend") == ""
    assert "ordering cycle" not in server.shell("journalctl -b _PID=1 | grep -i cycle || true")


def test_a_guest_stays_on_a_bridge_that_ifupdown2_changes(server):
    server.run("sed", "-i", "/pre-up sleep/d", FILE)
    assert_guest_keeps_its_network(server, mtu=1500)
