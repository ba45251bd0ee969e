"""Checks a node's network configuration before it is written, and refuses what can't work. Does no I/O.

The checks cover interface names, bridge and bond ports, the parent devices of VLANs, and interfaces that are
already in use. The rules come from the kernel (netdevice(7)), IEEE 802.1Q (VLAN ids) and ifupdown2
(interfaces(5)).
"""

from __future__ import annotations

import contextlib
import ipaddress
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from kvorum.core.errors import ParameterError
from kvorum.host_network.interfaces import Block, Interfaces, key_of

NAME_MAX = 15
"""The maximum length of an interface name: IFNAMSIZ in linux/if.h, minus the final zero byte."""
_VLAN_NAME = re.compile(r"(?P<raw>\S+)\.(?P<tag>\d{1,4})|vlan(?P<vlan_tag>\d{1,4})")
_HASH_POLICY_MODES = frozenset({"balance-xor", "802.3ad", "balance-tlb"})
_PRIMARY_MODES = frozenset({"active-backup", "balance-tlb", "balance-alb"})
_Address = ipaddress.IPv4Interface | ipaddress.IPv6Interface


@dataclass(frozen=True, slots=True)
class Vlan:
    """A VLAN device: its tag and its parent device."""

    tag: int
    raw: str


def vlan_of(name: str, options: Mapping[str, str]) -> Vlan | None:
    """Returns an interface's VLAN tag and parent device, or ``None`` if the interface is not a VLAN.

    Both values come from the options or from the name, such as ``eno1.5``.
    """
    match = _VLAN_NAME.fullmatch(name)
    raw = options.get("vlan-raw-device") or (match["raw"] if match else None)
    tag = options.get("vlan-id") or (match and (match["tag"] or match["vlan_tag"]))
    if not raw or not tag or not str(tag).isdigit():
        return None
    return Vlan(int(tag), raw)


def check(file: Interfaces, name: str, type: str, existing: Collection[str]) -> None:
    """Refuse an interface that can't work with the rest of the file and the existing devices.

    Raises ``ParameterError``, which names the offending parameter.
    """
    options = options_of(file, name)
    known_names = {*file.names(), *existing}
    if ":" not in name and len(name) > NAME_MAX:
        raise ParameterError(
            {"iface": (f"'{name}' is longer than {NAME_MAX} characters, which the kernel does not allow")}
        )
    if type == "vlan":
        _check_vlan(file, name, options, known_names)
    elif type == "bond":
        _check_bond(file, name, options, known_names)
    elif type == "bridge":
        _check_bridge(file, name, options, known_names)
    elif type == "alias" and name.split(":")[0] not in known_names:
        raise ParameterError(
            {"iface": f"'{name}' is an alias of an interface that does not exist on this node"}
        )
    _check_addresses(file, name)


def check_unused(file: Interfaces, name: str) -> None:
    """Refuse to remove an interface that others depend on. Raises ``ParameterError``."""
    if dependent := _find_dependent(file, name, exclude=name):
        raise ParameterError(
            {"iface": f"interface '{dependent}' needs '{name}'; change or remove '{dependent}' first"}
        )


def options_of(file: Interfaces, name: str) -> dict[str, str]:
    """Returns the options from all stanzas of an interface. Option names are normalized."""
    return {key_of(key): value for block in file.stanzas(name) for key, value in block.options}


def member_devices(options: Mapping[str, str]) -> list[str]:
    """Returns the member devices of a bridge or bond, given its options."""
    words = f"{options.get('bridge-ports', '')} {options.get('bond-slaves', options.get('slaves', ''))}"
    return [word for word in words.split() if word != "none"]


def lower_devices(file: Interfaces, name: str) -> list[str]:
    """Returns the interfaces directly below a bridge, bond, VLAN or alias."""
    if ":" in name:
        return [name.partition(":")[0]]
    options = options_of(file, name)
    members = member_devices(options)
    # A port such as eno1.5 needs no stanza, so its own device counts too.
    vlans = [vlan_of(name, options), *(vlan_of(port, {}) for port in members if not file.stanzas(port))]
    return [*members, *(vlan.raw for vlan in vlans if vlan)]


def in_start_order(file: Interfaces, names: Iterable[str]) -> list[str]:
    """Returns these interfaces and all devices below them. Each comes after the devices that it needs."""
    seen: set[str] = set()
    ordered: list[str] = []

    def visit(name: str) -> None:
        if name not in seen:
            seen.add(name)
            for lower in lower_devices(file, name):
                visit(lower)
            ordered.append(name)

    for name in names:
        visit(name)
    return ordered


def _check_vlan(
    file: Interfaces, name: str, options: Mapping[str, str], known_names: Collection[str]
) -> None:
    vlan = vlan_of(name, options)
    if vlan is None:
        missing = "vlan-id" if options.get("vlan-raw-device") else "vlan-raw-device"
        raise ParameterError(
            {
                missing: (
                    f"'{name}' is a VLAN without a device or tag; name it DEVICE.TAG (such "
                    f"as vmbr0.5), or set {missing}"
                )
            }
        )
    if not 1 <= vlan.tag <= 4094:
        raise ParameterError({"vlan-id": f"{vlan.tag} is not a VLAN tag; use 1 to 4094"})
    match = _VLAN_NAME.fullmatch(name)
    if match and (tag_in_name := match["tag"] or match["vlan_tag"]) and int(tag_in_name) != vlan.tag:
        raise ParameterError({"vlan-id": f"is {vlan.tag}, but the name '{name}' means {tag_in_name}"})
    if vlan.raw == name or vlan.raw not in known_names:
        raise ParameterError({"vlan-raw-device": f"this node has no interface '{vlan.raw}'"})
    for other in file.names():
        if other != name and vlan_of(other, options_of(file, other)) == vlan:
            raise ParameterError(
                {"vlan-id": f"interface '{other}' is already VLAN {vlan.tag} of '{vlan.raw}'"}
            )


def _check_bond(
    file: Interfaces, name: str, options: Mapping[str, str], known_names: Collection[str]
) -> None:
    slaves = member_devices({"bond-slaves": options.get("bond-slaves", options.get("slaves", ""))})
    if not slaves:
        raise ParameterError({"slaves": f"set the interfaces of the bond '{name}'"})
    _check_member_devices(file, name, slaves, known_names, "slaves")
    mode, primary = options.get("bond-mode", ""), options.get("bond-primary", "")
    if primary and primary not in slaves:
        raise ParameterError({"bond-primary": f"'{primary}' is not an interface of the bond"})
    if primary and mode not in _PRIMARY_MODES:
        raise ParameterError({"bond-primary": f"has no effect in mode '{mode or 'balance-rr'}'"})
    if options.get("bond-xmit-hash-policy") and mode not in _HASH_POLICY_MODES:
        raise ParameterError({"bond_xmit_hash_policy": f"has no effect in mode '{mode or 'balance-rr'}'"})


def _check_bridge(
    file: Interfaces, name: str, options: Mapping[str, str], known_names: Collection[str]
) -> None:
    _check_member_devices(file, name, member_devices(options), known_names, "bridge_ports")
    vids = options.get("bridge-vids", "")
    if not vids:
        return
    if options.get("bridge-vlan-aware", "").lower() not in ("yes", "1", "on", "true"):
        raise ParameterError({"bridge_vids": "needs a VLAN-aware bridge; set bridge_vlan_aware too"})
    for word in re.split(r"[\s,;]+", vids):
        first, dash, last = word.partition("-")
        numbers = [int(bound) if bound.isdigit() else 0 for bound in ((first, last) if dash else (first,))]
        if not all(1 <= number <= 4094 for number in numbers) or numbers != sorted(numbers):
            raise ParameterError(
                {
                    "bridge_vids": (
                        f"'{word}' is not a VLAN or a range of VLANs; write for example '2-100 4094'"
                    )
                }
            )


def _check_member_devices(
    file: Interfaces, name: str, members: Iterable[str], known_names: Collection[str], parameter: str
) -> None:
    seen: set[str] = set()
    for member in members:
        vlan = _VLAN_NAME.fullmatch(member)
        if member == name:
            raise ParameterError({parameter: f"'{name}' can't be part of itself"})
        if member in seen:
            raise ParameterError({parameter: f"'{member}' is listed twice"})
        seen.add(member)
        if member not in known_names and not (vlan and vlan["raw"] in known_names):
            raise ParameterError({parameter: f"this node has no interface '{member}'"})
        for other in file.names():
            if other != name and member in member_devices(options_of(file, other)):
                raise ParameterError({parameter: f"'{member}' is already part of '{other}'"})
        if any(key_of(key) == "address" for block in file.stanzas(member) for key, _ in block.options):
            raise ParameterError(
                {
                    parameter: (
                        f"'{member}' has its own address; move the address to '{name}', "
                        f"because it has no effect on '{member}'"
                    )
                }
            )
        if any(block.method == "dhcp" for block in file.stanzas(member)):
            raise ParameterError(
                {
                    parameter: (
                        f"'{member}' gets an address by DHCP, which has no effect in '{name}'; remove the "
                        f"configuration of '{member}' first, or let 'pvenode network bridge' create a bridge"
                    )
                }
            )


def _check_addresses(file: Interfaces, name: str) -> None:
    """Refuse an unusable address or gateway on an interface.

    An address must not be the network address or the broadcast address of its subnet.
    """
    for family, suffix in (("inet", ""), ("inet6", "6")):
        stanzas = [block for block in file.stanzas(name) if block.family == family]
        by_stanza = [_addresses(block) for block in stanzas]
        addresses = [address for stanza_addresses in by_stanza for address in stanza_addresses]
        for address in addresses:
            network = address.network
            if not _is_point_to_point(address) and (
                address.ip == network.network_address
                or (address.version == 4 and address.ip == network.broadcast_address)
            ):
                raise ParameterError(
                    {f"cidr{suffix}": f"'{address}' is not a host address in its network {network}"}
                )
        for block, stanza_addresses in zip(stanzas, by_stanza, strict=True):
            gateway = {key_of(key): value for key, value in block.options}.get("gateway")
            if gateway and stanza_addresses:
                _check_gateway(gateway, addresses, f"gateway{suffix}")


def _check_gateway(gateway: str, addresses: Sequence[_Address], parameter: str) -> None:
    """Refuse a gateway that an interface with these addresses can't use.

    The gateway must differ from all the addresses. It must be in the subnet of one of them, or be link-local.
    """
    try:
        gateway_ip = ipaddress.ip_address(gateway)
    except ValueError:
        gateway_ip = None
    same_family = [
        address for address in addresses if gateway_ip is not None and address.version == gateway_ip.version
    ]
    if gateway_ip is None or not same_family:
        raise ParameterError({parameter: f"'{gateway}' is not an IPv{addresses[0].version} address"})
    if any(gateway_ip == address.ip for address in same_family):
        raise ParameterError({parameter: f"'{gateway}' is the address of this interface itself"})
    if not gateway_ip.is_link_local and not any(
        gateway_ip in cidr.network or _is_point_to_point(cidr) for cidr in same_family
    ):
        networks = " or ".join(dict.fromkeys(str(address.network) for address in same_family))
        raise ParameterError({parameter: f"'{gateway}' is not in the network {networks}"})


def _addresses(block: Block) -> list[_Address]:
    """Returns the valid addresses of a stanza."""
    addresses = []
    for key, value in block.options:
        if key_of(key) == "address":
            with contextlib.suppress(ValueError):
                addresses.append(ipaddress.ip_interface(value))
    return addresses


def _is_point_to_point(address: _Address) -> bool:
    """Returns whether an address's subnet has only one or two addresses, as /31 and /32 have."""
    return address.network.num_addresses <= 2


def _find_dependent(file: Interfaces, name: str, exclude: str) -> str:
    """Returns a bridge, bond, VLAN or alias that depends on interface ``name``, or "" if there is none.

    The interface ``exclude`` is skipped.
    """
    for other in file.names():
        if other == exclude:
            continue
        options = options_of(file, other)
        vlan = vlan_of(other, options)
        if name in member_devices(options) or (vlan and vlan.raw == name) or other.split(":")[0] == name:
            return other
    return ""
