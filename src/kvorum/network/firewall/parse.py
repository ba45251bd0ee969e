"""Parses the firewall's files. No I/O. Any text is accepted, and its errors become ``problems``."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from kvorum.core.plain_text import key_and_value, stripped, visible
from kvorum.core.sections import Problem
from kvorum.network.firewall import options, rule_lines, values
from kvorum.network.firewall.document import Document, Level, Part, document_of
from kvorum.network.firewall.large_files import Remembered
from kvorum.network.firewall.model import (
    Alias,
    AnyRule,
    BrokenRule,
    ClusterFirewall,
    ClusterOptions,
    Group,
    GuestFirewall,
    GuestOptions,
    HostFirewall,
    HostOptions,
    IpSet,
    Member,
    Name,
)


@Remembered
def parse_cluster(text: str) -> ClusterFirewall:
    """Parses cluster.fw."""
    reader = _Reader(document_of(text, Level.CLUSTER))
    parts = reader.rules(), reader.aliases(), reader.ipsets(), reader.groups()
    is_off = not reader.options.get("enable", True)
    return ClusterFirewall(ClusterOptions(**reader.options), *parts, in_order(reader.problems), is_off)


@Remembered
def parse_host(text: str) -> HostFirewall:
    """Parses a node's host.fw."""
    reader = _Reader(document_of(text, Level.HOST))
    return HostFirewall(HostOptions(**reader.options), reader.rules(), in_order(reader.problems))


@Remembered
def parse_guest(text: str) -> GuestFirewall:
    """Parses a guest's file."""
    reader = _Reader(document_of(text, Level.GUEST))
    parts = reader.rules(), reader.aliases(), reader.ipsets()
    return GuestFirewall(GuestOptions(**reader.options), *parts, in_order(reader.problems))


def in_order(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Returns problems in the order of their lines."""
    return tuple(sorted(problems, key=lambda problem: problem.line))


def member_fields(content: str) -> tuple[str, bool]:
    """Returns the address or alias in a line of an IP set, and whether the line excludes it."""
    return (stripped(content[1:]), True) if content.startswith("!") else (content, False)


@Remembered
def _members(lines: str) -> tuple[IpSet, list[int], dict[int, str]]:
    """Returns a set without a name, and the indexes of its aliases and of its errors.

    The result has no line numbers, so it outlives a change in another section.
    """
    members, errors = list[Member](), dict[int, str]()
    for index, line in enumerate(lines.split("\n") if lines else ()):
        text, nomatch = member_fields(line)
        try:
            members.append(Member(values.span_or_alias(text), nomatch))
        except ValueError as error:
            members.append(Member(None, nomatch))
            errors[index] = str(error)
    aliases = [index for index, member in enumerate(members) if isinstance(member.value, Name)]
    gaps = frozenset(members[index].nomatch for index in errors)
    return IpSet("", tuple(members), () if aliases else values.contents(members), gaps=gaps), aliases, errors


class _Reader:
    """Reads the sections of one file, and collects the problems."""

    def __init__(self, document: Document) -> None:
        self._document = document
        self.options, problems = options.read(document)
        self.problems = [*document.problems, *problems]

    def rules(self, part: Part = Part.RULES, name: str = "") -> tuple[AnyRule, ...]:
        level, entries = self._document.level, self._document.entries(part, name)
        rules = tuple(rule_lines.read(entry, level, in_group=part is Part.GROUP) for entry in entries)
        for rule in rules:
            if isinstance(rule, BrokenRule) and rule.enabled:
                self._fail(rule.line, rule.cause)
        return rules

    def groups(self) -> dict[str, Group]:
        headers = self._document.named(Part.GROUP).items()
        return {name: Group(name, self.rules(Part.GROUP, name), header.line) for name, header in headers}

    def aliases(self) -> dict[str, Alias]:
        aliases: dict[str, Alias] = {}
        for entry in self._document.entries(Part.ALIASES):
            written, text = key_and_value(entry.content)
            try:
                name, span = values.name(written), values.network(text)
                if name in aliases and aliases[name].span != span:
                    raise ValueError(f"line {aliases[name].line} defines the alias '{written}' too")
            except ValueError as error:
                self._fail(entry.line, str(error))
                name, span = written.lower(), None
            aliases[name] = Alias(name, span, entry.line)
        return aliases

    def ipsets(self) -> dict[str, IpSet]:
        ipsets = {}
        for name, header in self._document.named(Part.IPSET).items():
            entries = self._document.entries(Part.IPSET, name)
            ipset, aliases, errors = _members("\n".join([entry.content for entry in entries]))
            for index, cause in errors.items():
                self._fail(entries[index].line, cause)
            alias_lines = {index: entries[index].line for index in aliases}
            ipsets[name] = replace(ipset, name=name, line=header.line, alias_lines=alias_lines)
        return ipsets

    def _fail(self, line: int, cause: str) -> None:
        self.problems.append(Problem(line, visible(cause), fatal=True))
