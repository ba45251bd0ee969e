"""Receives the packets that rules log, and keeps them in /var/log/pve-firewall.log.

A line has the form ``VMID LEVEL CHAIN TIME POLICY: DETAILS``. The node's own VMID is 0.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import ipaddress
import re
import struct
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path

from kvorum.core import netlink
from kvorum.core.reconciler import until
from kvorum.network.firewall import nft
from kvorum.network.firewall.model import ICMP, ICMPV6, PORT_PROTOCOLS, TCP, UDP
from kvorum.network.firewall.steps import Origin

MAX_BYTES = 4 << 20
"""At this size the file replaces its predecessor, ``pve-firewall.log.1``."""
PAUSE_S = 0.1
"""The pause after each batch of packets. In a flood the kernel drops what does not fit meanwhile."""
PROTOCOLS = {ICMP: "ICMP", TCP: "TCP", UDP: "UDP", ICMPV6: "ICMPV6"}

_CONFIGURE, _COMMAND, _MODE, _BIND, _COPY_PACKET = 4 << 8 | 1, 1, 2, 1, 2
_PACKET_HEADER, _HARDWARE_ADDRESS, _PAYLOAD, _PREFIX = 1, 8, 9, 10
_IPV4, _ARP, _IPV6 = 0x0800, 0x0806, 0x86DD
_IPV6_OPTIONS = frozenset({0, 43, 60})
_BATCH = 200
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_LINE = re.compile(
    r"(\d+) \d (\S+) (\d\d)/(\w{3})/(\d{4}):(\d\d):(\d\d):(\d\d) ([-+]\d\d)(\d\d) (?:policy )?(\w+): (.*)"
)


@dataclass(frozen=True, slots=True)
class Entry:
    """A line of the log."""

    line: str
    chain: str
    time: int
    action: str
    origin: Origin
    details: dict[str, str]
    """Such as ``SRC`` and ``DPT``."""


def line_of(packet: dict[int, bytes], now: time.struct_time) -> str | None:
    """Returns the line for NFLOG's attributes of a packet, or None if no rule of Kvorum has logged it."""
    words = packet.get(_PREFIX, b"").rstrip(b"\0").decode(errors="replace").split()
    if len(words) != 5:
        return None
    vmid, level, chain, action, origin = words
    ether_type = int.from_bytes(packet.get(_PACKET_HEADER, b"")[:2])
    details = [*_details(ether_type, packet.get(_PAYLOAD, b""))]
    if mac := packet.get(_HARDWARE_ADDRESS, b"")[4:10]:
        details.append(f"MACSRC={mac.hex(':')}")
    moment = time.strftime(f"%d/{_MONTHS[now.tm_mon - 1]}/%Y:%H:%M:%S %z", now)
    policy = "policy " if origin == "policy" else ""
    return f"{vmid} {level} {chain} {moment} {policy}{action}: {' '.join(details)} BY={origin}"


def _details(ether_type: int, data: bytes) -> Iterator[str]:
    if ether_type == _IPV4 and len(data) >= 20:
        source, dest, protocol, start = data[12:16], data[16:20], data[9], 4 * (data[0] & 0xF)
    elif ether_type == _IPV6 and len(data) >= 40:
        source, dest, protocol, start = data[8:24], data[24:40], data[6], 40
        while protocol in _IPV6_OPTIONS and len(data) >= start + 2:
            protocol, start = data[start], start + 8 * (data[start + 1] + 1)
    elif ether_type == _ARP and len(data) >= 28:
        yield f"SRC={ipaddress.ip_address(data[14:18])} DST={ipaddress.ip_address(data[24:28])} PROTO=ARP"
        return
    else:
        yield f"PROTO={ether_type:#06x}"
        return
    yield f"SRC={ipaddress.ip_address(source)} DST={ipaddress.ip_address(dest)}"
    yield f"PROTO={PROTOCOLS.get(protocol, protocol)}"
    if len(header := data[start : start + 4]) == 4:
        if protocol in PORT_PROTOCOLS:
            yield "SPT={} DPT={}".format(*struct.unpack("!HH", header))
        elif protocol in (ICMP, ICMPV6):
            yield f"TYPE={header[0]} CODE={header[1]}"


def read_line(line: str) -> Entry | None:
    """Returns the entry of a line, or None for a line that is damaged or from another program."""
    if (match := _LINE.fullmatch(line)) is None:
        return None
    _, chain, day, month, year, hour, minute, second, hours, minutes, action, rest = match.groups()
    details = {key: value for key, _, value in (word.partition("=") for word in rest.split())}
    try:
        zone = timezone(timedelta(hours=int(hours), minutes=int(hours[0] + minutes)))
        moment = datetime(
            int(year), _MONTHS.index(month) + 1, int(day), int(hour), int(minute), int(second), tzinfo=zone
        )
        return Entry(line, chain, int(moment.timestamp()), action, nft.read_origin(details["BY"]), details)
    except (ValueError, KeyError):
        return None


class PacketLog:
    """The log of one node."""

    def __init__(self, path: Path) -> None:
        self._path, self._older = path, path.with_name(f"{path.name}.1")

    def lines(self, vmid: int | None) -> list[str]:
        """Returns the lines of a guest, of the node (0) or of all (None), oldest first. This call blocks."""
        lines: list[str] = []
        for path in (self._older, self._path):
            with contextlib.suppress(FileNotFoundError):
                lines += path.read_text(errors="replace").splitlines()
        return lines if vmid is None else [line for line in lines if line.startswith(f"{vmid} ")]

    def entries(self, vmid: int | None, since: float, newest: int = 0) -> Iterator[Entry]:
        """Yields the entries from the Unix time ``since`` on, among all ``lines`` or the ``newest`` ones."""
        entries = map(read_line, self.lines(vmid)[-newest:])
        return (entry for entry in entries if entry and entry.time >= since)

    def append(self, lines: list[str]) -> None:
        """Add lines. A full disk loses them. This call blocks."""
        with contextlib.suppress(OSError):
            self._path.touch(0o640)
            with self._path.open("a") as file:
                file.writelines(f"{line}\n" for line in lines)
                if file.tell() > MAX_BYTES:
                    self._path.replace(self._older)

    async def receive(self) -> None:
        """Write the logged packets until cancelled. Raises ``OSError`` if the kernel refuses."""
        settings = netlink.attribute(_COMMAND, bytes([_BIND]))
        settings += netlink.attribute(_MODE, struct.pack("!IBx", 0xFFFF, _COPY_PACKET))
        with netlink.connect(netlink.NETFILTER) as link:
            list(netlink.ask(link, _CONFIGURE, netlink.netfilter_header(resource=nft.LOG_GROUP) + settings))
            link.setblocking(False)

            async def write_batch() -> None:
                datagrams = []
                try:
                    datagrams.append(await asyncio.get_running_loop().sock_recv(link, netlink.RECEIVE_BYTES))
                    while len(datagrams) < _BATCH:
                        datagrams.append(link.recv(netlink.RECEIVE_BYTES))
                except OSError as error:
                    if error.errno not in (errno.EAGAIN, errno.ENOBUFS):
                        raise
                await asyncio.to_thread(self._write, datagrams)

            await until(write_batch, every_s=PAUSE_S)  # only an error ends this

    def _write(self, datagrams: list[bytes]) -> None:
        now = time.localtime()
        packets = (netlink.attributes(body[4:]) for data in datagrams for _, body in netlink.messages(data))
        self.append([line for packet in packets if (line := line_of(packet, now))])
