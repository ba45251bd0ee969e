"""Tests a network card's bridge, VLANs and rate limit, and the resulting requests to the kernel."""

from __future__ import annotations

import contextlib
import struct
from pathlib import Path
from unittest.mock import patch

import pytest
from command_lines import FACTS

from kvorum.core import netlink
from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.config import Nic
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.arguments import Link
from kvorum.guests.vm.machine.cards import nic_device
from kvorum.guests.vm.machine.commandline import Wiring, command_line, socket_names
from kvorum.guests.vm.machine.devices.plugging import properties
from kvorum.host_network.kernel import _link
from kvorum.host_network.links import wiring
from kvorum.host_network.links.tap import read_bridge
from kvorum.host_network.links.vlan import Bridge, Cable, Carrier, cable

VLAN_AWARE = Bridge("vmbr0", vlan_aware=True, ports=("eno1", "tap100i0"))
PLAIN = Bridge("vmbr0", ports=("eno1", "tap100i0", "bond0"))


def wired(options: str, bridge: Bridge) -> Cable:
    return cable("net0", Nic.parse(f"virtio,bridge=vmbr0{options}"), bridge)


@pytest.mark.parametrize(
    ("options", "untagged", "tagged"),
    [
        ("", 1, ((2, 4094),)),
        (",tag=5", 5, ()),
        (",tag=5,trunks=4-6;9", 5, ((4, 4), (6, 6), (9, 9))),
        (",trunks=10;20-30", 1, ((10, 10), (20, 30))),
        (",tag=5,trunks=5", 5, ()),
    ],
)
def test_on_a_vlan_aware_bridge_the_port_has_its_vlans(
    options: str, untagged: int, tagged: tuple[tuple[int, int], ...]
) -> None:
    wiring = wired(options, VLAN_AWARE)
    assert (wiring.bridge, wiring.untagged, wiring.tagged, wiring.carriers) == ("vmbr0", untagged, tagged, ())


def test_on_another_bridge_a_tag_has_a_bridge_of_its_own_over_the_same_ports() -> None:
    assert wired("", PLAIN) == Cable("vmbr0", 1500)
    wiring = wired(",tag=5", PLAIN)
    assert (wiring.bridge, wiring.untagged) == ("vmbr0v5", None)
    assert wiring.carriers == (Carrier("eno1", 5), Carrier("bond0", 5)), "guests' taps carry nothing"


@pytest.mark.parametrize(
    ("mac", "address"),
    [("BC:24:11:0A:00:01", "fe:24:11:0a:00:01"), ("FE:24:11:0A:00:01", "fa:24:11:0a:00:01")],
)
def test_a_tap_never_has_its_bridges_lowest_address_nor_its_guests(mac: str, address: str) -> None:
    assert cable("net0", Nic.parse(f"virtio={mac},bridge=vmbr0"), PLAIN).address == address


@pytest.mark.parametrize(
    ("options", "bridge", "message"),
    [
        (",trunks=5", PLAIN, "net0: trunks=5 needs a VLAN-aware bridge, but 'vmbr0' is not"),
        (",mtu=9000", PLAIN, r"net0: mtu=9000 is larger than the MTU of bridge 'vmbr0' \(1500\)"),
        (
            ",tag=4000",
            Bridge("vmbr0", ports=("enp129s0f0np0",)),
            "needs an interface 'enp129s0f0np0.4000'",
        ),
    ],
)
def test_a_card_that_cannot_be_connected_is_reported(options: str, bridge: Bridge, message: str) -> None:
    with pytest.raises(GuestError, match=message):
        wired(options, bridge)


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("trunks=0", "'0' is not a VLAN"),
        ("trunks=9-3", "'9-3' is not a VLAN"),
        ("trunks=2;4095", "'4095' is not a VLAN"),
        ("trunks=a", "'a' is not a VLAN"),
        ("rate=fast", "rate=fast is not a rate in megabytes per second"),
        ("rate=-1", "rate=-1 is not a rate"),
        ("tag=4095", "tag=4095 is not a whole number from 1 to 4094"),
        ("queues=65", "queues=65 is not a whole number from 0 to 64"),
        ("mtu=0", "mtu=0 is not a whole number"),
        ("link_down=perhaps", "perhaps"),
    ],
)
def test_a_wrong_value_of_a_card_is_named(option: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        Nic.parse(f"virtio,bridge=vmbr0,{option}")


@pytest.mark.parametrize("rate", ["0.000001", "0.0002", "0.001", "1", "4294", "4295", "5000", "999999"])
def test_a_rate_is_either_refused_clearly_or_fits_the_kernels_fields(rate: str) -> None:
    try:
        plan = wired(f",rate={rate}", PLAIN)
    except GuestError as error:
        assert f"net0: rate={rate} is outside" in str(error) and not 0.001 <= float(rate) <= 4294
        return
    with Kernel():
        assert wiring.set_rate(1, plan)  # the encoder refuses a number that does not fit


def test_rate_and_queues_have_their_usual_meaning() -> None:
    assert wired(",rate=12.5", PLAIN).rate_bytes_s == 12_500_000
    assert wired(",queues=4", PLAIN).queues == 4
    assert cable("net0", Nic.parse("e1000,bridge=vmbr0,queues=4"), PLAIN).queues == 1


def test_a_bridge_is_read_from_sysfs_also_from_a_kernel_without_vlans(tmp_path: Path) -> None:
    folder = tmp_path / "vmbr0"
    (folder / "bridge").mkdir(parents=True)
    (folder / "brif").mkdir()
    (folder / "brif" / "eno1").touch()
    (folder / "mtu").write_text("9000\n")
    assert read_bridge("vmbr0", tmp_path) == Bridge("vmbr0", False, 9000, ("eno1",))
    (folder / "bridge" / "vlan_filtering").write_text("1\n")
    assert read_bridge("vmbr0", tmp_path).vlan_aware
    with pytest.raises(GuestError, match="bridge 'vmbr7' does not exist on this node"):
        read_bridge("vmbr7", tmp_path)


def test_a_card_of_several_queues_has_as_many_descriptors_also_when_it_is_plugged() -> None:
    config = VmConfig.parse(100, "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0,queues=2,mtu=1\n")
    sockets = {name: 10 + index for index, name in enumerate(socket_names(config))}
    link = Link((30, 31), (32, 33), mtu=9000)
    line = command_line(config, FACTS, Wiring(sockets, links={"net0": link}))
    assert "tap,id=net0,fds=30:31,vhost=on,vhostfds=32:33" in line
    (device,) = [word for word in line if word.startswith("virtio-net-pci")]
    assert "host_mtu=9000,mq=on,vectors=6" in device
    plugged = properties(nic_device(config, "net0", config.nics["net0"], link))
    assert (plugged["host_mtu"], plugged["mq"], plugged["vectors"]) == (9000, True, 6)
    single_queue = command_line(config, FACTS, Wiring(sockets, links={"net0": Link((30,))}))
    assert "tap,id=net0,fd=30" in single_queue and not [word for word in single_queue if "mq=on" in word]


class Kernel(contextlib.ExitStack):
    """Records the netlink requests of a block. One that contains ``refuses`` fails with ``code``."""

    def __init__(self, *links: str, refuses: bytes | None = None, code: int = 95) -> None:
        super().__init__()
        self.links = {name: index for index, name in enumerate(links, 1)}
        self.requests: list[tuple[int, bytes]] = []
        self._refuses, self._code = refuses, code
        self.enter_context(patch.object(netlink, "request", self._request))
        self.enter_context(patch("socket.if_nametoindex", lambda name: self.links.get(name, 0)))

    def _request(self, protocol: int, type: int, payload: bytes, flags: int = 0) -> None:
        if self._refuses is not None and self._refuses in payload:
            raise OSError(self._code, "no")
        self.requests.append((type, payload))
        if type == 16 and flags & netlink.CREATE:
            name = netlink.attributes(payload[16:])[3][:-1].decode()
            assert name not in self.links
            self.links[name] = len(self.links) + 1


def test_a_port_loses_its_initial_vlan_and_gets_its_own() -> None:
    with Kernel("vmbr0", "tap1i0") as kernel:
        wiring.set_vlans("net0", 2, wired(",tag=5,trunks=9;20-30", VLAN_AWARE))
    sent = [(type, *struct.iter_unpack("=4xHH", payload[20:])) for type, payload in kernel.requests]
    assert sent == [(17, (0, 1)), (19, (6, 5)), (19, (0, 9)), (19, (8, 20), (16, 30))]


def test_a_vlans_bridge_is_made_once() -> None:
    plan = cable("net0", Nic.parse("virtio,bridge=vmbr0,tag=5"), Bridge("vmbr0", ports=("eno1",)))
    with Kernel("vmbr0", "eno1") as kernel:
        wiring.make_vlan_bridge("net0", plan)
        wiring.make_vlan_bridge("net0", plan)
    assert list(kernel.links)[2:] == ["eno1.5", "vmbr0v5"]
    made = _link(3, 1, 0, netlink.attributes(kernel.requests[0][1][16:]), [], [])
    assert (made.kind, made.parent, made.vlan) == ("vlan", 2, 5)


def test_a_kernel_without_vlans_is_named_and_the_guest_does_not_start() -> None:
    message = r"net0: .* this node's kernel does not support VLANs"
    with Kernel(refuses=b""), pytest.raises(GuestError, match=message):
        wiring.set_vlans("net0", 1, wired(",tag=5", VLAN_AWARE))
    for kind in (b"bridge", b"vlan"):
        with Kernel("eno1", "bond0", refuses=kind) as kernel, pytest.raises(GuestError, match=message):
            wiring.make_vlan_bridge("net0", wired(",tag=5", PLAIN))
    assert kernel.requests == [], "nothing is left behind"


def test_a_rate_limits_both_directions_or_reports_that_it_does_not() -> None:
    plan = wired(",rate=10", PLAIN)
    with Kernel() as kernel:
        assert wiring.set_rate(1, plan)
    kinds = [(type, netlink.attributes(payload[20:])[1]) for type, payload in kernel.requests]
    assert kinds == [(36, b"tbf\0"), (36, b"ingress\0"), (44, b"matchall\0")]
    with Kernel(refuses=b"matchall", code=2) as old_kernel:
        assert not wiring.set_rate(1, plan)
    assert struct.pack("=I", 10_000_000) in old_kernel.requests[0][1]
    with Kernel(refuses=b"matchall", code=1), pytest.raises(PermissionError):
        wiring.set_rate(1, plan)
