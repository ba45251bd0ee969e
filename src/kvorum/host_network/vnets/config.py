"""Reads the files of zones, vnets and subnets, and the copy of them that is in force. No I/O.

A change of these files is *pending* until somebody applies it. That copies them into ``RUNNING``.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Callable, Mapping

from kvorum.core import property_string
from kvorum.core.entry_checks import FLAG, Key, is_near_miss, one_of
from kvorum.core.sections import Section, SectionFile
from kvorum.host_network.vnets import values

RUNNING = "sdn/.running-config"
PRIVATE, ALLOW, ADDRESS = "kvorum-private", "kvorum-allow", "kvorum-address"
RANGES = "dhcp-range"
"""The only option that may be repeated. ``Options`` has one line for each of its values."""
_OURS = "kvorum"
"""Marks a ``RUNNING`` file that Kvorum has written. A copy of Proxmox VE's file has no effect.

Its value is 2 since zones need ``peers`` to span public addresses.
"""

type Options = Mapping[str, str]
"""The options of one entry, and its ``type``."""


class Kind(enum.StrEnum):
    """The kinds of entries. An entry depends only on earlier kinds."""

    ZONE = "zone"
    VNET = "vnet"
    SUBNET = "subnet"

    @property
    def file(self) -> str:
        """The path below /etc/pve."""
        return f"sdn/{self}s.cfg"


type Entries = Mapping[Kind, Mapping[str, Options]]
NOTHING: Entries = {kind: {} for kind in Kind}


def _not_empty(parse: Callable[[str], object]) -> Callable[[str], object]:
    def checked(text: str) -> object:
        if not (found := parse(text)):
            raise ValueError("the list is empty; remove the line")
        return found

    return checked


_ZONE = {
    "nodes": Key(),
    "mtu": Key(values.mtu),
    "ipam": Key(),
    "dns": Key(),
    "reversedns": Key(),
    "dnszone": Key(values.domain),
}
KEYS: Mapping[str, Mapping[str, Key]] = {
    "simple": {**_ZONE, "dhcp": Key(one_of("dnsmasq"))},
    "vlan": {**_ZONE, "bridge": Key(values.interface, required=True), "bridge-disable-mac-learning": FLAG},
    "vxlan": {
        **_ZONE,
        "peers": Key(_not_empty(values.peers)),
        "vxlan-port": Key(values.port),
        "fabric": Key(),
        PRIVATE: FLAG,
    },
    "vnet": {
        "zone": Key(values.name, required=True),
        "tag": Key(values.number(1, (1 << 24) - 1)),
        "alias": Key(),
        "vlanaware": FLAG,
        "isolate-ports": FLAG,
        ALLOW: Key(_not_empty(values.ipv4_networks)),
        ADDRESS: Key(values.ipv4_address),
    },
    "subnet": {
        "vnet": Key(values.name, required=True),
        "gateway": Key(values.address),
        "snat": FLAG,
        RANGES: Key(values.dhcp_range, repeated=True),
        "dhcp-dns-server": Key(values.address),
        "dnszoneprefix": Key(),
    },
}
"""The options of each type of entry that Kvorum supports."""
OTHER_ZONES = {"evpn": "EVPN", "qinq": "QinQ", "faucet": "Faucet"}
"""The types of zones that stay in the files without effect."""
TYPES = {Kind.ZONE: ("simple", "vlan", "vxlan", *OTHER_ZONES), Kind.VNET: ("vnet",), Kind.SUBNET: ("subnet",)}


def parse(kind: Kind, text: str) -> SectionFile:
    """Parse one of the three files. This never fails."""
    keys = {key for type in TYPES[kind] for key in KEYS.get(type, ())}
    return SectionFile.parse(text, TYPES[kind], keys)


def sections(file: SectionFile) -> dict[str, Section]:
    """Returns the named sections. Of two with one name, the first counts."""
    found: dict[str, Section] = {}
    for section in file.sections:
        if section.id:
            found.setdefault(section.id, section)
    return found


def options_of(section: Section) -> Options:
    ranges = {RANGES: "\n".join(section.values(RANGES))} if RANGES in section.options else {}
    return {**section.options, **ranges, "type": section.type}


def read(text_of: Callable[[str], str]) -> Entries:
    """Returns the entries in the files, with the pending changes. ``text_of`` gets a path below /etc/pve."""
    files = {kind: sections(parse(kind, text_of(kind.file))) for kind in Kind}
    return {kind: {id: options_of(each) for id, each in found.items()} for kind, found in files.items()}


def mistyped_lines(kind: Kind, text: str) -> set[int]:
    """Returns the numbers of the unreadable first lines of entries, and of the near misses of options.

    Other unknown options pass, because Proxmox VE has more of them.
    """
    found = parse(kind, text).sections
    options = (
        (number, word, KEYS.get(each.type, {})) for each in found for number, word, _ in each.entries()
    )
    near = {
        n for n, word, keys in options if word not in keys and any(_is_mistyped(word, key) for key in keys)
    }
    return near | {each.line for each in found if not each.id}


def _is_mistyped(word: str, key: str) -> bool:
    return is_near_miss(word.removeprefix(f"{_OURS}-"), key.removeprefix(f"{_OURS}-"))


def without_unreadable(kind: Kind, text: str) -> str:
    """Returns a file's text without the sections whose first line can't be read."""
    file = parse(kind, text)
    for section in reversed([each for each in file.sections if not each.id]):
        file = file.without(section)
    return file.render()


def with_entry(kind: Kind, text: str, id: str, options: Options | None) -> str:
    """Returns a file's text in which an entry has these options, or is gone. The other lines stay."""
    file = parse(kind, text)
    section = sections(file).get(id)
    settings = {key: value.split("\n") for key, value in (options or {}).items() if key != "type"}
    if section is not None and options is not None and section.type == options["type"]:
        return file.replaced(section, section.changed(settings, section.options.keys() - options)).render()
    for each in reversed([each for each in file.sections if each.id == id]):
        file = file.without(each)
    return (file if options is None else file.with_section(options["type"], id, settings)).render()


def flag(options: Options, key: str) -> bool:
    """Returns a boolean option. Raises ``ValueError``."""
    return property_string.boolean(options.get(key, "0"))


def encode_running(entries: Entries, version: int) -> str:
    """Returns the text of ``RUNNING``."""

    def fields(options: Options) -> dict[str, object]:
        return {key: value.split("\n") if key == RANGES else value for key, value in options.items()}

    kinds = {f"{kind}s": {"ids": {id: fields(each) for id, each in entries[kind].items()}} for kind in Kind}
    return json.dumps({_OURS: 2, "version": version, **kinds}, sort_keys=True) + "\n"


def decode_running(text: str) -> tuple[Entries, int]:
    """Returns the entries in force and their version, which is 0 if nothing was ever applied.

    Raises ``ValueError`` for a damaged file.
    """

    def options(fields: Mapping[str, str | list[str]]) -> Options:
        texts = {key: value if isinstance(value, str) else "\n".join(value) for key, value in fields.items()}
        return {**texts, "type": texts["type"]}

    if f'"{_OURS}":' not in text:
        return NOTHING, 0
    try:
        data = json.loads(text)
        entries = {kind: {id: options(each) for id, each in data[f"{kind}s"]["ids"].items()} for kind in Kind}
        return entries, int(data["version"])
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        raise ValueError(f"/etc/pve/{RUNNING} is damaged; run 'pvesh set /cluster/sdn'") from None
