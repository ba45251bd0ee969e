"""Edits OpenWrt's /etc/config/network.

A card's sections keep their names, because the firewall's zones refer to them. An option marks the sections
that we have changed, because OpenWrt's own programs drop comments.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.guests.container.inside.files import Plan, lines_of, text_of
from kvorum.guests.container.inside.network.model import Family, Interface

_FILE = "/etc/config/network"
READ = (_FILE,)
SEEN = ("/sbin/netifd",)
_MARK, _ADDED = "kvorum", "added"
"""The option has the section's former protocol, or ``_ADDED``."""
_OPTIONS = {4: ("ipaddr", "gateway", "netmask"), 6: ("ip6addr", "ip6gw")}
_DYNAMIC = {4: "dhcp", 6: "dhcpv6"}
_Section = list[str]


def plan_files(plan: Plan, interfaces: Sequence[Interface]) -> None:
    old, sections = lines_of(plan.files.text(_FILE)), list[_Section]([[]])
    for line in old:
        if _words(line)[:1] == ["config"]:
            sections.append([])
        sections[-1].append(line)
    sections = [_released(each) for each in sections if each and _get(each, _MARK) != [_ADDED]]
    for interface in interfaces:
        name = interface.name
        own = [
            each
            for each in sections
            if _words(each[0])[:2] == ["config", "interface"] and name in _get(each, "device", "ifname")
        ]
        is_port = any(name in _get(each, "ports") for each in sections)
        if is_port or any({*_get(each, "proto")} - {*_DYNAMIC.values()} for each in own):
            if any(each.is_static for each in interface.families):
                plan.warnings.append(
                    f"{name} keeps the settings that it has in the container's {_FILE}. Set it to DHCP "
                    "there, or give the card ip=manual."
                )
            continue
        for family in interface.families:
            sections += _set(own, name, family)
    if (new := lines_of(text_of(line for each in sections for line in each))) != old:
        plan.write(_FILE, text_of(new))


def _set(own: list[_Section], card: str, family: Family) -> list[_Section]:
    """Put an address into one of a card's sections. Returns the sections to add."""
    version, added, former = family.version, [], _DYNAMIC[family.version]
    section = next((each for each in own if _get(each, "proto") == [former]), None)
    if section is None:
        title = "".join(each if each.isalnum() else "_" for each in f"{card}_{version}")
        section = [f"config interface '{title}'", *_lines(device=card, proto=former, **{_MARK: _ADDED})]
        added.append(section)
    if family.is_static:
        values = dict(zip(_OPTIONS[version], (family.address, family.gateway), strict=False))
        ours = _lines(proto="static", **values, **({} if added else {_MARK: former}))
        section[1:] = [*ours, *_without(section[1:], "proto", *_OPTIONS[version])]
    if family.has_distant_gateway:
        target = f"{family.gateway}/{32 if version == 4 else 128}"
        options = _lines(interface=_words(section[0])[-1], target=target, **{_MARK: _ADDED})
        added.append([f"config route{'6' if version == 6 else ''}", *options])
    return added


def _released(section: _Section) -> _Section:
    """Returns a section without our address."""
    for version, former in _DYNAMIC.items():
        if _get(section, _MARK) == [former] and _get(section, "proto") == ["static"]:
            rest = _without(section[1:], _MARK, "proto", *_OPTIONS[version])
            return [section[0], *_lines(proto=former), *rest]
    return section


def _words(line: str) -> list[str]:
    return [word.strip("'\"") for word in line.partition("#")[0].split()]


def _get(section: _Section, *names: str) -> list[str]:
    """Returns the values of options and lists."""
    return [
        value for words in map(_words, section[1:]) if words[2:] and words[1] in names for value in words[2:]
    ]


def _without(lines: list[str], *names: str) -> list[str]:
    return [line for line in lines if "".join(_words(line)[1:2]) not in names]


def _lines(**options: str) -> list[str]:
    return [f"\toption {name} '{value}'" for name, value in options.items() if value]
