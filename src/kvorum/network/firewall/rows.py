"""Builds the API's rows from a file's lines. No I/O.

Each list has its own digest, so a change of an alias does not disturb somebody who edits the rules.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Literal, NotRequired, TypedDict, cast

from kvorum.core import plain_text
from kvorum.core.plain_text import key_and_value, readable
from kvorum.core.sections import Problem
from kvorum.network.firewall import options, rule_lines
from kvorum.network.firewall.document import Document, Entry, Level, Part
from kvorum.network.firewall.model import Rule, Scope
from kvorum.network.firewall.parse import member_fields
from kvorum.network.firewall.resolve import Names, ip_versions
from kvorum.network.firewall.rule_lines import FieldError

_Row = TypedDict("_Row", {"digest": str, "comment": NotRequired[str], "kvorum-trouble": NotRequired[str]})
_RuleExtras = TypedDict("_RuleExtras", {"icmp-type": NotRequired[str], "kvorum-line": NotRequired[str]})


class _Rule(_Row, _RuleExtras):
    type: str
    action: str
    enable: int
    macro: NotRequired[str]
    iface: NotRequired[str]
    source: NotRequired[str]
    dest: NotRequired[str]
    proto: NotRequired[str]
    dport: NotRequired[str]
    sport: NotRequired[str]
    log: NotRequired[str]
    ipversion: NotRequired[int]


class RuleRow(_Rule):
    """A rule. One with an error has ``kvorum-trouble``, and its line as written in ``kvorum-line``."""

    pos: int


class SingleRule(_Rule):
    """A rule as in the list, but its ``pos`` is a text, as Terraform expects."""

    pos: str


class AliasRow(_Row):
    """An alias."""

    name: str
    cidr: str
    ipversion: int


class SetRow(_Row):
    """An IP set."""

    name: str


class MemberRow(_Row):
    """A member of an IP set."""

    cidr: str
    nomatch: bool | None


class GroupRow(_Row):
    """A security group."""

    group: str


class ReferenceRow(TypedDict):
    """A name that a rule may use."""

    type: Literal["alias", "ipset"]
    name: str
    ref: str
    scope: str
    comment: NotRequired[str]


def digest(entries: Iterable[Entry]) -> str:
    """Returns the digest of a list."""
    text = "".join(f"{entry.content}#{entry.comment}\n" for entry in entries)
    return hashlib.sha1(plain_text.encode(text), usedforsecurity=False).hexdigest()


def _common(entries: Sequence[Entry], problems: Iterable[Problem] = ()) -> Iterator[tuple[Entry, _Row]]:
    causes, whole = {problem.line: problem.cause for problem in problems}, digest(entries)
    for entry in entries:
        row: _Row = {"digest": whole}
        if entry.comment:
            row["comment"] = readable(entry.comment)
        if entry.line in causes:
            row["kvorum-trouble"] = causes[entry.line]
        yield entry, row


def rules(document: Document, group: str, names: Names) -> list[RuleRow]:
    """Returns the rules of a file, or of one of its groups."""
    rows = []
    for pos, (entry, common) in enumerate(_common(document.rules(group))):
        fields = {key: readable(text) for key, text in rule_lines.split(entry.content)[0].items()}
        row = cast(RuleRow, {"pos": pos, **fields, "enable": int(fields["enable"]), **common})
        try:
            rule = names.rule(rule_lines.read(entry, document.level, in_group=bool(group)))
        except FieldError as error:
            row["kvorum-trouble"], row["kvorum-line"] = error.sentence, readable(entry.content)
        else:
            if isinstance(rule, Rule) and len(versions := ip_versions(rule)) == 1:
                row["ipversion"] = versions.pop()
        rows.append(row)
    return rows


def aliases(document: Document, problems: Iterable[Problem]) -> list[AliasRow]:
    """Returns the aliases."""
    return [
        {"name": name, "cidr": cidr, "ipversion": 6 if ":" in cidr else 4, **row}
        for entry, row in _common(document.entries(Part.ALIASES), problems)
        for name, cidr in [key_and_value(readable(entry.content))]
    ]


def ipsets(document: Document) -> list[SetRow]:
    """Returns the IP sets."""
    return [{"name": entry.content, **row} for entry, row in _common([*document.named(Part.IPSET).values()])]


def groups(document: Document) -> list[GroupRow]:
    """Returns the security groups."""
    return [{"group": entry.content, **row} for entry, row in _common([*document.named(Part.GROUP).values()])]


def members(document: Document, name: str, problems: Iterable[Problem]) -> list[MemberRow]:
    """Returns the members of an IP set."""
    return [
        {"cidr": readable(cidr), "nomatch": nomatch or None, **row}
        for entry, row in _common(document.section(Part.IPSET, name), problems)
        for cidr, nomatch in [member_fields(entry.content)]
    ]


def references(document: Document) -> list[ReferenceRow]:
    """Returns the IP sets and the aliases of a file."""
    scope = Scope.GUEST if document.level is Level.GUEST else Scope.CLUSTER
    rows: list[ReferenceRow] = []
    named: list[SetRow | AliasRow] = [*ipsets(document), *aliases(document, ())]
    for each in named:
        name, is_alias = each["name"], "cidr" in each
        ref = name if is_alias else f"+{name}"
        rows.append({"type": "alias" if is_alias else "ipset", "name": name, "ref": ref, "scope": scope})
        if "comment" in each:
            rows[-1]["comment"] = each["comment"]
    return rows


def option_values(document: Document) -> dict[str, object]:
    """Returns ``enable``, the digest, and the options that the file sets, with the values that count."""
    found = {"enable": options.DEFAULTS[document.level].enable, **options.read(document)[0]}
    written = {setting.key: readable(setting.text) for setting in options.settings(document)}
    shown = {key: value if isinstance(value, int | str) else written[key] for key, value in found.items()}
    return {**shown, "digest": digest(document.entries(Part.OPTIONS))}
