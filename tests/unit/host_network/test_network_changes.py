"""Tests the API's network changes on a simulated host: the first bridge, running guests, and HA."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from ipaddress import ip_interface
from pathlib import Path

import pytest
from built import substitute
from memory_store import MemoryStore
from network_world import BRIDGE, BRIDGED, CARD, DHCP, MAC, ONE, PORT, SPARE, STATIC, TAP, TWO, running
from node_world import Rights
from stand_ins import Lines

from kvorum.api.declaration import Context, Identity, Services
from kvorum.cluster.fencing import Fencing
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.host_files import HostFiles
from kvorum.ha.daemons.followers import Followers
from kvorum.ha.requests.managed import ManagedGuests
from kvorum.host_network import config as network_config
from kvorum.host_network.apply import CURRENT, PENDING, NetworkChange
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.kernel import Address, Link
from kvorum.host_network.rollback import Reachability
from kvorum.host_network.steps import Attach, Running, Step
from kvorum.host_network.tools import Tools
from kvorum.node.methods import network
from kvorum.node.methods.network import Apply, Interface, NewBridge
from kvorum.store.api import Member, Membership


class Armed(Fencing):
    def armed(self) -> bool:
        return True


class Node(NetworkHost):
    """A node whose network becomes ``after_load`` as soon as any steps run."""

    def __init__(self, etc: Path, text: str, *links: Link, tools: Tools = ONE) -> None:
        super().__init__(etc / "root")
        self.installed, self.now, self.after_load = tools, running(*links), running(*links)
        self.steps: list[Step] = []
        self.fails = False
        self.files, self.store, services = HostFiles(etc), MemoryStore("n1"), Services()
        self.files.write(CURRENT, text)
        services.add(HostFiles, self.files)
        services.add(NetworkHost, self)
        services.add(Fencing, ManagedGuests(MemoryStore(), Followers(), lambda vmid: False))
        services.add(NetworkChange, NetworkChange(self.files, self, self.probe, etc / "attempt.json"))
        self.ctx = Context(self.store, services, Identity("root@pam"), Rights())

    def tools(self) -> Tools:
        return self.installed

    async def running(self) -> Running:
        return self.now

    async def probe(self) -> Reachability:
        return Reachability()

    async def run(self, steps: Sequence[Step], log: object, *, keep_going: bool = False) -> None:
        self.steps += steps
        self.now = self.after_load
        if self.fails and not isinstance(steps[0], Attach):
            raise KvorumError("ifreload could not set up 'vmbr0'")

    async def apply(self, text: str) -> Lines:
        self.files.write(PENDING, text)
        await (await network.reload(self.ctx, Apply(node="n1"))).run(log := Lines())
        return log

    async def join_cluster(self, *addresses: str, armed: bool = True) -> None:
        links = "".join(f"ring{number}_addr: {address}\n" for number, address in enumerate(addresses))
        nodes = f"nodelist {{\nnode {{\nname: n1\nnodeid: 1\n{links}}}\n}}\n"
        await self.store.write("corosync.conf", f"totem {{\nversion: 2\ncluster_name: lab\n}}\n{nodes}")
        members = (Member("n1", 1, addresses[0], online=True), Member("n2", 2, "192.0.2.6", online=True))
        self.store.set_membership(Membership("lab", members, quorate=True, version=2))
        if armed:
            substitute(self.ctx.services, Fencing, Armed())


async def test_the_first_bridge_is_applied_at_once_and_only_once(tmp_path: Path) -> None:
    node = Node(tmp_path, DHCP, CARD)
    node.after_load = running(PORT, BRIDGE)
    await (await network.create_bridge(node.ctx, NewBridge(node="n1"))).run(Lines())
    assert "iface vmbr0 inet dhcp" in node.files.read(CURRENT) and node.steps
    node.steps.clear()
    await (await network.create_bridge(node.ctx, NewBridge(node="n1"))).run(log := Lines())
    assert (node.steps, log.lines) == ([], ["vmbr0 is already a bridge on eno1; nothing was changed"])


async def test_the_first_bridge_never_discards_pending_changes(tmp_path: Path) -> None:
    node = Node(tmp_path, DHCP, CARD)
    work = await network.create_bridge(node.ctx, NewBridge(node="n1"))
    node.files.write(PENDING, STATIC)
    with pytest.raises(Conflict, match="changed in the meantime"):
        await work.run(Lines())
    with pytest.raises(Conflict, match="other network changes are pending"):
        await network.create_bridge(node.ctx, NewBridge(node="n1"))
    assert (node.files.read(CURRENT), node.files.read(PENDING)) == (DHCP, STATIC)


async def test_a_bridge_from_the_api_refuses_a_port_with_dhcp_and_gets_the_mac_of_another(
    tmp_path: Path,
) -> None:
    node = Node(tmp_path, DHCP, CARD, SPARE)
    with pytest.raises(ParameterError, match="'eno1' gets an address by DHCP"):
        await network.create(
            node.ctx, Interface(node="n1", iface="vmbr0", type="bridge", bridge_ports="eno1")
        )
    await network.create(node.ctx, Interface(node="n1", iface="vmbr0", type="bridge", bridge_ports="eno2"))
    assert f"\thwaddress {SPARE.mac}\n" in node.files.read(PENDING) and MAC not in node.files.read(PENDING)


FROM_ROUTER = (Address(ip_interface("2001:db8::5054:ff:fe00:2/64"), permanent=False),)
ACCEPT_RA = "\tup echo 2 > /proc/sys/net/ipv6/conf/vmbr0/accept_ra || true\n"


@pytest.mark.parametrize(
    ("addresses", "cidr", "count"),
    [(FROM_ROUTER, "192.0.2.5/24", 1), ((), "192.0.2.5/24", 0), (FROM_ROUTER, None, 0)],
)
async def test_a_static_bridge_from_the_api_keeps_listening_to_the_ipv6_routers_of_its_card(
    tmp_path: Path, addresses: tuple[Address, ...], cidr: str | None, count: int
) -> None:
    node = Node(tmp_path, "iface eno1 inet manual\n", replace(CARD, addresses=addresses), SPARE)
    bridge = Interface(node="n1", iface="vmbr0", type="bridge", bridge_ports="eno1", cidr=cidr)
    await network.create(node.ctx, bridge)
    assert node.files.read(PENDING).count(ACCEPT_RA) == count


def test_a_bridge_that_becomes_static_keeps_its_routers_and_its_own_commands() -> None:
    old = Interfaces.parse(
        "iface vmbr0 inet dhcp\n\tbridge-ports eno1\n\tup true\n\niface eno1 inet manual\n"
    )
    links = [PORT, SPARE, replace(BRIDGE, addresses=FROM_ROUTER)]
    static = network_config.change(old, "vmbr0", {"cidr": "192.0.2.5/24"})
    new = network_config.with_ipv6_routers(old, static, "vmbr0", links)
    assert ACCEPT_RA in new.render() and new.render().replace(ACCEPT_RA, "") == static.render()
    assert network_config.with_ipv6_routers(static, static, "vmbr0", links) == static
    moved = network_config.change(new, "vmbr0", {"bridge_ports": "eno2"})
    assert network_config.with_ipv6_routers(new, moved, "vmbr0", links) == moved


@pytest.mark.parametrize("tools", [ONE, TWO])
async def test_the_first_bridge_is_refused_on_the_only_cluster_link_while_ha_is_armed(
    tmp_path: Path, tools: Tools
) -> None:
    node = Node(tmp_path, STATIC, CARD, tools=tools)
    await node.join_cluster("192.0.2.5")
    with pytest.raises(Conflict, match=r"over eno1, so HA could reset node 'n1'; run .*disarm-ha"):
        await network.create_bridge(node.ctx, NewBridge(node="n1"))
    with pytest.raises(Conflict, match="HA could reset"):
        await node.apply(BRIDGED)
    assert node.steps == []


@pytest.mark.parametrize("case", ["disarmed", "second link", "other card"])
async def test_a_change_that_can_not_make_ha_reset_the_node_is_applied(tmp_path: Path, case: str) -> None:
    address = Address(ip_interface("198.51.100.5/24"))
    node = Node(tmp_path, STATIC, CARD, replace(SPARE, addresses=(address,)))
    links = ["192.0.2.5", "198.51.100.5"] if case == "second link" else ["192.0.2.5"]
    await node.join_cluster(*links, armed=case != "disarmed")
    text = STATIC + "\nauto eno2\niface eno2 inet dhcp\n" if case == "other card" else BRIDGED
    await node.apply(text)
    assert node.files.read(CURRENT) == text


@pytest.mark.parametrize("fails", [False, True])
async def test_a_tap_that_ifreload_removed_is_reconnected_even_if_the_rollback_fails(
    tmp_path: Path, fails: bool
) -> None:
    node = Node(tmp_path, BRIDGED, PORT, BRIDGE, TAP, tools=TWO)
    node.after_load, node.fails = running(PORT, BRIDGE, replace(TAP, master=None)), fails
    if fails:
        with pytest.raises(KvorumError, match="could not be loaded"):
            await node.apply(BRIDGED + "\tmtu 1400\n")
    else:
        await node.apply(BRIDGED + "\tmtu 1400\n")
    assert isinstance(node.steps[-1], Attach) and node.steps[-1].iface == "tap100i0"


async def test_removing_the_bridge_of_a_running_guest_warns(tmp_path: Path) -> None:
    node = Node(tmp_path, BRIDGED, PORT, BRIDGE, TAP)
    node.after_load = running(CARD, replace(TAP, master=None))
    (warning,) = (await node.apply(STATIC)).warnings
    assert "tap100i0 has lost its bridge 'vmbr0'" in warning


async def test_a_change_that_would_take_a_guest_out_of_its_vlan_changes_nothing(tmp_path: Path) -> None:
    old = BRIDGED + "\tbridge-vlan-aware yes\n"
    node = Node(tmp_path, old, PORT, replace(BRIDGE, vlan_aware=True), replace(TAP, untagged=20))
    with pytest.raises(Conflict, match="must stay VLAN aware"):
        await node.apply(BRIDGED)
    assert (node.files.read(CURRENT), node.steps) == (old, [])
