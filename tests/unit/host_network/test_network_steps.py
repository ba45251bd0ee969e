"""Tests the steps that take the running network from one interfaces file to another."""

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
    MAC,
    ONE,
    PORT,
    SPARE,
    STATIC,
    STATIC6,
    TAP,
    TWO,
    running,
)

from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.kernel import Address, Link
from kvorum.host_network.steps import Ip, MoveLease, Running, Solicit, Start, Step, Stop, StopDhcp, plan
from kvorum.host_network.tools import Tools, lacks

BRIDGED_DHCP = "iface eno1 inet manual\nauto vmbr0\niface vmbr0 inet dhcp\n\tbridge-ports eno1\n"
WITH_GUEST = running(PORT, SPARE, BRIDGE, TAP)


def steps(old: str, new: str, tools: Tools, now: Running, before: Running | None = None) -> list[Step]:
    return plan(Interfaces.parse(old), Interfaces.parse(new), tools, now, before or now)


def started(planned: list[Step]) -> list[str]:
    return [" ".join(step.argv) for step in planned if isinstance(step, Start)]


def stopped(planned: list[Step]) -> dict[str, str]:
    return {step.iface: step.stanzas for step in planned if isinstance(step, Stop)}


def settings(planned: list[Step], word: str) -> list[tuple[str, str]]:
    """Returns the device and the value of each ``ip link set dev DEVICE WORD VALUE``."""
    commands = [step.arguments for step in planned if isinstance(step, Ip)]
    return [
        (command[3], command[5])
        for command in commands
        if command[:2] == ("link", "set") and command[4] == word
    ]


def test_comments_and_spelling_interrupt_nothing() -> None:
    assert (
        steps(BRIDGED, "# new\n" + BRIDGED.replace("bridge-ports ", "bridge_ports  "), ONE, WITH_GUEST) == []
    )


@pytest.mark.parametrize(("tools", "start"), [(ONE, "ifup --force vmbr0"), (TWO, "ifreload -a")])
def test_the_lease_moves_to_the_bridge_and_is_never_released(tools: Tools, start: str) -> None:
    planned = steps(DHCP, BRIDGED_DHCP, tools, running(CARD, eno1=tools.dhcp_client))
    assert planned[:2] == [StopDhcp("eno1"), MoveLease("eno1", "vmbr0")]
    assert not any("dhcp" in stanzas for stanzas in stopped(planned).values())
    assert Ip(("address", "flush", "dev", "eno1", "scope", "global")) in planned
    assert started(planned) == [start]


@pytest.mark.parametrize(
    ("tools", "client", "starts"),
    [
        (ONE, "dhcpcd", ["ifup --force eno1"]),
        (TWO, "dhclient", ["ifreload -a", "ifup eno1"]),
        (TWO, "dhcpcd", ["ifreload -a --exclude=^eno1$", "dhcpcd eno1"]),
    ],
)
def test_a_rollback_gives_a_hotplug_card_its_lease_and_its_client_back(
    tools: Tools, client: str, starts: list[str]
) -> None:
    now = running(PORT, BRIDGE, vmbr0=tools.dhcp_client)
    planned = steps(BRIDGED_DHCP, DHCP, tools, now, running(CARD, eno1=client))
    assert planned[:2] == [StopDhcp("vmbr0"), MoveLease("vmbr0", "eno1")]
    assert started(planned) == starts


def test_a_rollback_deletes_the_new_bridge_before_it_starts_the_card() -> None:
    planned = steps(BRIDGED, STATIC, ONE, running(PORT, BRIDGE), running(CARD))
    assert list(stopped(planned)) == ["vmbr0", "eno1"] and "bridge-ports" in stopped(planned)["vmbr0"]
    assert planned[-1] == Start(("ifup", "--force", "eno1"), ("eno1",))


@pytest.mark.parametrize("spelling", ["bridge-ports", "bridge_ports"])
@pytest.mark.parametrize(
    ("old_words", "new_words"),
    [
        ("192.0.2.5", "192.0.2.6"),
        ("ports eno1", "ports eno2"),
        ("inet manual", "inet manual\n\tlink-speed 100"),
    ],
)
def test_ifupdown_never_deletes_a_bridge_that_stays(spelling: str, old_words: str, new_words: str) -> None:
    old = BRIDGED.replace("bridge-ports", spelling)
    planned = steps(old, old.replace(old_words, new_words), ONE, WITH_GUEST)
    assert "ports" not in stopped(planned)["vmbr0"] and "address 192.0.2.5/24" in stopped(planned)["vmbr0"]
    assert started(planned)[-1] == "ifup --force vmbr0"
    assert settings(planned, "down") == ([("eno1", "nomaster")] if "eno2" in new_words else [])


def test_a_changed_bond_restarts_the_interfaces_above_it_in_order() -> None:
    old = "auto bond0\niface bond0 inet manual\n bond-slaves eno1\n" + BRIDGED.replace(
        "ports eno1", "ports bond0.5"
    )
    links = (Link(5, "bond0", "bond"), Link(6, "bond0.5", "vlan", master=4), replace(PORT, master=5), BRIDGE)
    planned = steps(old, old.replace("slaves eno1", "slaves eno1 eno2"), ONE, running(*links))
    assert list(stopped(planned)) == ["vmbr0", "bond0"]
    assert started(planned) == ["ifup --force bond0", "ifup --force vmbr0"]


@pytest.mark.parametrize("now", [running(CARD), running(replace(PORT, master=None), BRIDGE)])
def test_a_reload_repairs_a_bridge_whose_card_came_late(now: Running) -> None:
    assert started(steps(BRIDGED, BRIDGED, ONE, now)) == ["ifup --force vmbr0"]


@pytest.mark.parametrize(
    ("old", "new", "before", "mtu"),
    [
        ("", "\tmtu 9000\n", 1500, "9000"),
        ("\tmtu 9000\n", "", 9000, "1500"),
        ("\tmtu 9000\n", "", 1450, "1450"),
    ],
    ids=["set", "removed", "rolled back"],
)
def test_with_ifupdown_the_port_follows_the_mtu_of_its_bridge(
    old: str, new: str, before: int, mtu: str
) -> None:
    earlier = running(replace(PORT, mtu=before), replace(BRIDGE, mtu=before))
    planned = steps(BRIDGED + old, BRIDGED + new, ONE, WITH_GUEST, earlier)
    assert settings(planned, "mtu") == [("eno1", mtu), ("vmbr0", mtu)]


@pytest.mark.parametrize("tools", [ONE, TWO])
def test_a_rollback_takes_back_the_mac_address_of_a_bridge(tools: Tools) -> None:
    before = running(PORT, replace(BRIDGE, mac="0e:31:1a:ea:5b:10"))
    planned = steps(f"{BRIDGED}\thwaddress {MAC}\n", BRIDGED, tools, WITH_GUEST, before)
    assert settings(planned, "address") == [("vmbr0", "0e:31:1a:ea:5b:10")]


@pytest.mark.parametrize(
    "text", [DHCP, STATIC, STATIC + AUTO6, STATIC + STATIC6, DHCP + "iface eno1 inet6 dhcp\n"]
)
def test_ifupdown2_accepts_the_files_that_it_can_bring_up(text: str) -> None:
    assert lacks(Interfaces.parse(text), TWO) == []


@pytest.mark.parametrize(("ipv6", "line"), [(AUTO6, "inet6 auto"), (STATIC6, "inet6 static")])
def test_ifupdown2_refuses_dhcp_beside_another_method_for_ipv6(ipv6: str, line: str) -> None:
    file = Interfaces.parse(DHCP + ipv6)
    (lack,) = lacks(file, TWO)
    assert f"remove the stanza '{line}'" in lack.sentence(TWO)
    assert lacks(file, ONE) == []


@pytest.mark.parametrize("old", [STATIC, BRIDGED])
def test_routers_are_asked_again_for_the_ipv6_address_that_ifupdown2_removes(old: str) -> None:
    from_router = (Address(ip_interface("2001:db8::5054:ff:fe00:2/64"), permanent=False),)
    links = [CARD] if old == STATIC else [BRIDGE, PORT]
    assert Solicit("vmbr0") not in steps(old, BRIDGED, TWO, running(*links))
    links[0] = replace(links[0], addresses=from_router)
    assert steps(old, BRIDGED, TWO, running(*links))[-1] == Solicit("vmbr0")
