"""Tests which rules of iptables cut the guests off, and that the unit's chains mend each of them."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import ip_interface

import pytest

from kvorum.core.own_interfaces import ISOLATING_GROUP, VNET_GROUP
from kvorum.host_network.host import Iptables
from kvorum.host_network.kernel import Address, Link
from kvorum.host_network.steps import Running
from kvorum.host_network.vnets import config, model
from kvorum.node.iptables import unit
from kvorum.node.iptables.chains import Chains, Packet
from kvorum.node.iptables.needs import Forwarded, Uses, blocked

DOCKER = """-P FORWARD DROP
-A FORWARD -j DOCKER-USER
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -i docker0 ! -o docker0 -j ACCEPT
-A DOCKER-USER -j RETURN
"""
UFW = """-P INPUT DROP
-P FORWARD DROP
-A INPUT -j before
-A INPUT -j after
-A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -p icmp -m icmp --icmp-type 8 -j ACCEPT
-A before -i lo -j ACCEPT
-A before -m conntrack --ctstate INVALID -j DROP
-A before -p udp -m udp --sport 67 --dport 68 -j ACCEPT
-A before -j not-local
-A before -j user
-A not-local -m addrtype --dst-type LOCAL -j RETURN
-A not-local -m addrtype --dst-type BROADCAST -j RETURN
-A not-local -j DROP
-A after -p udp -m udp --dport 67 -j DROP
-A after -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix "[UFW BLOCK] "
"""
"""Has the structure of ufw's chains."""
TAILSCALE = """-A INPUT -j ts-input
-A ts-input -i tailscale0 -j ACCEPT
-A ts-input -s 100.64.0.0/10 ! -i tailscale0 -j DROP
-A FORWARD -i tailscale0 -j MARK --set-xmark 0x40000/0xff0000
-A FORWARD -m mark --mark 0x40000/0xff0000 -j ACCEPT
-A FORWARD -o tailscale0 -j ACCEPT
"""
FILES = (
    "vxlan: lab\n\tkvorum-private 1\n",
    "vnet: lab\n\tzone lab\n\ttag 7\n",
    "subnet: lab-10.7.0.0-24\n\tvnet lab\n\tgateway 10.7.0.1\n\tsnat 1\n",
)
UPLINK = Link(
    2, "vmbr0", "bridge", addresses=(Address(ip_interface("192.0.2.1/24")),), gateways=("192.0.2.9",)
)
LAB = Link(3, "lab", "bridge", group=VNET_GROUP)
GATEWAY = replace(LAB, addresses=(Address(ip_interface("10.7.0.1/24")),))
TUNNEL = Link(4, "vxlan_lab", "vxlan", master=3, group=VNET_GROUP)
VPN = Link(5, "tailscale0", "tun", addresses=(Address(ip_interface("100.64.0.1/32")),))
ROUTING = "-A FORWARD -i lab -j ACCEPT\n-A FORWARD -o lab -j ACCEPT\n"
BY_RANGE = "-A FORWARD -s 10.7.0.0/24 -j ACCEPT\n-A FORWARD -d 10.7.0.0/24 -j ACCEPT\n"
PEER = "-A user -s 192.0.2.2/32 -j ACCEPT\n"


def cut_off(
    rules: str, lab: Link = GATEWAY, *, bridged: bool = False, forward: bool = False, end: Link | None = None
) -> list[str]:
    """``end`` has the tunnel's own address, if that is not on the uplink."""
    texts = dict(zip((kind.file for kind in config.Kind), FILES, strict=False))
    own = (end or UPLINK).addresses[0].interface.ip
    links = (UPLINK, end or UPLINK, lab, replace(TUNNEL, tunnel=(7, 4789, str(own))))
    uses = Uses(
        Running({link.name: link for link in links}),
        model.build(config.read(texts.__getitem__), 1).vnets,
        {TUNNEL.index: [str(own + 1)]},
        {"lab": [Forwarded("tcp", 8080, "10.7.0.100", 80)] * forward},
    )
    return blocked(uses, [Iptables(4, rules, bridged)])


def mended(rules: str, *bridges: str) -> str:
    return "".join(f"{line.replace('-I ', '-A ')}\n" for line in unit.addition(bridges, rules)) + rules


@pytest.mark.parametrize("lab", [GATEWAY, LAB, replace(GATEWAY, group=ISOLATING_GROUP)])
@pytest.mark.parametrize("rules", [DOCKER, UFW, DOCKER + UFW])
def test_the_unit_mends_every_filter_on_every_node(rules: str, lab: Link) -> None:
    assert cut_off(TAILSCALE + rules, lab, bridged=True, forward=True) == ["lab", "vmbr0"]
    assert cut_off(TAILSCALE + mended(rules, "vmbr0"), lab, bridged=True, forward=True) == []


@pytest.mark.parametrize(
    ("rules", "lab", "forward", "is_cut"),
    [
        (TAILSCALE, GATEWAY, True, False),
        (DOCKER, LAB, False, False),
        (DOCKER, LAB, True, True),
        (DOCKER + "-A FORWARD -m conntrack --ctstate DNAT -j ACCEPT", LAB, True, False),
        (DOCKER + "-A FORWARD -i lab -j ACCEPT", GATEWAY, False, True),  # no answers
        (DOCKER + ROUTING, GATEWAY, True, False),
        (DOCKER + BY_RANGE, GATEWAY, True, False),
        (UFW, LAB, False, True),  # no tunnel
        (UFW + PEER, LAB, False, False),
        (UFW + "-A user -p udp -m multiport --dports 53,4000:5000 -j ACCEPT", LAB, False, False),
        (UFW + PEER + ROUTING, GATEWAY, False, True),
        (UFW + PEER + ROUTING + "-A INPUT -i lab -j ACCEPT", GATEWAY, False, True),  # too late for DHCP
        (UFW + PEER + ROUTING + "-A user -i lab -p udp -m udp --dport 67 -j ACCEPT", GATEWAY, False, True),
        (UFW + PEER + ROUTING + "-A user -i lab -j ACCEPT", GATEWAY, True, False),
    ],
)  # fmt: skip
def test_an_administrators_own_rules_count(rules: str, lab: Link, forward: bool, is_cut: bool) -> None:
    assert cut_off(rules, lab, forward=forward) == ["lab"] * is_cut


@pytest.mark.parametrize(
    ("rule", "is_cut"),
    [
        ("INPUT -i vmbr0 -j ACCEPT", True),
        ("unused -i vmbr0 -j ACCEPT", True),
        ("DOCKER-USER -i vmbr0 -j ACCEPT", True),  # after that chain's RETURN
        ("FORWARD -i vmbr0 ! -o vmbr0 -j ACCEPT", True),
        ("FORWARD -i vmbr0 -p tcp -m tcp --dport 22 -j ACCEPT", True),
        ("FORWARD -i vmbr0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT", True),
        ("FORWARD -s 172.20.0.0/16 -j ACCEPT", True),
        ("FORWARD -j FORWARD", True),
        ('FORWARD -m comment --comment "two\nlines" -j ACCEPT', True),
        ("FORWARD -i vmbr0 -m conntrack --ctstate NEW,RELATED,ESTABLISHED -j ACCEPT", False),
        ("FORWARD -i vmbr+ -m physdev --physdev-is-bridged -j ACCEPT", False),
        ('FORWARD -s 192.0.2.0/24 -i vmbr0 -m comment --comment "-j DROP" -j ACCEPT', False),
    ],
)
def test_only_a_rule_for_all_packets_opens_a_bridge(rule: str, is_cut: bool) -> None:
    assert ("vmbr0" in cut_off(f"{DOCKER}-A {rule}", bridged=True)) == is_cut


@pytest.mark.parametrize(
    ("rules", "end", "is_cut"),
    [
        (TAILSCALE + DOCKER, VPN, False),
        (TAILSCALE + UFW, VPN, False),
        (UFW + "-A user -i wg0 -j ACCEPT", replace(VPN, name="wg0", kind="wireguard"), False),
        (UFW + "-A user -i vmbr0 -j ACCEPT", replace(VPN, name="wg0", kind="wireguard"), True),
        (UFW, replace(VPN, name="lo", kind="", loopback=True), True),
        (UFW + "-A user -i vmbr0 -j ACCEPT", replace(VPN, name="dummy0", kind="dummy"), False),
    ],
    ids=range(6),
)
def test_a_tunnel_through_a_vpn_arrives_on_the_vpns_interface(rules: str, end: Link, is_cut: bool) -> None:
    assert cut_off(rules, LAB, end=end) == ["lab"] * is_cut


def test_the_unit_lets_no_other_interface_use_tailscales_addresses() -> None:
    tunnel = Packet(UPLINK, None, "udp", 4789, source="100.64.0.2", is_labelled=True)
    assert Chains(mended(TAILSCALE)).drops(tunnel)
    assert not Chains(mended(UFW + TAILSCALE)).drops(replace(tunnel, entry=VPN))
    assert not Chains(mended(UFW)).drops(tunnel)  # other VPNs and providers use that range too


def test_the_unit_opens_nothing_else() -> None:
    chains = Chains(mended(DOCKER + UFW, "vmbr0", "vmbr0v30", "br-lan"))
    twenty, thirty, docker, lan = (Link(9, name) for name in ("vmbr0v20", "vmbr0v30", "br-0123", "br-lan"))
    assert not chains.drops(Packet(twenty, twenty)) and not chains.drops(Packet(LAB, lan, is_labelled=True))
    for packet in (
        Packet(UPLINK, None, "udp", 53),
        Packet(UPLINK, None, "udp", 4789),
        Packet(LAB, None, "tcp", 22),
        Packet(LAB, UPLINK),
        Packet(LAB, docker, is_labelled=True),
        Packet(UPLINK, lan, states=("NEW", "DNAT")),
        Packet(twenty, thirty),
    ):
        assert chains.drops(packet), packet


def test_the_unit_removes_its_chains_however_often_they_were_added() -> None:
    assert not [*unit.removal(DOCKER)]
    removed = [*unit.removal(mended(DOCKER) + "-A INPUT -j KVORUM-INPUT\n")]
    assert [line[:2] for line in removed] == ["-D", "-D", "-F", "-X", "-D", "-F", "-X"]
