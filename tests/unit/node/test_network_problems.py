"""Tests the entries about bridges and network programs in the list of problems."""

from __future__ import annotations

from dataclasses import replace

import pytest
from network_world import AUTO6, BRIDGE, BRIDGED, CARD, DHCP, ONE, PORT, STATIC, TWO, running

from kvorum.core.problems import Object, Problem
from kvorum.node.interfaces import Interfaces
from kvorum.node.network import Link
from kvorum.node.network_problems import problems_of
from kvorum.node.network_tools import Tools

LOOSE = replace(PORT, master=None)


def problems(text: str, links: list[Link], tools: Tools = ONE, *bridges: str) -> list[Problem]:
    return list(problems_of("n1", Interfaces.parse(text), tools, running(*links), {100: set(bridges)}))


@pytest.mark.parametrize(
    ("text", "links", "tools", "codes"),
    [
        (DHCP, [CARD], ONE, ["no-bridge"]),
        (DHCP, [CARD, Link(5, "docker0", "bridge"), Link(6, "veth1", "veth", master=5)], ONE, ["no-bridge"]),
        (STATIC + AUTO6, [CARD], TWO, ["no-bridge"]),
        (BRIDGED, [PORT, BRIDGE], ONE, []),
        ("", [PORT, replace(BRIDGE, name="br0")], Tools(""), []),
        (BRIDGED, [BRIDGE], ONE, ["bridge-port-missing"]),
        (BRIDGED, [LOOSE, BRIDGE], TWO, ["bridge-port-missing"]),
        (BRIDGED.replace("auto vmbr0\n", ""), [LOOSE], ONE, []),
        (BRIDGED.replace("ports eno1", "ports regex eno.*"), [PORT, BRIDGE], ONE, []),
        (BRIDGED, [PORT, BRIDGE], Tools("ifupdown"), ["network-package-missing"]),
        (BRIDGED, [LOOSE, BRIDGE], Tools(""), []),
    ],
)
def test_a_node_has_exactly_the_problems_of_its_network(
    text: str, links: list[Link], tools: Tools, codes: list[str]
) -> None:
    assert [problem.code for problem in problems(text, links, tools)] == codes


def test_a_missing_bridge_is_a_problem_of_the_guest_that_uses_it() -> None:
    (problem,) = problems(BRIDGED, [PORT, BRIDGE], ONE, "vmbr0", "vmbr1")
    assert (problem.code, problem.object) == ("guest-bridge-missing", Object.guest(100))
    assert "pvenode network bridge --bridge vmbr1" in problem.remedy


def test_dhcp_that_will_fail_at_the_next_boot_names_the_package() -> None:
    _, problem = problems(DHCP, [CARD], Tools("ifupdown2", frozenset({"dhcpcd"})))
    assert problem.values == {"node": "n1", "iface": "eno1", "package": "isc-dhcp-client"}
    assert problem.remedy == "Run 'apt install isc-dhcp-client' on n1."
