"""Tests the netlink requests against the real kernel, in a network namespace of their own."""

import os
import subprocess
from collections.abc import Iterator

import pytest

from kvorum.core.own_interfaces import is_own_address
from kvorum.core.sandbox_launcher import call
from kvorum.host_network import kernel, rtnetlink
from kvorum.host_network.links import wiring
from kvorum.host_network.links.vlan import Cable
from kvorum.network.firewall import connections, netfilter

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a network namespace")
NEW_NETWORK, MAC = 0x40000000, "bc:24:11:00:00:01"


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with os.fdopen(os.open("/proc/thread-self/ns/net", os.O_RDONLY)) as own:
        call("unshare", NEW_NETWORK)
        yield
        call("setns", own.fileno(), NEW_NETWORK)


def shell(script: str) -> str:
    return subprocess.check_output(["sh", "-ec", script], text=True)


def links() -> dict[str, kernel.Link]:
    return {link.name: link for link in kernel.read()}


def test_a_pair_is_made_attached_limited_and_removed() -> None:
    rtnetlink.add_bridge("vmbr0")
    rtnetlink.add_veth("a", "b", 1400, MAC.upper())
    with pytest.raises(FileExistsError):
        rtnetlink.add_bridge("vmbr0")
    bridge, port = map(rtnetlink.index_of, ("vmbr0", "a"))
    rtnetlink.change(port, up=True)
    rtnetlink.change(port, master=bridge, mtu=9000)
    a, b = links()["a"], links()["b"]
    assert (a.kind, a.master, a.mtu, a.up) == ("veth", bridge, 9000, True)
    assert (b.mtu, b.mac, b.up) == (1400, MAC, False)
    for _ in range(2):
        wiring.remove_rate(port)
        wiring.set_rate(port, Cable("vmbr0", 1500, rate_bytes_s=1_000_000))
    assert "rate 8Mbit burst 96Kb lat 50ms" in shell("tc qdisc show dev a")
    wiring.remove_rate(port)
    wiring.remove_rate(port)
    rtnetlink.change(port, master=0, up=False)
    assert (links()["a"].master, links()["a"].up) == (None, False)
    rtnetlink.delete(port)
    assert "b" not in links()


def test_addresses_gateways_and_neighbours_are_read() -> None:
    shell(f"""
        ip link add x up type veth peer y; ip link set y up
        ip address add 192.0.2.2/24 dev x; ip address add 2001:db8::2/64 dev x valid_lft 900 preferred_lft 0
        ip route add default via 192.0.2.1; ip route add default via fe80::1 dev x
        ip route add default via 192.0.2.9 table 510; ip neighbour add 2001:db8::7 lladdr {MAC} dev x
        seq -f 'route add 2001:db8:%g::/48 via fe80::9 dev x' 2000 | ip -batch -
    """)
    card = links()["x"]
    found = [(str(each.interface), each.permanent, each.deprecated) for each in card.addresses]
    assert found[:2] == [("192.0.2.2/24", True, False), ("2001:db8::2/64", False, True)]
    assert card.gateways == ("192.0.2.1", "fe80::1")
    assert ("2001:db8::7", MAC) in kernel.ipv6_neighbours()


def test_netfilter_answers() -> None:
    assert netfilter.table_handle("inet", "test") is None
    shell("nft add table inet test")
    assert netfilter.table_handle("inet", "test")
    assert connections.of_guest(100) == ([], True)


@pytest.mark.parametrize("binds_any", [0, 1])
def test_a_file_server_is_this_node_only_if_the_node_has_its_address(binds_any: int) -> None:
    shell(
        f"for version in 4 6; do echo {binds_any} >/proc/sys/net/ipv$version/ip_nonlocal_bind; done; "
        "ip link set lo up; ip link add name a type veth peer name b; ip link set dev a up; "
        "for own in 192.0.2.1/24 192.0.2.2/24 2001:db8::1/64 fe80::1/64; do ip address add $own dev a nodad; "
        "done"
    )
    own = ["127.0.1.1", "::1", "192.0.2.1", "192.0.2.2", "2001:0db8:0:0:0:0:0:1", "fe80::1%a"]
    others = ["192.0.2.3", "198.51.100.1", "2001:db8::2", "fe80::2%a"]
    assert list(filter(is_own_address, own + others)) == own
