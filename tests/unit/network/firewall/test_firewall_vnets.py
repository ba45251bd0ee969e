"""Tests what the firewall knows about the guests' networks."""

from __future__ import annotations

import json
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.guests.model.config import Nic
from kvorum.guests.model.vm_config import VmConfig
from kvorum.host_network.links.tap import tap_port
from kvorum.host_network.vnets import config, ipam, model
from kvorum.host_network.vnets.forwards import Forward
from kvorum.host_network.vnets.isolation import Nodes
from kvorum.host_network.vnets.stored import Report
from kvorum.network.firewall import changes, dhcp, needs, stored, vnet_sets, vnets
from kvorum.network.firewall.chains import node_chains
from kvorum.network.firewall.document import Level
from kvorum.network.firewall.isolated import Isolation
from kvorum.network.firewall.kernel import Kernel
from kvorum.network.firewall.last_good import Chooser, Texts
from kvorum.network.firewall.loader import KEY as ADDRESSES_KEY
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.methods import in_force
from kvorum.network.firewall.methods.names import ReferenceFilter, list_references
from kvorum.network.firewall.methods.places import Call
from kvorum.network.firewall.model import ICMP, TCP, UDP, Direction
from kvorum.network.firewall.steps import Packet
from kvorum.store import Edit, Member, Membership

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


LEASES = ipam.Leases.parse(leases("10.77.0.100"))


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


async def test_the_gateway_trusts_only_a_node_that_filters_the_forwards_itself(node: Node) -> None:
    await node.write("firewall/cluster.fw", f"{ON}[RULES]\nIN DROP -p tcp -dport 8080\n")
    await node.write("sdn/forwards.cfg", "forward: tcp-8080\n\tguest 100\n")
    assert "ct original proto-dst 8080" in node.kernel.load.call_args.args[0]
    assert node.loader.needs.relays == ()
    node.store.set_membership(
        Membership("lab", (Member("n1", 1, "", True), Member("n2", 2, "", True)), True, 1)
    )
    node.store.publish_for("n2", ADDRESSES_KEY, msgspec.msgpack.encode(["192.0.2.2"]))
    await node.loader.sync()
    assert node.loader.needs.relays == ()
    node.store.publish_for("n2", needs.RELAY_KEY, b"1")
    await node.loader.sync()
    assert [str(each) for each in node.loader.needs.relays] == ["192.0.2.2"]


def test_a_vm_in_a_network_with_dhcp_is_taken_to_need_it() -> None:
    files, served = (
        Chooser().choose(Texts(ON, "", {100: f"{ON}dhcp: 0\n"}), None, None),
        vnets.with_dhcp(NETWORKS),
    )
    for text, cards in (
        (f"net0: {CARD}\n", ["net0"]),
        (f"net0: {CARD}\nipconfig0: ip=10.77.0.9/24\n", []),
        (f"net0: {CARD.replace('lab', 'far')}\n", []),
    ):
        vm = VmConfig.parse(100, text)
        assert [*dhcp.blocked_cards(files.cluster, files.guests[100], vm, served)] == cards


@pytest.mark.parametrize(
    ("name", "spans"),
    [
        ("lab-all", "10.77.0.0/24"),
        ("nat-gateway", "10.8.0.1"),
        ("lab-no-gateway", "10.77.0.0 10.77.0.2-10.77.0.255"),
        ("lab-dhcp", "10.77.0.50-10.77.0.199"),
        ("far-all", ""),
        ("guest-ipam-100", "10.77.0.100"),
        ("guest-ipam-101", ""),
    ],
)
def test_a_networks_set_has_its_addresses(name: str, spans: str) -> None:
    assert " ".join(map(str, vnet_sets.find(NETWORKS, LEASES, name))) == spans


async def test_a_rule_follows_its_set_and_spares_other_guests(node: Node) -> None:
    for vmid, name in ((101, "guest-ipam-100"), (102, "LAB-all")):
        await node.write(f"firewall/{vmid}.fw", f"{ON}[RULES]\nIN ACCEPT -source +sdn/{name}\n")
        await node.loader.admit(tap_port(vmid, "net0", Nic.parse("virtio,bridge=vmbr0,firewall=1")))
    other = node.loader.plan.cards["tap102i0"]
    await node.write(ipam.FILE, leases("10.77.0.9"))
    script = node.kernel.load.call_args.args[0]
    assert "{ 10.77.0.9 }" in script and "add rule" not in script
    assert node.loader.plan.cards["tap102i0"] is other


async def test_a_missing_set_never_opens_anything(node: Node) -> None:
    rules = "IN ACCEPT -source +sdn/lab-gateway\nIN DROP -source +sdn/lab-all\nIN ACCEPT\n"
    await node.write("firewall/cluster.fw", f"{ON}[RULES]\n{rules}")
    sources = ("10.77.0.1", "10.77.0.2", "203.0.113.9")

    def actions() -> list[str]:
        return [node.decides(IN, source, "192.0.2.1", TCP, 999, 25) for source in sources]

    assert actions() == ["ACCEPT", "DROP", "ACCEPT"]
    assert changes.users_of_vnet(Edit(node.store), "lab") == ["firewall/cluster.fw"]
    assert changes.users_of_vnet(Edit(node.store), "far") == []
    await node.write(config.RUNNING, config.encode_running(config.NOTHING, 2))
    assert actions() == ["DROP"] * 3


async def test_a_file_is_checked_against_the_networks(node: Node) -> None:
    rules = "".join(f"IN DROP -source {name}\n" for name in ("+sdn/lab-all", "+sdn/labb-all", "sdn/lab-all"))
    await node.store.write("firewall/100.fw", f"[RULES]\n{rules}")
    file = stored.Target(Level.GUEST, "100").resolved(stored.reader(node.store))
    assert [(each.line, each.fatal) for each in file.problems] == [(3, True), (4, True)]


async def test_a_tenant_neither_sees_nor_uses_the_sets_of_others(node: Node) -> None:
    rights = {("/sdn/zones/nat/Nat", "SDN.Use"), ("/vms/101", "VM.Audit")}
    ctx = Mock(store=node.store, allowed=lambda *asked: asked in rights)
    call = Call(ctx, stored.Target(Level.GUEST, "101"), "", None)
    refs = [row["ref"] for row in list_references(call, ReferenceFilter())]
    assert refs == ["+blacklist", *(f"+sdn/Nat-{part}" for part in vnet_sets.PARTS)]
    await node.store.write("firewall/101.fw", "[RULES]\nIN DROP -source +sdn/lab-dhcp # +sdn/lab-all\n")
    sets = call._usable_sets(call.read)
    assert sets("lab-all") is sets("guest-ipam-100") is sets("nothing-all") is None
    assert sets("nat-all") and sets("lab-dhcp") and sets("guest-ipam-101") == ()


ISOLATION = Isolation(
    NETWORKS,
    LEASES,
    [Forward("tcp", 8080, 100, 80)],
    {"n1": Report(addresses=("192.0.2.1/24",), serving=("lab",)), "n2": Report(addresses=("192.0.2.2/24",))},
    Nodes(frozenset(map(ip_address, ("192.0.2.1", "192.0.2.2")))),
)


@pytest.mark.parametrize(
    ("node", "source", "dest", "port", "way"),
    [
        ("n1", "203.0.113.9", "", 8080, ("10.77.0.100:80", "", "203.0.113.9")),
        ("n1", "203.0.113.9", "192.0.2.1", 9005, ("10.77.0.100:9005", "", "203.0.113.9")),
        ("n1", "10.77.0.100", "", 8080, ("10.77.0.100:80", "", "10.77.0.1")),
        ("n2", "203.0.113.9", "", 8080, ("10.77.0.100:80", "n1", "192.0.2.2")),
        ("n2", "10.77.0.101", "", 8080, (False, "n1", "10.77.0.1")),
        ("n1", "203.0.113.9", "192.0.2.2", 8080, None),
        ("n1", "2001:db8::1", "", 8080, None),
        ("n1", "203.0.113.9", "", 9010, None),
        ("n1", "203.0.113.9", "", 9001, None),
        ("n2", "203.0.113.9", "", 9001, None),
    ],
)
def test_the_explanation_follows_a_forward(node: str, source: str, dest: str, port: int, way: object) -> None:
    reports = {
        "n1": Report(addresses=("192.0.2.1/24",), tunnel="192.0.2.1", serving=("lab",), taken=("tcp-9001",)),
        "n2": Report(addresses=("192.0.2.2/24",), tunnel="192.0.2.2"),
    }
    forwards = [*ISOLATION.forwards, Forward("tcp", 9000, 100, 9000, count=10)]
    found = replace(ISOLATION, forwards=forwards, reports=reports).forwarded(
        node, between(source, dest, port)
    )
    here = found and found.passes_node and f"{found.routed.dest}:{found.routed.dest_port}"
    assert (found and (here, found.gateway, str(found.sender))) == way


def between(source: str, dest: str, port: int, protocol: int = TCP) -> Packet:
    ends = [ip_address(text) if text else None for text in (source, dest)]
    return Packet(6 if ":" in source + dest else 4, protocol, *ends, None, port)


@pytest.mark.parametrize(
    ("way", "other", "port", "drop"),
    [
        (OUT, "10.77.0.101", 22, None),
        (OUT, "10.77.0.1", 53, None),
        (OUT, "10.77.0.1", 8006, "private-node"),
        (OUT, "192.0.2.2", 22, "private-node"),
        (OUT, "192.0.2.2", 8080, None),
        (OUT, "192.168.1.20", 445, None),
        (OUT, "192.168.1.21", 445, "private-closed"),
        (OUT, "10.8.0.5", 80, "private-closed"),
        (OUT, "203.0.113.9", 443, None),
        (OUT, "2001:db8::1", 443, "private-ipv6"),
        (OUT, "fe80::1", 443, None),
        (IN, "10.77.0.101", 22, None),
        (IN, "192.0.2.1", 22, None),
        (IN, "192.0.2.2", 22, "private-inbound"),
        (IN, "", 22, "private-inbound"),
        (IN, "203.0.113.9", 80, None),
    ],
)
def test_the_explanation_knows_a_guests_private_network(way, other: str, port: int, drop: str | None) -> None:
    packet = between(other, "", port) if way is IN else between("", other, port)
    assert ISOLATION.at_card("lab", 100, way, packet).drop == drop
    assert ISOLATION.at_card("vmbr0", 100, way, packet).drop is None


@pytest.mark.parametrize(
    ("name", "way", "packet", "drop"),
    [
        ("n1", IN, between("10.77.0.100", "", 22), "private-node"),
        ("n1", IN, between("10.77.0.100", "10.77.0.1", 53, UDP), None),
        ("n1", IN, between("192.0.2.9", "10.77.0.1", 53, UDP), "private-inbound"),
        ("n1", IN, between("192.0.2.9", "", 4789, UDP), "vxlan-peers"),
        ("n1", IN, between("192.0.2.2", "", 4789, UDP), None),
        ("n1", OUT, between("", "10.77.0.100", 22), None),
        ("n2", OUT, between("", "10.77.0.100", 22), "private-inbound"),
        ("n1", Direction.FORWARD, between("192.0.2.9", "10.77.0.100", 22), "private-inbound"),
        ("n1", Direction.FORWARD, between("10.77.0.100", "172.16.0.1", 22), "private-closed"),
    ],
)
def test_the_explanation_knows_private_networks_at_a_node(name: str, way, packet: Packet, drop) -> None:
    assert ISOLATION.at_node(name, way, packet).drop == drop


async def test_the_api_explains_isolation_while_the_firewall_is_off(node: Node, monkeypatch) -> None:
    await node.write("firewall/cluster.fw", "[OPTIONS]\nenable: 0\n")
    monkeypatch.setattr(in_force, "_ports", lambda *_: ("VM 100", [tap_port(100, "net0", Nic.parse(CARD))]))
    ctx = Mock(store=node.store, service=lambda _: node.loader)
    for dest, action, why in (("192.0.2.2", "DROP", "private-node"), (None, "ACCEPT", "off-cluster")):
        question = in_force.GuestQuestion(node="n1", vmid=100, direction="out", dest=dest, dport="22")
        answer = await in_force.explain_guest(ctx, question)
        assert (answer["action"], answer["by"]["why"], answer["address"]) == (action, why, "10.77.0.100")
        assert answer["depends-on"] == ["dest"] * (dest is None)
