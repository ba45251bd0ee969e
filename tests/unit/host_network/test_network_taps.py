"""Tests that running guests keep their bridges and VLANs when the node's network changes."""

from __future__ import annotations

from dataclasses import replace

import pytest
from network_world import BRIDGE, BRIDGED, PORT, SPARE, TAP, running

from kvorum.core.errors import Conflict
from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.kernel import Link
from kvorum.host_network.steps import Running
from kvorum.host_network.taps import check, reconnect

AWARE = replace(BRIDGE, vlan_aware=True)
TAGGED = replace(TAP, untagged=20, tagged=((30, 30), (40, 42)))
LOOSE = replace(TAP, master=None, up=False)


def commands(now: Running, *history: Running, configured: tuple[str, ...] = ()) -> list[str]:
    steps, cut_off = reconnect(history, now, configured)
    assert cut_off == {}
    return [" ".join(argv) for step in steps for argv in step.commands]


def test_a_tap_that_is_still_on_a_bridge_is_left_alone() -> None:
    assert commands(running(BRIDGE, TAP), running(AWARE, TAGGED)) == []


def test_a_tap_returns_to_a_bridge_that_was_created_again_and_is_brought_up() -> None:
    assert commands(running(replace(BRIDGE, index=7), LOOSE), running(LOOSE), running(BRIDGE, TAP)) == [
        "ip link set dev tap100i0 down master vmbr0",
        "ip link set dev tap100i0 up",
    ]


def test_a_tap_gets_its_vlans_before_it_is_brought_up() -> None:
    assert commands(running(AWARE, LOOSE), running(AWARE, TAGGED)) == [
        "ip link set dev tap100i0 down master vmbr0",
        "bridge vlan del dev tap100i0 vid 1",
        "bridge vlan add dev tap100i0 vid 20 pvid untagged",
        "bridge vlan add dev tap100i0 vid 30",
        "bridge vlan add dev tap100i0 vid 40-42",
        "ip link set dev tap100i0 up",
    ]


def test_a_guest_that_changed_its_bridge_meanwhile_stays_on_the_newer_one() -> None:
    other = Link(5, "vmbr1", "bridge")
    history = (running(BRIDGE, other, replace(TAP, master=5)), running(BRIDGE, other, TAP))
    assert commands(running(BRIDGE, other, LOOSE), *history)[0].endswith("master vmbr1")


def test_the_new_tap_of_a_guest_that_is_starting_is_left_alone() -> None:
    assert commands(running(BRIDGE, replace(LOOSE, index=10)), running(BRIDGE, TAP)) == []


@pytest.mark.parametrize("now", [running(LOOSE), running(BRIDGE, LOOSE)], ids=["no bridge", "no VLANs"])
def test_a_tap_whose_network_is_gone_is_reported_and_joins_no_other(now: Running) -> None:
    assert reconnect([running(AWARE, TAGGED)], now) == ([], {"tap100i0": "vmbr0"})


def test_the_bridge_of_a_vlan_gets_its_device_back_after_a_bond_was_created_again() -> None:
    rest = (BRIDGE, Link(5, "bond0", "bond", master=4), Link(6, "vmbr0v5", "bridge"))
    devices = (Link(7, "bond0.5", "vlan", master=6, vlan=5), Link(8, "bond0.9", "vlan", vlan=9))
    assert commands(running(*rest), running(*rest, *devices)) == [
        "ip link add link bond0 name bond0.5 type vlan id 5",
        "ip link set dev bond0.5 master vmbr0v5 up",
    ]


VLAN_BRIDGE, CARRIER = Link(6, "vmbr0v5", "bridge"), Link(7, "eno1.5", "vlan", master=6, vlan=5)
ON_ENO1 = running(BRIDGE, PORT, SPARE, VLAN_BRIDGE, CARRIER, TAP)
ON_ENO2 = running(BRIDGE, replace(PORT, master=None), replace(SPARE, master=4), VLAN_BRIDGE, CARRIER, TAP)
ADD_ENO2 = ["ip link add link eno2 name eno2.5 type vlan id 5", "ip link set dev eno2.5 master vmbr0v5 up"]


def test_the_bridge_of_a_vlan_follows_its_bridge_to_another_card() -> None:
    assert commands(ON_ENO1, ON_ENO1) == []
    assert commands(ON_ENO2, ON_ENO1) == ["ip link delete dev eno1.5", *ADD_ENO2]


def test_the_bridge_of_a_vlan_gets_a_device_on_an_added_card() -> None:
    assert commands(running(*ON_ENO2.links.values(), PORT), ON_ENO1) == ADD_ENO2


def test_a_rollback_takes_the_bridge_of_a_vlan_back_to_the_old_card() -> None:
    moved = (VLAN_BRIDGE, Link(8, "eno2.5", "vlan", master=6, vlan=5))
    tried = running(BRIDGE, replace(PORT, master=None), replace(SPARE, master=4), *moved)
    assert commands(running(BRIDGE, PORT, SPARE, *moved), tried, ON_ENO1) == [
        "ip link delete dev eno2.5",
        "ip link add link eno1 name eno1.5 type vlan id 5",
        "ip link set dev eno1.5 master vmbr0v5 up",
    ]


def test_the_administrators_own_vlan_interfaces_are_not_deleted_or_taken() -> None:
    assert commands(ON_ENO2, ON_ENO1, configured=("vmbr0v5",)) == []
    assert commands(ON_ENO2, ON_ENO1, configured=("eno1.5",)) == [
        "ip link set dev eno1.5 nomaster",
        *ADD_ENO2,
    ]
    used = running(
        *ON_ENO2.links.values(), Link(12, "vmbr1", "bridge"), Link(8, "eno2.5", "vlan", master=12, vlan=5)
    )
    assert commands(used, ON_ENO1) == ["ip link delete dev eno1.5"]


def test_a_bridge_must_stay_vlan_aware_while_a_guest_has_a_tag_on_it() -> None:
    check(Interfaces.parse(BRIDGED + "\tbridge-vlan-aware yes\n"), running(PORT, AWARE, TAGGED))
    check(Interfaces.parse(BRIDGED), running(PORT, AWARE, replace(TAP, untagged=1)))
    with pytest.raises(Conflict, match=r"'vmbr0' must stay VLAN aware, .* VLAN 20 on it \(tap100i0\)"):
        check(Interfaces.parse(BRIDGED), running(PORT, AWARE, TAGGED))


def test_a_bridge_that_has_become_vlan_aware_gets_the_frames_of_its_vlans_back() -> None:
    aware = running(AWARE, PORT, SPARE, VLAN_BRIDGE, CARRIER, TAP)
    assert commands(aware, ON_ENO1) == ["ip link delete dev eno1.5"]
    assert commands(aware, ON_ENO1, configured=("eno1.5",)) == ["ip link set dev eno1.5 nomaster"]
    assert commands(aware, ON_ENO1, configured=("vmbr0v5",)) == []
    assert commands(running(AWARE, PORT, VLAN_BRIDGE), ON_ENO1) == []


def test_a_bridge_can_not_become_vlan_aware_while_a_guest_is_on_the_bridge_of_one_of_its_vlans() -> None:
    text, on_vlan = (
        BRIDGED + "\tbridge-vlan-aware yes\n",
        (PORT, VLAN_BRIDGE, CARRIER, replace(TAP, master=6)),
    )
    with pytest.raises(Conflict, match=r"'vmbr0' can't become VLAN aware, .* VLAN 5 .* \(tap100i0\)"):
        check(Interfaces.parse(text), running(BRIDGE, *on_vlan))
    check(Interfaces.parse(text), ON_ENO1)
    check(Interfaces.parse(BRIDGED), running(BRIDGE, *on_vlan))
    check(Interfaces.parse(text + "iface vmbr0v5 inet manual\n"), running(BRIDGE, *on_vlan))
    # If the administrator has made the change by hand, the guest keeps its network.
    check(Interfaces.parse(text), running(AWARE, *on_vlan))
    assert commands(running(AWARE, *on_vlan), running(BRIDGE, *on_vlan)) == []


def test_the_untagged_vlan_of_a_card_is_not_taken_for_a_guests() -> None:
    check(Interfaces.parse(BRIDGED), running(replace(PORT, untagged=20), AWARE))
