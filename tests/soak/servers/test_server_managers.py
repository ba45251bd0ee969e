"""Runs the setup on one server under each network manager in turn, and reboots the server each time.

The router reserves the server's address for its MAC address, so the tests compare the DHCP client's id too.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator

import pytest
from lab_packages import download
from lab_servers import LIMIT_S, Server

from kvorum.devtools.lab.plan import Plan
from kvorum.devtools.lab.server.setup import CARD

pytestmark = pytest.mark.timeout(3600)
ROUTER, PREFIX, ROUTE = "198.18.10.254", "fd00:10::", "198.18.77.0/24"
FILES = {
    "ifupdown": (
        "/etc/network/interfaces",
        "auto lo\niface lo inet loopback\nallow-hotplug {card}\niface {card} inet dhcp\n"
        "\tup ip route replace {route} via {router} dev {card} onlink\n",
    ),
    # As from Debian's installer: the profile names no card.
    "NetworkManager": (
        "/etc/NetworkManager/system-connections/Wired connection 1",
        "[connection]\nid=Wired connection 1\nuuid=6f1c1a52-8a3e-4c57-9d0b-3f6f5a1e7c11\n"
        "type=802-3-ethernet\n[802-3-ethernet]\n[ipv4]\nmethod=auto\nroute1={route},{router}\n"
        "[ipv6]\nmethod=auto\nip6-privacy=2\naddr-gen-mode=stable-privacy\n",
    ),
    "networkd": (
        "/etc/systemd/network/00-lan.network",
        "[Match]\nName={card}*\n[Network]\nDHCP=yes\n[Route]\nDestination={route}\nGateway={router}\n",
    ),
    # As from cloud-init: the file finds the card by the MAC address that the bridge will have too.
    "netplan": (
        "/etc/netplan/50-cloud-init.yaml",
        "network:\n  version: 2\n  ethernets:\n    {card}:\n      match:\n        macaddress: '{mac}'\n"
        "      set-name: {card}\n      dhcp4: true\n      dhcp6: true\n"
        "      routes:\n      - to: {route}\n        via: {router}\n",
    ),
}
RESOLVED = "ln -sf /run/systemd/resolve/resolv.conf /etc/resolv.conf; systemctl enable --now systemd-resolved"
START = {
    "ifupdown": "ifup {card}",
    "NetworkManager": "chmod 600 /etc/NetworkManager/*-connections/*; systemctl enable --now NetworkManager",
    "networkd": RESOLVED + " systemd-networkd",
    "netplan": "chmod 600 /etc/netplan/*; " + RESOLVED + "; systemctl start systemd-networkd",
}
AFTER_INSTALLATION = """
systemctl mask pveproxy; systemctl reload dbus
echo net.ipv6.conf.default.accept_ra=0 >/etc/sysctl.d/routers.conf; sysctl -p /etc/sysctl.d/routers.conf
"""
"""Without pveproxy, each boot is shorter. The kernel must not race the managers for the router's prefix."""
UNCONFIGURE = """
ifdown {card} || true; ifdown vmbr0 || true
systemctl disable --now NetworkManager systemd-networkd.socket systemd-networkd systemd-resolved
ip link delete vmbr0 || true
ip link set {card} down; ip address flush {card}; ip link set {card} addrgenmode eui64
sysctl -q net.ipv6.conf.{card}.disable_ipv6=0
printf 'auto lo\niface lo inet loopback\n' >/etc/network/interfaces
rm -rf /etc/resolv.conf /etc/netplan/* /etc/NetworkManager/system-connections/* /run/NetworkManager
rm -rf /etc/systemd/network/* /etc/systemd/system/systemd-networkd-wait-online.service.d
rm -f /usr/sbin/resolvconf /run/systemd/netif/l*s/* /run/systemd/network/* /run/udev/rules.d/*netplan*
udevadm control --reload; udevadm trigger --settle /sys/class/net/{card}
"""
GUEST = f"""
ip netns add guest; trap 'ip link delete veth900i0; ip netns delete guest' EXIT
ip link add veth900i0 master vmbr0 up type veth peer name eth0 netns guest
ip -n guest address add 198.18.10.90/24 dev eth0; ip -n guest link set eth0 up
$1
timeout 60 sh -c 'until ip netns exec guest busybox ping -c1 -W1 {ROUTER}; do sleep 1; done' >/dev/null
"""
"""Connects a stand-in for a container, runs a command, and pings the router from the stand-in."""
RELOAD = {
    "ifupdown": "true",
    "NetworkManager": "systemctl restart NetworkManager",
    "networkd": "systemctl restart systemd-networkd",
    "netplan": "netplan apply",
}


def install_managers(server: Server) -> None:
    files = download(server.lab, server.name, "network-manager", "netplan.io", "systemd-resolved")
    server.skip_slow_triggers()
    server.shell(f"SYSTEMD_OFFLINE=1 dpkg --force-unsafe-io --install {' '.join(files)} >/dev/null")
    server.shell(AFTER_INSTALLATION)


def advertise_ipv6(server: Server) -> subprocess.Popen[bytes]:
    script = (
        # Without forwarding, the kernel tells neighbours that it is no router, and they drop their route.
        "sysctl -q net.ipv6.conf.sw0.disable_ipv6=0 net.ipv6.conf.sw0.forwarding=1\n"
        f"ip address replace {PREFIX}fe/64 dev sw0 nodad; ip address replace fe80::fe/64 dev sw0 nodad\n"
        "exec dnsmasq --keep-in-foreground --conf-file=/dev/null --pid-file= --user=root --port=0 "
        f"--interface=sw0 --leasefile-ro --enable-ra --dhcp-range={PREFIX}100,{PREFIX}ffff,slaac,64"
    )
    return server.lab.popen("switch", ["sh", "-ec", script])


@pytest.fixture(scope="module")
def server(make_module_lab) -> Iterator[Server]:
    server = Server(make_module_lab(Plan(0, servers=1)), "s1")
    install_managers(server)
    router = advertise_ipv6(server)
    yield server
    router.terminate()
    router.wait()


def network(server: Server, iface: str) -> dict[str, object]:
    """Waits until the interface has all its settings, and returns them."""
    addresses = f"ip -o address show {iface} scope global | grep -v temporary"
    server.until(
        f"[ $({addresses} | wc -l) -ge 3 ] && ip route show dev {iface} | grep -q {ROUTE} "
        f"&& grep -qs {ROUTER} /etc/resolv.conf && ip -6 route show dev {iface} | grep -q default"
    )
    script = f"ip -j route show dev {iface}; ip -j -6 route show default dev {iface}; {addresses}"
    routes, routes6, *rows = server.shell(script).splitlines()
    leases = (server.lab.places.state / "dhcp.leases").read_text().splitlines()
    return {
        "addresses": {row.split()[3] for row in rows},
        "routes": {
            (route["dst"], route.get("gateway")) for route in json.loads(routes) + json.loads(routes6)
        },
        "DHCP": [line.split()[-1] for line in leases if server.mac in line],
    }


def configure(server: Server, manager: str) -> None:
    path, text = FILES[manager]
    server.shell(UNCONFIGURE.format(card=CARD))
    text = text.format(card=CARD, mac=server.mac, route=ROUTE, router=ROUTER)
    server.run("install", "-Dm644", "/dev/stdin", path, input=text)
    server.shell(f"({START[manager].format(card=CARD)}) >/tmp/start.log 2>&1")  # DHCP clients keep pipes open


def assert_rolled_back(server: Server) -> None:
    """Creates a bridge that can't send."""
    rule = "table bridge mute { chain out { type filter hook output priority 0; policy drop; }; }"
    server.run("nft", rule)
    argv = ["pvenode", "network", "bridge", "--revert-after", "10"]
    result = server.lab.exec(server.name, argv, timeout_s=LIMIT_S, check=False)
    print(output := result.stdout + result.stderr)
    server.run("nft", "delete table bridge mute")
    assert result.returncode != 0 and "; the old configuration was restored" in output
    assert server.run("find", "/sys/class/net", "/etc", "-xdev", "-name", "*vmbr0*") == ""


@pytest.mark.parametrize("manager", ["netplan", "NetworkManager", "ifupdown", "networkd"])
def test_the_setup_keeps_the_network_also_through_a_reboot(server: Server, manager: str) -> None:
    configure(server, manager)
    before = network(server, CARD)
    if manager != "ifupdown":  # test_server_network.py has its rollback
        assert_rolled_back(server)
        assert network(server, CARD) == before
    assert "The server is set up" in server.run("pvenode", "setup", "--answers", "-", input="bridge = true")
    assert network(server, "vmbr0") == before
    server.run("sh", "-ec", GUEST, "sh", RELOAD[manager])
    server.lab.reboot(server.name)
    assert network(server, "vmbr0") == before
    assert server.answers() and server.run("ip", "-o", "address", "show", CARD, "scope", "global") == ""
    assert server.run("systemctl", "--failed", "--plain", "--no-legend") == ""
    assert "nothing was changed" in server.run("pvenode", "network", "bridge")
