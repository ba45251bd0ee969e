"""Edits interfaces(5), for ifupdown, ifupdown2, Alpine's ifupdown-ng and BusyBox.

The first stanza of a card and family gets our lines. Its other options and all other stanzas stay.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence

from kvorum.container.inside.files import BEGIN, END, Files, Plan, around_ours, lines_of, text_of
from kvorum.container.inside.network.model import Family, Interface

_MAIN = "/etc/network/interfaces"
_PARTS = "/etc/network/interfaces.d/*"
_IFQUERY = ("/sbin/ifquery", "/usr/sbin/ifquery")  # all but BusyBox have it
READ = (_MAIN, _PARTS)
SEEN = _IFQUERY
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
    is_busybox = not files.has(*_IFQUERY)
    wanted = {
        (each.name, _FAMILIES[family.version]): family for each in interfaces for family in each.families
    }
    if is_busybox and any(family == Family(6, "dhcp") for family in wanted.values()):
        plan.warnings.append("ip6=dhcp works like ip6=auto, because the container's BusyBox has no DHCPv6.")
    edited = {path: _edited(files.text(path), wanted, is_busybox) for path in _paths(files)}
    main = edited[_MAIN]
    if wanted and not main:
        main += ["auto lo", "iface lo inet loopback"]
    everything = [line.split() for lines in edited.values() for line in lines]
    automatic = {
        name for words in everything if words[:1] in (["auto"], ["allow-auto"]) for name in words[1:]
    }
    for interface in interfaces:
        added = [] if interface.name in automatic else [f"auto {interface.name}"]
        for (name, _), family in wanted.items():
            if name == interface.name:
                added += _stanza(name, family, is_busybox)
        main += ["", *added] if added else []
    for path, lines in edited.items():
        if lines != lines_of(files.text(path)):
            plan.write(path, text_of(lines))


def _paths(files: Files) -> list[str]:
    lines = lines_of(files.text(_MAIN))
    has_parts = any(line.lstrip().startswith("source") and "interfaces.d" in line for line in lines)
    return [_MAIN, *(files.matching(_PARTS) if has_parts else ())]


def _edited(text: str, wanted: dict[tuple[str, str], Family], is_busybox: bool) -> list[str]:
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
            lines += [*_stanza(name, wanted.pop((name, family)), is_busybox), *_own(options)]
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


def _stanza(name: str, family: Family, is_busybox: bool) -> list[str]:
    method = "static" if family.is_static else family.address
    if is_busybox and family.version == 6 and not family.is_static:
        method = "manual"  # the kernel takes the router's advertisements by itself
    options = []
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
