"""Tests on a real kernel that guests' network cards get their configured VLANs and rate limits.

tests/unit/host_network/test_vlan.py tests the requests that we send to the kernel.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(600)
ALL = range(1, 4095)
CARDS = {  # options: (the guest's untagged VLAN, its tagged VLANs)
    "bridge=vmbr0": (1, set(ALL) - {1}),
    "bridge=vmbr0,tag=20": (20, set()),
    "bridge=vmbr0,tag=20,trunks=20;30;40-42": (20, {30, 40, 41, 42}),
    "bridge=vmbr0,trunks=30": (1, {30}),
    "bridge=vmbr1,tag=20": None,
    "bridge=vmbr1,tag=20,queues=2": None,
    "bridge=vmbr1,rate=0.1": None,
    "bridge=vmbr1": None,
}
BRIDGES = """
modprobe -a dummy bridge 8021q tun
ip link add eno1 up type dummy
ip link add vmbr0 up type bridge vlan_filtering 1
ip link add vmbr1 up type bridge
ip link set eno1 master vmbr1
"""
PLUG = """
import asyncio, json, os, select, subprocess, sys, time
from pathlib import Path
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine import announce, cards as arguments
from kvorum.host_network.links import tap

FORWARDING = "3\\n"
tap.DEADLINE_S = 100.0  # an emulated processor is slow
config = VmConfig.parse(100, sys.argv[1])
taps = {key: asyncio.run(tap.open_tap(100, key, nic)) for key, nic in config.nics.items()}
for name in (f"tap100i{key[3:]}" for key in taps):  # the kernel opens a bridge's ports by itself
    while Path(f"/sys/class/net/{name}/brport/state").read_text() != FORWARDING:
        time.sleep(0.02)
HEADER, KIND = bytes(10), b"\\x88\\xb5"  # the tap's own header; a type of frame for experiments

def show(*command):
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)

def received(key, kind=KIND):
    "The VLAN tags (0: none) of the frames that wait for a guest."
    tags = []
    for fd in taps[key].fds:
        while select.select([fd], [], [], 0)[0]:
            frame = os.read(fd, 65536)[len(HEADER):]
            if frame[12:14] == kind:
                tags.append(0)
            elif frame[12:14] == b"\\x81\\x00" and frame[16:18] == kind:
                tags.append(int.from_bytes(frame[14:16]) & 0xFFF)
    return tags

def send(key, size=60):
    frame = b"\\xff" * 6 + bytes.fromhex(config.nics[key].mac.replace(":", "")) + KIND
    os.write(taps[key].fds[0], HEADER + frame.ljust(size, b"."))

heard = {}
for sender in taps:
    send(sender)
    heard[sender] = {key: tags for key in taps if (tags := received(key))}

announced, descriptors = {}, len(os.listdir("/proc/self/fd"))
for sender in taps:
    announcer = announce.Announcer()
    announcer.hold(config.nics, {sender: arguments.Link(taps[sender].fds)})
    announcer.announce()
    announced[sender] = {key: tags for key in taps if (tags := received(key, b"\\x80\\x35"))}
assert len(os.listdir("/proc/self/fd")) == descriptors

limited, sent, passed = sys.argv[2], 0, 0
while sent < 20_000 and sent == passed:  # a round is more than may pass at once
    for _ in range(100):
        send(limited, 1514)
    sent, passed = sent + 100, passed + len(received(sys.argv[3]))

print(json.dumps({
    "one_way": [key for key, it in taps.items() if it.one_way],
    "heard": heard,
    "announced": announced,
    "dropped": sent > passed > 0,
    "vlans": {port["ifname"]: port["vlans"] for port in show("bridge", "-json", "vlan", "show")},
    "links": {link["ifname"]: link.get("master") for link in show("ip", "-json", "link", "show")},
    "shaped": show("tc", "-json", "qdisc", "show", "dev", "tap100i" + limited[3:]),
    "policed": show("tc", "-json", "filter", "show", "dev", "tap100i" + limited[3:], "ingress"),
}))
"""


@dataclass(frozen=True)
class Plugged:
    """The observations made while all of ``CARDS`` are plugged in."""

    report: dict[str, Any]

    def key(self, options: str) -> str:
        return f"net{list(CARDS).index(options)}"

    def tap(self, options: str) -> str:
        return f"tap100i{list(CARDS).index(options)}"

    def receivers(self, options: str) -> dict[str, list[int]]:
        """Returns the network cards that received a frame from the card with these options.

        Each card maps to the VLAN tags that it saw, with 0 for an untagged frame.
        """
        by_key = self.report["heard"][self.key(options)]
        return {card: by_key[self.key(card)] for card in CARDS if self.key(card) in by_key}


@pytest.fixture(scope="module")
def plugged(boot_real_kernel: Callable[[], Vm]) -> Plugged:
    machine = boot_real_kernel()
    machine.shell(BRIDGES)
    config = "".join(
        f"net{number}: virtio=BC:24:11:00:00:0{number},{options}\n" for number, options in enumerate(CARDS)
    )
    limited, neighbour = (list(CARDS).index(card) for card in ("bridge=vmbr1,rate=0.1", "bridge=vmbr1"))
    return Plugged(json.loads(machine.python(PLUG, config, f"net{limited}", f"net{neighbour}")))


@pytest.mark.parametrize("options", [options for options, vlans in CARDS.items() if vlans])
def test_a_port_of_a_vlan_aware_bridge_has_the_configured_vlans(plugged: Plugged, options: str) -> None:
    untagged, tagged = set(), set()
    for entry in plugged.report["vlans"][plugged.tap(options)]:
        numbers = range(entry["vlan"], entry.get("vlanEnd", entry["vlan"]) + 1)
        (untagged if entry.get("flags") == ["PVID", "Egress Untagged"] else tagged).update(numbers)
    expected = CARDS[options]
    assert expected and (untagged, tagged) == ({expected[0]}, expected[1])


def test_a_frame_reaches_the_guests_of_its_vlan_and_no_others(plugged: Plugged) -> None:
    everything, tagged, trunk, other = (options for options, vlans in CARDS.items() if vlans)
    assert plugged.receivers(everything) == {other: [0]}
    assert plugged.receivers(tagged) == {everything: [20], trunk: [0]}
    assert plugged.receivers(trunk) == {everything: [20], tagged: [0]}


def test_a_migrating_guest_is_announced_in_its_own_vlan(plugged: Plugged) -> None:
    assert plugged.report["announced"] == plugged.report["heard"]


def test_on_another_bridge_a_tag_leads_into_a_bridge_of_that_vlan(plugged: Plugged) -> None:
    one, two = "bridge=vmbr1,tag=20", "bridge=vmbr1,tag=20,queues=2"
    links = plugged.report["links"]
    assert [links[name] for name in (plugged.tap(one), plugged.tap(two), "eno1.20")] == ["vmbr1v20"] * 3
    assert links["eno1"] == "vmbr1"
    assert plugged.receivers(one) == {two: [0]} and plugged.receivers(two) == {one: [0]}


def test_a_rate_limit_applies_in_both_directions(plugged: Plugged) -> None:
    assert plugged.report["one_way"] == []
    (shaper,) = (qdisc for qdisc in plugged.report["shaped"] if qdisc["kind"] == "tbf")
    assert shaper["options"]["rate"] == 100_000, "bytes a second"
    assert "police" in json.dumps(plugged.report["policed"])
    assert plugged.report["dropped"], "the limit dropped no frame of the guest's burst"
