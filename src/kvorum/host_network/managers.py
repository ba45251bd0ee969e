"""Plans a bridge on a card that NetworkManager or systemd-networkd manages, also for netplan. Does no I/O.

The manager stays in charge, so the DHCP client and the resolver stay the same. The bridge gets a copy of the
card's settings, in new files that take precedence over the card's. A rollback only has to remove them, and
cloud-init may write its own file again. The formats are in systemd.network(5) and nm-settings-keyfile(5).
"""

from __future__ import annotations

import ipaddress
import re
import uuid
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from kvorum.core.errors import Conflict
from kvorum.host_network.kernel import Link

NETWORK_MANAGER, NETWORKD, NETPLAN = MANAGERS = "NetworkManager", "systemd-networkd", "netplan"
PROFILE = "NetworkManager/system-connections/kvorum-{}.nmconnection"
NETWORK = "systemd/network/0-kvorum-{}.network"
"""networkd takes the first file that matches, and "0-" sorts even before "00-"."""
_HEADER = "# From 'pvenode network bridge'. You may edit this file.\n"
_ETHERNET = ("ethernet", "802-3-ethernet")
_OF_ADDRESSES = ("ipv4", "ipv6", "proxy", "hostname")
_OF_PROFILE = ("autoconnect", "multi-connect", "permissions", "timestamp")

Section = tuple[str, list[tuple[str, str]]]
Commands = tuple[tuple[str, ...], ...]


@dataclass(frozen=True, slots=True)
class ManagedBridge:
    """A planned bridge. ``files`` maps paths below /etc to their text, the bridge's settings first."""

    bridge: str
    card: str
    files: dict[str, str]
    load: Commands
    undo: Commands
    """The commands that bring the card back, once the files and the bridge are removed."""


def with_networkd(
    bridge: str, card: Link, links: Iterable[Link], text: str, state: Mapping[str, str]
) -> ManagedBridge:
    """``text`` is the card's file with its drop-ins. ``state`` has networkd's records of link and lease."""
    own: list[Section] = [("Match", [("Name", bridge)])]
    port: list[Section] = [("Match", [("Name", card.name)])]
    for name, settings in _parse(text):
        if name == "SR-IOV":
            port.append((name, settings))
        elif name != "Match":
            vlans = [each for each in settings if (name, each[0]) == ("Network", "VLAN")]
            own.append((name, [each for each in settings if each not in vlans]))
            port.append((name, settings if name == "Link" else vlans))
    port.append(("Link", [("MTUBytes", str(card.mtu)), ("RequiredForOnline", "no")]))
    port.append(("Network", [("Bridge", bridge)]))
    # networkd derives the IAID, a part of the client's id (RFC 4361), from the interface's name.
    if (client := state.get("CLIENTID", "")).startswith("ff"):
        own.append(("DHCPv4", [("IAID", str(int(client[2:10], 16)))]))
    if address := state.get("ADDRESS"):
        own.append(("DHCPv4", [("RequestAddress", address)]))
    if iaid := state.get("DHCP6_CLIENT_IAID"):
        own.append(("DHCPv6", [("IAID", str(int(iaid, 16)))]))
    # A file with a pattern such as en* would take the guests' VLAN devices out of their bridges.
    guests = [f"tap[0-9]*i[0-9]* veth[0-9]*i[0-9]* {bridge}v[0-9]* {card.name}.*"]
    guests += [f"!{link.name}" for link in links if link.kind == "vlan" and link.parent == card.index]
    device = [("Name", bridge), ("Kind", "bridge"), ("MACAddress", card.mac)]
    files = {
        NETWORK.format(bridge): _render(own),
        NETWORK.format(bridge).removesuffix("network") + "netdev": _render([("NetDev", device)]),
        NETWORK.format(f"{bridge}-guests"): _render(
            [("Match", [("Name", names) for names in guests]), ("Link", [("Unmanaged", "yes")])]
        ),
        NETWORK.format(card.name): _render(port),
    }
    load: Commands = (("networkctl", "reload"),)
    if NETPLAN in state["NETWORK_FILE"]:
        # netplan makes the boot wait for an address on the card itself.
        wait = [("ExecStart", ""), ("ExecStart", "/usr/lib/systemd/systemd-networkd-wait-online")]
        drop_in = f"systemd/system/systemd-networkd-wait-online.service.d/90-kvorum-{bridge}.conf"
        files[drop_in] = _render([("Service", wait)])
        files[f"netplan/00-kvorum-{bridge}.yaml"] = (
            f"# netplan's addresses and routes for {card.name} have no effect. They have moved to the\n"
            f"# bridge {bridge}, in /etc/{NETWORK.format(bridge)}.\nnetwork:\n  version: 2\n"
        )
    return ManagedBridge(bridge, card.name, files, load, load)


def with_network_manager(bridge: str, card: Link, text: str, state: Mapping[str, str]) -> ManagedBridge:
    """``text`` is the card's active profile, if any. ``state`` has its ``uuid`` and the leases' options.

    Raises ``Conflict`` if the profile can't move to a bridge.
    """
    old: dict[str, dict[str, str]] = {"connection": {}, "ethernet": {}, "ipv4": {}, "ipv6": {}}
    for name, settings in _parse(text or "[ipv4]\nmethod=disabled\n[ipv6]\nmethod=disabled"):
        old.setdefault("ethernet" if name in _ETHERNET else name, {}).update(settings)
    is_external = old.pop(".nmmeta", {}).get("external") == "true"
    if is_external or ("uuid" in state and not text):
        raise Conflict(
            f"'{card.name}' has settings that no profile of NetworkManager gives it; make a profile for it "
            "with 'nmtui' first"
        )
    if "802-1x" in old or old["connection"].get("type", "ethernet") not in _ETHERNET:
        raise Conflict(
            f"NetworkManager's profile for '{card.name}' is not plain Ethernet; create the bridge {bridge} "
            "with 'nmtui', or choose another --card"
        )
    common = {key: value for key, value in old["connection"].items() if key not in _OF_PROFILE}
    own_id, port_id = _identity(bridge, card, "bridge"), _identity(card.name, card, "ethernet")
    own = {
        "connection": common | own_id | {"autoconnect-ports": "1"},
        "ethernet": {"mtu": str(card.mtu)},
        "bridge": {"mac-address": card.mac, "stp": "false"},
        **{name: old[name] for name in _OF_ADDRESSES if name in old},
        "ipv4": old["ipv4"] | _renamed(state, dhcp_client_identifier="dhcp-client-id"),
        "ipv6": old["ipv6"]
        | _renamed(state, dhcp6_client_id="dhcp-duid", iaid="dhcp-iaid")
        | _token(card, old["ipv6"]),
    }
    port = {name: settings for name, settings in old.items() if name not in _OF_ADDRESSES} | {
        "connection": port_id | {"controller": own_id["uuid"], "port-type": "bridge"},
        "ethernet": old["ethernet"] | own["ethernet"],
    }
    files = {
        PROFILE.format(iface): _render((name, [*settings.items()]) for name, settings in profile.items())
        for iface, profile in ((bridge, own), (card.name, port))
    }
    load: list[tuple[str, ...]] = [("nmcli", "connection", "reload")]
    undo = load.copy()
    if text and not old["connection"].keys() & {"interface-name", "multi-connect"}:
        # The profile of Debian's installer fits any card, and would give another one the same address.
        bind = ("nmcli", "connection", "modify", state["uuid"], "connection.interface-name")
        load.insert(0, (*bind, card.name))
        undo.append((*bind, ""))
    load.append(("nmcli", "--wait", "0", "connection", "up", port_id["uuid"]))
    if text:
        undo.append(("nmcli", "--wait", "0", "device", "connect", card.name))
    return ManagedBridge(bridge, card.name, files, tuple(load), tuple(undo))


def _identity(iface: str, card: Link, type: str) -> dict[str, str]:
    return {
        "id": f"kvorum-{iface}",
        "uuid": str(uuid.uuid5(uuid.NAMESPACE_OID, f"kvorum {iface} {card.mac}")),
        "type": type,
        "interface-name": iface,
        "autoconnect-priority": "999",
    }


def _renamed(state: Mapping[str, str], **names: str) -> dict[str, str]:
    return {new: state[old] for old, new in names.items() if old in state}


def _token(card: Link, ipv6: Mapping[str, str]) -> dict[str, str]:
    """Returns the settings that keep an address from a router, which would change with the interface's name.

    A profile has only one token. It goes to a private address first, because a provider's prefix may change.
    """
    static = " ".join(ipv6.values()).lower()  # to the kernel, a prefix that never expires looks static too
    stable = [own.interface for own in card.addresses if not (own.temporary or own.deprecated)]
    found = sorted(
        (each.is_global, int(each.ip))
        for each in stable
        if each.network.prefixlen == 64 and not each.is_link_local and str(each) not in static
    )
    if not found or ipv6.get("method", "auto") != "auto":
        return {}
    return {"addr-gen-mode": "eui64", "token": str(ipaddress.IPv6Address(found[0][1] % (1 << 64)))}


def _parse(text: str) -> list[Section]:
    """Returns the sections in order. Unlike for configparser, sections and keys may repeat."""
    lines = [
        line for line in map(str.strip, text.lstrip("\ufeff").split("\n")) if not line.startswith(("#", ";"))
    ]
    sections: list[Section] = []
    for line in re.sub(r"(?<!\\)\\\n", " ", "\n".join(lines)).split("\n"):
        key, equals, value = line.partition("=")
        if line.startswith("["):
            sections.append((line.strip("[]"), []))
        elif equals and sections:
            sections[-1][1].append((key.strip(), value.strip()))
    return sections


def _render(sections: Iterable[Section]) -> str:
    return _HEADER + "".join(
        f"\n[{name}]\n" + "".join(f"{key}={value}\n" for key, value in settings)
        for name, settings in sections
        if settings
    )
