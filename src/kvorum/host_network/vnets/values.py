"""Parses the values in the networks' files and in the API. Each function raises ``ValueError``."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

from kvorum.core import property_string
from kvorum.core.entry_checks import words
from kvorum.core.error_codes import ErrorCode, InvalidValue

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network

NAME = "[a-zA-Z][a-zA-Z0-9]{1,7}"
MAC = "[0-9a-fA-F]{2}(?::[0-9a-fA-F]{2}){5}"
MIN_MTU, MAX_MTU = 576, 65000
"""DHCP needs 576 bytes (RFC 2131)."""
IPV6_MTU = 1280
"""IPv6 needs this many bytes (RFC 8200)."""
PORTS = "[0-9]{1,5}(?:-[0-9]{1,5})?"
MAX_ENTRIES = 100
"""How many addresses a list may have."""
_LABEL = "[a-zA-Z0-9](?:[-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?"


def name(text: str) -> str:
    """Returns the name of a zone or a vnet."""
    if not re.fullmatch(NAME, text):
        raise InvalidValue(
            f"'{text}' is not a name of 2 to 8 letters and digits that begins with a letter"
        ).because(ErrorCode.INVALID_SHORT_NAME, maximum=8)
    return text


def number(low: int, high: int) -> Callable[[str], int]:
    """Returns the parser of the whole numbers from ``low`` to ``high``."""

    def parse(text: str) -> int:
        if not (re.fullmatch("[0-9]{1,10}", text) and low <= int(text) <= high):
            raise InvalidValue(f"'{text}' is not a whole number from {low} to {high}").because(
                ErrorCode.OUT_OF_RANGE, minimum=low, maximum=high
            )
        return int(text)

    return parse


port, mtu = number(1, 65535), number(MIN_MTU, MAX_MTU)


def ports(text: str) -> range:
    """Parses ``8080`` or ``10000-10100``."""
    if not re.fullmatch(PORTS, text):
        raise InvalidValue(f"'{text}' is not a port such as 8080, or a range such as 10000-10100").because(
            ErrorCode.WRONG_FORM, example="8080"
        )
    first, _, last = text.partition("-")
    if not (found := range(port(first), port(last or first) + 1)):
        raise InvalidValue(f"the range {text} is empty; write the lower port first").because(
            ErrorCode.WRONG_FORM, example="10000-10100"
        )
    return found


def span(numbers: range) -> str:
    """Returns the text from which ``ports`` gives these numbers."""
    return f"{numbers[0]}-{numbers[-1]}" if len(numbers) > 1 else str(numbers[0])


def address(text: str) -> Address:
    try:
        return ipaddress.ip_address(text if "%" not in text else "")
    except ValueError:
        raise InvalidValue(f"'{text}' is not an IP address").because(
            ErrorCode.WRONG_FORM, example="192.0.2.7"
        ) from None


def ipv4_address(text: str) -> IPv4Address:
    if not isinstance(found := address(text), IPv4Address):
        raise InvalidValue(f"'{text}' is not an IPv4 address").because(
            ErrorCode.WRONG_FORM, example="192.0.2.7"
        )
    return found


def network(text: str) -> Network:
    """Parses ``10.7.0.0/24``. An address without a prefix stands for itself."""
    try:
        found = ipaddress.ip_interface(text if "%" not in text else "")
    except ValueError:
        raise InvalidValue(f"'{text}' is not a range of addresses such as 10.7.0.0/24").because(
            ErrorCode.WRONG_FORM, example="10.7.0.0/24"
        ) from None
    if found.ip != found.network.network_address:
        raise InvalidValue(f"'{text}' is not the start of its range; write {found.network}").because(
            ErrorCode.WRONG_FORM, example=str(found.network)
        )
    return found.network


def ipv4_network(text: str) -> IPv4Network:
    if not isinstance(found := network(text), IPv4Network):
        raise InvalidValue(f"'{text}' is not IPv4; write a range such as 10.7.0.0/24").because(
            ErrorCode.WRONG_FORM, example="10.7.0.0/24"
        )
    return found


def peers(text: str) -> tuple[Address, ...]:
    found = tuple(map(address, _entries(text)))
    if len({each.version for each in found}) > 1:
        raise ValueError("the list mixes IPv4 and IPv6; use one of them")
    return found


def ipv4_networks(text: str) -> tuple[IPv4Network, ...]:
    return tuple(map(ipv4_network, _entries(text)))


def dhcp_range(text: str) -> tuple[Address, Address]:
    """Parses ``start-address=…,end-address=…``."""
    parts = property_string.parse(text)
    if parts.keys() != {"start-address", "end-address"}:
        raise ValueError(f"'{text}' is not a DHCP range; write start-address=ADDRESS,end-address=ADDRESS")
    first, last = address(parts["start-address"]), address(parts["end-address"])
    if first.version != last.version or int(first) > int(last):
        raise ValueError(f"the range from {first} to {last} is empty; write the lower address first")
    return first, last


def subnet_id(zone: str, addresses: Network) -> str:
    """Returns the name of a subnet's section, such as ``lab-10.7.0.0-24``."""
    return f"{zone}-{addresses.network_address}-{addresses.prefixlen}"


def subnet_parts(id: str) -> tuple[str, Network]:
    """Returns the zone and the range in the name of a subnet's section."""
    if not (match := re.fullmatch(r"([^-]+)-([^-]+)-([0-9]{1,3})", id)):
        raise ValueError(f"'{id}' is not a subnet's id such as ZONE-10.7.0.0-24")
    return match[1], network(f"{match[2]}/{match[3]}")


def mac(text: str) -> str:
    """Returns a MAC address in upper case."""
    if not re.fullmatch(MAC, text) or int(text[:2], 16) & 1:
        raise ValueError(f"'{text}' is not a unicast MAC address such as BC:24:11:00:00:01")
    return text.upper()


def domain(text: str) -> str:
    if len(text) > 180 or not re.fullmatch(rf"{_LABEL}(?:\.{_LABEL})*", text):
        raise InvalidValue(f"'{text}' is not a domain such as lab.internal").because(
            ErrorCode.WRONG_FORM, example="lab.internal"
        )
    return text.lower()


def interface(text: str) -> str:
    if not re.fullmatch(r"[-_.a-zA-Z0-9]{1,15}", text):
        raise ValueError(f"'{text}' is not the name of a bridge")
    return text


def label(guest_name: str, length: int = 63) -> str:
    """Returns a guest's name in DNS, or "". It has no dot, so that no guest can take a public name."""
    text = re.sub("[^a-z0-9]+", "-", guest_name.partition(".")[0].lower())[:length].strip("-")
    return "" if text in ("localhost", "wpad", "isatap") or text.isdecimal() else text


def _entries(text: str) -> list[str]:
    if len(found := words(text)) > MAX_ENTRIES:
        raise ValueError(f"the list has {len(found)} entries; at most {MAX_ENTRIES} are allowed")
    return found
