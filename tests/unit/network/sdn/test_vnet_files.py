"""Tests how zones, vnets, subnets and forwards are read, and which errors they can have."""

from __future__ import annotations

import json
import re
from ipaddress import ip_address

import pytest
from vnet_samples import VNETS, ZONES, entries, networks, subnet

from kvorum.host_network.vnets import config, forwards, isolation, model
from kvorum.host_network.vnets.config import Kind
from kvorum.host_network.vnets.isolation import Why

SECOND = "vnet: web\n\tzone lab\n\ttag 8\n"


@pytest.mark.parametrize(
    ("texts", "error"),
    [
        ({"vnets": "vnet: lab\n\tzone gone\n"}, "vnet 'lab': there is no zone 'gone'"),
        ({"vnets": "vnet: lab\n\tzone lab\n"}, "'tag' is missing"),
        ({"vnets": "vnet: lab\n\tzone nat\n\ttag 3\n"}, "a simple zone has no tags"),
        ({"vnets": "vnet: lab\n\tzone lan\n\ttag 5000\n"}, "5000 is not a VLAN"),
        ({"vnets": f"{VNETS}\nvnet: web\n\tzone lab\n\ttag 7\n"}, "vnet 'lab' has the tag 7 already"),
        ({"vnets": 'vnet: a"b;c\n\tzone lab\n\ttag 7\n'}, "is not a name of 2 to 8"),
        ({"vnets": f"{VNETS}\tvlanaware 1\n"}, "a private network has no VLANs"),
        (
            {"vnets": "vnet: lab\n\tzone nat\n\tkvorum-allow 192.0.2.1\n"},
            "needs a zone with 'kvorum-private'",
        ),
        ({"vnets": f"{VNETS}\tkvorum-allow 192.0.2.9/24\n"}, "write 192.0.2.0/24"),
        ({"zones": "vxlan: lab\n\tmtu 500\n"}, "mtu: '500' is not a whole number from 576"),
        (
            {"zones": "vxlan: lab\n\tmtu 1230\n", "subnets": "subnet: lab-fd00::-64\n\tvnet lab\n"},
            "IPv6 needs the MTU 1280",
        ),
        ({"zones": "vxlan: lab\n\tpeers 192.0.2.1,2001:db8::1\n"}, "mixes IPv4 and IPv6"),
        ({"zones": "vxlan: lab\n\tkvorum-private maybe\n"}, "kvorum-private"),
        ({"vnets": "vnet: default\n\tzone nat\n"}, "has a meaning for the nodes' interfaces"),
        ({"vnets": "vnet: tap100i0\n\tzone nat\n"}, "has a meaning for the nodes' interfaces"),
        ({"zones": "vlan: lab\n"}, "'bridge' is missing"),
        ({"subnets": subnet().replace("10.7.0.1\n", "10.8.0.1\n")}, "10.8.0.1 is not the address of a host"),
        ({"subnets": subnet().replace(".0.254", ".1.9")}, "10.7.1.9 is outside of 10.7.0.0/24"),
        ({"subnets": subnet(zone="nat")}, "its name must begin with 'lab'"),
        ({"subnets": subnet() + "subnet: lab-10.7.0.0-16\n\tvnet lab\n"}, "overlaps 10.7.0.0/"),
        (
            {"vnets": f"{VNETS}\nvnet: web\n\tzone nat\n", "subnets": subnet() + subnet("web", zone="nat")},
            "10.7.0.0/24 overlaps 10.7.0.0/24 of network 'lab'",
        ),
    ],
)
def test_an_error_names_its_entry(texts: dict[str, str], error: str) -> None:
    assert error in networks(**texts).errors[0]


def test_a_bridged_network_may_repeat_a_range_and_its_gateway_is_not_taken() -> None:
    vnets = f"{VNETS}\nvnet: office\n\tzone lan\n\ttag 20\n\nvnet: far\n\tzone vx\n\ttag 9\n"
    subnets = subnet() + subnet("office", zone="lan") + subnet("far", zone="vx")
    found = networks(
        zones=f"{ZONES}\nvxlan: vx\n\tpeers 192.0.2.1\n\tipam pve\n", vnets=vnets, subnets=subnets
    )
    assert not found.errors
    assert [name for name, vnet in found.vnets.items() if vnet.routed or vnet.has_dhcp] == ["lab"]


@pytest.mark.parametrize(
    ("zone", "note", "has_effect"),
    [
        ("evpn: lab\n\tcontroller c\n\tvrf-vxlan 9\n", "no EVPN zones", False),
        ("qinq: lab\n\tbridge vmbr0\n\ttag 9\n", "no QinQ zones", False),
        ("vxlan: lab\n\tfabric f\n", "no fabrics", False),
        ("vlan: lab\n\tbridge vmbr0\n\tipam netbox\n", "no outside IPAM such as 'netbox'", True),
    ],
)
def test_what_kvorum_lacks_gets_one_sentence_and_stops_nothing_else(
    zone: str, note: str, has_effect: bool
) -> None:
    found = networks(zones=zone, **({"subnets": ""} if has_effect else {}))
    assert not found.errors and [note in each for each in found.notes] == [True]
    assert found.vnets["lab"].is_on("n1") == has_effect


def test_files_as_people_save_them_mean_the_same() -> None:
    def saved(text: str) -> str:
        return "\ufeff# mine\r\n" + text.replace("\t", "    ").replace("\n", " \r\n").rstrip()

    assert networks(zones=saved(ZONES), vnets=saved(VNETS), subnets=saved(subnet())) == networks()


def test_only_a_running_file_of_kvorum_is_in_force() -> None:
    text = config.encode_running(entries(), 7)
    assert config.decode_running(text) == (entries(), 7)
    copied = json.dumps({key: value for key, value in json.loads(text).items() if key != "kvorum"})
    assert config.decode_running(copied) == (config.NOTHING, 0)
    with pytest.raises(ValueError, match="is damaged"):
        config.decode_running(text[:-20])


def test_a_change_keeps_the_other_lines() -> None:
    text = f"# mine\n{subnet()}# next\n{subnet(third=1)}"
    id, options = "lab-10.7.0.0-24", entries()[Kind.SUBNET]["lab-10.7.0.0-24"]
    assert config.with_entry(Kind.SUBNET, text, id, options) == text
    ranges = f"{options['dhcp-range']}\nstart-address=10.7.0.9,end-address=10.7.0.9"
    changed = config.with_entry(Kind.SUBNET, text, id, {**options, "dhcp-range": ranges})
    assert changed.count("dhcp-range") == 3 and changed.startswith("# mine") and "# next" in changed


def test_an_unreadable_forward_opens_nothing() -> None:
    text = "forward: tcp-80\n\tguest 100\n\tto-port http\n\nforward: 81\n\tguest 100\n\n"
    for name in (
        "udp-53",
        "udp-50-60",
        "udp-61-60",
        "udp-54-70000",
        "tcp-50-60",
        "tcp-60",
        "udp-1-2\n\tto-port 5",
    ):
        text += f"forward: {name}\n\tguest 101\n\n"
    ranged = forwards.Forward("tcp", 50, 101, 50, count=11)
    assert list(forwards.parse(text)) == [forwards.Forward("udp", 53, 101, 53), ranged]


@pytest.mark.parametrize(
    ("protocol", "port"), [("tcp", 22), ("tcp", 8006), ("tcp", 60500), ("udp", 5405), ("udp", 4789)]
)
def test_a_forward_cannot_take_the_clusters_ports(protocol: str, port: int) -> None:
    assert "the nodes use" in forwards.Forward(protocol, port, 100, 80).refusal(networks())
    assert "the nodes use" in forwards.Forward(protocol, port - 9, 100, 80, count=2000).refusal(networks())
    assert not forwards.Forward(protocol, 51413, 100, 80).refusal(networks())


SIX = "subnet: lab-fd00::-64\n\tvnet lab\n\tgateway fd00::1\n"
SIMPLE = {"zones": "simple: lab\n", "vnets": "vnet: lab\n\tzone lab\n"}


@pytest.mark.parametrize(
    ("texts", "note"),
    [
        ({}, ""),
        ({**SIMPLE, "zones": "simple: lab\n\tdhcp dnsmasq\n\tdnszone a.b\n", "subnets": subnet() + SIX}, ""),
        ({"zones": "vxlan: lab\n"}, "'snat' and 'dhcp-range' have no effect in a vxlan zone.*network create"),
        ({"zones": "vlan: lab\n\tbridge vmbr0\n"}, "have no effect in a vlan zone.*pvecm network create"),
        (SIMPLE, "'dhcp-range' has no effect in a zone without DHCP"),
        ({"subnets": subnet().replace("\tgateway 10.7.0.1\n", "")}, "have no effect without a gateway"),
        ({"subnets": f"{SIX}\tsnat 1\n"}, "'gateway' and 'snat' have no effect for IPv6"),
        ({"subnets": f"{subnet()[:-1]}\tdhcp-dns-server fd00::1\n"}, "'dhcp-dns-server' has no effect"),
        ({"subnets": f"{subnet()[:-1]}\tdnszoneprefix a\n"}, "'dnszoneprefix' has no effect"),
        ({"zones": "vxlan: lab\n\tdnszone a.b\n", "subnets": ""}, "zone 'lab': 'dnszone' has no effect"),
        ({"zones": "vxlan: lab\n\tdhcp dnsmasq\n", "subnets": ""}, "'dhcp' has no effect.*network create"),
        ({**SIMPLE, "zones": "simple: lab\n\tkvorum-private 1\n", "subnets": ""}, "'kvorum-private' has no"),
        ({"vnets": f"{VNETS}\tcolour red\n"}, "vnet 'lab': 'colour' has no effect"),
    ],
)
def test_each_setting_without_effect_is_named(texts: dict[str, str], note: str) -> None:
    found = networks(**texts)
    assert not found.errors
    assert [bool(re.search(note, each)) for each in found.notes] == [True] * bool(note)


@pytest.mark.parametrize(
    ("destination", "why"),
    [
        ("203.0.113.9", Why.NAT),
        ("10.7.1.5", Why.OTHER_NETWORK),
        ("198.51.100.1", Why.NODE),
        ("198.51.100.9", Why.NOT_INTERNET),
        ("10.1.0.1", Why.NODE),
        ("10.1.0.2", Why.ALLOWED),
        ("10.1.0.9", Why.ALLOWED),
        ("192.168.1.1", Why.NOT_INTERNET),
        ("100.100.100.100", Why.NOT_INTERNET),
    ],
)
def test_an_allowed_range_opens_neither_a_node_nor_another_network(destination: str, why: Why) -> None:
    vnets = f"{VNETS}\tkvorum-allow 10.0.0.0/8,10.1.0.2,10.7.1.5\n\n{SECOND}"
    found = networks(vnets=vnets, subnets=subnet() + subnet("web", 1, zone="lab"))
    addresses = frozenset(map(ip_address, ("10.1.0.1", "10.1.0.2", "198.51.100.1")))
    nodes = isolation.Nodes(addresses, frozenset([model.IPv4Network("198.51.100.0/24")]))
    assert isolation.deciding(found.vnets["lab"], found, nodes, ip_address(destination)).why is why
