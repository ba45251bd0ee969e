"""Reads and edits the mappings in /etc/pve/mapping. A mapping names a device on each node. Does no I/O.

The files are section files without a type before the name::

    gpu
        map node=n1,path=0000:01:00,id=10de:2786
        map node=n2,path=0000:41:00,id=10de:2786
        description for transcoding

An invalid ``map`` line is ignored and reported. The other lines stay in effect.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from pathlib import PurePosixPath

from kvorum.core import property_string
from kvorum.core.entry_checks import FLAG, EntryType, Key, Known, Named, check_sections, missing
from kvorum.core.plain_text import lines, stripped, with_newlines
from kvorum.core.sections import Problem, Section, SectionFile
from kvorum.guests.model.config.values import check_known_keys, whole_number
from kvorum.guests.model.vm_config.hardware import mapping_name
from kvorum.guests.model.vm_config.passthrough import pci_addresses

TYPE = "mapping"
"""The type that ``parse`` gives to each section. It is never written to the file."""
_PREFIX = f"{TYPE}: "
_NAME_LINE = re.compile(r"[^\s#:=]+(\s+#.*)?")
_NODE = re.compile(r"(?<![^,\s])(node\s*=\s*)([^,\s]+)")
_NEVER_SHARED = tuple(map(PurePosixPath, ("/etc/pve", "/proc", "/sys", "/dev")))
_IN_MEMORY = PurePosixPath("/dev", "shm")


class Kind(StrEnum):
    """A kind of mapping. The values are parts of the paths in the API and in the permissions."""

    PCI = "pci"
    USB = "usb"
    DIRECTORY = "dir"

    @property
    def file(self) -> str:
        """The path of this kind's file in /etc/pve."""
        return f"mapping/{'directory' if self is Kind.DIRECTORY else self}.cfg"

    @property
    def flags(self) -> tuple[str, ...]:
        """The boolean options of a mapping of this kind."""
        return ("mdev", "live-migration-capable") if self is Kind.PCI else ()

    @property
    def noun(self) -> str:
        """The name of such a mapping in messages."""
        return f"{'directory' if self is Kind.DIRECTORY else self.upper()} mapping"

    def id(self, name: str) -> str:
        """Returns a mapping's id among all kinds, such as ``pci/gpu``."""
        return f"{self}/{name}"


_KEYS = {
    Kind.PCI: (("node", "path", "id"), ("subsystem-id", "iommugroup")),
    Kind.USB: (("node", "id"), ("path",)),
    Kind.DIRECTORY: (("node", "path"), ()),
}
"""The required and the optional properties of a ``map`` line."""


@dataclass(frozen=True, slots=True)
class Entry:
    """One ``map`` line: a device or a directory of one node."""

    node: str
    path: str
    """PCI addresses that are separated by semicolons, a USB port (or nothing), or a directory."""
    ids: str = ""
    """``VENDOR:DEVICE`` in lower case."""
    subsystem: str = ""
    group: int | None = None

    @classmethod
    def parse(cls, kind: Kind, text: str) -> Entry:
        """Parse the value of a ``map`` line. Raises ``ValueError``."""
        parts, (required, optional) = property_string.parse(text), _KEYS[kind]
        check_known_keys(parts, "map", (*required, *optional, "description"))
        if lacking := [key for key in required if key not in parts]:
            raise ValueError(f"'{text}' lacks {' and '.join(lacking)}; write {'=…,'.join(required)}=…")
        for key in ("id", "subsystem-id"):
            if key in parts and not re.fullmatch(r"[0-9a-fA-F]{4}:[0-9a-fA-F]{4}", parts[key]):
                raise ValueError(
                    f"{key}={parts[key]} is not a pair of ids; write VENDOR:DEVICE, as in 10de:2786"
                )
        path = parts.get("path", "")
        if kind is Kind.PCI:
            path = ";".join(pci_addresses(path))
        elif kind is Kind.DIRECTORY:
            check_directory(path)
        elif path and not re.fullmatch(r"\d+-\d+(\.\d+)*", path):
            raise ValueError(f"path={path} is not a USB port; write BUS-PORT, as in 1-2")
        ids, subsystem = (parts.get(key, "").lower() for key in ("id", "subsystem-id"))
        return cls(parts["node"], path, ids, subsystem, whole_number(parts, "iommugroup", 0))


def check_directory(text: str) -> None:
    """Raise ``ValueError`` unless a path may be shared with a guest."""
    path = PurePosixPath("/", text.lstrip("/"))
    if not text.startswith("/") or ".." in path.parts or not text.isprintable():
        raise ValueError(f"path={text} is not an absolute path without '..'; write for example /srv/media")
    for forbidden in () if _IN_MEMORY in path.parents else _NEVER_SHARED:
        if path.is_relative_to(forbidden) or forbidden.is_relative_to(path):
            raise ValueError(f"path={text} would give the guest {forbidden}; choose another directory")


@dataclass(frozen=True, slots=True)
class ResourceMapping:
    """One mapping."""

    kind: Kind
    name: str
    entries: tuple[Entry, ...]
    mdev: bool = False
    """Whether guests get only mediated devices, and never the whole device."""

    def on(self, node: str) -> tuple[Entry, ...]:
        """Returns a node's entries. Only a PCI mapping has more than one."""
        entries = tuple(entry for entry in self.entries if entry.node == node)
        return entries if self.kind is Kind.PCI else entries[:1]


def parse(text: str) -> SectionFile:
    """Parse a file of mappings. Use ``render`` to get the text back."""
    typed, after_gap = [], True
    for line in lines(with_newlines(text)):
        content = stripped(line)
        # An indented name must not hand its devices to the mapping above it.
        is_name = _NAME_LINE.fullmatch(content) and (after_gap or not line[0].isspace())
        typed.append(_PREFIX + line if is_name else line)
        after_gap = not content or (after_gap and content.startswith("#"))
    return SectionFile.parse("".join(typed), (TYPE,), ("map", "description", *Kind.PCI.flags))


def render(file: SectionFile) -> str:
    """Returns the text of a file from ``parse``."""
    return "".join(line.removeprefix(_PREFIX) for line in lines(file.render()))


def sections(file: SectionFile) -> dict[str, Section]:
    """Returns the section of each mapping. Of two with one name, the first counts."""
    found: dict[str, Section] = {}
    for section in file.sections:
        if section.id and section.type == TYPE:
            found.setdefault(section.id, section)
    return found


def read(kind: Kind, text: str) -> dict[str, ResourceMapping]:
    """Returns the mappings in a file's text, by name."""
    found = {}
    for name, section in sections(parse(text)).items():
        entries = dict.fromkeys(entry for _, entry in _entries(kind, section))
        found[name] = ResourceMapping(kind, name, tuple(entries), section.flag("mdev", invalid=True))
    return found


def _entries(kind: Kind, section: Section) -> Iterator[tuple[int, Entry]]:
    for number, key, value in section.entries():
        if key == "map":
            with contextlib.suppress(ValueError):
                yield number, Entry.parse(kind, value)


def repeated(kind: Kind, entries: list[Entry]) -> Mapping[int, str]:
    """Returns a message for the index of each entry that repeats an earlier one."""
    seen, messages = set[tuple[str, str]](), {}
    for index, entry in enumerate(entries):
        place = entry.node, entry.path if kind is Kind.PCI else ""
        if place in seen:
            what = f"the entry {entry.path}" if kind is Kind.PCI else "an entry"
            messages[index] = f"node '{entry.node}' already has {what}; remove one of them"
        seen.add(place)
    return messages


def problems(kind: Kind, text: str, known: Known) -> list[Problem]:
    """Returns the errors in a hand-edited file."""

    def whole(section: Section, known: Known) -> Iterator[Problem]:
        entries = list(_entries(kind, section))
        for number, entry in entries:
            yield from missing(number, "map", Named.NODE, [entry.node], known)
        for index, message in repeated(kind, [entry for _, entry in entries]).items():
            yield Problem(entries[index][0], f"map: {message}")

    keys = {"map": Key(partial(Entry.parse, kind), repeated=True), "description": Key()}
    type = EntryType(keys | dict.fromkeys(kind.flags, FLAG), whole, mapping_name)
    return [
        replace(
            problem, cause=re.sub(r"'\w+: NAME'", "the mapping's name on a line of its own", problem.cause)
        )
        for problem in check_sections(parse(text), {TYPE: type}, known)
    ]


def rename_node(text: str, old: str, new: str) -> str:
    """Returns a file's text with a node's new name."""

    def renamed(value: str) -> str:
        return _NODE.sub(lambda match: match[1] + new if match[2] == old else match[0], value)

    return _changed(text, lambda section: section.rewritten(("map",), renamed))


def nodes_in(value: str) -> list[str]:
    """Returns the nodes that a ``map`` line names, even an invalid one."""
    return [name for _, name in _NODE.findall(value)]


def without_node(text: str, node: str) -> str:
    """Returns a file's text without a node's entries. The mappings stay, because guests may name them."""

    def change(section: Section) -> Section:
        values = section.values("map")
        others = [value for value in values if node not in nodes_in(value)]
        return section if len(others) == len(values) else section.changed({"map": others})

    return _changed(text, change)


def _changed(text: str, change: Callable[[Section], Section]) -> str:
    before = after = parse(text)
    for section in before.sections:
        if section.id and (new := change(section)) is not section:
            after = after.replaced(section, new)
    return text if after is before else render(after)
