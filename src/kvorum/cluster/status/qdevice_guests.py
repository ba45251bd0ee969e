"""Finds out whether an address belongs to a guest of this cluster.

A QDevice must not run in one of the cluster's guests, because it would fail together with the guest's node.
The search needs no guest agent. It compares the guests' configurations with two clues:

- The IP address. A configuration contains it if the guest uses cloud-init.
- The MAC address. This node's neighbour (ARP) table has it if the node and the guest share a bridge. So
  this clue does not find a guest behind a router.
"""

from __future__ import annotations

import contextlib
import ipaddress
import re
import socket
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from kvorum.core.guest_types import GuestType
from kvorum.host_network.kernel import ipv6_neighbours

if TYPE_CHECKING:
    from kvorum.store import Store

ARP = Path("/proc/net/arp")
_MAC = re.compile(r"(?:[0-9A-Fa-f]{2}:){5}[0-9A-Fa-f]{2}")
_ADDRESS = re.compile(r"\bip6?=([0-9A-Fa-f.:]+)")
_RESOLVE_S = 2.0


class Guest(NamedTuple):
    """A guest's id, and the name of the node that owns the guest."""

    vmid: str
    node: str


class MachineAddresses(NamedTuple):
    """A machine's IP addresses (``ips``), and its MAC addresses in lower case (``macs``)."""

    ips: frozenset[str]
    macs: frozenset[str] = frozenset()


def guest_with(machine: MachineAddresses, configurations: Iterable[tuple[Guest, str]]) -> Guest | None:
    """Returns the guest whose configuration contains an address from ``machine``, or ``None``. Does no I/O.

    The snapshot sections of a configuration are ignored.
    """
    return next((guest for guest, text in configurations if _has_address(text, machine)), None)


async def guest_at(store: Store, address: str) -> Guest | None:
    """Returns the cluster's guest that has this IP address or host name, or ``None`` if none is found."""
    import asyncio  # imported late, so that ``pvecm status`` starts fast

    try:
        async with asyncio.timeout(_RESOLVE_S):
            machine = await asyncio.to_thread(resolve_addresses, address)
    except TimeoutError:
        return None
    return guest_with(machine, _configs_in_store(store))


def node_of_guest_at(address: str, etc_pve: Path, wait_s: float) -> str:
    """Find the guest that has this address, and return the name of its node, or "" if none is found.

    This function reads /etc/pve directly, without pvedaemon. It returns after ``wait_s`` at the latest, even
    if the store or a name server hangs.
    """
    result: list[Guest | None] = []
    thread = threading.Thread(
        target=lambda: result.append(guest_with(resolve_addresses(address), _configs_on_disk(etc_pve))),
        daemon=True,
    )
    thread.start()
    thread.join(wait_s)
    return result[0].node if result and result[0] else ""


def resolve_addresses(address: str, arp: Path = ARP) -> MachineAddresses:
    """Returns the IP and MAC addresses of the machine at ``address``.

    ``address`` may be a host name. The call blocks while the name is resolved.
    """
    ips = _resolve_ips(address) if address else frozenset()
    return MachineAddresses(ips, _neighbours(ips, arp))


def _has_address(text: str, machine: MachineAddresses) -> bool:
    current = text.partition("\n[")[0]
    for line in current.splitlines():
        key, _, value = line.partition(":")
        if key.startswith("net") and machine.macs & {mac.lower() for mac in _MAC.findall(value)}:
            return True
        if key.startswith(("ipconfig", "net")) and machine.ips & set(_ADDRESS.findall(value)):
            return True
    return False


def _configs_in_store(store: Store) -> Iterator[tuple[Guest, str]]:
    for node in store.names("nodes"):
        for folder in (type.config_folder(node) for type in GuestType):
            for name in store.names(folder):
                if (file := store.read(f"{folder}/{name}")) is not None:
                    yield Guest(name.removesuffix(".conf"), node), file.text


def _configs_on_disk(etc_pve: Path) -> Iterator[tuple[Guest, str]]:
    for path in (path for type in GuestType for path in etc_pve.glob(f"{type.config_folder('*')}/*.conf")):
        try:
            yield Guest(path.stem, path.parent.parent.name), path.read_text(errors="replace")
        except OSError:
            continue  # the guest has just moved to another node


def _resolve_ips(address: str) -> frozenset[str]:
    try:
        return frozenset((str(ipaddress.ip_address(address)),))
    except ValueError:
        pass
    try:
        resolved = socket.getaddrinfo(address, None, type=socket.SOCK_STREAM)
    except OSError:
        return frozenset()
    return frozenset(str(entry[4][0]) for entry in resolved)


def _neighbours(ips: frozenset[str], arp: Path) -> frozenset[str]:
    """Returns the MAC addresses for these IP addresses, from the kernel (arp(7), ip-neighbour(8))."""
    macs = set()
    try:
        for line in arp.read_text().splitlines()[1:]:
            address, _, flags, mac = line.split()[:4]
            if address in ips and int(flags, 16) & 2:  # ATF_COM: the neighbour has answered
                macs.add(mac.lower())
    except (OSError, ValueError):
        pass  # without the ARP table, the search only compares IP addresses
    if any(":" in ip for ip in ips):
        with contextlib.suppress(OSError):
            macs |= {mac for ip, mac in ipv6_neighbours() if ip in ips}
    return frozenset(macs)
