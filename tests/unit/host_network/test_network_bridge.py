"""Tests that the first bridge takes over what Debian's installer gave the card, and when it is refused."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import ip_interface

import pytest
from network_world import (
    AUTO6,
    BRIDGE,
    BRIDGED,
    CARD,
    DHCP,
    HEAD,
    MAC,
    ONE,
    PORT,
    SPARE,
    STATIC,
    STATIC6,
    TAP,
    running,
)

from kvorum.core.errors import Conflict, ParameterError
from kvorum.host_network.bridge import WIRELESS, Facts, FirstBridge, announcement, caution, plan
from kvorum.host_network.config import change, with_port_identity
from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.kernel import Address, Link
from kvorum.host_network.rules import options_of
from kvorum.host_network.sources import Sourced
from kvorum.host_network.tools import lacks

BRIDGE_LINES = (
    "\tbridge-ports eno1\n\tbridge-stp off\n\tbridge-fd 0\n"
    "\tbridge-ports-condone-regex ^(tap|veth)[0-9]+i[0-9]+\n"
    f"\tbridge-waitport 60 eno1\n\tbridge-hw {MAC}\n\thwaddress {MAC}\n"
)


def planned(
    text: str, *links: Link, card: str | None = None, included: str = "", manager: str = ""
) -> FirstBridge:
    sources = [Sourced("network/interfaces.d/setup", Interfaces.parse(included))]
    foreign = {"eno1": manager} if manager else {}
    return plan(
        Facts(Interfaces.parse(text), sources, running(*(links or (CARD, SPARE))), foreign), "vmbr0", card
    )


def bridged(text: str, *links: Link, card: str | None = None) -> Interfaces:
    new = planned(text, *links, card=card).text
    assert new is not None
    return Interfaces.parse(new)


def test_the_installers_dhcp_moves_to_the_bridge() -> None:
    expected = f"{HEAD}iface eno1 inet manual\n\nauto vmbr0\niface vmbr0 inet dhcp\n{BRIDGE_LINES}"
    assert planned(DHCP) == FirstBridge("eno1", expected)


@pytest.mark.parametrize("ipv4", [DHCP, STATIC], ids=["dhcp", "static"])
@pytest.mark.parametrize("ipv6", ["", AUTO6, STATIC6], ids=["ipv4", "auto6", "static6"])
@pytest.mark.parametrize("form", ["plain", "crlf", "no final newline", "auto"])
def test_the_bridge_gets_all_settings_and_comments_of_the_card(ipv4: str, ipv6: str, form: str) -> None:
    text = ipv4 + ipv6
    text = {
        "crlf": text.replace("\n", "\r\n"),
        "no final newline": text.removesuffix("\n"),
        "auto": text.replace("allow-hotplug", "auto"),
    }.get(form, text)
    old, new = Interfaces.parse(text), bridged(text)
    own = [tuple(line.strip().split(" ", 1)) for line in BRIDGE_LINES.splitlines()]
    assert [(b.family, b.method, b.options) for b in new.stanzas("vmbr0")] == [
        (b.family, b.method, b.options + (own if b.family == "inet" else [])) for b in old.stanzas("eno1")
    ]
    assert [(b.family, b.method, b.options) for b in new.stanzas("eno1")] == [("inet", "manual", [])]
    assert new.automatic_names() == ("lo", "vmbr0") and not new.hotplug("eno1")
    assert new.sources() == old.sources() and lacks(new, ONE) == []
    result = new.render()
    assert all(line.strip() in result for line in text.splitlines() if "#" in line)
    assert result.count("\r\n") == (result.count("\n") if form == "crlf" else 0)


def test_a_card_with_only_ipv6_gets_a_bridge_whose_first_stanza_has_the_port() -> None:
    card = replace(CARD, addresses=(), gateways=("fe80::1",))
    first, second = bridged(f"{HEAD}allow-hotplug eno1\n{AUTO6}", card).stanzas("vmbr0")
    assert (first.family, first.method, second.family, second.method) == ("inet", "manual", "inet6", "auto")
    assert ("bridge-ports", "eno1") in first.options


@pytest.mark.parametrize("text", [STATIC, STATIC + AUTO6, DHCP])
def test_a_static_bridge_keeps_listening_to_the_ipv6_routers_that_the_card_heard(text: str) -> None:
    from_router = Address(ip_interface("2001:db8::5054:ff:fe00:2/64"), permanent=False)
    new = bridged(text, replace(CARD, addresses=(*CARD.addresses, from_router)))
    command = "echo 2 > /proc/sys/net/ipv6/conf/vmbr0/accept_ra || true"
    assert options_of(new, "vmbr0").get("up") == (None if text == DHCP else command)


def test_commands_follow_the_address_and_hardware_settings_stay_with_the_card() -> None:
    route, offload = "ip route add 10.0.0.0/8 dev eno1 # not eno10 or eno1.5", "ethtool -K eno1 tso off"
    new = bridged(f"{STATIC}\tmtu 9000\n\tup {route}\n\tpost-up {offload}\n")
    assert options_of(new, "eno1") == {"post-up": offload, "mtu": "9000"} and new.hotplug("eno1")
    options = options_of(new, "vmbr0")
    assert (options["up"], options["mtu"]) == (route.replace("dev eno1", "dev vmbr0"), "9000")


def test_a_bond_keeps_its_members_and_starts_before_the_bridge() -> None:
    text = "auto lo bond0\niface bond0 inet dhcp\n\tbond-slaves eno1\n"
    new = bridged(text, replace(CARD, index=4, name="bond0", kind="bond"), PORT)
    assert options_of(new, "bond0") == {"bond-slaves": "eno1"}
    assert new.automatic_names() == ("lo", "bond0", "vmbr0")
    assert "bridge-waitport" not in options_of(new, "vmbr0")


def test_a_chosen_card_without_a_stanza_leaves_the_other_card_alone() -> None:
    new = bridged(DHCP, card="eno2")
    assert new.render().startswith(DHCP)
    assert options_of(new, "vmbr0")["hwaddress"] == SPARE.mac


def test_other_cards_in_included_files_are_no_obstacle() -> None:
    assert planned(DHCP, included="auto eno2\niface eno2 inet dhcp\n") == planned(DHCP)


@pytest.mark.parametrize(("text", "included"), [(BRIDGED, ""), (HEAD, BRIDGED)])
def test_a_second_run_changes_nothing(text: str, included: str) -> None:
    assert planned(text, TAP, PORT, BRIDGE, included=included) == FirstBridge("eno1", None)


@pytest.mark.parametrize(
    ("text", "links", "options", "message"),
    [
        (HEAD, [CARD], {"included": "iface eno1 inet dhcp\n"}, "in /etc/network/interfaces.d/setup"),
        (HEAD, [CARD], {"manager": "dhcpcd.service"}, "dhcpcd.service manages 'eno1'"),
        (DHCP, [CARD], {"manager": "netplan"}, "both netplan and /etc/network/interfaces"),
        (DHCP, [CARD], {"manager": WIRELESS}, "'eno1' is a Wi-Fi card"),
        (HEAD, [CARD], {}, "has an address that /etc/network/interfaces does not give it"),
        (DHCP, [replace(CARD, mac="")], {}, "not an Ethernet card"),
        (DHCP.replace("dhcp", "ppp"), [CARD], {}, "uses the method 'ppp'"),
        (DHCP + "iface eno1:1 inet static\n", [CARD], {}, "has the alias 'eno1:1'"),
        (DHCP + "iface br0 inet manual\n bridge_ports eno1\n", [CARD], {}, "already part of 'br0'"),
        (HEAD, [PORT, replace(BRIDGE, name="br0")], {}, "'br0' is already a bridge"),
        (HEAD, [PORT, replace(BRIDGE, name="br0")], {"card": "eno1"}, "already part of 'br0'"),
        (BRIDGED, [CARD], {}, "'vmbr0' is configured in /etc/network/interfaces, but is not up"),
        (BRIDGED, [PORT, BRIDGE, SPARE], {"card": "eno2"}, "is not a bridge on 'eno2'"),
        (BRIDGED, [PORT, BRIDGE, SPARE], {"card": "eno2"}, "choose another name with --bridge$"),
        (BRIDGED, [PORT, replace(BRIDGE, addresses=()), SPARE], {"card": "eno2"}, "remove the bridge first"),
        (BRIDGED, [TAP, BRIDGE], {}, "is not a bridge on a card"),
        (HEAD, [PORT, BRIDGE], {}, "already exists, but is not in /etc/network/interfaces"),
    ],
)
def test_a_bridge_that_can_not_work_is_refused(
    text: str, links: list[Link], options: dict[str, str], message: str
) -> None:
    with pytest.raises(Conflict, match=message):
        planned(text, *links, **options)


@pytest.mark.parametrize(
    ("links", "card", "line"),
    [
        ([CARD, SPARE], "eno1", "moving the addresses of eno1 to vmbr0; connections pause for a moment"),
        ([SPARE], "eno2", "creating vmbr0 on eno2, which has no address"),
        ([CARD, SPARE], "eno2", "creating vmbr0 on eno2, which has no address; the default route uses eno1"),
    ],
)
def test_the_log_says_whether_the_card_has_addresses(links: list[Link], card: str, line: str) -> None:
    assert announcement(running(*links), "vmbr0", card) == line


@pytest.mark.parametrize(
    ("links", "card", "message"),
    [
        ([CARD], "eno7", "no network card 'eno7'"),
        ([SPARE], None, "no card has a default route or an address"),
        ([CARD, replace(SPARE, gateways=("198.51.100.1",))], None, "any of 'eno1', 'eno2'"),
    ],
)
def test_an_unclear_card_is_refused(links: list[Link], card: str | None, message: str) -> None:
    with pytest.raises(ParameterError, match=message):
        planned(DHCP, *links, card=card)


@pytest.mark.parametrize(
    ("old_ports", "old_mac", "ports", "mac"),
    [
        ("none", None, "eno1", MAC),
        ("none", None, "bond0", SPARE.mac),
        ("eno1", MAC, "eno2 eno1", MAC),
        ("eno1", MAC, "eno2", SPARE.mac),
        ("eno1", f"ether {MAC}", "eno2", SPARE.mac),
        ("eno1", MAC, "none", None),
        ("eno1", "02:00:00:00:00:77", "eno2", "02:00:00:00:00:77"),
        ("eno1", "random", "eno2", "random"),
        ("eno1", None, "eno1", None),
    ],
)
def test_a_bridge_has_the_mac_address_of_its_card_unless_another_is_set(
    old_ports: str, old_mac: str | None, ports: str, mac: str | None
) -> None:
    text = f"iface bond0 inet manual\n bond-slaves eno2\niface vmbr0 inet dhcp\n bridge-ports {old_ports}\n"
    old = Interfaces.parse(text + (f" hwaddress {old_mac}\n" if old_mac else ""))
    new = change(old, "vmbr0", {"type": "bridge", "bridge_ports": tuple(ports.split())})
    assert options_of(with_port_identity(old, new, "vmbr0", [CARD, SPARE]), "vmbr0").get("hwaddress") == mac


@pytest.mark.parametrize(
    ("addresses", "foreign", "expected"),
    [
        ("192.168.1.5/24 2a00::5/64", "", ""),
        ("100.64.0.5/10", "", ""),
        ("fd00::5/64 fe80::5/64", "", ""),
        ("11.0.0.5/32 10.0.0.5/8", "netplan", "public"),
        ("2a00::5/64 169.254.0.5/16", "", "public"),
        ("192.168.1.5/24", WIRELESS, "wireless"),
    ],
)
def test_a_public_address_and_wifi_speak_against_a_bridge(
    addresses: str, foreign: str, expected: str
) -> None:
    card = replace(CARD, addresses=tuple(Address(ip_interface(each)) for each in addresses.split()))
    assert caution(Facts(Interfaces.parse(HEAD), (), running(card, SPARE), {"eno1": foreign})) == expected
