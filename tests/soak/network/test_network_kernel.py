"""Tests on a real kernel that a node reads its gateways, and reconnects guests with their VLANs."""

from __future__ import annotations

import json

import pytest

pytestmark = pytest.mark.timeout(900)
ROUTES = """
modprobe dummy
ip link add eno2 up type dummy
ip address add 192.0.2.5/24 dev eno2
ip address add 2001:db8::5/64 dev eno2 nodad
ip route add default via 192.0.2.1
ip route add default via 192.0.2.7 table 7
ip route add default via 2001:db8::1
for a in $(seq 8); do seq -f "route add 10.$a.%g.0/24 via 192.0.2.2" 250; done | ip -batch -
"""
GATEWAYS = """
from kvorum.host_network.kernel import read
print(*next(link.gateways for link in read() if link.name == "eno2"))
"""
BRIDGES = """
modprobe -a dummy bridge 8021q tun
ip link add eno1 up type dummy
ip link add vmbr0 up type bridge vlan_filtering 1
ip link add vmbr1 up type bridge
ip link set eno1 master vmbr1
"""
CARDS = ("vmbr0", "vmbr0,tag=20", "vmbr0,tag=20,trunks=1;30;40-42", "vmbr0,trunks=30", "vmbr1", "vmbr1,tag=5")
RECONNECT = """
import asyncio, json, subprocess, sys
from unittest.mock import Mock
from kvorum.guests.model.vm_config import VmConfig
from kvorum.host_network.links import tap
from kvorum.host_network import kernel, taps
from kvorum.host_network.host import NetworkHost

def show(*command):
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)

def state():
    links = {link["ifname"]: [link.get("master"), "UP" in link["flags"]] for link in show("ip", "-j", "link")}
    vlans = {port["ifname"]: port["vlans"] for port in show("bridge", "-j", "vlan", "show")}
    return {"links": links, "vlans": vlans}

async def main():
    tap.DEADLINE_S = kernel.DEADLINE_S = 200.0  # an emulated processor is slow
    for key, nic in VmConfig.parse(100, sys.argv[1]).nics.items():
        await tap.open_tap(100, key, nic)
    host, states = NetworkHost(), [state()]
    before = await host.running()
    subprocess.run(["sh", "-ec", sys.argv[2]], check=True)
    states.append(state())
    await host.run(taps.reconnect([before], await host.running())[0], Mock())
    print(json.dumps([*states, state()]))

asyncio.run(main())
"""
DISCONNECT = "for n in 0 1 2 3 4; do ip link set tap100i$n down nomaster; done; ip link delete eno1.5"


def test_the_gateways_are_those_of_the_main_table_also_among_many_routes(real_kernel) -> None:
    real_kernel.shell(ROUTES)
    assert real_kernel.python(GATEWAYS, timeout_s=400).split() == ["192.0.2.1", "2001:db8::1"]
    real_kernel.shell("ip link delete eno2")


def test_guests_get_their_bridges_and_vlans_back(real_kernel) -> None:
    real_kernel.shell(BRIDGES)
    config = "".join(f"net{n}: virtio=BC:24:11:00:00:0{n},bridge={card}\n" for n, card in enumerate(CARDS))
    before, disconnected, after = json.loads(real_kernel.python(RECONNECT, config, DISCONNECT, timeout_s=400))
    assert disconnected["links"]["tap100i1"] == [None, False] and "tap100i1" not in disconnected["vlans"]
    assert after == before


def test_the_bridge_of_a_vlan_follows_its_bridge_to_another_card(real_kernel) -> None:
    real_kernel.shell(
        "modprobe -a dummy bridge 8021q tun; ip link add vmbr2 up type bridge\n"
        "ip link add eno3 up master vmbr2 type dummy; ip link add eno4 up type dummy"
    )
    config = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr2,tag=7\n"
    move = "ip link set eno3 nomaster; ip link set eno4 master vmbr2"
    before, _, after = json.loads(real_kernel.python(RECONNECT, config, move, timeout_s=400))
    assert before["links"]["eno3.7"] == after["links"]["eno4.7"] == ["vmbr2v7", True]
    assert "eno3.7" not in after["links"] and after["links"]["tap100i0"] == ["vmbr2v7", True]
