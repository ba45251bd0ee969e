"""Makes the API's changes to the text of a firewall file. No I/O.

Each function returns the new text, and raises ``KvorumError`` instead of writing a line that can't be read.
``digest`` is the one that the caller has read with the list.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.plain_text import key_and_value, stripped, visible
from kvorum.network.firewall import options, rows, rule_lines, values
from kvorum.network.firewall.document import (
    NOUNS,
    Document,
    Entry,
    Level,
    Part,
    document_of,
    missing,
    with_comment,
)
from kvorum.network.firewall.model import Name, Scope, Span
from kvorum.network.firewall.parse import member_fields
from kvorum.network.firewall.resolve import Names
from kvorum.network.firewall.rule_lines import FieldError

_PLACEHOLDER = "removed while rules used it"
"""The comment of an empty IP set that a new one may replace. Files store it, so it must not change."""


def _check_digest(entries: Iterable[Entry], digest: str | None) -> None:
    if digest and digest != rows.digest(entries):
        message = "detected modified configuration - file changed by other user? Try again."
        raise Conflict(message).because(ErrorCode.EDITED)


def _taken(parameter: str, noun: str, name: str) -> ParameterError:
    return ParameterError({parameter: f"{noun} '{name}' already exists"}).because(
        ErrorCode.NAME_TAKEN, name=name
    )


def _refuse_both(changes: Iterable[str], delete: Collection[str], known: Collection[str]) -> None:
    if unknown := [key for key in delete if key not in known]:
        raise ParameterError({"delete": visible(f"'{unknown[0]}' is not one of {', '.join(known)}")})
    if both := sorted({*changes} & {*delete}):
        raise ParameterError({key: f"can't delete '{key}' and set it at the same time" for key in both})


def _placed(document: Document, group: str, pos: int, line: str) -> str:
    """Returns the text with a rule above the one at ``pos``, or else at the end."""
    following = [entry for entry in document.rules(group)[pos:] if not entry.is_stray]
    if following:
        return document.inserted(following[0], line)
    return document.appended(Part.GROUP if group else Part.RULES, group, line)


def _rule_line(document: Document, group: str, names: Names, given: Mapping[str, str]) -> str:
    fields = {key: rule_lines.tight(stripped(text)) for key, text in given.items() if stripped(text)}
    try:
        complete = {"type": "", "action": "", **fields}
        names.rule(rule_lines.build(complete, document.level, in_group=bool(group)))
    except FieldError as error:
        raise ParameterError({error.field: str(error)}) from None
    return with_comment(rule_lines.render(fields), given.get("comment", ""))


def rule_at(document: Document, group: str, pos: int, digest: str | None = None) -> Entry:
    """Returns the line of a rule."""
    entries = document.rules(group)
    _check_digest(entries, digest)
    if pos >= len(entries):
        raise missing(f"no rule at position {pos}")
    return entries[pos]


def add_rule(
    document: Document, group: str, names: Names, fields: Mapping[str, str], pos: int, digest: str | None
) -> str:
    """Inserts a rule."""
    _check_digest(document.rules(group), digest)
    return _placed(document, group, pos, _rule_line(document, group, names, fields))


def change_rule(
    document: Document,
    group: str,
    names: Names,
    entry: Entry,
    changes: Mapping[str, str],
    delete: Collection[str],
) -> str:
    """Changes a rule. A rule with an error can always be disabled."""
    _refuse_both(changes, delete, (*rule_lines.FLAGS, "macro", "comment", "enable"))
    if dict(changes) == {"enable": "0"} and not delete:
        line = stripped(document.written(entry))
        return document.changed({entry.line: [line if line.startswith("|") else f"|{line}"]})
    fields, unread = rule_lines.split(entry.content)
    if unread and not {"type", "action"} <= changes.keys():  # losing the unread part could widen the rule
        raise KvorumError(f"the rule can't be read ({unread}); set all of its fields, or delete it")
    kept = {key: text for key, text in {**fields, "comment": entry.comment}.items() if key not in delete}
    return document.changed(
        {entry.line: [_rule_line(document, group, names, {"enable": "0", **kept, **changes})]}
    )


def move_rule(document: Document, group: str, pos: int, to: int, digest: str | None) -> str:
    """Moves a rule above the rule that is now at ``to``, or else to the end."""
    entry = rule_at(document, group, pos, digest)
    rest = Document(document.changed({entry.line: []}), document.level)
    return _placed(rest, group, to - (to > pos), document.written(entry))


def set_options(
    document: Document, changes: Mapping[str, str], delete: Collection[str], digest: str | None
) -> str:
    """Sets and removes options. The comment of a changed line stays."""
    _check_digest(document.entries(Part.OPTIONS), digest)
    _refuse_both(changes, delete, options.KEYS[document.level])
    for key, text in changes.items():
        try:
            options.OPTIONS[key].parse(text)
        except ValueError as error:
            raise ParameterError({key: visible(str(error))}) from None
    waiting, lines = dict(changes), dict[int, list[str]]()
    for setting in options.settings(document):
        key, entry = setting.key, setting.entry
        if key in waiting and not entry.is_stray:
            lines[entry.line] = [with_comment(f"{key}: {waiting.pop(key)}", entry.comment)]
        elif key in changes or key in delete:
            lines[entry.line] = []
    text = document.changed(lines)
    added = [f"{key}: {value}" for key, value in waiting.items()]
    return document_of(text, document.level).appended(Part.OPTIONS, "", *added) if added else text


def _aliases(document: Document, name: str) -> list[Entry]:
    entries = document.entries(Part.ALIASES)
    return [entry for entry in entries if key_and_value(entry.content)[0].lower() == name.lower()]


def alias_lines(document: Document, name: str, digest: str | None = None) -> Sequence[Entry]:
    """Returns the lines that define an alias. There is at least one."""
    _check_digest(document.entries(Part.ALIASES), digest)
    if not (entries := _aliases(document, name)):
        raise missing(f"no such alias '{name}'")
    return entries


def add_alias(document: Document, name: str, cidr: str, comment: str) -> str:
    """Adds an alias."""
    if _aliases(document, name):
        raise _taken("name", "alias", name)
    return document.appended(Part.ALIASES, "", with_comment(f"{name} {cidr}", comment))


def change_alias(document: Document, old: Sequence[Entry], name: str, cidr: str, comment: str) -> str:
    """Replaces the lines of an alias."""
    if any(entry not in old for entry in _aliases(document, name)):
        raise _taken("rename", "alias", name)
    return replaced(document, old, with_comment(f"{name} {cidr}", comment))


def replaced(document: Document, old: Sequence[Entry], *new: str) -> str:
    """Replaces the first of some lines with ``new``, and removes the others."""
    return document.changed({entry.line: () for entry in old} | {old[0].line: new})


def _members(document: Document, name: str, cidr: str) -> list[Entry]:
    def meaning(text: str) -> Span | Name | str:
        try:
            return values.span_or_alias(text)
        except ValueError:
            return text

    wanted = meaning(cidr)
    return [
        each
        for each in document.section(Part.IPSET, name)
        if meaning(member_fields(each.content)[0]) == wanted
    ]


def member_lines(document: Document, name: str, cidr: str, digest: str | None = None) -> Sequence[Entry]:
    """Returns the lines of an IP set that have this address or alias. There is at least one."""
    _check_digest(document.section(Part.IPSET, name), digest)
    if not (entries := _members(document, name, cidr)):
        raise missing(f"no such address '{cidr}' in the IP set '{name}'")
    return entries


def member_line(names: Names, cidr: str, nomatch: bool, comment: str) -> str:
    """Returns the line for a member of an IP set."""
    try:
        if isinstance(value := values.span_or_alias(cidr), Name):
            names.alias(value)
    except ValueError as error:
        raise ParameterError({"cidr": visible(str(error))}) from None
    return with_comment("!" * nomatch + cidr, comment)


def add_member(document: Document, name: str, cidr: str, line: str) -> str:
    """Adds a line to an IP set."""
    if _members(document, name, cidr):
        raise _taken("cidr", "address", cidr)
    return document.appended(Part.IPSET, name, line)


def write_header(
    document: Document, part: Part, name: str, old: str | None, comment: str | None, digest: str | None
) -> str:
    """Creates an IP set or a group. With ``old``, gives an existing one this name and comment."""
    _check_digest(document.named(part).values(), digest)
    comments = [each.comment for each in document.headers(part, name)]
    if old is None and comments == [_PLACEHOLDER] and not document.entries(part, name):
        old, comment = name, comment or ""
    if document.headers(part, name) and name.lower() != (old or "").lower():
        raise _taken("group" if part is Part.GROUP else "name", NOUNS[part], name)
    if old is None:
        return document.with_section(with_comment(f"[{part} {name}]", comment or ""))
    document.section(part, old)
    return document.changed({
        each.line: [with_comment(f"[{part} {name}]", each.comment if comment is None else comment)]
        for each in document.headers(part, old)
    })  # fmt: skip


def with_placeholder(document: Document, name: str) -> str:
    """Adds an empty IP set for the rules that name a removed one."""
    return write_header(document, Part.IPSET, name, None, _PLACEHOLDER, None)


def remove_section(document: Document, part: Part, name: str, *, force: bool = False) -> str:
    """Removes an IP set or a group. Only ``force`` removes one that has entries."""
    if (entries := document.section(part, name)) and not force:
        message = f"{NOUNS[part]} '{name}' is not empty; remove its entries first"
        raise KvorumError(message).because(ErrorCode.FIREWALL_NOT_EMPTY, name=name)
    return replaced(document, (*document.headers(part, name), *entries))


def follow_rename(document: Document, part: Part, old: Name, new: str, names: Names) -> str:
    """Gives the references to a renamed alias, IP set or group the new name.

    ``names`` are those of this file before the renaming.
    """
    mark, scope_of = ("+", names.set_scope) if part is Part.IPSET else ("", names.alias_scope)

    def renamed(item: str) -> str:
        try:
            name = values.reference(item[len(mark) :] if item.startswith(mark) else "")
        except ValueError:
            return item
        if Name(name.name, scope_of(name)) != old:
            return item
        could_be_hidden = document.level is Level.GUEST and old.scope is Scope.CLUSTER
        return f"{mark}{old.scope}/{new}" if name.scope or could_be_hidden else mark + new

    lines = {}
    for entry in (each for group in ("", *document.named(Part.GROUP)) for each in document.rules(group)):
        fields, content = rule_lines.split(entry.content)[0], entry.content
        if part is not Part.GROUP:
            content = _ADDRESSES.sub(lambda m: m[1] + _ITEM.sub(lambda i: renamed(i[0]), m[2]), content)
        elif (fields["type"], fields["action"].lower()) == ("group", old.name):
            content = re.sub(r"(?i)(group\s+)\S+", rf"\g<1>{new}", content, count=1)
        lines[entry] = content
    for name in document.named(Part.IPSET) if part is Part.ALIASES else ():
        for entry in document.entries(Part.IPSET, name):
            lines[entry] = _ITEM.sub(lambda item: renamed(item[0]), entry.content)
    return document.changed(
        {
            each.line: [with_comment(text, each.comment)]
            for each, text in lines.items()
            if text != each.content
        }
    )


_ADDRESSES = re.compile(r"(?i)(\s--?(?:source|dest)[\s=]+)([^\s,]+(?:\s*,\s*[^\s,]+)*)")
_ITEM = re.compile(r"[^\s,!]+")
