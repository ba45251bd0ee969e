"""Judges the installer's answers, and writes the texts of the files that follow from them. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Interface
from typing import Any

GROUP = "kvorum"
"""All servers get the same volume group, because replication needs equal pools."""
GIB = 1 << 30
MIN_DISK_BYTES = 28 * GIB
"""A disk that is sold as 32 GB is large enough."""
_NOT_LATIN = (
    "af", "am", "ara", "bd", "bg", "brai", "bt", "by", "eg", "et", "ge", "gn", "gr", "il", "in", "iq", "ir",
    "kg", "kh", "kz", "la", "lk", "ma", "mk", "mm", "mn", "mv", "my", "np", "pk", "rs", "ru", "sy", "th",
    "tj", "tz", "ua", "uz",
)  # fmt: skip
"""With these keyboard layouts, nobody could type the answers."""


class InstallError(Exception):
    """An answer does not fit, or a step has failed."""


@dataclass(frozen=True)
class Disk:
    """A disk that can be erased. ``name`` and ``partitions`` are names below /dev."""

    name: str
    size: int
    title: str
    contents: tuple[str, ...]
    """A line for each partition, or for the file system of a disk without partitions."""
    partitions: tuple[str, ...]

    def partition(self, number: int) -> str:
        return f"/dev/{self.name}{'p' if self.name[-1].isdigit() else ''}{number}"

    @property
    def root_gib(self) -> int:
        """The system also holds the backups and images of ``local``, so it grows with the disk."""
        return max(16, self.size // 4 // GIB)


@dataclass(frozen=True)
class Card:
    """A wired network card. ``name`` is its name in the installer, and ``pinned`` in the installed system."""

    name: str
    mac: str
    pinned: str = ""
    """Empty if the MAC address does not identify the card, which then keeps its name."""

    @property
    def installed_name(self) -> str:
        return self.pinned or self.name


@dataclass(frozen=True)
class Network:
    """The settings of the server's card. Without ``address``, it uses DHCP."""

    card: Card
    address: IPv4Interface | None = None
    gateway: IPv4Address | None = None
    dns: IPv4Address | None = None

    def __str__(self) -> str:
        fixed = f"{self.address}, gateway {self.gateway}, DNS {self.dns}"
        return f"{self.card.installed_name}, {fixed if self.address else 'DHCP'}"


@dataclass(frozen=True)
class Plan:
    """What the user has confirmed. The keyboard is not here, because the installer itself uses it."""

    disk: Disk
    cards: Sequence[Card]
    network: Network | None
    zone: str


def usable_disks(devices: Sequence[Mapping[str, Any]]) -> list[Disk]:
    """Returns the disks in lsblk's tree that are large enough. The stick is mounted, so it is left out."""
    disks = []
    for device in devices:
        parts = device.get("children", [])
        is_mounted = any(each["mountpoint"] for each in (device, *parts))
        if device["type"] != "disk" or device["ro"] or is_mounted or device["size"] < MIN_DISK_BYTES:
            continue
        serial = device["serial"] and f"serial {device['serial']}"
        contents = tuple(
            _line(part, part["fstype"] or "unknown data", part["label"] and f"'{part['label']}'")
            for part in parts or ([device] if device["fstype"] else [])
        )
        title = _line(device, device["model"], device["tran"], serial)
        names = tuple(part["name"] for part in parts if part["type"] == "part")
        disks.append(Disk(device["name"], device["size"], title, contents, names))
    return disks


def _line(device: Mapping[str, Any], *details: str | None) -> str:
    text = ", ".join(filter(None, (f"{device['name']}: {device['size'] / GIB:.1f} GiB", *details)))
    return "".join(character if character.isprintable() else "?" for character in text)


def check_no_twin(disk: Disk, members: Sequence[str]) -> None:
    """Raises ``InstallError`` if another disk has ``GROUP``. ``members`` are the devices of such groups."""
    for member in members:
        is_present = member.startswith("/dev/")  # LVM calls a missing one [unknown]
        if is_present and member.removeprefix("/dev/") not in (disk.name, *disk.partitions):
            raise InstallError(
                f"{member} already has a volume group '{GROUP}', and LVM makes no second one. "
                "Install on that disk, or unplug it until the server is set up."
            )


def pinned_cards(found: Sequence[Card], permanent: Sequence[str]) -> list[Card]:
    """Names the cards nic0, nic1 and so on. ``permanent`` has the MAC addresses that are not random.

    A name such as enp2s0 holds the number of a PCI bus, which a further NVMe disk can shift. Linux could then
    give that name to another card, so the pinned names are outside of its scheme.
    """
    return [
        Card(card.name, card.mac, f"nic{number}" if permanent.count(card.mac) == 1 else "")
        for number, card in enumerate(found)
    ]


def offered_network(card: Card, output: str) -> Network:
    """Returns the usable part of a DHCP server's offer. ``output`` comes from ``dhcpcd --test``."""
    offer = dict(re.findall(r"(?m)^new_(\w+)='?([\d.]+)", output))
    address, gateway, dns = None, None, None
    with suppress(KeyError, InstallError):
        address = fixed_address(f"{offer['ip_address']}/{offer['subnet_cidr']}")
        gateway = gateway_of(address, offer["routers"])
    with suppress(KeyError, InstallError):
        dns = ip_address(offer["domain_name_servers"])
    return Network(card, address, gateway, dns)


def fixed_address(text: str) -> IPv4Interface:
    """Returns an address that a server can have. Raises ``InstallError``."""
    try:
        address = IPv4Interface(text)
    except ValueError:
        address = None
    if address is None or "/" not in text:
        raise InstallError("Type the server's IPv4 address with its prefix, such as 192.168.1.10/24.")
    if address.network.prefixlen < 8 or not _is_host(address.ip, address):
        raise InstallError(f"A server can't have {address}. Type an address such as 192.168.1.10/24.")
    return address


def gateway_of(address: IPv4Interface, text: str) -> IPv4Address:
    """Returns another address of the same network. Raises ``InstallError``."""
    gateway = ip_address(text)
    if gateway == address.ip or not _is_host(gateway, address):
        raise InstallError(f"Type the router's address in {address.network}.")
    return gateway


def _is_host(ip: IPv4Address, of: IPv4Interface) -> bool:
    is_special = ip.is_loopback or ip.is_multicast
    return of.network.network_address < ip < of.network.broadcast_address and not is_special


def ip_address(text: str) -> IPv4Address:
    """Returns the address in ``text``. Raises ``InstallError``."""
    try:
        address = IPv4Address(text)
    except ValueError:
        address = None
    if address is None or address.is_unspecified or address.is_multicast or address.is_reserved:
        raise InstallError("Type a host's IPv4 address, such as 192.168.1.1.")
    return address


def network_files(cards: Sequence[Card], network: Network | None) -> dict[str, str]:
    """Returns the files for a plain card. The setup puts the bridge on it."""
    interfaces = "source /etc/network/interfaces.d/*\n\nauto lo\niface lo inet loopback\n"
    if network:
        fixed = f"static\n\taddress {network.address}\n\tgateway {network.gateway}"
        method = fixed if network.address else "dhcp"
        name = network.card.installed_name
        interfaces += f"\nauto {name}\niface {name} inet {method}\n"
    links = {
        f"etc/systemd/network/10-{card.pinned}.link": f"[Match]\nPermanentMACAddress={card.mac}\n"
        f"Type=ether\n\n[Link]\nName={card.pinned}\n"
        for card in cards
        if card.pinned
    }
    return links | {
        "etc/network/interfaces": interfaces,
        "etc/resolv.conf": f"nameserver {network.dns}\n" if network and network.dns else "",
        "etc/hostname": "kvorum\n",
        "etc/hosts": "127.0.0.1\tlocalhost\n127.0.1.1\tkvorum\n::1\tlocalhost ip6-localhost ip6-loopback\n",
    }


def grub_settings(command_line: str, *, is_efi: bool) -> str:
    """Returns the settings that keep the kernel's arguments after ``---``, and a serial console."""
    arguments = command_line.partition(" ---")[2].strip()
    text = f'GRUB_CMDLINE_LINUX="$GRUB_CMDLINE_LINUX {arguments}"\n' if arguments else ""
    if "console=ttyS0,115200" not in arguments:
        return text
    if is_efi:  # the firmware copies its console to the serial port
        return f"{text}GRUB_TERMINAL=console\n"
    return f'{text}GRUB_TERMINAL="console serial"\nGRUB_SERIAL_COMMAND="serial --speed=115200"\n'


def latin_layouts(rules: str) -> dict[str, str]:
    """Returns the keyboard layouts with Latin letters, sorted by title. ``rules`` is XKB's base.lst."""
    layouts = re.findall(r"^ +(\S+) +(.+)", rules.partition("! layout")[2].partition("\n!")[0], re.M)
    by_title = sorted(layouts, key=lambda layout: layout[1])
    return {name: title for name, title in by_title if name not in (*_NOT_LATIN, "custom")}


def time_zones(table: str) -> dict[str, str]:
    """Returns the country of each time zone, in lower case. ``table`` is the text of tzdata's zone.tab."""
    rows = (line.split("\t") for line in table.splitlines() if line and not line.startswith("#"))
    return {row[2]: row[0].lower() for row in rows}


def likely_zone(layout: str, zones: Mapping[str, str]) -> str:
    """Returns the main zone of a keyboard layout's country, or UTC if that country has many."""
    found = [zone for zone, country in zones.items() if country == layout]
    return found[0] if 1 <= len(found) <= 3 else "UTC"
