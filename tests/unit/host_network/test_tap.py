"""Tests changing the tap of a running guest's network card, with a fake kernel."""

from __future__ import annotations

import errno
import struct
from dataclasses import dataclass, field
from typing import Any

import pytest

from kvorum.core import netlink
from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.config import Nic
from kvorum.host_network.links import tap, wiring
from kvorum.host_network.links.vlan import MIN_RATE_BYTES_S, Bridge, Cable

LINKS = {"vmbr0": 1, "vmbr1": 2, "tap100i0": 3}
REFUSED_VLAN, REFUSED_RATE = 13, 13_000_000
PARENTS = {"tbf": 0xFFFFFFFF, "ingress": 0xFFFFFFF1}


@dataclass
class Kernel:
    """The state of one tap. It starts on ``vmbr0``, with the VLAN 5 and a limit of 10 MB/s."""

    state: str = "up"
    master: int = LINKS["vmbr0"]
    vlans: set[int] = field(default_factory=lambda: {5})
    qdiscs: dict[int, int | None] = field(
        default_factory=lambda: {PARENTS["tbf"]: 10_000_000, PARENTS["ingress"]: None}
    )
    was_down: bool = field(default=False, compare=False)

    def change(self, index: int, up: bool | None = None, **attributes: Any) -> None:
        self.state = {True: "up", False: "down", None: self.state}[up]
        self.was_down |= self.state == "down"
        if attributes.get("master", self.master) != self.master:
            assert self.state == "down", "frames would reach the bridge's default VLAN"
            self.master, self.vlans = attributes["master"], {1}

    def change_vlans(self, port: int, vlans: dict[int, int], remove: bool = False) -> None:
        (vlan,) = vlans
        if vlan == REFUSED_VLAN:
            raise OSError(errno.ENOMEM, "no")
        (self.vlans.remove if remove else self.vlans.add)(vlan)

    def shape(self, index: int, rate: int, *sizes: int) -> None:
        if rate == REFUSED_RATE:
            raise OSError(errno.ENOMEM, "no")
        assert PARENTS["tbf"] not in self.qdiscs
        self.qdiscs[PARENTS["tbf"]] = rate

    def police(self, *_: int) -> None:
        assert PARENTS["ingress"] not in self.qdiscs
        self.qdiscs[PARENTS["ingress"]] = None

    def delete_qdisc(self, index: int, parent: int) -> None:
        if parent not in self.qdiscs:
            raise OSError(errno.ENOENT, "no")
        del self.qdiscs[parent]


@pytest.fixture
def kernel(monkeypatch: pytest.MonkeyPatch) -> Kernel:
    def read_bridge(name: str) -> Bridge:
        if name not in LINKS:
            raise GuestError(f"bridge '{name}' does not exist")
        return Bridge(name, vlan_aware=True)

    kernel = Kernel()
    for module in (tap, wiring):
        monkeypatch.setattr(module, "rtnetlink", kernel)
    monkeypatch.setattr("socket.if_nametoindex", LINKS.__getitem__)
    monkeypatch.setattr(tap, "bridge_exists", LINKS.__contains__)
    monkeypatch.setattr(tap, "read_bridge", read_bridge)
    return kernel


async def change(new: str, old: str = "bridge=vmbr0,tag=5,rate=10") -> None:
    await tap.change_tap(100, "net0", Nic.parse(f"virtio,{old}"), Nic.parse(f"virtio,{new}"))


async def test_a_new_rate_does_not_interrupt_the_traffic(kernel: Kernel) -> None:
    await change("bridge=vmbr0,tag=5,rate=20")
    assert kernel.qdiscs[PARENTS["tbf"]] == 20_000_000 and not kernel.was_down


@pytest.mark.parametrize("bridge", ["vmbr0", "vmbr1"])
async def test_a_tap_keeps_nothing_of_its_old_network(kernel: Kernel, bridge: str) -> None:
    await change(f"bridge={bridge},tag=6,trunks=7")
    assert kernel == Kernel("up", LINKS[bridge], {6, 7}, {})


@pytest.mark.parametrize(
    "new", ["bridge=vmbr9", "bridge=vmbr1,tag=13", "bridge=vmbr1,tag=6,rate=13", "bridge=vmbr0,tag=5,rate=13"]
)
async def test_a_failed_change_restores_the_old_settings(kernel: Kernel, new: str) -> None:
    with pytest.raises(GuestError):
        await change(new)
    assert kernel == Kernel()


async def test_a_tap_that_cannot_be_restored_stays_down(kernel: Kernel) -> None:
    with pytest.raises(GuestError, match="can't be restored either: bridge 'vmbr9' does not exist"):
        await change("bridge=vmbr1,tag=13", old="bridge=vmbr9")
    assert kernel.state == "down"


def test_a_rate_limit_passes_the_largest_frames_and_drops_the_excess(monkeypatch: pytest.MonkeyPatch) -> None:
    sent = list[bytes]()
    monkeypatch.setattr(netlink, "request", lambda protocol, type, payload, flags: sent.append(payload))
    wiring.set_rate(3, Cable("vmbr0", 9000, rate_bytes_s=MIN_RATE_BYTES_S))
    value = sent[-1][20:]
    for type in (2, 2, 1, 2, 1):  # the options, their actions, the first, its options, its struct tc_police
        value = netlink.attributes(value)[type]
    _, action, _, burst_ticks, mtu = struct.unpack_from("=5I", value)
    assert action == 2, "TC_ACT_SHOT"
    assert mtu > 65535
    assert burst_ticks * 64e-9 * MIN_RATE_BYTES_S >= 45 * 1514, "the segments of one offloaded frame"
