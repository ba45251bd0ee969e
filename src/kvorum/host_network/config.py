"""Converts an interface's API parameters to stanzas of /etc/network/interfaces, and back. Does no I/O."""

from __future__ import annotations

import difflib
import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence

from kvorum.core.errors import ParameterError
from kvorum.core.plain_text import lines, readable
from kvorum.host_network.interfaces import Block, Interfaces, key_of
from kvorum.host_network.kernel import Link
from kvorum.host_network.rules import in_start_order, member_devices, options_of, vlan_of

Row = dict[str, object]

CARD_WAIT_S = 60
"""For how many seconds the boot waits for a bridge's card, such as a USB card that appears late."""
KEEP_TAPS = {"bridge-ports-condone-regex": "^(tap|veth)[0-9]+i[0-9]+"}
"""The option that makes ifupdown2 leave the guests' cards in a bridge. ifupdown ignores it."""
_OPTIONS = {
    "bridge_ports": "bridge-ports",
    "bridge_vlan_aware": "bridge-vlan-aware",
    "bridge_vids": "bridge-vids",
    "slaves": "bond-slaves",
    "bond_mode": "bond-mode",
    "bond-primary": "bond-primary",
    "bond_xmit_hash_policy": "bond-xmit-hash-policy",
    "vlan-id": "vlan-id",
    "vlan-raw-device": "vlan-raw-device",
    "mtu": "mtu",
    "gateway": "gateway",
    "ovs_bridge": "ovs_bridge",
    "ovs_bonds": "ovs_bonds",
    "ovs_ports": "ovs_ports",
    "ovs_options": "ovs_options",
    "ovs_tag": "ovs_tag",
}
"""Maps each API parameter to its option in the ``inet`` stanza."""
_API_NAMES = {key_of(option): name for name, option in _OPTIONS.items()} | {"bond-slaves": "slaves"}
_DEFAULTS_BY_TYPE = {
    "bridge": {"bridge-ports": "none", "bridge-stp": "off", "bridge-fd": "0", **KEEP_TAPS},
    "bond": {"bond-miimon": "100"},
}
_OVS = frozenset({"OVSBridge", "OVSBond", "OVSPort", "OVSIntPort"})


def change(
    old: Interfaces, name: str, params: Mapping[str, object], delete: Iterable[str] = ()
) -> Interfaces:
    """Returns a copy of ``old`` in which the interface ``name`` is created or changed.

    ``params`` holds the API parameters to set, and ``delete`` names those to remove. Raises
    ``ParameterError`` if the parameters contradict each other or conflict with another interface.
    """
    deleted_params = set(delete)
    if conflicts := sorted(deleted_params & params.keys()):
        raise ParameterError({key: f"can't delete '{key}' and set it at the same time" for key in conflicts})
    is_new = name not in old.names()
    settings = {_OPTIONS[key]: _option_text(value) for key, value in params.items() if key in _OPTIONS}
    deleted_options = {_OPTIONS[key] for key in deleted_params if key in _OPTIONS}
    type = str(params.get("type", ""))
    if is_new:
        settings = _DEFAULTS_BY_TYPE.get(type, {}) | settings
    if type in _OVS:
        settings["ovs_type"] = type
    changed = old
    for suffix, family, version in (("", "inet", 4), ("6", "inet6", 6)):
        changed = _change_family(
            changed, name, params, deleted_params, (suffix, family, version), settings, deleted_options
        )
    if "autostart" in params or "autostart" in deleted_params:
        changed = changed.with_automatic(name, bool(params.get("autostart")))
    _check_address_conflicts(changed, name)
    return changed


def bridge_identity(mac: str, cards: Sequence[str]) -> dict[str, str]:
    """Returns the options that give a bridge this MAC address, and make the boot wait for these cards.

    udev would give the bridge an address of its own, which DHCP servers and switches don't know. ifupdown
    applies ``hwaddress`` only when the bridge has already sent packets, and ifupdown2 ignores ``bridge-hw``.
    """
    options = {"bridge-waitport": f"{CARD_WAIT_S} {' '.join(cards)}"} if cards else {}
    return options | ({"bridge-hw": mac, "hwaddress": mac} if mac else {})


def with_port_identity(old: Interfaces, new: Interfaces, name: str, links: Iterable[Link]) -> Interfaces:
    """Returns ``new`` with the ``bridge_identity`` that fits a bridge's ports, if the ports have changed.

    The bridge keeps a MAC address that is already set, unless it belongs to a card that leaves the bridge.
    """
    options = options_of(new, name)
    old_ports, ports = member_devices(options_of(old, name)), member_devices(options)
    if "bridge-ports" not in options or ports == old_ports:
        return new
    cards = {link.name: link for link in links if link.kind not in ("bridge", "bond", "vlan")}
    macs, old_macs = (
        [cards[device].mac for device in in_start_order(file, names) if device in cards]
        for file, names in ((new, ports), (old, old_ports))
    )
    mac = options.get("hwaddress", options.get("bridge-hw", "")).removeprefix("ether").strip()
    if not mac or (mac.lower() in old_macs and mac.lower() not in macs):
        mac = macs[0] if macs else ""
    elif ":" not in mac:  # 'random', or the name of a card
        return new
    settings = bridge_identity(mac, [port for port in ports if port in cards])
    method = next(block.method for block in new.stanzas(name) if block.family == "inet")
    return new.with_stanza(name, "inet", method, settings, ("bridge-waitport", "bridge-hw", "hwaddress"))


def accept_routers(bridge: str) -> str:
    """Returns the command with which a bridge keeps listening to IPv6 routers.

    ifupdown2 turns on forwarding for a bridge with a static address, and the kernel then ignores routers.
    """
    return f"echo 2 > /proc/sys/net/ipv6/conf/{bridge}/accept_ra || true"


def with_ipv6_routers(old: Interfaces, new: Interfaces, name: str, links: Iterable[Link]) -> Interfaces:
    """Returns ``new`` with ``accept_routers`` for a static bridge that takes over an address from a router.

    Only a bridge that becomes static or gets other ports is changed, and only if it does not set the option.
    """
    old_options, options = options_of(old, name), options_of(new, name)
    ports = member_devices(options)
    is_unchanged = "address" in old_options and ports == member_devices(old_options)
    if "bridge-ports" not in options or "address" not in options or is_unchanged:
        return new
    is_set = any("accept-ra" in key_of(key) or "accept_ra" in value for _, key, value in _settings(new, name))
    if is_set or not any(link.has_dynamic_ipv6 for link in links if link.name in (name, *ports)):
        return new
    return new.with_command(name, "up", accept_routers(name))


def _change_family(
    file: Interfaces,
    name: str,
    params: Mapping[str, object],
    deleted_params: set[str],
    family: tuple[str, str, int],
    settings: Mapping[str, str],
    deleted_options: set[str],
) -> Interfaces:
    suffix, family_name, version = family
    stanzas = [block for block in file.stanzas(name) if block.family == family_name]
    first_stanza = stanzas[0] if stanzas else None
    options = {key_of(key) for block in stanzas for key, _ in block.options}
    old_addresses = _addresses(stanzas)
    address = _requested_address(params, suffix, version)
    deletes_address = deleted_params & {f"address{suffix}", f"cidr{suffix}"}
    family_settings = dict(settings) if not suffix else {}
    family_deletions = set(deleted_options) if not suffix else set()
    gateway = params.get(f"gateway{suffix}")
    if suffix and gateway:
        family_settings["gateway"] = str(gateway)
    if suffix and "gateway6" in deleted_params:
        family_deletions.add("gateway")
    if address and address not in old_addresses:
        family_settings["address"] = address
        family_deletions.add("netmask")
    elif deletes_address and not address:
        family_deletions |= {"address", "netmask"} | ({"gateway"} if len(old_addresses) < 2 else set())
        if len(old_addresses) < 2:
            family_settings.pop("gateway", None)
    has_address = bool(address) or len(old_addresses) > (1 if deletes_address else 0)
    if gateway and not has_address:
        raise ParameterError({f"gateway{suffix}": f"needs an address; set cidr{suffix} too"})
    comments = params.get(f"comments{suffix}", "" if f"comments{suffix}" in deleted_params else None)
    if suffix and first_stanza is None and not family_settings and not comments:
        return file
    method = (
        "static"
        if has_address
        else first_stanza.method
        if first_stanza and first_stanza.method != "static"
        else "manual"
    )
    if suffix and not has_address and method == "manual" and not options - family_deletions:
        return file.without_stanza(name, family_name)
    return file.with_stanza(
        name,
        family_name,
        method,
        family_settings,
        family_deletions,
        None if comments is None else str(comments),
    )


def _addresses(stanzas: Iterable[Block]) -> list[str]:
    """Returns the addresses in these stanzas, in order, as ``ADDRESS/LENGTH``.

    A separate ``netmask`` option is merged into the address before it.
    """
    addresses: list[list[str]] = []
    for block in stanzas:
        for key, value in block.options:
            if key_of(key) == "address":
                addresses.append([value])
            elif key_of(key) == "netmask" and addresses and "/" not in addresses[-1][0]:
                addresses[-1].append(value)
    return [_normalize_cidr("/".join(parts[:2])) for parts in addresses]


def _normalize_cidr(text: str) -> str:
    """Normalize an address with a netmask or prefix to ``ADDRESS/LENGTH``. Invalid text is left unchanged."""
    try:
        return str(ipaddress.ip_interface(text))
    except ValueError:
        return text


def _requested_address(params: Mapping[str, object], suffix: str, version: int) -> str:
    """Returns the address that the client requests, as ``ADDRESS/LENGTH``, or "" if there is none.

    The client gives either ``cidr``, or ``address`` with ``netmask``. ``suffix`` is appended to these three
    names, as in ``cidr6``. ``version`` is the IP version, 4 or 6.
    """
    cidr, address, mask = (params.get(f"{key}{suffix}") for key in ("cidr", "address", "netmask"))
    if cidr is None and address is None:
        if mask is not None:
            raise ParameterError({f"netmask{suffix}": f"needs address{suffix}"})
        return ""
    if cidr is None and mask is None:
        raise ParameterError({f"address{suffix}": f"needs netmask{suffix}; or write cidr{suffix} instead"})
    text = str(cidr) if cidr is not None else f"{address}/{mask}"
    name = f"cidr{suffix}" if cidr is not None else f"address{suffix}"
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        raise ParameterError({name: f"'{text}' is not an address with a prefix length"}) from None
    if interface.version != version or "/" not in text:
        raise ParameterError({name: f"'{text}' is not an IPv{version} address with a prefix length"})
    if cidr is not None and address is not None and str(interface.ip) != str(address):
        raise ParameterError({name: f"'{text}' is not the same address as address{suffix} '{address}'"})
    return str(interface)


def _check_address_conflicts(file: Interfaces, name: str) -> None:
    """Refuse an interface's address if another interface already has it.

    Also refuse a second default gateway for the same address family.
    """
    addresses = {(f, key, v.split("/")[0]) for f, key, v in _settings(file, name) if key == "address"}
    gateway_families = {f for f, key, _ in _settings(file, name) if key == "gateway"}
    for other in file.names():
        if other == name:
            continue
        for family, key, value in _settings(file, other):
            suffix = "6" if family == "inet6" else ""
            if key == "gateway" and family in gateway_families:
                raise ParameterError(
                    {f"gateway{suffix}": f"interface '{other}' already has the default gateway"}
                )
            if (family, key, value.split("/")[0]) in addresses:
                raise ParameterError({f"cidr{suffix}": f"interface '{other}' already has address '{value}'"})


def _settings(file: Interfaces, name: str) -> Iterable[tuple[str, str, str]]:
    for block in file.stanzas(name):
        for key, value in block.options:
            yield block.family, key_of(key), value


def configured_rows(file: Interfaces) -> dict[str, Row]:
    """Maps the name of each configured interface, except the loopback, to its row for the API."""
    return {
        name: _configured_row(file, name)
        for name in file.names()
        if not any(block.method == "loopback" for block in file.stanzas(name))
    }


def _configured_row(file: Interfaces, name: str) -> Row:
    row: Row = {"iface": name, "method": "manual", "method6": "manual"}
    stanzas = file.stanzas(name)
    row["families"] = [block.family for block in stanzas]
    for suffix, family in (("", "inet"), ("6", "inet6")):
        family_stanzas = [block for block in stanzas if (block.family == "inet6") == (family == "inet6")]
        if family_stanzas:
            _add_family_fields(row, suffix, family_stanzas)
    if file.automatic(name):
        row["autostart"] = True
    row["type"] = _type(name, row)
    options = {key: str(value) for key, value in row.items() if key.startswith("vlan-")}
    if row["type"] == "vlan" and (vlan := vlan_of(name, options)):
        row |= {"vlan-id": str(vlan.tag), "vlan-raw-device": vlan.raw}
    return row


def _add_family_fields(row: Row, suffix: str, stanzas: list[Block]) -> None:
    """Add the settings of one address family to ``row``.

    The first address fills the row's address fields. Further addresses are listed under ``options``.
    """
    row[f"method{suffix}"] = stanzas[0].method
    other_options = []
    for block in stanzas:
        for key, value in block.options:
            normalized = key_of(key)
            if normalized == "gateway":
                row[f"gateway{suffix}"] = value
            elif normalized in _API_NAMES:
                row[_API_NAMES[normalized]] = _api_value(_API_NAMES[normalized], value)
            elif normalized not in ("address", "netmask"):
                other_options.append(f"{key} {value}".strip())
    first, *others = _addresses(stanzas) or [""]
    if first:
        _set_address_fields(row, suffix, first)
    other_options += [f"address {address}" for address in others]
    if other_options:
        row[f"options{suffix}"] = other_options
    if comments := "".join(block.comments for block in stanzas):
        row[f"comments{suffix}"] = comments


def _set_address_fields(row: Row, suffix: str, text: str) -> None:
    row[f"address{suffix}"] = text
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        return
    row[f"address{suffix}"] = str(interface.ip)
    row[f"netmask{suffix}"] = str(interface.network.prefixlen)
    row[f"cidr{suffix}"] = str(interface)


def _type(name: str, row: Row) -> str:
    for option in row.get("options", ()):  # type: ignore[attr-defined]  # a list if it exists
        word, _, value = str(option).partition(" ")
        if word.replace("-", "_") == "ovs_type":
            return value
    if "bridge_ports" in row:
        return "bridge"
    if "slaves" in row:
        return "bond"
    if "vlan-raw-device" in row or "vlan-id" in row or re.fullmatch(r"\S+\.\d{1,4}", name):
        return "vlan"
    return "alias" if ":" in name else "eth" if re.match(r"(eth|en|nic\d|usb|wl)", name) else "unknown"


def merged(configured: Mapping[str, Row], kernel_rows: Iterable[Row]) -> list[Row]:
    """Merge the configured interfaces with the kernel's interfaces, and return one row per interface.

    An interface is listed even if only one of the two sources has it.
    """
    kernel = {str(row["iface"]): row for row in kernel_rows}
    rows = []
    for number, name in enumerate(sorted({*configured, *kernel}), 1):
        kernel_row = kernel.get(name)
        row = dict(configured.get(name) or kernel_row or {})
        if kernel_row is not None:
            row |= {key: kernel_row[key] for key in ("active", "exists") if kernel_row.get(key)}
            if row["type"] == "unknown":
                row["type"] = kernel_row["type"]
        rows.append({**row, "priority": number})
    return rows


def difference(old: str, new: str) -> str:
    """Returns the pending changes as a readable diff."""
    diff = difflib.unified_diff(
        lines(readable(old)),
        lines(readable(new)),
        "/etc/network/interfaces",
        "/etc/network/interfaces.new",
    )
    return "".join(line if line.endswith("\n") else f"{line}\n" for line in diff)


def _option_text(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return " ".join(value) if isinstance(value, tuple | list) else str(value)


def _api_value(name: str, value: str) -> object:
    if name == "bridge_vlan_aware":
        return value.lower() in ("yes", "1", "on", "true")
    return "" if name == "bridge_ports" and value == "none" else " ".join(value.split())
