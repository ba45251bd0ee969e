"""Tests the entries about bridges and network programs in the list of problems."""

from __future__ import annotations

import struct
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from built import daemon_in
from memory_store import MemoryStore
from network_world import AUTO6, BRIDGE, BRIDGED, CARD, DHCP, ONE, PORT, STATIC, TAP, TWO, running

from kvorum.core import netlink
from kvorum.core.problems import Object, Problem
from kvorum.guests.model import registry
from kvorum.host_network.config import KEEP_TAPS
from kvorum.host_network.host import Iptables, NetworkHost
from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.kernel import Link, _with_vlans
from kvorum.host_network.tools import Tools
from kvorum.node.network_problems import CHECK, problems_of

KEPT = BRIDGED + "".join(f"\t{key} {value}\n" for key, value in KEEP_TAPS.items())
ONLY_TAPS = BRIDGED + "\tbridge-ports-condone-regex ^tap[0-9]+i[0-9]+\n"
VETH = Link(10, "veth200i0", kind="veth", master=4)
LOOSE = replace(PORT, master=None)
AWARE, TAGGED, PLAIN = replace(BRIDGE, vlan_aware=True), replace(TAP, untagged=20), replace(PORT, untagged=1)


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
        (BRIDGED, [replace(PORT, carrier=False), BRIDGE, TAP], ONE, ["bridge-unplugged"]),
        ("", [replace(PORT, carrier=False), BRIDGE], Tools(""), ["bridge-unplugged"]),
        (BRIDGED, [PORT, BRIDGE, replace(PORT, index=9, name="eno9", carrier=False)], ONE, []),
        (BRIDGED, [PORT, BRIDGE, replace(TAP, carrier=False)], ONE, []),
        (BRIDGED.replace("auto vmbr0\n", ""), [LOOSE], ONE, []),
        (BRIDGED.replace("ports eno1", "ports regex eno.*"), [PORT, BRIDGE], ONE, []),
        (BRIDGED, [PORT, BRIDGE], Tools("ifupdown"), ["network-package-missing"]),
        (BRIDGED, [LOOSE, BRIDGE], Tools(""), []),
        (BRIDGED, [PLAIN, AWARE, TAGGED], ONE, ["bridge-without-vlans"]),
        (BRIDGED, [PLAIN, AWARE, replace(TAP, untagged=1, tagged=((2, 4094),))], ONE, []),
        (KEPT, [replace(PLAIN, tagged=((2, 10),)), AWARE, TAGGED], TWO, []),
        (KEPT, [PORT, BRIDGE, TAP, VETH], TWO, []),
        (ONLY_TAPS, [PORT, BRIDGE, TAP], TWO, []),
        (ONLY_TAPS, [PORT, BRIDGE, VETH], ONE, []),
        (ONLY_TAPS, [PORT, BRIDGE, VETH], TWO, ["bridge-loses-guests"]),
        (BRIDGED, [PORT, BRIDGE, TAP], TWO, ["bridge-loses-guests"]),
        (KEPT, [replace(PORT, untagged=20), AWARE, TAGGED], TWO, []),
        ("", [AWARE, TAGGED], Tools(""), []),
    ],
)
def test_a_node_has_exactly_the_problems_of_its_network(
    text: str, links: list[Link], tools: Tools, codes: list[str]
) -> None:
    assert [problem.code for problem in problems(text, links, tools)] == codes


def test_a_missing_bridge_is_a_problem_of_the_guest_that_uses_it() -> None:
    (problem,) = problems(BRIDGED, [PORT, BRIDGE], ONE, "vmbr0", "vmbr1")
    assert (problem.code, problem.object) == ("guest-bridge-missing", Object.guest(100))
    assert "'pvenode network bridge --bridge vmbr1 --card CARD' with a free card" in problem.remedy


def test_the_remedy_for_the_first_bridge_needs_no_card() -> None:
    _, problem = problems(DHCP, [CARD], ONE, "vmbr0")
    assert "'pvenode network bridge --bridge vmbr0' on n1" in problem.remedy


def test_dhcp_that_will_fail_at_the_next_boot_names_the_package() -> None:
    _, problem = problems(DHCP, [CARD], Tools("ifupdown2", frozenset({"dhcpcd"})))
    assert problem.values == {"node": "n1", "iface": "eno1", "package": "isc-dhcp-client"}
    assert problem.remedy == "Run 'apt install isc-dhcp-client' on n1."


def test_a_message_from_the_cards_driver_does_not_hide_the_cards_vlans() -> None:
    def message(*vlans: tuple[int, int]) -> bytes:
        return b"".join(struct.pack("=4H", 8, 2, flags, vid) for vid, flags in vlans)

    card = _with_vlans(_with_vlans(PORT, message((1, 0x6), (2, 0x8), (4094, 0x10))), message())
    assert (card.untagged, card.tagged) == (1, ((2, 4094),))


@pytest.mark.parametrize(
    ("containers", "noun", "nouns"), [((), "VM", "VMs"), ((100,), "CT", "VMs and containers")]
)
def test_a_missing_bridge_names_the_guests_type(containers: tuple[int, ...], noun: str, nouns: str) -> None:
    node, guest = problems_of("n1", Interfaces.parse(""), ONE, running(), {100: {"vmbr0"}}, containers)
    assert node.message == f"Node n1 has no bridge, so its {nouns} can't reach the network."
    assert guest.message.startswith(f"{noun} 100 uses") and f"give the {noun} another" in guest.remedy


async def test_the_check_parses_an_unchanged_configuration_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, parse = MemoryStore("n1"), Mock(wraps=registry.parse_config)
    await store.write("nodes/n1/lxc/100.conf", "net0: name=eth0,bridge=vmbr7\n")
    monkeypatch.setattr(registry, "parse_config", parse)
    monkeypatch.setattr(NetworkHost, "running", AsyncMock(return_value=running(PORT, BRIDGE)))
    (check,) = (each for each in daemon_in(tmp_path, store).services.checks.all() if each.name == CHECK)
    for _ in range(2):
        assert "guest-bridge-missing" in [problem.code for problem in await check.find()]
    assert parse.call_count == 1


@pytest.mark.parametrize(
    ("carriers", "expected"),
    [
        ((True, True), []),
        ((True, False), [("warning", "eth1")]),
        ((True,), [("warning", "eth1")]),
        ((False, False), [("error", "eth0, eth1")]),
    ],
)
def test_a_bond_names_its_dead_and_missing_cards(carriers, expected) -> None:
    cards = [Link(20 + n, f"eth{n}", master=19, carrier=carrier) for n, carrier in enumerate(carriers)]
    found = problems(
        "iface bond0 inet manual\n\tbond-slaves eth0 eth1\n", [Link(19, "bond0", "bond"), *cards]
    )
    assert [(p.severity, p.values["ports"]) for p in found if p.code == "bond-card-down"] == expected


def test_a_node_on_wifi_is_told_what_its_guests_can_do() -> None:
    (problem,) = problems_of("n1", Interfaces.parse(""), ONE, running(CARD), {}, against="wireless")
    assert problem.code == "no-bridge-advised" and "--net0 virtio" in problem.remedy


async def test_a_blocked_bridge_is_found_without_docker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(NetworkHost, "running", AsyncMock(return_value=running(PORT, BRIDGE)))
    tables = [Iptables(version, "-P FORWARD DROP", True) for version in (4, 6)]
    monkeypatch.setattr(NetworkHost, "dropping_rules", AsyncMock(return_value=tables))
    (check,) = (x for x in daemon_in(tmp_path, MemoryStore("n1")).services.checks.all() if x.name == CHECK)
    (problem,) = (each for each in await check.find() if each.code == "network-blocked")
    assert problem.values["networks"] == "vmbr0"


@pytest.mark.parametrize(
    ("legacy", "dropping", "runs"),
    [("", None, 0), ("", "OUTPUT", 0), ("", "FORWARD", 2), ("", "INPUT", 2), ("filter", None, 1)],
)
async def test_iptables_runs_only_if_it_may_drop(tmp_path, monkeypatch, legacy, dropping, runs) -> None:
    def request(protocol: int, type: int, body: bytes) -> list[bytes]:
        if dropping is None:
            raise FileNotFoundError
        return [bytes(4) + netlink.attribute(5, (dropping.encode() not in body).to_bytes(4))]

    (tmp_path / "proc/net").mkdir(parents=True)
    (tmp_path / "proc/net/ip_tables_names").write_text(legacy)
    monkeypatch.setattr(netlink, "request", request)
    monkeypatch.setattr(NetworkHost, "call", call := AsyncMock())
    assert len(await NetworkHost(tmp_path).dropping_rules()) == call.await_count == runs
