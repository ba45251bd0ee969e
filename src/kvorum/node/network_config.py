"""Converts an interface's API parameters to stanzas of /etc/network/interfaces, and back. Does no I/O."""

from __future__ import annotations

import difflib
import ipaddress
import re
from collections.abc import Iterable, Mapping

from kvorum.core.errors import ParameterError
from kvorum.core.plain_text import lines, readable
from kvorum.node.interfaces import Block, Interfaces, key_of
from kvorum.node.network_rules import vlan_of

Row = dict[str, object]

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
    "bridge": {"bridge-ports": "none", "bridge-stp": "off", "bridge-fd": "0"},
    "bond": {"bond-miimon": "100"},
}
_INTEGERS = frozenset({"mtu", "vlan-id", "ovs_tag"})
_OVS = frozenset({"OVSBridge", "OVSBond", "OVSPort", "OVSIntPort"})


def change(old: Interfaces, name: str, given: Mapping[str, object], delete: Iterable[str] = ()) -> Interfaces:
    """Returns a copy of ``old`` in which the interface ``name`` is created or changed.

    ``given`` holds the API parameters to set, and ``delete`` names those to remove. Raises ``ParameterError``
    if the parameters contradict each other or conflict with another interface.
    """
    gone = set(delete)
    if both := sorted(gone & given.keys()):
        raise ParameterError({key: f"can't delete '{key}' and set it at the same time" for key in both})
    new = name not in old.names()
    settings = {_OPTIONS[key]: _option_text(value) for key, value in given.items() if key in _OPTIONS}
    removed = {_OPTIONS[key] for key in gone if key in _OPTIONS}
    type = str(given.get("type", ""))
    if new:
        settings = _DEFAULTS_BY_TYPE.get(type, {}) | settings
    if type in _OVS:
        settings["ovs_type"] = type
    changed = old
    for suffix, family, version in (("", "inet", 4), ("6", "inet6", 6)):
        changed = _change_family(changed, name, given, gone, (suffix, family, version), settings, removed)
    if "autostart" in given or "autostart" in gone:
        changed = changed.with_automatic(name, bool(given.get("autostart")))
    _check_address_conflicts(changed, name)
    return changed


def _change_family(
    file: Interfaces,
    name: str,
    given: Mapping[str, object],
    gone: set[str],
    family: tuple[str, str, int],
    settings: Mapping[str, str],
    removed: set[str],
) -> Interfaces:
    suffix, word, version = family
    stanzas = [block for block in file.stanzas(name) if block.family == word]
    now = stanzas[0] if stanzas else None
    options = {key_of(key) for block in stanzas for key, _ in block.options}
    there = _addresses(stanzas)
    address = _address(given, suffix, version)
    no_address = gone & {f"address{suffix}", f"cidr{suffix}"}
    mine = dict(settings) if not suffix else {}
    drop = set(removed) if not suffix else set()
    gateway = given.get(f"gateway{suffix}")
    if suffix and gateway:
        mine["gateway"] = str(gateway)
    if suffix and "gateway6" in gone:
        drop.add("gateway")
    if address and address not in there:
        mine["address"] = address
        drop.add("netmask")
    elif no_address and not address:
        drop |= {"address", "netmask"} | ({"gateway"} if len(there) < 2 else set())
        if len(there) < 2:
            mine.pop("gateway", None)
    has_address = bool(address) or len(there) > (1 if no_address else 0)
    if gateway and not has_address:
        raise ParameterError({f"gateway{suffix}": f"needs an address; set cidr{suffix} too"})
    comments = given.get(f"comments{suffix}", "" if f"comments{suffix}" in gone else None)
    if suffix and now is None and not mine and not comments:
        return file
    method = "static" if has_address else now.method if now and now.method != "static" else "manual"
    if suffix and not has_address and method == "manual" and not options - drop:
        return file.without_stanza(name, word)
    return file.with_stanza(name, word, method, mine, drop, None if comments is None else str(comments))


def _addresses(stanzas: Iterable[Block]) -> list[str]:
    """Returns the addresses in these stanzas, in order, as ``ADDRESS/LENGTH``.

    A separate ``netmask`` option is merged into the address before it.
    """
    found: list[list[str]] = []
    for block in stanzas:
        for key, value in block.options:
            if key_of(key) == "address":
                found.append([value])
            elif key_of(key) == "netmask" and found and "/" not in found[-1][0]:
                found[-1].append(value)
    return [_interface("/".join(parts[:2])) for parts in found]


def _interface(text: str) -> str:
    """Normalize an address with a netmask or prefix to ``ADDRESS/LENGTH``. Invalid text is left unchanged."""
    try:
        return str(ipaddress.ip_interface(text))
    except ValueError:
        return text


def _address(given: Mapping[str, object], suffix: str, version: int) -> str:
    """Returns the address in the API's parameters as ``ADDRESS/LENGTH``, or "" if there is none.

    The caller may give either ``cidr``, or ``address`` together with ``netmask``.
    """
    cidr, address, mask = (given.get(f"{key}{suffix}") for key in ("cidr", "address", "netmask"))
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
    mine = {(f, key, v.split("/")[0]) for f, key, v in _settings(file, name) if key == "address"}
    gateways = {f for f, key, _ in _settings(file, name) if key == "gateway"}
    for other in file.names():
        if other == name:
            continue
        for family, key, value in _settings(file, other):
            suffix = "6" if family == "inet6" else ""
            if key == "gateway" and family in gateways:
                raise ParameterError(
                    {f"gateway{suffix}": f"interface '{other}' already has the default gateway"}
                )
            if (family, key, value.split("/")[0]) in mine:
                raise ParameterError({f"cidr{suffix}": f"interface '{other}' already has address '{value}'"})


def _settings(file: Interfaces, name: str) -> Iterable[tuple[str, str, str]]:
    for block in file.stanzas(name):
        for key, value in block.options:
            yield block.family, key_of(key), value


def configured_rows(file: Interfaces) -> dict[str, Row]:
    """Maps the name of each configured interface, except the loopback, to its row for the API."""
    return {
        name: _configured(file, name)
        for name in file.names()
        if not any(block.method == "loopback" for block in file.stanzas(name))
    }


def _configured(file: Interfaces, name: str) -> Row:
    row: Row = {"iface": name, "method": "manual", "method6": "manual"}
    stanzas = file.stanzas(name)
    row["families"] = [block.family for block in stanzas]
    for suffix, family in (("", "inet"), ("6", "inet6")):
        mine = [block for block in stanzas if (block.family == "inet6") == (family == "inet6")]
        if mine:
            _show_family(row, suffix, mine)
    if file.automatic(name):
        row["autostart"] = True
    row["type"] = _type(name, row)
    options = {key: str(value) for key, value in row.items() if key.startswith("vlan-")}
    if row["type"] == "vlan" and (vlan := vlan_of(name, options)):
        row |= {"vlan-id": vlan.tag, "vlan-raw-device": vlan.raw}
    return row


def _show_family(row: Row, suffix: str, stanzas: list[Block]) -> None:
    """Add the settings of one address family to ``row``.

    The first address fills the row's address fields. Further addresses are listed under ``options``.
    """
    row[f"method{suffix}"] = stanzas[0].method
    unknown = []
    for block in stanzas:
        for key, value in block.options:
            plain = key_of(key)
            if plain == "gateway":
                row[f"gateway{suffix}"] = value
            elif plain in _API_NAMES:
                row[_API_NAMES[plain]] = _api_value(_API_NAMES[plain], value)
            elif plain not in ("address", "netmask"):
                unknown.append(f"{key} {value}".strip())
    first, *others = _addresses(stanzas) or [""]
    if first:
        _set_address_fields(row, suffix, first)
    unknown += [f"address {address}" for address in others]
    if unknown:
        row[f"options{suffix}"] = unknown
    if comments := "".join(block.comments for block in stanzas):
        row[f"comments{suffix}"] = comments


def _set_address_fields(row: Row, suffix: str, text: str) -> None:
    row[f"address{suffix}"] = text
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        return
    length = interface.network.prefixlen
    row[f"address{suffix}"] = str(interface.ip)
    row[f"netmask{suffix}"] = length if suffix else str(length)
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
    return "alias" if ":" in name else "eth" if re.match(r"(eth|en|usb|wl)", name) else "unknown"


def merged(configured: Mapping[str, Row], present: Iterable[Row]) -> list[Row]:
    """Returns one row per interface, which combines its configuration with its state in the kernel.

    An interface is listed even if it is only configured, or only exists in the kernel.
    """
    kernel = {str(row["iface"]): row for row in present}
    rows = []
    for number, name in enumerate(sorted({*configured, *kernel}), 1):
        now = kernel.get(name)
        row = dict(configured.get(name) or now or {})
        if now is not None:
            row |= {key: now[key] for key in ("active", "exists") if now.get(key)}
            if row["type"] == "unknown":
                row["type"] = now["type"]
            if not row.get("mtu") and now.get("mtu"):
                row["mtu"] = now["mtu"]
        rows.append({**row, "priority": number})
    return rows


def difference(old: str, new: str) -> str:
    """Returns the pending changes as a readable diff."""
    found = difflib.unified_diff(
        lines(readable(old)),
        lines(readable(new)),
        "/etc/network/interfaces",
        "/etc/network/interfaces.new",
    )
    return "".join(line if line.endswith("\n") else f"{line}\n" for line in found)


def _option_text(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return " ".join(value) if isinstance(value, tuple | list) else str(value)


def _api_value(name: str, value: str) -> object:
    if name == "bridge_vlan_aware":
        return value.lower() in ("yes", "1", "on", "true")
    if name in _INTEGERS and value.isdigit():
        return int(value)
    return "" if name == "bridge_ports" and value == "none" else " ".join(value.split())
