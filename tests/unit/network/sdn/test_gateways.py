"""Tests which node becomes a network's gateway, and which changes a node refuses."""

from __future__ import annotations

import itertools
from dataclasses import replace
from ipaddress import IPv4Address

import msgspec
import pytest
from vnet_samples import VNETS, ZONES, networks, subnet

from kvorum.host_network.vnets.model import Networks
from kvorum.host_network.vnets.stored import Gateway, Report
from kvorum.network.sdn import arp, checks
from kvorum.network.sdn.gateways import View, acting, successor, without_quorum
from kvorum.network.sdn.host import Host, Interface

LAB, NODES = networks().vnets["lab"], ("n1", "n2", "n3")
FIT = dict.fromkeys(NODES, Report(1))
HOST = Host(
    (Interface("eth0", 1500, False, ("192.0.2.1/24",)), Interface("vmbr0", 1500, True)), {}, "192.0.2.1"
)


def test_the_gateway_stays_unless_another_node_is_better() -> None:
    assert successor(LAB, "n2", NODES, FIT, ()) == "n2"
    assert successor(LAB, "n2", ("n1", "n3"), FIT, ()) == "n1"
    assert successor(LAB, "n1", NODES, FIT, ("n1", "n2")) == "n3"
    assert successor(LAB, "n2", NODES, FIT, NODES) == "n2"
    for worse in (
        Report(1, has_way_out=False),
        Report(1, failures={"lab": "x"}),
        Report(1, troubles={"lab": "x"}),
        Report(1, faults={"lab": "x"}),
    ):
        assert successor(LAB, "n1", NODES, FIT | {"n1": worse}, ()) == "n2"
    assert successor(LAB, "n1", NODES, dict.fromkeys(NODES, Report(1, overlapping=("lab",))), ()) == ""
    assert successor(replace(LAB, nodes=frozenset({"n3"})), "n1", NODES, FIT, ()) == "n3"


def test_a_gateway_whose_daemon_is_down_stays_and_a_stand_in_is_confirmed() -> None:
    assert successor(LAB, "n1", NODES, {"n2": Report(1)}, ()) == "n1"
    assert successor(LAB, "n1", ("n2", "n3"), FIT | {"n3": Report(1, serving=("lab",))}, ()) == "n3"


def test_a_stand_in_goes_on_until_the_holders_daemon_is_back() -> None:
    assert acting("lab", "n1", NODES, {"n2": ("lab",), "n3": ()}) == "n2"
    assert acting("lab", "n1", NODES, {"n1": (), "n2": ("lab",)}) == "n1"
    assert acting("lab", "n1", NODES, {"n2": (), "n3": ()}) == "n1"


@pytest.mark.parametrize("size", [1, 2, 3])
def test_the_nodes_of_a_part_without_quorum_agree_on_one_of_them(size: int) -> None:
    choices = [Gateway(node, term) for term, node in enumerate(("n1", "n3", "n9"), 1)]
    for part in itertools.combinations(NODES, size):
        for known, serving in itertools.product(itertools.product(choices, repeat=size), (*part, "")):
            views = {
                node: View(False, {"lab": gateway}, Report(1, serving=("lab",) * (node == serving)))
                for node, gateway in zip(part, known, strict=True)
            }
            answers = {
                without_quorum(LAB, dict(order), part) for order in itertools.permutations(views.items())
            }
            assert len(answers) == 1 and answers <= set(part)


def test_a_node_that_reaches_the_majority_never_stands_in() -> None:
    own = View(False, {"lab": Gateway("n1", 1)}, Report(1, serving=("lab",)))
    assert (
        without_quorum(LAB, {"n1": own, "n2": View(True, {"lab": Gateway("n2", 2)}, Report(1))}, ["n1"])
        == "n2"
    )
    assert (
        without_quorum(LAB, {"n1": own, "n2": View(True, {"lab": Gateway("n3", 2)}, Report(1))}, ["n1"]) == ""
    )


@pytest.mark.parametrize(
    ("host", "texts", "refusal"),
    [
        (
            {"destinations": {"10.0.0.0/8": "a route on wg0"}},
            {},
            "overlaps 10.0.0.0/8, a route on wg0 of node n1",
        ),
        ({"destinations": {"10.7.0.53/32": "a name server"}}, {}, "overlaps 10.7.0.53/32, a name server"),
        ({"is_dns_taken": True}, {}, "a program on node n1 has port 53"),
        ({"has_dnsmasq": False}, {}, "apt install dnsmasq-base"),
        ({}, {"zones": ZONES.replace("1\n", "1\n\tmtu 1500\n", 1)}, "or give the network the MTU 1450"),
        (
            {},
            {"vnets": VNETS.replace("vnet: lab", "vnet: eth0"), "subnets": ""},
            "has its own interface 'eth0'",
        ),
        ({}, {"vnets": f"{VNETS}\tkvorum-address 192.0.2.1\n"}, "192.0.2.1 belongs to node n1"),
        ({}, {"vnets": f"{VNETS}\tkvorum-address 192.0.3.1\n"}, "is in no network of node n1"),
        (
            {},
            {"zones": "simple: lab\n\tnodes n2\n", "vnets": "vnet: vmbr0\n\tzone lab\n", "subnets": ""},
            "own interface",
        ),
        ({}, {"zones": "vlan: lab\n\tbridge vmbr1\n"}, "node n1 has no bridge 'vmbr1'"),
    ],
)
def test_a_node_refuses_what_it_cannot_have_but_only_once(
    host: dict, texts: dict[str, str], refusal: str
) -> None:
    hosts, after = {"n1": msgspec.structs.replace(HOST, **host)}, networks(**texts)
    assert [refusal in each for each in checks.refusals(Networks(), after, hosts)] == [True]
    assert not list(checks.refusals(after, after, hosts))


def test_a_network_fits_on_a_link_with_the_mtu_1280() -> None:
    interfaces = tuple(msgspec.structs.replace(each, mtu=1280) for each in HOST.interfaces)
    host = msgspec.structs.replace(HOST, interfaces=interfaces)
    assert checks.fitting_mtu([host]) == 1230
    after = networks(zones=ZONES.replace("1\n", "1\n\tmtu 1230\n", 1))
    assert not list(checks.refusals(Networks(), after, {"n1": host}))


def test_a_new_network_avoids_the_nodes_ranges_and_fits_the_smallest_link() -> None:
    small = Host(
        (Interface("wg0", 1420, False, ("10.77.0.2/24",)),), {"10.77.1.0/25": "a route"}, "10.77.0.2"
    )
    taken = networks(subnets=subnet().replace("10.7.0", "10.77.2"))
    assert str(checks.free_range([taken], [HOST, small])) == "10.77.3.0/24"
    assert checks.free_range([], [Host((), {"10.0.0.0/8": ""})])[1] == IPv4Address("172.27.0.1")
    assert (checks.fitting_mtu([HOST]), checks.fitting_mtu([HOST, small])) == (1450, 1370)


def test_nat_without_a_default_route_is_told_of_the_gateway_alone() -> None:
    stranded = Report(1, has_way_out=False, serving=("lab",))
    assert "the NAT of network 'lab' leads nowhere" in checks.reported(networks(), {"n1": stranded})["lab"]
    assert not checks.reported(networks(), {"n1": Report(1, has_way_out=False)})
    assert not checks.reported(networks(), {"n1": Report(1, serving=("lab",))})
    assert not checks.reported(networks(subnets=subnet(snat=False)), {"n1": stranded})


def test_no_node_hides_a_worse_report_of_another() -> None:
    rising = [Report(1, has_way_out=False, serving=("lab",))]
    rising += [Report(1, **{kind: {"lab": kind}}) for kind in ("troubles", "failures", "faults")]
    for milder, worse in itertools.combinations(rising, 2):
        for reports in ({"n1": milder, "n2": worse}, {"n1": worse, "n2": milder}):
            assert checks.reported(networks(), reports) == worse.troubles | worse.failures | worse.faults


def test_a_probe_that_cannot_be_sent_is_no_silence() -> None:
    assert arp.is_answered("no-such-card", IPv4Address("192.0.2.9")) is None
