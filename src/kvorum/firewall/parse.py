"""Parses the firewall's files. No I/O. Any text is accepted, and its errors become ``problems``."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.core.plain_text import key_and_value, stripped, visible
from kvorum.core.sections import Problem
from kvorum.firewall import options, rule_lines, values
from kvorum.firewall.document import Document, Entry, Level, Part
from kvorum.firewall.model import (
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
)


def parse_cluster(text: str) -> ClusterFirewall:
    """Parses cluster.fw."""
    reader = _Reader(Document(text, Level.CLUSTER))
    parts = reader.rules(), reader.aliases(), reader.ipsets(), reader.groups()
    return ClusterFirewall(ClusterOptions(**reader.options), *parts, in_order(reader.problems))


def parse_host(text: str) -> HostFirewall:
    """Parses a node's host.fw."""
    reader = _Reader(Document(text, Level.HOST))
    return HostFirewall(HostOptions(**reader.options), reader.rules(), in_order(reader.problems))


def parse_guest(text: str) -> GuestFirewall:
    """Parses a guest's file."""
    reader = _Reader(Document(text, Level.GUEST))
    parts = reader.rules(), reader.aliases(), reader.ipsets()
    return GuestFirewall(GuestOptions(**reader.options), *parts, in_order(reader.problems))


def in_order(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Returns problems in the order of their lines."""
    return tuple(sorted(problems, key=lambda problem: problem.line))


def member_fields(entry: Entry) -> tuple[str, bool]:
    """Returns the address or alias in a line of an IP set, and whether the line excludes it."""
    return stripped(entry.content.removeprefix("!")), entry.content.startswith("!")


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
        return {
            name: IpSet(
                name, tuple(map(self._member, self._document.entries(Part.IPSET, name))), line=at.line
            )
            for name, at in self._document.named(Part.IPSET).items()
        }

    def _member(self, entry: Entry) -> Member:
        text, nomatch = member_fields(entry)
        try:
            return Member(values.span_or_alias(text), nomatch, entry.line)
        except ValueError as error:
            self._fail(entry.line, str(error))
            return Member(None, nomatch, entry.line)

    def _fail(self, line: int, cause: str) -> None:
        self.problems.append(Problem(line, visible(cause), fatal=True))
