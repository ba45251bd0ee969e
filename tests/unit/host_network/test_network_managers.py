"""Tests the bridge under NetworkManager, systemd-networkd and netplan: its files, and its way back."""

from __future__ import annotations

import configparser
import shutil
from collections.abc import Sequence
from dataclasses import replace
from ipaddress import ip_interface
from pathlib import Path

import pytest
from network_world import BRIDGE, CARD, HEAD, MAC, PORT, running
from stand_ins import Lines
from unit.host_network.test_network_changes import Node

from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.host_network.apply import NetworkChange
from kvorum.host_network.kernel import Address, Link
from kvorum.host_network.managers import with_network_manager, with_networkd
from kvorum.host_network.rollback import Reachability
from kvorum.node.methods import network
from kvorum.node.methods.network import ChangedInterface, Interface, NewBridge

ROUTES = "\n[Route]\nGateway=192.0.2.1\n\n[Route]\nDestination=10.0.0.0/8\n"
NETWORK = f"[Match]\nMACAddress={MAC}\n[Network]\nDNS = 192.0.2.1\\\n# x\n192.0.2.2\nVLAN=eno1.5\n{ROUTES}"
PROFILE = "[connection]\nuuid=U\ntype=802-3-ethernet\nzone=home\n[ipv4]\nmethod=auto\ndns=192.0.2.1;\n"


@pytest.mark.parametrize("ending", ["\n", "\r\n"])
def test_networkds_bridge_gets_the_cards_settings_and_its_dhcp_identity(ending: str) -> None:
    state = {"NETWORK_FILE": "/lan.network", "CLIENTID": "ff000001020002ab", "DHCP6_CLIENT_IAID": "0x103"}
    vlan = Link(7, "eno1.5", "vlan", parent=CARD.index)
    new = with_networkd("vmbr0", replace(CARD, mtu=9000), [vlan], NETWORK.replace("\n", ending), state)
    own, device, guests, port = new.files.values()
    assert own.endswith(
        f"[Match]\nName=vmbr0\n\n[Network]\nDNS=192.0.2.1 192.0.2.2\n{ROUTES}"
        "\n[DHCPv4]\nIAID=258\n\n[DHCPv6]\nIAID=259\n"
    )
    assert f"MACAddress={MAC}" in device and "Name=!eno1.5" in guests
    assert {"Name=eno1", "VLAN=eno1.5", "MTUBytes=9000", "Bridge=vmbr0"} <= set(port.split())


def test_network_managers_bridge_keeps_what_depends_on_the_cards_name() -> None:
    private = Address(ip_interface("2001:db8::1/64"), permanent=False, temporary=True)
    card = replace(CARD, addresses=(private, Address(ip_interface("2001:db8::a:b:c:d/64"), permanent=False)))
    state = {"uuid": "U", "dhcp_client_identifier": "ff:01", "dhcp6_client_id": "00:04", "iaid": "1:2:3:4"}
    new = with_network_manager("vmbr0", card, PROFILE, state)
    own, port = profiles = configparser.ConfigParser(), configparser.ConfigParser()
    for profile, text in zip(profiles, new.files.values(), strict=True):
        profile.read_string(text)
    assert dict(own["ipv4"]) == {"method": "auto", "dns": "192.0.2.1;", "dhcp-client-id": "ff:01"}
    assert [own["ipv6"][key] for key in ("token", "dhcp-duid", "dhcp-iaid")] == [
        "::a:b:c:d",
        "00:04",
        "1:2:3:4",
    ]
    assert (own["bridge"]["mac-address"], own["connection"]["zone"]) == (MAC, "home")
    assert port["connection"]["controller"] == own["connection"]["uuid"] != "U" and "ipv4" not in port
    assert new.load[0][-3:] == ("U", "connection.interface-name", "eno1")


@pytest.mark.parametrize(
    "text", ["", PROFILE + "[.nmmeta]\nexternal=true", PROFILE + "[802-1x]", "[connection]\ntype=bond"]
)
def test_a_profile_that_can_not_move_is_refused(text: str) -> None:
    with pytest.raises(Conflict, match="nmtui"):
        with_network_manager("vmbr0", CARD, text, {"uuid": "U"})


class Managed(Node):
    """A node with netplan. When the bridge comes up, a copy of /etc goes to ``cut``, as after a power cut."""

    def __init__(self, folder: Path, fault: str = "") -> None:
        super().__init__(folder / "etc", HEAD, CARD)
        self.fault, self.cut, self.change = fault, folder / "cut", self.ctx.service(NetworkChange)
        state = 'NETWORK_FILE=/run/10-netplan-eno1.network\nNETWORK_FILE_DROPINS="/run/a.conf"\n'
        self.files.write("root/run/systemd/netif/links/2", state)
        self.files.write("root/run/10-netplan-eno1.network", NETWORK)
        self.files.write("root/run/a.conf", "[Network]\nNTP=192.0.2.7")

    def names(self) -> set[Path]:
        return {path.relative_to(self.files.etc) for path in self.files.etc.rglob("*") if path.is_file()}

    async def probe(self) -> Reachability:
        return Reachability(gateway=self.fault != "no answer" or "vmbr0" not in self.now.links)

    async def call(self, argv: Sequence[str]) -> str:
        if self.files.read("systemd/network/0-kvorum-eno1.network") and self.fault != "no port":
            shutil.copytree(self.files.etc, self.cut / "etc")
            self.now = running(PORT, BRIDGE)
            if self.fault == "failed":
                raise KvorumError("failed")
        return ""

    async def create(self) -> None:
        parameters = NewBridge(node="n1").model_copy(update={"revert_after": 0})
        await (await network.create_bridge(self.ctx, parameters)).run(Lines())


async def test_a_bridge_stays_unless_the_power_is_cut_before_its_check(tmp_path: Path) -> None:
    node = Managed(tmp_path)
    before = node.names()
    await node.create()
    await node.change.recover()
    assert "NTP=192.0.2.7" in node.files.read("systemd/network/0-kvorum-vmbr0.network")
    rebooted = Managed(node.cut)
    assert rebooted.names() > before
    await rebooted.change.recover()
    assert rebooted.names() == before


@pytest.mark.parametrize("fault", ["no answer", "no port", "failed"])
async def test_a_bridge_that_does_not_work_leaves_nothing(tmp_path: Path, fault: str) -> None:
    node = Managed(tmp_path, fault)
    before = node.names()
    with pytest.raises(KvorumError, match=f"{fault}.*; the old configuration was restored"):
        await node.create()
    assert (node.names(), node.now) == (before, running(CARD))


async def test_no_file_is_overwritten_and_ha_resets_no_node(tmp_path: Path) -> None:
    node = Managed(tmp_path)
    node.files.write("systemd/network/0-kvorum-vmbr0.netdev", "edited")
    with pytest.raises(Conflict, match="left from an earlier bridge"):
        await node.create()
    await node.join_cluster("192.0.2.5")
    with pytest.raises(Conflict, match="HA could reset"):
        await node.create()


async def test_the_interfaces_file_takes_other_bridges_but_not_the_managers(tmp_path: Path) -> None:
    node = Managed(tmp_path)
    await node.create()
    with pytest.raises(ParameterError, match=r"0-kvorum-vmbr0\.network, which can't be changed here"):
        await network.update(node.ctx, ChangedInterface(node="n1", iface="vmbr0", type="bridge", mtu=1400))
    with pytest.raises(ParameterError, match="0-kvorum-eno1"):
        await network.create(
            node.ctx, Interface(node="n1", iface="vmbr1", type="bridge", bridge_ports="eno1")
        )
    await network.create(node.ctx, Interface(node="n1", iface="vmbr1", type="bridge"))
