"""Edits NetworkManager's key files (nm-settings-keyfile(5)). A card's file is NAME.nmconnection."""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence

from kvorum.core.resolver import Resolver
from kvorum.guests.container.inside.files import Plan, lines_of, text_of
from kvorum.guests.container.inside.network.model import Family, Interface

_FOLDER = "/etc/NetworkManager/system-connections"
_MANAGED = "/etc/NetworkManager/conf.d/90-kvorum.conf"
READ = (f"{_FOLDER}/*.nmconnection", _MANAGED)
_MARK = "# The container's configuration sets this address at each start."
_Keys = Mapping[str, str | None]
_RELEASED: _Keys = {"method": "auto", "address1": None, "gateway": None, "dns": None, "dns-search": None}


def plan_files(plan: Plan, interfaces: Sequence[Interface], resolver: Resolver) -> None:
    files = plan.files
    wanted = {f"{_FOLDER}/{each.name}.nmconnection": each for each in interfaces}
    for path in dict.fromkeys((*files.matching(READ[0]), *wanted)):
        if path in wanted or _MARK in files.text(path):
            plan.write(path, key_file(files.text(path), wanted.get(path), resolver), 0o600)
    if interfaces:  # NetworkManager leaves veth devices alone by default
        cards = ";".join(f"interface-name:{each.name}" for each in interfaces)
        plan.write(_MANAGED, f"[device-kvorum]\nmatch-device={cards}\nmanaged=1\n")
    else:
        plan.remove(_MANAGED)


def key_file(old: str, interface: Interface | None, resolver: Resolver) -> str:
    """Returns a connection with our keys. A family that is no longer ours returns to the default."""
    sections: dict[str, list[str]] = {"": []}
    title = ""
    for line in lines_of(old):
        if line.startswith("["):
            sections.setdefault(title := line.strip(), [])
        elif line.strip():
            sections[title].append(line)
    if interface:
        name = interface.name
        new = [f"id={name}", f"uuid={uuid.uuid5(uuid.NAMESPACE_OID, name)}", "type=ethernet"]
        keys = {"interface-name": name, "autoconnect-priority": "100"}  # it wins over the template's
        sections["[connection]"] = _with(sections.get("[connection]", new), keys)
    for version in (4, 6):
        lines = sections.get(title := f"[ipv{version}]", [])
        own = [line for line in lines if line != _MARK]
        if interface and (family := interface.family(version)):
            sections[title] = [_MARK, *_with(own, _keys(family, resolver))]
        elif own != lines:
            sections[title] = _with(own, _RELEASED)
        elif interface and not lines and version == 4:
            sections[title] = ["method=disabled"]
    return "\n".join(
        text_of(filter(None, (title, *lines))) for title, lines in sections.items() if title or lines
    )


def _keys(family: Family, resolver: Resolver) -> _Keys:
    # NetworkManager writes resolv.conf itself, so it must know the name servers.
    servers = "".join(f"{each};" for each in resolver.servers if (":" in each) == (family.version == 6))
    keys = {**_RELEASED, "dns": servers, "dns-search": "".join(f"{each};" for each in resolver.domains)}
    if family.is_static:
        keys |= {"method": "manual", "address1": family.address, "gateway": family.gateway}
    return keys


def _with(lines: list[str], keys: _Keys) -> list[str]:
    """Set keys in a section. An empty value removes its key."""
    kept = [line for line in lines if line.partition("=")[0].strip() not in keys]
    return [*kept, *(f"{key}={value}" for key, value in keys.items() if value)]
