"""Sends and receives the probes between the nodes.

A raw socket gets a copy of each datagram that has passed the firewall, whether or not a daemon has the port
(raw(7)). The daemons drop a probe, because they can't decrypt it. Frames carry the bridge's own address,
because a switch or a provider may block a port that shows a new one.
"""

from __future__ import annotations

import array
import asyncio
import contextlib
import socket
import struct
from collections.abc import Iterable, Mapping

from kvorum.core import clock
from kvorum.host_network import kernel
from kvorum.host_network.vnets.model import Networks
from kvorum.monitoring.problems.checks.ports import accepts
from kvorum.workflows.selftest.steps import Bridge, Probe

_ETHER_TYPE = 0x88B5  # IEEE 802's type for local experiments
_MAGIC = b"KVst"
_NUMBERS = struct.Struct("!II")
_ROUNDS, _PAUSE_S = 5, 0.3
_SO_ATTACH_FILTER, _SO_RCVBUFFORCE, _PMTUDISC_DO = 26, 33, 2
_SIZES = {socket.AF_INET: (socket.IPPROTO_IP, 10, 14, 28), socket.AF_INET6: (socket.IPPROTO_IPV6, 23, 24, 48)}
"""The level, the options MTU_DISCOVER and MTU (ip(7), ipv6(7)), and the bytes of a datagram's headers."""
_FOREIGN_PORTS = ("veth", "vnet", "tap")


def bridges(links: list[kernel.Link]) -> dict[str, Bridge]:
    """Returns the bridges for guests. Other programs' internal bridges, such as Docker's, are left out."""
    own = [x for x in links if not (kernel.is_guest_interface(x.name) or x.name.startswith(_FOREIGN_PORTS))]
    found = {}
    for link in (each for each in own if each.kind == "bridge" and not each.is_vnet):
        signals = [link.up and port.carrier for port in own if port.master == link.index]
        if signals or link.name.startswith("vmbr"):
            found[link.name] = Bridge(link.mac, bool(signals), any(signals), link.vlan_aware)
    return found


def vnets(links: list[kernel.Link], networks: Networks, node: str) -> dict[str, Bridge]:
    """Returns the node's vnets that should reach other nodes. Those of a simple zone end at the node."""
    found = {}
    for name, vnet in networks.vnets.items():
        if vnet.is_on(node) and vnet.type != "simple":
            link = next((each for each in links if each.name == name and each.is_vnet), None)
            signals = [link.up and x.carrier for x in links if link and x.is_vnet and x.master == link.index]
            mac = link.mac if link else ""
            found[name] = Bridge(mac, bool(signals), any(signals), zone_type=vnet.type, udp_port=vnet.port)
    return found


class Listener:
    """Collects the probes of the self-test ``run`` until it is closed. Raises ``OSError``."""

    def __init__(self, run: int, probes: Iterable[Probe]) -> None:
        self._run, self._sockets = run, list[socket.socket]()
        try:
            for family in _SIZES:
                self._open_raw(family)
            for bridge in {probe.via for probe in probes if probe.kind == "frame"}:
                self._open(socket.AF_PACKET, socket.SOCK_DGRAM, 0).bind((bridge, _ETHER_TYPE))
        except OSError:
            self.close()
            raise

    def heard(self) -> list[int]:
        """Returns the numbers of the probes that have arrived."""
        numbers = set()
        for each in self._sockets:
            with contextlib.suppress(OSError):
                for _ in range(10_000):
                    run, number = _NUMBERS.unpack_from(each.recv(128).partition(_MAGIC)[2] + bytes(8))
                    numbers |= {number} if run == self._run else set()
        return sorted(numbers)

    def close(self) -> None:
        """Stop listening."""
        while self._sockets:
            self._sockets.pop().close()

    def _open(self, family: int, kind: int, protocol: int) -> socket.socket:
        self._sockets.append(opened := socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol))
        with contextlib.suppress(PermissionError):
            opened.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 16 << 20)  # room for 32 nodes' probes
        return opened

    def _open_raw(self, family: int) -> None:
        try:
            raw = self._open(family, socket.SOCK_RAW, socket.IPPROTO_UDP)
        except OSError:
            if family == socket.AF_INET6:  # the kernel may lack IPv6
                return
            raise
        # Classic BPF: accept a datagram only if its payload begins with _MAGIC. IPv6 shows no IP header.
        start = 28 if family == socket.AF_INET else 8
        code = [(0x20, 0, 0, start), (0x15, 0, 1, int.from_bytes(_MAGIC)), (6, 0, 0, 128), (6, 0, 0, 0)]
        program = array.array("B", b"".join(struct.pack("HBBI", *each) for each in code))
        raw.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", 4, program.buffer_info()[0]))


async def send(run: int, probes: Mapping[int, Probe]) -> dict[int, int]:
    """Send each probe several times. Returns their sizes by number. A failed connection is left out."""
    sizes: dict[int, int] = {}

    async def connect(number: int, probe: Probe) -> None:
        if await accepts(probe.address, probe.port) or await accepts(probe.address, probe.port):
            sizes[number] = 0

    def send_all() -> None:
        mtus = {link.name: link.mtu for link in kernel.read()}
        for number, probe in probes.items():
            payload = _MAGIC + _NUMBERS.pack(run, number)
            with contextlib.suppress(OSError):  # the receiver tells what has arrived
                if probe.kind == "udp":
                    sizes[number] = _send_datagram(probe, payload)
                elif probe.kind == "frame":
                    sizes[number] = mtus.get(probe.via, 0) if probe.is_full else 46
                    _send_frame(probe, payload.ljust(sizes[number], b"\0"))

    await asyncio.gather(*(connect(number, probe) for number, probe in probes.items() if probe.kind == "tcp"))
    for _ in range(_ROUNDS):
        await asyncio.to_thread(send_all)
        await clock.sleep(_PAUSE_S)
    return sizes


def _send_datagram(probe: Probe, payload: bytes) -> int:
    """The full size is the path's MTU. So a router that reports a smaller one is no fault."""
    family, kind, _, _, address = socket.getaddrinfo(probe.address, probe.port, type=socket.SOCK_DGRAM)[0]
    level, discover, mtu, headers = _SIZES[family]
    with socket.socket(family, kind | socket.SOCK_NONBLOCK) as sender:
        sender.setsockopt(level, discover, _PMTUDISC_DO)
        sender.bind((probe.via, 0))
        sender.connect(address)
        size = min(sender.getsockopt(level, mtu), 65535) if probe.is_full else 100
        with contextlib.suppress(OSError):
            sender.send(payload.ljust(size - headers, b"\0"))
    return size


def _send_frame(probe: Probe, payload: bytes) -> None:
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, 0) as sender:
        sender.sendto(payload, (probe.via, _ETHER_TYPE, 0, 0, bytes.fromhex(probe.address.replace(":", ""))))
