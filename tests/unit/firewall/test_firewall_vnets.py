"""Tests what the firewall knows about the guests' networks."""

from __future__ import annotations

import json
from ipaddress import ip_address
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.firewall import dhcp, needs, stored, vnets
from kvorum.firewall.chains import node_chains
from kvorum.firewall.kernel import Kernel
from kvorum.firewall.last_good import Chooser, Texts
from kvorum.firewall.loader import Loader
from kvorum.firewall.model import ICMP, TCP, UDP, Direction
from kvorum.firewall.steps import Packet
from kvorum.guests.config import Nic
from kvorum.guests.vm_config import VmConfig
from kvorum.network.links.tap import tap_port
from kvorum.network.vnets import config, ipam, model

IN, OUT = Direction.IN, Direction.OUT
ON = "[OPTIONS]\nenable: 1\n"
DROP_ALL = f"{ON}policy_out: DROP\n[IPSET blacklist]\n0.0.0.0/0\n[RULES]\nIN DROP\nOUT DROP\n"
MAC = "BC:24:11:00:00:01"
CARD = f"virtio={MAC},bridge=lab,firewall=1"
ENTRIES = config.read(
    {
        "sdn/zones.cfg": "vxlan: lab\n\tkvorum-private 1\n\nvxlan: vx\n\tpeers 198.51.100.7\n"
        "\tvxlan-port 4790\n\nsimple: nat\n\tdhcp dnsmasq\n",
        "sdn/vnets.cfg": "vnet: lab\n\tzone lab\n\ttag 1\n\tkvorum-allow 192.168.1.20\n\n"
        "vnet: far\n\tzone vx\n\ttag 2\n\nvnet: Nat\n\tzone nat\n",
        "sdn/subnets.cfg": "subnet: lab-10.77.0.0-24\n\tvnet lab\n\tgateway 10.77.0.1\n\tsnat 1\n"
        "\tdhcp-range start-address=10.77.0.50,end-address=10.77.0.199\n\n"
        "subnet: nat-10.8.0.0-24\n\tvnet Nat\n\tgateway 10.8.0.1\n",
    }.__getitem__
)
NETWORKS = model.build(ENTRIES, 1)
COROSYNC = (
    "totem {\n version: 2\n}\nnodelist {\n"
    + "".join(f" node {{\n name: n{n}\n nodeid: {n}\n ring0_addr: 192.0.2.{n}\n }}\n" for n in (1, 2))
    + "}\n"
)


def leases(address: str) -> str:
    ips = {address: {"vmid": "100", "mac": MAC}}
    return json.dumps({"zones": {"lab": {"subnets": {"10.77.0.0/24": {"ips": ips}}}}})


class Node:
    """A loader with a fake kernel, in a cluster with three networks."""

    def __init__(self, root: Path) -> None:
        self.store, self.kernel = MemoryStore(), Mock(Kernel, is_stopped=False)
        self.kernel.handles.return_value = self.kernel.load.return_value = {}
        self.loader = Loader(self.store, Paths.under(root), self.kernel, AsyncMock(), list, lambda: None)

    async def write(self, path: str, text: str) -> None:
        await self.store.write(path, text)
        await self.loader.sync()

    def decides(self, way: Direction, source: str, dest: str, *rest, iface: str = "eth0") -> str:
        files, (protocol, *numbers) = self.loader.files, rest
        packet = Packet(4, protocol, ip_address(source), ip_address(dest), *numbers, iface=iface)
        return node_chains(files.cluster, files.host, self.loader.needs)[way].explain(packet).step.action


@pytest.fixture
async def node(tmp_path: Path, monkeypatch) -> Node:
    host = needs.Host((), (), "", ("203.0.113.53",), (32768, 60999))
    monkeypatch.setattr(needs.Host, "read", lambda folder: host)
    node = Node(tmp_path)
    await node.store.write("corosync.conf", COROSYNC)
    await node.store.write(config.RUNNING, config.encode_running(ENTRIES, 1))
    await node.store.write(ipam.FILE, leases("10.77.0.100"))
    await node.store.write(stored.CONSENT_FILE, stored.GIVEN)
    await node.write("firewall/cluster.fw", DROP_ALL)
    return node


async def test_vxlan_passes_only_between_its_peers(node: Node) -> None:
    for peer, port, action in (
        ("192.0.2.2", 4789, "ACCEPT"),
        ("198.51.100.7", 4790, "ACCEPT"),
        ("198.51.100.7", 4789, "DROP"),
        ("192.0.2.2", 4790, "DROP"),
    ):
        assert node.decides(IN, peer, "192.0.2.1", UDP, 999, port) == action
        assert node.decides(OUT, "192.0.2.1", peer, UDP, 999, port) == action


@pytest.mark.parametrize(("iface", "net"), [("lab", "10.77.0"), ("Nat", "10.8.0")])
async def test_guests_get_dhcp_dns_and_ping_from_their_gateway(node: Node, iface: str, net: str) -> None:
    guest, gateway = f"{net}.100", f"{net}.1"
    for question in (
        (IN, "0.0.0.0", "255.255.255.255", UDP, 68, 67),
        (OUT, gateway, guest, UDP, 67, 68),
        (IN, guest, gateway, UDP, 999, 53),
        (IN, guest, gateway, TCP, 999, 53),
        (IN, guest, gateway, ICMP, None, None, 8),
    ):
        assert node.decides(*question, iface=iface) == "ACCEPT"
        assert node.decides(*question, iface="far") == "DROP"
    assert node.decides(IN, guest, gateway, TCP, 999, 22, iface=iface) == "DROP"
    assert node.decides(IN, guest, "192.0.2.1", UDP, 999, 53, iface=iface) == "DROP"


async def test_the_needs_follow_the_networks_but_not_a_damaged_file(node: Node) -> None:
    question = (OUT, "192.0.2.1", "203.0.113.53", UDP, 999, 53)
    await node.write(config.RUNNING, '{"kvorum": 1')
    assert node.decides(*question) == "ACCEPT" and node.loader.needs.tunnels
    await node.write(config.RUNNING, config.encode_running(config.NOTHING, 2))
    assert node.decides(*question) == "DROP" and not node.loader.needs.tunnels


async def test_the_ip_filter_follows_a_cards_lease(node: Node) -> None:
    await node.write("firewall/100.fw", f"{ON}ipfilter: 1\n")
    await node.loader.admit(tap_port(100, "net0", Nic.parse(CARD)))
    assert "{ 10.77.0.100 }" in node.kernel.load.call_args.args[0]
    await node.write(ipam.FILE, leases("10.77.0.9"))
    assert "{ 10.77.0.9 }" in node.kernel.load.call_args.args[0]
    await node.write(ipam.FILE, "damaged")
    assert [str(each) for each in node.loader.plan.cards["tap100i0"].card.addresses] == ["10.77.0.9"]


def test_a_vm_in_a_network_with_dhcp_is_taken_to_need_it() -> None:
    files, served = Chooser().choose(Texts(ON, "", {100: ON}), None, None), vnets.with_dhcp(NETWORKS)
    for text, cards in (
        (f"net0: {CARD}\n", ["net0"]),
        (f"net0: {CARD}\nipconfig0: ip=10.77.0.9/24\n", []),
        (f"net0: {CARD.replace('lab', 'far')}\n", []),
    ):
        vm = VmConfig.parse(100, text)
        assert [*dhcp.blocked_cards(files.cluster, files.guests[100], vm, served)] == cards
