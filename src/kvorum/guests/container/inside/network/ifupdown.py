"""Edits interfaces(5), for ifupdown, ifupdown2, Alpine's ifupdown-ng and BusyBox.

The first stanza of a card and family gets our lines. Its other options and all other stanzas stay.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from dataclasses import replace

from kvorum.guests.container.inside.files import (
    BEGIN,
    END,
    Files,
    Plan,
    around_ours,
    lines_of,
    text_of,
    with_ours,
)
from kvorum.guests.container.inside.network.model import Family, Interface

_MAIN = "/etc/network/interfaces"
_PARTS = "/etc/network/interfaces.d/*"
_IFQUERY = ("/sbin/ifquery", "/usr/sbin/ifquery")  # all but BusyBox have it
_NG, _DHCPCD = "/usr/libexec/ifupdown-ng", ("/sbin/dhcpcd", "/usr/sbin/dhcpcd")
_DHCPCD_FILE, _NETWORKING = "/etc/dhcpcd.conf", "/etc/init.d/networking"
_LEVELS = ("/etc/runlevels/default", "/etc/runlevels/boot")
READ = (_MAIN, _PARTS, _DHCPCD_FILE)
SEEN = (*_IFQUERY, _NG, *_DHCPCD, _NETWORKING, *(f"{each}/*" for each in _LEVELS))
_FAMILIES = {4: "inet", 6: "inet6"}
_STARTS = ("iface", "auto", "allow-", "mapping", "source", "rename", "no-auto-down", "no-scripts")
_OUR_OPTIONS = ("address", "netmask", "gateway", "broadcast", "network")
_MARK = "\t# The container's configuration sets this address at each start."


def names(files: Files) -> set[str]:
    """Returns the cards that have a stanza."""
    lines = (line.split() for path in _paths(files) for line in lines_of(files.text(path)))
    return {words[1] for words in lines if words[:1] == ["iface"] and words[1:]}


def plan_files(plan: Plan, interfaces: Sequence[Interface]) -> None:
    files = plan.files
    wanted = {
        (each.name, _FAMILIES[family.version]): _stanza(plan, each, family)
        for each in _without_dhcpcds(plan, interfaces)
        for family in _families(files, each)
    }
    cards = dict.fromkeys(name for name, _ in wanted)
    edited = {path: _edited(files.text(path), wanted) for path in _paths(files)}
    main = edited[_MAIN]
    if wanted and not main:
        main += ["auto lo", "iface lo inet loopback"]
    everything = [line.split() for lines in edited.values() for line in lines]
    automatic = {
        name for words in everything if words[:1] in (["auto"], ["allow-auto"]) for name in words[1:]
    }
    for card in cards:
        added = [] if card in automatic else [f"auto {card}"]
        added += [line for (name, _), stanza in wanted.items() if name == card for line in stanza]
        main += ["", *added] if added else []
    for path, lines in edited.items():
        if lines != lines_of(files.text(path)):
            plan.write(path, text_of(lines))


def _paths(files: Files) -> list[str]:
    lines = lines_of(files.text(_MAIN))
    has_parts = any(line.lstrip().startswith("source") and "interfaces.d" in line for line in lines)
    return [_MAIN, *(files.matching(_PARTS) if has_parts else ())]


def _edited(text: str, wanted: dict[tuple[str, str], list[str]]) -> list[str]:
    """Returns a file's new lines. The families that have got their stanza are removed from ``wanted``."""
    blocks: list[list[str]] = [[""]]
    for line in lines_of(text):
        if line.lstrip().startswith(_STARTS):
            blocks.append([])
        blocks[-1].append(line)
    cards = {name for name, _ in wanted}
    lines, released, kept = [], set(), set()
    for head, *options in blocks:
        words = [*head.split(), "", "", ""]
        name, family = words[1], words[2] or "inet"
        if words[0] == "iface" and (name, family) in wanted:
            lines += [*wanted.pop((name, family)), *_own(options)]
        elif words[0] == "iface" and _MARK in options:
            if not any(map(str.strip, _own(options))):
                released.add(name)
                continue
            lines += [f"iface {name} {family} manual", *_own(options)]
        else:
            lines += [head, *options]
        kept.add(name if words[0] == "iface" else "")
    # ifup fails for a card that is listed but has no stanza.
    gone = {f"auto {name}" for name in released - kept - cards}
    return lines_of(text_of(line for line in lines[1:] if line.strip() not in gone))


def _own(options: list[str]) -> list[str]:
    """Returns the lines of a stanza that are not ours."""
    before, after = around_ours(options)
    lines = [*before, *(after or ())]
    return [line for line in lines if line != _MARK and "".join(line.split()[:1]) not in _OUR_OPTIONS]


def _without_dhcpcds(plan: Plan, interfaces: Sequence[Interface]) -> Sequence[Interface]:
    """Returns the cards for ifupdown. Where OpenRC runs dhcpcd, ifupdown gets only fixed addresses."""
    files = plan.files
    enabled = {path.rpartition("/")[2] for level in _LEVELS for path in files.matching(f"{level}/*")}
    if "dhcpcd" not in enabled:
        return interfaces
    fixed = [replace(each, families=tuple(f for f in each.families if f.is_static)) for each in interfaces]
    lines = [
        line
        for each in fixed
        if each.family(4)
        for line in (f"interface {each.name}", "noipv4", "nohook resolv.conf")
    ]
    plan.write(_DHCPCD_FILE, text_of(with_ours(lines_of(files.text(_DHCPCD_FILE)), lines)))
    if any(each.families for each in fixed) and "networking" not in enabled and files.has(_NETWORKING):
        plan.link(f"{_LEVELS[0]}/networking", _NETWORKING)
    return fixed


def _families(files: Files, interface: Interface) -> tuple[Family, ...]:
    """Returns a card's families. Beside a fixed address, ifupdown-ng's ``inet6 dhcp`` is always ours."""
    if not files.has(_NG) or interface.family(6) or not _has_fixed_ipv4(interface):
        return interface.families
    lines = [line for path in _paths(files) for line in lines_of(files.text(path))]
    for head, following in zip(lines, [*lines[1:], ""], strict=False):
        words = head.split()
        if words[:3] == ["iface", interface.name, "inet6"] and ("dhcp" in words[3:] or following == _MARK):
            return (*interface.families, Family(6, "auto"))
    return interface.families


def _has_fixed_ipv4(interface: Interface) -> bool:
    return any(each.version == 4 and each.is_static for each in interface.families)


def _dynamic_ipv6(plan: Plan, interface: Interface, method: str) -> tuple[str, list[str]]:
    """Returns the method and the options for BusyBox and ifupdown-ng.

    ifupdown-ng ignores the family, so its ``dhcp`` would start a client for IPv4, which flushes the card.
    With ``manual``, the kernel takes the router's advertisements by itself.
    """
    name = interface.name
    if method == "dhcp" and not plan.files.has(*_DHCPCD):
        plan.warnings.append(
            f"{name}: ip6=dhcp works like ip6=auto until you install dhcpcd in the container."
        )
    elif method == "dhcp" and plan.files.has(_NG) and not _has_fixed_ipv4(interface):
        return method, []
    elif method == "dhcp":
        return "manual", [BEGIN, f"up dhcpcd -6 -b -C resolv.conf {name}", f"down dhcpcd -6 -k {name}", END]
    return "manual", []


def _stanza(plan: Plan, interface: Interface, family: Family) -> list[str]:
    name, is_busybox = interface.name, not plan.files.has(*_IFQUERY)
    method, options = "static" if family.is_static else family.address, list[str]()
    if family.version == 6 and not family.is_static and (is_busybox or plan.files.has(_NG)):
        method, options = _dynamic_ipv6(plan, interface, method)
    if family.is_static and is_busybox:
        address = ipaddress.ip_interface(family.address)
        netmask = address.netmask if family.version == 4 else address.network.prefixlen
        options += [f"address {address.ip}", f"netmask {netmask}"]
    elif family.is_static:
        options.append(f"address {family.address}")
    if family.has_distant_gateway:
        route = f"up ip -{family.version} route replace"
        options += [BEGIN, f"{route} {family.gateway} dev {name}"]
        options += [f"{route} default via {family.gateway} dev {name}", END]
    elif family.is_static and family.gateway:
        options.append(f"gateway {family.gateway}")
    return [f"iface {name} {_FAMILIES[family.version]} {method}", _MARK, *(f"\t{each}" for each in options)]
